//! Lowers the replica counts that a drain has raised, and rolls back the restarts that it has not completed.

use crate::context::StepContext;
use crate::step::edit::temporary::revert;
use futures::FutureExt;
use pitstop_domain::run::progress::note::NoteTopic;
use pitstop_domain::{Failure, TemporaryChange};
use std::time::Duration;

/// How long an unavailable API server may delay the restoring of one count.
const RESTORE_TIMEOUT: Duration = Duration::from_mins(1);
/// How often to look whether the controller has removed the extra pod.
const SETTLE_READS: u32 = 40;
const SETTLE_INTERVAL: Duration = Duration::from_millis(250);

/// Restores every count that the run has raised. A failure does not keep it from trying the others.
pub(crate) async fn restore_counts(ctx: &StepContext) -> Result<(), Failure> {
    let changes = ctx.checkpoint().edits.pending_reverts;
    let mut restores = Vec::new();
    for change in changes.iter().filter(|change| change.starts_successors()) {
        restores.push(restore(ctx, change).boxed());
    }
    futures::future::join_all(restores).await.into_iter().try_for_each(|result| result.map(drop))
}

/// Restores one count, unless someone else has changed it, and describes the result.
pub(super) async fn restore(ctx: &StepContext, change: &TemporaryChange) -> Result<String, Failure> {
    let timeout = || failure!(Timeout, "no response within 1m");
    let reverted =
        tokio::time::timeout(RESTORE_TIMEOUT, revert(ctx, change)).await.unwrap_or_else(|_| Err(timeout()));
    let message = reverted.map_err(|cause| {
        Failure::new(cause.kind, format!("{}: not reverted yet", change.describe()))
            .with_cause(cause.message)
            .with_causes(cause.causes)
            .with_hint(change.revert_command())
    })?;
    if ctx.cancel.is_cancelled() {
        // No summary follows, so the last line about the workload would still say that it is scaled up.
        ctx.shared.events.note_about(ctx.index, NoteTopic::Surge, message.clone()).await;
    } else {
        ctx.note(message.clone()).await;
    }

    // Until the controller has acted, the next drain would count on a pod that is about to be deleted.
    let TemporaryChange::OwnerScaled { owner, .. } = change else { return Ok(message) };
    for _ in 0..SETTLE_READS {
        let workload = ctx.cluster().fetch_workload(&owner.namespace, &owner.as_owner()).await;
        if ctx.cancel.is_cancelled() || !workload.is_ok_and(|workload| workload.is_rolling_out()) {
            break;
        }
        tokio::time::sleep(SETTLE_INTERVAL).await;
    }
    Ok(message)
}
