//! Finds the nodes that can host a PDB's pods, using the same scheduling model as the drain forecast.

use crate::placement::SchedulingModel;
use crate::{ClusterState, NodeName, PodRow};

/// Returns the nodes, other than its current one, on which `pod` fits.
pub fn candidate_nodes(pod: &PodRow, cluster: &ClusterState) -> Vec<NodeName> {
    let space = SchedulingModel::for_pods(cluster, [pod]);
    let candidates = space.feasible_nodes(pod).0.into_iter().filter_map(|index| space.node(index));
    candidates.map(|node| node.name.clone()).filter(|node| pod.node.as_ref() != Some(node)).collect()
}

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
