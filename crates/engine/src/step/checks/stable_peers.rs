//! Keeps an etcd member up until the others have been healthy for the stability window.

use super::gates::POST_CHANGE_GRACE;
use crate::check::gate::GateInput;
use crate::context::StepContext;
use pitstop_domain::base::time::format_duration;
use pitstop_domain::{EtcdView, Failure, NodeName};

fn relevant_view(input: &GateInput) -> Option<EtcdView> {
    if !input.is_control_plane {
        return None;
    }
    let view = input.etcd_view()?;
    Some(view.clone().with_stability_window(input.settings.timing.ready_window()))
}

fn failure(ctx: &StepContext, problem: &str) -> Failure {
    let window = format_duration(ctx.settings().timing.ready_window());
    failure!(Denied, "{problem}")
        .with_hint(format!("check its log, and retry once it has been healthy for {window}"))
}

/// Returns whether a member outside the target node is known to have come back within the window.
pub(in crate::step) fn has_recent_return(input: &GateInput) -> bool {
    let Some((view, node)) = relevant_view(input).zip(input.node.as_ref()) else { return false };
    view.peers_of(node).any(|member| view.recent_return(member).is_some())
}

/// For a control-plane node, fails unless every other member has been healthy for the window.
pub(in crate::step) fn ensure(ctx: &StepContext, input: &GateInput) -> Result<(), Failure> {
    let Some((view, node)) = relevant_view(input).zip(input.node.as_ref()) else { return Ok(()) };
    view.unreliable_peer(node).map_or(Ok(()), |problem| Err(failure(ctx, &problem)))
}

/// Repeats `check` until it passes at a time when no member outside `node` has just come back.
///
/// `check` decides how many members may be down.
pub(in crate::step) async fn wait_and_check<F: Future<Output = Result<(), Failure>>>(
    ctx: &StepContext,
    node: &NodeName,
    check: impl Fn() -> F,
) -> Result<(), Failure> {
    let mut wait = ctx.wait_for_cluster(POST_CHANGE_GRACE);
    loop {
        check().await?;
        let Some(problem) = Box::pin(find_unsettled_peer(ctx, node)).await else { return Ok(()) };
        wait.hold(failure(ctx, &problem)).await?;
    }
}

async fn find_unsettled_peer(ctx: &StepContext, node: &NodeName) -> Option<String> {
    let etcd = ctx.backends().etcd.as_ref().filter(|etcd| etcd.may_host(node))?;
    let mut view = etcd.fetch_status().await.ok()?;
    // Quorum does not depend on a member that is already down.
    if !view.all_members().any(|member| member.node.as_ref() == Some(node) && member.is_responsive()) {
        return None;
    }

    ctx.backends().read_etcd_returns().await;
    view.recoveries = etcd.recoveries();
    view.with_stability_window(ctx.settings().timing.ready_window()).unsettled_peer(node)
}
