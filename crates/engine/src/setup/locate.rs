//! Passes the node list to the etcd back end, and discovers etcd's location from the control-plane pods.

use super::node_cache;
use super::settings::Backends;
use pitstop_domain::cluster::etcd::discovery::{Discovery, discover};
use pitstop_domain::{FailureKind, NodeRow};

/// Updates the etcd back end's nodes and, if still unknown, etcd's location.
///
/// If the API server is unavailable, the next call retries discovery. The default locations are tried until
/// then.
pub async fn locate_etcd(backends: &Backends, nodes: &[NodeRow]) {
    let Some(etcd) = &backends.etcd else { return node_cache::store(backends, nodes).await };
    if etcd.needs_discovery() && !nodes.is_empty() {
        match backends.cluster.list_control_plane_pods().await {
            Ok(pods) => etcd.set_discovery(discover(nodes, &pods)),
            // Without permission to read these pods, discover from the nodes alone.
            Err(error) if error.kind == FailureKind::Forbidden => etcd.set_discovery(discover(nodes, &[])),
            Err(error) => tracing::debug!(%error, "etcd not found"),
        }
    }

    etcd.set_nodes(nodes);
    node_cache::store(backends, nodes).await;
    if let Some(Discovery::NotAvailable { reason: why, .. }) = etcd.discovery() {
        tracing::info!(why, "etcd is not available");
    }
}

impl Backends {
    /// Reads when each etcd member last returned. The next sample includes the result.
    pub(crate) async fn read_etcd_returns(&self) {
        if let Some(etcd) = &self.etcd {
            Box::pin(etcd.read_returns(&self.cluster)).await;
        }
    }
}
