//! Evaluates the checks against a cluster state that is already being watched, and adds the polled ones.

use super::apps::is_stuck;
use super::evaluate_checks;
use super::input::{CheckPurpose, GateInput, Samples};
use super::pods::is_critical;
use super::polled::{FREQUENT, OCCASIONAL, PolledChecks};
use crate::setup::settings::Settings;
use pitstop_domain::health::assessment::{Unchecked, group_findings};
use pitstop_domain::health::finding::{Finding, collect_findings};
use pitstop_domain::{ClusterState, PodRow, Shared, Stamp, TableKind, Text, Verdict};
use std::collections::BTreeSet;
use std::time::Duration;

/// A polled result that is older than this vouches for nothing.
const MAX_POLL_AGE: Duration = Duration::from_mins(1);
/// How many pods on nodes that are down are examined. They are only listed as consequences.
const MAX_STRANDED_PODS: usize = 200;

/// Returns the cluster's current problems, most severe first, and the checks without a result.
pub fn current_findings(
    cluster: &ClusterState,
    polled: &PolledChecks,
    settings: &Settings,
    now: Stamp,
) -> (Vec<Finding>, Vec<Unchecked>) {
    if !cluster.is_available(TableKind::Nodes) {
        return Default::default();
    }

    let mut gates = evaluate_checks(&build_input(cluster, polled, settings, now));
    let mut unchecked = Vec::new();
    for name in FREQUENT.iter().chain(&OCCASIONAL).chain(polled.gates.keys()).collect::<BTreeSet<_>>() {
        let result = polled
            .gates
            .get(name)
            .filter(|gate| !FREQUENT.contains(name) || now.since(gate.at) < MAX_POLL_AGE);
        match result {
            Some(gate) if gate.verdict != Verdict::Unknown => gates.push(gate.clone()),
            _ => unchecked
                .push(Unchecked { check: name.clone(), reason: result.map(|gate| gate.evidence.clone()) }),
        }
    }

    let found = group_findings(collect_findings(&gates, now), cluster, now, 2);
    // Drop the age, which changes every second and can be derived from the timestamp.
    (found.into_iter().map(|finding| Finding { age_ms: None, ..finding }).collect(), unchecked)
}

/// Returns the pods that could produce a finding. This runs every second on up to 150,000 of them.
fn relevant_pods(cluster: &ClusterState, polled: &PolledChecks, clock: Stamp) -> Vec<Shared<PodRow>> {
    let down: BTreeSet<_> =
        cluster.nodes.values().filter(|row| !row.is_ready()).map(|row| &row.name).collect();
    let is_stranded = |pod: &PodRow| pod.node.as_ref().is_some_and(|node| down.contains(node));
    let failing =
        || cluster.pods().unready().filter(|pod| !pod.mirror && (is_critical(pod) || is_stuck(pod, clock)));
    let stranded = failing().filter(|pod| is_stranded(pod)).take(MAX_STRANDED_PODS);

    let mut pods: Vec<Shared<PodRow>> = Vec::new();
    let mut apps: BTreeSet<(&Text, &str)> =
        polled.short_apps.iter().map(|size| (&size.app.namespace, size.app.name.as_str())).collect();
    for pod in failing().filter(|pod| !is_stranded(pod)).chain(stranded) {
        if is_critical(pod) {
            pods.push(pod.clone().into());
        } else {
            apps.insert((&pod.key.namespace, pod.application()));
        }
    }

    let system = Text::from("kube-system");
    let namespaces: BTreeSet<&Text> = apps.iter().map(|(namespace, _)| *namespace).chain([&system]).collect();
    let candidates = namespaces.into_iter().flat_map(|namespace| cluster.pods().in_namespace(namespace));
    pods.extend(
        candidates
            .filter(|pod| pod.mirror || apps.contains(&(&pod.key.namespace, pod.application())))
            .cloned(),
    );
    for row in cluster.nodes.values().filter(|row| row.is_control_plane()) {
        pods.extend(cluster.pods().on_node(&row.name).iter().filter(|pod| pod.mirror).cloned());
    }
    pods.sort_by(|first, second| first.key.cmp(&second.key));
    pods.dedup_by(|first, second| first.key == second.key);
    pods
}

fn build_input(cluster: &ClusterState, polled: &PolledChecks, settings: &Settings, now: Stamp) -> GateInput {
    // The API server dates heartbeats, so using the newest as the clock avoids depending on any local clock.
    let clock = cluster.nodes.values().filter_map(|row| row.heartbeat).max().unwrap_or(now);

    let mut subset = ClusterState::default();
    subset.nodes = cluster.nodes.clone();
    subset.mark_listed(TableKind::Nodes);
    subset.store_result(TableKind::Pods, cluster.require(TableKind::Pods), |subset, _| {
        subset.set_pods(relevant_pods(cluster, polled, clock).into_iter().collect());
    });
    subset.lock.clone_from(&cluster.lock);
    subset.volumes = cluster.volumes.clone();
    subset.autoscaling.clone_from(&cluster.autoscaling);

    let etcd = cluster.etcd.clone().map(|view| Samples { first: Ok(view.clone()), second: Ok(view) });
    GateInput {
        at: now,
        etcd,
        sizes: polled.short_apps.clone(),
        ..GateInput::new(CheckPurpose::Check, settings, subset, clock)
    }
}
