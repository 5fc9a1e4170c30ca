//! The surge remedy, which scales the owner up or raises its autoscaler's minimum, evicts the targets and
//! scales back down.

use super::wait::{self, RemedyWait};
use super::{WAIT_TIMEOUT, ahead, eviction, fetch_facts, planned_resolution};
use crate::context::{StepContext, StepResult};
use crate::step::drain::eviction::Removal;
use crate::step::edit::temporary::ensure_intact;
use pitstop_domain::base::text::pluralize;
use pitstop_domain::base::time::format_duration;
use pitstop_domain::remedy::facts::{CoveredPod, Workload};
use pitstop_domain::remedy::{BudgetFacts, analyze};
use pitstop_domain::{Failure, FailureKind, Outcome, Remedy, Resolution, TemporaryChange};

/// Returns the workload that owns the targets, or the PDB's only workload.
pub(super) fn target_workload(facts: &BudgetFacts) -> Result<Workload, Failure> {
    facts.workloads.as_ref().map_err(|reason| Failure::new(FailureKind::Unexpected, reason))?;
    facts.target_workload().cloned().ok_or_else(|| failure!(Denied, "the pods have no scalable workload"))
}

/// Scales up, evicts the targets and waits until their replacements are Ready. The caller scales back down.
pub(super) async fn surge(ctx: &StepContext) -> StepResult {
    let facts = fetch_facts(ctx).await?;
    if facts.targets().next().is_none() {
        return Ok(Outcome::Done("the pods were already deleted".to_owned()));
    }
    let workload = target_workload(&facts)?;
    // All pods were healthy at the confirmation, so a higher count is someone else's surge. It serves this one too.
    let confirmed = planned_resolution(ctx)?;
    let is_raised = workload.replicas.zip(confirmed.healthy).is_some_and(|(now, before)| now > before);
    if is_raised && confirmed.pending.is_empty() {
        ctx.note(format!("{} has been scaled up meanwhile", workload.key)).await;
        return Box::pin(eviction::remove_all(ctx, Removal::Evict)).await;
    }

    let delta = analyze(&facts).offer(Remedy::Surge).and_then(|offer| offer.surge);
    let delta = delta.ok_or_else(|| failure!(Denied, "scaling up would no longer help"))?;
    let node = facts.targets().find_map(|pod| pod.row.node.clone());
    let temporary = Box::pin(crate::step::edit::scale::raise(ctx, &workload, delta, node)).await?;
    move_targets(ctx, &facts, &temporary).await
}

/// Returns the surge of an earlier attempt if it is still in effect.
pub(super) async fn find_active(ctx: &StepContext) -> Option<TemporaryChange> {
    let change = ctx.checkpoint().edits.pending_reverts.pop()?;
    (change.is_surge() && ensure_intact(ctx, &change).await.is_ok()).then_some(change)
}

/// Continues a surge that is still in effect. It is not sized again, because its own pods would distort the
/// analysis.
pub(super) async fn resume(ctx: &StepContext, temporary: &TemporaryChange) -> StepResult {
    ctx.emit_temporary_changes().await;
    move_targets(ctx, &fetch_facts(ctx).await?, temporary).await
}

/// Evicts the targets that still exist, and waits until the original number of pods is Ready.
async fn move_targets(ctx: &StepContext, facts: &BudgetFacts, temporary: &TemporaryChange) -> StepResult {
    let Resolution { budget: key, targets, pending, healthy, .. } = planned_resolution(ctx)?;
    // The update itself evicts the pods of the nodes that it has not reached.
    let is_due =
        |pod: &CoveredPod| pending.is_empty() || facts.node_of(&pod.row).is_some_and(|node| node.cordoned);
    for target in targets.iter().filter(|target| facts.pod(&target.pod).is_some_and(is_due)) {
        Box::pin(until_available(ctx, facts, temporary)).await?;
        let message = eviction::remove(ctx, target, Removal::Evict, WAIT_TIMEOUT).await?;
        ctx.note(message).await;
        wait::until_gone(ctx, target).await?;
    }

    let outcome = if pending.is_empty() {
        Outcome::Done(format!("{} evicted; replacements are Ready", pluralize(targets.len(), "pod")))
    } else {
        Box::pin(ahead::keep_surge(ctx, temporary)).await?
    };

    // The last replacement may not fit, and scaling down removes pods that are not Ready first.
    let needed = healthy.unwrap_or(facts.budget.desired);
    let mut wait = RemedyWait::new(ctx, WAIT_TIMEOUT);
    loop {
        let row = ctx.retry("reading the PDB", || ctx.cluster().fetch_budget(key)).await?.row;
        if row.is_current() && row.healthy >= needed && row.disrupted.is_empty() {
            return Ok(outcome);
        }
        wait.pause(format!("{} of {needed} pods are Ready; waiting before scaling down", row.healthy))
            .await?;
    }
}

/// Waits until all pods have been Ready for the workload's `minReadySeconds`, which a PDB ignores.
async fn until_available(
    ctx: &StepContext,
    facts: &BudgetFacts,
    temporary: &TemporaryChange,
) -> Result<(), Failure> {
    let (TemporaryChange::OwnerScaled { ours, .. } | TemporaryChange::HpaRaised { ours, .. }) = temporary
    else {
        return Ok(());
    };
    let workload = target_workload(facts)?;
    if workload.min_ready.is_zero() {
        return Ok(());
    }
    // A custom kind has no standard status, so the read starts at the pods' ReplicaSet.
    let Some(owner) = facts.targets().find_map(|pod| pod.row.owner.as_ref()) else { return Ok(()) };

    let mut wait = RemedyWait::new(ctx, WAIT_TIMEOUT + workload.min_ready);
    ctx.extend(workload.min_ready);
    loop {
        let read = || ctx.cluster().fetch_workload(&workload.key.namespace, owner);
        let available = ctx.retry("reading the workload", read).await?.rollout.available;
        if available >= *ours {
            return Ok(());
        }
        let min_ready = format_duration(workload.min_ready);
        wait.pause(format!("{available} of {ours} pods have been Ready for {min_ready} (minReadySeconds)"))
            .await?;
    }
}
