//! Raises a workload's replica count, or its autoscaler's minimum, as a temporary change.

use super::record;
use super::temporary::{find_overwrite, overwritten, prepare};
use crate::context::StepContext;
use pitstop_backend::Error;
use pitstop_domain::cluster::temporary_change::{EditTrace, RecordSite};
use pitstop_domain::remedy::facts::{Autoscaler, Workload};
use pitstop_domain::{Change, Failure, NodeName, TemporaryChange};

/// Temporarily adds `delta` pods to the workload, so that its pods can leave `node`.
pub(crate) async fn raise(
    ctx: &StepContext,
    workload: &Workload,
    delta: i32,
    node: Option<NodeName>,
) -> Result<TemporaryChange, Failure> {
    let site = node.map(|node| RecordSite { node, run: ctx.shared.run.clone() });
    let trace = Box::new(EditTrace { site, ..EditTrace::default() });
    match &workload.autoscaler {
        Ok(Some(autoscaler)) => raise_min_replicas(ctx, workload, autoscaler, delta, trace).await,
        _ => scale_up(ctx, workload, delta, trace).await,
    }
}

/// Describes how someone else has undone the start of successors, if they have. A higher count does no harm.
pub(crate) async fn find_undoing(
    ctx: &StepContext,
    change: &TemporaryChange,
) -> Result<Option<String>, Error> {
    let cluster = ctx.cluster();
    let (object, count, ours) = match change {
        TemporaryChange::OwnerScaled { owner, ours, .. } => {
            (owner, cluster.fetch_scale(owner).await?.replicas, ours)
        }
        TemporaryChange::HpaRaised { autoscaler, ours, .. } => {
            (autoscaler, cluster.fetch_min_replicas(autoscaler).await?.min.unwrap_or(1), ours)
        }
        _ => return find_overwrite(ctx, change).await,
    };
    Ok((count < *ours).then(|| format!("set {object} to {count}")))
}

/// Returns the count for which the surge was sized. A newer reading could include another run's surge, and this
/// one would add to it.
async fn judged_count(ctx: &StepContext, workload: &Workload) -> Result<i32, Failure> {
    if let Some(replicas) = workload.replicas {
        return Ok(replicas);
    }
    Ok(ctx.retry("reading the replica count", || ctx.cluster().fetch_scale(&workload.key)).await?.replicas)
}

/// Temporarily adds `delta` replicas to the workload.
async fn scale_up(
    ctx: &StepContext,
    workload: &Workload,
    delta: i32,
    trace: Box<EditTrace>,
) -> Result<TemporaryChange, Failure> {
    let cluster = ctx.cluster();
    let owner = &workload.key;
    let before = judged_count(ctx, workload).await?;
    let surged = before + delta;
    let change = TemporaryChange::OwnerScaled { owner: owner.clone(), before, ours: surged, trace };
    let change = prepare(ctx, change).await?;

    let mutation = Change::Borrow(change.clone());
    ctx.retry("scaling up", || async {
        let current = cluster.fetch_scale(owner).await?;
        if current.replicas == surged {
            return Ok(());
        }
        if current.replicas != before || current.uid != owner.uid {
            return Err(overwritten(&format!("set {owner} to {}", current.replicas)).into());
        }
        let request = cluster.set_scale(owner, &current, surged, &mutation, ctx.permit());
        record::apply(ctx, &change, request).await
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
    mut trace: Box<EditTrace>,
) -> Result<TemporaryChange, Failure> {
    let cluster = ctx.cluster();
    let key = &autoscaler.key;
    let replicas = judged_count(ctx, workload).await?;
    let original = ctx.retry("reading the autoscaler", || cluster.fetch_min_replicas(key)).await?;
    let surged = replicas + delta;
    trace.target = Some((workload.key.clone(), replicas));
    let change =
        TemporaryChange::HpaRaised { autoscaler: key.clone(), before: original.min, ours: surged, trace };
    let change = prepare(ctx, change).await?;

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
        record::apply(ctx, &change, request).await
    })
    .await?;
    ctx.set_status(format!("{key} minReplicas set to {surged}"));
    Ok(change)
}

/// Describes the extra pods that remain after an autoscaler's minimum was restored, if there are any.
pub(super) async fn describe_extra_pods(ctx: &StepContext, change: &TemporaryChange) -> Option<String> {
    let TemporaryChange::HpaRaised { autoscaler, trace, .. } = change else { return None };
    let (workload, before) = trace.target.clone()?;
    let cluster = ctx.cluster();
    let (scale, minimum) =
        futures::join!(cluster.fetch_scale(&workload), cluster.fetch_min_replicas(autoscaler));
    let (Ok(scale), Ok(minimum)) = (scale, minimum) else {
        return Some(format!("{workload} may keep its extra pod until its autoscaler scales down"));
    };

    let count = scale.replicas;
    if count <= before {
        return None;
    }
    let Some(why) = minimum.why_never_lower else {
        // The result of a run repeats this, by when the autoscaler may have acted.
        return Some(format!("{workload} was left at {count} replicas for its autoscaler to scale down"));
    };
    let scaled =
        TemporaryChange::OwnerScaled { owner: workload.clone(), before, ours: count, trace: Box::default() };
    Some(format!(
        "{workload} may stay at {count} replicas, because its autoscaler {why}: {}",
        scaled.revert_command()
    ))
}
