//! Makes temporary changes to PDBs, and reverts temporary changes to PDBs, replica counts and autoscalers.

use super::{ownership, record, scale};
use crate::context::{StepContext, StepResult};
use crate::store::change_status::{find_later_decision, find_later_surge};
use pitstop_backend::Error;
use pitstop_backend::kube::BudgetDetail;
use pitstop_domain::cluster::temporary_change::{ObjectKey, Witness};
use pitstop_domain::{BudgetKey, BudgetSpec, Change, Failure, FailureKind, Outcome, TemporaryChange};
use std::time::Duration;

const REVERT_TIMEOUT: Duration = Duration::from_mins(1);
const DRY_RUN_ATTEMPTS: u32 = 3;

/// The result of reverting a temporary change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum RevertOutcome {
    Reverted(String),
    /// The object has its original value.
    Unchanged(String),
    /// There is nothing to revert, because the object was replaced or someone else changed it. Holds the
    /// explanation.
    Superseded(String),
    /// Someone has since chosen or built on the value that the run set, so it stays. Holds the explanation.
    Claimed(String),
}

/// Completes a change that is about to be made. Fails if the API server would deny it or its undo.
pub(super) async fn prepare(ctx: &StepContext, change: TemporaryChange) -> Result<TemporaryChange, Failure> {
    for attempt in 1..=DRY_RUN_ATTEMPTS {
        match Box::pin(ctx.cluster().try_change(&change)).await {
            Ok(None) => break,
            Ok(Some(denial)) => {
                let hint = "choose a remedy without that edit, or ask the policy's owner for an exception";
                return Err(Failure::new(FailureKind::Denied, denial).with_hint(hint));
            }
            // The edit itself reports these.
            Err(error) if matches!(error.kind, FailureKind::Forbidden | FailureKind::NotFound) => break,
            Err(_) if attempt < DRY_RUN_ATTEMPTS => ctx.sleep_poll_interval().await,
            Err(error) => ctx.warn(format!("not checked: whether the edit can be undone ({error})")).await,
        }
    }
    ownership::trace(ctx, change).await
}

/// Temporarily changes a PDB's spec.
///
/// After a conflict the PDB is fetched again, and its spec must still be the recorded original.
pub(crate) async fn change_budget(
    ctx: &StepContext,
    original: &BudgetDetail,
    ours: BudgetSpec,
    reason: &str,
) -> Result<(), Failure> {
    let before = original.spec;
    let temporary = TemporaryChange::BudgetChanged {
        budget: original.row.key.clone(),
        uid: original.row.uid.clone(),
        before,
        ours,
        why: reason.to_owned(),
        trace: Box::default(),
    };

    let change = Change::Borrow(prepare(ctx, temporary).await?);
    let cluster = ctx.cluster();
    ctx.retry("updating the PDB", || async {
        let current = cluster.fetch_budget(&original.row.key).await?;
        if current.row.uid != original.row.uid {
            let message = format!("PDB {} was deleted and recreated", original.row.key);
            return Err(conflicting_change_error(&message));
        }
        if current.spec == ours {
            return Ok(());
        }
        if current.spec != before {
            let message =
                format!("another user or tool changed PDB {} to {}", original.row.key, current.spec);
            return Err(conflicting_change_error(&message));
        }

        let request = cluster.patch_budget(&current, &ours, &change, ctx.permit());
        ctx.apply_change(&change, request).await.map(drop)
    })
    .await
}

/// Builds a permanent error for a conflicting change by someone else, which a retry cannot fix.
fn conflicting_change_error(message: &str) -> Error {
    let hint = "find out who changed it, then diagnose the PDB again";
    Error::from(Failure::new(FailureKind::Refused, message).with_hint(hint))
}

/// Fails if another client has overwritten `change`. The remedy stops instead of reapplying it.
pub(crate) async fn ensure_intact(ctx: &StepContext, change: &TemporaryChange) -> Result<(), Failure> {
    match ctx.retry("checking the temporary change", || find_overwrite(ctx, change)).await? {
        Some(what) => Err(overwritten(&what)),
        None => Ok(()),
    }
}

pub(super) fn overwritten(what: &str) -> Failure {
    failure!(Refused, "another user or tool {what}").with_hint(
        "suspend the operator, autoscaler or GitOps tool that manages it, or choose another remedy",
    )
}

pub(super) async fn find_overwrite(
    ctx: &StepContext,
    change: &TemporaryChange,
) -> Result<Option<String>, Error> {
    let cluster = ctx.cluster();
    Ok(match change {
        TemporaryChange::OwnerScaled { owner, ours, .. } => {
            let replicas = cluster.fetch_scale(owner).await?.replicas;
            (replicas != *ours).then(|| format!("set {owner} to {replicas}"))
        }
        TemporaryChange::HpaRaised { autoscaler, ours, .. } => {
            let min = cluster.fetch_min_replicas(autoscaler).await?.min.unwrap_or(1);
            (min != *ours).then(|| format!("set {autoscaler} to {min}"))
        }
        TemporaryChange::BudgetChanged { budget, ours, .. } => {
            let spec = cluster.fetch_budget(budget).await?.spec;
            (spec != *ours).then(|| format!("set PDB {budget} to {spec}"))
        }
        // A later restart replaces the pods as well, so only the original template undoes this one.
        TemporaryChange::Restarting { owner, before, .. } => {
            let workload = cluster.fetch_workload(&owner.namespace, &owner.as_owner()).await?;
            (workload.restarted_at == *before).then(|| format!("restored the pod template of {owner}"))
        }
        TemporaryChange::NodesMarked { .. } | TemporaryChange::HostPod { .. } => None,
    })
}

/// Reverts all pending temporary changes in reverse order, and merges what happened into the step's `result`.
pub(crate) async fn revert_all(ctx: &StepContext, result: StepResult) -> StepResult {
    let mut messages = Vec::new();
    for change in ctx.checkpoint().edits.pending_reverts.into_iter().rev() {
        match tokio::time::timeout(REVERT_TIMEOUT, revert(ctx, &change)).await {
            Ok(Ok(text)) => messages.push(text),
            Ok(Err(failure)) => {
                let hint = revert_hint(&change, &failure);
                return Err(revert_failure(result, &change, &failure.to_string()).with_hint(hint));
            }
            Err(_) => return Err(revert_failure(result, &change, "no response within 1m")),
        }
    }

    if messages.is_empty() {
        return result;
    }

    let messages = messages.join("; ");
    match result {
        Ok(Outcome::Done(text)) => Ok(Outcome::Done(format!("{text}; {messages}"))),
        Ok(Outcome::Warned(text)) => Ok(Outcome::Warned(format!("{text}; {messages}"))),
        Err(failure) => Err(failure.with_cause(messages)),
        other => other,
    }
}

fn revert_failure(result: StepResult, change: &TemporaryChange, reason: &str) -> Failure {
    let failure = match result {
        Err(failure) => failure,
        Ok(_) => failure!(Refused, "the pods were evicted"),
    };
    let cause = format!("{}: not reverted yet ({reason})", change.describe());
    failure.with_cause(cause).with_hint(change.revert_command())
}

fn revert_hint(change: &TemporaryChange, failure: &Failure) -> String {
    // The rollback of a restart also fails in this way if it does not complete.
    if failure.kind == FailureKind::Refused && !matches!(change, TemporaryChange::Restarting { .. }) {
        return format!("ask the policy's owner for an exception, then run {}", change.revert_command());
    }
    change.revert_command()
}

/// Reverts one temporary change, retrying transient errors, and returns a description of what was done.
pub async fn revert(ctx: &StepContext, change: &TemporaryChange) -> Result<String, Failure> {
    let outcome = loop {
        let may_take_effect = ctx.shared.doubts.may_take_effect(change);
        let outcome = ctx.retry_undo("reverting", || try_revert(ctx, change)).await;
        // Writing the same value would not change the object's version, so nothing can stop a delayed
        // request.
        if !may_take_effect || !matches!(outcome, Ok(RevertOutcome::Unchanged(_))) {
            break outcome;
        }
        ctx.set_status("waiting for a request that has had no response".to_owned());
        tokio::time::sleep(ctx.settings().timing.poll).await;
    };

    let (mut message, may_own_field) = match outcome {
        Ok(RevertOutcome::Reverted(message)) if matches!(change, TemporaryChange::HpaRaised { .. }) => {
            (Box::pin(add_extra_pods(ctx, change, message)).await, true)
        }
        Ok(RevertOutcome::Reverted(message) | RevertOutcome::Unchanged(message)) => (message, true),
        Ok(RevertOutcome::Claimed(message)) => {
            ctx.warn(message.clone()).await;
            (message, true)
        }
        // If pitstop manages that other value, it is another run's.
        Ok(RevertOutcome::Superseded(message)) => {
            ctx.warn(message.clone()).await;
            (message, false)
        }
        Err(failure) if failure.kind == FailureKind::NotFound => {
            (format!("{}: no longer exists", change.summary()), false)
        }
        Err(failure) => {
            let hint = revert_hint(change, &failure);
            return Err(failure.with_hint(hint));
        }
    };

    // The change stays pending until here, so that a resume or an abort returns the field after a kill or a failure.
    if may_own_field && let Some(advice) = Box::pin(ownership::return_field(ctx, change)).await? {
        message += &format!("; {advice}");
    }
    Box::pin(record::remove(ctx, change)).await;
    ctx.mark_reverted(change).await?;
    Ok(message)
}

/// Restoring an autoscaler's minimum removes no pod, so this adds what remains to the `message`.
async fn add_extra_pods(ctx: &StepContext, change: &TemporaryChange, message: String) -> String {
    let Some(remark) = scale::describe_extra_pods(ctx, change).await else { return message };
    // If this is not saved, only the summary of a drain lacks it.
    let _ = ctx.save(|checkpoint| checkpoint.surge.extra_pods.extend([remark.clone()]));
    format!("{message}; {remark}")
}

async fn try_revert(ctx: &StepContext, change: &TemporaryChange) -> Result<RevertOutcome, Error> {
    match change {
        TemporaryChange::BudgetChanged { budget, uid, before, ours, .. } => {
            revert_budget(ctx, change, budget, uid, before, ours).await
        }
        TemporaryChange::OwnerScaled { owner, before, ours, .. } => {
            revert_scale(ctx, change, owner, *before, *ours).await
        }
        TemporaryChange::HpaRaised { autoscaler, before, ours, .. } => {
            revert_autoscaler(ctx, change, autoscaler, *before, *ours).await
        }
        TemporaryChange::Restarting { owner, before, ours, trace } => {
            Box::pin(super::rollout::roll_back(ctx, change, owner, before.as_deref(), ours, trace)).await
        }
        // These have their own undo, and must stay pending until it has run.
        TemporaryChange::NodesMarked { .. } | TemporaryChange::HostPod { .. } => {
            Err(Error::unexpected("revert", change.title(), "it edits no field"))
        }
    }
}

async fn revert_budget(
    ctx: &StepContext,
    change: &TemporaryChange,
    key: &BudgetKey,
    uid: &str,
    before: &BudgetSpec,
    ours: &BudgetSpec,
) -> Result<RevertOutcome, Error> {
    let cluster = ctx.cluster();
    let current = cluster.fetch_budget(key).await?;
    if current.row.uid != uid {
        return Ok(RevertOutcome::Superseded(format!("PDB {key} was deleted and recreated; not reverted")));
    }
    if current.spec == *before {
        return Ok(RevertOutcome::Unchanged(format!("PDB {key} is already at {before}")));
    }

    if current.spec != *ours {
        return Ok(RevertOutcome::Superseded(format!(
            "PDB {key} was changed externally to {} (pitstop set {ours}, originally {before}); not reverted",
            current.spec
        )));
    }
    if let Some(claimed) = find_claim(ctx, change).await? {
        return Ok(claimed);
    }

    let undo = Change::Return(change.clone());
    ctx.revert_change(&undo, cluster.patch_budget(&current, before, &undo, ctx.permit())).await?;
    Ok(RevertOutcome::Reverted(format!("PDB {key} reverted to {before}")))
}

async fn revert_scale(
    ctx: &StepContext,
    change: &TemporaryChange,
    owner: &ObjectKey,
    before: i32,
    ours: i32,
) -> Result<RevertOutcome, Error> {
    let cluster = ctx.cluster();
    let current = cluster.fetch_scale(owner).await?;
    if current.uid != owner.uid {
        return Ok(RevertOutcome::Superseded(format!("{owner} was deleted and recreated; not reverted")));
    }
    if current.replicas == before {
        return Ok(RevertOutcome::Unchanged(format!("{owner} is already scaled to {before}")));
    }

    if current.replicas != ours {
        return Ok(RevertOutcome::Superseded(format!(
            "{owner} was scaled externally to {} (pitstop set {ours}, originally {before}); not reverted",
            current.replicas
        )));
    }
    if let Some(claimed) = find_claim(ctx, change).await? {
        return Ok(claimed);
    }

    let undo = Change::Return(change.clone());
    ctx.revert_change(&undo, cluster.set_scale(owner, &current, before, &undo, ctx.permit())).await?;
    Ok(RevertOutcome::Reverted(format!("{owner} scaled back to {before}")))
}

async fn revert_autoscaler(
    ctx: &StepContext,
    change: &TemporaryChange,
    key: &ObjectKey,
    before: Option<i32>,
    ours: i32,
) -> Result<RevertOutcome, Error> {
    let cluster = ctx.cluster();
    let current = cluster.fetch_min_replicas(key).await?;
    let original_min = before.map_or_else(|| "the default".to_owned(), |count| count.to_string());
    if current.uid != key.uid {
        return Ok(RevertOutcome::Superseded(format!("{key} was deleted and recreated; not reverted")));
    }
    if current.min == before {
        return Ok(RevertOutcome::Unchanged(format!("{key} minReplicas is already {original_min}")));
    }

    if current.min != Some(ours) {
        return Ok(RevertOutcome::Superseded(format!(
            "{key} minReplicas was changed externally to {} (pitstop set {ours}, originally {original_min}); not \
             reverted",
            current.min.unwrap_or(1)
        )));
    }
    if let Some(claimed) = find_claim(ctx, change).await? {
        return Ok(claimed);
    }

    let undo = Change::Return(change.clone());
    ctx.revert_change(&undo, cluster.set_min_replicas(key, &current, before, &undo, ctx.permit())).await?;
    Ok(RevertOutcome::Reverted(format!("{key} minReplicas reverted to {original_min}")))
}

/// Call this after reading the value. The precondition of the revert then covers this read too.
async fn find_claim(ctx: &StepContext, change: &TemporaryChange) -> Result<Option<RevertOutcome>, Error> {
    let is_inherited = change.site().is_some_and(|site| site.run != ctx.shared.run);
    let witness = if ctx.shared.is_resumed || is_inherited { Witness::Later } else { Witness::Continuous };
    if witness == Witness::Later
        && let Some(why) = Box::pin(find_later_surge(ctx.cluster(), change)).await?
    {
        return Ok(Some(RevertOutcome::Superseded(format!(
            "{}, but {why}; not reverted",
            change.describe()
        ))));
    }

    let why = Box::pin(find_later_decision(ctx.cluster(), change, witness)).await?;
    Ok(why.map(|why| RevertOutcome::Claimed(format!("{}, but {why}; not reverted", change.describe()))))
}
