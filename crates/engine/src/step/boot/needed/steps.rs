//! The steps that determine which nodes need a reboot.

use super::{CONCURRENCY, query_host, unknown};
use crate::context::host_access::{release_all, release_inherited, with_host};
use crate::context::{StepContext, StepResult};
use futures::{FutureExt as _, StreamExt as _};
use pitstop_domain::base::text::{abbreviate, pluralize, prefixed};
use pitstop_domain::base::time::format_duration;
use pitstop_domain::cluster::host::RebootNeed;
use pitstop_domain::run::roll::Selection;
use pitstop_domain::{NodeName, NodeRow, Outcome, Progress, RunChange, Step, StepKind, TemporaryChange, cmd};
use std::collections::BTreeMap;
use std::time::Duration;

/// How long one host may take, including the start of its pod.
pub(super) const HOST_TIMEOUT: Duration = Duration::from_mins(5);
const RELEASE_TIMEOUT: Duration = Duration::from_mins(1);
const MAX_LISTED_NODES: usize = 5;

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
        let done = u64::try_from(results.len()).ok();
        let total = u64::try_from(rows.len()).ok();
        ctx.progress(Progress { text, done, total, ..Progress::default() });
    }

    // The roll that follows has a new journal, which would not record these pods.
    release_all(ctx, RELEASE_TIMEOUT).await;

    let left = ctx.checkpoint().edits.pending_reverts;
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
