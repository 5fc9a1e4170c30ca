//! Evicts or deletes individual pods for a remedy and waits for them to terminate. Pods are matched by UID.

use super::wait::count_healthy;
use super::{EVICTION_TIMEOUT, WAIT_TIMEOUT, planned_resolution};
use crate::context::{StepContext, StepResult};
use futures::StreamExt;
use pitstop_backend::Error;
use pitstop_backend::error::RefusalClass;
use pitstop_backend::kube::Eviction;
use pitstop_domain::base::text::pluralize;
use pitstop_domain::base::time::format_duration;
use pitstop_domain::remedy::PodToMove;
use pitstop_domain::{Change, Delta, Failure, FailureKind, Outcome, Resolution, cmd};
use std::time::Duration;
use tokio::time::Instant;

/// How long to wait for a drain to acknowledge that a pod is skipped.
const SKIP_ACK_TIMEOUT: Duration = Duration::from_secs(10);
/// Delay before retrying a refused eviction if the server sends no `Retry-After`.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Evicts `target`, retrying transient refusals for up to `EVICTION_TIMEOUT`.
///
/// Returns a log message once the eviction is accepted or the pod is gone.
pub(super) async fn evict(ctx: &StepContext, target: &PodToMove) -> Result<String, Failure> {
    let deadline = Instant::now() + EVICTION_TIMEOUT;
    let cluster = ctx.cluster();
    let change = Change::Evict { node: Some(target.node.clone()), pod: target.pod.clone() };
    loop {
        let attempt = async {
            ensure_data_survives(ctx, target).await?;
            ctx.apply_change(&change, cluster.evict(&target.pod, &target.node, None, ctx.permit())).await
        };
        let error = match attempt.await {
            Ok(Eviction::Accepted) => return Ok(format!("{} was evicted", target.pod)),
            Ok(Eviction::Gone) => return Ok(format!("{} was already deleted", target.pod)),
            Err(error) => error,
        };
        if !is_retryable(&error) || Instant::now() >= deadline {
            return Err(error.into());
        }
        // An eviction by another client counts too, so that temporary changes are reverted sooner.
        if let Ok(found) = cluster.fetch_pod_by_uid(&target.pod).await
            && found.is_none_or(|(row, _)| row.deleting.is_some())
        {
            return Ok(format!("{} was evicted by another user or tool", target.pod));
        }
        let delay =
            error.retry_after.unwrap_or(RETRY_DELAY).min(deadline.saturating_duration_since(Instant::now()));
        ctx.set_status(format!("{}: {error}; retrying in {}", target.pod, format_duration(delay)));
        if ctx.cancel.run_until_cancelled(tokio::time::sleep(delay)).await.is_none() {
            bail!(Cancelled, "stopped before the eviction");
        }
    }
}

/// Fails if evicting `target` would destroy the data of a claim that is being deleted.
async fn ensure_data_survives(ctx: &StepContext, target: &PodToMove) -> Result<(), Error> {
    let found = ctx.cluster().fetch_pod_by_uid(&target.pod).await?;
    let Some((row, _)) = found.filter(|(row, _)| row.is_active()) else { return Ok(()) };
    match Box::pin(ctx.cluster().find_data_loss(&row)).await? {
        Some(why) => Err(Error::new(FailureKind::Denied, "evict", &target.pod, why)),
        None => Ok(()),
    }
}

/// Returns whether a failed eviction may succeed on a later attempt.
fn is_retryable(error: &Error) -> bool {
    match &error.refusal {
        Some(
            RefusalClass::BudgetExhausted { .. }
            | RefusalClass::BudgetStale { .. }
            | RefusalClass::Throttled
            | RefusalClass::Conflict
            | RefusalClass::WebhookUnavailable(_),
        ) => true,
        // Errors that are not specific to evictions, such as an API server or etcd outage, follow the usual retry
        // rules.
        Some(RefusalClass::Other) | None => error.kind.is_transient(),
        Some(_) => false,
    }
}

/// Watches `target` until it is deleted. On timeout, the failure explains what is delaying it.
pub(super) async fn wait_for_deletion(ctx: &StepContext, target: &PodToMove) -> Result<(), Failure> {
    let mut watch = ctx.cluster().watch_node_pods(&target.node);
    let deadline = Instant::now() + WAIT_TIMEOUT;
    let mut delay_reason = String::new();
    loop {
        let change = tokio::select! {
            biased;
            () = ctx.cancel.cancelled() => {
                bail!(Cancelled, "stopped while the pod was terminating");
            }
            change = watch.next() => change,
            () = tokio::time::sleep_until(deadline) => {
                let (pod, timeout) = (&target.pod, format_duration(WAIT_TIMEOUT));
                return Err(failure!(Timeout, "{pod} still exists after {timeout}").with_cause(delay_reason));
            }
        };
        let row = match change {
            Some(Ok(Delta::Reset(rows))) => match rows.into_iter().find(|row| row.key == target.pod) {
                None => return Ok(()),
                row => row,
            },
            Some(Ok(Delta::Remove(row))) if row.key == target.pod => return Ok(()),
            Some(Ok(Delta::Upsert(row))) if row.key == target.pod => Some(row),
            Some(Err(error)) if matches!(error.kind, FailureKind::Forbidden | FailureKind::Unauthorized) => {
                return Err(error.into());
            }
            _ => None,
        };
        if let Some(row) = row {
            delay_reason = if row.finalizers.is_empty() {
                "its containers have not stopped yet".to_owned()
            } else {
                format!("blocked by finalizer {}", row.finalizers.join(", "))
            };
            ctx.set_status(format!("{} is terminating: {delay_reason}", target.pod));
        }
    }
}

/// Deletes the target pods that are not Ready, each with its observed resource version as a precondition.
pub(super) async fn delete_unready(ctx: &StepContext) -> StepResult {
    let mut messages = Vec::new();
    for target in &planned_resolution(ctx)?.targets {
        messages.push(delete_if_unready(ctx, target).await?);
    }
    Ok(Outcome::Done(if messages.is_empty() { pluralize(0, "pod") } else { messages.join("; ") }))
}

fn delete_change(target: &PodToMove, reason: &str) -> Change {
    Change::Delete { node: Some(target.node.clone()), pod: target.pod.clone(), why: reason.to_owned() }
}

/// Deletes `target` and waits for it to terminate. Fails if the pod has become Ready.
async fn delete_if_unready(ctx: &StepContext, target: &PodToMove) -> Result<String, Failure> {
    let cluster = ctx.cluster();
    let change = delete_change(target, ", which is not Ready");
    let operation = "deleting the unready pod";
    let message = ctx
        .retry(operation, || async {
            // Re-read before each attempt because the status of a crashing pod changes constantly.
            let Some((row, version)) = cluster.fetch_pod_by_uid(&target.pod).await? else {
                return Ok(format!("{} was already deleted", target.pod));
            };
            if row.ready {
                let failure = failure!(Refused, "{} is now Ready and was not deleted", target.pod);
                return Err(failure.with_hint(status_hint(planned_resolution(ctx)?)).into());
            }
            if row.deleting.is_none() {
                let request =
                    cluster.delete_pod_if_unchanged(&target.pod, &version, &target.node, ctx.permit());
                ctx.apply_change(&change, request).await?;
            }
            Ok(format!("{} was not Ready and was deleted", target.pod))
        })
        .await?;
    wait_for_deletion(ctx, target).await?;
    Ok(message)
}

/// Deletes the first target pod, bypassing its PDB, and waits for it to terminate.
pub(super) async fn delete_healthy(ctx: &StepContext) -> StepResult {
    let resolution = planned_resolution(ctx)?;
    let target =
        resolution.targets.first().ok_or_else(|| failure!(Denied, "no pod specified for deletion"))?;
    let cluster = ctx.cluster();
    let change = delete_change(target, ", bypassing its PDB");
    let started = Instant::now();
    let eviction = ctx
        .retry("deleting the pod", || async {
            // Another replica may have failed since the confirmation or the previous attempt.
            match cluster.fetch_pod_by_uid(&target.pod).await? {
                None => return Ok(Eviction::Gone),
                Some((row, _)) if row.deleting.is_some() => return Ok(Eviction::Accepted),
                Some(_) => {}
            }
            let budget = cluster.fetch_budget(&resolution.budget).await?.row;
            ensure_health_unchanged(resolution, count_healthy(ctx, &budget).await?)?;
            let (key, healthy, desired) =
                (&resolution.budget, count_healthy(ctx, &budget).await?, budget.desired);
            let message =
                format!("PDB {key} has {healthy} healthy and requires {desired} just before the deletion");
            ctx.note(message).await;
            let request = cluster.delete_pod(&target.pod, &target.node, None, ctx.permit());
            ctx.apply_change(&change, request).await
        })
        .await?;
    wait_for_deletion(ctx, target).await?;
    Ok(Outcome::Done(match eviction {
        Eviction::Accepted => {
            format!("{} was deleted and terminated after {}", target.pod, format_duration(started.elapsed()))
        }
        Eviction::Gone => format!("{} was already deleted", target.pod),
    }))
}

/// Fails if the PDB has fewer healthy pods than it had when the user confirmed bypassing it.
pub(super) fn ensure_health_unchanged(resolution: &Resolution, healthy_now: i32) -> Result<(), Failure> {
    let Some(confirmed) = resolution.healthy.filter(|confirmed| healthy_now < *confirmed) else {
        return Ok(());
    };
    let change = format!("PDB {} now has {healthy_now} healthy, down from {confirmed}", resolution.budget);
    let failure = failure!(Refused, "{change} when the deletion was confirmed; nothing was deleted");
    Err(failure.with_hint(status_hint(resolution)))
}

fn status_hint(resolution: &Resolution) -> String {
    format!("to see the current status, run {}", cmd!("pitstop plan resolve {}", resolution.budget))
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retries_eviction_during_api_outage() {
        let make_error = |kind, refusal| Error { refusal, ..Error::new(kind, "evict", "shop/a", "no") };
        for kind in [FailureKind::Timeout, FailureKind::Unreachable] {
            assert!(is_retryable(&make_error(kind, Some(RefusalClass::Other))), "{kind:?}");
            assert!(is_retryable(&make_error(kind, None)), "{kind:?}");
        }
        assert!(!is_retryable(&make_error(FailureKind::Unexpected, Some(RefusalClass::Other))));
        assert!(!is_retryable(&make_error(FailureKind::Refused, Some(RefusalClass::MultipleBudgets))));
    }
}
