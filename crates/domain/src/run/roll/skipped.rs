//! Nodes that an upgrade skips because they already run the target version.

use super::{RollAction, RollNode, RollOptions, order_nodes};
use crate::base::ids::NodeName;
use crate::base::version::Version;
use crate::cluster::state::ClusterState;
use crate::health::upgrade::Upgrade;
use std::collections::BTreeSet;

/// Returns the schedulable nodes among `nodes` whose kubelet already has the target version of an upgrade.
///
/// The set is empty for other actions, for an upgrade that also reboots, and if every node has the version:
/// repeating an upgrade is how a changed kubeadm configuration is applied.
pub fn up_to_date(action: &RollAction, nodes: &[NodeName], cluster: &ClusterState) -> BTreeSet<NodeName> {
    let RollAction::Upgrade(Upgrade { to, reboots: false }) = action else { return BTreeSet::new() };
    let rows = || nodes.iter().filter_map(|node| cluster.nodes.get(node));
    let current = || rows().filter(|row| Version::parse_lenient(&row.version) == Some(*to));
    if current().count() == rows().count() {
        return BTreeSet::new();
    }
    current().filter(|row| !row.cordoned).map(|row| row.name.clone()).collect()
}

/// Orders the nodes of a roll like [`order_nodes`], with up-to-date workers last so that none of them becomes
/// the canary.
pub fn order(options: &RollOptions, nodes: &[NodeName], cluster: &ClusterState) -> Vec<RollNode> {
    if options.is_selected {
        return super::needed::order_by_waiting(nodes, cluster, options.canary);
    }
    let current = up_to_date(&options.action, nodes, cluster);
    let is_skipped = |node: &NodeName| current.contains(node) && !cluster.hosts_control_plane_or_etcd(node);
    let (skipped, pending): (Vec<NodeName>, Vec<NodeName>) = nodes.iter().cloned().partition(is_skipped);
    [order_nodes(&pending, cluster, options.canary), order_nodes(&skipped, cluster, false)].concat()
}
