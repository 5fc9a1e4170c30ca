//! Records the problems that exist before a run, so that later checks can ignore them.
//!
//! The baseline is as narrow as possible. A DaemonSet pod that failed on one node does not excuse one on
//! another node, and each failing pod of a Deployment excuses only one pod.

use super::GateInput;
use super::pods::{is_critical, is_unready, is_unscheduled, workload_key};
use pitstop_domain::{Baseline, PodRow, Pods, Stamp};
use std::collections::{BTreeMap, BTreeSet};

/// How often a node may become NotReady within the flap detection period and still count as stable. A reboot
/// counts once.
pub(super) const MAX_FLAPS: u32 = 1;

fn group_key(pod: &PodRow) -> String {
    match &pod.node {
        Some(node) if pod.is_daemon() => format!("{} on {node}", workload_key(pod)),
        _ => workload_key(pod),
    }
}

fn is_failing_critical_pod(pod: &PodRow, now: Stamp) -> bool {
    // A static pod that has just restarted is expected to stay up.
    let is_between_crashes = pod.is_active() && !pod.mirror && pod.is_unstable(now);
    is_critical(pod) && (is_unready(pod) || is_unscheduled(pod) || is_between_crashes)
}

/// Builds the baseline from data gathered before any change. Data that could not be read excuses nothing.
pub fn build_baseline(input: &GateInput) -> Baseline {
    // Problems on a node that is being replaced do not carry over to its replacement.
    let replaced = input.lost_node().map(|row| &row.name);
    let mut baseline = Baseline::default();
    for pod in input.cluster.pods().all() {
        let is_on_replaced = replaced.is_some() && pod.node.as_ref() == replaced;
        if is_failing_critical_pod(pod, input.clock) && !is_on_replaced {
            baseline.pods.entry(group_key(pod)).or_default().insert(pod.key.name.clone().into());
        }
    }

    for row in input.cluster.nodes.values() {
        if !row.is_ready() && Some(&row.name) != replaced {
            baseline.nodes.insert(row.name.clone());
        }
        if row.cordoned {
            baseline.cordoned.insert(row.name.clone());
        }
    }

    if let Some((_, nodes)) = &input.api_backends {
        baseline.api_backends.clone_from(nodes);
    }
    if let Some(Ok(flaps)) = &input.flaps {
        for (node, stops) in flaps {
            baseline.stops.insert(node.clone(), stops.total);
            if stops.recent > MAX_FLAPS {
                baseline.unsteady.insert(node.clone());
            }
        }
    }
    baseline
}

/// Returns the pods in `failing` that the baseline does not excuse.
///
/// A pod is excused if it was already failing, or if it replaces a failing pod of the same workload that is
/// no longer in `all`. A pod that has recovered excuses no other.
pub(super) fn new_failures<'a>(baseline: &Baseline, failing: &[&'a PodRow], all: &Pods) -> Vec<&'a PodRow> {
    let mut groups: BTreeMap<String, Vec<&'a PodRow>> = BTreeMap::new();
    for pod in failing.iter().filter(|pod| !baseline.owners.contains(&workload_key(pod))) {
        groups.entry(group_key(pod)).or_default().push(pod);
    }

    let unexcused = groups.into_iter().flat_map(|(name, pods)| {
        let failed_before = baseline.pods.get(&name).cloned().unwrap_or_default();
        let still_present: BTreeSet<&str> = all
            .all()
            .filter(|pod| failed_before.contains(pod.key.name.as_str()) && group_key(pod) == name)
            .map(|pod| pod.key.name.as_str())
            .collect();
        let replaced = failed_before.len() - still_present.len();
        let others = pods.into_iter().filter(move |pod| !failed_before.contains(pod.key.name.as_str()));
        others.skip(replaced)
    });
    unexcused.collect()
}
