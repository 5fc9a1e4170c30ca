//! Serves an etcd member's gRPC API over TLS on any byte stream. Connections close when the member stops.

use std::io;
use std::sync::Arc;

use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use hyper_util::service::TowerToHyperService;
use rustls::ServerConfig;
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;

use super::Ensemble;
use super::service::MemberService;
use crate::wire::{ResettableStream, Socket, connection_refused, run_connection};
use pitstop_etcd_api::cluster_server::ClusterServer;
use pitstop_etcd_api::kv_server::KvServer;
use pitstop_etcd_api::lease_server::LeaseServer;
use pitstop_etcd_api::maintenance_server::MaintenanceServer;

/// Accepts client connections for one etcd member.
#[derive(Clone)]
pub struct EtcdListener {
    ensemble: Ensemble,
    node: String,
    tls: Arc<ServerConfig>,
    stop: CancellationToken,
}

impl EtcdListener {
    /// Creates a listener for the member on `node`. It refuses connections while the node has no member, and
    /// closes them when `stop` is cancelled.
    pub fn new(ensemble: &Ensemble, node: &str, tls: Arc<ServerConfig>, stop: CancellationToken) -> Self {
        Self { ensemble: ensemble.clone(), node: node.to_owned(), tls, stop }
    }

    /// Returns `true` if the member is running.
    pub fn is_open(&self) -> bool {
        self.ensemble.is_up(&self.node)
    }

    /// Serves `stream` in a new task. Fails with `ConnectionRefused` while the member is not running.
    pub fn accept(&self, stream: impl Socket) -> io::Result<()> {
        if !self.is_open() {
            return Err(connection_refused());
        }
        let listener = self.clone();
        tokio::spawn(async move {
            let disconnect = listener.stop.child_token();
            let stream = ResettableStream::new(stream, disconnect.clone());
            run_connection(listener.serve(stream), listener.wait_until_down(), &disconnect).await;
        });
        Ok(())
    }

    /// Waits until the member stops running.
    async fn wait_until_down(&self) {
        let mut health = self.ensemble.watch();
        while self.is_open() && health.changed().await.is_ok() {}
    }

    async fn serve(&self, stream: impl Socket) {
        let acceptor = TlsAcceptor::from(Arc::clone(&self.tls));
        let Ok(stream) = acceptor.accept(stream).await else { return };
        let Some(index) = self.ensemble.lock().position(&self.node) else { return };

        let service = MemberService::new(self.ensemble.clone(), index);
        let ensemble = self.ensemble.clone();
        let node = self.node.clone();
        let metrics = move || std::future::ready(super::http::dated_metrics(&ensemble, &node));
        let routes = Routes::new(MaintenanceServer::new(service.clone()))
            .add_service(ClusterServer::new(service.clone()))
            .add_service(LeaseServer::new(service.clone()))
            .add_service(KvServer::new(service))
            .prepare()
            .into_axum_router()
            .route("/metrics", axum::routing::get(metrics));

        let server = auto::Builder::new(TokioExecutor::new());
        // Ignore the error that an abrupt client disconnect causes.
        let _ = server.serve_connection(TokioIo::new(stream), TowerToHyperService::new(routes)).await;
    }
}
