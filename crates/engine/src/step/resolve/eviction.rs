//! Hands the pods of a remedy to a drain, which removes or skips them.

use super::wait::{PodState, RemedyWait};
use super::{WAIT_TIMEOUT, planned_resolution};
use crate::context::{StepContext, StepResult};
use crate::step::drain::eviction::{self, Removal, Selection};
use pitstop_domain::remedy::PodToMove;
use pitstop_domain::{Failure, Outcome};
use std::time::Duration;
use tokio::time::Instant;

/// How long to wait for a drain to acknowledge that a pod is skipped.
const SKIP_ACK_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a refused request is retried.
const REMOVAL_TIMEOUT: Duration = Duration::from_mins(1);

/// Removes `target`, after waiting for up to `timeout` until its PDB allows that. Returns a log message as
/// soon as the pod is terminating, even if another client has evicted it, so that a temporary change is
/// reverted early.
pub(super) async fn remove(
    ctx: &StepContext,
    target: &PodToMove,
    removal: Removal,
    timeout: Duration,
) -> Result<String, Failure> {
    let mut wait = RemedyWait::new(ctx, timeout);
    let mut first_attempt = None;
    loop {
        let status = match PodState::read(ctx, target).await? {
            PodState::Gone | PodState::Terminating(_) => {
                return Ok(format!("{} is already terminating or gone", target.pod));
            }
            PodState::Blocked(status) if matches!(removal, Removal::Evict) => {
                first_attempt = None;
                status
            }
            PodState::Blocked(_) | PodState::Evictable => {
                let deadline = *first_attempt.get_or_insert_with(Instant::now) + REMOVAL_TIMEOUT;
                let selection = Selection { target: target.clone(), removal: removal.clone(), deadline };
                let reason = match eviction::remove(ctx, selection).await? {
                    Outcome::Done(message) | Outcome::Warned(message) => return Ok(message),
                    Outcome::Failed(failure) => return Err(failure),
                    Outcome::Aborted => bail!(Cancelled, "stopped before the eviction"),
                    Outcome::Skipped(reason) => reason,
                };

                if Instant::now() >= deadline {
                    return Err(failure!(Timeout, "could not remove {}", target.pod)
                        .with_cause(reason.message())
                        .with_hint("fix the cause and retry"));
                }
                reason.message().to_owned()
            }
        };
        wait.pause(status).await?;
    }
}

/// Removes the planned pods one at a time, and waits for each to terminate.
pub(super) async fn remove_all(ctx: &StepContext, removal: Removal) -> StepResult {
    let mut messages = Vec::new();
    for target in &planned_resolution(ctx)?.targets {
        messages.push(remove(ctx, target, removal.clone(), WAIT_TIMEOUT).await?);
        super::wait::until_gone(ctx, target).await?;
    }
    Ok(Outcome::Done(messages.join("; ")))
}

/// Makes the drains in this process skip the target pods. Fails if no drain is waiting for any of them.
pub(super) async fn skip_pod(ctx: &StepContext) -> StepResult {
    let mut skipped = Vec::new();
    for target in &planned_resolution(ctx)?.targets {
        if crate::step::resolve::remote::request_skip(ctx, &target.pod, SKIP_ACK_TIMEOUT).await? {
            skipped.push(format!("{} remains on {}", target.pod, target.node));
        }
    }
    if skipped.is_empty() {
        return Err(failure!(Denied, "no drain is waiting for this pod")
            .with_hint("retry while a drain is waiting for it"));
    }
    Ok(Outcome::Done(format!("{}; the drain continues", skipped.join(", "))))
}
