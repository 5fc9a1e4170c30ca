//! States what becomes of the applications that have all their Ready replicas on the nodes being drained.

use super::facts::ClusterFacts;
use super::{Expectation, Forecast, Forecaster, NodeForecast, PodWarning, Replacement, WarningKind};
use crate::base::ids::{NodeName, PodKey};
use crate::base::text::abbreviate;
use crate::cluster::pod::PodRow;
use crate::cluster::workload::apps::{AppPods, Application};
use crate::cluster::workload::role::PodRole;
use crate::forecast::last_pod::{Ruling, is_single};
use crate::forecast::options::DrainOptions;
use crate::forecast::pod_class::PodClass;
use crate::forecast::surge::Surge;
use std::collections::{BTreeMap, BTreeSet};

/// Returns whether a built-in controller keeps a fixed number of such pods running. They serve clients.
pub(super) fn is_replicated(pod: &PodRow) -> bool {
    matches!(pod.owner_kind(), "ReplicaSet" | "StatefulSet" | "ReplicationController")
        && pod.role() == PodRole::Application
}

/// Returns whether a PDB keeps some of the pods that it covers.
fn is_protected<'a>(facts: &ClusterFacts<'a>, pod: &'a PodRow) -> bool {
    facts.budgets_covering(pod).iter().any(|budget| budget.desired > 0)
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

/// Makes the forecast of a last pod show its ruling.
pub(super) fn keep_last_pod(pod: &mut Forecast) {
    let Some(last) = &pod.last_pod else { return };
    if last.ruling != Ruling::AwaitsReplica && pod.warning(WarningKind::Outage).is_none() {
        let text = format!(
            "last Ready replica of {} {}: unavailable until one is Ready again",
            last.app.kind, last.app.name
        );
        pod.warnings.push(WarningKind::Outage.with(text));
    }

    // Another finding already stops the drain for this pod.
    let is_stopped = matches!(pod.expectation, Expectation::Blocked { .. })
        || matches!(pod.replacement, Replacement::CannotStart { .. });
    let Some(harm) = last.harm.as_ref().filter(|_| !is_stopped) else { return };
    if last.ruling == Ruling::MayStay {
        pod.expectation = Expectation::Unclear { budget: None, why: format!("it stays if {}", harm.cause) };
        return;
    }
    pod.warnings.push(WarningKind::Kept.with(format!("stays, because {} {}", harm.app.path(), harm.effect)));
    pod.expectation = Expectation::Blocked {
        budget: None,
        why: harm.to_string(),
        helps: Some(format!("you {}", harm.advice)),
    };
}

/// Adds a warning to the first pod of each application whose Ready replicas are all evicted in the same wave.
///
/// A single replica has its own warning, and so has a last pod that may leave without a Ready replacement.
pub(super) fn warn_about_last_replicas(
    Forecaster { input, facts, .. }: &Forecaster<'_>,
    waves: &[Vec<NodeName>],
    options: &DrainOptions,
    forecasts: &mut [NodeForecast],
) {
    let wave_of_node = waves.iter().enumerate().flat_map(|(index, wave)| wave.iter().map(move |_| index));
    let mut evicted: BTreeMap<&PodKey, (usize, bool)> = BTreeMap::new();
    for (node, wave) in forecasts.iter().zip(wave_of_node) {
        for pod in node.pods.iter().filter(|pod| pod.class == PodClass::Evict) {
            let can_move = pod.replacement.moves() || matches!(pod.replacement, Replacement::Returns { .. });
            evicted.insert(&pod.pod, (wave, can_move));
        }
    }

    let last_pods = forecasts.iter().flat_map(|node| &node.pods).filter_map(|pod| pod.last_pod.as_ref());
    let ruled: BTreeMap<&Application, Ruling> = last_pods.map(|last| (&last.app, last.ruling)).collect();

    let mut by_app: BTreeMap<Application, Vec<(&PodRow, usize)>> = BTreeMap::new();
    for (key, (wave, _)) in &evicted {
        let Some(row) = input.cluster.pods().rows().get(key).filter(|row| row.is_spare(input.now)) else {
            continue;
        };
        if let Some(app) = Application::from_pod(row) {
            by_app.entry(app).or_default().push((row, *wave));
        }
    }

    let mut warnings: BTreeMap<PodKey, PodWarning> = BTreeMap::new();
    for (app, evicted_pods) in by_app {
        let all = facts.pods_of(&app, evicted_pods[0].0, input.now);
        let (ready, unready) = all.all().partition(|pod| pod.is_spare(input.now));
        let pods = AppPods { ready, unready };
        let mut leaving_by_wave: BTreeMap<usize, Vec<&PodRow>> = BTreeMap::new();
        for (pod, wave) in evicted_pods {
            if options.disable_eviction || !is_protected(facts, pod) {
                leaving_by_wave.entry(wave).or_default().push(pod);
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
        let ruling = ruled.get(&app).copied();
        if ruling.is_some_and(|ruling| ruling != Ruling::AwaitsReplica)
            || is_single(first, pods.all())
            || fates.iter().any(|(wave, _)| *wave != fates[0].0)
            || !is_replicated(first)
            || (!options.disable_eviction && is_protected(facts, first))
        {
            continue;
        }

        let app = format!("{} {}", app.kind, app.name);
        let nodes: BTreeSet<&NodeName> = pods.ready.iter().filter_map(|pod| pod.node.as_ref()).collect();
        let all = format!("all {ready} Ready replicas of {app} are on {}", abbreviate(nodes, 3));
        let is_paced = ruling.is_some() || (input.is_paced && fates.iter().any(|(_, can_move)| *can_move));
        let warning = if ready == 1 && is_paced {
            WarningKind::Slow
                .with(format!("last Ready replica of {app} (1/{total}): stays until another is Ready"))
        } else if ready == 1 {
            WarningKind::Outage
                .with(format!("last Ready replica of {app} (1/{total}): unavailable until another is Ready"))
        } else if is_paced {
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
