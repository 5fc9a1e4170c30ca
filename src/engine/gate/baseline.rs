//! What a reading finds out of order before anything is touched, and whom that excuses later.
//!
//! It holds as little as it can: a pod of a DaemonSet that failed on one node excuses no pod on another node, and one
//! failing pod of a Deployment excuses one.

use super::GateInput;
use super::pods::{is_critical, is_off, is_unplaced, whose};
use super::world::Flaps;
use crate::domain::baseline::Baseline;
use crate::domain::cluster::Pods;
use crate::domain::ids::NodeName;
use crate::domain::pod::PodRow;
use std::collections::{BTreeMap, BTreeSet};

/// How often a node may stop being Ready within [`FLAP_SPAN`](super::world::FLAP_SPAN) and still be steady: a reboot is one.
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

/// Of a reading before anything is touched. What cannot be read excuses nothing.
pub fn baseline_of(scene: &GateInput) -> Baseline {
    // what was wrong on a node that is replaced excuses nothing on the new one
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

/// Those of the pods that are not excused: the ones that were out of order themselves are, and as many others of their
/// workload as have taken the place of one that is gone by now (`all` are the pods that there are). One that has recovered
/// excuses no other.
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
