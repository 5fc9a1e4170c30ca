//! Recognizes a replica that is meant to wait for its node, because its workload has one on each.

use crate::cluster::pod::PodRow;
use crate::cluster::scheduling::ports;
use crate::forecast::placement::SchedulingModel;

/// Returns whether the other replicas of `pod` keep it off every other node that it is meant for, through
/// anti-affinity or a host port. A node without a replica that is only full or cordoned does not count.
///
/// `space` must have the observed state.
pub(super) fn runs_once_per_node<'a>(pod: &'a PodRow, space: &SchedulingModel<'a>) -> bool {
    let own = pod.node.as_ref().and_then(|node| space.node_index(node));
    let replicas = || {
        space.pods_of_workload(pod).map(|(_, other)| other).filter(|other| {
            Some(other.node_index) != own
                && other.row.is_active()
                && other.row.owner_kind() == pod.owner_kind()
        })
    };
    if !replicas().any(|replica| replica.row.has_ready_condition) {
        return false;
    }

    let mut taken = Vec::new();
    if ports(pod).next().is_some() {
        taken.push((None, replicas().map(|replica| replica.node_index).collect()));
    }
    for term in pod.rules.iter().flat_map(|rules| &rules.apart) {
        let selected = replicas().filter(|replica| term.selects(&pod.key.namespace, replica.row, None));
        taken.push((Some(term.topology.as_str()), selected.map(|replica| replica.node_index).collect()));
    }
    space.are_others_taken(pod, taken)
}
