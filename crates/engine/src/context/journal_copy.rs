//! Makes the in-cluster copy of the journal mandatory, because a runner's own journal is lost with its pod.

use crate::context::StepContext;
use crate::setup::backoff::backoff_delay;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use pitstop_domain::{Change, Failure, FailureKind};
use tokio::time::Instant;

/// Completes once the cluster's copy has the journaled intent of `changes`.
///
/// Cleanup proceeds even if the write fails: it is safe to repeat, and an abort must remain possible.
pub(crate) fn store_intent<'a>(
    ctx: &'a StepContext,
    changes: &'a [Change],
) -> BoxFuture<'a, Result<(), Failure>> {
    async move {
        if ctx.step.kind.is_cleanup() {
            ctx.shared.sync_journal_copy(ctx.index, false).await;
            return Ok(());
        }
        if is_covered(ctx, changes) {
            return Ok(());
        }
        store_with_retry(ctx).await?;
        *ctx.shared.stored_step.lock() = Some(ctx.index);
        Ok(())
    }
    .boxed()
}

/// Returns whether the copy already has what a successor must know about `changes`.
fn is_covered(ctx: &StepContext, changes: &[Change]) -> bool {
    let is_step_stored = *ctx.shared.stored_step.lock() == Some(ctx.index);
    changes.iter().all(|change| match change {
        // A step makes many of these. A successor repeats the step and reads from the cluster what is left to
        // do.
        Change::Evict { .. } | Change::Mark(_) | Change::File(_) => is_step_stored,
        // Until a takeover has the lock, the copy belongs to the previous process.
        Change::TakeLock => ctx.checkpoint().locked.is_some(),
        _ => false,
    })
}

/// Writes the copy, waiting out an API outage as long as a control-plane node may take to return.
async fn store_with_retry(ctx: &StepContext) -> Result<(), Failure> {
    let shared = &ctx.shared;
    let timing = &ctx.settings().timing;
    let deadline = Instant::now() + timing.boot_timeout + timing.ready_timeout;
    let mut tries = 0;
    loop {
        let started = Instant::now();
        let Err(error) = shared.copier().store(shared.renewer().as_deref()).await else { return Ok(()) };
        if error.kind == FailureKind::Cancelled {
            shared.yield_run(format!("another process has resumed run {}", shared.run));
            return Err(error.into());
        }

        if !error.kind.is_transient() || ctx.cancel.is_cancelled() || started >= deadline {
            let message = "a Job makes no change until its journal is stored in the cluster";
            let hint = "check that the Job may write the ConfigMap pitstop next to the maintenance lock";
            return Err(Failure::new(error.kind, message).with_cause(error.to_string()).with_hint(hint));
        }

        let delay = backoff_delay(tries);
        tries += 1;
        ctx.set_status(format!("storing the journal in the cluster: {error}; retrying"));
        ctx.extend(started.elapsed() + delay);
        tokio::time::sleep(delay).await;
    }
}
