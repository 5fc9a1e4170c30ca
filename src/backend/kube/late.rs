//! Hedges slow requests over other connections, and retries requests rejected by an API server that is still starting.
//!
//! An API server that has lost its etcd member accepts connections but does not respond for a minute or more, and a
//! load balancer that only checks the port keeps routing to it. A server that has just started returns 403 (or 401) to
//! everyone until it has loaded the RBAC roles.

use super::answer::{ApiResponse, open_on, read, send};
use super::endpoints::Route;
use super::request::ApiRequest;
use super::{ClusterInner, fault};
use crate::backend::error::Error;
use crate::domain::report::FailureKind;
use ::kube::Client;
use ::kube::client::Body;
use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, StreamExt as _};
use http::{Response, StatusCode};
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::{Instant, sleep};

const NEXT: Duration = Duration::from_secs(1);
/// The maximum number of new connections to the same address for one request.
const NEW: usize = 3;
/// How long to retry a 401 or 403 while the server reports that it is not ready.
const STARTING: Duration = Duration::from_secs(12);
/// How long to retry a 401 or 403 if the server's readiness is unknown.
const UNSURE: Duration = Duration::from_secs(5);

/// The connection that an attempt used.
pub(super) enum AttemptVia {
    First,
    Other(Arc<Route>),
    New(Client),
}

type LateAttempt<'a> = BoxFuture<'a, (AttemptVia, Result<Response<Body>, Error>)>;

/// Tracks which auth errors are final, so that they are returned without waiting for a server to start.
pub(super) struct Refusals {
    /// Set once a 403 has outlasted the grace period while `/readyz` was also inaccessible, which makes startup
    /// indistinguishable from a missing permission.
    of_roles: AtomicBool,
    /// Initially set, and cleared when the credentials are accepted.
    of_login: AtomicBool,
}

impl Default for Refusals {
    fn default() -> Self {
        Self { of_roles: false.into(), of_login: true.into() }
    }
}

impl ClusterInner {
    /// Sends a request with hedging and startup retries, and returns the response before its body is read.
    ///
    /// The future is boxed for the same reason as in `send_on_route`.
    pub(super) fn open<'a>(&'a self, ask: &'a ApiRequest) -> BoxFuture<'a, Result<Response<Body>, Error>> {
        Box::pin(self.first_meant(ask))
    }

    /// Rejects writes in read-only mode, and retries a 401 or 403 while the server may still be starting.
    async fn first_meant(&self, ask: &ApiRequest) -> Result<Response<Body>, Error> {
        if self.read_only && ask.changes() {
            let why = "this pitstop is read-only";
            return Err(Error::new(FailureKind::Denied, ask.op, &ask.target, why)
                .hint("start pitstop without --read-only"));
        }
        let begun = Instant::now();
        loop {
            let response = self.first_answer(ask).await?;
            let code = response.status();
            if code.is_success() {
                self.refusals.of_login.store(false, Ordering::Relaxed);
            }
            if !matches!(code, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN) {
                return Ok(response);
            }
            // Drain the body so that the readiness probe reuses this connection.
            let (parts, body) = response.into_parts();
            let body = read(ask, body).await?;
            let is_by_login = code == StatusCode::UNAUTHORIZED;
            if !(is_by_login || fault::is_by_role(&body)) || !self.may_be_early(is_by_login, begun).await {
                return Ok(Response::from_parts(parts, Body::from(body)));
            }
            sleep(NEXT).await;
        }
    }

    /// Returns whether an auth error may be caused by a server that is still starting, based on `/readyz`.
    async fn may_be_early(&self, is_by_login: bool, since: Instant) -> bool {
        let known = if is_by_login { &self.refusals.of_login } else { &self.refusals.of_roles };
        if known.load(Ordering::Relaxed) {
            return false;
        }
        let ask = ApiRequest::get("ask readiness", "", "/readyz".into());
        let route = self.routes.current();
        let answer = tokio::time::timeout(NEXT, open_on(&ask, &route)).await;
        match answer.ok().and_then(Result::ok).map(|response| response.status()) {
            Some(code) if code.is_success() || code == StatusCode::NOT_FOUND => false,
            Some(code) if code.is_server_error() => since.elapsed() < STARTING,
            _ => {
                let is_over = since.elapsed() >= UNSURE;
                known.store(is_over, Ordering::Relaxed);
                !is_over
            }
        }
    }

    /// Executes a request over a new connection to the current endpoint.
    pub(super) async fn ask_anew(&self, ask: &ApiRequest) -> Result<ApiResponse, Error> {
        let whole = async {
            let response = attempt(ask, self.routes.current(), None).await.1?;
            self.finish(ask, response).await
        };
        self.in_time(ask, whole).await
    }

    /// Returns the first usable response. If the original is slow, also tries the other API servers and then new
    /// connections.
    async fn first_answer(&self, ask: &ApiRequest) -> Result<Response<Body>, Error> {
        let Some(mut pause) = ask.patience else { return self.connect(ask).await };
        let (turn, home) = (self.routes.turn(), self.routes.current());
        let mut attempts: FuturesUnordered<LateAttempt<'_>> = FuturesUnordered::new();
        attempts.push(Box::pin(async { (AttemptVia::First, self.connect(ask).await) }));
        let (mut ways, mut failure) = (None, None);
        loop {
            if attempts.is_empty()
                && let Some(error) = failure
            {
                return Err(error);
            }
            let has_more = failure.is_none() && ways.as_ref().is_none_or(|ways: &OtherWays| !ways.is_empty());
            tokio::select! {
                biased;
                Some((way, answer)) = attempts.next() => match (way, answer) {
                    (AttemptVia::First, Ok(response)) => return Ok(response),
                    (AttemptVia::First, Err(error)) => failure = Some(error),
                    (way, Ok(response)) if is_meant(response.status()) => {
                        if !ask.is_for_others {
                            self.routes.move_to(&home, way, turn).await;
                        }
                        return Ok(response);
                    }
                    _ => {}
                },
                () = sleep(pause), if has_more => {
                    pause = NEXT;
                    if ways.is_none() {
                        let others = self.routes.reachable().await.into_iter().map(Some);
                        ways = Some(others.chain(std::iter::repeat_n(None, NEW)).collect());
                    }
                    let next = ways.as_mut().and_then(OtherWays::pop_front);
                    attempts.extend(next.map(|other| attempt(ask, home.clone(), other)));
                }
            }
        }
    }
}

/// The remaining hedge targets: other API servers, then `None` for each new connection to the same address.
type OtherWays = VecDeque<Option<Arc<Route>>>;

fn attempt(ask: &ApiRequest, home: Arc<Route>, other: Option<Arc<Route>>) -> LateAttempt<'_> {
    Box::pin(async move {
        if let Some(route) = other {
            let answer = open_on(ask, &route).await;
            return (AttemptVia::Other(route), answer.map_err(|(error, _)| error));
        }
        let Some(client) = home.again().await else {
            let failed =
                Error::new(FailureKind::Unreachable, ask.op, &ask.target, "no new connection is possible");
            return (AttemptVia::Other(home), Err(failed));
        };
        let answer = send(ask, &home, client.clone()).await;
        (AttemptVia::New(client), answer.map_err(|(error, _)| error))
    })
}

/// Returns whether a hedged response can be used, meaning that it comes from a server that is ready.
fn is_meant(code: StatusCode) -> bool {
    !code.is_server_error() && !matches!(code, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN)
}
