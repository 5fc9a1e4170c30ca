//! Applies a remedy to evictions that a PDB blocks.
//!
//! A remedy re-reads the cluster and changes as little as possible. Temporary changes (a relaxed PDB, a
//! surge) are journaled before they are made and reverted within the same step, even if the remedy fails. If
//! the process is killed first, an abort, `runs abort` and the leftover list shown at startup find them in
//! the journal and revert them through the same code.

mod access;
mod ahead;
mod eviction;
mod failures;
mod later;
mod out_of_service;
mod queue;
mod read;
mod recheck;
mod recovery;
mod relax;
pub mod remote;
mod restart;
mod skip_node;
pub(crate) mod successors;
mod surge;
mod wait;
mod waiting_drains;

pub use crate::step::edit::temporary::revert;
pub use ahead::diagnose_ahead;
pub use failures::note_recent_failures;
pub use read::{fetch_budget_facts, list_blocks, list_possible_blocks};
pub(crate) use recovery::await_recovery;
pub use skip_node::restrict_skips;
pub(crate) use skip_node::skip_node;
pub use waiting_drains::WaitingDrains;

use super::edit::record::renewing;
use crate::context::{StepContext, StepResult};
use crate::step::drain::eviction::Removal;
use access::analyze_for_user;
use futures::FutureExt;
use futures::future::BoxFuture;
use pitstop_backend::Cluster;
use pitstop_domain::base::time::format_duration;
use pitstop_domain::remedy::{BudgetFacts, Targets, is_blocking};
use pitstop_domain::run::progress::note::NoteTopic;
use pitstop_domain::{Analysis, BudgetKey, Failure, FailureKind, Outcome, Progress, Remedy, Resolution, cmd};
use std::time::Duration;
use tokio::time::Instant;

/// Timeout for each wait within a remedy, such as for a pod to terminate.
pub(crate) const WAIT_TIMEOUT: Duration = Duration::from_mins(10);
/// Timeout for one round of a remedy, including all waits. The step's timeout is two minutes longer, which
/// leaves time to revert temporary changes.
const REMEDY_TIMEOUT: Duration = Duration::from_mins(13);

/// Determines why a PDB blocks evictions and which remedies apply. Read-only.
pub async fn diagnose_budget(
    cluster: &Cluster,
    budget: &BudgetKey,
    targets: &Targets,
) -> Result<Analysis, Failure> {
    let facts = load_facts(cluster, budget, targets).await?;
    let mut analysis = analyze_for_user(cluster, &facts).await;
    if !analysis.is_blocked {
        Box::pin(later::diagnose(cluster, &facts, targets, &mut analysis)).await?;
    }
    Ok(analysis)
}

async fn load_facts(
    cluster: &Cluster,
    budget: &BudgetKey,
    targets: &Targets,
) -> Result<BudgetFacts, Failure> {
    let mut facts = fetch_budget_facts(cluster, budget, targets).await.map_err(|error| match error.kind {
        // Lookup errors already carry a complete message.
        FailureKind::NotFound if error.op == read::LOOKUP_OP => Failure::new(error.kind, error.message),
        _ => error.into(),
    })?;
    read::inspect_replacements(cluster, &mut facts).boxed().await?;
    Ok(facts)
}

/// Returns the resolution that the plan applies.
fn planned_resolution(ctx: &StepContext) -> Result<&Resolution, Failure> {
    ctx.shared.plan.resolve.as_ref().ok_or_else(|| failure!(Unexpected, "the plan specifies no remedy"))
}

/// Fetches the current state of the planned PDB, with the planned pods marked as targets.
async fn fetch_facts(ctx: &StepContext) -> Result<BudgetFacts, Failure> {
    let resolution = planned_resolution(ctx)?;
    let keys: Vec<_> = resolution.targets.iter().map(|target| target.pod.clone()).collect();
    let targets = if keys.is_empty() { Targets::Inferred } else { Targets::Exact(keys) };
    ctx.retry("reading the PDB and its pods", || {
        fetch_budget_facts(ctx.cluster(), &resolution.budget, &targets)
    })
    .await
}

/// Runs the diagnosis step. Fails if the chosen remedy does not apply or a precondition is not met.
pub(crate) async fn diagnose(ctx: &StepContext) -> StepResult {
    let resolution = planned_resolution(ctx)?;
    let remedy = resolution.remedy;
    ctx.set_status("reading the PDB, its pods and their owners");

    let facts = recheck::inspect(ctx, &resolution.targets).await?;
    let analysis = analyze_for_user(ctx.cluster(), &facts).boxed().await;
    let items: Vec<String> =
        analysis.findings.iter().map(pitstop_domain::remedy::BlockFinding::summary).collect();
    ctx.progress(Progress { text: analysis.summary.clone(), items, ..Progress::default() });
    recovery::record_baseline(ctx, &facts).await?;
    if remedy == Remedy::DisableEviction {
        // It removes the pods of other applications too.
        super::checks::workload_recovery::record_service_baseline(ctx, ctx.node()?).boxed().await?;
    }
    if !analysis.is_blocked {
        return Ok(Outcome::Done(analysis.summary));
    }

    // A remedy that was named explicitly is not refused for this.
    match &analysis.owner {
        Some(owner) if owner.is_healthy() => {
            ctx.shared.events.note_about(ctx.index, NoteTopic::Owner, owner.to_string()).await;
        }
        Some(owner) => ctx.warn(format!("{owner}; for details, run {}", owner.command())).await,
        None => {}
    }

    let outcome = check_preconditions(&analysis, remedy)?;
    recheck::ensure_consent(ctx, &facts, &analysis).await?;
    match analysis.offer(remedy) {
        Some(offer) if offer.leaves_shortfall() && resolution.ready_while_cordoned.is_none() => {
            Err(failure!(Denied, "the impact of {remedy} has changed since it was chosen: {}", offer.effect)
                .with_hint(resolution.review_hint()))
        }
        _ => Ok(outcome),
    }
}

/// Checks the preconditions of `remedy`, with a warning for any that cannot be determined.
fn check_preconditions(analysis: &Analysis, remedy: Remedy) -> StepResult {
    let budget = &analysis.budget;
    let summary = &analysis.summary;
    let command = cmd!("pitstop plan resolve {}", budget);
    let Some(offer) = analysis.offer(remedy) else {
        let failure = failure!(Denied, "{remedy} does not apply to {budget}: {summary}");
        return Err(failure.with_hint(format!("to list applicable remedies, run {command}")));
    };

    if let Some(missing) = offer.first_unmet() {
        let reason = if missing.why.is_empty() { String::new() } else { format!(" ({})", missing.why) };
        let failure = failure!(Denied, "{remedy} has an unmet precondition: {}{reason}", missing.what);
        let hint = format!("to list available remedies, run {command}");
        return Err(failure.with_cause(summary).with_hint(hint));
    }

    let unknown =
        offer.conditions.iter().filter(|condition| condition.met == pitstop_domain::remedy::Met::Unknown);
    let unknown: Vec<String> = unknown.map(|condition| condition.describe_doubt()).collect();
    // Whether waiting helps is what the wait itself finds out.
    if unknown.is_empty() || remedy == Remedy::Wait {
        return Ok(Outcome::Done(analysis.summary.clone()));
    }
    Ok(Outcome::Warned(unknown.join("; ")))
}

/// Runs the remedy step, then reverts its temporary changes whether or not it succeeded.
pub(crate) async fn run_remedy(ctx: &StepContext) -> StepResult {
    let result = renewing(ctx, apply_and_revert(ctx).boxed()).await;
    // These remedies have Kubernetes remove the pods, so no eviction records that they have left.
    if matches!(planned_resolution(ctx)?.remedy, Remedy::Restart | Remedy::OutOfService)
        && matches!(result, Ok(Outcome::Done(_) | Outcome::Warned(_)))
    {
        super::drain::local_data::report_all(ctx).boxed().await;
    }
    if matches!(result, Err(_) | Ok(Outcome::Failed(_))) {
        ctx.shared.remedy_ticket.lock().leave_unrecovered();
    }
    result
}

async fn apply_and_revert(ctx: &StepContext) -> StepResult {
    let resolution = planned_resolution(ctx)?;
    if resolution.remedy.moves_pods() || resolution.remedy == Remedy::Restart {
        super::node::autoscaler_guard::protect_volumes(ctx, &ctx.shared.plan.nodes).boxed().await?;
    }
    if let Some(change) = surge::find_active(ctx).boxed().await {
        let result = with_remedy_timeout(ctx, surge::resume(ctx, &change).boxed()).await;
        return crate::step::edit::temporary::revert_all(ctx, result).await;
    }
    if let Some((owner, change)) = restart::find_active(ctx).boxed().await? {
        let result = with_remedy_timeout(ctx, restart::finish(ctx, &owner, &change).boxed()).await;
        return crate::step::edit::temporary::revert_all(ctx, result).await;
    }

    // Revert the changes of an earlier attempt first. Each change records the original value, so a second one
    // stacked on top could not be reverted.
    crate::step::edit::temporary::revert_all(ctx, Ok(Outcome::Done(String::new()))).await?;
    crate::step::resolve::remote::announce_remedy(ctx).boxed().await?;
    queue::wait_for_earlier_remedies(ctx).boxed().await?;

    // Reserve the PDB so that no drain in this process uses the disruption that the remedy frees up.
    let changes_budget = matches!(resolution.remedy, Remedy::Relax | Remedy::AllowUnhealthy);
    let _hold =
        if changes_budget { Some(ctx.backends().reserved.reserve(&resolution.budget).await) } else { None };
    let result = with_remedy_timeout(ctx, apply_remedy(ctx, resolution.remedy).boxed()).await;
    // Revert temporary changes regardless of the result.
    crate::step::edit::temporary::revert_all(ctx, result).await
}

async fn apply_remedy(ctx: &StepContext, remedy: Remedy) -> StepResult {
    if let Some(outcome) = finish_if_unblocked(ctx).boxed().await? {
        return Ok(outcome);
    }

    let resolution = planned_resolution(ctx)?;
    // `relax` does this before each of its rounds.
    let is_indirect = matches!(remedy, Remedy::Restart | Remedy::OutOfService);
    if (remedy.moves_pods() && remedy != Remedy::Relax) || is_indirect {
        recheck::before_change(ctx, &resolution.targets).boxed().await?;
    }

    let future = match remedy {
        Remedy::Wait => wait::until_unblocked(ctx).boxed(),
        Remedy::Surge => surge::surge(ctx).boxed(),
        Remedy::Restart => restart::restart_rollout(ctx).boxed(),
        Remedy::AllowUnhealthy => relax::allow_unhealthy(ctx).boxed(),
        Remedy::Relax => relax::relax_and_evict(ctx).boxed(),
        Remedy::DeleteUnready => eviction::remove_all(ctx, Removal::DeleteUnready).boxed(),
        Remedy::DeleteHealthy => {
            eviction::remove_all(ctx, Removal::DeleteHealthy(Box::new(resolution.clone()))).boxed()
        }
        Remedy::SkipPod => eviction::skip_pod(ctx).boxed(),
        Remedy::OutOfService => out_of_service::mark_out_of_service(ctx).boxed(),
        // The first two are planned as other steps.
        Remedy::SkipNode
        | Remedy::DisableEviction
        | Remedy::Capacity
        | Remedy::HandOver
        | Remedy::Narrow
        | Remedy::ForceDelete
        | Remedy::DeleteBudget => bail!(Denied, "{remedy} must be applied manually"),
    };
    future.await
}

/// Runs `work` with a timeout that leaves time to revert temporary changes. The driver's own deadline would
/// drop the step before it could do so.
async fn with_remedy_timeout(ctx: &StepContext, mut work: BoxFuture<'_, StepResult>) -> StepResult {
    let started = Instant::now();
    let limit = REMEDY_TIMEOUT * u32::try_from(planned_resolution(ctx)?.rounds()).unwrap_or(1);
    // Earlier extensions were spent on waiting for the start.
    let spent = ctx.extra_time();
    let allowed = || limit + ctx.extra_time().saturating_sub(spent);
    loop {
        let deadline = started + allowed();
        tokio::select! {
            biased;
            result = &mut work => return result,
            () = tokio::time::sleep_until(deadline) => {}
        }
        if Instant::now() >= started + allowed() {
            let failure = failure!(Timeout, "the remedy timed out after {}", format_duration(allowed()));
            return Err(failure.with_causes(ctx.shared.events.last_progress(ctx.index).map(|last| last.text)));
        }
    }
}

/// Handles a PDB that has stopped blocking since the remedy was chosen, evicting the targets normally if the
/// remedy would have removed them.
///
/// Returns `None` if the remedy should still run.
async fn finish_if_unblocked(ctx: &StepContext) -> Result<Option<Outcome>, Failure> {
    let resolution = planned_resolution(ctx)?;
    let evicts = match resolution.remedy {
        Remedy::Surge | Remedy::AllowUnhealthy | Remedy::DeleteUnready | Remedy::DeleteHealthy => true,
        Remedy::Restart => false,
        _ => return Ok(None),
    };

    let facts = fetch_facts(ctx).await?;
    let is_gone = !resolution.targets.is_empty() && facts.targets().next().is_none();
    if is_blocking(&facts) || is_gone {
        return Ok(None);
    }
    if !evicts || resolution.targets.is_empty() || !resolution.pending.is_empty() {
        let message =
            format!("{} is no longer blocking; a drain can evict its pods normally", resolution.budget);
        return Ok(Some(Outcome::not_needed(message)));
    }

    let facts = recheck::inspect(ctx, &resolution.targets).boxed().await?;
    recheck::ensure_targets_may_leave(ctx, &facts).boxed().await?;
    ctx.note(format!("{} now allows disruptions", resolution.budget)).await;
    eviction::remove_all(ctx, Removal::Evict).await.map(Some)
}

/// Runs the drain step of a remedy.
pub(crate) async fn drain(ctx: &StepContext) -> StepResult {
    match check_before_deletions(ctx).boxed().await? {
        Some(outcome) => Ok(outcome),
        None => super::drain::drain(ctx).boxed().await,
    }
}

/// Checks that bypassing PDBs is still justified before a node's pods are deleted.
///
/// Returns an outcome if the PDB no longer blocks, in which case nothing must be deleted.
async fn check_before_deletions(ctx: &StepContext) -> Result<Option<Outcome>, Failure> {
    let Some(resolution) = &ctx.shared.plan.resolve else { return Ok(None) };
    // Deletions that have already started are completed.
    if resolution.remedy != Remedy::DisableEviction || ctx.checkpoint().drain.moved.contains_key(&ctx.index) {
        return Ok(None);
    }
    queue::wait_for_earlier_remedies(ctx).boxed().await?;
    if !recheck::before_change(ctx, &resolution.targets).boxed().await?.is_blocked {
        return Ok(Some(Outcome::not_needed(format!(
            "{} is no longer blocking, so nothing was deleted; drain the node normally",
            resolution.budget
        ))));
    }
    crate::step::resolve::remote::announce_remedy(ctx).boxed().await?;
    Ok(None)
}
