//! Finds the nodes whose kubelet reaches the API through one control-plane node alone.

use crate::base::ids::NodeName;
use crate::base::text::abbreviate;
use crate::cluster::node::NodeRow;
use crate::cluster::state::ClusterState;
use std::net::IpAddr;

const MAX_NAMED: usize = 4;

/// The server in a kubelet's kubeconfig.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KubeletServer {
    pub host: String,
    /// What its node resolves `host` to. Empty if that is unknown.
    pub addresses: Vec<IpAddr>,
}

impl KubeletServer {
    fn is_only(&self, target: &NodeRow) -> bool {
        if self.addresses.is_empty() {
            return target.matches_host(&self.host);
        }
        self.addresses.iter().all(|address| target.matches_host(&address.to_string()))
    }
}

/// Returns the nodes worth reading: the control plane, and workers of different ages, because nodes that
/// joined together are configured alike.
pub fn sample(cluster: &ClusterState) -> Vec<&NodeRow> {
    let ready = cluster.nodes.values().filter(|row| row.is_ready());
    let (mut sample, mut workers): (Vec<&NodeRow>, Vec<&NodeRow>) =
        ready.partition(|row| row.is_control_plane());
    workers.sort_by_key(|row| row.created);

    let mut positions = vec![0, workers.len() / 2, workers.len().saturating_sub(1)];
    positions.dedup();
    sample.extend(positions.into_iter().filter_map(|position| workers.get(position).copied()));
    sample
}

/// Describes the other nodes whose kubelets depend on `target`, if there are any.
pub fn describe(
    target: &NodeRow,
    servers: &[(&NodeName, KubeletServer)],
    has_unread: bool,
) -> Option<String> {
    let dependents: Vec<_> =
        servers.iter().filter(|(node, server)| **node != target.name && server.is_only(target)).collect();
    let (_, server) = dependents.first()?;

    let nodes = abbreviate(dependents.iter().map(|(node, _)| node), MAX_NAMED);
    let others = if has_unread { "; other nodes were not read, and may be alike" } else { "" };
    Some(format!(
        "{nodes} would be NotReady while {} is down, because the kubelet's server is {}{others}",
        target.name, server.host
    ))
}
