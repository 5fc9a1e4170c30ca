//! Observes the owners while their node is serviced, so that their steady time begins when their members are Ready
//! again and not only after the uncordon.

use super::POLL_FACTOR;
use super::round::trend_of;
use crate::context::StepContext;
use crate::context::run_state::SteadyOwners;
use crate::step::checks::workload_recovery::mark_stale_pods;
use crate::store::checkpoint::AwaitedOwner;
use pitstop_backend::Error;
use pitstop_domain::cluster::workload::apps::{AppPods, group_by_app};
use pitstop_domain::{PodKey, PodRow, Stamp, StepKind, Text};
use std::convert::Infallible;
use std::time::Duration;
use tokio::time::Instant;

/// A status may have been worse during a longer time without a reading, as at a prompt or in an outage.
const MAX_GAP: Duration = Duration::from_secs(15);

/// Returns whether the step is one of those from a node's drain until its recovery, and has owners to observe.
pub(crate) fn is_due(ctx: &StepContext) -> bool {
    let steps = &ctx.shared.plan.steps;
    let position = |kind| steps.iter().position(|step| step.kind == kind);
    let (Some(drain), Some(recovery)) = (position(StepKind::Drain), position(StepKind::WorkloadRecovery))
    else {
        return false;
    };
    ctx.shared.roll.is_some()
        && (drain..=recovery).contains(&ctx.index)
        && !ctx.checkpoint().recovery.awaited_owners.is_empty()
}

/// Reads the owners until the future is dropped.
pub(crate) async fn keep_observing(ctx: &StepContext) -> Infallible {
    let interval = ctx.settings().timing.poll * POLL_FACTOR;
    loop {
        let began = Instant::now();
        // A failed read is a gap.
        if let Ok(is_steady) = Box::pin(are_steady(ctx)).await {
            // The status is known only from the end of its reading, and only until the start of the last one.
            let since = steady_since(ctx).unwrap_or_else(Instant::now);
            *ctx.shared.steady_owners.lock() = is_steady.then_some(SteadyOwners { since, last_read: began });
        }
        tokio::time::sleep(interval).await;
    }
}

/// Returns since when the owners have been no worse without a gap, with their members Ready.
pub(super) fn steady_since(ctx: &StepContext) -> Option<Instant> {
    let steady = (*ctx.shared.steady_owners.lock())?;
    (steady.last_read.elapsed() <= MAX_GAP).then_some(steady.since)
}

async fn are_steady(ctx: &StepContext) -> Result<bool, Error> {
    if may_lack_operator(ctx).await? {
        return Ok(false);
    }

    for owner in ctx.checkpoint().recovery.awaited_owners {
        // The members come first, so that the status is newer than their readiness.
        let mut pods = ctx.cluster().list_pods_in_namespace(&owner.key.namespace).await?;
        mark_stale_pods(ctx, &mut pods);
        if !are_members_back(ctx, &owner, &pods, ctx.server_now().await) {
            return Ok(false);
        }
        if trend_of(&owner, &ctx.cluster().fetch_owner(&owner.key).await?).is_worse_or_unknown() {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Returns whether a Deployment that the drain has moved is down. It could be the operator, whose status then
/// stands still. One that is pinned to the node is taken for something else.
async fn may_lack_operator(ctx: &StepContext) -> Result<bool, Error> {
    let down: Vec<Option<PodKey>> = ctx.shared.with_impact(|impact| {
        let outages = impact.apps.current().into_iter();
        outages.filter(|it| it.is_down() && it.app.kind == "Deployment").map(|it| it.pod.clone()).collect()
    });

    let pinned = ctx.checkpoint().forecast.pinned;
    for pod in down {
        let Some(key) = pod else { return Ok(true) };
        let found = ctx.cluster().fetch_pod(&key.namespace, &key.name).await?;
        if !found.and_then(|(pod, _)| pod.owner).is_some_and(|owner| pinned.contains(&owner.uid)) {
            return Ok(true);
        }
    }
    Ok(false)
}

fn are_members_back(ctx: &StepContext, owner: &AwaitedOwner, pods: &[PodRow], now: Stamp) -> bool {
    let is_member = |pod: &&PodRow| {
        !pod.is_finished() && pod.owner.as_ref().is_some_and(|it| owner.controllers.contains(&it.uid))
    };
    let members: Vec<&PodRow> = pods.iter().filter(is_member).collect();

    // Until the node is back in service, a member on it has its disruption still ahead.
    let is_node_back = ctx.shared.events.any_step(StepKind::Uncordon, |step| step.state.is_done_or_skipped());
    let is_back = |pod: &&PodRow| {
        let is_safe = is_node_back || pod.node.as_ref() != Some(&owner.node);
        is_safe && pod.is_serving(now)
    };

    // A member may not have been created again yet.
    let has_pod = |uid: &Text| members.iter().any(|pod| pod.owner.as_ref().is_some_and(|it| it.uid == *uid));
    let baseline = ctx.checkpoint().recovery.apps;
    let is_whole = |(app, pods): (_, AppPods<'_>)| {
        baseline.iter().any(|before| before.app == app && before.ready <= pods.ready.len())
    };

    // Members that may be work which ends are left to the wait itself.
    owner.pods_before.is_none()
        && members.iter().all(is_back)
        && owner.controllers.iter().all(has_pod)
        && group_by_app(members.iter().copied(), now).into_iter().all(is_whole)
}
