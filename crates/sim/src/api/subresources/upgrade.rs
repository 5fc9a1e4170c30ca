//! Upgrades requests to WebSockets, over the network and in memory.

use std::convert::Infallible;
use std::io;

use axum::body::Body;
use axum::response::Response;
use http::{HeaderValue, Request, StatusCode, header};
use hyper::body::Incoming;
use hyper::upgrade::{OnUpgrade, Upgraded};
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;
use tokio_tungstenite::tungstenite::protocol::Role;
use tokio_util::sync::CancellationToken;

use crate::Status;
use crate::api::request::Call;
use crate::api::{ConnectionGuard, Endpoint};
use crate::wire::{ResettableStream, connection_reset, pair, run_connection};

const PROTOCOL: &str = "v4.channel.k8s.io";

/// The server's end of a WebSocket.
pub(super) type Socket = WebSocketStream<TokioIo<Upgraded>>;

/// A valid request for a WebSocket with the kubelet's channel protocol.
pub(super) struct Upgrade {
    accept_key: String,
    pending: OnUpgrade,
    guard: Option<ConnectionGuard>,
}

impl Upgrade {
    /// Takes the upgrade from `call`, or fails with a 400 if the client requests another protocol, such as
    /// SPDY.
    pub(in crate::api) fn accept(call: &Call) -> Result<Self, Status> {
        let offered = call.header("sec-websocket-protocol").unwrap_or_default();
        let is_supported = offered.split(',').any(|protocol| protocol.trim() == PROTOCOL);
        let key = call.header("sec-websocket-key").filter(|_| is_supported);
        let (Some(key), Some((pending, guard))) = (key, call.take_upgrade()) else {
            return Err(Status::bad_request(format!("unable to upgrade: only {PROTOCOL} is supported")));
        };
        Ok(Self { accept_key: derive_accept_key(key.as_bytes()), pending, guard })
    }

    /// Returns the response that switches protocols, and then runs `session` in a new task.
    pub(in crate::api) fn serve<F: Future<Output = ()> + Send + 'static>(
        self,
        session: impl FnOnce(Socket) -> F + Send + 'static,
    ) -> Result<Response, Status> {
        let Self { accept_key, pending, guard } = self;
        let accept =
            HeaderValue::from_str(&accept_key).map_err(|_| Status::bad_request("invalid WebSocket key"))?;

        tokio::spawn(async move {
            if let Ok(upgraded) = pending.await {
                session(WebSocketStream::from_raw_socket(TokioIo::new(upgraded), Role::Server, None).await)
                    .await;
            }
            drop(guard);
        });

        let mut response = Response::new(Body::empty());
        *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;

        let headers = response.headers_mut();
        headers.insert(header::CONNECTION, HeaderValue::from_static("Upgrade"));
        headers.insert(header::UPGRADE, HeaderValue::from_static("websocket"));
        headers.insert(header::SEC_WEBSOCKET_PROTOCOL, HeaderValue::from_static(PROTOCOL));
        headers.insert(header::SEC_WEBSOCKET_ACCEPT, accept);
        Ok(response)
    }
}

/// Sends an upgrade request to `endpoint` over an in-memory HTTP connection, which is reset once its server
/// is down.
pub(in crate::api) async fn send_in_memory(
    endpoint: Endpoint,
    request: Request<Body>,
) -> io::Result<Response> {
    let (client, server) = pair();
    let disconnect = CancellationToken::new();
    let stream = TokioIo::new(ResettableStream::new(server, disconnect.clone()));
    let (guard, mut sessions) = ConnectionGuard::new();
    let watched = endpoint.clone();

    let reset = disconnect.clone();
    let service = hyper::service::service_fn(move |request: Request<Incoming>| {
        let mut request = request.map(Body::new);
        request.extensions_mut().insert(guard.clone());
        let response = endpoint.respond(request);
        let reset = reset.clone();
        async move {
            Ok::<_, Infallible>(response.await.unwrap_or_else(|_| {
                reset.cancel();
                Response::default()
            }))
        }
    });

    tokio::spawn(async move {
        let serve = async {
            let server = auto::Builder::new(TokioExecutor::new());
            let _ = server.serve_connection_with_upgrades(stream, service).await;
            let _ = sessions.recv().await;
        };
        run_connection(serve, watched.wait_until_down(), &disconnect).await;
    });

    let handshake = hyper::client::conn::http1::handshake(TokioIo::new(client)).await;
    let (mut sender, connection) = handshake.map_err(|_| connection_reset())?;
    tokio::spawn(connection.with_upgrades());
    let response = sender.send_request(request).await.map_err(|_| connection_reset())?;
    Ok(response.map(Body::new))
}
