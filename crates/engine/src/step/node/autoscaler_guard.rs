//! Keeps autoscalers from deleting an empty node that is needed again.
//!
//! A reboot's own cordon brings the annotations with it. This adds them to any other node. The uncordon removes them
//! in the same patch as the cordon.

use crate::check::forecast::DrainForecast;
use crate::context::StepContext;
use pitstop_domain::cluster::autoscaler::NodeAutoscaler;
use pitstop_domain::{Change, ClusterState, Failure, Kind, NodeName, NodeRow, StepKind, cmd};

/// Saves whether the drain of `node` leaves data on it that an autoscaler could destroy.
pub(in crate::step) fn record_need(
    ctx: &StepContext,
    node: &NodeName,
    forecast: &DrainForecast,
) -> Result<(), Failure> {
    if !forecast.cluster.must_keep_from_autoscalers(node) || ctx.checkpoint().guarded_nodes.contains(node) {
        return Ok(());
    }
    ctx.save(|checkpoint| checkpoint.guarded_nodes.extend([node.clone()]))
}

/// Protects the step's node, which is cordoned, if the run needs it again. Returns whether it does.
pub(in crate::step) async fn after_cordon(ctx: &StepContext) -> Result<bool, Failure> {
    let node = ctx.node()?;
    let is_rebooted = ctx.shared.plan.kind == Kind::Reboot;
    if !is_rebooted && !ctx.checkpoint().guarded_nodes.contains(node) {
        return Ok(false);
    }

    let cluster = ctx.cluster();
    let row = ctx.retry("reading the node", || cluster.fetch_node_object(node)).await?;
    if row.kept_from == NodeAutoscaler::ALL {
        return Ok(true);
    }
    let change = Change::Guard(node.clone());
    let annotate = || ctx.apply_change(&change, cluster.set_autoscaler_guard(&row, true, ctx.permit()));
    ctx.retry("protecting the node from autoscalers", annotate).await?;
    Ok(true)
}

/// Ends this run's protection of a node that stays cordoned, unless it has been rebooted and would then be deleted.
pub(in crate::step) async fn release(ctx: &StepContext, row: &NodeRow) -> Result<(), Failure> {
    let node = &row.name;
    if !ctx.changes().contains(&Change::Guard(node.clone())) {
        return Ok(());
    }

    let cluster = ctx.cluster();
    if ctx.shared.events.any_step(StepKind::Verify, |step| step.state.is_done()) {
        let mut state = ClusterState::from_nodes([row.clone()]);
        let reading =
            ctx.retry("reading the autoscalers", || Box::pin(cluster.read_autoscaling(false))).await?;
        state.autoscaling = Some(reading.into());
        if let Some(autoscaler) = state.find_autoscaler() {
            let uncordon = cmd!("pitstop uncordon {}", node);
            ctx.warn(format!("{node} stays protected from {autoscaler} until you run {uncordon}")).await;
            return Ok(());
        }
    }

    let change = Change::Unguard(node.clone());
    let remove = || ctx.revert_change(&change, cluster.set_autoscaler_guard(row, false, ctx.permit()));
    ctx.retry("removing annotations", remove).await
}
