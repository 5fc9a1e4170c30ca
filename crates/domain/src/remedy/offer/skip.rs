//! Remedies that skip the blocked pod or its node.

use super::{Case, Offer};
use crate::remedy::Remedy;

/// Offers to skip the first target pod or its node.
pub(super) fn skips(case: &Case<'_>) -> Vec<Offer> {
    let Some(pod) = case.targets().next() else { return Vec::new() };
    let Some(node) = &pod.row.node else { return Vec::new() };
    let is_of_rollout = |label: &String| label.ends_with("-hash");
    let label = pod.row.labels.iter().find(|(label, _)| !is_of_rollout(label));
    let but = label.map_or_else(|| "LABEL!=VALUE".to_owned(), |(label, value)| format!("{label}!={value}"));
    let is_down = case.is_down_without(|other| other.node.as_ref() == Some(node));
    let pod_offer = Offer::new(Remedy::SkipPod, "Leaves the pod; it stops when the node goes down")
        .downtime_if(is_down, "when the node goes down; leaves the pod until then")
        .needs(case.needs_target())
        .types(crate::cmd!("kubectl drain {} --ignore-daemonsets --pod-selector {}", node, but))
        .types(crate::cmd!(
            "pitstop upgrade --to VERSION {} --pod-selector {}   # the pod runs on meanwhile",
            node,
            but
        ))
        .beware("the node is not empty afterwards: a reboot ends the pod without asking its budget")
        .restores("nothing");
    let node_offer = Offer::new(Remedy::SkipNode, "Ends the drain and uncordons the node")
        .needs(case.needs_target())
        .types(crate::cmd!("kubectl uncordon {}", node))
        .beware("the node keeps its old version and kernel, and has to be serviced later")
        .restores("the node is uncordoned");
    vec![pod_offer, node_offer]
}
