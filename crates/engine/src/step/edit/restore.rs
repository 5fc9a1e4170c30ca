//! Reverts a run's temporary changes. A value is restored only if it is still the one that the run set.

use crate::context::{StepContext, StepResult};
use crate::step::edit::temporary;
use pitstop_domain::{Failure, Outcome, TemporaryChange};

/// Reverts the step's own change or, if it has none, all of the run's temporary changes in reverse order.
pub(crate) async fn revert_changes(ctx: &StepContext) -> StepResult {
    let changes = match &ctx.step.reverts {
        Some(change) => vec![TemporaryChange::clone(change)],
        None => ctx.checkpoint().edits.pending_reverts,
    };
    let mut messages = Vec::new();
    for change in changes.iter().rev() {
        messages.push(revert_change(ctx, change).await?);
    }
    if messages.is_empty() {
        return Ok(Outcome::not_needed("nothing to revert"));
    }
    Ok(Outcome::Done(messages.join("; ")))
}

async fn revert_change(ctx: &StepContext, change: &TemporaryChange) -> Result<String, Failure> {
    if change.is_host_pod() {
        crate::context::host_access::release(ctx, change).await?;
        return Ok(format!("{} is deleted", change.title()));
    }
    let TemporaryChange::NodesMarked { nodes } = change else { return temporary::revert(ctx, change).await };
    let message =
        ctx.retry_undo("removing taints", || crate::step::node::taint::untaint_nodes(ctx, nodes)).await?;
    ctx.mark_reverted(change).await?;
    Ok(message)
}
