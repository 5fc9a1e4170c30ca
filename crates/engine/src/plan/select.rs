//! Limits a roll with `--if-needed` to the nodes that need a reboot: before it is confirmed, or as a step of
//! its query.

use super::prepare::{Caller, Prepared, prepare};
use crate::context::{StepContext, StepResult};
use crate::setup::settings::Backends;
use crate::step::boot::needed::{CONCURRENCY, query_host};
use crate::step::etcd::backup::nodes_without_destination;
use futures::{FutureExt as _, StreamExt as _};
use pitstop_backend::Hosts;
use pitstop_domain::base::text::pluralize;
use pitstop_domain::cluster::host::RebootNeed;
use pitstop_domain::run::roll::{ExcludedNode, Selection};
use pitstop_domain::run::window::Windows;
use pitstop_domain::{Attendance, Failure, GateId, NodeName, Outcome, Policy, Request};
use std::collections::BTreeMap;

/// Like [`prepare()`], but first limits a roll with `--if-needed` to the nodes that need a reboot, if that
/// takes no change and someone is going to read the result. The plan has no steps if there are no such nodes.
pub async fn prepare_selected(
    backends: &Backends,
    policy: &Policy,
    request: &Request,
    caller: &Caller,
) -> Result<Prepared, Failure> {
    let mut prepared = prepare(backends, policy, request, caller).boxed().await?;
    let can_select = prepared.plan.awaits_selection() && matches!(caller, Caller::Plan | Caller::Prompt);
    let Some(hosts) = backends.ssh_hosts().filter(|_| can_select) else { return Ok(prepared) };

    let rows = prepared.plan.nodes.iter().filter_map(|node| prepared.facts.cluster.nodes.get(node));
    let queries: Vec<_> = rows
        .map(|row| async move { (row.name.clone(), query_host(&backends.cluster, hosts, row).await) }.boxed())
        .collect();
    let results: BTreeMap<NodeName, RebootNeed> =
        futures::stream::iter(queries).buffer_unordered(CONCURRENCY).collect().boxed().await;
    let selection = Selection::new(&results);
    if let Err(failure) = selection.ensure_conclusive()
        && selection.unknown.len() == results.len()
        && is_locked_out(backends, hosts, &prepared).boxed().await
    {
        prepared.refuse_caller(failure);
        prepared.unchecked.push(GateId::HostAccess);
        return Ok(prepared);
    }

    let excluded = prepared.plan.roll.take().map(|roll| roll.left_alone).unwrap_or_default();
    if selection.needed.is_empty() {
        prepared.refusals.extend(selection.ensure_conclusive().err());
        prepared.request.nodes.clear();
        prepared.plan.nodes.clear();
        prepared.plan.steps.clear();
    } else {
        prepared = prepare(backends, policy, &selection.narrow(request), caller).boxed().await?;
    }

    if let Some(roll) = &mut prepared.plan.roll {
        roll.left_alone.extend(selection.unknown.iter().cloned());
    }

    let reasons = selection.needed.iter().filter_map(|node| Some(results.get(node)?.describe(node)));
    let excluded = excluded.iter().map(|entry| entry.describe());
    prepared.selection = std::iter::once(selection.summary()).chain(reasons).chain(excluded).collect();
    Ok(prepared)
}

/// Returns whether the caller cannot log in to the first host of the plan.
async fn is_locked_out(backends: &Backends, hosts: &Hosts, prepared: &Prepared) -> bool {
    let mut rows = prepared.plan.nodes.iter().filter_map(|node| prepared.facts.cluster.nodes.get(node));
    let Some(row) = rows.find(|row| row.platform().is_none()) else { return false };
    hosts.fetch_facts(row).await.is_err_and(|error| prepared.is_locked_out(backends, &error.into()))
}

impl Prepared {
    /// Returns whether [`prepare_selected`] found that no node needs a reboot.
    pub fn has_nothing_to_do(&self) -> bool {
        !self.selection.is_empty() && self.plan.steps.is_empty() && self.refusals.is_empty()
    }
}

/// Prepares the roll of the nodes that need a reboot, and fails for the same reasons as a new roll of them
/// would.
pub(crate) async fn select(ctx: &StepContext) -> StepResult {
    let mut selection = ctx.shared.selection.lock().selection.clone();
    selection.ensure_conclusive()?;
    if selection.needed.is_empty() {
        return Ok(Outcome::not_needed("no node to reboot"));
    }

    let mut prepared = prepare_roll(ctx, &selection).await?;
    let mut left_out = Vec::new();
    // Otherwise a schedule would never reach the workers.
    if ctx.shared.attendance == (Attendance::Job { is_scheduled: true }) {
        left_out = nodes_without_destination(ctx.backends(), &prepared.plan, &prepared.facts.cluster);
        selection.needed.retain(|node| left_out.iter().all(|entry| entry.node != *node));
    }

    if !left_out.is_empty() {
        if selection.needed.is_empty() {
            return Err(failure!(Denied, "no node can be rebooted")
                .with_causes(left_out.iter().map(ExcludedNode::describe)));
        }
        prepared = prepare_roll(ctx, &selection).await?;
    }

    if let Some(refusal) = prepared.refusals.first() {
        return Err(refusal.clone());
    }

    let permit = ctx.permit().for_selection(&prepared.request, prepared.guard_input())?;
    let mut plan = prepared.plan;
    if let Some(roll) = &mut plan.roll {
        roll.left_alone.extend(selection.unknown.into_iter().chain(left_out));
    }

    let message = prepared.estimate.map_or_else(|| pluralize(plan.nodes.len(), "node"), |time| time.summary);
    ctx.shared.selection.lock().next = Some((plan, permit));
    Ok(Outcome::Done(message))
}

async fn prepare_roll(ctx: &StepContext, selection: &Selection) -> Result<Prepared, Failure> {
    let mut request = selection.narrow(&crate::store::spec::request_of(&ctx.shared.plan));
    request.accept.clone_from(&ctx.shared.plan.accept);
    request.accept.extend(ctx.permit().accepted().clone());
    // The confirmation has been given, and `for_selection` checks what it covers.
    let policy = Policy { context: ctx.settings().context.clone(), ..Policy::default() };
    let caller = if ctx.shared.attendance.is_unattended() { Caller::Unattended } else { Caller::Prompt };
    let mut backends = ctx.backends().clone();
    if ctx.shared.attendance.is_job() {
        // A window that has closed during the query is no failure. The roll stops for it before its first
        // change.
        backends.settings.timing.windows = Windows::default();
    }
    prepare(&backends, &policy, &request, &caller).boxed().await
}
