//! The out-of-service remedy for pods on a dead node.
//!
//! A dead node cannot be drained because no kubelet stops its pods. Once the machine is known to be powered
//! off, the out-of-service taint lets Kubernetes release them.

use super::planned_resolution;
use super::wait::until_gone;
use crate::check::gate::verify_still_lost;
use crate::context::{StepContext, StepResult};
use pitstop_domain::cluster::node::OUT_OF_SERVICE;
use pitstop_domain::{Change, Confirmation, FailureKind, Outcome, Readiness, cmd};

/// Taints the node as out of service and waits for the target pods to be deleted.
///
/// Fails if there is any sign that the machine is still running. If that cannot be checked, a typed
/// confirmation of the node name is accepted instead.
pub(super) async fn mark_out_of_service(ctx: &StepContext) -> StepResult {
    let targets = &planned_resolution(ctx)?.targets;
    let node = &targets.first().ok_or_else(|| failure!(Unexpected, "no pod specified"))?.node;
    let cluster = ctx.cluster();
    let node_row = ctx.fetch_node(node).await?;
    if node_row.readiness != Readiness::Unknown {
        return Err(failure!(Denied, "{node} is reporting status again, so its pods can be evicted")
            .with_hint(cmd!("pitstop drain {}", node)));
    }

    if let Err(failure) = verify_still_lost(ctx.backends(), &node_row).await {
        let is_typed = matches!(ctx.permit().confirmation(), Confirmation::Typed(_));
        if failure.kind == FailureKind::Identity || !is_typed {
            return Err(failure.with_cause(format!("make sure that {node} is powered off")));
        }
        ctx.warn(format!("assuming {node} is powered off, as you confirmed: {}", failure.to_line())).await;
    }

    let change = Change::OutOfService(node.clone());
    ctx.apply_change(&change, cluster.taint_out_of_service(node, ctx.permit())).await?;
    for target in targets {
        until_gone(ctx, target).await?;
    }

    Ok(Outcome::Done(format!(
        "{node} is marked out of service and its pods will be rescheduled; once it is back, run {}",
        cmd!("kubectl taint node {} {}-", node, OUT_OF_SERVICE)
    )))
}
