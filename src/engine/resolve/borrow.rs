//! Makes temporary changes to PDBs, and reverts temporary changes to PDBs, replica counts and autoscalers.

use super::super::job::{Job, StepEnding};
use crate::backend::error::Error;
use crate::backend::kube::BudgetDetail;
use crate::domain::change::{BudgetSpec, Change, TemporaryChange};
use crate::domain::report::{FailureKind, Report};
use crate::domain::run::Outcome;
use std::time::Duration;

const PATIENCE: Duration = Duration::from_mins(1);

/// The result of reverting a temporary change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum RestoreResult {
    Restored(String),
    /// There is nothing to revert, because the object was replaced or someone else changed it. Holds the explanation.
    Foreign(String),
}

/// Changes a PDB's spec, recording the temporary change first.
///
/// After a conflict the PDB is fetched again, and its spec must still be the recorded original.
pub(super) async fn change_budget(
    job: &Job,
    was: &BudgetDetail,
    ours: BudgetSpec,
    why: &str,
) -> Result<(), Report> {
    let before = was.spec;
    let borrowed = TemporaryChange::BudgetChanged {
        budget: was.row.key.clone(),
        uid: was.row.uid.clone(),
        before,
        ours,
        why: why.to_owned(),
    };
    job.borrow(borrowed.clone()).await?;
    let change = Change::Borrow(borrowed);
    let cluster = &job.backends().cluster;
    job.patiently("changing the budget", || async {
        let now = cluster.budget(&was.row.key).await?;
        if now.row.uid != was.row.uid {
            return Err(foreign(&format!("budget {} was replaced by another of that name", was.row.key)));
        }
        if now.spec == ours {
            return Ok(());
        }
        if now.spec != before {
            return Err(foreign(&format!("somebody changed budget {} to {}", was.row.key, now.spec)));
        }
        let request = cluster.patch_budget(&now, &ours, &change, job.permit());
        job.change(&change, request).await.map(drop)
    })
    .await
}

/// Builds a permanent error for a conflicting change by someone else, which a retry cannot fix.
fn foreign(words: &str) -> Error {
    Error::from(Report::new(FailureKind::Refused, words).hint("find out who, then look at the block again"))
}

/// Reverts all pending temporary changes in reverse order, and merges what happened into the step's `result`.
pub(super) async fn settle(job: &Job, ending: StepEnding) -> StepEnding {
    let mut words = Vec::new();
    for change in job.checkpoint().borrowed.into_iter().rev() {
        match tokio::time::timeout(PATIENCE, put_back(job, &change)).await {
            Ok(Ok(text)) => words.push(text),
            Ok(Err(report)) => return Err(still_owed(ending, &change, &report.to_string())),
            Err(_) => return Err(still_owed(ending, &change, "no answer within a minute")),
        }
    }
    if words.is_empty() {
        return ending;
    }
    let words = words.join("; ");
    match ending {
        Ok(Outcome::Done(text)) => Ok(Outcome::Done(format!("{text}; {words}"))),
        Ok(Outcome::Warned(text)) => Ok(Outcome::Warned(format!("{text}; {words}"))),
        Err(report) => Err(report.because(words)),
        other => other,
    }
}

fn still_owed(ending: StepEnding, change: &TemporaryChange, why: &str) -> Report {
    let report = match ending {
        Err(report) => report,
        Ok(_) => Report::new(FailureKind::Refused, "the pods have moved"),
    };
    report.because(format!("{}: not restored yet ({why})", change.what())).hint(change.command())
}

/// Reverts one temporary change, retrying transient errors, and returns a description of what was done.
pub async fn put_back(job: &Job, change: &TemporaryChange) -> Result<String, Report> {
    let returned = job.patiently("putting back", || attempt(job, change)).await;
    let words = match returned {
        Ok(RestoreResult::Restored(words)) => words,
        Ok(RestoreResult::Foreign(words)) => {
            job.warn(words.clone()).await;
            words
        }
        Err(report) if report.kind == FailureKind::NotFound => {
            format!("{}: it does not exist any more", change.brief())
        }
        Err(report) => return Err(report.hint(change.command())),
    };
    job.returned(change).await?;
    Ok(words)
}

async fn attempt(job: &Job, change: &TemporaryChange) -> Result<RestoreResult, Error> {
    match change {
        TemporaryChange::BudgetChanged { .. } => budget(job, change).await,
        TemporaryChange::OwnerScaled { .. } => owner(job, change).await,
        TemporaryChange::HpaRaised { .. } => autoscaler(job, change).await,
        // A roll removes its own taints.
        TemporaryChange::NodesMarked { .. } => Ok(nothing()),
    }
}

async fn budget(job: &Job, change: &TemporaryChange) -> Result<RestoreResult, Error> {
    let TemporaryChange::BudgetChanged { budget: key, uid, before, ours, .. } = change else {
        return Ok(nothing());
    };
    let cluster = &job.backends().cluster;
    let now = cluster.budget(key).await?;
    if now.row.uid != *uid {
        return Ok(RestoreResult::Foreign(format!(
            "budget {key} was replaced by another of that name: left alone"
        )));
    }
    if now.spec == *before {
        return Ok(RestoreResult::Restored(format!("budget {key} asks for {before} as before")));
    }
    if now.spec != *ours {
        return Ok(RestoreResult::Foreign(format!(
            "budget {key} asks for {}, which is neither ours ({ours}) nor what was there ({before}); not touched",
            now.spec
        )));
    }
    let back = Change::Return(change.clone());
    job.restore(&back, cluster.patch_budget(&now, before, &back, job.permit())).await?;
    Ok(RestoreResult::Restored(format!("budget {key} asks for {before} again")))
}

async fn owner(job: &Job, change: &TemporaryChange) -> Result<RestoreResult, Error> {
    let TemporaryChange::OwnerScaled { owner, before, ours } = change else { return Ok(nothing()) };
    let cluster = &job.backends().cluster;
    let now = cluster.scale(owner).await?;
    if now.uid != owner.uid {
        return Ok(RestoreResult::Foreign(format!(
            "{owner} was replaced by another of that name; not touched"
        )));
    }
    if now.replicas == *before {
        return Ok(RestoreResult::Restored(format!("{owner} has {before} replicas as before")));
    }
    if now.replicas != *ours {
        return Ok(RestoreResult::Foreign(format!(
            "{owner} has {} replicas, which is neither ours ({ours}) nor what was there ({before}); not touched",
            now.replicas
        )));
    }
    let back = Change::Return(change.clone());
    job.restore(&back, cluster.set_scale(owner, &now, *before, &back, job.permit())).await?;
    Ok(RestoreResult::Restored(format!("{owner} is scaled back to {before}")))
}

async fn autoscaler(job: &Job, change: &TemporaryChange) -> Result<RestoreResult, Error> {
    let TemporaryChange::HpaRaised { autoscaler: key, before, ours } = change else { return Ok(nothing()) };
    let cluster = &job.backends().cluster;
    let now = cluster.bound(key).await?;
    let words = before.map_or_else(|| "its default".to_owned(), |count| count.to_string());
    if now.uid != key.uid {
        return Ok(RestoreResult::Foreign(format!(
            "{key} was replaced by another of that name; not touched"
        )));
    }
    if now.min == *before {
        return Ok(RestoreResult::Restored(format!("{key} keeps at least {words} as before")));
    }
    if now.min != Some(*ours) {
        return Ok(RestoreResult::Foreign(format!(
            "{key} keeps at least {}, which is neither ours ({ours}) nor what was there ({words}); not touched",
            now.min.unwrap_or(1)
        )));
    }
    let back = Change::Return(change.clone());
    job.restore(&back, cluster.set_bound(key, &now, *before, &back, job.permit())).await?;
    Ok(RestoreResult::Restored(format!("{key} keeps at least {words} again")))
}

fn nothing() -> RestoreResult {
    RestoreResult::Restored(String::new())
}
