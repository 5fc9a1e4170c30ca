//! Sends API requests and reads their responses, with timeouts and descriptive errors.
//!
//! A request that fails to connect is retried on another endpoint. A request that may have reached a server is only
//! repeated if it is read-only, or by the `hedge` module.

use super::endpoints::Route;
use super::request::ApiRequest;
use super::{ClusterInner, fault};
use crate::backend::error::Error;
use crate::domain::report::FailureKind;
use crate::domain::time::Stamp;
use ::kube::Client;
use ::kube::client::Body;
use futures::future::BoxFuture;
use http::{HeaderMap, Response};
use http_body_util::BodyExt as _;
use hyper::body::{Body as _, Frame};
use serde::de::DeserializeOwned;
use std::time::Duration;
use tokio::time::Instant;

const LONGEST_PAUSE: Duration = Duration::from_mins(1);
const LARGEST: usize = 512 << 20;
/// The most memory to preallocate for a response that declares its length.
const ANNOUNCED: usize = 16 << 20;
/// How often a read is retried, at one-second intervals, after its connection is lost.
const AGAIN: usize = 5;

/// A successful (2xx) response with its complete body.
#[derive(Debug)]
pub(super) struct ApiResponse {
    pub body: Vec<u8>,
    /// The server's time, from the `Date` header.
    pub date: Option<Stamp>,
}

impl ClusterInner {
    /// Sends a request to the preferred endpoint, failing over to the others if it cannot connect.
    pub(super) async fn connect(&self, ask: &ApiRequest) -> Result<Response<Body>, Error> {
        let first = match open_on(ask, &self.routes.current()).await {
            Ok(response) => return Ok(response),
            Err((error, false)) => return Err(error),
            Err((error, true)) => error,
        };
        for route in self.routes.reachable().await {
            match open_on(ask, &route).await {
                Ok(response) => {
                    self.routes.prefer(&route);
                    return Ok(response);
                }
                // Skip endpoints that present the wrong certificate.
                Err((error, is_unconnected)) if is_unconnected || error.kind == FailureKind::Identity => {}
                Err((error, _)) => return Err(error),
            }
        }
        Err(first)
    }

    /// Sends a request and reads the whole response within the request's timeout. A non-2xx status is an error.
    ///
    /// Reads are retried after a lost connection, because an API server that shuts down drops its connections before
    /// the load balancer notices.
    pub(super) async fn ask(&self, ask: &ApiRequest) -> Result<ApiResponse, Error> {
        let whole = Box::pin(async {
            let (mut is_lost, mut left) = (false, if ask.changes() { 0 } else { AGAIN });
            loop {
                let answer = async { self.finish(ask, self.open(ask).await?).await }.await;
                let Err(error) = &answer else { return answer };
                is_lost |= error.is_lost;
                if !is_lost || left == 0 || error.kind != FailureKind::Unreachable {
                    return answer;
                }
                left -= 1;
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
        });
        self.in_time(ask, whole).await
    }

    /// Executes a request on the given endpoint, without failover or retries.
    pub(super) async fn ask_on(&self, ask: &ApiRequest, route: &Route) -> Result<ApiResponse, Error> {
        let opened = async { open_on(ask, route).await.map_err(|(error, _)| error) };
        self.in_time(ask, async { self.finish(ask, opened.await?).await }).await
    }

    /// Executes a request and deserializes the JSON response.
    pub(super) async fn fetch<T: DeserializeOwned>(&self, ask: &ApiRequest) -> Result<T, Error> {
        let answer = self.ask(ask).await?;
        decode(ask, &answer.body)
    }

    /// Sends a request and returns the status code and body, without treating any status as an error.
    pub(super) async fn raw(&self, ask: &ApiRequest) -> Result<(u16, Vec<u8>), Error> {
        let whole = async {
            let (parts, body) = self.open(ask).await?.into_parts();
            Ok((parts.status.as_u16(), read(ask, body).await?))
        };
        self.in_time(ask, whole).await
    }

    /// Reads the response body, and converts a non-2xx status into an error.
    pub(super) async fn finish(
        &self,
        ask: &ApiRequest,
        response: Response<Body>,
    ) -> Result<ApiResponse, Error> {
        let (parts, body) = response.into_parts();
        let body = read(ask, body).await?;
        if parts.status.is_success() {
            return Ok(ApiResponse { body, date: date(&parts.headers) });
        }
        Err(fault::status(ask, parts.status.as_u16(), retry_after(&parts.headers), &body, &self.who))
    }

    /// Runs `call` with the request's timeout. A timeout of zero disables the limit.
    pub(super) async fn in_time<T>(
        &self,
        ask: &ApiRequest,
        call: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        let limit = ask.deadline(self.request_timeout);
        if limit.is_zero() {
            return call.await;
        }
        tokio::time::timeout(limit, call).await.unwrap_or_else(|_| Err(self.late(ask, limit)))
    }

    fn late(&self, ask: &ApiRequest, limit: Duration) -> Error {
        let server = self.routes.current().address().to_owned();
        let mut error = Error::new(
            FailureKind::Timeout,
            ask.op,
            &ask.target,
            format!("{server} did not answer within {}", crate::domain::time::brief(limit)),
        );
        if ask.changes() {
            error = error.because("it is unknown whether the request took effect");
        }
        error
    }
}

/// Sends a request to one endpoint, renewing the credentials once after a 401. The flag in the error is `true` if no
/// connection was established.
///
/// The future is boxed because it is large and is awaited deep inside a run.
pub(super) fn open_on<'a>(
    ask: &'a ApiRequest,
    route: &'a Route,
) -> BoxFuture<'a, Result<Response<Body>, (Error, bool)>> {
    let plain = |error: Error| (error, false);
    Box::pin(async move {
        let (client, turn) = route.client().await.map_err(plain)?;
        let answer = send(ask, route, client).await?;
        // Authentication happens first, so a request rejected with 401 had no effect and is safe to resend.
        if answer.status() == http::StatusCode::UNAUTHORIZED
            && let Some(client) = route.renewed(turn).await.map_err(plain)?
        {
            return send(ask, route, client).await;
        }
        Ok(answer)
    })
}

/// Sends a request once with `client`. The flag in the error is `true` if no connection was established.
pub(super) async fn send(
    ask: &ApiRequest,
    route: &Route,
    client: Client,
) -> Result<Response<Body>, (Error, bool)> {
    let request = ask.request().map_err(|error| (error, false))?;
    client.send(request).await.map_err(|error| match route.proxy() {
        Some(proxy) => fault::behind(ask, route.address(), &proxy, &error),
        None => fault::transport(ask, route.address(), &error),
    })
}

/// Deserializes a JSON response body.
pub(super) fn decode<T: DeserializeOwned>(ask: &ApiRequest, body: &[u8]) -> Result<T, Error> {
    serde_json::from_slice(body).map_err(|error| unreadable(ask, &error))
}

/// Returns the error for a response body that cannot be deserialized.
pub(super) fn unreadable(ask: &ApiRequest, error: &serde_json::Error) -> Error {
    Error::new(FailureKind::Unexpected, ask.op, &ask.target, "the answer cannot be read")
        .because(error.to_string())
        .hint("correct server in the kubeconfig's cluster: something else than an API server answers there")
}

/// Reads a body to its end. Fails if it exceeds `MAX_BODY_BYTES`.
pub(super) async fn read(ask: &ApiRequest, mut body: Body) -> Result<Vec<u8>, Error> {
    let mut bytes = Vec::with_capacity(usize::try_from(body.size_hint().lower()).unwrap_or(0).min(ANNOUNCED));
    while let Some(chunk) = next_chunk(&mut body).await {
        let chunk = chunk.map_err(|error| lost(ask, &error))?;
        if bytes.len() + chunk.len() > LARGEST {
            return Err(Error::new(FailureKind::Unexpected, ask.op, &ask.target, "the answer is too large"));
        }
        bytes.extend_from_slice(&chunk);
        if let Some(next) = &ask.next {
            next.hear(&bytes);
        }
    }
    Ok(bytes)
}

/// Returns the error for a connection that was lost while reading a response.
pub(super) fn lost(ask: &ApiRequest, error: &(dyn std::error::Error + 'static)) -> Error {
    let failure = Error::new(FailureKind::Unreachable, ask.op, &ask.target, "the connection was lost");
    Error { is_lost: true, ..failure.because(fault::chain(error)) }
}

/// Returns the next data frame of `body`, or `None` at its end.
pub(super) async fn next_chunk(body: &mut Body) -> Option<Result<bytes::Bytes, ::kube::Error>> {
    loop {
        match body.frame().await?.map(Frame::into_data) {
            Ok(Ok(data)) => return Some(Ok(data)),
            Ok(Err(_trailers)) => {}
            Err(error) => return Some(Err(::kube::Error::Service(error.into()))),
        }
    }
}

/// Parses the `Retry-After` header. Only seconds are supported, since the API server never sends a date.
pub(super) fn retry_after(headers: &HeaderMap) -> Option<Duration> {
    let value = headers.get(http::header::RETRY_AFTER)?.to_str().ok()?;
    pause(value.trim().parse().ok()?)
}

/// Converts a server-requested delay, capped at `MAX_RETRY_AFTER`. Returns `None` for zero, so that the caller uses its
/// own backoff.
pub(super) fn pause(seconds: u64) -> Option<Duration> {
    (seconds > 0).then(|| Duration::from_secs(seconds).min(LONGEST_PAUSE))
}

/// Parses the `Date` header (RFC 9110, section 5.6.7), which has a resolution of one second.
fn date(headers: &HeaderMap) -> Option<Stamp> {
    let text = headers.get(http::header::DATE)?.to_str().ok()?;
    let time = jiff::fmt::rfc2822::DateTimeParser::new().parse_timestamp(text).ok()?;
    Some(Stamp(time.as_millisecond()))
}

/// Awaits `call` and returns how long it took.
pub(super) async fn timed<T>(call: impl Future<Output = Result<T, Error>>) -> Result<Duration, Error> {
    let begun = Instant::now();
    call.await.map(|_| begun.elapsed())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backend::kube::testing;

    #[test]
    fn a_pause_of_nothing_is_no_word_and_none_is_endless() {
        let asked = |value: &str| {
            let mut headers = HeaderMap::new();
            headers.insert(http::header::RETRY_AFTER, value.parse().expect("a header"));
            retry_after(&headers)
        };
        assert_eq!(asked("0"), None);
        assert_eq!(asked(" 7 "), Some(Duration::from_secs(7)));
        assert_eq!(asked("3600"), Some(Duration::from_mins(1)));
        assert_eq!(asked("Fri, 20 Nov 2026 18:00:00 GMT"), None);
    }

    #[tokio::test(start_paused = true)]
    async fn a_question_whose_answer_breaks_off_is_asked_again_and_a_change_is_not() {
        let broken = || Err::<String, _>(std::io::Error::other("reset"));
        let (cluster, seen) = testing::cluster(move |_| async move {
            axum::response::Response::new(axum::body::Body::from_stream(futures::stream::iter([broken()])))
        });
        let change = ApiRequest::merge("cordon", "n", "/api/v1/nodes/n".into(), &serde_json::json!({}));
        for (method, ask, times) in
            [("GET", ApiRequest::list("list nodes", "/api/v1/nodes".into()), 1 + AGAIN), ("PATCH", change, 1)]
        {
            assert!(cluster.inner.ask(&ask).await.is_err_and(|error| error.is_lost));
            assert_eq!(seen.count(method, "nodes"), times, "{method}");
        }
    }
}
