//! Passes the node list to the etcd back end, and discovers etcd's location from the control-plane pods.

use super::known;
use super::settings::Backends;
use crate::domain::etcd::place::{Discovery, discover};
use crate::domain::node::NodeRow;
use crate::domain::report::FailureKind;

/// Updates the etcd back end's nodes and, if still unknown, etcd's location.
///
/// If the API server is unavailable, the next call retries discovery. The default locations are tried until then.
pub async fn locate(backends: &Backends, nodes: &[NodeRow]) {
    let Some(etcd) = &backends.etcd else { return };
    if etcd.wants_place() && !nodes.is_empty() {
        match backends.cluster.control_pods().await {
            Ok(pods) => etcd.set_place(discover(nodes, &pods)),
            // Without permission to read these pods, discover from the nodes alone.
            Err(error) if error.kind == FailureKind::Forbidden => etcd.set_place(discover(nodes, &[])),
            Err(error) => tracing::debug!(%error, "etcd was not found"),
        }
    }
    etcd.set_nodes(nodes);
    known::keep(backends, nodes);
    if let Some(Discovery::NotAvailable { why, .. }) = etcd.place() {
        tracing::info!(why, "etcd is not available");
    }
}
