//! Remedies that add pods temporarily.
//!
//! A surge scales the owner up (or raises its autoscaler's minimum), evicts the targets and scales back down. A rollout
//! restart has the owner replace all of its pods instead.

use super::super::job::{Job, StepEnding};
use super::wait::{self, BudgetCheck};
use super::{ACCEPTS, PATIENCE, chosen, facts, moves};
use crate::backend::clock::{now, rfc3339};
use crate::domain::budget::BudgetRow;
use crate::domain::change::{Change, ObjectKey, TemporaryChange};
use crate::domain::remedy::facts::{Autoscaler, Workload};
use crate::domain::remedy::{BudgetFacts, Remedy, analyse};
use crate::domain::report::{FailureKind, Report};
use crate::domain::run::Outcome;
use tokio::time::Instant;

/// Returns the workload that owns the targets, or the PDB's only workload.
fn workload(facts: &BudgetFacts) -> Result<Workload, Report> {
    let workloads = facts.workloads.as_ref().map_err(|why| Report::new(FailureKind::Unexpected, why))?;
    let of_target = facts.targets().find_map(|pod| workloads.iter().find(|workload| workload.owns(&pod.row)));
    of_target
        .or_else(|| facts.only_workload())
        .cloned()
        .ok_or_else(|| Report::new(FailureKind::Denied, "the pods have no workload that could be scaled"))
}

/// Scales up, evicts the targets and waits until their replacements are Ready. The caller scales back down.
pub(super) async fn surge(job: &Job) -> StepEnding {
    let facts = facts(job).await?;
    let key = chosen(job)?.budget.clone();
    let targets = chosen(job)?.targets.clone();
    if facts.targets().next().is_none() {
        return Ok(Outcome::Done("the pods are gone already".to_owned()));
    }
    let workload = workload(&facts)?;
    let delta = analyse(&facts)
        .offer(Remedy::Surge)
        .and_then(|offer| offer.surge)
        .ok_or_else(|| Report::new(FailureKind::Denied, "more pods would not help any more"))?;
    let borrowed = match &workload.autoscaler {
        Ok(Some(autoscaler)) => raise(job, &workload, autoscaler, delta).await?,
        _ => scale_up(job, &workload, delta).await?,
    };
    for target in &targets {
        wait::until(job, &key, PATIENCE, wait::room, || still_ours(job, &borrowed)).await?;
        let words = moves::evict(job, target, ACCEPTS).await?;
        job.note(words).await;
        moves::gone(job, target, PATIENCE).await?;
    }
    let judge = |row: &BudgetRow| {
        if row.is_current() && row.healthy >= row.expected && row.disrupted.is_empty() {
            return BudgetCheck::Enough;
        }
        BudgetCheck::NotYet(format!(
            "{} of {} pods are Ready; scaling back when all are",
            row.healthy, row.expected
        ))
    };
    wait::until(job, &key, PATIENCE, judge, || still_ours(job, &borrowed)).await?;
    Ok(Outcome::Done(format!("{} moved, the new ones are Ready", super::pods(targets.len()))))
}

/// Adds `delta` replicas to the workload and journals this as a temporary change.
async fn scale_up(job: &Job, workload: &Workload, delta: i32) -> Result<TemporaryChange, Report> {
    let cluster = &job.backends().cluster;
    let owner = &workload.key;
    let was = job.patiently("reading the scale", || cluster.scale(owner)).await?;
    let change = TemporaryChange::OwnerScaled {
        owner: owner.clone(),
        before: was.replicas,
        ours: was.replicas + delta,
    };
    job.borrow(change.clone()).await?;
    let TemporaryChange::OwnerScaled { before, ours, .. } = &change else { return Ok(change) };
    let borrow = Change::Borrow(change.clone());
    job.patiently("scaling up", || async {
        let seen = cluster.scale(owner).await?;
        if seen.replicas == *ours {
            return Ok(());
        }
        if seen.replicas != *before || seen.uid != owner.uid {
            return Err(changed(owner, &seen.replicas.to_string()).into());
        }
        let request = cluster.set_scale(owner, &seen, *ours, &borrow, job.permit());
        job.change(&borrow, request).await.map(drop)
    })
    .await?;
    job.say(format!("{owner} is scaled from {before} to {ours}"));
    Ok(change)
}

/// Raises the autoscaler's minimum, since the autoscaler would undo a direct scale-up.
async fn raise(
    job: &Job,
    workload: &Workload,
    autoscaler: &Autoscaler,
    delta: i32,
) -> Result<TemporaryChange, Report> {
    let cluster = &job.backends().cluster;
    let key = &autoscaler.key;
    let replicas = job.patiently("reading the scale", || cluster.scale(&workload.key)).await?.replicas;
    let was = job.patiently("reading the autoscaler", || cluster.bound(key)).await?;
    let ours = replicas + delta;
    let change = TemporaryChange::HpaRaised { autoscaler: key.clone(), before: was.min, ours };
    job.borrow(change.clone()).await?;
    let borrow = Change::Borrow(change.clone());
    job.patiently("raising the autoscaler's minimum", || async {
        let seen = cluster.bound(key).await?;
        if seen.min == Some(ours) {
            return Ok(());
        }
        if seen.min != was.min || seen.uid != key.uid {
            return Err(changed(key, &seen.min.unwrap_or(1).to_string()).into());
        }
        let request = cluster.set_bound(key, &seen, Some(ours), &borrow, job.permit());
        job.change(&borrow, request).await.map(drop)
    })
    .await?;
    job.say(format!("{key} keeps at least {ours}"));
    Ok(change)
}

fn changed(key: &ObjectKey, to: &str) -> Report {
    Report::new(FailureKind::Refused, format!("somebody set {key} to {to} meanwhile"))
        .hint("an autoscaler or a GitOps tool keeps it: suspend that first, or choose another remedy")
}

/// Fails if another client has overwritten the surge. The remedy stops instead of reapplying it.
async fn still_ours(job: &Job, change: &TemporaryChange) -> Result<(), Report> {
    let cluster = &job.backends().cluster;
    match change {
        TemporaryChange::OwnerScaled { owner, ours, .. } => {
            let seen = job.patiently("reading the scale", || cluster.scale(owner)).await?;
            if seen.replicas == *ours { Ok(()) } else { Err(changed(owner, &seen.replicas.to_string())) }
        }
        TemporaryChange::HpaRaised { autoscaler, ours, .. } => {
            let seen = job.patiently("reading the autoscaler", || cluster.bound(autoscaler)).await?;
            let min = seen.min.unwrap_or(1);
            if min == *ours { Ok(()) } else { Err(changed(autoscaler, &min.to_string())) }
        }
        TemporaryChange::BudgetChanged { .. } | TemporaryChange::NodesMarked { .. } => Ok(()),
    }
}

/// Restarts the rollout and waits until it is complete and the target pods are gone.
pub(super) async fn restart(job: &Job) -> StepEnding {
    let first = facts(job).await?;
    if first.targets().next().is_none() && !chosen(job)?.targets.is_empty() {
        return Ok(Outcome::Done("the pods are gone already".to_owned()));
    }
    let workload = workload(&first)?;
    let key = workload.key.clone();
    // If an earlier attempt already started a rollout, wait for it instead of starting another.
    if is_complete(&workload) {
        let stamp = rfc3339(now());
        let cluster = &job.backends().cluster;
        let change = Change::Restart(key.clone());
        job.patiently("restarting the rollout", || async {
            let request = cluster.restart_rollout(&key, &stamp, &change, job.permit());
            job.change(&change, request).await
        })
        .await?;
    }
    rolled_out(job, &workload).await?;
    for target in &chosen(job)?.targets {
        moves::gone(job, target, PATIENCE).await?;
    }
    Ok(Outcome::Done(format!("{key} was rolled out again; its pods have left the node")))
}

/// Returns whether the rollout is complete in the sense of `kubectl rollout status`: the status reflects the current
/// spec, and all replicas are updated and available.
fn is_complete(workload: &Workload) -> bool {
    let (rollout, wanted) = (&workload.rollout, workload.replicas.unwrap_or(1));
    rollout.observed >= rollout.generation
        && rollout.updated == wanted
        && rollout.replicas == wanted
        && rollout.available == wanted
}

/// Polls until the rollout completes. Fails if it stops progressing or times out.
async fn rolled_out(job: &Job, before: &Workload) -> Result<(), Report> {
    let end = Instant::now() + PATIENCE;
    let owner = crate::domain::pod::Owner {
        api_version: before.key.api_version.clone().into(),
        kind: before.key.kind.clone().into(),
        name: before.key.name.clone().into(),
        uid: before.key.uid.clone().into(),
    };
    let cluster = &job.backends().cluster;
    loop {
        let seen =
            job.patiently("reading the rollout", || cluster.workload(&before.key.namespace, &owner)).await?;
        let rollout = &seen.rollout;
        let is_new = rollout.generation > before.rollout.generation || !is_complete(before);
        if is_new && is_complete(&seen) {
            return Ok(());
        }
        let words = format!(
            "{}: {} of {} updated, {} available",
            seen.key,
            rollout.updated,
            seen.replicas.unwrap_or(1),
            rollout.available
        );
        if let Some((false, reason)) = &rollout.progressing {
            return Err(Report::new(FailureKind::Refused, format!("{} is stuck: {reason}", seen.key))
                .because(words)
                .hint(crate::cmd!("kubectl -n {} rollout undo {}", seen.key.namespace, seen.word())));
        }
        if Instant::now() >= end {
            return Err(Report::new(FailureKind::Timeout, "the rollout did not end").because(words));
        }
        job.say(words);
        tokio::select! {
            () = job.cancel.cancelled() => {
                return Err(Report::new(FailureKind::Cancelled, "stopped while the rollout went on"));
            }
            () = tokio::time::sleep(job.backends().settings.timing.poll) => {}
        }
    }
}
