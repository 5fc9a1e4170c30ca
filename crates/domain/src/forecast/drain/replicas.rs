//! Finds the applications that have all their Ready replicas on the nodes being drained.

use super::{Expectation, Forecast, ForecastInput, NodeForecast, PodWarning, Replacement, WarningKind};
use crate::base::ids::{NodeName, PodKey, Text};
use crate::base::text::abbreviate;
use crate::cluster::apps::{AppPods, Application, group_by_app};
use crate::cluster::autoscaler::NodeProspect;
use crate::cluster::pod::PodRow;
use crate::cluster::state::ClusterState;
use crate::forecast::options::DrainOptions;
use crate::forecast::pod_class::PodClass;
use crate::forecast::surge::Surge;
use std::collections::{BTreeMap, BTreeSet};

/// Returns the pod's application if a built-in controller keeps a fixed number of its pods running. A placeholder
/// serves nothing.
pub fn replicated_app(pod: &PodRow) -> Option<Application> {
    let is_replicated = matches!(pod.owner_kind(), "ReplicaSet" | "StatefulSet" | "ReplicationController");
    if is_replicated && !pod.is_placeholder() { Application::from_pod(pod) } else { None }
}

/// Returns whether a PDB already ensures that the pod's application keeps a Ready pod.
pub fn is_protected(cluster: &ClusterState, pod: &PodRow) -> bool {
    cluster.budgets_covering(pod).any(|budget| budget.desired > 0)
}

/// Warns if a StatefulSet is already short of members, and has no majority without the `leaving` ones. Whether
/// it needs a majority is unknown, so this stops nothing.
fn majority_warning(app: &Application, pods: &AppPods<'_>, leaving: usize) -> Option<PodWarning> {
    let down = pods.unready.first().filter(|pod| pod.owner_kind() == "StatefulSet")?;
    let total = pods.ready.len() + pods.unready.len();
    let left = pods.ready.len().saturating_sub(leaving);
    if left == 0 || 2 * left > total {
        return None;
    }

    Some(WarningKind::Dependents.with(format!(
        "{} {} would have {left} of {total} members Ready, because {} is down already; if it needs a quorum, repair that first",
        app.kind, app.name, down.key.name
    )))
}

/// Blocks the pods that a drain would keep at once: the last Ready replicas of an application that has waited for
/// a new node in vain. `leaving` are the nodes that are drained first.
pub(super) fn keep_last_replicas(
    input: &ForecastInput<'_>,
    leaving: &[NodeName],
    options: &DrainOptions,
    pods: &mut [Forecast],
) {
    let cluster = input.cluster;
    if !input.is_paced || options.disable_eviction || cluster.pods().unbound().is_empty() {
        return;
    }

    let is_leaving = |row: &PodRow| row.node.as_ref().is_some_and(|node| leaving.contains(node));
    for pod in
        pods.iter_mut().filter(|pod| pod.class == PodClass::Evict && pod.expectation == Expectation::Moves)
    {
        let Some(row) = cluster.pods().rows().get(&pod.pod) else { continue };
        let Some(app) = replicated_app(row) else { continue };
        if !row.ready || !is_leaving(row) || is_protected(cluster, row) {
            continue;
        }

        let neighbors = cluster.pods().in_namespace(&row.key.namespace).filter(|other| other.is_active());
        let replicas: Vec<_> =
            neighbors.filter(|other| Application::from_pod(other).as_ref() == Some(&app)).collect();
        // Any replica on another node either serves or may be about to.
        if replicas.iter().any(|other| other.node.is_some() && !is_leaving(other)) {
            continue;
        }

        if let Some(NodeProspect::Failed(denial)) = replicas.iter().map(|it| cluster.node_prospect(it)).min()
        {
            let why = format!("no node is coming for another replica of {app} ({})", denial.reason);
            pod.warnings.retain(|warning| warning.kind != WarningKind::Outage);
            pod.warnings.push(WarningKind::Kept.with(format!("stays, because {why}")));
            let helps = Some(format!("you {}", denial.advice));
            pod.expectation = Expectation::Blocked { budget: None, why, helps };
        }
    }
}

/// Adds a warning to the first pod of each application whose Ready replicas are all evicted in the same wave.
///
/// A single replica has its own warning.
pub(super) fn warn_about_last_replicas(
    input: &ForecastInput<'_>,
    waves: &[Vec<NodeName>],
    options: &DrainOptions,
    forecasts: &mut [NodeForecast],
) {
    let cluster = input.cluster;
    let wave_of_node = waves.iter().enumerate().flat_map(|(index, wave)| wave.iter().map(move |_| index));
    let mut evicted: BTreeMap<&PodKey, (usize, bool)> = BTreeMap::new();
    for (node, wave) in forecasts.iter().zip(wave_of_node) {
        for pod in node.pods.iter().filter(|pod| pod.class == PodClass::Evict) {
            let can_move = pod.replacement.moves() || matches!(pod.replacement, Replacement::Returns { .. });
            evicted.insert(&pod.pod, (wave, can_move));
        }
    }

    let namespaces: BTreeSet<&Text> = evicted.keys().map(|key| &key.namespace).collect();
    let rows = namespaces.into_iter().flat_map(|namespace| cluster.pods().in_namespace(namespace));
    let mut warnings: BTreeMap<PodKey, PodWarning> = BTreeMap::new();
    for (app, pods) in group_by_app(rows.map(|row| &**row)) {
        let mut leaving_by_wave: BTreeMap<usize, Vec<&PodRow>> = BTreeMap::new();
        for pod in pods.ready.iter().filter(|pod| options.disable_eviction || !is_protected(cluster, pod)) {
            if let Some((wave, _)) = evicted.get(&pod.key) {
                leaving_by_wave.entry(*wave).or_default().push(pod);
            }
        }
        for leaving in leaving_by_wave.values() {
            if let Some(warning) = majority_warning(&app, &pods, leaving.len()) {
                warnings.insert(leaving[0].key.clone(), warning);
                break;
            }
        }

        let fates: Option<Vec<(usize, bool)>> =
            pods.ready.iter().map(|pod| evicted.get(&pod.key).copied()).collect();
        let (Some(fates), Some(first)) = (fates, pods.ready.first()) else { continue };

        let ready = pods.ready.len();
        let total = pods.ready.len() + pods.unready.len();
        if total == 1
            || fates.iter().any(|(wave, _)| *wave != fates[0].0)
            || replicated_app(first).is_none()
            || (!options.disable_eviction && is_protected(cluster, first))
        {
            continue;
        }

        let app = format!("{} {}", app.kind, app.name);
        let nodes: BTreeSet<&NodeName> = pods.ready.iter().filter_map(|pod| pod.node.as_ref()).collect();
        let all = format!("all {ready} Ready replicas of {app} are on {}", abbreviate(nodes, 3));
        let warning = if ready == 1 {
            WarningKind::Outage
                .with(format!("last Ready replica of {app} (1/{total}): unavailable until another is Ready"))
        } else if fates.iter().any(|(_, can_move)| *can_move) && input.is_paced && !options.disable_eviction {
            WarningKind::Slow.with(format!("{all}: evictions wait for Ready replacements"))
        } else {
            WarningKind::Outage.with(format!("{all}: unavailable until one is Ready again"))
        };
        warnings.insert(first.key.clone(), warning);
    }

    for pod in forecasts.iter_mut().flat_map(|node| &mut node.pods) {
        if !pod.surge.as_ref().is_some_and(Surge::protects_pod) && !pod.is_kept() {
            pod.warnings.extend(warnings.remove(&pod.pod));
        }
    }
}
