//! Reports which nodes a roll did not finish, and why.

use crate::check::forecast::forecast_later;
use crate::context::RunContext;
use pitstop_domain::base::text::{join, prefixed};
use pitstop_domain::forecast::drain::DrainBlock;
use pitstop_domain::{
    BudgetKey, DrainVerdict, Kind, NodeName, NodeRunView, Roll, RollAction, RunState, RunView, StepKind,
    Version, cmd,
};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Timeout for gathering the reasons from the cluster.
const READ_TIMEOUT: Duration = Duration::from_secs(10);

/// Logs a warning for the nodes that were not serviced. Does nothing if the roll was aborted or cancelled.
pub(crate) async fn report_remaining_nodes(shared: &RunContext, final_state: RunState) {
    let plan = &shared.plan;
    if plan.kind != Kind::Roll {
        return;
    }
    let Some(roll) = plan.roll.as_deref() else { return };
    if final_state == RunState::Aborted || shared.stop.is_cancelled() || plan.is_query() {
        return;
    }
    let messages = tokio::time::timeout(READ_TIMEOUT, describe_remaining_nodes(shared, roll));
    for text in messages.await.unwrap_or_default() {
        let step = plan.steps.iter().rposition(|step| step.kind == StepKind::NodeRun).unwrap_or(0);
        shared.events.warn(step, text).await;
    }
}

/// Returns one message for each node that was excluded from the roll or whose drain is still blocked.
async fn describe_remaining_nodes(shared: &RunContext, roll: &Roll) -> Vec<String> {
    let cluster = &shared.backends.cluster;
    let open = roll.left_alone.iter().filter(|excluded| !excluded.is_by_platform());
    let mut reasons: BTreeMap<NodeName, String> =
        open.map(|excluded| (excluded.node.clone(), excluded.why.clone())).collect();
    for node in shared.events.with_view(unfinished_nodes).unwrap_or_default() {
        let prediction = forecast_later(cluster, &node, &shared.plan.drain).await;
        if let Ok(DrainVerdict::Blocked { by: blocks }) = prediction.map(|drain| drain.verdict()) {
            reasons.insert(node, describe_blocks(&blocks));
        }
    }

    let rows = if reasons.is_empty() { Vec::new() } else { cluster.list_nodes().await.unwrap_or_default() };
    let version = |node: &NodeName| {
        let RollAction::Upgrade(upgrade) = &roll.options.action else { return None };
        let row = rows.iter().find(|row| row.name == *node)?;
        Version::parse_lenient(&row.version).filter(|current| *current < upgrade.to)
    };
    let describe = |(node, reason): (NodeName, String)| match version(&node) {
        Some(current) => format!("{node} still runs {current}: {reason}"),
        None => format!("{node} was not completed: {reason}"),
    };
    reasons.into_iter().map(describe).collect()
}

/// Returns the nodes that were started or postponed but did not succeed.
fn unfinished_nodes(view: &RunView) -> Vec<NodeName> {
    let has_passed = |node_run: &NodeRunView| {
        view.steps.get(node_run.step).is_some_and(|step| step.state.is_done_or_skipped())
    };
    let is_started = |node_run: &&NodeRunView| node_run.began.is_some() || node_run.postponed > 0;
    let started = view.roll.iter().flat_map(|roll| &roll.node_runs).filter(is_started);
    started.filter(|node_run| !has_passed(node_run)).map(|node_run| node_run.node.clone()).collect()
}

/// Describes which PDBs block which pods, with the command that lists remedies.
pub(super) fn describe_blocks(blocks: &[DrainBlock]) -> String {
    let budgets: BTreeSet<&BudgetKey> = blocks.iter().filter_map(|block| block.budget.as_ref()).collect();
    let pods = join(blocks.iter().take(3).map(|block| &block.pod), ", ");
    let Some(first) = budgets.first() else {
        return format!(
            "{pods} cannot be evicted{}",
            prefixed(", because ", blocks.first().map(|block| &block.why))
        );
    };
    let noun = if budgets.len() == 1 { "PDB" } else { "PDBs" };
    let command = cmd!("pitstop plan resolve {}", first);
    format!("blocked by {noun} {} ({pods}); for remedies, run {command}", join(&budgets, ", "))
}
