//! A link to the API server whose connections can die without an error, as when a VPN reconnects.

use crate::env::TestEnv;
use axum::response::Response;
use futures::StreamExt as _;
use http::{Method, Request, Uri};
use kube::client::Body;
use parking_lot::Mutex;
use pitstop::backend::kube::Cluster;
use pitstop::engine::{Backends, Reservations};
use pitstop::sim::api::Endpoint;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tower::ServiceExt as _;

/// A request that has reached the API server.
#[derive(Debug, Clone)]
pub struct Delivered {
    /// When the process sent it.
    pub sent: Instant,
    pub method: Method,
    pub uri: Uri,
    pub is_success: bool,
}

impl Delivered {
    /// Returns the name of the pod, if the request is for an eviction.
    pub fn evicted_pod(&self) -> Option<&str> {
        self.uri.path().strip_suffix("/eviction")?.rsplit('/').next()
    }
}

#[derive(Default)]
struct State {
    /// How often the open responses have died.
    silences: u32,
    /// How often the idle connections have died too.
    reconnects: u32,
    delivered: Vec<Delivered>,
}

#[derive(Clone)]
pub struct Link {
    /// The delay in each direction.
    delay: Duration,
    is_awake: watch::Sender<bool>,
    state: Arc<Mutex<State>>,
}

impl Link {
    pub fn new(round_trip: Duration) -> Self {
        Self { delay: round_trip / 2, is_awake: watch::Sender::new(true), state: Arc::default() }
    }

    /// Returns the backends of a user who has a machine of their own at the end of this link, and the roles
    /// `pitstop-viewer` and `pitstop-oncall`.
    pub fn connect(&self, env: &TestEnv, user: &str) -> Backends {
        let (link, sim) = (self.clone(), env.sim.clone());
        let connect = move || {
            let (link, endpoint) = (link.clone(), sim.endpoint().as_user("oncall"));
            let reconnects = link.state.lock().reconnects;
            let send = move |request| link.clone().send(endpoint.clone(), reconnects, request);
            kube::Client::new(tower::service_fn(send), "default")
        };

        let mut backends = env.backends.clone();
        backends.cluster = Cluster::from_client_factory(connect, "sim");
        backends.reserved = Reservations::default();
        backends.settings.holder = format!("{user}@desk");
        backends.settings.state_dir = env.dir.path().join(user);
        backends
    }

    /// Lets the open watches carry nothing more. New requests pass.
    pub fn silence_watches(&self) {
        self.state.lock().silences += 1;
    }

    /// Lets all connections carry nothing more, so that only those of a new client pass.
    pub fn reconnect(&self) {
        self.silence_watches();
        self.state.lock().reconnects += 1;
    }

    /// Holds the responses until [`Self::wake`]. A suspended process sends nothing, so its requests are lost.
    pub fn suspend(&self) {
        self.is_awake.send_replace(false);
    }

    pub fn wake(&self) {
        self.is_awake.send_replace(true);
    }

    pub fn delivered(&self) -> Vec<Delivered> {
        self.state.lock().delivered.clone()
    }

    async fn until_awake(&self) {
        drop(self.is_awake.subscribe().wait_for(|is_awake| *is_awake).await);
    }

    /// Never completes if the connection has died since there were this many `silences`.
    async fn carry(&self, silences: u32) {
        self.until_awake().await;
        if self.state.lock().silences != silences {
            std::future::pending::<()>().await;
        }
    }

    async fn send(self, endpoint: Endpoint, reconnects: u32, request: Request<Body>) -> io::Result<Response> {
        if !*self.is_awake.borrow() {
            self.until_awake().await;
            return Err(io::ErrorKind::ConnectionReset.into());
        }

        let (sent, method, uri) = (Instant::now(), request.method().clone(), request.uri().clone());
        sleep(self.delay).await;
        if self.state.lock().reconnects != reconnects {
            std::future::pending::<()>().await;
        }

        let is_watch = uri.query().is_some_and(|query| query.contains("watch=true"));
        let silences = self.state.lock().silences;
        let response = endpoint.oneshot(request).await?;
        let is_success = response.status().is_success();
        self.state.lock().delivered.push(Delivered { sent, method, uri, is_success });
        sleep(self.delay).await;
        self.until_awake().await;
        if !is_watch {
            return Ok(response);
        }

        // The end of a response does not pass a dead connection either.
        let (parts, body) = response.into_parts();
        let chunks =
            futures::stream::unfold((self, body.into_data_stream()), move |(link, mut body)| async move {
                let chunk = body.next().await;
                link.carry(silences).await;
                Some((chunk?, (link, body)))
            });
        Ok(Response::from_parts(parts, axum::body::Body::from_stream(chunks)))
    }
}
