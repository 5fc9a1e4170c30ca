//! Sends API requests and reads their responses, with timeouts and descriptive errors.
//!
//! A request that fails to connect is retried on another endpoint. A request that may have reached a server is only
//! repeated if it is read-only, or by the `hedge` module.

use super::endpoints::Route;
use super::request::ApiRequest;
use super::shapes::Items;
use super::{Cluster, ClusterInner, api_error};
use crate::error::ignore_not_found;
use crate::{Error, Result};
use ::kube::Client;
use ::kube::client::Body;
use futures::future::BoxFuture;
use http::{HeaderMap, Response};
use http_body_util::BodyExt as _;
use hyper::body::{Body as _, Frame};
use pitstop_domain::time::format_duration;
use pitstop_domain::{FailureKind, Stamp};
use serde::de::DeserializeOwned;
use std::fmt::Display;
use std::time::Duration;
use tokio::time::Instant;

const MAX_RETRY_AFTER: Duration = Duration::from_mins(1);
const MAX_BODY_BYTES: usize = 512 << 20;
/// The most memory to preallocate for a response that declares its length.
const MAX_PREALLOC_BYTES: usize = 16 << 20;
/// How often a read is retried, at one-second intervals, after its connection is lost.
const MAX_READ_RETRIES: usize = 5;
const MAX_UPDATE_ATTEMPTS: usize = 4;

/// A successful (2xx) response with its complete body.
#[derive(Debug)]
pub(super) struct ApiResponse {
    pub body: Vec<u8>,
    /// The server's time, from the `Date` header.
    pub date: Option<Stamp>,
}

impl Cluster {
    /// Executes a request and deserializes the JSON response.
    pub(super) async fn fetch<T: DeserializeOwned>(&self, request: &ApiRequest) -> Result<T> {
        decode(request, &self.inner.execute(request).await?.body)
    }

    /// Executes an unpaginated list request and returns its items.
    pub(super) async fn fetch_items<T: DeserializeOwned>(&self, request: &ApiRequest) -> Result<Vec<T>> {
        Ok(self.fetch::<Items<T>>(request).await?.items)
    }

    /// Fetches the object at `url`.
    pub(super) async fn get<T: DeserializeOwned>(
        &self,
        op: &'static str,
        target: impl Display,
        url: String,
    ) -> Result<T> {
        self.fetch(&ApiRequest::get(op, target, url)).await
    }

    /// Fetches the object at `url`, or `None` if it does not exist.
    pub(super) async fn get_opt<T: DeserializeOwned>(
        &self,
        op: &'static str,
        target: impl Display,
        url: String,
    ) -> Result<Option<T>> {
        ignore_not_found(self.get(op, target, url).await)
    }
}

/// Runs `update`, which reads an object and patches that version, and repeats it after a conflict (409) from
/// the server. Returns the last conflict after `MAX_UPDATE_ATTEMPTS`.
pub(super) async fn retry_on_conflict<T, F: Future<Output = Result<T>>>(update: impl Fn() -> F) -> Result<T> {
    for _ in 1..MAX_UPDATE_ATTEMPTS {
        match update().await {
            Err(error) if error.kind == FailureKind::Conflict && error.code.is_some() => {}
            result => return result,
        }
    }
    update().await
}

impl ClusterInner {
    /// Sends a request to the preferred endpoint, failing over to the others if it cannot connect.
    pub(super) async fn send_with_failover(&self, request: &ApiRequest) -> Result<Response<Body>> {
        let first_error = match send_on_route(request, &self.routes.current()).await {
            Ok(response) => return Ok(response),
            Err((error, false)) => return Err(error),
            Err((error, true)) => error,
        };
        for route in self.routes.reachable().await {
            match send_on_route(request, &route).await {
                Ok(response) => {
                    self.routes.prefer(&route);
                    return Ok(response);
                }
                // Skip endpoints that present the wrong certificate.
                Err((error, is_unconnected)) if is_unconnected || error.kind == FailureKind::Identity => {}
                Err((error, _)) => return Err(error),
            }
        }
        Err(first_error)
    }

    /// Sends a request and reads the whole response within the request's timeout. A non-2xx status is an error.
    ///
    /// Reads are retried after a lost connection, because an API server that shuts down drops its connections before
    /// the load balancer notices.
    pub(super) async fn execute(&self, request: &ApiRequest) -> Result<ApiResponse> {
        let exchange = Box::pin(async {
            let (mut is_lost, mut retries_left) =
                (false, if request.is_write() { 0 } else { MAX_READ_RETRIES });
            loop {
                let result =
                    async { self.read_response(request, self.send_request(request).await?).await }.await;
                let Err(error) = &result else { return result };
                is_lost |= error.is_connection_lost;
                if !is_lost || retries_left == 0 || error.kind != FailureKind::Unreachable {
                    return result;
                }
                retries_left -= 1;
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
        });
        self.with_timeout(request, exchange).await
    }

    /// Executes a request on the given endpoint, without failover or retries.
    pub(super) async fn execute_on(&self, request: &ApiRequest, route: &Route) -> Result<ApiResponse> {
        let opened = async { send_on_route(request, route).await.map_err(|(error, _)| error) };
        self.with_timeout(request, async { self.read_response(request, opened.await?).await }).await
    }

    /// Sends a request and returns the status code and body, without treating any status as an error.
    pub(super) async fn execute_raw(&self, request: &ApiRequest) -> Result<(u16, Vec<u8>)> {
        let exchange = async {
            let (parts, body) = self.send_request(request).await?.into_parts();
            Ok((parts.status.as_u16(), read_body(request, body).await?))
        };
        self.with_timeout(request, exchange).await
    }

    /// Reads the response body, and converts a non-2xx status into an error.
    pub(super) async fn read_response(
        &self,
        request: &ApiRequest,
        response: Response<Body>,
    ) -> Result<ApiResponse> {
        let (parts, body) = response.into_parts();
        let body = read_body(request, body).await?;
        if parts.status.is_success() {
            return Ok(ApiResponse { body, date: parse_date_header(&parts.headers) });
        }
        let (code, delay) = (parts.status.as_u16(), retry_after(&parts.headers));
        Err(api_error::from_response(request, code, delay, &body, &self.identity))
    }

    /// Runs `call` with the request's timeout. A timeout of zero disables the limit.
    pub(super) async fn with_timeout<T>(
        &self,
        request: &ApiRequest,
        call: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        let timeout = request.effective_timeout(self.request_timeout);
        if timeout.is_zero() {
            return call.await;
        }
        tokio::time::timeout(timeout, call).await.map_err(|_| {
            let (route, timeout) = (self.routes.current(), format_duration(timeout));
            let message = format!("{} did not respond within {timeout}", route.address());
            let error = request.error(FailureKind::Timeout, message);
            if request.is_write() { error.because("the request may still have taken effect") } else { error }
        })?
    }
}

/// Sends a request to one endpoint, renewing the credentials once after a 401. The flag in the error is `true` if no
/// connection was established.
///
/// The future is boxed because it is large and is awaited deep inside a run.
pub(super) fn send_on_route<'a>(
    request: &'a ApiRequest,
    route: &'a Route,
) -> BoxFuture<'a, Result<Response<Body>, (Error, bool)>> {
    let to_failure = |error: Error| (error, false);
    Box::pin(async move {
        let (client, generation) = route.client().await.map_err(to_failure)?;
        let response = send_once(request, route, client).await?;
        // Authentication happens first, so a request rejected with 401 had no effect and is safe to resend.
        if response.status() == http::StatusCode::UNAUTHORIZED
            && let Some(client) = route.renew_credentials(generation).await.map_err(to_failure)?
        {
            return send_once(request, route, client).await;
        }
        Ok(response)
    })
}

/// Sends a request once with `client`. The flag in the error is `true` if no connection was established.
pub(super) async fn send_once(
    request: &ApiRequest,
    route: &Route,
    client: Client,
) -> Result<Response<Body>, (Error, bool)> {
    let http_request = request.to_http().map_err(|error| (error, false))?;
    client
        .send(http_request)
        .await
        .map_err(|error| api_error::from_transport(request, route.address(), route.proxy(), &error))
}

/// Deserializes a JSON response body.
pub(super) fn decode<T: DeserializeOwned>(request: &ApiRequest, body: &[u8]) -> Result<T> {
    serde_json::from_slice(body).map_err(|error| decode_error(request, &error))
}

/// Returns the error for a response body that cannot be deserialized.
pub(super) fn decode_error(request: &ApiRequest, error: &serde_json::Error) -> Error {
    let hint = "the endpoint is not a Kubernetes API server; check the server URL in the kubeconfig";
    request.unexpected("invalid response").because(error).hint(hint)
}

/// Reads a body to its end. Fails if it exceeds `MAX_BODY_BYTES`.
pub(super) async fn read_body(request: &ApiRequest, mut body: Body) -> Result<Vec<u8>> {
    let mut bytes =
        Vec::with_capacity(usize::try_from(body.size_hint().lower()).unwrap_or(0).min(MAX_PREALLOC_BYTES));
    while let Some(chunk) = next_chunk(&mut body).await {
        let chunk = chunk.map_err(|error| connection_lost_error(request, &error))?;
        if bytes.len() + chunk.len() > MAX_BODY_BYTES {
            return Err(request.unexpected("response too large"));
        }
        bytes.extend_from_slice(&chunk);
        if let Some(next) = &request.continue_sender {
            next.scan(&bytes);
        }
    }
    Ok(bytes)
}

/// Returns the error for a connection that was lost while reading a response.
pub(super) fn connection_lost_error(request: &ApiRequest, error: &::kube::Error) -> Error {
    let failure = request.error(FailureKind::Unreachable, "connection lost");
    Error { is_connection_lost: true, ..failure.because(api_error::format_chain(error)) }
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
    retry_delay(value.trim().parse().ok()?)
}

/// Converts a server-requested delay, capped at `MAX_RETRY_AFTER`. Returns `None` for zero, so that the caller uses its
/// own backoff.
pub(super) fn retry_delay(seconds: u64) -> Option<Duration> {
    (seconds > 0).then(|| Duration::from_secs(seconds).min(MAX_RETRY_AFTER))
}

/// Parses the `Date` header (RFC 9110, section 5.6.7), which has a resolution of one second.
fn parse_date_header(headers: &HeaderMap) -> Option<Stamp> {
    let text = headers.get(http::header::DATE)?.to_str().ok()?;
    let time = jiff::fmt::rfc2822::DateTimeParser::new().parse_timestamp(text).ok()?;
    Some(Stamp(time.as_millisecond()))
}

/// Awaits `call` and returns how long it took.
pub(super) async fn timed<T>(call: impl Future<Output = Result<T>>) -> Result<Duration> {
    let started = Instant::now();
    call.await.map(|_| started.elapsed())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kube::testing;

    #[test]
    fn retry_after_ignores_zero_and_is_capped() {
        let parse = |value: &str| {
            let mut headers = HeaderMap::new();
            headers.insert(http::header::RETRY_AFTER, value.parse().expect("a header"));
            retry_after(&headers)
        };
        assert_eq!(parse("0"), None);
        assert_eq!(parse(" 7 "), Some(Duration::from_secs(7)));
        assert_eq!(parse("3600"), Some(Duration::from_mins(1)));
        assert_eq!(parse("Fri, 20 Nov 2026 18:00:00 GMT"), None);
    }

    #[tokio::test(start_paused = true)]
    async fn retries_interrupted_reads_but_not_writes() {
        let broken = || Err::<String, _>(std::io::Error::other("reset"));
        let (cluster, log) = testing::mock_cluster(move |_| async move {
            axum::response::Response::new(axum::body::Body::from_stream(futures::stream::iter([broken()])))
        });
        let change = ApiRequest::merge_patch("cordon", "n", "/api/v1/nodes/n".into(), &serde_json::json!({}));
        for (method, request, expected) in [
            ("GET", ApiRequest::list("list nodes", "/api/v1/nodes".into()), 1 + MAX_READ_RETRIES),
            ("PATCH", change, 1),
        ] {
            assert!(cluster.inner.execute(&request).await.is_err_and(|error| error.is_connection_lost));
            assert_eq!(log.count(method, "nodes"), expected, "{method}");
        }
    }
}
