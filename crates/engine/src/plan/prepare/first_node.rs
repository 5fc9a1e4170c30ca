//! Finds out before its start whether a roll would stop before it has finished a node.

use super::Prepared;
use super::summary::find_missing_archive;
use crate::check::forecast::DrainForecast;
use crate::plan::roll_forecast::forecast_roll;
use crate::setup::settings::Backends;
use pitstop_domain::forecast::drain::{Forecaster, NodeForecast};
use pitstop_domain::forecast::last_pod::HarmKind;
use pitstop_domain::health::acceptance::Acceptances;
use pitstop_domain::health::drain_findings::{accept_flags, pod_findings};
use pitstop_domain::{Expectation, Failure, FailureKind, GateId, Plan, RollGroup};
use std::collections::BTreeSet;

/// Of a roll in which each node stops, this many causes are listed.
const MAX_CAUSES: usize = 12;

/// Returns why the roll in `prepared` is certain to stop at its first node, and cannot continue with another.
/// With `is_unattended`, no one is there to pass a warning or to resolve a PDB.
pub async fn find_first_stop(
    backends: &Backends,
    prepared: &Prepared,
    is_unattended: bool,
) -> Option<Failure> {
    let plan = &prepared.plan;
    plan.roll.as_ref().filter(|_| !plan.is_query())?;
    if let Some(text) = find_missing_archive(backends, prepared)
        && is_unattended
        && !plan.accept.contains_key(GateId::BackupCopy.as_str())
    {
        let hint = format!("enable SSH, use --via pod, or add --accept {}=\"REASON\"", GateId::BackupCopy);
        return Some(failure!(Denied, "the roll would stop at its backup").with_cause(text).with_hint(hint));
    }

    match &prepared.forecast {
        Some(forecast) => judge(plan, forecast, is_unattended),
        None if prepared.has_roll_findings => {
            // If this read fails, the run's own forecast reports that.
            let roll = Box::pin(forecast_roll(backends, plan)).await.ok()??;
            judge(plan, &roll.forecast, is_unattended)
        }
        None => None,
    }
}

/// A worker that stops is postponed, and the next one then finds the cluster as it is now. So the roll gets
/// nowhere only if each of them stops. A control-plane node is never postponed.
fn judge(plan: &Plan, forecast: &DrainForecast, is_unattended: bool) -> Option<Failure> {
    let input = forecast.input();
    let mut forecaster = Forecaster::new(&input);
    let accepted = Acceptances::new(&plan.accept, &plan.drain, &input.inspection.kept_answers);
    let is_block_final = is_unattended && !plan.accept.contains_key(GateId::DrainBlocked.as_str());

    let pending: BTreeSet<_> = forecast.nodes.iter().map(|drain| &drain.node).collect();
    let order = plan.roll.iter().flat_map(|roll| &roll.nodes).filter(|it| pending.contains(&it.node));
    let order: Vec<_> = order.collect();
    let first = order.first()?;

    // Any of the control-plane nodes can be first, because the etcd leader goes last.
    let is_control_plane = first.group == RollGroup::ControlPlane;
    let (mut causes, mut names) = (Vec::new(), Vec::new());
    for entry in order.iter().filter(|it| !is_control_plane || it.group == RollGroup::ControlPlane) {
        let drains = forecaster.forecast(std::slice::from_ref(&entry.node), &plan.drain);
        let known = causes.len();
        for finding in accepted.open(pod_findings(&drains)) {
            // Another replica may recover while the roll waits.
            if finding.harm.kind != HarmKind::Outage {
                causes.push(finding.harm.to_string());
                names.push(finding.names_to_print());
            }
        }
        causes.extend(lasting_blocks(&drains).filter(|_| is_block_final));
        if causes.len() == known {
            return None;
        }
    }

    causes.truncate(MAX_CAUSES);
    let hint = if names.is_empty() {
        "resolve the PDBs first".to_owned()
    } else {
        format!("resolve that, or add {}", accept_flags(&names).join(" "))
    };
    let failure =
        Failure::new(FailureKind::Denied, format!("the roll would stop at its first node, {}", first.node));
    Some(failure.with_causes(causes).with_hint(hint))
}

fn lasting_blocks(drains: &[NodeForecast]) -> impl Iterator<Item = String> {
    drains.iter().flat_map(|drain| &drain.pods).filter_map(|pod| match &pod.expectation {
        Expectation::Blocked { budget: Some(budget), why, helps: None } => {
            Some(format!("PDB {budget} blocks {}: {why}", pod.pod))
        }
        _ => None,
    })
}
