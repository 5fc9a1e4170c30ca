//! Waits for a PDB to allow a disruption.

use super::{WAIT_TIMEOUT, fetch_facts, planned_resolution};
use crate::context::{StepContext, StepResult};
use futures::StreamExt;
use pitstop_domain::remedy::analyze;
use pitstop_domain::{BudgetKey, BudgetRow, Delta, Failure, FailureKind, Outcome, Progress, Waiting, cmd};
use std::time::Duration;
use tokio::time::Instant;

/// Polling interval for state that the PDB watch does not cover, such as owners and pod status reasons.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// The result of evaluating a wait condition against a PDB.
pub(super) enum BudgetCheck {
    Satisfied,
    /// The condition does not hold yet. Carries the progress message.
    Pending(String),
}

/// Watches a PDB until `evaluate` is satisfied.
///
/// Also calls `check` periodically and stops if it fails. Fails on timeout, on cancellation or if the PDB is deleted.
pub(super) async fn watch_budget_until<Fut: Future<Output = Result<(), Failure>>>(
    ctx: &StepContext,
    key: &BudgetKey,
    timeout: Duration,
    evaluate: impl Fn(&BudgetRow) -> BudgetCheck,
    mut check: impl FnMut() -> Fut,
) -> Result<BudgetRow, Failure> {
    // Start a new watch because an earlier listing may predate the last change.
    let mut watch = ctx.cluster().watch_budgets_uncached();
    let deadline = Instant::now() + timeout;
    let mut last_message = String::new();
    let mut next_poll = Instant::now() + POLL_INTERVAL;
    loop {
        let row = tokio::select! {
            biased;
            () = ctx.cancel.cancelled() => {
                bail!(Cancelled, "stopped while waiting");
            }
            change = watch.next() => match change {
                Some(Ok(Delta::Reset(rows))) => Some(rows.into_iter().find(|row| row.key == *key)),
                Some(Ok(Delta::Upsert(row))) if row.key == *key => Some(Some(row)),
                Some(Ok(Delta::Remove(row))) if row.key == *key => Some(None),
                Some(Err(error)) if matches!(error.kind, FailureKind::Forbidden | FailureKind::Unauthorized) => {
                    return Err(error.into());
                }
                _ => None,
            },
            () = tokio::time::sleep_until(next_poll) => {
                next_poll = Instant::now() + POLL_INTERVAL;
                check().await?;
                None
            }
            () = tokio::time::sleep_until(deadline) => {
                let timeout = pitstop_domain::base::time::format_duration(timeout);
                let failure = failure!(Timeout, "PDB {key} did not allow a disruption within {timeout}");
                return Err(failure.with_cause(last_message));
            }
        };
        let Some(row) = row else { continue };
        let row = row.ok_or_else(|| failure!(NotFound, "PDB {key} was deleted"))?;
        let BudgetCheck::Pending(message) = evaluate(&row) else { return Ok(row) };
        if message != last_message {
            ctx.set_status(message.clone());
        }
        last_message = message;
    }
}

/// Checks whether the PDB allows at least one disruption.
pub(super) fn check_disruption_allowed(row: &BudgetRow) -> BudgetCheck {
    if row.allows_disruption() {
        return BudgetCheck::Satisfied;
    }
    BudgetCheck::Pending(format!("PDB {} requires {} healthy and has {}", row.key, row.desired, row.healthy))
}

/// Runs the wait remedy, which ends once the PDB allows a disruption.
pub(super) async fn wait_for_disruption(ctx: &StepContext) -> StepResult {
    let key = &planned_resolution(ctx)?.budget;
    // Time out before the driver does, whose failure message would lack the details.
    let timeout = WAIT_TIMEOUT.saturating_sub(Duration::from_secs(10));
    let row =
        watch_budget_until(ctx, key, timeout, check_disruption_allowed, || ensure_waiting_helps(ctx)).await?;
    Ok(Outcome::Done(format!("{key} is unblocked (allowed disruptions: {})", row.allowed)))
}

/// Repeats the diagnosis and reports it as progress. Fails if waiting can no longer unblock the PDB.
async fn ensure_waiting_helps(ctx: &StepContext) -> Result<(), Failure> {
    let facts = fetch_facts(ctx).await?;
    let analysis = analyze(&facts);
    let items: Vec<String> =
        analysis.findings.iter().flat_map(|finding| finding.evidence.iter().cloned()).collect();
    ctx.progress(Progress { text: analysis.summary.clone(), items, ..Progress::default() });
    let permanent = analysis.findings.iter().find(|finding| finding.waiting == Waiting::Never);
    let Some(finding) = permanent.filter(|_| analysis.is_blocked) else { return Ok(()) };
    let failure = failure!(Denied, "waiting will not unblock the PDB: {}", finding.summary());
    Err(failure.with_hint(cmd!("pitstop plan resolve {}", analysis.budget)))
}

/// Returns the number of healthy pods from the PDB status, or from the pods if the status is unusable.
pub(super) async fn count_healthy(ctx: &StepContext, budget: &BudgetRow) -> Result<i32, Failure> {
    if budget.has_valid_status() {
        return Ok(budget.healthy);
    }
    let pods =
        ctx.retry("listing pods", || ctx.cluster().list_pods_in_namespace(&budget.key.namespace)).await?;
    Ok(i32::try_from(pods.iter().filter(|pod| budget.counts_as_healthy(pod)).count()).unwrap_or(i32::MAX))
}
