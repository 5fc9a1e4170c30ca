//! Forecasts a whole roll: its drains in order, grouped by the nodes that are down together, and its
//! duration.

use crate::check::forecast::{Depth, DrainForecast};
use crate::check::forecast::{forecast_in_waves, forecast_inspecting, format_pod_line, summarize_pods};
use crate::check::{owners, scaling};
use crate::context::{StepContext, StepResult};
use crate::plan::estimate::{RollEstimate, estimate_roll};
use crate::setup::pending::pending_nodes;
use crate::setup::settings::Backends;
use crate::step::drain::predict::{
    StatusLag, emit_forecast, ensure_pods_movable, erasures, findings_outcome, log_notes,
};
use crate::step::node::load_balancer::delayed_nodes;
use pitstop_backend::Error;
use pitstop_backend::clock::now;
use pitstop_domain::base::text::and_more;
use pitstop_domain::health::drain_findings::app_findings;
use pitstop_domain::health::owners::OwnerSurvey;
use pitstop_domain::{
    Expectation, Forecast, GateId, NodeName, Outcome, Plan, Progress, Roll, RollAction, RollGroup,
};
use std::collections::BTreeSet;

/// Maximum number of blocked pods or nodes to list.
const MAX_LISTED: usize = 12;
/// Maximum number of pods whose forecast a roll journals. Each node run journals its own.
const MAX_RECORDED: usize = 200;

/// The predicted drains and duration of a roll.
#[derive(Debug, Clone)]
pub struct RollForecast {
    /// The drain forecast for each node, in roll order.
    pub forecast: DrainForecast,
    pub estimate: RollEstimate,
    pub owners: OwnerSurvey,
}

/// Groups the nodes of `roll` into batches that are unavailable at the same time.
fn group_into_waves(roll: &Roll) -> Vec<Vec<NodeName>> {
    if roll.options.action == RollAction::DrainOnly {
        // Drained nodes stay cordoned, so they all end up unavailable together.
        return vec![roll.nodes.iter().map(|entry| entry.node.clone()).collect()];
    }

    let workers = roll.nodes.iter().filter(|entry| entry.group != RollGroup::ControlPlane).count();
    let concurrency = roll.options.max_unavailable.resolve(workers);
    let mut waves: Vec<(RollGroup, Vec<NodeName>)> = Vec::new();
    for entry in &roll.nodes {
        match waves.last_mut() {
            Some((RollGroup::Workers, nodes))
                if entry.group == RollGroup::Workers && nodes.len() < concurrency =>
            {
                nodes.push(entry.node.clone());
            }
            _ => waves.push((entry.group, vec![entry.node.clone()])),
        }
    }
    waves.into_iter().map(|(_, nodes)| nodes).collect()
}

/// Forecasts the roll in `plan`. Returns `None` if the plan is not a roll.
pub async fn forecast_roll(backends: &Backends, plan: &Plan) -> Result<Option<RollForecast>, Error> {
    let Some(roll) = &plan.roll else { return Ok(None) };
    let roll = without_skipped(backends, plan, roll).await?;
    let forecast = forecast_in_waves(&backends.cluster, &group_into_waves(&roll), &plan.drain).await?;
    let (estimate, owners) = Box::pin(estimate_from(backends, plan, &roll, Some(&forecast))).await;
    Ok(Some(RollForecast { forecast, estimate, owners }))
}

/// Estimates a roll whose drains have not been forecast yet. The run's own forecast reports a failure to read
/// the pods. Also returns whether a drain has a finding.
pub(crate) async fn estimate_plan(
    backends: &Backends,
    plan: &Plan,
    roll: &Roll,
) -> Result<(RollEstimate, OwnerSurvey, bool), Error> {
    let roll = without_skipped(backends, plan, roll).await?;
    let waves = group_into_waves(&roll);
    let mut forecast = None;
    if !plan.drain.skip {
        forecast = Box::pin(forecast_inspecting(&backends.cluster, &waves, Depth::default(), &plan.drain))
            .await
            .ok();
    }
    let (estimate, owners) = Box::pin(estimate_from(backends, plan, &roll, forecast.as_ref())).await;
    let has_findings = forecast.is_some_and(|it| it.has_findings() || !app_findings(&it.nodes).is_empty());
    Ok((estimate, owners, has_findings))
}

/// Also returns the owners for which the estimate counts a wait.
async fn estimate_from(
    backends: &Backends,
    plan: &Plan,
    roll: &Roll,
    forecast: Option<&DrainForecast>,
) -> (RollEstimate, OwnerSurvey) {
    let state = forecast.map(|forecast| &*forecast.cluster);
    let mut balanced = BTreeSet::new();
    if let Some(state) = state {
        let rows: Vec<_> = state.nodes.values().collect();
        balanced = delayed_nodes(backends, plan, &rows).await;
    }

    let nodes: Vec<NodeName> = roll.nodes.iter().map(|entry| entry.node.clone()).collect();
    let owners = owners::of_nodes(&backends.cluster, &nodes, state).await;
    (estimate_roll(&backends.settings, roll, forecast, &balanced, &owners, now()), owners)
}

/// Returns `roll` without the nodes that an upgrade will skip.
async fn without_skipped(backends: &Backends, plan: &Plan, roll: &Roll) -> Result<Roll, Error> {
    let pending: BTreeSet<NodeName> = pending_nodes(backends, plan).await?.into_iter().collect();
    let nodes = roll.nodes.iter().filter(|entry| pending.contains(&entry.node)).cloned().collect();
    Ok(Roll { nodes, ..roll.clone() })
}

/// Runs the prediction step of a roll.
///
/// Fails before any change is made if a pod cannot be moved with the given options. Pods blocked by a PDB are
/// only reported.
pub(crate) async fn predict(ctx: &StepContext) -> StepResult {
    ctx.set_status("reading nodes, pods and PDBs");
    let read = || forecast_roll(ctx.backends(), &ctx.shared.plan);
    let mut lag = StatusLag::new();
    let RollForecast { mut forecast, estimate, .. } = loop {
        let Some(roll) = ctx.retry("reading nodes, pods and PDBs", read).await? else {
            return Ok(Outcome::not_needed("not a roll"));
        };
        if !lag.wait(&roll.forecast).await {
            break roll;
        }
    };

    forecast.apply(&ctx.shared.accepted, &ctx.shared.plan.drain);
    log_notes(ctx, &forecast).await;
    let notable: Vec<&Forecast> = forecast.pods().filter(|pod| is_notable(pod)).take(MAX_RECORDED).collect();
    emit_forecast(ctx, &forecast, notable.into_iter()).await;
    for finding in erasures(&forecast, &ctx.shared.plan.drain) {
        ctx.is_finding_accepted(&finding.id, &finding.harm.to_string()).await;
    }
    ensure_pods_movable(forecast.pods())?;
    scaling::ensure_permitted(&forecast)?;
    Ok(evaluate_forecast(ctx, &forecast, &estimate).await)
}

/// Returns whether a pod needs its own line because it neither simply moves nor stays.
fn is_notable(pod: &Forecast) -> bool {
    !matches!(pod.expectation, Expectation::Moves | Expectation::Stays)
}

/// Logs the blocked pods and returns the step outcome, which is a warning unless every finding is accepted.
async fn evaluate_forecast(ctx: &StepContext, forecast: &DrainForecast, estimate: &RollEstimate) -> Outcome {
    let blocked: BTreeSet<&NodeName> =
        forecast.nodes.iter().filter(|node| node.verdict.is_blocked()).map(|node| &node.node).collect();
    let mut parts = vec![summarize_pods(forecast.pods()), estimate.summary.clone()];
    parts.extend(estimate.window.clone());

    let mut items = Vec::new();
    for node in forecast.nodes.iter().filter(|node| blocked.contains(&node.node)) {
        for pod in node.pods.iter().filter(|pod| matches!(pod.expectation, Expectation::Blocked { .. })) {
            items.push(format!("{}: {}", node.node, format_pod_line(pod)));
        }
    }
    for text in items.iter().take(MAX_LISTED) {
        ctx.warn(text.clone()).await;
    }

    ctx.progress(Progress {
        text: summarize_pods(forecast.pods()),
        items: items.clone(),
        ..Progress::default()
    });

    if !blocked.is_empty() {
        let names: Vec<&str> = blocked.iter().take(MAX_LISTED).map(|node| node.as_str()).collect();
        let more = blocked.len().saturating_sub(names.len());
        let more = and_more(more);
        parts.insert(0, format!("currently blocked: {}{more}", names.join(", ")));
    }

    let fits = estimate.fits || ctx.is_finding_accepted(&GateId::NoWindow, &estimate.summary).await;
    findings_outcome(ctx, forecast, parts, fits).await
}
