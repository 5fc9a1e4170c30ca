//! The steps that determine which nodes need a reboot.

use super::{CONCURRENCY, query_host, unknown};
use crate::host_access::{release_all, release_inherited, with_host};
use crate::step::backup::nodes_without_destination;
use crate::{Caller, Prepared, StepContext, StepResult, prepare};
use futures::{FutureExt as _, StreamExt as _};
use pitstop_domain::host::RebootNeed;
use pitstop_domain::roll::{ExcludedNode, Selection};
use pitstop_domain::text::{abbreviate, pluralize, prefixed};
use pitstop_domain::time::format_duration;
use pitstop_domain::window::Windows;
use pitstop_domain::{
    Failure, NodeName, NodeRow, Outcome, Permit, Plan, Policy, Progress, RunChange, Step, StepKind,
    TemporaryChange, cmd,
};
use std::collections::BTreeMap;
use std::time::Duration;

/// How long one host may take, including the start of its pod.
pub(super) const HOST_TIMEOUT: Duration = Duration::from_mins(5);
const RELEASE_TIMEOUT: Duration = Duration::from_mins(1);
const MAX_LISTED_NODES: usize = 5;

/// What the first phase of a roll has found so far. It is not journaled, because a resume repeats the whole phase.
#[derive(Default)]
pub(crate) struct SelectionState {
    selection: Selection,
    /// The roll of the selected nodes, or `None` if there is nothing to do.
    pub(crate) next: Option<(Plan, Permit)>,
}

/// Plans the step that queries the hosts of `nodes`.
pub(crate) fn plan_query(nodes: &[NodeName]) -> Step {
    let hosts = pluralize(nodes.len(), "host");
    let what = format!("check {hosts} for a pending reboot, up to {CONCURRENCY} at a time");
    Step::new(
        StepKind::Query,
        what,
        cmd!("cat /run/reboot-required; uname -r; ls /lib/modules  # on each host"),
    )
}

/// Plans the step that prepares the second phase.
pub(crate) fn plan_select() -> Step {
    let what = "plan the roll of the nodes that need a reboot, longest-waiting first, and continue with it";
    Step::new(StepKind::Select, what, cmd!("pitstop roll NODE..."))
}

/// Queries one host, through a pod if necessary.
pub(super) async fn query_node(ctx: &StepContext, row: &NodeRow) -> RebootNeed {
    let Some(hosts) = &ctx.backends().hosts else {
        return unknown(&failure!(Local, "SSH is disabled").with_hint("use --via pod"));
    };
    let query = with_host(ctx, row, query_host(ctx.cluster(), hosts, row).boxed());
    match tokio::time::timeout(HOST_TIMEOUT, query.boxed()).await {
        Ok(result) => result.unwrap_or_else(|failure| unknown(&failure)),
        Err(_) => unknown(&failure!(Timeout, "timed out after {}", format_duration(HOST_TIMEOUT))),
    }
}

/// Queries the hosts of the run's nodes. A node that was deleted in the meantime is ignored.
pub(crate) async fn query(ctx: &StepContext) -> StepResult {
    release_inherited(ctx, RELEASE_TIMEOUT).await;
    let mut rows = ctx.retry("listing nodes", || ctx.cluster().list_node_objects()).await?;
    rows.retain(|row| ctx.shared.plan.nodes.contains(&row.name));
    let queries: Vec<_> = rows
        .iter()
        .map(|row| async move { (row.name.clone(), query_node(ctx, row).await) }.boxed())
        .collect();
    let mut queries = futures::stream::iter(queries).buffer_unordered(CONCURRENCY).boxed();
    let mut results = BTreeMap::new();
    while let Some((node, need)) = queries.next().await {
        if ctx.cancel.is_cancelled() {
            bail!(Cancelled, "stopped before all hosts were checked");
        }
        results.insert(node.clone(), need.clone());
        ctx.shared.events.emit(RunChange::Queried { step: ctx.index, node, need }).await;
        let text = format!("checked {} of {}", results.len(), pluralize(rows.len(), "host"));
        let (done, total) = (u64::try_from(results.len()).ok(), u64::try_from(rows.len()).ok());
        ctx.progress(Progress { text, done, total, ..Progress::default() });
    }
    // The roll that follows has a new journal, which would not record these pods.
    release_all(ctx, RELEASE_TIMEOUT).await;
    let left = ctx.checkpoint().pending_reverts;
    if !left.is_empty() {
        return Err(failure!(Unreachable, "could not delete {}", pluralize(left.len(), "host pod"))
            .with_causes(left.iter().map(TemporaryChange::describe_with_command))
            .with_hint("retry, or abort the run"));
    }
    let selection = Selection::new(&results);
    let excluded = ctx.shared.plan.roll.iter().flat_map(|roll| &roll.left_alone).map(|entry| &entry.node);
    let excluded = Some(abbreviate(excluded, MAX_LISTED_NODES)).filter(|nodes| !nodes.is_empty());
    let summary = selection.summary() + &prefixed("; did not check ", excluded);
    ctx.shared.selection.lock().selection = selection;
    Ok(Outcome::Done(summary))
}

/// Prepares the roll of the nodes that need a reboot, and fails for the same reasons as a new roll of them would.
pub(crate) async fn select(ctx: &StepContext) -> StepResult {
    let mut selection = ctx.shared.selection.lock().selection.clone();
    selection.ensure_conclusive()?;
    if selection.needed.is_empty() {
        return Ok(Outcome::not_needed("no node to reboot"));
    }
    let mut prepared = prepare_roll(ctx, &selection).await?;
    let mut left_out = Vec::new();
    // Otherwise a schedule would never reach the workers.
    if ctx.settings().runner.as_ref().is_some_and(|runner| runner.is_scheduled) {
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
    let mut request = selection.narrow(&crate::spec::request_of(&ctx.shared.plan));
    request.accept.clone_from(&ctx.shared.plan.accept);
    request.accept.extend(ctx.permit().accepted().clone());
    // The confirmation has been given, and `for_selection` checks what it covers.
    let policy = Policy { context: ctx.settings().context.clone(), ..Policy::default() };
    let caller = if ctx.shared.attendance.is_unattended() { Caller::Unattended } else { Caller::Prompt };
    let mut backends = ctx.backends().clone();
    if backends.settings.runner.is_some() {
        // A window that has closed during the query is no failure. The roll stops for it before its first change.
        backends.settings.timing.windows = Windows::default();
    }
    prepare(&backends, &policy, &request, &caller).boxed().await
}
