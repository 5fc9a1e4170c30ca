//! The API server processes of the simulated cluster. Each control-plane node runs one, which serves TLS and stops with
//! its machine.

use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::response::Response;
use futures::StreamExt as _;
use http::{Request, StatusCode, header};
use hyper::body::Incoming;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use rustls::ServerConfig;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;
use tower::ServiceExt;

use super::api::faults::{Connection, Dropped};
use super::api::{Faults, Held, Server, UserInfo};
use super::etcd::Ensemble;
use super::machine::Machine;
use super::pace::Pace;
use super::subject;
use super::wire::{Severable, refused};

/// The time from the start of the local etcd member until the API server responds, at speed 1.
const START: Duration = Duration::from_secs(3);
/// The time that a newly started API server needs to load RBAC roles, at speed 1.
const READ_ROLES: Duration = Duration::from_secs(2);
/// How long an API server survives without etcd before eight failed liveness probes make the kubelet kill it, at speed
/// 1.
const ENDED: Duration = Duration::from_secs(80);

/// The lifecycle state of an API server, which determines how it handles requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Condition {
    /// The server is not listening.
    Down,
    /// The local etcd member is down. The server accepts connections but never responds.
    Mute,
    /// The server has just started and has not loaded RBAC roles yet.
    Early,
    Up,
}

/// The API server on one control-plane node.
#[derive(Clone, Debug)]
pub struct ApiProcess {
    node: String,
    condition: watch::Receiver<Condition>,
}

impl ApiProcess {
    /// Starts the API server on `machine`. Its state follows the machine and the local etcd member until `stop` is
    /// cancelled.
    pub fn start(machine: &Machine, etcd: &Ensemble, pace: Pace, stop: &CancellationToken) -> Self {
        let node = machine.name().to_owned();
        let look = {
            let (machine, etcd) = (machine.clone(), etcd.clone());
            move || (machine.power().borrow().is_serving(), etcd.is_up(machine.name()))
        };
        let mut known = look();
        let first = if known == (true, true) { Condition::Up } else { Condition::Down };
        let (sender, condition) = watch::channel(first);
        let (mut power, mut health) = (machine.power(), etcd.watch());
        let follow = async move {
            let mut since = Instant::now();
            loop {
                let found = look();
                if std::mem::replace(&mut known, found) != found {
                    since = Instant::now();
                }
                let now = *sender.borrow();
                let next = next(now, found);
                let due = since + pace.of(next.map_or(Duration::ZERO, |(after, _)| after));
                tokio::select! {
                    () = tokio::time::sleep_until(due), if next.is_some() => {
                        sender.send_replace(next.map_or(now, |(_, condition)| condition));
                        since = Instant::now();
                    }
                    changed = power.changed() => if changed.is_err() { return },
                    changed = health.changed() => if changed.is_err() { return },
                }
            }
        };
        let stop = stop.clone();
        tokio::spawn(async move {
            stop.run_until_cancelled(follow).await;
        });
        Self { node, condition }
    }

    pub fn node(&self) -> &str {
        &self.node
    }

    /// Returns `true` if the server accepts connections.
    pub fn listens(&self) -> bool {
        *self.condition.borrow() != Condition::Down
    }

    /// Subscribes to the server's state.
    pub fn watch(&self) -> watch::Receiver<Condition> {
        self.condition.clone()
    }

    /// Waits until the server is responsive and returns its state, or `None` if it is down.
    pub async fn answers(&self) -> Option<Condition> {
        let mut condition = self.watch();
        let found = condition.wait_for(|now| *now != Condition::Mute).await.map(|now| *now);
        found.ok().filter(|now| *now != Condition::Down)
    }

    /// Passes `request` to `router` once the server is responsive. Returns `None` if the server is down.
    pub async fn serve(&self, router: Router, mut request: Request<Body>) -> Option<Response> {
        let is_watch = request.uri().query().is_some_and(|query| query.contains("watch="));
        let is_early = self.answers().await? == Condition::Early;
        request.extensions_mut().insert(Server { node: self.node.clone(), is_early });
        let response = router.oneshot(request).await.unwrap_or_else(|never| match never {});
        if !is_watch {
            return Some(response);
        }
        // Open watches also stall while the server is unresponsive.
        let (parts, body) = response.into_parts();
        let told = futures::stream::unfold(
            (body.into_data_stream(), self.clone()),
            |(mut data, server): (_, ApiProcess)| async move {
                let chunk = data.next().await?;
                server.answers().await?;
                Some((chunk, (data, server)))
            },
        );
        Some(Response::from_parts(parts, Body::from_stream(told)))
    }
}

/// Returns the delay before a server's next state change and the new state, or `None` if the state is stable.
/// `dependencies` holds whether the machine and the etcd member are running.
fn next(now: Condition, found: (bool, bool)) -> Option<(Duration, Condition)> {
    match (now, found) {
        (Condition::Down, (true, true)) => Some((START, Condition::Early)),
        (Condition::Down, _) | (Condition::Up, (true, true)) => None,
        (_, (false, _)) => Some((Duration::ZERO, Condition::Down)),
        (Condition::Early, (true, true)) => Some((READ_ROLES, Condition::Up)),
        (Condition::Mute, (true, true)) => Some((Duration::ZERO, Condition::Up)),
        (Condition::Mute, (true, false)) => Some((ENDED, Condition::Down)),
        (_, (true, false)) => Some((Duration::ZERO, Condition::Mute)),
    }
}

/// A connection through a load balancer with a TCP-only health check. It sticks to one server for as long as that
/// server is listening.
#[derive(Clone, Debug)]
pub struct Line {
    servers: Arc<[ApiProcess]>,
    at: Arc<AtomicUsize>,
}

impl Line {
    /// Creates a connection that tries the server at index `first` first.
    pub fn new(servers: &[ApiProcess], first: usize) -> Self {
        Self { servers: servers.into(), at: Arc::new(first.into()) }
    }

    /// Returns the current server, failing over to the next one that is listening. Returns `None` if all are down.
    pub fn server(&self) -> Option<&ApiProcess> {
        let (first, count) = (self.at.load(Ordering::Relaxed), self.servers.len());
        let at = (first..first + count).map(|at| at % count).find(|at| self.servers[*at].listens())?;
        self.at.store(at, Ordering::Relaxed);
        self.servers.get(at)
    }
}

/// Accepts TLS connections for one API server.
#[derive(Clone)]
pub struct ApiDoor {
    process: ApiProcess,
    router: Router,
    faults: Faults,
    tls: Arc<ServerConfig>,
    stop: CancellationToken,
}

impl ApiDoor {
    /// Creates a listener that serves `router` on behalf of `process`. Its connections close when `stop` is cancelled.
    pub fn new(
        process: ApiProcess,
        router: Router,
        faults: Faults,
        tls: Arc<ServerConfig>,
        stop: CancellationToken,
    ) -> Self {
        Self { process, router, faults, tls, stop }
    }

    /// Returns `true` if the server is listening and no injected fault refuses connections.
    pub fn is_open(&self) -> bool {
        self.process.listens() && *self.faults.connection().borrow() != Connection::Down
    }

    /// Serves `stream` in a new task. Fails with `ConnectionRefused` while the API server is down.
    pub fn accept<S>(&self, stream: S) -> io::Result<()>
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        if !self.is_open() {
            return Err(refused());
        }
        let door = self.clone();
        tokio::spawn(async move {
            let cut = door.stop.child_token();
            let stream = Severable::new(stream, cut.clone());
            tokio::select! {
                () = door.serve(stream, &cut) => {}
                () = door.gone() => {}
                () = cut.cancelled() => {}
            }
            cut.cancel();
        });
        Ok(())
    }

    /// Waits until the process stops or an injected fault drops all connections.
    async fn gone(&self) {
        let (mut process, mut connection) = (self.process.watch(), self.faults.connection());
        tokio::select! {
            _ = process.wait_for(|now| *now == Condition::Down) => {}
            _ = connection.wait_for(|state| *state == Connection::Down) => {}
        }
    }

    async fn serve<S>(&self, stream: S, cut: &CancellationToken)
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let acceptor = TlsAcceptor::from(Arc::clone(&self.tls));
        let Ok(stream) = acceptor.accept(stream).await else { return };
        let shown = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
        let user = shown.and_then(|der| subject::of(der)).map(|name| UserInfo {
            name: name.common_name,
            groups: name.organizations.into_iter().chain(["system:authenticated".to_owned()]).collect(),
        });
        let (held, mut tunnels) = Held::new();
        let (server, router, cut) = (self.process.clone(), self.router.clone(), cut.clone());
        let service = hyper::service::service_fn(move |request: Request<Incoming>| {
            let mut request = request.map(Body::new);
            request.extensions_mut().insert(held.clone());
            answer(server.clone(), router.clone(), request, user.clone(), cut.clone())
        });
        // Ignore the error that an abrupt client disconnect causes.
        let server = auto::Builder::new(TokioExecutor::new());
        let _ = server.serve_connection_with_upgrades(TokioIo::new(stream), service).await;
        // Keep upgraded connections open until their tunnels close.
        let _ = tunnels.recv().await;
    }
}

async fn answer(
    server: ApiProcess,
    router: Router,
    mut request: Request<Body>,
    user: Option<UserInfo>,
    cut: CancellationToken,
) -> Result<Response, Infallible> {
    let Some(user) = user else {
        server.answers().await;
        return Ok(stranger(router, request).await);
    };
    request.extensions_mut().insert(user);
    let Some(response) = server.serve(router, request).await else {
        cut.cancel();
        return Ok(Response::default());
    };
    if response.extensions().get::<Dropped>().is_some() {
        cut.cancel();
    }
    Ok(response)
}

/// Handles a request without a client certificate. Tokens are always rejected, and anonymous users can access only the
/// paths that kubeadm makes public.
async fn stranger(router: Router, mut request: Request<Body>) -> Response {
    const OPEN: &[&str] = &["/livez", "/readyz", "/healthz", "/version"];
    if request.headers().contains_key(header::AUTHORIZATION) {
        return refusal(StatusCode::UNAUTHORIZED, "Unauthorized", "Unauthorized");
    }
    let path = request.uri().path();
    if !OPEN.iter().any(|open| path == *open || path.strip_prefix(open).is_some_and(|p| p.starts_with('/'))) {
        let message = format!("forbidden: User \"system:anonymous\" cannot get path \"{path}\"");
        return refusal(StatusCode::FORBIDDEN, "Forbidden", &message);
    }
    let groups = vec!["system:unauthenticated".to_owned()];
    request.extensions_mut().insert(UserInfo { name: "system:anonymous".to_owned(), groups });
    router.oneshot(request).await.unwrap_or_else(|never| match never {})
}

fn refusal(code: StatusCode, reason: &str, message: &str) -> Response {
    let status = serde_json::json!({
        "kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Failure",
        "message": message, "reason": reason, "code": code.as_u16(),
    });
    let mut response = Response::new(Body::from(status.to_string()));
    *response.status_mut() = code;
    response.headers_mut().insert(header::CONTENT_TYPE, header::HeaderValue::from_static("application/json"));
    response
}
