//! The surge remedy, which scales the owner up or raises its autoscaler's minimum, evicts the targets and
//! scales back down.

use super::temporary::{ensure_intact, overwritten};
use super::wait::{self, Wait};
use super::{WAIT_TIMEOUT, ahead, eviction, fetch_facts, planned_resolution};
use crate::context::{StepContext, StepResult};
use crate::step::eviction::Removal;
use pitstop_domain::base::text::pluralize;
use pitstop_domain::remedy::facts::{Autoscaler, CoveredPod, Workload};
use pitstop_domain::remedy::{BudgetFacts, analyze};
use pitstop_domain::{Change, Failure, FailureKind, Outcome, Remedy, Resolution, TemporaryChange};

/// Returns the workload that owns the targets, or the PDB's only workload.
pub(super) fn target_workload(facts: &BudgetFacts) -> Result<Workload, Failure> {
    let workloads =
        facts.workloads.as_ref().map_err(|reason| Failure::new(FailureKind::Unexpected, reason))?;
    let of_target = facts.targets().find_map(|pod| workloads.iter().find(|workload| workload.owns(&pod.row)));
    let workload = of_target.or_else(|| facts.single_workload()).cloned();
    workload.ok_or_else(|| failure!(Denied, "the pods have no scalable workload"))
}

/// Scales up, evicts the targets and waits until their replacements are Ready. The caller scales back down.
pub(super) async fn surge(ctx: &StepContext) -> StepResult {
    let facts = fetch_facts(ctx).await?;
    if facts.targets().next().is_none() {
        return Ok(Outcome::Done("the pods were already deleted".to_owned()));
    }
    let workload = target_workload(&facts)?;
    let delta = analyze(&facts).offer(Remedy::Surge).and_then(|offer| offer.surge);
    let delta = delta.ok_or_else(|| failure!(Denied, "scaling up would no longer help"))?;
    let temporary = match &workload.autoscaler {
        Ok(Some(autoscaler)) => raise_min_replicas(ctx, &workload, autoscaler, delta).await?,
        _ => scale_up(ctx, &workload, delta).await?,
    };
    move_targets(ctx, &facts, &temporary).await
}

/// Returns the surge of an earlier attempt if it is still in effect.
pub(super) async fn find_active(ctx: &StepContext) -> Option<TemporaryChange> {
    let change = ctx.checkpoint().pending_reverts.pop()?;
    let is_surge = matches!(change, TemporaryChange::OwnerScaled { .. } | TemporaryChange::HpaRaised { .. });
    (is_surge && ensure_intact(ctx, &change).await.is_ok()).then_some(change)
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
    let mut wait = Wait::new(ctx, WAIT_TIMEOUT);
    loop {
        let row = ctx.retry("reading the PDB", || ctx.cluster().fetch_budget(key)).await?.row;
        if row.is_current() && row.healthy >= needed && row.disrupted.is_empty() {
            return Ok(outcome);
        }
        wait.pause(format!("{} of {needed} pods are Ready; waiting before scaling down", row.healthy))
            .await?;
    }
}

/// Temporarily adds `delta` replicas to the workload.
async fn scale_up(ctx: &StepContext, workload: &Workload, delta: i32) -> Result<TemporaryChange, Failure> {
    let cluster = ctx.cluster();
    let owner = &workload.key;
    let original = ctx.retry("reading the replica count", || cluster.fetch_scale(owner)).await?;
    let change = TemporaryChange::OwnerScaled {
        owner: owner.clone(),
        before: original.replicas,
        ours: original.replicas + delta,
    };
    let TemporaryChange::OwnerScaled { before, ours: surged, .. } = &change else { return Ok(change) };

    let mutation = Change::Borrow(change.clone());
    ctx.retry("scaling up", || async {
        let current = cluster.fetch_scale(owner).await?;
        if current.replicas == *surged {
            return Ok(());
        }
        if current.replicas != *before || current.uid != owner.uid {
            return Err(overwritten(&format!("set {owner} to {}", current.replicas)).into());
        }
        let request = cluster.set_scale(owner, &current, *surged, &mutation, ctx.permit());
        ctx.apply_change(&mutation, request).await.map(drop)
    })
    .await?;
    ctx.set_status(format!("{owner} scaled from {before} to {surged}"));
    Ok(change)
}

/// Raises the autoscaler's minimum, since the autoscaler would undo a direct scale-up.
async fn raise_min_replicas(
    ctx: &StepContext,
    workload: &Workload,
    autoscaler: &Autoscaler,
    delta: i32,
) -> Result<TemporaryChange, Failure> {
    let cluster = ctx.cluster();
    let key = &autoscaler.key;
    let replicas =
        ctx.retry("reading the replica count", || cluster.fetch_scale(&workload.key)).await?.replicas;
    let original = ctx.retry("reading the autoscaler", || cluster.fetch_min_replicas(key)).await?;
    let surged = replicas + delta;
    let change = TemporaryChange::HpaRaised { autoscaler: key.clone(), before: original.min, ours: surged };
    let mutation = Change::Borrow(change.clone());
    ctx.retry("raising the autoscaler's minReplicas", || async {
        let current = cluster.fetch_min_replicas(key).await?;
        if current.min == Some(surged) {
            return Ok(());
        }
        if current.min != original.min || current.uid != key.uid {
            return Err(overwritten(&format!("set {key} to {}", current.min.unwrap_or(1))).into());
        }
        let request = cluster.set_min_replicas(key, &current, Some(surged), &mutation, ctx.permit());
        ctx.apply_change(&mutation, request).await.map(drop)
    })
    .await?;
    ctx.set_status(format!("{key} minReplicas set to {surged}"));
    Ok(change)
}
