//! The restart remedy, which has a Deployment replace all of its pods. A rollout that does not complete is
//! rolled back.

use super::surge::target_workload;
use super::temporary::{self, RevertOutcome, overwritten};
use super::wait::{self, Wait};
use super::{WAIT_TIMEOUT, fetch_facts, ownership, planned_resolution};
use crate::context::{StepContext, StepResult};
use pitstop_backend::Error;
use pitstop_backend::clock::{now, rfc3339};
use pitstop_domain::cluster::temporary_change::ObjectKey;
use pitstop_domain::remedy::facts::Workload;
use pitstop_domain::{Change, Failure, Outcome, TemporaryChange};
use std::time::Duration;
use tokio::time::Instant;

/// Shorter than the timeout of a revert.
const ROLLBACK_TIMEOUT: Duration = Duration::from_secs(45);

pub(crate) async fn fetch(ctx: &StepContext, key: &ObjectKey) -> Result<Workload, Error> {
    ctx.cluster().fetch_workload(&key.namespace, &key.as_owner()).await
}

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
    finish(ctx, &temporary).await
}

/// Restarts the rollout of `workload`, as a temporary change.
pub(crate) async fn start(ctx: &StepContext, workload: &Workload) -> Result<TemporaryChange, Failure> {
    let (key, stamp) = (&workload.key, rfc3339(now()));
    let temporary = temporary::prepare(ctx, workload.restart_change(stamp.clone())).await?;

    let change = Change::Borrow(temporary.clone());
    ctx.retry("restarting the rollout", || async {
        let current = fetch(ctx, key).await?;
        if current.restarted_at.as_ref() == Some(&stamp) {
            return Ok(());
        }
        if current.restarted_at != workload.restarted_at || current.release != workload.release {
            return Err(overwritten(&format!("changed the pod template of {key}")).into());
        }
        let request = ctx.cluster().restart_rollout(&current, Some(&stamp), &change, ctx.permit());
        ctx.apply_change(&change, request).await
    })
    .await?;
    Ok(temporary)
}

/// Returns the restart of an earlier attempt if it is still in effect.
pub(super) async fn find_active(ctx: &StepContext) -> Result<Option<TemporaryChange>, Failure> {
    let change = ctx.checkpoint().pending_reverts.pop();
    let Some(TemporaryChange::Restarting { owner, ours, .. }) = &change else { return Ok(None) };
    let current = ctx.retry("reading the rollout status", || fetch(ctx, owner)).await?;
    let is_active = current.restarted_at.as_ref() == Some(ours);
    Ok(if is_active { change } else { None })
}

/// Waits for a restart, after which there is nothing to revert.
pub(super) async fn finish(ctx: &StepContext, change: &TemporaryChange) -> StepResult {
    let TemporaryChange::Restarting { owner, .. } = change else {
        bail!(Unexpected, "the change is not a restart")
    };
    ctx.emit_temporary_changes().await;
    let outcome = wait_for_rollout(ctx, owner).await?;
    if let Some(advice) = ownership::return_field(ctx, change).await {
        ctx.warn(advice).await;
    }
    ctx.mark_reverted(change).await?;
    Ok(outcome)
}

async fn wait_for_rollout(ctx: &StepContext, key: &ObjectKey) -> StepResult {
    let mut wait = Wait::new(ctx, WAIT_TIMEOUT);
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

/// Restores the template unless the rollout is complete. Fails if the Deployment is still between two
/// revisions afterward.
pub(super) async fn roll_back(ctx: &StepContext, change: &TemporaryChange) -> Result<RevertOutcome, Error> {
    let TemporaryChange::Restarting { owner, before, ours, trace } = change else {
        return Ok(RevertOutcome::Reverted(String::new()));
    };

    let has_one_revision = |it: &Workload| {
        it.rollout.observed >= it.rollout.generation && it.rollout.updated == it.rollout.replicas
    };
    let current = fetch(ctx, owner).await?;
    if current.restarted_at.as_ref() == Some(ours) {
        if current.has_replaced_pods() {
            return Ok(RevertOutcome::Reverted(format!("the rollout of {owner} is complete")));
        }
        // The old pods would not match the template again, and the release would have to start over.
        if !trace.release.is_empty() && trace.release != current.release {
            return Ok(RevertOutcome::Claimed(format!("{owner} has had a release since; not rolled back")));
        }

        let undo = Change::Return(change.clone());
        let request = ctx.cluster().restart_rollout(&current, before.as_deref(), &undo, ctx.permit());
        ctx.revert_change(&undo, request).await?;
    } else if current.restarted_at != *before {
        return Ok(RevertOutcome::Superseded(format!("{owner} was restarted externally; not rolled back")));
    } else if has_one_revision(&current) {
        return Ok(RevertOutcome::Unchanged(format!("{owner} has its original template")));
    }

    let deadline = Instant::now() + ROLLBACK_TIMEOUT;
    while !has_one_revision(&fetch(ctx, owner).await?) {
        if Instant::now() >= deadline {
            return Err(failure!(
                Refused,
                "the rollback of {owner} has not completed; it may need the cordoned node"
            )
            .into());
        }
        tokio::time::sleep(ctx.settings().timing.poll).await;
    }
    Ok(RevertOutcome::Reverted(format!("{owner} rolled back")))
}
