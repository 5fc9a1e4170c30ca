//! Waits for a PDB to allow a disruption, and for its pods to recover after a remedy.

use super::{WAIT_TIMEOUT, fetch_facts, planned_resolution};
use crate::context::{StepContext, StepResult};
use futures::StreamExt;
use parking_lot::Mutex;
use pitstop_domain::remedy::analyze;
use pitstop_domain::{
    Amount, BudgetConstraint, BudgetKey, BudgetRow, Delta, Failure, FailureKind, Outcome, PodRow, Progress,
    Remedy, Resolution, Waiting, cmd,
};
use std::time::Duration;
use tokio::time::Instant;

/// Polling interval for state that the PDB watch does not cover, such as owners and pod status reasons.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// How long the pods have to become Ready again before a warning is reported.
const RECOVERY_TIMEOUT: Duration = Duration::from_mins(5);

/// How long a PDB may match no pods before it is assumed that no replacement will be created.
const NO_PODS_TIMEOUT: Duration = Duration::from_mins(1);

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
                let timeout = pitstop_domain::time::format_duration(timeout);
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

/// Waits for the PDB's pods to become healthy after a remedy. Returns a warning if they do not.
pub(super) async fn wait_for_recovery(ctx: &StepContext) -> StepResult {
    let resolution = planned_resolution(ctx)?;
    let key = &resolution.budget;
    if matches!(fetch_facts(ctx).await, Ok(facts) if facts.is_unprotected()) {
        return wait_for_unprotected_app(ctx).await;
    }
    let empty_since = Mutex::new(None);
    let evaluate = |row: &BudgetRow| {
        // The PDB status will not be updated, so count the pods directly.
        if row.sync_failed.is_some() {
            return BudgetCheck::Satisfied;
        }
        let mut since = empty_since.lock();
        if row.is_current() && row.expected == 0 {
            since.get_or_insert_with(Instant::now);
            let message = format!("{key} covers no pods; no replacement has been created yet");
            return BudgetCheck::Pending(message);
        }
        *since = None;
        if row.is_current() && row.disrupted.is_empty() && row.healthy >= needed(resolution, row) {
            return BudgetCheck::Satisfied;
        }
        BudgetCheck::Pending(format!("{} of {} pods of {key} are Ready", row.healthy, row.expected))
    };
    let deadline = Instant::now() + RECOVERY_TIMEOUT;
    loop {
        let remaining = deadline.saturating_duration_since(Instant::now());
        let ensure_pods_exist = || async {
            let since = *empty_since.lock();
            if since.is_none_or(|since| since.elapsed() < NO_PODS_TIMEOUT) {
                return Ok(());
            }
            Err(failure!(NotFound, "{key} no longer covers any pods; no replacement was created"))
        };
        let row = match watch_budget_until(ctx, key, remaining, &evaluate, ensure_pods_exist).await {
            Ok(row) => row,
            Err(failure) if matches!(failure.kind, FailureKind::Timeout | FailureKind::NotFound) => {
                return Ok(Outcome::Warned(failure.causes.first().cloned().unwrap_or(failure.message)));
            }
            Err(failure) => return Err(failure),
        };
        // The PDB status may not reflect the remedy yet.
        let (ready, total) = count_ready_pods(ctx, &row).await?;
        let (required, expected) = if row.has_valid_status() {
            (needed(resolution, &row), row.expected)
        } else {
            (healthy_before(resolution).unwrap_or(total), total)
        };
        let message = format!("{ready} of {expected} pods of {key} are Ready");
        if ready >= required {
            let (desired, demand) = (count_desired(ctx).await.unwrap_or(0).max(ready), row.demand);
            return Ok(Outcome::Done(format!(
                "{ready} of {desired} pods of {key} are Ready; the PDB specifies {demand}"
            )));
        }
        if Instant::now() >= deadline {
            return Ok(Outcome::Warned(message));
        }
        ctx.set_status(message);
        ctx.sleep_poll_interval().await;
    }
}

/// Returns the replicas of the PDB's workloads. The PDB's own count lags behind them and includes terminating pods.
async fn count_desired(ctx: &StepContext) -> Option<i32> {
    let facts = fetch_facts(ctx).await.ok()?;
    let existing = facts.pods.iter().filter(|pod| pod.row.is_active()).count();
    let replicas = facts
        .workloads
        .ok()
        .and_then(|all| all.iter().map(|workload| workload.replicas).sum::<Option<i32>>());
    replicas.or(i32::try_from(existing).ok())
}

/// How many pods were healthy when the remedy was chosen. The pods of a dead node were not, but must become so.
fn healthy_before(resolution: &Resolution) -> Option<i32> {
    resolution.healthy.filter(|_| resolution.remedy != Remedy::OutOfService)
}

/// How many pods must be healthy for the application to count as recovered.
fn needed(resolution: &Resolution, row: &BudgetRow) -> i32 {
    match (healthy_before(resolution), row.demand) {
        // With an integer minAvailable, `expected` counts existing pods, so it drops when a replacement is missing.
        (Some(before), BudgetConstraint::MinAvailable(Amount::Pods(_))) => before,
        (Some(before), _) => before.min(row.expected),
        (None, _) => row.expected.max(row.desired),
    }
}

/// Waits for an application without a PDB to have its desired number of Ready pods.
async fn wait_for_unprotected_app(ctx: &StepContext) -> StepResult {
    let (key, deadline) = (&planned_resolution(ctx)?.budget, Instant::now() + RECOVERY_TIMEOUT);
    loop {
        let pods = fetch_facts(ctx).await.map(|facts| facts.pods).unwrap_or_default();
        let ready = pods.iter().filter(|pod| pod.row.ready).count();
        let sizes = ctx.cluster().list_app_sizes(Some(&key.namespace)).await.unwrap_or_default();
        let size = sizes.iter().find(|size| size.app.name == key.name);
        let desired = size.map_or(pods.len().max(1), |size| size.desired);
        let message = format!("{ready} of {desired} pods of {key} are Ready");
        if ready >= desired {
            return Ok(Outcome::Done(message));
        }
        if Instant::now() >= deadline {
            return Ok(Outcome::Warned(message));
        }
        ctx.set_status(message);
        ctx.sleep_poll_interval().await;
    }
}

/// Returns the number of healthy pods from the PDB status, or from the pods if the status is unusable.
pub(super) async fn count_healthy(ctx: &StepContext, budget: &BudgetRow) -> Result<i32, Failure> {
    if budget.has_valid_status() { Ok(budget.healthy) } else { Ok(count_ready_pods(ctx, budget).await?.0) }
}

/// Lists the PDB's pods and returns how many are Ready and how many have not finished.
async fn count_ready_pods(ctx: &StepContext, budget: &BudgetRow) -> Result<(i32, i32), Failure> {
    let cluster = ctx.cluster();
    let pods = ctx.retry("listing pods", || cluster.list_pods_in_namespace(&budget.key.namespace)).await?;
    let count = |predicate: &dyn Fn(&PodRow) -> bool| {
        i32::try_from(pods.iter().filter(|pod| predicate(pod)).count()).unwrap_or(i32::MAX)
    };
    Ok((count(&|pod| budget.counts_as_healthy(pod)), count(&|pod| budget.covers(pod) && !pod.is_finished())))
}
