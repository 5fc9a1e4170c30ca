//! Clears a NOSPACE alarm: compacts the history, disarms the alarm and verifies that etcd accepts writes.

use super::member::defragment_node;
use crate::context::{StepContext, StepResult};
use crate::step::checks::defrag::checks::{
    DefragTarget, checks, does_not_fit_hint, member_name, not_selected_hint,
};
use crate::step::checks::defrag::{refresh, require};
use futures::FutureExt as _;
use pitstop_backend::clock::now;
use pitstop_backend::etcd::EtcdCluster;
use pitstop_domain::base::text::pluralize;
use pitstop_domain::base::time::format_duration;
use pitstop_domain::run::undo::defrag;
use pitstop_domain::{
    Change, Failure, FailureKind, Gate, GateId, MemberRow, NodeName, Offender, OffenderKind, Outcome,
    RunView, SkipReason, StepKind, StepState, StepView, Verdict, cmd,
};

/// Compacts the history of each etcd cluster that is full.
pub(crate) async fn compact(ctx: &StepContext) -> StepResult {
    let change = Change::Defragment("compact the history of etcd".to_owned());
    let mut outcome = Outcome::not_needed("etcd is not full; the API servers compact it every few minutes");
    for cluster in refresh(ctx).await?.iter().filter(|cluster| cluster.view.is_full()) {
        ctx.retry("compacting", || ctx.apply_change(&change, cluster.client.compact(ctx.permit()).boxed()))
            .await?;
        outcome = Outcome::Done("compacted the key history".to_owned());
    }
    Ok(outcome)
}

/// Disarms the alarm if every member is below its quota, then verifies that a write succeeds and the alarm
/// stays off.
pub(crate) async fn disarm(ctx: &StepContext) -> StepResult {
    let steps = ctx.shared.events.with_view(|view: &RunView| view.steps.clone()).unwrap_or_default();
    let has_compacted = steps.iter().any(|step| step.step.kind == StepKind::Compact && step.state.is_done());
    let is_retry = steps.get(ctx.index).is_some_and(|step| step.attempts > 1);
    let mut clusters = refresh(ctx).await?;
    if !has_compacted && !is_retry && !clusters.iter().any(|cluster| cluster.view.is_full()) {
        return Ok(Outcome::not_needed("no active alarm"));
    }

    let is_allowed = |step: &&StepView| {
        step.step.kind == StepKind::Defragment
            && !matches!(step.state, StepState::Ended(Outcome::Skipped(SkipReason::LeftOut), _))
    };
    let nodes: Vec<NodeName> =
        steps.iter().filter(is_allowed).filter_map(|step| step.step.node.clone()).collect();

    // The alarm was raised after the compaction step, or the user may have deleted objects since the last
    // attempt.
    if (!has_compacted || is_retry)
        && DefragTarget::all(&clusters).any(|target| target.member.is_over_quota())
    {
        shrink_again(ctx, &nodes).boxed().await?;
        clusters = refresh(ctx).await?;
    }
    require(ctx, &[below_quota(&clusters, &nodes)]).await?;

    let change = defrag::disarm();
    let mut disarmed = 0;
    for cluster in clusters.iter().filter(|cluster| cluster.view.has_nospace()) {
        let request = || ctx.apply_change(&change, cluster.client.disarm(ctx.permit()).boxed());
        disarmed += ctx.retry("disarming the alarm", request).await?;
    }

    let verified = verify(ctx, &clusters).boxed().await?;
    Ok(Outcome::Done(format!("{} disarmed; {verified}", pluralize(disarmed, "alarm"))))
}

/// Compacts, then defragments the members on `nodes` that are over their quota.
async fn shrink_again(ctx: &StepContext, nodes: &[NodeName]) -> Result<(), Failure> {
    require(ctx, &checks(ctx.backends(), &ctx.shared.plan.nodes).await).await?;
    compact(ctx).await?;
    for node in nodes {
        let skip =
            |target: DefragTarget<'_>| (!target.member.is_over_quota()).then(|| "below its quota".to_owned());
        if let Outcome::Done(sizes) = defragment_node(ctx, node, skip).await? {
            ctx.note(sizes).await;
        }
    }
    Ok(())
}

/// Checks that no member of a full cluster would raise the alarm again. `nodes` are those that the run
/// defragments.
fn below_quota(clusters: &[EtcdCluster], nodes: &[NodeName]) -> Gate {
    let is_included =
        |member: &MemberRow| !member.learner && member.node.as_ref().is_some_and(|node| nodes.contains(node));
    let mut offenders = Vec::new();
    let mut sizes = Vec::new();
    let mut verdict = Verdict::Passed;
    for DefragTarget { cluster, member } in DefragTarget::all(clusters) {
        let name = member_name(&cluster.view, member);
        match member.current_status() {
            None if cluster.view.is_full() => {
                let what = "is unreachable, so its size is unknown and the alarm was not disarmed";
                let hint =
                    "recover the member and retry; if it is permanently lost, run etcdctl alarm disarm";
                offenders.push(Offender::new(OffenderKind::EtcdMember, name, what).hint(hint));
            }
            None => {}
            Some(status) if member.is_over_quota() => {
                let what =
                    format!("is still over its quota ({}), so the alarm was not disarmed", status.sizes());
                let hint = if is_included(member) { does_not_fit_hint() } else { not_selected_hint(member) };
                offenders.push(Offender::new(OffenderKind::EtcdMember, name, what).hint(hint));
            }
            Some(status) => {
                if status.quota.is_none() {
                    verdict = Verdict::NotApplicable;
                }
                sizes.push(format!("{name}: {}", status.sizes()));
            }
        }
    }

    if offenders.is_empty() {
        GateId::EtcdQuota.gate(verdict, sizes.join("; "), now())
    } else {
        GateId::EtcdQuota.failed(offenders, now())
    }
}

/// Writes to each cluster, lets the control plane catch up on its own writes, and checks that no alarm
/// returned.
async fn verify(ctx: &StepContext, clusters: &[EtcdCluster]) -> Result<String, Failure> {
    let change = Change::Defragment("test a write to etcd".to_owned());
    for cluster in clusters {
        let write = || ctx.apply_change(&change, cluster.client.test_write(ctx.permit()).boxed());
        ctx.retry("testing a write", write).await.map_err(|failure| {
            if failure.kind == FailureKind::Denied { failure.with_hint(does_not_fit_hint()) } else { failure }
        })?;
    }

    let interval = ctx.settings().timing.verify_interval;
    let period = format_duration(interval);
    ctx.set_status(format!("a test write succeeded; checking that the alarm stays off for {period}"));
    tokio::time::sleep(interval).await;

    let clusters = refresh(ctx).await?;
    for view in clusters.iter().map(|cluster| &cluster.view) {
        let label = view.label();
        if view.is_full() {
            let failure = failure!(Denied, "{label} is full again {period} after the alarm was disarmed");
            return Err(failure.with_hint(does_not_fit_hint()));
        }
        if !view.leader().is_some_and(MemberRow::is_serving) {
            let failure = failure!(
                Denied,
                "could not verify that the alarm stays off: {label} has no reachable leader"
            );
            return Err(failure.with_hint(format!("run {}, then retry", cmd!("pitstop check"))));
        }
    }

    for target in DefragTarget::all(&clusters) {
        if let Some((percent @ 80.., false)) = target.member.quota_usage() {
            let advice = "delete objects or raise the quota soon";
            ctx.warn(format!("{} is still at {percent}% of its quota; {advice}", target.name())).await;
        }
    }
    Ok(format!("a test write succeeded and the alarm stayed off for {period}"))
}
