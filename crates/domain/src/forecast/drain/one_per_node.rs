//! Recognizes a replica that is meant to wait for its node, because its workload has one on each.

use crate::cluster::node::NodeRow;
use crate::cluster::pod::PodRow;
use crate::cluster::scheduling::ports;
use crate::cluster::state::ClusterState;
use crate::forecast::placement::is_meant_for;
use std::collections::BTreeSet;

/// Returns whether the other replicas of `pod` keep it off every other node that it is meant for, through
/// anti-affinity or a host port. A node without a replica that is only full or cordoned does not count.
pub(super) fn runs_once_per_node(pod: &PodRow, cluster: &ClusterState) -> bool {
    let is_replica = |other: &PodRow| {
        other.key != pod.key
            && other.is_active()
            && other.owner_kind() == pod.owner_kind()
            && other.application() == pod.application()
    };

    let mut has_ready_replica = false;
    let mut taken_nodes = BTreeSet::new();
    let mut taken_domains = BTreeSet::new();
    for replica in cluster.pods().in_namespace(&pod.key.namespace).filter(|other| is_replica(other)) {
        let elsewhere = replica.node.as_ref().filter(|node| Some(*node) != pod.node.as_ref());
        let Some(node) = elsewhere.and_then(|node| cluster.nodes.get(node)) else { continue };

        has_ready_replica |= replica.ready;
        if ports(pod).next().is_some() {
            taken_nodes.insert(&node.name);
        }
        for term in pod.rules.iter().flat_map(|rules| &rules.apart) {
            if term.selects(&pod.key.namespace, replica, None)
                && let Some(value) = node.labels.get(&term.topology)
            {
                taken_domains.insert((term.topology.as_str(), value));
            }
        }
    }

    let is_taken = |node: &NodeRow| {
        taken_nodes.contains(&node.name)
            || taken_domains.iter().any(|(key, value)| node.labels.get(key) == Some(*value))
    };
    let others = cluster.nodes.values().filter(|node| Some(&node.name) != pod.node.as_ref());
    has_ready_replica && others.filter(|node| is_meant_for(pod, node)).all(is_taken)
}
