//! Finds the nodes that can host a PDB's pods, using the same scheduling model as the drain forecast.

use crate::cluster::ClusterState;
use crate::ids::NodeName;
use crate::placement::Space;
use crate::pod::PodRow;

/// Returns the nodes, other than its current one, on which `pod` fits.
pub fn room(pod: &PodRow, cluster: &ClusterState) -> Vec<NodeName> {
    let space = Space::around(cluster, [pod]);
    let homes = space.homes(pod).0.into_iter().filter_map(|place| space.node(place));
    homes.map(|node| node.name.clone()).filter(|node| pod.node.as_ref() != Some(node)).collect()
}

/// Describes each volume of `pod` that no other node can access.
pub fn pins(pod: &PodRow, cluster: &ClusterState) -> Vec<String> {
    let own = cluster.volumes.values().filter(|volume| !volume.terms.is_empty() && volume.is_of(pod));
    let elsewhere = || cluster.nodes.values().filter(|node| pod.node.as_ref() != Some(&node.name));
    own.filter(|volume| !elsewhere().any(|node| volume.reaches(node)))
        .map(|volume| format!("volume {} is on this node only", volume.name))
        .collect()
}
