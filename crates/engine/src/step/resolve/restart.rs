//! The restart remedy, which has a Deployment replace all of its pods. A rollout that does not complete is
//! rolled back.

use super::surge::target_workload;
use super::wait::{self, RemedyWait};
use super::{WAIT_TIMEOUT, fetch_facts, planned_resolution};
use crate::context::{StepContext, StepResult};
use crate::step::edit::ownership;
use crate::step::edit::rollout::{fetch, start};
use pitstop_domain::cluster::temporary_change::ObjectKey;
use pitstop_domain::remedy::facts::Workload;
use pitstop_domain::{Failure, Outcome, TemporaryChange};

/// Restarts the rollout, and waits until it is complete and the target pods are gone.
pub(super) async fn restart_rollout(ctx: &StepContext) -> StepResult {
    let facts = fetch_facts(ctx).await?;
    if facts.targets().next().is_none() && !planned_resolution(ctx)?.targets.is_empty() {
        return Ok(Outcome::Done("the pods were already deleted".to_owned()));
    }

    let workload = target_workload(&facts)?;
    if !workload.is_rolled_out() {
        // Someone else's rollout replaces the pods too.
        return wait_for_rollout(ctx, &workload.key).await;
    }

    let temporary = Box::pin(start(ctx, &workload)).await?;
    finish(ctx, &workload.key, &temporary).await
}

/// Returns the restart of an earlier attempt, with its workload, if it is still in effect.
pub(super) async fn find_active(ctx: &StepContext) -> Result<Option<(ObjectKey, TemporaryChange)>, Failure> {
    let Some(change) = ctx.checkpoint().edits.pending_reverts.pop() else { return Ok(None) };
    let TemporaryChange::Restarting { owner, ours, .. } = &change else { return Ok(None) };
    let current = ctx.retry("reading the rollout status", || fetch(ctx, owner)).await?;
    let is_active = current.restarted_at.as_ref() == Some(ours);
    Ok(if is_active { Some((owner.clone(), change)) } else { None })
}

/// Waits for a restart of `owner`, after which there is nothing to revert.
pub(super) async fn finish(ctx: &StepContext, owner: &ObjectKey, change: &TemporaryChange) -> StepResult {
    ctx.emit_temporary_changes().await;
    let outcome = wait_for_rollout(ctx, owner).await?;
    if let Some(advice) = ownership::return_field(ctx, change).await? {
        ctx.warn(advice).await;
    }
    ctx.mark_reverted(change).await?;
    Ok(outcome)
}

async fn wait_for_rollout(ctx: &StepContext, key: &ObjectKey) -> StepResult {
    let mut wait = RemedyWait::new(ctx, WAIT_TIMEOUT);
    let mut updated = 0;
    loop {
        let current = ctx.retry("reading the rollout status", || fetch(ctx, key)).await?;
        if current.is_rolled_out() {
            break;
        }

        let rollout = &current.rollout;
        if rollout.updated != updated {
            // A large Deployment may take any time, as long as it makes progress.
            wait.renew();
            updated = rollout.updated;
        }
        if let Some((false, reason)) = &rollout.progressing {
            return Err(wait.explain(failure!(Refused, "{key} is stuck: {reason}")));
        }

        wait.pause(describe_progress(&current)).await?;
    }

    for target in &planned_resolution(ctx)?.targets {
        wait::until_gone(ctx, target).await?;
    }
    Ok(Outcome::Done(format!("{key} restarted; its pods have left the node")))
}

fn describe_progress(workload: &Workload) -> String {
    let rollout = &workload.rollout;
    let desired = workload.replicas.unwrap_or(1);
    format!(
        "{}: {} of {desired} new pods created, {} old left",
        workload.key,
        rollout.updated,
        rollout.replicas - rollout.updated
    )
}
