//! Finds everything that a request lacks, so that one more attempt starts its run.

use super::{Caller, Prepared, prepare};
use crate::setup::settings::Backends;
use crate::store::outage::describe_outage;
use pitstop_domain::forecast::importance::app_path;
use pitstop_domain::run::guard::has_no_spare_member;
use pitstop_domain::run::summary::{Consent, Entry, RunSummary, Topic};
use pitstop_domain::{Expectation, Failure, GateId, Kind, NodeName, Policy, RollAction};
use std::collections::BTreeSet;

/// What stands between a request and its run.
#[derive(Debug)]
pub struct WayToStart {
    /// The summary of the request as it is, with all of its decisions.
    pub summary: RunSummary,
    /// What to add to the request. Empty if nothing is to be decided.
    pub consents: Vec<Consent>,
    /// The findings among those that the configuration could accept from now on.
    pub keepable: BTreeSet<GateId>,
    /// What no consent removes, apart from the obstacles in `summary` and the caller's limits.
    pub reasons: Vec<Failure>,
    /// Whether something must be resolved before the run starts, even with `consents`.
    pub is_obstructed: bool,
    /// The preflight with the consents that change the run itself, if there are any.
    pub amended: Option<Box<Prepared>>,
}

/// Returns the node whose reboot needs `--accept-outage`, because the control plane has too few members.
pub fn needs_outage(prepared: &Prepared) -> Option<&NodeName> {
    let Prepared { request, facts, .. } = prepared;
    let only_drains = prepared.plan.roll_action() == Some(&RollAction::DrainOnly);
    let is_refused =
        request.kind.rules().reboots && !only_drains && !request.outage && !prepared.refusals.is_empty();
    request.nodes.iter().find(|node| is_refused && has_no_spare_member(node, &facts.cluster))
}

/// Returns the option that avoids the harm or the block of the drain, if there is one.
fn find_harmless_way(prepared: &Prepared) -> Option<Consent> {
    let forecast = prepared.forecast.as_ref()?;
    let reboots =
        prepared.plan.kind == Kind::Reboot || prepared.plan.roll_action() == Some(&RollAction::Reboot);
    let is_stopped = !prepared.summarized.is_empty() || needs_outage(prepared).is_some();
    if reboots && is_stopped && forecast.cluster.nodes.len() == 1 {
        return Some(Consent::NoDrain);
    }

    let blocked = forecast.pods().filter(|pod| matches!(pod.expectation, Expectation::Blocked { .. }));
    let mut rows = blocked.filter_map(|pod| forecast.cluster.pods().rows().get(&pod.pod));
    (is_stopped && rows.any(|row| prepared.surge.covered.contains(&app_path(row)))).then_some(Consent::Surge)
}

/// Where capacity is short, a successor may get no node, which would stop the run at its pod. A surge is then
/// advised only if the run could not start without one.
fn does_surge_help(original: &Prepared, surging: &Prepared) -> bool {
    let lacks_capacity = surging.summary.find(Topic::NoCapacity).is_some();
    !is_obstructed(surging) && (!lacks_capacity || original.has_open_obstacle())
}

fn is_obstructed(prepared: &Prepared) -> bool {
    prepared.has_open_obstacle() || !prepared.other_reasons().is_empty()
}

impl Prepared {
    /// Returns whether the summary has an obstacle that the user has not accepted.
    fn has_open_obstacle(&self) -> bool {
        let is_blocked = self.summarized.iter().any(|(finding, _)| *finding == GateId::DrainBlocked);
        self.summary.entries().iter().any(|entry| match entry.topic {
            Topic::Blocked => is_blocked,
            Topic::LastPod => entry.is_required,
            other => other.is_obstacle(),
        })
    }
}

/// Evaluates the request of `prepared` again with the options that change its run, so that what follows from them
/// is known too. An acceptance changes nothing but its own finding, and needs no second evaluation.
pub async fn find_way(
    backends: &Backends,
    policy: &Policy,
    prepared: &Prepared,
    caller: &Caller,
) -> WayToStart {
    let outage = needs_outage(prepared);
    let mut options = Vec::from_iter(outage.map(|_| Consent::Outage));
    let mut amended = None;

    let amend = async |options: &[Consent]| {
        let mut request = prepared.request.clone();
        for option in options {
            option.set_in(&mut request, Some(""));
        }
        // After a failed read, the reasons of the original request still stand.
        Box::pin(prepare(backends, policy, &request, caller)).await.ok().map(Box::new)
    };
    if let Some(harmless) = find_harmless_way(prepared) {
        let with_it = [options.clone(), vec![harmless.clone()]].concat();
        amended =
            amend(&with_it).await.filter(|it| harmless == Consent::NoDrain || does_surge_help(prepared, it));
        if amended.is_some() {
            options = with_it;
        }
    }
    if amended.is_none() && !options.is_empty() {
        amended = amend(&options).await;
    }

    let last = amended.as_deref().unwrap_or(prepared);
    let mut summary = prepared.summary.clone();
    if let Some(node) = outage {
        let entry = Entry::new(Topic::Outage, vec![describe_outage(&backends.settings, node)]);
        summary.add(entry.requiring(vec![Consent::Outage]));
    }

    // A decision that stops nothing yet is worth a place only in a command that is needed anyway.
    let mut consents = options;
    if !consents.is_empty() || last.summary.needs_decision() {
        consents.extend(last.summary.advised_consents());
    }
    WayToStart {
        summary,
        consents,
        keepable: last.summary.entries().iter().flat_map(|entry| entry.keepable.clone()).collect(),
        reasons: last.other_reasons(),
        is_obstructed: is_obstructed(last),
        amended,
    }
}
