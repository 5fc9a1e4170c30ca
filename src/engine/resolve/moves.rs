//! Evicts or deletes individual pods for a remedy and waits for them to terminate. Pods are matched by UID.

use super::super::job::{Job, StepEnding};
use super::wait::healthy;
use super::{PATIENCE, chosen, pods};
use crate::backend::error::{Error, RefusalClass};
use crate::backend::kube::Eviction;
use crate::domain::change::Change;
use crate::domain::feed::Delta;
use crate::domain::remedy::{PodToMove, Resolution};
use crate::domain::report::{FailureKind, Report};
use crate::domain::run::Outcome;
use crate::domain::time::brief;
use futures::StreamExt;
use std::time::Duration;
use tokio::time::Instant;

/// How long to wait for a drain to acknowledge that a pod is skipped.
const HEEDED: Duration = Duration::from_secs(10);
/// Delay before retrying a refused eviction if the server sends no `Retry-After`.
const AGAIN: Duration = Duration::from_secs(1);

/// Evicts `target`, retrying transient refusals until the timeout expires.
///
/// Returns a log message once the eviction is accepted or the pod is gone.
pub(super) async fn evict(job: &Job, target: &PodToMove, limit: Duration) -> Result<String, Report> {
    let end = Instant::now() + limit;
    let cluster = &job.backends().cluster;
    let change = Change::Evict { node: Some(target.node.clone()), pod: target.pod.clone() };
    loop {
        let request = cluster.evict(&target.pod, &target.node, None, job.permit());
        let error = match job.change(&change, request).await {
            Ok(Eviction::Accepted) => return Ok(format!("{} was evicted", target.pod)),
            Ok(Eviction::Gone) => return Ok(format!("{} was gone already", target.pod)),
            Err(error) => error,
        };
        if !may_pass(&error) || Instant::now() >= end {
            return Err(error.into());
        }
        // An eviction by another client counts too, so that temporary changes are reverted sooner.
        if let Ok(found) = cluster.pod_as_is(&target.pod).await
            && found.is_none_or(|(row, _)| row.deleting.is_some())
        {
            return Ok(format!("{} was evicted by somebody else", target.pod));
        }
        let pause = error.retry_after.unwrap_or(AGAIN).min(end.saturating_duration_since(Instant::now()));
        job.say(format!("{}: {error}; again in {}", target.pod, brief(pause)));
        tokio::select! {
            () = job.cancel.cancelled() => {
                return Err(Report::new(FailureKind::Cancelled, "stopped before the eviction"));
            }
            () = tokio::time::sleep(pause) => {}
        }
    }
}

/// Returns whether a failed eviction may succeed on a later attempt.
fn may_pass(error: &Error) -> bool {
    match &error.refusal {
        Some(
            RefusalClass::BudgetFull { .. }
            | RefusalClass::BudgetStale { .. }
            | RefusalClass::Throttled
            | RefusalClass::Conflict
            | RefusalClass::WebhookSilent(_),
        ) => true,
        // Errors that are not specific to evictions, such as an API server or etcd outage, follow the usual retry
        // rules.
        Some(RefusalClass::Other) | None => error.kind.is_passing(),
        Some(_) => false,
    }
}

/// Watches `target` until it is deleted. On timeout, the failure explains what is delaying it.
pub(super) async fn gone(job: &Job, target: &PodToMove, limit: Duration) -> Result<(), Report> {
    let cluster = &job.backends().cluster;
    let mut feed = cluster.watch_node_pods(&target.node);
    let end = Instant::now() + limit;
    let mut held = String::new();
    loop {
        let change = tokio::select! {
            biased;
            () = job.cancel.cancelled() => {
                return Err(Report::new(FailureKind::Cancelled, "stopped while the pod was going"));
            }
            change = feed.next() => change,
            () = tokio::time::sleep_until(end) => {
                let what = format!("{} was still there after {}", target.pod, brief(limit));
                return Err(Report::new(FailureKind::Timeout, what).because(held));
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
            held = if row.finalizers.is_empty() {
                "its containers have not stopped yet".to_owned()
            } else {
                format!("held by finalizer {}", row.finalizers.join(", "))
            };
            job.say(format!("{} is going: {held}", target.pod));
        }
    }
}

/// Deletes the target pods that are not Ready, each with its observed resource version as a precondition.
pub(super) async fn delete_unready(job: &Job) -> StepEnding {
    let mut done = Vec::new();
    for target in &chosen(job)?.targets {
        done.push(delete_as_seen(job, target).await?);
    }
    Ok(Outcome::Done(if done.is_empty() { pods(0) } else { done.join("; ") }))
}

fn deletion(target: &PodToMove, why: &str) -> Change {
    Change::Delete { node: Some(target.node.clone()), pod: target.pod.clone(), why: why.to_owned() }
}

/// Deletes `target` and waits for it to terminate. Fails if the pod has become Ready.
async fn delete_as_seen(job: &Job, target: &PodToMove) -> Result<String, Report> {
    let cluster = &job.backends().cluster;
    let change = deletion(target, ", which is not Ready");
    let what = "deleting the pod that is not Ready";
    let words = job
        .patiently(what, || async {
            // Re-read before each attempt because the status of a crashing pod changes constantly.
            let Some((row, version)) = cluster.pod_as_is(&target.pod).await? else {
                return Ok(format!("{} was gone already", target.pod));
            };
            if row.ready {
                return Err(Error::from(
                    Report::new(
                        FailureKind::Refused,
                        format!("{} is Ready now, so it was not deleted", target.pod),
                    )
                    .hint(format!(
                        "{} tells how it is now",
                        crate::cmd!("pitstop plan resolve {}", chosen(job)?.budget)
                    )),
                ));
            }
            if row.deleting.is_none() {
                let request = cluster.delete_pod_as_seen(&target.pod, &version, &target.node, job.permit());
                job.change(&change, request).await?;
            }
            Ok(format!("{} was deleted, not Ready", target.pod))
        })
        .await?;
    gone(job, target, PATIENCE).await?;
    Ok(words)
}

/// Deletes the first target pod, bypassing its PDB, and waits for it to terminate.
pub(super) async fn delete_healthy(job: &Job) -> StepEnding {
    let chosen = chosen(job)?;
    let target = chosen
        .targets
        .first()
        .ok_or_else(|| Report::new(FailureKind::Denied, "no pod was named that is to be deleted"))?;
    let cluster = &job.backends().cluster;
    let change = deletion(target, " past its budget");
    let began = Instant::now();
    let answer = job
        .patiently("deleting the pod", || async {
            // Another replica may have failed since the confirmation or the previous attempt.
            match cluster.pod_as_is(&target.pod).await? {
                None => return Ok(Eviction::Gone),
                Some((row, _)) if row.deleting.is_some() => return Ok(Eviction::Accepted),
                Some(_) => {}
            }
            let before = cluster.budget(&chosen.budget).await?.row;
            as_confirmed(chosen, healthy(job, &before).await?)?;
            job.note(format!(
                "{} has {} healthy and needs {} right before the deletion",
                chosen.budget,
                healthy(job, &before).await?,
                before.desired
            ))
            .await;
            let request = cluster.delete_pod(&target.pod, &target.node, None, job.permit());
            job.change(&change, request).await
        })
        .await?;
    gone(job, target, PATIENCE).await?;
    Ok(Outcome::Done(match answer {
        Eviction::Accepted => {
            format!("{} was deleted and is gone after {}", target.pod, brief(began.elapsed()))
        }
        Eviction::Gone => format!("{} was gone already", target.pod),
    }))
}

/// Fails if the PDB has fewer healthy pods than it had when the user confirmed bypassing it.
pub(super) fn as_confirmed(chosen: &Resolution, now: i32) -> Result<(), Report> {
    match chosen.healthy {
        Some(confirmed) if now < confirmed => Err(Report::new(
            FailureKind::Refused,
            format!(
                "{} has {now} healthy, and had {confirmed} when the deletion was confirmed, so nothing was deleted",
                chosen.budget
            ),
        )
        .hint(format!("{} tells how it is now", crate::cmd!("pitstop plan resolve {}", chosen.budget)))),
        _ => Ok(()),
    }
}

/// Makes the drains in this process skip the target pods. Fails if no drain is waiting for any of them.
pub(super) async fn skip_pod(job: &Job) -> StepEnding {
    let mut stay = Vec::new();
    for target in &chosen(job)?.targets {
        if job.backends().reserved.excuse(&target.pod, HEEDED).await {
            stay.push(format!("{} stays on {}", target.pod, target.node));
        }
    }
    if stay.is_empty() {
        return Err(Report::new(FailureKind::Denied, "no drain waits for this pod now")
            .hint("retry while a drain waits for it"));
    }
    Ok(Outcome::Done(format!("{}; the drain goes on without", stay.join(", "))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_that_is_away_ends_no_remedy() {
        let told = |kind, refusal| Error { refusal, ..Error::new(kind, "evict", "shop/a", "no") };
        for kind in [FailureKind::Timeout, FailureKind::Unreachable] {
            assert!(may_pass(&told(kind, Some(RefusalClass::Other))), "{kind:?}");
            assert!(may_pass(&told(kind, None)), "{kind:?}");
        }
        assert!(!may_pass(&told(FailureKind::Unexpected, Some(RefusalClass::Other))));
        assert!(!may_pass(&told(FailureKind::Refused, Some(RefusalClass::TwoBudgets))));
    }
}
