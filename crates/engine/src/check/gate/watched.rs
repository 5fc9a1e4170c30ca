//! Evaluates the checks against a cluster state that is already being watched. Nothing is fetched, and data that is not
//! watched is not evaluated.

use super::apps::STARTUP_GRACE;
use super::evaluate_checks;
use super::input::{CheckPurpose, GateInput, Samples};
use super::pods::is_critical;
use crate::setup::settings::Settings;
use pitstop_domain::cluster::apps::unready_since;
use pitstop_domain::health::finding::{Finding, collect_findings};
use pitstop_domain::{ClusterState, PodRow, Shared, Stamp, TableKind, Text};
use std::collections::BTreeSet;

/// Returns the cluster's current problems, most severe first.
pub fn current_findings(cluster: &ClusterState, settings: &Settings, now: Stamp) -> Vec<Finding> {
    if !cluster.is_available(TableKind::Nodes) {
        return Vec::new();
    }
    let found = collect_findings(&evaluate_checks(&build_input(cluster, settings, now)), now);
    // Drop the age, which changes every second and can be derived from the timestamp.
    found.into_iter().map(|finding| Finding { age_ms: None, ..finding }).collect()
}

/// Returns all pods of applications that have had an unready pod for longer than the startup grace period.
fn degraded_app_pods(cluster: &ClusterState, clock: Stamp) -> impl Iterator<Item = &Shared<PodRow>> {
    let is_overdue =
        |pod: &&PodRow| unready_since(pod).is_some_and(|since| clock.since(since) > STARTUP_GRACE);
    let unready = cluster.pods().unready().filter(|pod| !pod.mirror && !is_critical(pod)).filter(is_overdue);
    let apps: BTreeSet<(&Text, &str)> = unready.map(|pod| (&pod.key.namespace, pod.application())).collect();
    let namespaces: BTreeSet<&Text> = apps.iter().map(|(namespace, _)| *namespace).collect();
    let candidates = namespaces.into_iter().flat_map(|namespace| cluster.pods().in_namespace(namespace));
    candidates.filter(move |pod| !pod.mirror && apps.contains(&(&pod.key.namespace, pod.application())))
}

fn build_input(cluster: &ClusterState, settings: &Settings, now: Stamp) -> GateInput {
    // The API server dates heartbeats, so using the newest as the clock avoids depending on any local clock.
    let clock = cluster.nodes.values().filter_map(|row| row.heartbeat).max().unwrap_or(now);
    let is_watched = |pod: &&Shared<PodRow>| pod.mirror || !pod.ready && is_critical(pod);
    let pods = cluster.pods().in_namespace(&"kube-system".into()).filter(is_watched);
    let pods = pods.chain(degraded_app_pods(cluster, clock));
    // This runs every second on up to 150,000 pods, so keep only those that could produce a finding.
    let mut subset = ClusterState::default();
    subset.nodes = cluster.nodes.clone();
    subset.mark_listed(TableKind::Nodes);
    subset.store_result(TableKind::Pods, cluster.require(TableKind::Pods), |subset, _| {
        subset.set_pods(pods.cloned().collect());
    });
    subset.lock.clone_from(&cluster.lock);
    let etcd = cluster.etcd.clone().map(|view| Samples { first: Ok(view.clone()), second: Ok(view) });
    GateInput { at: now, etcd, ..GateInput::new(CheckPurpose::Check, settings, subset, clock) }
}
