//! Removes the label, annotations and conditions that earlier runs left on nodes that another tool has
//! uncordoned.
//!
//! `kubectl uncordon` clears only the cordon. The marks stop no run, so a failure to remove them is only a
//! warning.

use crate::context::StepContext;
use pitstop_domain::{Change, Failure, FailureKind, NodeName, StepKind, cmd};

/// Removes the marks that the plan lists, if this is the first step that concerns the state of nodes.
pub(crate) async fn remove_if_due(ctx: &StepContext) {
    let plan = &ctx.shared.plan;
    let concerns_nodes =
        |kind| matches!(kind, StepKind::Cordon | StepKind::Uncordon | StepKind::Taint | StepKind::Query);
    let is_due = plan.steps.iter().position(|step| concerns_nodes(step.kind)) == Some(ctx.index);
    if plan.stale_marks.is_empty() || !is_due || may_belong_to_other_run(ctx).await {
        return;
    }

    let mut returned = Vec::new();
    for node in &plan.stale_marks {
        match remove(ctx, node).await {
            Ok(was_excluded) if was_excluded && plan.nodes != std::slice::from_ref(node) => {
                returned.push(node.clone());
            }
            Ok(_) => {}
            Err(failure) if failure.kind == FailureKind::NotFound => {}
            Err(failure) => {
                let why = failure.message;
                let command = cmd!("pitstop uncordon {}", node);
                ctx.warn(format!("{node} keeps the marks of an earlier run ({why}); run {command}")).await;
            }
        }
    }
    super::load_balancer::wait_for_registration(ctx, &returned).await;
}

/// The marks may belong to the holder of the lock, which then needs them to resume or abort.
async fn may_belong_to_other_run(ctx: &StepContext) -> bool {
    let lock = ctx.cluster().fetch_lease(&ctx.settings().lease_namespace).await;
    match lock {
        Ok(Some(row)) => row.run.as_ref() != Some(&ctx.shared.run),
        Ok(None) => false,
        Err(_) => true,
    }
}

/// Returns whether the node has returned to the load balancers.
async fn remove(ctx: &StepContext, node: &NodeName) -> Result<bool, Failure> {
    let row = ctx.cluster().fetch_node_object(node).await?;
    if !row.has_stale_marks || ctx.changes().contains(&Change::Cordon(node.clone())) {
        return Ok(false);
    }
    ctx.apply_change(
        &Change::Tidy(node.clone()),
        ctx.cluster().remove_stale_marks(node, false, ctx.permit()),
    )
    .await?;
    ctx.note(format!("removed the marks that an earlier run left on {node}")).await;
    Ok(row.is_excluded_by_pitstop())
}
