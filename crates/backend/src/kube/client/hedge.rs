//! Hedges slow requests over other connections, and retries requests rejected by an API server that is still
//! starting.
//!
//! An API server that has lost its etcd member accepts connections but does not respond for a minute or more,
//! and a load balancer that only checks the port keeps routing to it. A server that has just started returns
//! 403 (or 401) to everyone until it has loaded the RBAC roles.

use super::api_error;
use super::endpoints::Route;
use super::request::ApiRequest;
use super::transport::{ApiResponse, send_on_route, send_once};
use crate::Result;
use crate::kube::ClusterInner;
use ::kube::Client;
use ::kube::client::Body;
use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, StreamExt as _};
use http::{Response, StatusCode};
use pitstop_domain::FailureKind;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::{Instant, sleep};

const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// How long a healthy server may take to respond to `/readyz`.
const READYZ_TIMEOUT: Duration = Duration::from_secs(2);
/// The maximum number of new connections to the same address for one request.
const MAX_NEW_CONNECTIONS: usize = 3;
/// How long to retry a 401 or 403 while the server reports that it is not ready.
const STARTUP_GRACE: Duration = Duration::from_secs(12);
/// How long to retry a 401 or 403 if the server's readiness is unknown.
const UNKNOWN_READINESS_GRACE: Duration = Duration::from_secs(5);

/// The connection that an attempt used.
pub(super) enum AttemptVia {
    Original,
    Alternate(Arc<Route>),
    NewConnection(Client),
}

type HedgedAttempt<'a> = BoxFuture<'a, (AttemptVia, Result<Response<Body>>)>;

/// Tracks which auth errors are final, so that they are returned without waiting for a server to start.
pub(in crate::kube) struct AuthErrorState {
    /// Set once a 403 has outlasted the grace period while `/readyz` was also inaccessible, which makes
    /// startup indistinguishable from a missing permission.
    forbidden_is_final: AtomicBool,
    /// Initially set, and cleared when the credentials are accepted.
    unauthorized_is_final: AtomicBool,
}

impl Default for AuthErrorState {
    fn default() -> Self {
        Self { forbidden_is_final: false.into(), unauthorized_is_final: true.into() }
    }
}

impl ClusterInner {
    /// Sends a request with hedging and startup retries, and returns the response before its body is read.
    ///
    /// The future is boxed for the same reason as in `send_on_route`.
    pub(in crate::kube) fn send_request<'a>(
        &'a self,
        request: &'a ApiRequest,
    ) -> BoxFuture<'a, Result<Response<Body>>> {
        Box::pin(self.send_with_startup_retry(request))
    }

    /// Rejects writes in read-only mode, and retries a 401 or 403 while the server may still be starting.
    async fn send_with_startup_retry(&self, request: &ApiRequest) -> Result<Response<Body>> {
        if self.read_only && request.is_write() {
            let error = request.error(FailureKind::Denied, "pitstop is in read-only mode");
            return Err(error.hint("start pitstop without --read-only"));
        }

        if request.is_write() {
            self.ahead.discard();
        }

        let started = Instant::now();
        loop {
            let response = self.send_hedged(request).await;
            let response = response.inspect_err(|error| self.outages.record_failure(request, error))?;
            let code = response.status();
            if code.is_success() {
                self.auth_errors.unauthorized_is_final.store(false, Ordering::Relaxed);
                self.outages.record_success(request);
            }
            if !matches!(code, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN) {
                return Ok(response);
            }

            // Drain the body so that the readiness probe reuses this connection.
            let body = self.read_body(request, response).await?;
            let is_unauthorized = code == StatusCode::UNAUTHORIZED;
            if !(is_unauthorized || api_error::is_rbac_denial(&body))
                || !self.may_be_starting(request, is_unauthorized, started).await
            {
                let mut response = Response::new(Body::from(body));
                *response.status_mut() = code;
                return Ok(response);
            }

            sleep(RETRY_INTERVAL).await;
        }
    }

    /// Returns whether an auth error may be caused by a server that is still starting, based on `/readyz`.
    async fn may_be_starting(&self, denied: &ApiRequest, is_unauthorized: bool, since: Instant) -> bool {
        let AuthErrorState { forbidden_is_final, unauthorized_is_final } = &self.auth_errors;
        let is_final = if is_unauthorized { unauthorized_is_final } else { forbidden_is_final };
        if is_final.load(Ordering::Relaxed) {
            return false;
        }

        let request = ApiRequest::get("query /readyz", "", "/readyz".into());
        let route = self.routes.current();
        let result = tokio::time::timeout(RETRY_INTERVAL, send_on_route(&request, &route)).await;
        match result.ok().and_then(Result::ok).map(|response| response.status()) {
            Some(code) if code.is_success() || code == StatusCode::NOT_FOUND => false,
            Some(code) if code.is_server_error() => since.elapsed() < STARTUP_GRACE,
            _ => {
                let has_expired = since.elapsed() >= UNKNOWN_READINESS_GRACE;
                // A slow start must not make the denials of the next one final.
                let is_doubtful = !is_unauthorized && self.outages.doubts_denial(denied);
                is_final.store(has_expired && !is_doubtful, Ordering::Relaxed);
                !has_expired
            }
        }
    }

    /// Executes a request over a new connection to the current endpoint.
    pub(in crate::kube) async fn execute_on_new_connection(
        &self,
        request: &ApiRequest,
    ) -> Result<ApiResponse> {
        let exchange = async {
            let response = start_attempt(request, self.routes.current(), None).await.1?;
            self.read_response(request, response).await
        };
        self.with_timeout(request, exchange).await
    }

    /// Returns the first conclusive response. If the server appears stalled, also tries the other API servers
    /// and then new connections.
    async fn send_hedged(&self, request: &ApiRequest) -> Result<Response<Body>> {
        let Some(delay) = request.hedge_delay else { return self.send_with_failover(request).await };
        let restart_count = self.routes.restart_count();
        let current = self.routes.current();
        let mut attempts: FuturesUnordered<HedgedAttempt<'_>> = FuturesUnordered::new();
        attempts.push(Box::pin(async { (AttemptVia::Original, self.send_with_failover(request).await) }));

        let mut next_attempt: BoxFuture<'_, ()> =
            Box::pin(self.wait_for_stall(request, delay, restart_count));
        // `fallback` is the original's result, which counts unless a pending duplicate does better.
        let mut targets = None;
        let mut fallback = None;
        let mut has_answer = false;
        loop {
            if attempts.is_empty()
                && let Some(result) = fallback
            {
                return result;
            }

            let has_more = fallback.is_none()
                && !has_answer
                && targets.as_ref().is_none_or(|targets: &HedgeTargets| !targets.is_empty());
            tokio::select! {
                biased;
                Some((via, result)) = attempts.next() => match (via, result) {
                    (AttemptVia::Original, Ok(response)) if !may_have_lost_race(request, response.status()) => {
                        return Ok(response);
                    }
                    (AttemptVia::Original, result) => fallback = Some(result),
                    (via, Ok(response)) if is_usable_status(response.status()) => {
                        if !request.is_proxied && !matches!(fallback, Some(Ok(_))) {
                            self.routes.switch_from_stalled(&current, via, restart_count).await;
                        }
                        // Only a success proves what became of a write whose original may still take effect.
                        let code = response.status();
                        let is_blocked = request.eviction.is_some() && code == StatusCode::TOO_MANY_REQUESTS;
                        if code.is_success() || is_blocked || !request.is_write() {
                            return Ok(response);
                        }
                        has_answer = true;
                    }
                    _ => {}
                },
                () = &mut next_attempt, if has_more => {
                    self.outages.record_silence(request);
                    if request.fails_if_stalled {
                        let error = request.error(FailureKind::Timeout, "the connection has stalled");
                        return Err(error.because("the request may still have taken effect"));
                    }
                    next_attempt = Box::pin(sleep(RETRY_INTERVAL));
                    if targets.is_none() {
                        let others = self.routes.reachable().await.into_iter().map(Some);
                        targets = Some(others.chain(std::iter::repeat_n(None, MAX_NEW_CONNECTIONS)).collect());
                    }
                    let next = targets.as_mut().and_then(HedgeTargets::pop_front);
                    attempts.extend(next.map(|alternate| start_attempt(request, current.clone(), alternate)));
                }
            }
        }
    }

    /// Waits until a pending request should be hedged.
    ///
    /// A request that may be slow is left alone until `/readyz` fails or another request detects a stall. The
    /// probe is repeated over new connections, because a load balancer may route it to a different server
    /// than the request.
    async fn wait_for_stall(&self, request: &ApiRequest, delay: Duration, restart_count: u64) {
        let route = self.routes.current();
        route.sleep_outside_logins(delay).await;
        let mut probe = ApiRequest::get("query /readyz", "", "/readyz".into());
        probe.close_connection = true;

        let mut interval = RETRY_INTERVAL / 4;
        while request.may_be_slow() && self.routes.restart_count() == restart_count {
            let is_ready = tokio::select! {
                biased;
                result = send_on_route(&probe, &route) => result.is_ok_and(|response| !response.status().is_server_error()),
                () = route.sleep_outside_logins(READYZ_TIMEOUT) => false,
            };
            if !is_ready {
                return;
            }
            sleep(interval).await;
            interval = interval.saturating_mul(2);
        }
    }
}

/// Returns whether a write may have been rejected only because a duplicate of it took effect first.
fn may_have_lost_race(request: &ApiRequest, code: StatusCode) -> bool {
    request.is_write() && matches!(code, StatusCode::CONFLICT | StatusCode::NOT_FOUND)
}

/// The remaining hedge targets: other API servers, then `None` for each new connection to the same address.
type HedgeTargets = VecDeque<Option<Arc<Route>>>;

fn start_attempt(
    request: &ApiRequest,
    current: Arc<Route>,
    alternate: Option<Arc<Route>>,
) -> HedgedAttempt<'_> {
    Box::pin(async move {
        if let Some(route) = alternate {
            let result = send_on_route(request, &route).await;
            return (AttemptVia::Alternate(route), result.map_err(|(error, _)| error));
        }
        let Some(client) = current.fresh_client().await else {
            let failure = request.error(FailureKind::Unreachable, "could not open a new connection");
            return (AttemptVia::Alternate(current), Err(failure));
        };
        let result = send_once(request, &current, client.clone()).await;
        (AttemptVia::NewConnection(client), result.map_err(|(error, _)| error))
    })
}

/// Returns whether a hedged response can be used, meaning that it comes from a server that is ready.
fn is_usable_status(code: StatusCode) -> bool {
    !code.is_server_error() && !matches!(code, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN)
}
