//! Acquires, releases and clears the maintenance lease.

use crate::backend::clock::now;
use crate::backend::error::Error;
use crate::backend::kube::{LeaseClaim, LeaseRefused};
use crate::domain::change::Change;
use crate::domain::ids::NodeName;
use crate::domain::lock::LeaseRow;
use crate::domain::plan::{SHORT, Step, StepKind};
use crate::domain::report::{FailureKind, Report};
use crate::domain::run::Outcome;
use crate::domain::time::brief;
use crate::engine::job::{Job, StepEnding};
use crate::engine::lock::{LeaseRenewer, refusal, taken, watch_duration, watch_idle};
use crate::engine::settings::Settings;
use std::sync::Arc;

/// Plans the step that acquires the maintenance lock.
pub(in crate::engine) fn plan(node: &NodeName, settings: &Settings) -> Step {
    let namespace = &settings.lease_namespace;
    Step {
        undo: Some("release the lock".to_owned()),
        ..Step::on(
            StepKind::Lock,
            node,
            format!("take the maintenance lock (Lease {namespace}/pitstop) as {}", settings.holder),
            crate::cmd!(
                "kubectl create -f -  # Lease {}/pitstop with holderIdentity {}",
                namespace,
                settings.holder
            ),
        )
    }
}

/// Plans the step that releases the maintenance lock.
pub(in crate::engine) fn plan_return(node: &NodeName, settings: &Settings) -> Step {
    Step::on(
        StepKind::Unlock,
        node,
        "give the maintenance lock back".to_owned(),
        crate::cmd!("kubectl -n {} delete lease pitstop", settings.lease_namespace),
    )
}

/// Plans the step that clears an abandoned lock. It does not depend on the node in the lease, which may no longer
/// exist.
pub(in crate::engine) fn plan_clear(node: Option<&NodeName>, settings: &Settings) -> Step {
    let namespace = &settings.lease_namespace;
    Step {
        node: node.cloned(),
        timeout: SHORT,
        ..Step::new(
            StepKind::Clear,
            format!(
                "clear the maintenance lock (Lease {namespace}/pitstop) if a run left it behind, or nobody renews it any more"
            ),
            crate::cmd!("kubectl -n {} delete lease pitstop", namespace),
        )
    }
}

/// Acquires the lock of a run that is being taken over, before anything is changed.
///
/// The previous process may only be suspended, and losing the lock is how it detects the takeover.
pub(in crate::engine) async fn take_of_run(job: &Job) -> Result<(), Report> {
    let settings = &job.backends().settings;
    let read = || job.backends().cluster.lease_read(&settings.lease_namespace);
    let row = job.patiently("reading the maintenance lock", read).await?;
    if row.is_some_and(|row| row.run.as_ref() == Some(&job.shared.run)) {
        // Dispatch by kind of run, because a defragmentation cannot take the lock while etcd is full.
        super::perform(job).await?;
    }
    Ok(())
}

/// Acquires the maintenance lock and starts renewing it.
pub(super) async fn take(job: &Job) -> StepEnding {
    if job.shared.renewer().is_some_and(|renewer| renewer.gone().is_none()) {
        return Ok(Outcome::Done(format!("held as {}", job.backends().settings.holder)));
    }
    if let Some(words) = is_beside(job).await? {
        return Ok(Outcome::needless(words));
    }
    let settings = &job.backends().settings;
    let claim = LeaseClaim {
        namespace: settings.lease_namespace.clone(),
        holder: settings.holder.clone(),
        run: job.shared.run.clone(),
        step: job.step.kind.label().to_owned(),
        node: job.step.node.clone(),
        lasts: settings.timing.lease,
        adopt: false,
        watched: None,
    };
    let held = job.patiently("taking the maintenance lock", || attempt(job, claim.clone())).await;
    let held = held.map_err(|report| explain(report, &claim.namespace))?;
    let from = held.adopted.as_ref().and_then(|row| row.run.clone()).filter(|run| *run != claim.run);
    let words = match &held.adopted {
        Some(row) if row.run.as_ref() != Some(&claim.run) || row.holder != claim.holder => {
            format!("held as {}; taken over from {}", claim.holder, row.words(now()))
        }
        _ => format!("held as {}", claim.holder),
    };
    let renewer = LeaseRenewer::start(job.backends().cluster.clone(), held, job.permit().clone());
    renewer.ends_for_heir(job.shared.stop.clone(), job.shared.copier());
    renewer.hands_over(job.shared.hand_over.clone());
    job.shared.keep(Some(Arc::new(renewer)));
    if from.is_some() {
        job.save(|checkpoint| checkpoint.took_over = from)?;
    }
    Ok(Outcome::Done(words))
}

/// Returns a message if a power operation can skip the lock because the same holder already has it for this node.
///
/// The operation then only helps the run that is waiting for the node.
async fn is_beside(job: &Job) -> Result<Option<String>, Report> {
    if !job.shared.plan.kind.rules().cuts_power {
        return Ok(None);
    }
    let settings = &job.backends().settings;
    let read = || job.backends().cluster.lease_read(&settings.lease_namespace);
    let row = job.patiently("reading the maintenance lock", read).await?;
    let beside = row.filter(|row| row.is_of(&settings.holder, job.step.node.as_ref()));
    Ok(beside.map(|row| format!("the lock is held for that node already, by {}", row.words(now()))))
}

/// Makes one attempt to acquire the lease, adopting an existing one if that is allowed.
async fn attempt(job: &Job, mut claim: LeaseClaim) -> Result<crate::backend::kube::LeaseHeld, Error> {
    let cluster = &job.backends().cluster;
    if let Some(row) = cluster.lease_read(&claim.namespace).await? {
        let is_of_run = row.run.as_ref() == Some(&claim.run);
        if !is_of_run && row.in_the_way(&claim.holder, job.shared.plan.lock, now()).is_some() {
            return Err(refusal(LeaseRefused::Held(Box::new(row))));
        }
        // The lease is known to be idle if it was already observed, or if it was taken under this journal, which only
        // one process can hold. Until a run has recorded its lock, no other process can own the run.
        let locked = job.checkpoint().locked;
        let is_idle = is_of_run && (locked.is_none() || row.since == locked)
            || job.shared.watched.as_ref().is_some_and(|seen| row.is_still(seen));
        claim.watched = match row.failure_note {
            None if !is_idle => watch(job, &row, &claim.namespace).await?.map(Box::new),
            _ => Some(Box::new(row)),
        };
        claim.adopt = true;
    }
    let request = async {
        let held = cluster.lease_take(&claim, job.permit()).await.map_err(refusal)?;
        // Save this before the response is journaled, so that a resumed run recognizes its lock.
        job.save(|checkpoint| checkpoint.locked = Some(held.since))?;
        Ok(held)
    };
    job.change(&Change::TakeLock, request).await
}

/// Observes an apparently abandoned lease to confirm that it is not being renewed.
async fn watch(job: &Job, row: &LeaseRow, namespace: &str) -> Result<Option<LeaseRow>, Error> {
    let span = brief(watch_duration(row));
    job.say(format!("the lock of {} looks abandoned: watching for {span} that nobody renews it", row.holder));
    let poll = job.backends().settings.timing.poll;
    watch_idle(&job.backends().cluster, row, namespace, poll, &job.cancel).await
}

fn explain(report: Report, namespace: &str) -> Report {
    match report.kind {
        FailureKind::Denied => report.hint(format!("wait for that run to end; when it is dead: run with --adopt-lock, or clear it with {} (Lease {namespace}/pitstop)", crate::cmd!("pitstop runs unlock"))),
        FailureKind::Forbidden if report.hint.is_none() => report.hint(format!(
            "the role needs get, create, update and patch on leases.coordination.k8s.io in namespace {namespace}; or run without the lock (--unlocked)"
        )),
        _ => report,
    }
}

/// Releases the maintenance lock. Fails if another process has taken over the run.
pub(super) async fn give_back(job: &Job) -> StepEnding {
    let Some(renewer) = job.shared.renewer() else { return give_back_of_earlier(job).await };
    if let Some(words) = job.shared.heir().await {
        return Err(taken(&words));
    }
    if let Some(words) = renewer.gone() {
        job.shared.keep(None);
        return Ok(Outcome::Warned(format!("the lock was lost before: {words}")));
    }
    let released = job
        .patiently("releasing the maintenance lock", || {
            job.change(&Change::ReturnLock, renewer.give_back(None))
        })
        .await;
    released?;
    job.shared.keep(None);
    Ok(Outcome::Done("given back".to_owned()))
}

/// Clears a lease that another run left behind, without changing anything else.
pub(super) async fn clear(job: &Job) -> StepEnding {
    let namespace = job.backends().settings.lease_namespace.as_str();
    let cluster = &job.backends().cluster;
    let read = || cluster.lease_read(namespace);
    let Some(row) = job.patiently("reading the maintenance lock", read).await? else {
        return Ok(Outcome::needless("nobody holds the maintenance lock"));
    };
    let words = row.words(now());
    let attempt = || async {
        let mut seen = row.clone();
        if row.failure_note.is_none() {
            match watch(job, &row, namespace).await? {
                Some(row) => seen = row,
                None => return Ok(()),
            }
        }
        let request = async { cluster.lease_clear(namespace, &seen, job.permit()).await.map_err(refusal) };
        job.change(&Change::ClearLock, request).await
    };
    job.patiently("clearing the maintenance lock", attempt).await.map_err(alive)?;
    let left = left_by(job, &row).await;
    Ok(match left {
        None => Outcome::Done(format!("cleared; it was held by {words}")),
        Some(left) => Outcome::Warned(format!("cleared; it was held by {words}; {left}")),
    })
}

fn alive(report: Report) -> Report {
    match report.kind {
        FailureKind::Denied => report.hint("it is kept alive: only its holder can end that run"),
        _ => report,
    }
}

/// Returns a warning if the run that held the lease left its node cordoned.
async fn left_by(job: &Job, row: &LeaseRow) -> Option<String> {
    let (node, run) = (row.node.as_ref()?, row.run.as_ref()?);
    let found = job.backends().cluster.node(node).await.ok()?;
    let note = found.cordon.filter(|note| note.run.as_ref() == Some(run))?;
    Some(format!(
        "{node} is still cordoned by {} for that run: look at it, then {}",
        note.holder,
        crate::cmd!("pitstop uncordon {}", node)
    ))
}

/// Releases a lease that an earlier process of this run acquired but never released.
async fn give_back_of_earlier(job: &Job) -> StepEnding {
    let cluster = &job.backends().cluster;
    let namespace = job.backends().settings.lease_namespace.clone();
    let what = "reading the maintenance lock";
    let row = job.patiently(what, || cluster.lease_read(&namespace)).await?;
    match row {
        None => Ok(Outcome::needless("nobody holds the maintenance lock")),
        Some(row) if row.run.as_ref() != Some(&job.shared.run) => {
            let words = row.words(now());
            Ok(Outcome::needless(format!("this run does not hold the maintenance lock, but {words}")))
        }
        Some(_) => {
            take(job).await?;
            Box::pin(give_back(job)).await
        }
    }
}
