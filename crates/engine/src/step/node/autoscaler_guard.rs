//! Keeps autoscalers from deleting an empty node that is needed again.
//!
//! A reboot's own cordon brings the annotations with it. This adds them to any other node. The uncordon removes them
//! in the same patch as the cordon. From a node that stays cordoned, nothing removes them while it has data.

use crate::check::forecast::{DrainForecast, fetch_optional};
use crate::context::StepContext;
use pitstop_backend::{Cluster, Error};
use pitstop_domain::cluster::autoscaler::{Autoscaling, NodeAutoscaler};
use pitstop_domain::{
    Change, ClusterState, Delta, Failure, FailureKind, Kind, NodeName, NodeRow, Observation, StepKind, cmd,
};

/// Saves whether the drain of `node` leaves data on it that an autoscaler could destroy.
pub(in crate::step) fn record_need(
    ctx: &StepContext,
    node: &NodeName,
    forecast: &DrainForecast,
) -> Result<(), Failure> {
    if !forecast.cluster.must_keep_from_autoscalers(node)
        || ctx.checkpoint().forecast.guarded_nodes.contains(node)
    {
        return Ok(());
    }
    ctx.save(|checkpoint| checkpoint.forecast.guarded_nodes.extend([node.clone()]))
}

/// Protects the step's node, which is cordoned, if the run needs it again. Returns whether it does.
pub(in crate::step) async fn after_cordon(ctx: &StepContext) -> Result<bool, Failure> {
    let node = ctx.node()?;
    let has_data = ctx.checkpoint().forecast.guarded_nodes.contains(node);
    if ctx.shared.plan.kind != Kind::Reboot && !has_data {
        return Ok(false);
    }

    let row = ctx.retry("reading the node", || ctx.cluster().fetch_node_object(node)).await?;
    let change = if has_data { Change::GuardVolumes } else { Change::Guard };
    annotate(ctx, &row, &change(node.clone())).await?;
    Ok(true)
}

/// Protects those of `nodes` that are cordoned and have data, before pods leave them.
pub(in crate::step) async fn protect_volumes(ctx: &StepContext, nodes: &[NodeName]) -> Result<(), Failure> {
    protect(ctx, &find_unprotected(ctx, nodes).await?).await
}

/// Returns those of `nodes` that are cordoned and have data which an autoscaler could destroy.
pub(in crate::step) async fn find_unprotected(
    ctx: &StepContext,
    nodes: &[NodeName],
) -> Result<Vec<NodeRow>, Failure> {
    let cluster = ctx.cluster();
    let mut unprotected = Vec::new();
    for node in nodes {
        let (row, autoscaling) = futures::join!(
            ctx.retry("reading the node", || cluster.fetch_node_object(node)),
            ctx.retry("reading the autoscalers", || Box::pin(cluster.read_autoscaling(false)))
        );
        let row = match row {
            // A user who is confined to a namespace sees no autoscaler either.
            Err(failure) if matches!(failure.kind, FailureKind::Forbidden | FailureKind::NotFound) => {
                continue;
            }
            row => row?,
        };
        if !row.cordoned || row.kept_from == NodeAutoscaler::ALL {
            continue;
        }

        let autoscaling = autoscaling?;
        let read = || Box::pin(read_data(cluster, &row, autoscaling.clone()));
        if ctx.retry("reading the volumes", read).await?.must_keep_from_autoscalers(node) {
            unprotected.push(row);
        }
    }
    Ok(unprotected)
}

/// Protects the results of [`find_unprotected`].
pub(in crate::step) async fn protect(ctx: &StepContext, nodes: &[NodeRow]) -> Result<(), Failure> {
    for row in nodes {
        let node = &row.name;
        annotate(ctx, row, &Change::GuardVolumes(node.clone())).await?;
        ctx.save(|checkpoint| checkpoint.forecast.guarded_nodes.extend([node.clone()]))?;
        ctx.note(format!("{node} is protected from autoscalers until its uncordon, because of its volumes"))
            .await;
    }
    Ok(())
}

async fn annotate(ctx: &StepContext, row: &NodeRow, change: &Change) -> Result<(), Failure> {
    if row.kept_from == NodeAutoscaler::ALL && !matches!(change, Change::GuardVolumes(_)) {
        return Ok(());
    }
    let annotate = || ctx.apply_change(change, ctx.cluster().set_autoscaler_guard(row, change, ctx.permit()));
    ctx.retry("protecting the node from autoscalers", annotate).await
}

/// Ends this run's protection of a node that stays cordoned, unless it has data, or has been rebooted and would
/// then be deleted.
pub(in crate::step) async fn release(ctx: &StepContext, row: &NodeRow) -> Result<(), Failure> {
    let node = &row.name;
    if !ctx.changes().contains(&Change::Guard(node.clone())) {
        return Ok(());
    }

    let cluster = ctx.cluster();
    let state = ctx.retry("reading the autoscalers", || Box::pin(read_state(cluster, row))).await?;
    let is_rebooted = ctx.shared.events.any_step(StepKind::Verify, |step| step.state.is_done());
    if let Some(autoscaler) = state.find_autoscaler()
        && (is_rebooted || state.must_keep_from_autoscalers(node))
    {
        let uncordon = cmd!("pitstop uncordon {}", node);
        ctx.warn(format!("{node} stays protected from {autoscaler} until you run {uncordon}")).await;
        return Ok(());
    }

    let change = Change::Unguard(node.clone());
    let remove = || ctx.revert_change(&change, cluster.set_autoscaler_guard(row, &change, ctx.permit()));
    ctx.retry("removing annotations", remove).await
}

/// Removes the marks of an earlier cordon from the node, except those that still protect its data.
pub(crate) async fn tidy(ctx: &StepContext, row: &NodeRow) -> Result<(), Error> {
    let cluster = ctx.cluster();
    let mut is_without_data = false;
    if row.cordoned && !row.kept_from.is_empty() {
        is_without_data = !Box::pin(read_state(cluster, row)).await?.must_keep_from_autoscalers(&row.name);
    }
    let change = Change::Tidy(row.name.clone());
    ctx.revert_change(&change, cluster.remove_stale_marks(&row.name, is_without_data, ctx.permit())).await
}

/// Reads the autoscalers and, if one is visible, what shows whether the node has data.
async fn read_state(cluster: &Cluster, row: &NodeRow) -> Result<ClusterState, Error> {
    let autoscaling = Box::pin(cluster.read_autoscaling(false)).await?;
    read_data(cluster, row, autoscaling).await
}

async fn read_data(
    cluster: &Cluster,
    row: &NodeRow,
    autoscaling: Autoscaling,
) -> Result<ClusterState, Error> {
    let mut state = ClusterState::from_nodes([row.clone()]);
    state.autoscaling = Some(autoscaling.into());
    if state.find_autoscaler().is_none() {
        return Ok(state);
    }

    let residents = cluster.list_pods_on_node(&row.name).await?;
    let unbound = cluster.list_pods_on_node(&"".into()).await?;
    state.set_pods(residents.into_iter().chain(unbound).collect());
    // Without that permission, any claim may be a local one.
    if let Some(volumes) = fetch_optional(true, cluster.list_volumes(), "", &mut Vec::new()).await? {
        state.observe(Observation::Volumes(Delta::Reset(volumes)));
    }
    Ok(state)
}
