//! The API server as an in-memory service whose calls fail the way real connections do.

use std::io;
use std::task::{Context, Poll};

use axum::Router;
use axum::body::Body;
use axum::response::Response;
use futures::future::BoxFuture;
use http::Request;
use tower::{Service, ServiceExt};

use super::Faults;
use super::faults::{Connection, Dropped};
use super::request::UserInfo;
use crate::apiserver::{ApiProcess, BalancedConnection, ProcessState};
use crate::wire::connection_reset;

/// A tower service that wraps the router, for use with `kube::Client::new(endpoint, "default")`.
///
/// Calls fail with `ConnectionRefused` while the server is down, and with `ConnectionReset` if the request is
/// dropped.
#[derive(Debug, Clone)]
pub struct Endpoint {
    router: Router,
    faults: Faults,
    user: Option<UserInfo>,
    /// The connection to the API servers. If `None`, a server is always available.
    line: Option<BalancedConnection>,
}

impl Endpoint {
    pub(super) fn new(router: Router, faults: Faults) -> Endpoint {
        Endpoint { router, faults, user: None, line: None }
    }

    /// Routes requests through the connection `line`.
    #[must_use]
    pub(crate) fn through(mut self, line: BalancedConnection) -> Endpoint {
        self.line = Some(line);
        self
    }

    /// Authenticates requests as the user `name`, as a client certificate would.
    #[must_use]
    pub fn as_user(mut self, name: &str) -> Endpoint {
        self.user = Some(UserInfo { name: name.to_owned(), groups: vec!["system:authenticated".to_owned()] });
        self
    }

    /// Waits until the current server stops, or an injected fault drops all connections.
    pub(super) async fn wait_until_down(&self) {
        let mut process = self.line.as_ref().and_then(BalancedConnection::server).map(ApiProcess::watch);
        let stopped = async {
            match &mut process {
                Some(process) => drop(process.wait_for(|state| *state == ProcessState::Down).await),
                None => std::future::pending().await,
            }
        };
        let mut connection = self.faults.connection();
        tokio::select! {
            biased;
            () = stopped => {}
            _ = connection.wait_for(|state| *state == Connection::Down) => {}
        }
    }

    /// Passes a request to the current server.
    pub(super) fn respond(&self, mut request: Request<Body>) -> BoxFuture<'static, io::Result<Response>> {
        if let Some(user) = &self.user {
            request.extensions_mut().insert(user.clone());
        }

        let router = self.router.clone();
        let line = self.line.clone();
        let mut connection = self.faults.connection();
        Box::pin(async move {
            let refused = || io::Error::new(io::ErrorKind::ConnectionRefused, "connection refused");
            if *connection.borrow() == Connection::Down {
                return Err(refused());
            }

            let respond = async {
                let Some(line) = &line else {
                    return Ok(router.oneshot(request).await.unwrap_or_else(|never| match never {}));
                };
                let server = line.server().ok_or_else(refused)?;
                server.serve(router, request).await.ok_or_else(connection_reset)
            };

            let response = tokio::select! {
                biased;
                response = respond => response?,
                _ = connection.wait_for(|state| *state == Connection::Down) => return Err(connection_reset()),
            };
            if response.extensions().get::<Dropped>().is_some() {
                Err(connection_reset())
            } else {
                Ok(response)
            }
        })
    }
}

impl<B> Service<Request<B>> for Endpoint
where
    B: axum::body::HttpBody<Data = bytes::Bytes> + Send + 'static,
    B::Error: Into<axum::BoxError>,
{
    type Response = Response;
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<Response>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), io::Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<B>) -> Self::Future {
        let request = request.map(Body::new);
        if request.headers().contains_key(http::header::UPGRADE) {
            return Box::pin(super::subresources::upgrade::send_in_memory(self.clone(), request));
        }
        self.respond(request)
    }
}
