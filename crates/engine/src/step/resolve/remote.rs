//! Coordinates a remedy on this machine with the detached run that it unblocks.
//!
//! The remedy runs here, with the user's permissions. The runner only has to cordon the node, so that evicted
//! pods do not return to it, and to record who intervened.

use crate::context::Limit;
use crate::context::StepContext;
use crate::setup::settings::Backends;
use crate::store::attach::command::{Action, LIFETIME, send, send_action};
use crate::store::attach::status::Status;
use pitstop_backend::clock::now;
use pitstop_domain::base::time::format_duration;
use pitstop_domain::run::remote::job_of_holder;
use pitstop_domain::{
    BudgetKey, Failure, FailureKind, NodeName, PodKey, PodRow, Remedy, RunCommand, RunState, RunView, cmd,
};
use std::time::Duration;
use tokio::time::Instant;

/// How long a postponed node may wait for the nodes before it.
const CORDON_TIMEOUT: Duration = Duration::from_mins(30);
/// How long the published view may still show the stop that the remedy has ended.
const STOP_GRACE: Duration = Duration::from_secs(30);
/// How long after taking the lock a runner may have yet to publish its first view.
const FIRST_VIEW: Duration = Duration::from_secs(15);

/// Returns the view of the unfinished run whose Job holds the lock, if it is published.
pub(crate) async fn live_view(backends: &Backends) -> Result<Option<RunView>, Failure> {
    let lock = backends.cluster.fetch_lease(&backends.settings.lease_namespace).await?;
    let lock = lock.filter(|lock| job_of_holder(&lock.holder).is_some() && lock.failure_note.is_none());
    let age = lock.as_ref().and_then(|lock| lock.since).map_or(FIRST_VIEW, |since| now().since(since));
    let Some(run) = lock.and_then(|lock| lock.run) else { return Ok(None) };

    let deadline = Instant::now() + FIRST_VIEW.saturating_sub(age);
    loop {
        let status = Status::of_run(&backends.cluster.fetch_run_status().await?, &run)?;
        if status.is_some() || Instant::now() >= deadline {
            return Ok(status.map(|status| status.view).filter(|view| view.ended.is_none()));
        }
        tokio::time::sleep(backends.settings.timing.poll).await;
    }
}

/// Like [`live_view`], for a step. A user who may not read the lock or the status finds no run.
async fn blocked_run(ctx: &StepContext) -> Result<Option<RunView>, Failure> {
    let mut wait = ctx.wait(Limit::Within(LIFETIME));
    loop {
        match live_view(ctx.backends()).await {
            Err(failure) if failure.kind == FailureKind::Forbidden => return Ok(None),
            Err(failure) if failure.kind.is_transient() && !wait.is_over() => wait.pause_silently().await?,
            result => return result,
        }
    }
}

/// Returns the node with pods under `budget` that a detached run is waiting to drain. It may not be cordoned
/// yet.
pub async fn node_awaiting_drain(backends: &Backends, budget: &BudgetKey) -> Option<NodeName> {
    let find = async {
        let view = live_view(backends).await.ok()??;
        let cluster = &backends.cluster;
        let row = cluster.fetch_budget(budget).await.ok()?.row;
        let mut pods: Vec<PodRow> = cluster.list_pods_in_namespace(&budget.namespace).await.ok()?;
        pods.retain(|pod| row.covers(pod) && pod.needs_eviction() && pod.deleting.is_none());
        let has_pods = |node: &&NodeName| pods.iter().any(|pod| pod.node.as_ref() == Some(*node));
        view.nodes_awaiting_drain().into_iter().find(has_pods).cloned()
    };
    Box::pin(find).await
}

/// Announces the planned remedy to the detached run that it unblocks, if any, and waits until that run has
/// cordoned the nodes of its pods.
pub(crate) async fn announce_remedy(ctx: &StepContext) -> Result<(), Failure> {
    let plan = &ctx.shared.plan;
    let Some(resolution) = plan.resolve.as_ref().filter(|it| it.remedy != Remedy::Wait) else {
        return Ok(());
    };
    let Some(view) = blocked_run(ctx).await? else {
        if resolution.awaits_cordon {
            wait_for_cordon(ctx, ctx.node()?).await?;
        }
        return Ok(());
    };

    for node in view.nodes_awaiting_drain().into_iter().filter(|node| plan.nodes.contains(node)) {
        ctx.set_status(format!("notifying run {}", view.id));
        ctx.extend(LIFETIME);
        let reason = format!("{} for PDB {}", resolution.remedy, resolution.budget);
        let command = RunCommand::Unblock { node: node.clone(), reason };
        if let Err(failure) = send(ctx.backends(), &view.id, view.position(), command, ctx.permit()).await {
            // A tenant may not control the run, which has nothing to do once it has cordoned the node.
            if failure.kind != FailureKind::Forbidden || !ctx.fetch_node(node).await?.cordoned {
                return Err(failure);
            }
            ctx.note(format!("your role does not allow notifying run {}", view.id)).await;
        }
        wait_for_cordon(ctx, node).await?;
    }
    Ok(())
}

async fn wait_for_cordon(ctx: &StepContext, node: &NodeName) -> Result<(), Failure> {
    let mut wait = ctx.wait(Limit::Extra(CORDON_TIMEOUT));
    let mut last_running = Instant::now();
    while !ctx.fetch_node(node).await?.cordoned {
        // There is no view while the run changes its runner.
        match blocked_run(ctx).await?.filter(|view| view.state != RunState::Running) {
            Some(view) if last_running.elapsed() > STOP_GRACE => {
                let reason = view.decision_target().0.held.as_ref().or(view.held.as_ref());
                let failure =
                    failure!(Denied, "run {} is waiting for a decision before it cordons {node}", view.id);
                let hint = format!(
                    "resolve that first, then retry; for details, run {}",
                    cmd!("pitstop runs attach {}", view.id)
                );
                return Err(failure.with_causes(reason).with_hint(hint));
            }
            Some(_) => {}
            None => last_running = Instant::now(),
        }

        if wait.is_over() {
            bail!(Timeout, "the run did not cordon {node} within {}", format_duration(wait.timeout()));
        }
        wait.pause(format!("waiting for the run to cordon {node}")).await?;
    }
    Ok(())
}

/// Asks the drain that waits for `pod`, in this process or in a Job, to skip it. Returns whether one does.
pub(crate) async fn request_skip(
    ctx: &StepContext,
    pod: &PodKey,
    timeout: Duration,
) -> Result<bool, Failure> {
    let Some(view) = blocked_run(ctx).await? else {
        return Ok(ctx.backends().reserved.request_skip(pod, timeout).await);
    };
    let action = Action::SkipPod(pod.clone());
    send_action(ctx.backends(), &view.id, view.position(), action, ctx.permit()).await.map(|()| true)
}
