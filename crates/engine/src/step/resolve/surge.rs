//! The surge remedy, which scales the owner up or raises its autoscaler's minimum, evicts the targets and scales back down.

use super::stall::Stall;
use super::wait::{self, BudgetCheck};
use super::{WAIT_TIMEOUT, ahead, eviction, fetch_facts, planned_resolution};
use crate::context::{StepContext, StepResult};
use pitstop_domain::base::text::pluralize;
use pitstop_domain::cluster::temporary_change::ObjectKey;
use pitstop_domain::remedy::facts::{Autoscaler, CoveredPod, Workload};
use pitstop_domain::remedy::{BudgetFacts, analyze};
use pitstop_domain::{BudgetRow, Change, Failure, FailureKind, Outcome, Remedy, Resolution, TemporaryChange};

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
    (is_surge && ensure_surge_intact(ctx, &change).await.is_ok()).then_some(change)
}

/// Continues a surge that is still in effect. It is not sized again, because its own pods would distort the analysis.
pub(super) async fn resume(ctx: &StepContext, temporary: &TemporaryChange) -> StepResult {
    ctx.emit_temporary_changes().await;
    move_targets(ctx, &fetch_facts(ctx).await?, temporary).await
}

/// Evicts the targets that still exist, and waits until the original number of pods is Ready.
async fn move_targets(ctx: &StepContext, facts: &BudgetFacts, temporary: &TemporaryChange) -> StepResult {
    let Resolution { budget: key, targets, pending, healthy, .. } = planned_resolution(ctx)?;
    let stall = Stall::new(ctx);
    let ensure_intact = || async {
        stall.report("waiting for the new pods to become Ready".to_owned()).await;
        ensure_surge_intact(ctx, temporary).await
    };
    // The update itself evicts the pods of the nodes that it has not reached.
    let is_due =
        |pod: &CoveredPod| pending.is_empty() || facts.node_of(&pod.row).is_some_and(|node| node.cordoned);
    for target in targets.iter().filter(|target| facts.pod(&target.pod).is_some_and(is_due)) {
        wait::watch_budget_until(ctx, key, WAIT_TIMEOUT, wait::check_disruption_allowed, ensure_intact)
            .await
            .map_err(|failure| stall.explain(failure))?;
        let message = eviction::evict(ctx, target).await?;
        ctx.note(message).await;
        eviction::wait_for_deletion(ctx, target).await?;
    }
    let outcome = if pending.is_empty() {
        Outcome::Done(format!("{} evicted; replacements are Ready", pluralize(targets.len(), "pod")))
    } else {
        Box::pin(ahead::keep_surge(ctx, temporary)).await?
    };
    // The last replacement may not fit, and scaling down removes pods that are not Ready first.
    let needed = healthy.unwrap_or(facts.budget.desired);
    let evaluate = |row: &BudgetRow| {
        if row.is_current() && row.healthy >= needed && row.disrupted.is_empty() {
            return BudgetCheck::Satisfied;
        }
        BudgetCheck::Pending(format!(
            "{} of {needed} pods are Ready; waiting before scaling down",
            row.healthy
        ))
    };
    wait::watch_budget_until(ctx, key, WAIT_TIMEOUT, evaluate, ensure_intact)
        .await
        .map_err(|failure| stall.explain(failure))?;
    Ok(outcome)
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
            return Err(concurrent_change_failure(owner, &current.replicas.to_string()).into());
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
            return Err(concurrent_change_failure(key, &current.min.unwrap_or(1).to_string()).into());
        }
        let request = cluster.set_min_replicas(key, &current, Some(surged), &mutation, ctx.permit());
        ctx.apply_change(&mutation, request).await.map(drop)
    })
    .await?;
    ctx.set_status(format!("{key} minReplicas set to {surged}"));
    Ok(change)
}

fn concurrent_change_failure(key: &ObjectKey, value: &str) -> Failure {
    failure!(Refused, "another user or tool set {key} to {value}")
        .with_hint("suspend the autoscaler or GitOps tool that manages it, or choose another remedy")
}

/// Fails if another client has overwritten the surge. The remedy stops instead of reapplying it.
pub(super) async fn ensure_surge_intact(ctx: &StepContext, change: &TemporaryChange) -> Result<(), Failure> {
    let cluster = ctx.cluster();
    let (key, current, surged) = match change {
        TemporaryChange::OwnerScaled { owner, ours, .. } => (
            owner,
            ctx.retry("reading the replica count", || cluster.fetch_scale(owner)).await?.replicas,
            *ours,
        ),
        TemporaryChange::HpaRaised { autoscaler, ours, .. } => {
            let hpa = ctx.retry("reading the autoscaler", || cluster.fetch_min_replicas(autoscaler)).await?;
            (autoscaler, hpa.min.unwrap_or(1), *ours)
        }
        TemporaryChange::BudgetChanged { .. }
        | TemporaryChange::Restarting { .. }
        | TemporaryChange::NodesMarked { .. }
        | TemporaryChange::HostPod { .. } => return Ok(()),
    };
    if current == surged { Ok(()) } else { Err(concurrent_change_failure(key, &current.to_string())) }
}
