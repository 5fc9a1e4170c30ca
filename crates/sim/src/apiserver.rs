//! The API server processes of the simulated cluster. Each control-plane node runs one, which serves TLS and
//! stops with its machine.

use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::response::{IntoResponse, Response};
use futures::{FutureExt as _, StreamExt as _};
use http::{Request, StatusCode, header};
use hyper::body::Incoming;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use rustls::ServerConfig;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;
use tower::ServiceExt;

use super::api::faults::{Connection, Dropped};
use super::api::{ConnectionGuard, Faults, Server, UserInfo};
use super::subject;
use super::wire::{ResettableStream, Socket, connection_refused, run_connection};
use crate::{Ensemble, Machine, Pace, Status, spawn_until};

/// The time from the start of the local etcd member until the API server responds, at speed 1.
const STARTUP_DELAY: Duration = Duration::from_secs(3);
/// The time that a newly started API server needs to load RBAC roles, at speed 1.
const RBAC_SYNC_DELAY: Duration = Duration::from_secs(2);
/// How long an API server survives without etcd before eight failed liveness probes make the kubelet kill it,
/// at speed 1.
const LIVENESS_TIMEOUT: Duration = Duration::from_secs(80);

/// The lifecycle state of an API server, which determines how it handles requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProcessState {
    /// The server is not listening.
    Down,
    /// The local etcd member is down. The server accepts connections but never responds.
    Unresponsive,
    /// The server has just started and has not loaded RBAC roles yet.
    Starting,
    Up,
}

/// The API server on one control-plane node.
#[derive(Clone, Debug)]
pub struct ApiProcess {
    node: String,
    state: watch::Receiver<ProcessState>,
}

impl ApiProcess {
    /// Starts the API server on `machine`. Its state follows the machine and the local etcd member until
    /// `stop` is cancelled.
    pub fn start(machine: &Machine, etcd: &Ensemble, pace: Pace, stop: &CancellationToken) -> Self {
        let node = machine.name().to_owned();
        let check_dependencies = {
            let machine = machine.clone();
            let etcd = etcd.clone();
            move || (machine.power().borrow().is_serving(), etcd.is_up(machine.name()))
        };
        let mut previous = check_dependencies();
        let initial = if previous == (true, true) { ProcessState::Up } else { ProcessState::Down };
        let (sender, state) = watch::channel(initial);

        let mut power = machine.power();
        let mut health = etcd.watch();
        let state_machine = async move {
            let mut since = Instant::now();
            loop {
                let dependencies = check_dependencies();
                if std::mem::replace(&mut previous, dependencies) != dependencies {
                    since = Instant::now();
                }

                let current = *sender.borrow();
                let next = next_transition(current, dependencies);
                let deadline = since + pace.scale(next.map_or(Duration::ZERO, |(delay, _)| delay));
                tokio::select! {
                    biased;
                    () = tokio::time::sleep_until(deadline), if next.is_some() => {
                        sender.send_replace(next.map_or(current, |(_, state)| state));
                        since = Instant::now();
                    }
                    changed = power.changed() => if changed.is_err() { return },
                    changed = health.changed() => if changed.is_err() { return },
                }
            }
        };
        spawn_until(stop, state_machine);
        Self { node, state }
    }

    pub fn node(&self) -> &str {
        &self.node
    }

    /// Returns `true` if the server accepts connections.
    pub fn is_listening(&self) -> bool {
        *self.state.borrow() != ProcessState::Down
    }

    /// Subscribes to the server's state.
    pub fn watch(&self) -> watch::Receiver<ProcessState> {
        self.state.clone()
    }

    /// Waits until the server is responsive and returns its state, or `None` if it is down.
    pub async fn wait_until_responsive(&self) -> Option<ProcessState> {
        let mut state = self.watch();
        let settled =
            state.wait_for(|current| *current != ProcessState::Unresponsive).await.map(|current| *current);
        settled.ok().filter(|current| *current != ProcessState::Down)
    }

    /// Passes `request` to `router` once the server is responsive. Returns `None` if the server is down.
    pub async fn serve(&self, router: Router, mut request: Request<Body>) -> Option<Response> {
        let is_watch = request.uri().query().is_some_and(|query| query.contains("watch="));
        let is_early = self.wait_until_responsive().await? == ProcessState::Starting;
        request.extensions_mut().insert(Server { node: self.node.clone(), is_starting: is_early });

        let response = router.oneshot(request).await.unwrap_or_else(|never| match never {});
        if !is_watch {
            return Some(response);
        }

        // Open watches also stall while the server is unresponsive.
        let (parts, body) = response.into_parts();
        let chunks =
            futures::stream::unfold((body.into_data_stream(), self.clone()), async |(mut data, server)| {
                let chunk = data.next().await?;
                server.wait_until_responsive().await?;
                Some((chunk, (data, server)))
            });
        Some(Response::from_parts(parts, Body::from_stream(chunks)))
    }
}

/// Returns the delay before a server's next state change and the new state, or `None` if the state is stable.
/// `dependencies` holds whether the machine and the etcd member are running.
fn next_transition(current: ProcessState, dependencies: (bool, bool)) -> Option<(Duration, ProcessState)> {
    match (current, dependencies) {
        (ProcessState::Down, (true, true)) => Some((STARTUP_DELAY, ProcessState::Starting)),
        (ProcessState::Down, _) | (ProcessState::Up, (true, true)) => None,
        (_, (false, _)) => Some((Duration::ZERO, ProcessState::Down)),
        (ProcessState::Starting, (true, true)) => Some((RBAC_SYNC_DELAY, ProcessState::Up)),
        (ProcessState::Unresponsive, (true, true)) => Some((Duration::ZERO, ProcessState::Up)),
        (ProcessState::Unresponsive, (true, false)) => Some((LIVENESS_TIMEOUT, ProcessState::Down)),
        (_, (true, false)) => Some((Duration::ZERO, ProcessState::Unresponsive)),
    }
}

/// A connection through a load balancer with a TCP-only health check. It sticks to one server for as long as
/// that server is listening.
#[derive(Clone, Debug)]
pub struct BalancedConnection {
    servers: Arc<[ApiProcess]>,
    current: Arc<AtomicUsize>,
}

impl BalancedConnection {
    /// Creates a connection that tries the server at index `first` first.
    pub fn new(servers: &[ApiProcess], first: usize) -> Self {
        Self { servers: servers.into(), current: Arc::new(first.into()) }
    }

    /// Returns the current server, failing over to the next one that is listening. Returns `None` if all are
    /// down.
    pub fn server(&self) -> Option<&ApiProcess> {
        let first = self.current.load(Ordering::Relaxed);
        let count = self.servers.len();
        let mut indexes = (first..first + count).map(|index| index % count);
        let index = indexes.find(|index| self.servers[*index].is_listening())?;
        self.current.store(index, Ordering::Relaxed);
        self.servers.get(index)
    }
}

/// Accepts TLS connections for one API server.
#[derive(Clone)]
pub struct ApiListener {
    pub(crate) process: ApiProcess,
    pub(crate) router: Router,
    pub(crate) faults: Faults,
    pub(crate) tls: Arc<ServerConfig>,
    /// Closes all connections when it is cancelled.
    pub(crate) stop: CancellationToken,
}

impl ApiListener {
    /// Returns `true` if the server is listening and no injected fault refuses connections.
    pub fn is_open(&self) -> bool {
        self.process.is_listening() && *self.faults.connection().borrow() != Connection::Down
    }

    /// Serves `stream` in a new task. Fails with `ConnectionRefused` while the API server is down.
    pub fn accept(&self, stream: impl Socket) -> io::Result<()> {
        if !self.is_open() {
            return Err(connection_refused());
        }
        let listener = self.clone();
        tokio::spawn(async move {
            let disconnect = listener.stop.child_token();
            let stream = ResettableStream::new(stream, disconnect.clone());
            run_connection(listener.serve(stream, &disconnect), listener.wait_until_down(), &disconnect)
                .await;
        });
        Ok(())
    }

    /// Waits until the process stops or an injected fault drops all connections.
    async fn wait_until_down(&self) {
        let mut process = self.process.watch();
        let mut connection = self.faults.connection();
        tokio::select! {
            biased;
            _ = process.wait_for(|current| *current == ProcessState::Down) => {}
            _ = connection.wait_for(|state| *state == Connection::Down) => {}
        }
    }

    async fn serve(&self, stream: impl Socket, disconnect: &CancellationToken) {
        let acceptor = TlsAcceptor::from(Arc::clone(&self.tls));
        let Ok(stream) = acceptor.accept(stream).await else { return };
        let client_cert = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
        let user = client_cert.and_then(|der| subject::parse(der)).map(|name| UserInfo {
            name: name.common_name,
            groups: name.organizations.into_iter().chain(["system:authenticated".to_owned()]).collect(),
        });

        let (held, mut tunnels) = ConnectionGuard::new();
        let listener = self.clone();
        let disconnect = disconnect.clone();
        let service = hyper::service::service_fn(move |request: Request<Incoming>| {
            let mut request = request.map(Body::new);
            request.extensions_mut().insert(held.clone());
            listener
                .clone()
                .handle_request(request, user.clone(), disconnect.clone())
                .map(Ok::<_, Infallible>)
        });

        // Ignore the error that an abrupt client disconnect causes.
        let server = auto::Builder::new(TokioExecutor::new());
        let _ = server.serve_connection_with_upgrades(TokioIo::new(stream), service).await;
        // Keep upgraded connections open until their tunnels close.
        let _ = tunnels.recv().await;
    }

    async fn handle_request(
        self,
        mut request: Request<Body>,
        user: Option<UserInfo>,
        disconnect: CancellationToken,
    ) -> Response {
        let Some(user) = user else {
            self.process.wait_until_responsive().await;
            return handle_anonymous(self.router, request).await;
        };
        request.extensions_mut().insert(user);
        let response = self.process.serve(self.router, request).await;
        if response.as_ref().is_none_or(|response| response.extensions().get::<Dropped>().is_some()) {
            disconnect.cancel();
        }
        response.unwrap_or_default()
    }
}

/// Handles a request without a client certificate. Tokens are always rejected, and anonymous users can access
/// only the paths that kubeadm makes public.
async fn handle_anonymous(router: Router, mut request: Request<Body>) -> Response {
    const PUBLIC_PATHS: &[&str] = &["/livez", "/readyz", "/healthz", "/version"];
    if request.headers().contains_key(header::AUTHORIZATION) {
        return error_response(StatusCode::UNAUTHORIZED, "Unauthorized", "Unauthorized");
    }
    let path = request.uri().path();
    let is_below = |root: &&str| path.strip_prefix(root).is_some_and(|p| p.is_empty() || p.starts_with('/'));
    if !PUBLIC_PATHS.iter().any(is_below) {
        let message = format!("forbidden: User \"system:anonymous\" cannot get path \"{path}\"");
        return error_response(StatusCode::FORBIDDEN, "Forbidden", &message);
    }
    let groups = vec!["system:unauthenticated".to_owned()];
    request.extensions_mut().insert(UserInfo { name: "system:anonymous".to_owned(), groups });
    router.oneshot(request).await.unwrap_or_else(|never| match never {})
}

fn error_response(code: StatusCode, reason: &'static str, message: &str) -> Response {
    let body = Status::new(code.as_u16(), reason, message).to_value().to_string();
    (code, [(header::CONTENT_TYPE, "application/json")], body).into_response()
}
