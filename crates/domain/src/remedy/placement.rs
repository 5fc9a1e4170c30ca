//! Finds the volumes that pin a pod to its node.

use crate::cluster::pod::PodRow;
use crate::cluster::state::ClusterState;

/// Describes each volume of `pod` that no other node can access.
pub fn pinning_volumes(pod: &PodRow, cluster: &ClusterState) -> Vec<String> {
    let volumes =
        cluster.volumes.values().filter(|volume| !volume.terms.is_empty() && volume.is_claimed_by(pod));
    let other_nodes = || cluster.nodes.values().filter(|node| pod.node.as_ref() != Some(&node.name));
    volumes
        .filter(|volume| !other_nodes().any(|node| volume.is_accessible_from(node)))
        .map(|volume| format!("volume {} is local to this node", volume.name))
        .collect()
}
