//! Remedies that temporarily relax a PDB, either for a single eviction or for pods that are not Ready. The original
//! spec is restored right afterwards.

use super::super::job::{Job, StepEnding};
use super::{ACCEPTS, borrow, chosen, facts, moves, wait};
use crate::backend::kube::BudgetDetail;
use crate::domain::budget::{BudgetRow, UnhealthyPolicy};
use crate::domain::change::BudgetSpec;
use crate::domain::remedy::{PodToMove, Remedy, analyse};
use crate::domain::report::{FailureKind, Report};
use crate::domain::run::Outcome;
use crate::domain::text::count;
use std::time::Duration;

/// How long to wait for the disruption controller to update the status of a changed PDB.
const COMPUTES: Duration = Duration::from_mins(2);

async fn detail(job: &Job) -> Result<BudgetDetail, Report> {
    let key = &chosen(job)?.budget;
    let cluster = &job.backends().cluster;
    job.patiently("reading the budget", || cluster.budget(key)).await
}

/// Relaxes the PDB and evicts the targets one at a time, waiting for each replacement before the next.
///
/// The caller must revert the last change, whatever the result.
pub(super) async fn relax(job: &Job) -> StepEnding {
    let targets = &chosen(job)?.targets;
    if targets.is_empty() {
        return Err(Report::new(FailureKind::Denied, "no pod was named that is to move"));
    }
    let mut done: Vec<String> = Vec::new();
    for (at, target) in targets.iter().enumerate() {
        if at > 0 {
            borrow::settle(job, Ok(Outcome::Done(String::new()))).await?;
            if let Outcome::Warned(words) = wait::aftermath(job).await? {
                let left = count(targets.len() - at, "pod");
                let report = Report::new(FailureKind::Timeout, format!("{left} stayed: {words}"));
                return Err(done.into_iter().fold(report, Report::because));
            }
        }
        done.push(let_go(job, target).await?);
    }
    Ok(Outcome::Done(done.join("; ")))
}

/// Evicts `target`, first relaxing the PDB by one pod if it allows no disruptions.
async fn let_go(job: &Job, target: &PodToMove) -> Result<String, Report> {
    let was = detail(job).await?;
    let facts = facts(job).await?;
    if facts.pod(&target.pod).is_none() {
        return Ok(format!("{} was gone already", target.pod));
    }
    if was.row.has_room() {
        return moves::evict(job, target, ACCEPTS).await;
    }
    let relaxed = analyse(&facts).offer(Remedy::Relax).and_then(|offer| offer.relaxed).ok_or_else(|| {
        Report::new(FailureKind::Denied, "no change of the budget would let exactly one pod go")
    })?;
    let ours = BudgetSpec { demand: relaxed, ..was.spec };
    borrow::change_budget(job, &was, ours, &format!("one eviction, of {}", target.pod)).await?;
    job.say(format!("{} has {relaxed} until {} is evicted", was.row.key, target.pod));
    let judge = |row: &BudgetRow| {
        if row.demand == relaxed && row.has_room() {
            return wait::BudgetCheck::Enough;
        }
        wait::BudgetCheck::NotYet(format!(
            "waiting for the disruption controller: generation {} of {}",
            row.observed, row.generation
        ))
    };
    wait::until(job, &was.row.key, COMPUTES, judge, || async { Ok(()) }).await?;
    moves::evict(job, target, ACCEPTS).await
}

/// Sets the PDB's unhealthy pod eviction policy to `AlwaysAllow` and evicts the targets that are not Ready.
pub(super) async fn allow_unhealthy(job: &Job) -> StepEnding {
    let was = detail(job).await?;
    let facts = facts(job).await?;
    let unready: Vec<PodToMove> = chosen(job)?
        .targets
        .iter()
        .filter(|target| {
            facts.pod(&target.pod).is_some_and(|pod| !pod.row.ready && pod.row.deleting.is_none())
        })
        .cloned()
        .collect();
    if unready.is_empty() {
        return Ok(Outcome::Done("none of the pods is still there and not Ready".to_owned()));
    }
    let ours = BudgetSpec { unhealthy: Some(UnhealthyPolicy::AlwaysAllow), ..was.spec };
    borrow::change_budget(job, &was, ours, "pods that are not Ready").await?;
    let mut done = Vec::new();
    for target in &unready {
        // Skip a pod that has become Ready: the policy no longer applies, so evicting it would count against the PDB.
        let now = job.backends().cluster.pod_as_is(&target.pod).await.map_err(Report::from)?;
        if now.is_some_and(|(row, _)| row.ready) {
            done.push(format!("{} is Ready now and stays", target.pod));
            continue;
        }
        done.push(moves::evict(job, target, ACCEPTS).await?);
    }
    Ok(Outcome::Done(done.join("; ")))
}
