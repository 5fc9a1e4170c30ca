//! Forecasts a whole roll: its drains in order, grouped by the nodes that are down together, and its duration.

use super::estimate::{RollEstimate, estimate};
use crate::backend::clock::now;
use crate::backend::error::Error;
use crate::domain::forecast::{Expectation, Forecast, findings};
use crate::domain::gate::GateId;
use crate::domain::ids::NodeName;
use crate::domain::plan::Plan;
use crate::domain::roll::{Roll, RollAction, RollGroup};
use crate::domain::run::{Outcome, PodForecast, Progress, RunChange};
use crate::engine::forecast::{DrainForecast, counts, forecast_in_waves, line, words};
use crate::engine::job::{Job, StepEnding};
use crate::engine::settings::Backends;
use crate::engine::step::predict::refused;
use crate::engine::step::upgrade::pending_nodes;
use std::collections::BTreeSet;

/// Maximum number of blocked pods or nodes to list.
const NAMED: usize = 12;

/// The predicted drains and duration of a roll.
#[derive(Debug, Clone)]
pub struct RollForecast {
    /// The drain forecast for each node, in roll order.
    pub forecast: DrainForecast,
    pub estimate: RollEstimate,
}

/// Groups the nodes of `roll` into batches that are unavailable at the same time.
fn waves(roll: &Roll) -> Vec<Vec<NodeName>> {
    if roll.options.action == RollAction::DrainOnly {
        // Drained nodes stay cordoned, so they all end up unavailable together.
        return vec![roll.turns.iter().map(|turn| turn.node.clone()).collect()];
    }
    let workers = roll.turns.iter().filter(|turn| turn.group != RollGroup::ControlPlane).count();
    let together = roll.options.max_unavailable.of(workers);
    let mut waves: Vec<(RollGroup, Vec<NodeName>)> = Vec::new();
    for turn in &roll.turns {
        match waves.last_mut() {
            Some((RollGroup::Workers, nodes))
                if turn.group == RollGroup::Workers && nodes.len() < together =>
            {
                nodes.push(turn.node.clone());
            }
            _ => waves.push((turn.group, vec![turn.node.clone()])),
        }
    }
    waves.into_iter().map(|(_, nodes)| nodes).collect()
}

/// Forecasts the roll in `plan`. Returns `None` if the plan is not a roll.
pub async fn roll_forecast(backends: &Backends, plan: &Plan) -> Result<Option<RollForecast>, Error> {
    let Some(roll) = &plan.roll else { return Ok(None) };
    let roll = without_skipped(backends, plan, roll).await?;
    let forecast = forecast_in_waves(&backends.cluster, &waves(&roll), &plan.drain).await?;
    let estimate = estimate(&backends.settings, &roll, now());
    Ok(Some(RollForecast { forecast, estimate }))
}

/// Returns `roll` without the nodes that an upgrade will skip.
pub(in crate::engine) async fn without_skipped(
    backends: &Backends,
    plan: &Plan,
    roll: &Roll,
) -> Result<Roll, Error> {
    let pending: BTreeSet<NodeName> = pending_nodes(backends, plan).await?.into_iter().collect();
    let turns = roll.turns.iter().filter(|turn| pending.contains(&turn.node)).cloned().collect();
    Ok(Roll { turns, ..roll.clone() })
}

/// Runs the prediction step of a roll.
///
/// Fails before any change is made if a pod cannot be moved with the given options. Pods blocked by a PDB are only
/// reported.
pub(in crate::engine) async fn predict(job: &Job) -> StepEnding {
    job.say("reading nodes, pods and budgets");
    let read = || roll_forecast(job.backends(), &job.shared.plan);
    let Some(RollForecast { forecast, estimate }) =
        job.patiently("reading nodes, pods and budgets", read).await?
    else {
        return Ok(Outcome::needless("this is not a roll"));
    };
    for text in &forecast.notes {
        job.warn(text.clone()).await;
    }
    let pods: Vec<&Forecast> = forecast.nodes.iter().flat_map(|node| &node.pods).collect();
    let told = |pod: &&Forecast| PodForecast { pod: pod.pod.clone(), words: words(pod) };
    let change = RunChange::Forecast {
        step: job.index,
        pods: pods.iter().filter(|pod| matters(pod)).map(told).collect(),
    };
    job.shared.events.emit(change).await;
    let all: Vec<Forecast> = pods.into_iter().cloned().collect();
    refused(&all)?;
    Ok(judged(job, &all, &forecast, &estimate).await)
}

/// Returns whether a pod needs its own line because it neither simply moves nor stays.
fn matters(pod: &Forecast) -> bool {
    !matches!(pod.expectation, Expectation::Moves | Expectation::Stays)
}

/// Logs the blocked pods and returns the step outcome, which is a warning unless every finding is accepted.
async fn judged(job: &Job, all: &[Forecast], forecast: &DrainForecast, estimate: &RollEstimate) -> Outcome {
    let blocked: BTreeSet<&NodeName> =
        forecast.nodes.iter().filter(|node| node.verdict.is_blocked()).map(|node| &node.node).collect();
    let mut parts = vec![counts(all), estimate.words.clone()];
    parts.extend(estimate.window.clone());
    let mut items = Vec::new();
    for node in forecast.nodes.iter().filter(|node| blocked.contains(&node.node)) {
        for pod in node.pods.iter().filter(|pod| matches!(pod.expectation, Expectation::Blocked { .. })) {
            items.push(format!("{}: {}", node.node, line(pod)));
        }
    }
    for text in items.iter().take(NAMED) {
        job.warn(text.clone()).await;
    }
    job.progress(Progress { text: counts(all), items: items.clone(), ..Progress::default() });
    if !blocked.is_empty() {
        let names: Vec<&str> = blocked.iter().take(NAMED).map(|node| node.as_str()).collect();
        let more = blocked.len().saturating_sub(names.len());
        let more = if more > 0 { format!(" and {more} more") } else { String::new() };
        parts.insert(0, format!("blocked as it is now: {}{more}", names.join(", ")));
    }
    let mut is_fine = estimate.fits || job.accepts(&GateId::NoWindow, &estimate.words).await;
    for (name, evidence) in findings(&forecast.nodes) {
        is_fine &= job.accepts(&name, &evidence).await;
        if !matches!(name, GateId::DrainBlocked | GateId::DrainUnclear) {
            parts.push(evidence);
        }
    }
    let words = parts.join("; ");
    if is_fine { Outcome::Done(words) } else { Outcome::Warned(words) }
}
