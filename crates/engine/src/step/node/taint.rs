//! Taints the pending nodes of a roll and removes the taints again. They count as a temporary change until
//! the last one is removed.

use crate::context::{StepContext, StepResult};
use pitstop_backend::Error;
use pitstop_domain::base::text::pluralize;
use pitstop_domain::cluster::temporary_change::SCHEDULED_TAINT;
use pitstop_domain::run::plan::SHORT_TIMEOUT;
use pitstop_domain::{
    Change, Failure, FailureKind, NodeName, Outcome, RunView, Step, StepKind, StepState, StepView,
    TemporaryChange, cmd,
};
use std::collections::BTreeSet;

/// Plans the step that taints `nodes` so that evicted pods prefer finished nodes.
pub(crate) fn plan(nodes: &[NodeName]) -> Step {
    let what = format!(
        "taint {} with {SCHEDULED_TAINT} so that pods prefer completed nodes; untaint each node as it \
                 completes",
        pluralize(nodes.len(), "node")
    );
    let command = cmd!("kubectl taint nodes {} {}:PreferNoSchedule", ..nodes, SCHEDULED_TAINT);
    Step {
        timeout: SHORT_TIMEOUT * 5,
        may_skip: true,
        undo: Some("remove the taints".to_owned()),
        ..Step::new(StepKind::Taint, what, command)
    }
}

/// Plans the step that removes any remaining taints.
pub(crate) fn plan_untaint(nodes: &[NodeName]) -> Step {
    let what = format!("remove any remaining {SCHEDULED_TAINT} taints");
    let command = cmd!("kubectl taint nodes {} {}:PreferNoSchedule-", ..nodes, SCHEDULED_TAINT);
    Step { timeout: SHORT_TIMEOUT * 5, may_skip: true, ..Step::new(StepKind::Untaint, what, command) }
}

/// Taints every node of the roll whose step has not ended.
pub(crate) async fn taint_pending(ctx: &StepContext) -> StepResult {
    let pending = || crate::setup::pending::pending_nodes(ctx.backends(), &ctx.shared.plan);
    let pending: BTreeSet<NodeName> = ctx.retry("listing nodes", pending).await?.into_iter().collect();
    let open_nodes = |view: &RunView| -> Vec<NodeName> {
        let is_open = |step: &StepView| !matches!(step.state, StepState::Ended(..));
        let node_runs = view.roll.iter().flat_map(|roll| &roll.node_runs);
        let open = node_runs.filter(|node_run| view.steps.get(node_run.step).is_some_and(is_open));
        open.map(|node_run| node_run.node.clone()).filter(|node| pending.contains(node)).collect()
    };

    let open = ctx.shared.events.with_view(open_nodes).unwrap_or_default();
    // Journal the change before the first node is tainted.
    record_tainted(ctx, open.clone()).await?;

    for (done, node) in open.iter().enumerate() {
        ctx.set_status(format!("{done} of {} tainted", pluralize(open.len(), "node")));
        let change = Change::Mark(node.clone());
        let request =
            || ctx.apply_change(&change, ctx.backends().cluster.set_pending_taint(node, true, ctx.permit()));
        match ctx.retry("tainting", request).await {
            Ok(_) => {}
            Err(failure) if failure.kind == FailureKind::NotFound => {}
            Err(failure) if failure.kind == FailureKind::Denied => return Err(failure),
            Err(failure) => {
                return Err(failure.with_hint(
                    "grant the RBAC permission to patch nodes, or skip the taints (K); without them, pods may be \
                     evicted twice",
                ));
            }
        }
    }
    Ok(Outcome::Done(format!("{} tainted", pluralize(open.len(), "node"))))
}

/// Removes the taint from every node that still has it.
pub(crate) async fn untaint_remaining(ctx: &StepContext) -> StepResult {
    let nodes_of =
        |change| if let TemporaryChange::NodesMarked { nodes } = change { nodes } else { Vec::new() };
    let tainted: Vec<NodeName> =
        ctx.checkpoint().edits.pending_reverts.into_iter().flat_map(nodes_of).collect();
    if tainted.is_empty() {
        return Ok(Outcome::not_needed("no taints to remove"));
    }
    for node in &tainted {
        ctx.retry("removing taints", || remove_taint(ctx, node)).await?;
        record_untainted(ctx, node).await?;
    }
    Ok(Outcome::Done(format!("{} untainted", pluralize(tainted.len(), "node"))))
}

/// Removes the taint from `node` and updates the checkpoint.
pub(crate) async fn untaint_node(ctx: &StepContext, node: &NodeName) -> Result<(), Failure> {
    remove_taint(ctx, node).await?;
    record_untainted(ctx, node).await
}

/// Removes the taint from `nodes` during an abort and returns a summary. Does not update the checkpoint.
pub(crate) async fn untaint_nodes(ctx: &StepContext, nodes: &[NodeName]) -> Result<String, Error> {
    for node in nodes {
        remove_taint(ctx, node).await?;
    }
    Ok(format!("{} untainted", pluralize(nodes.len(), "node")))
}

async fn remove_taint(ctx: &StepContext, node: &NodeName) -> Result<(), Error> {
    let request = ctx.cluster().set_pending_taint(node, false, ctx.permit());
    match ctx.revert_change(&Change::Unmark(node.clone()), request).await {
        Err(error) if error.kind == FailureKind::NotFound => Ok(()),
        result => result.map(drop),
    }
}

async fn record_tainted(ctx: &StepContext, nodes: Vec<NodeName>) -> Result<(), Failure> {
    ctx.save(|checkpoint| {
        checkpoint
            .edits
            .pending_reverts
            .retain(|change| !matches!(change, TemporaryChange::NodesMarked { .. }));
        if !nodes.is_empty() {
            checkpoint.edits.pending_reverts.push(TemporaryChange::NodesMarked { nodes });
        }
    })?;
    ctx.emit_temporary_changes().await;
    Ok(())
}

async fn record_untainted(ctx: &StepContext, node: &NodeName) -> Result<(), Failure> {
    ctx.save(|checkpoint| {
        for change in &mut checkpoint.edits.pending_reverts {
            if let TemporaryChange::NodesMarked { nodes } = change {
                nodes.retain(|tainted| tainted != node);
            }
        }
        checkpoint
            .edits
            .pending_reverts
            .retain(|change| !matches!(change, TemporaryChange::NodesMarked { nodes } if nodes.is_empty()));
    })?;
    ctx.emit_temporary_changes().await;
    Ok(())
}
