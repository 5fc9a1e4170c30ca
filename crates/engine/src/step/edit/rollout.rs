//! Restarts a Deployment's rollout as a temporary change, and rolls that back.

use super::temporary::{self, RevertOutcome, overwritten};
use crate::context::StepContext;
use pitstop_backend::Error;
use pitstop_backend::clock::{now, rfc3339};
use pitstop_domain::cluster::temporary_change::{EditTrace, ObjectKey};
use pitstop_domain::remedy::facts::Workload;
use pitstop_domain::{Change, Failure, TemporaryChange};
use std::time::Duration;
use tokio::time::Instant;

/// Shorter than the timeout of a revert.
const ROLLBACK_TIMEOUT: Duration = Duration::from_secs(45);

pub(crate) async fn fetch(ctx: &StepContext, key: &ObjectKey) -> Result<Workload, Error> {
    ctx.cluster().fetch_workload(&key.namespace, &key.as_owner()).await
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

/// Restores the template unless the rollout is complete. Fails if the Deployment is still between two
/// revisions afterward.
pub(super) async fn roll_back(
    ctx: &StepContext,
    change: &TemporaryChange,
    owner: &ObjectKey,
    before: Option<&str>,
    ours: &str,
    trace: &EditTrace,
) -> Result<RevertOutcome, Error> {
    let has_one_revision = |it: &Workload| {
        it.rollout.observed >= it.rollout.generation && it.rollout.updated == it.rollout.replicas
    };
    let current = fetch(ctx, owner).await?;
    if current.restarted_at.as_deref() == Some(ours) {
        if current.has_replaced_pods() {
            return Ok(RevertOutcome::Reverted(format!("the rollout of {owner} is complete")));
        }
        // The old pods would not match the template again, and the release would have to start over.
        if !trace.release.is_empty() && trace.release != current.release {
            return Ok(RevertOutcome::Claimed(format!("{owner} has had a release since; not rolled back")));
        }

        let undo = Change::Return(change.clone());
        let request = ctx.cluster().restart_rollout(&current, before, &undo, ctx.permit());
        ctx.revert_change(&undo, request).await?;
    } else if current.restarted_at.as_deref() != before {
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
