//! Records the problems that exist before a run, so that later checks can ignore them.
//!
//! The baseline is as narrow as possible. A DaemonSet pod that failed on one node does not excuse one on another node,
//! and each failing pod of a Deployment excuses only one pod.

use super::GateInput;
use super::pods::{is_critical, is_off, is_unplaced, whose};
use super::world::Flaps;
use crate::domain::baseline::Baseline;
use crate::domain::cluster::Pods;
use crate::domain::ids::NodeName;
use crate::domain::pod::PodRow;
use std::collections::{BTreeMap, BTreeSet};

/// How often a node may become NotReady within the flap detection period and still count as stable. A reboot counts
/// once.
pub(super) const ONCE: u32 = 1;

fn group(pod: &PodRow) -> String {
    match &pod.node {
        Some(node) if pod.is_daemon() => format!("{} on {node}", whose(pod)),
        _ => whose(pod),
    }
}

fn is_out_of_order(pod: &PodRow) -> bool {
    is_critical(pod) && (is_off(pod) || is_unplaced(pod))
}

/// Builds the baseline from data gathered before any change. Data that could not be read excuses nothing.
pub fn baseline_of(scene: &GateInput) -> Baseline {
    // Problems on a node that is being replaced do not carry over to its replacement.
    let lost = scene.lost().map(|row| &row.name);
    let stays = |node: Option<&NodeName>| node.is_none() || node != lost;
    let mut pods: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    let off = scene.cluster.pods().all().filter(|pod| is_out_of_order(pod));
    for pod in off.filter(|pod| stays(pod.node.as_ref())) {
        pods.entry(group(pod)).or_default().insert(pod.key.name.clone().into());
    }
    let rows = || scene.cluster.nodes.values();
    let none = Flaps::new();
    let flaps = match &scene.flaps {
        Some(Ok(flaps)) => flaps,
        _ => &none,
    };
    Baseline {
        pods,
        nodes: rows()
            .filter(|row| !row.is_ready() && stays(Some(&row.name)))
            .map(|row| row.name.clone())
            .collect(),
        unsteady: flaps
            .iter()
            .filter(|(_, stops)| stops.recent > ONCE)
            .map(|(node, _)| node.clone())
            .collect(),
        cordoned: rows().filter(|row| row.cordoned).map(|row| row.name.clone()).collect(),
        stops: flaps.iter().map(|(node, stops)| (node.clone(), stops.total)).collect(),
        owners: BTreeSet::new(),
    }
}

/// Returns the pods in `failing` that the baseline does not excuse.
///
/// A pod is excused if it was already failing, or if it replaces a failing pod of the same workload that is no longer
/// in `all`. A pod that has recovered excuses no other.
pub(super) fn blamed<'a>(baseline: &Baseline, off: &[&'a PodRow], all: &Pods) -> Vec<&'a PodRow> {
    let mut groups: BTreeMap<String, Vec<&'a PodRow>> = BTreeMap::new();
    for pod in off.iter().filter(|pod| !baseline.owners.contains(&whose(pod))) {
        groups.entry(group(pod)).or_default().push(pod);
    }
    let blamed = groups.into_iter().flat_map(|(name, pods)| {
        let known = baseline.pods.get(&name).cloned().unwrap_or_default();
        let here: BTreeSet<&str> = all
            .all()
            .filter(|pod| known.contains(pod.key.name.as_str()) && group(pod) == name)
            .map(|pod| pod.key.name.as_str())
            .collect();
        let replaced = known.iter().filter(|known| !here.contains(known.as_str())).count();
        let others = pods.into_iter().filter(move |pod| !known.contains(pod.key.name.as_str()));
        others.skip(replaced)
    });
    blamed.collect()
}
