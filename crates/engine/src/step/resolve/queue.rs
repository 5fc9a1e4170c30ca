//! Delays a remedy that weakens a PDB until the pods of the one before it have recovered.

use super::planned_resolution;
use crate::context::StepContext;
use crate::setup::remedy_queue::Admission;
use futures::FutureExt as _;
use pitstop_domain::Failure;
use tokio::time::Instant;

/// The run keeps its place until its recovery step has ended.
pub(super) async fn wait_for_earlier_remedies(ctx: &StepContext) -> Result<(), Failure> {
    let resolution = planned_resolution(ctx)?;
    if !resolution.remedy.weakens_protection() {
        return Ok(());
    }

    let mut has_waited = false;
    loop {
        let admission = ctx.shared.remedy_ticket.lock().enter(&resolution.budget);
        match admission {
            Admission::Granted => break,
            Admission::Behind(other) => {
                ctx.set_status(format!("waiting for the remedy for {other}, and for its pods"));
            }
            Admission::Unrecovered(other) => {
                return Err(failure!(Denied, "the remedy for {other} stopped before its pods had recovered")
                    .with_hint(format!(
                        "retry once they are Ready, or if {} does not depend on them",
                        resolution.budget
                    )));
            }
        }

        // The other remedy outdates the health checks and the diagnosis.
        has_waited = true;
        *ctx.shared.health_passed.lock() = None;

        let round = Instant::now();
        if ctx.cancel.run_until_cancelled(ctx.sleep_poll_interval()).await.is_none() {
            bail!(Cancelled, "stopped while waiting");
        }
        ctx.extend(round.elapsed());
    }

    if has_waited {
        super::diagnose(ctx).boxed().await?;
    }
    Ok(())
}
