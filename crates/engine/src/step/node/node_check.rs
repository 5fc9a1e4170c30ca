//! Detects external changes to a node between its cordon and uncordon, such as deletion, replacement or a
//! removed cordon.

use crate::context::StepContext;
use crate::step::node::cordon_owner::{describe_cordon_owner, has_cordoned, owns_cordon};
use pitstop_domain::{Failure, FailureKind, GateId, NodeName, NodeRow, Outcome};

/// Returns the failure for a Node object that was deleted during the run.
pub(in crate::step) fn deleted_failure(node: &NodeName) -> Failure {
    let hint = "find out who deleted it. This run cannot continue; abort it to release the lock. When the kubelet \
         restarts, it registers the node as schedulable, without pitstop's annotations";
    failure!(NotFound, "Node {node} was deleted by another user or tool").with_hint(hint)
}

/// Converts a not-found failure into one that explains that the node was deleted.
pub(in crate::step) fn explain_not_found(failure: Failure, node: &NodeName) -> Failure {
    if failure.kind == FailureKind::NotFound { deleted_failure(node) } else { failure }
}

/// Fails if the node's UID differs from the one that the run recorded.
pub(in crate::step) fn ensure_same_node(ctx: &StepContext, row: &NodeRow) -> Result<(), Failure> {
    if ctx.checkpoint().node_uid.is_none_or(|uid| uid == row.uid) {
        return Ok(());
    }
    let node = &row.name;
    Err(failure!(
        Identity,
        "{node} was replaced: its Node object was deleted and registered again under the same name"
    )
    .with_hint("the cordon and pitstop's annotations were lost; inspect the node, then abort"))
}

/// Returns the failure for a node that was uncordoned during the run.
pub(in crate::step) fn uncordoned_failure(node: &NodeName) -> Failure {
    failure!(Conflict, "{node} was uncordoned by another user or tool")
        .with_hint("find out who uncordoned it; then abort, or cordon and drain it again and retry")
}

/// Checks before the reboot that this is still the same node and that it is cordoned.
///
/// A cordon that now belongs to another user or tool only causes a warning, and stays in place at the end.
pub(in crate::step) async fn ensure_unchanged(ctx: &StepContext, row: &NodeRow) -> Result<(), Failure> {
    ensure_same_node(ctx, row)?;
    if !row.cordoned {
        return Err(uncordoned_failure(&row.name));
    }
    if let Some(message) = cordon_takeover_warning(ctx, row) {
        ctx.warn(message).await;
    }
    Ok(())
}

/// Fetches the step's node and checks it with `ensure_unchanged`.
pub(in crate::step) async fn recheck_node(ctx: &StepContext) -> Result<(), Failure> {
    let node = ctx.node()?;
    let row = ctx.fetch_node(node).await.map_err(|failure| explain_not_found(failure, node))?;
    ensure_unchanged(ctx, &row).await
}

/// Returns a warning if another user or tool has taken over this run's cordon.
pub(super) fn cordon_takeover_warning(ctx: &StepContext, row: &NodeRow) -> Option<String> {
    let is_lost = has_cordoned(ctx, row) && row.cordoned && !owns_cordon(ctx, row);
    let node = &row.name;
    let owner = describe_cordon_owner(row);
    is_lost.then(|| {
        format!("this run no longer owns the cordon on {node}: it is cordoned {owner} and will stay cordoned")
    })
}

/// Describes any external change to the cordon during the reboot. Such changes do not stop the run.
pub(in crate::step) fn describe_external_change(ctx: &StepContext, row: &NodeRow) -> Option<String> {
    if row.cordoned {
        return cordon_takeover_warning(ctx, row);
    }
    let risk = "pods may be scheduled on it before its checks pass";
    has_cordoned(ctx, row).then(|| format!("another user or tool uncordoned {}; {risk}", row.name))
}

/// Returns the outcome of a step that has passed with `message`, and may have seen an external `change` to
/// the cordon.
pub(in crate::step) async fn outcome_after_reboot(
    ctx: &StepContext,
    message: String,
    change: Option<String>,
) -> Outcome {
    let Some(change) = change else { return Outcome::Done(message) };
    let message = format!("{message}; {change}");
    // This finding never clears, so it would stop every later Job too. A wrap-up starts no node that it could
    // protect.
    if ctx.shared.wrap_up.is_some() {
        return Outcome::Done(message);
    }
    ctx.finding_outcome(&GateId::NodeChanged, message).await
}
