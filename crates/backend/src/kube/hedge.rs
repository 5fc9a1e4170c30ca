//! Hedges slow requests over other connections, and retries requests rejected by an API server that is still starting.
//!
//! An API server that has lost its etcd member accepts connections but does not respond for a minute or more, and a
//! load balancer that only checks the port keeps routing to it. A server that has just started returns 403 (or 401) to
//! everyone until it has loaded the RBAC roles.

use super::endpoints::Route;
use super::request::ApiRequest;
use super::transport::{ApiResponse, read_body, send_on_route, send_once};
use super::{ClusterInner, api_error};
use crate::Result;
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
pub(super) struct AuthErrorState {
    /// Set once a 403 has outlasted the grace period while `/readyz` was also inaccessible, which makes startup
    /// indistinguishable from a missing permission.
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
    pub(super) fn send_request<'a>(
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
        let started = Instant::now();
        loop {
            let response = self.send_hedged(request).await?;
            let code = response.status();
            if code.is_success() {
                self.auth_errors.unauthorized_is_final.store(false, Ordering::Relaxed);
            }
            if !matches!(code, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN) {
                return Ok(response);
            }
            // Drain the body so that the readiness probe reuses this connection.
            let (parts, body) = response.into_parts();
            let body = read_body(request, body).await?;
            let is_unauthorized = code == StatusCode::UNAUTHORIZED;
            if !(is_unauthorized || api_error::is_rbac_denial(&body))
                || !self.may_be_starting(is_unauthorized, started).await
            {
                return Ok(Response::from_parts(parts, Body::from(body)));
            }
            sleep(RETRY_INTERVAL).await;
        }
    }

    /// Returns whether an auth error may be caused by a server that is still starting, based on `/readyz`.
    async fn may_be_starting(&self, is_unauthorized: bool, since: Instant) -> bool {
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
                is_final.store(has_expired, Ordering::Relaxed);
                !has_expired
            }
        }
    }

    /// Executes a request over a new connection to the current endpoint.
    pub(super) async fn execute_on_new_connection(&self, request: &ApiRequest) -> Result<ApiResponse> {
        let exchange = async {
            let response = start_attempt(request, self.routes.current(), None).await.1?;
            self.read_response(request, response).await
        };
        self.with_timeout(request, exchange).await
    }

    /// Returns the first usable response. If the original is slow, also tries the other API servers and then new
    /// connections.
    async fn send_hedged(&self, request: &ApiRequest) -> Result<Response<Body>> {
        let Some(mut delay) = request.hedge_delay else { return self.send_with_failover(request).await };
        let (restart_count, current) = (self.routes.restart_count(), self.routes.current());
        let mut attempts: FuturesUnordered<HedgedAttempt<'_>> = FuturesUnordered::new();
        attempts.push(Box::pin(async { (AttemptVia::Original, self.send_with_failover(request).await) }));
        let (mut targets, mut failure) = (None, None);
        loop {
            if attempts.is_empty()
                && let Some(error) = failure
            {
                return Err(error);
            }
            let has_more = failure.is_none()
                && targets.as_ref().is_none_or(|targets: &HedgeTargets| !targets.is_empty());
            tokio::select! {
                biased;
                Some((via, result)) = attempts.next() => match (via, result) {
                    (AttemptVia::Original, Ok(response)) => return Ok(response),
                    (AttemptVia::Original, Err(error)) => failure = Some(error),
                    (via, Ok(response)) if is_usable_status(response.status()) => {
                        if !request.is_proxied {
                            self.routes.switch_from_stalled(&current, via, restart_count).await;
                        }
                        return Ok(response);
                    }
                    _ => {}
                },
                () = sleep(delay), if has_more => {
                    delay = RETRY_INTERVAL;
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
