//! Remedies that skip the blocked pod or its node.

use super::{Diagnosis, Offer};
use crate::remedy::Remedy;
use crate::remedy::impact::other_members_down;

/// Offers to skip the first target pod or its node.
pub(super) fn skip_offers(diagnosis: &Diagnosis<'_>) -> Vec<Offer> {
    let Some(pod) = diagnosis.targets().next() else { return Vec::new() };
    let Some(node) = &pod.row.node else { return Vec::new() };
    let is_rollout_label = |label: &str| label.ends_with("-hash");
    let label = pod.row.labels.iter().find(|(label, _)| !is_rollout_label(label));
    let selector =
        label.map_or_else(|| "LABEL!=VALUE".to_owned(), |(label, value)| format!("{label}!={value}"));

    let is_down = diagnosis.is_down_without(|other| other.node.as_ref() == Some(node));
    let upgrade = crate::cmd!(
        "pitstop upgrade --to VERSION {} --pod-selector {}   # the pod keeps running",
        node,
        selector
    );
    let mut pod_offer = diagnosis
        .eviction_offer(Remedy::SkipPod, "Leaves the pod; it stops when the node goes down")
        .downtime_if(is_down, "when the node goes down; leaves the pod until then")
        .with_command(crate::cmd!(
            "kubectl drain {} --ignore-daemonsets --pod-selector {} --timeout=10m",
            node,
            selector
        ))
        .with_command(upgrade)
        .with_warning("the pod stays on the node; a reboot stops it regardless of its PDB");

    if let Some(others) = other_members_down(diagnosis.facts, &pod.row) {
        pod_offer.effect += &format!(", although {others}");
    }

    let node_offer = diagnosis
        .eviction_offer(Remedy::SkipNode, "Stops the drain and uncordons the node")
        .with_command(crate::cmd!("kubectl uncordon {}", node))
        .with_warning("the node keeps its old version and kernel, and still needs maintenance")
        .with_undo("the node is uncordoned");
    vec![pod_offer, node_offer]
}
