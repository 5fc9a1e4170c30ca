//! Sends API requests and reads their responses, with timeouts and descriptive errors.
//!
//! A request that fails to connect is retried on another endpoint. A request that may have reached a server
//! is only repeated if it is read-only, if the server throttled it, or by the `hedge` module.

use super::api_error;
use super::endpoints::Route;
use super::list::PAGE_SIZE;
use super::outage_memory::as_outage;
use super::request::ApiRequest;
use super::shapes::Items;
use crate::error::ignore_not_found;
use crate::kube::{Cluster, ClusterInner};
use crate::{Error, Result};
use futures::future::BoxFuture;
use http::header::{ACCEPT_ENCODING, RETRY_AFTER};
use http::{HeaderMap, HeaderValue, Response, StatusCode};
use http_body_util::BodyExt as _;
use hyper::body::Frame;
use kube::Client;
use kube::client::Body;
use pitstop_domain::base::time::format_duration;
use pitstop_domain::{FailureKind, Stamp};
use serde::de::DeserializeOwned;
use std::fmt::Display;
use std::time::Duration;
use tokio::time::Instant;

const MAX_RETRY_AFTER: Duration = Duration::from_mins(1);
/// How often a request is repeated after a `Retry-After`, as in client-go.
const MAX_THROTTLED_RETRIES: usize = 10;
/// How often a read is retried, at one-second intervals, after its connection is lost.
const MAX_READ_RETRIES: usize = 5;
const MAX_UPDATE_ATTEMPTS: usize = 4;

/// A successful (2xx) response with its complete body.
#[derive(Debug, Clone)]
pub(in crate::kube) struct ApiResponse {
    pub body: Vec<u8>,
    /// The server's time, from the `Date` header.
    pub date: Option<Stamp>,
    /// The time from the request until the end of the body, if it was measured.
    pub took: Duration,
}

impl Cluster {
    /// Executes a request and deserializes the JSON response.
    pub(in crate::kube) async fn fetch<T: DeserializeOwned>(&self, request: &ApiRequest) -> Result<T> {
        decode(request, &self.inner.execute(request).await?.body)
    }

    /// Executes an unpaginated list request and returns its items.
    pub(in crate::kube) async fn fetch_items<T: DeserializeOwned>(
        &self,
        request: &ApiRequest,
    ) -> Result<Vec<T>> {
        Ok(self.fetch::<Items<T>>(request).await?.items)
    }

    /// Lists objects page by page, and keeps only what `reduce` returns for each.
    pub(in crate::kube) async fn fetch_reduced<T: DeserializeOwned, R>(
        &self,
        request: &ApiRequest,
        reduce: impl Fn(T) -> Option<R>,
    ) -> Result<Vec<R>> {
        let mut rows = Vec::new();
        let mut token = String::new();
        loop {
            let request =
                request.clone().query("limit", &PAGE_SIZE.to_string()).query_if_set("continue", &token);
            let page: Items<T> = self.fetch(&request).await?;
            rows.extend(page.items.into_iter().filter_map(&reduce));
            token = page.metadata.r#continue;
            if token.is_empty() {
                return Ok(rows);
            }
        }
    }

    /// Fetches the object at `url`.
    pub(in crate::kube) async fn get<T: DeserializeOwned>(
        &self,
        op: &'static str,
        target: impl Display,
        url: String,
    ) -> Result<T> {
        self.fetch(&ApiRequest::get(op, target, url)).await
    }

    /// Fetches the object at `url`, or `None` if it does not exist.
    pub(in crate::kube) async fn get_opt<T: DeserializeOwned>(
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
pub(in crate::kube) async fn retry_on_conflict<T, F: Future<Output = Result<T>>>(
    update: impl Fn() -> F,
) -> Result<T> {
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

    /// Returns the response to a request, which may have been sent ahead. A non-2xx status is an error.
    pub(in crate::kube) async fn execute(&self, request: &ApiRequest) -> Result<ApiResponse> {
        match Box::pin(self.ahead.take(request)).await {
            Some(response) => response,
            None => self.exchange(request).await,
        }
    }

    /// Sends a request and reads the whole response within the request's timeout. A non-2xx status is an
    /// error.
    ///
    /// Reads are retried after a lost connection, because an API server that shuts down drops its connections
    /// before the load balancer notices.
    pub(super) async fn exchange(&self, request: &ApiRequest) -> Result<ApiResponse> {
        let exchange = Box::pin(async {
            let mut is_lost = false;
            let mut retries_left = if request.is_write() { 0 } else { MAX_READ_RETRIES };
            loop {
                let result = async { self.read_response(request, self.open(request).await?).await }.await;
                let Err(error) = &result else { return result };
                is_lost |= error.is_connection_lost;
                if !is_lost || retries_left == 0 || error.kind != FailureKind::Unreachable {
                    return result;
                }
                retries_left -= 1;
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
        });
        let started = Instant::now();
        let response = self.with_total_timeout(request, exchange).await?;
        Ok(ApiResponse { took: started.elapsed(), ..response })
    }

    /// Sends a request and returns the successful response before its body is read.
    ///
    /// If the server responds with `Retry-After`, waits and repeats the request, unless that would exceed its
    /// timeout.
    pub(in crate::kube) async fn open(&self, request: &ApiRequest) -> Result<Response<Body>> {
        let started = Instant::now();
        let limit = request.total_timeout(self.request_timeout);
        let mut retries = 0;
        loop {
            let response = self.with_timeout(request, self.send_request(request)).await?;
            if response.status().is_success() {
                return Ok(response);
            }

            let delay = requested_delay(request, &response).filter(|delay| {
                retries < MAX_THROTTLED_RETRIES
                    && limit.is_none_or(|limit| started.elapsed() + *delay < limit)
            });

            let error = self.read_error(request, response).await;
            let Some(delay) = delay else { return Err(error) };
            tracing::debug!(op = request.op, ?delay, "the server requested a delay");
            retries += 1;
            tokio::time::sleep(delay).await;
        }
    }

    /// Executes a request on the given endpoint, without failover or retries.
    pub(in crate::kube) async fn execute_on(
        &self,
        request: &ApiRequest,
        route: &Route,
    ) -> Result<ApiResponse> {
        let opened = async { send_on_route(request, route).await.map_err(|(error, _)| error) };
        self.with_timeout(request, async { self.read_response(request, opened.await?).await }).await
    }

    /// Sends a request and returns the status code and body, without treating any status as an error.
    pub(in crate::kube) async fn execute_raw(&self, request: &ApiRequest) -> Result<(u16, Vec<u8>)> {
        let exchange = async {
            let response = self.send_request(request).await?;
            Ok((response.status().as_u16(), self.read_body(request, response).await?))
        };
        self.with_timeout(request, exchange).await
    }

    /// Reads the response body, and converts a non-2xx status into an error.
    pub(in crate::kube) async fn read_response(
        &self,
        request: &ApiRequest,
        response: Response<Body>,
    ) -> Result<ApiResponse> {
        if !response.status().is_success() {
            return Err(self.read_error(request, response).await);
        }
        let date = crate::http::parse_date_header(response.headers());
        if let Some(date) = date.filter(|_| self.sets_clock.load(std::sync::atomic::Ordering::Relaxed)) {
            crate::clock::follow_server(date);
        }
        Ok(ApiResponse { body: self.read_body(request, response).await?, date, took: Duration::ZERO })
    }

    /// Converts a non-2xx response into an error.
    pub(super) async fn read_error(&self, request: &ApiRequest, response: Response<Body>) -> Error {
        let code = response.status().as_u16();
        let delay = retry_after(response.headers());
        let body = match self.read_body(request, response).await {
            Ok(body) => body,
            Err(error) => return error,
        };

        let error = api_error::from_response(request, code, delay, &body, &self.identity);
        self.outages.record_failure(request, &error);

        let is_denial = error.kind == FailureKind::Forbidden && api_error::is_rbac_denial(&body);
        if is_denial && self.outages.doubts_denial(request) { as_outage(error) } else { error }
    }

    /// Runs a whole exchange, with a timeout only if the request limits its total duration.
    pub(super) async fn with_total_timeout<T>(
        &self,
        request: &ApiRequest,
        exchange: BoxFuture<'_, Result<T>>,
    ) -> Result<T> {
        match request.total_timeout(self.request_timeout) {
            Some(_) => self.with_timeout(request, exchange).await,
            None => exchange.await,
        }
    }

    /// Runs `call` with the request's timeout, which pauses during a login. A timeout of zero disables the
    /// limit.
    pub(in crate::kube) async fn with_timeout<T>(
        &self,
        request: &ApiRequest,
        call: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        let timeout = request.effective_timeout(self.request_timeout);
        if timeout.is_zero() {
            return call.await;
        }

        let route = self.routes.current();
        tokio::select! {
            biased;
            result = call => return result,
            () = route.sleep_outside_logins(timeout) => {}
        }

        self.outages.record_silence(request);

        let route = self.routes.current();
        let timeout = format_duration(timeout);
        let message = format!("{} did not respond within {timeout}", route.address());
        let error = request.error(FailureKind::Timeout, message);
        Err(if request.is_write() { error.because("the request may still have taken effect") } else { error })
    }
}

/// Returns how long to wait before repeating a request, if the response has `Retry-After` and repeating is
/// safe.
///
/// A throttled request was not processed, whereas a write that failed with a 5xx may have taken effect.
fn requested_delay(request: &ApiRequest, response: &Response<Body>) -> Option<Duration> {
    let code = response.status();
    let is_repeatable =
        code == StatusCode::TOO_MANY_REQUESTS || code.is_server_error() && !request.is_write();
    let seconds = retry_after_seconds(response.headers());
    let seconds = seconds.filter(|_| is_repeatable && !request.is_retried_by_caller)?;
    Some(retry_delay(seconds).unwrap_or_default())
}

/// Sends a request to one endpoint, renewing the credentials once after a 401. The flag in the error is
/// `true` if no connection was established.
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
        if response.status() == StatusCode::UNAUTHORIZED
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
    let mut http_request = request.to_http().map_err(|error| (error, false))?;
    if route.allows_compression() && request.is_bulk_read() {
        http_request.headers_mut().insert(ACCEPT_ENCODING, HeaderValue::from_static("gzip"));
    }
    client
        .send(http_request)
        .await
        .map_err(|error| api_error::from_transport(request, route.address(), route.proxy(), &error))
}

/// Deserializes a JSON response body.
pub(in crate::kube) fn decode<T: DeserializeOwned>(request: &ApiRequest, body: &[u8]) -> Result<T> {
    serde_json::from_slice(body).map_err(|error| decode_error(request, &error))
}

/// Returns the error for a response body that cannot be deserialized.
pub(super) fn decode_error(request: &ApiRequest, error: &serde_json::Error) -> Error {
    let hint = "the endpoint is not a Kubernetes API server; check the server URL in the kubeconfig";
    request.unexpected("invalid response").because(error).hint(hint)
}

/// Returns the error for a connection that was lost while reading a response.
pub(in crate::kube) fn connection_lost_error(request: &ApiRequest, error: &::kube::Error) -> Error {
    let failure = request.error(FailureKind::Unreachable, "connection lost");
    Error { is_connection_lost: true, ..failure.because(api_error::format_chain(error)) }
}

/// Returns the next data frame of `body`, or `None` at its end.
pub(in crate::kube) async fn next_chunk(body: &mut Body) -> Option<Result<bytes::Bytes, ::kube::Error>> {
    loop {
        match body.frame().await?.map(Frame::into_data) {
            Ok(Ok(data)) => return Some(Ok(data)),
            Ok(Err(_trailers)) => {}
            Err(error) => return Some(Err(::kube::Error::Service(error.into()))),
        }
    }
}

/// Parses the `Retry-After` header. Only seconds are supported, since the API server never sends a date.
pub(in crate::kube) fn retry_after(headers: &HeaderMap) -> Option<Duration> {
    retry_delay(retry_after_seconds(headers)?)
}

fn retry_after_seconds(headers: &HeaderMap) -> Option<u64> {
    headers.get(RETRY_AFTER)?.to_str().ok()?.trim().parse().ok()
}

/// Converts a server-requested delay, capped at `MAX_RETRY_AFTER`. Returns `None` for zero, so that the
/// caller uses its own backoff.
pub(super) fn retry_delay(seconds: u64) -> Option<Duration> {
    (seconds > 0).then(|| Duration::from_secs(seconds).min(MAX_RETRY_AFTER))
}

/// Awaits `call` and returns how long it took.
pub(in crate::kube) async fn timed<T>(call: impl Future<Output = Result<T>>) -> Result<Duration> {
    let started = Instant::now();
    call.await.map(|_| started.elapsed())
}

#[cfg(test)]
mod tests;
