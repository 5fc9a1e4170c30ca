//! Applies a remedy to evictions that a PDB blocks.
//!
//! A remedy re-reads the cluster and changes as little as possible. Temporary changes (a relaxed PDB, a surge) are
//! journaled before they are made and reverted within the same step, even if the remedy fails. If the process is killed
//! first, an abort, `runs abort` and the leftover list shown at startup find them in the journal and revert them
//! through the same code.

mod borrow;
mod dead;
mod moves;
mod read;
mod recovery;
mod relax;
mod skip_node;
mod surge;
mod wait;

pub use borrow::put_back;
pub use read::read;
pub(super) use recovery::aftermath;
pub use skip_node::restrict_skips;
pub(super) use skip_node::skip_node;

use super::job::{Job, StepEnding};
use crate::backend::kube::Cluster;
use crate::domain::ids::BudgetKey;
use crate::domain::remedy::impact::data_risk;
use crate::domain::remedy::{Analysis, BudgetFacts, Remedy, Resolution, analyse, blocks};
use crate::domain::report::{FailureKind, Report};
use crate::domain::run::{Outcome, Progress};
use crate::domain::text::count;
use crate::domain::time::brief;
use futures::FutureExt;
use futures::future::BoxFuture;
use std::time::Duration;
use tokio::time::Instant;

/// Timeout for each wait within a remedy, such as for a pod to terminate.
pub(crate) const PATIENCE: Duration = Duration::from_mins(10);
/// Timeout for one round of a remedy, including all waits. The step's timeout is two minutes longer, which leaves time
/// to revert temporary changes.
const LIMIT: Duration = Duration::from_mins(13);
/// How long a refused eviction is retried.
const ACCEPTS: Duration = Duration::from_mins(1);

/// Determines why a PDB blocks evictions and which remedies apply. Read-only.
pub async fn look(cluster: &Cluster, budget: &BudgetKey, named: &[String]) -> Result<Analysis, Report> {
    Ok(analyse(&facts_of(cluster, budget, named).await?))
}

async fn facts_of(cluster: &Cluster, budget: &BudgetKey, named: &[String]) -> Result<BudgetFacts, Report> {
    read(cluster, budget, named).await.map_err(|error| match error.kind {
        // Lookup errors already carry a complete message.
        FailureKind::NotFound if error.op == read::LOOKUP => Report::new(error.kind, error.message),
        _ => error.into(),
    })
}

/// Diagnoses a PDB for display, even if none of its pods has to move yet.
///
/// The available remedies depend on the target pods. If the PDB is blocking but has no targets, as before a drain or
/// after an aborted one, this assumes that the node of one of its pods is being drained.
pub async fn look_ahead(cluster: &Cluster, budget: &BudgetKey, named: &[String]) -> Result<Analysis, Report> {
    let mut facts = facts_of(cluster, budget, named).await?;
    let node = facts.pods.iter().find_map(|pod| pod.row.node.clone());
    let Some(node) = node.filter(|_| blocks(&facts) && facts.targets().next().is_none()) else {
        return Ok(analyse(&facts));
    };
    for pod in facts.pods.iter_mut().filter(|pod| pod.row.node.as_ref() == Some(&node)) {
        pod.is_target = true;
    }
    let mut analysis = analyse(&facts);
    let key = analysis.targets.first().map_or_else(String::new, |target| target.pod.to_string());
    analysis.notes.push(format!(
        "None of its pods has to move now. This is how it will be when {node} is drained. To start now, add --pod {key}"
    ));
    Ok(analysis)
}

/// Returns the resolution that the plan applies.
fn chosen(job: &Job) -> Result<&Resolution, Report> {
    job.shared
        .plan
        .resolve
        .as_ref()
        .ok_or_else(|| Report::new(FailureKind::Unexpected, "the plan names no remedy"))
}

/// Fetches the current state of the planned PDB, with the planned pods marked as targets.
async fn facts(job: &Job) -> Result<BudgetFacts, Report> {
    let chosen = chosen(job)?;
    let named: Vec<String> = chosen.targets.iter().map(|target| target.pod.name.clone().into()).collect();
    let cluster = &job.backends().cluster;
    let mut facts = job
        .patiently("reading the budget and its pods", || async {
            match read(cluster, &chosen.budget, &named).await {
                // A pod that was deleted in the meantime needs no remedy.
                Err(error) if error.kind == FailureKind::NotFound && !named.is_empty() => {
                    read(cluster, &chosen.budget, &[]).await
                }
                facts => facts,
            }
        })
        .await?;
    // Match by UID: a recreated pod with the same name is not a target.
    for pod in &mut facts.pods {
        pod.is_target = chosen.targets.iter().any(|target| target.pod == pod.row.key);
    }
    Ok(facts)
}

/// Runs the diagnosis step. Fails if the chosen remedy does not apply or a precondition is not met.
pub(super) async fn diagnose(job: &Job) -> StepEnding {
    let chosen = chosen(job)?;
    let remedy = chosen.remedy;
    job.say("reading the budget, its pods and their owners");
    let facts = facts(job).await?;
    let analysis = analyse(&facts);
    let items: Vec<String> =
        analysis.findings.iter().map(crate::domain::remedy::BlockFinding::line).collect();
    job.progress(Progress { text: analysis.summary.clone(), items, ..Progress::default() });
    if !analysis.is_blocked {
        return Ok(Outcome::Done(analysis.summary));
    }
    let moves = !matches!(remedy, Remedy::Wait);
    if moves && !chosen.targets.is_empty() && facts.targets().next().is_none() {
        return Ok(Outcome::Done(format!(
            "{} gone already: there is nothing left to move",
            if chosen.targets.len() == 1 { "the pod is" } else { "the pods are" }
        )));
    }
    judge(&analysis, remedy)
}

/// Checks the preconditions of `remedy`, with a warning for any that cannot be determined.
fn judge(analysis: &Analysis, remedy: Remedy) -> StepEnding {
    let Some(offer) = analysis.offer(remedy) else {
        return Err(Report::new(
            FailureKind::Denied,
            format!("{remedy} does not apply to {}: {}", analysis.budget, analysis.summary),
        )
        .hint(format!("{} lists what does", crate::cmd!("pitstop plan resolve {}", analysis.budget))));
    };
    if let Some(missing) = offer.missing() {
        let why = if missing.why.is_empty() { String::new() } else { format!(" ({})", missing.why) };
        return Err(Report::new(
            FailureKind::Denied,
            format!("{remedy} is not possible now: {}{why}", missing.what),
        )
        .because(analysis.summary.clone())
        .hint(format!("{} lists what is", crate::cmd!("pitstop plan resolve {}", analysis.budget))));
    }
    let unknown = offer.conditions.iter().filter(|one| one.met == crate::domain::remedy::Met::Unknown);
    let unknown: Vec<&str> = unknown.map(|one| one.what.as_str()).collect();
    if unknown.is_empty() {
        return Ok(Outcome::Done(analysis.summary.clone()));
    }
    Ok(Outcome::Warned(format!("{}; unknown: {}", analysis.summary, unknown.join("; "))))
}

/// Runs the remedy step, then reverts its temporary changes whether or not it succeeded.
pub(super) async fn remedy(job: &Job) -> StepEnding {
    let chosen = chosen(job)?;
    // Revert the changes of an earlier attempt first. Each change records the original value, so a second one stacked
    // on top could not be reverted.
    borrow::settle(job, Ok(Outcome::Done(String::new()))).await?;
    // Reserve the PDB so that no drain in this process uses the disruption that the remedy frees up.
    let changes_budget = matches!(chosen.remedy, Remedy::Relax | Remedy::AllowUnhealthy);
    let _hold = if changes_budget { Some(job.backends().reserved.hold(&chosen.budget).await) } else { None };
    let ending = in_time(job, carry_out(job, chosen.remedy).boxed()).await;
    // Revert temporary changes regardless of the result.
    borrow::settle(job, ending).await
}

async fn carry_out(job: &Job, remedy: Remedy) -> StepEnding {
    if let Some(outcome) = eased(job).boxed().await? {
        return Ok(outcome);
    }
    // Checked here too, because a resumed run does not repeat the diagnosis.
    if remedy.weakens() || remedy == Remedy::DeleteUnready {
        deny_data_risk(&facts(job).boxed().await?, remedy)?;
    }
    let way = match remedy {
        Remedy::Wait => wait::wait(job).boxed(),
        Remedy::Surge => surge::surge(job).boxed(),
        Remedy::Restart => surge::restart(job).boxed(),
        Remedy::AllowUnhealthy => relax::allow_unhealthy(job).boxed(),
        Remedy::Relax => relax::relax(job).boxed(),
        Remedy::DeleteUnready => moves::delete_unready(job).boxed(),
        Remedy::DeleteHealthy => moves::delete_healthy(job).boxed(),
        Remedy::SkipPod => moves::skip_pod(job).boxed(),
        Remedy::OutOfService => dead::out_of_service(job).boxed(),
        other => {
            let words = format!("{other} has to be done by hand");
            return Err(Report::new(FailureKind::Denied, words));
        }
    };
    way.await
}

/// Runs `work` with a timeout that leaves time to revert temporary changes. The driver's own deadline would drop the
/// step before it could do so.
async fn in_time(job: &Job, mut work: BoxFuture<'_, StepEnding>) -> StepEnding {
    let began = Instant::now();
    let limit = LIMIT * u32::try_from(chosen(job)?.rounds()).unwrap_or(1);
    loop {
        let end = began + limit + job.extra();
        tokio::select! {
            biased;
            ending = &mut work => return ending,
            () = tokio::time::sleep_until(end) => {}
        }
        if Instant::now() >= began + limit + job.extra() {
            let words = format!("the remedy took longer than {}", brief(limit + job.extra()));
            let last = job.shared.events.last_progress(job.index).map(|progress| progress.text);
            let report = Report::new(FailureKind::Timeout, words);
            return Err(last.into_iter().fold(report, Report::because));
        }
    }
}

/// Handles a PDB that has stopped blocking since the remedy was chosen, evicting the targets normally if the remedy
/// would have removed them.
///
/// Returns `None` if the remedy should still run.
async fn eased(job: &Job) -> Result<Option<Outcome>, Report> {
    let chosen = chosen(job)?;
    let evicts = match chosen.remedy {
        Remedy::Surge | Remedy::AllowUnhealthy | Remedy::DeleteUnready | Remedy::DeleteHealthy => true,
        Remedy::Restart => false,
        _ => return Ok(None),
    };
    let facts = facts(job).await?;
    let is_gone = !chosen.targets.is_empty() && facts.targets().next().is_none();
    if blocks(&facts) || is_gone {
        return Ok(None);
    }
    if !evicts || chosen.targets.is_empty() {
        let words = format!("{} blocks nothing now; a drain evicts its pods as usual", chosen.budget);
        return Ok(Some(Outcome::needless(words)));
    }
    let mut done = vec![format!("{} has room now", chosen.budget)];
    for target in chosen.targets.iter().filter(|target| facts.pod(&target.pod).is_some()) {
        wait::until(job, &chosen.budget, PATIENCE, wait::room, || async { Ok(()) }).await?;
        done.push(moves::evict(job, target, ACCEPTS).await?);
        moves::gone(job, target, PATIENCE).await?;
    }
    Ok(Some(Outcome::Done(done.join("; "))))
}

/// Checks that bypassing PDBs is still justified before a node's pods are deleted.
///
/// Returns an outcome if the PDB no longer blocks, in which case nothing must be deleted.
pub(super) async fn before_deletions(job: &Job) -> Result<Option<Outcome>, Report> {
    let Some(chosen) = &job.shared.plan.resolve else { return Ok(None) };
    // Deletions that have already started are completed.
    if chosen.remedy != Remedy::DisableEviction || job.checkpoint().moved.contains_key(&job.index) {
        return Ok(None);
    }
    let facts = facts(job).await?;
    if !blocks(&facts) {
        return Ok(Some(Outcome::needless(format!(
            "{} blocks nothing now, so nothing was deleted; drain the node as usual",
            chosen.budget
        ))));
    }
    deny_data_risk(&facts, chosen.remedy)?;
    moves::as_confirmed(chosen, facts.healthy())?;
    Ok(None)
}

/// Fails if the remedy would bypass a PDB that may guard data.
fn deny_data_risk(facts: &BudgetFacts, remedy: Remedy) -> Result<(), Report> {
    match data_risk(facts, remedy).filter(|_| blocks(facts)) {
        Some(why) => Err(Report::new(FailureKind::Denied, format!("refusing to run {remedy}: {why}"))
            .hint("choose another remedy, or move the pod with the application's own tools")),
        None => Ok(()),
    }
}

fn pods(number: usize) -> String {
    count(number, "pod")
}
