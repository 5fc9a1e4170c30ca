//! Clears a NOSPACE alarm: compacts the history, disarms the alarm and verifies that etcd accepts writes.

use super::checks::{DefragTarget, checks, does_not_fit_hint, member_name, not_selected_hint};
use super::member::defragment_node;
use super::{refresh, require};
use crate::backend::clock::now;
use crate::backend::etcd::EtcdCluster;
use crate::domain::change::Change;
use crate::domain::etcd::MemberRow;
use crate::domain::gate::{Gate, GateId, Offender, Verdict};
use crate::domain::ids::NodeName;
use crate::domain::plan::StepKind;
use crate::domain::report::{FailureKind, Report};
use crate::domain::run::{Outcome, RunView, Skip, StepState, StepView};
use crate::domain::text::count;
use crate::domain::time::brief;
use crate::domain::undo::defrag;
use crate::engine::job::{Job, StepEnding};
use futures::FutureExt as _;

/// Compacts the history of each etcd cluster that is full.
pub(in crate::engine::step) async fn compact(job: &Job) -> StepEnding {
    let change = Change::Defragment("compact the history of etcd".to_owned());
    let mut outcome = Outcome::needless("etcd is not full; the API servers compact it every few minutes");
    for cluster in refresh(job).await?.iter().filter(|cluster| cluster.view.is_full()) {
        job.patiently("compacting", || job.change(&change, cluster.client.compact(job.permit()).boxed()))
            .await?;
        outcome = Outcome::Done("compacted the key history".to_owned());
    }
    Ok(outcome)
}

/// Disarms the alarm if every member is below its quota, then verifies that a write succeeds and the alarm stays off.
pub(in crate::engine::step) async fn disarm(job: &Job) -> StepEnding {
    let steps = job.shared.events.look(|view: &RunView| view.steps.clone()).unwrap_or_default();
    let has_compacted = steps.iter().any(|step| step.step.kind == StepKind::Compact && step.state.is_done());
    let is_retry = steps.get(job.index).is_some_and(|step| step.attempts > 1);
    let mut clusters = refresh(job).await?;
    if !has_compacted && !is_retry && !clusters.iter().any(|cluster| cluster.view.is_full()) {
        return Ok(Outcome::needless("there is no alarm"));
    }
    let is_allowed = |step: &&StepView| {
        step.step.kind == StepKind::Defragment
            && !matches!(step.state, StepState::Ended(Outcome::Skipped(Skip::LeftOut), _))
    };
    let nodes: Vec<NodeName> =
        steps.iter().filter(is_allowed).filter_map(|step| step.step.node.clone()).collect();
    // The alarm was raised after the compaction step, or the user may have deleted objects since the last attempt.
    if (!has_compacted || is_retry) && members(&clusters).any(|target| target.member.is_over_quota()) {
        shrink_again(job, &nodes).boxed().await?;
        clusters = refresh(job).await?;
    }
    require(job, &[below_quota(&clusters, &nodes)]).await?;
    let (change, mut disarmed) = (defrag::disarm(), 0);
    for cluster in clusters.iter().filter(|cluster| cluster.view.has_nospace()) {
        let request = || job.change(&change, cluster.client.disarm(job.permit()).boxed());
        disarmed += job.patiently("disarming the alarm", request).await?;
    }
    let verified = verify(job, &clusters).boxed().await?;
    Ok(Outcome::Done(format!("{} disarmed; {verified}", count(disarmed, "alarm"))))
}

fn members(clusters: &[EtcdCluster]) -> impl Iterator<Item = DefragTarget<'_>> {
    clusters
        .iter()
        .flat_map(|cluster| cluster.view.members.iter().map(move |member| DefragTarget { cluster, member }))
}

/// Compacts, then defragments the members on `nodes` that are over their quota.
async fn shrink_again(job: &Job, nodes: &[NodeName]) -> Result<(), Report> {
    require(job, &checks(job.backends(), &job.shared.plan.nodes).await).await?;
    compact(job).await?;
    for node in nodes {
        let skip =
            |target: DefragTarget<'_>| (!target.member.is_over_quota()).then(|| "below its quota".to_owned());
        if let Outcome::Done(sizes) = defragment_node(job, node, skip).await? {
            job.note(sizes).await;
        }
    }
    Ok(())
}

/// Checks that no member of a full cluster would raise the alarm again. `nodes` are those that the run defragments.
fn below_quota(clusters: &[EtcdCluster], nodes: &[NodeName]) -> Gate {
    let is_included =
        |member: &MemberRow| !member.learner && member.node.as_ref().is_some_and(|node| nodes.contains(node));
    let (mut offenders, mut sizes, mut verdict) = (Vec::new(), Vec::new(), Verdict::Passed);
    for DefragTarget { cluster, member } in members(clusters) {
        let name = member_name(&cluster.view, member);
        match member.current_status() {
            None if cluster.view.is_full() => {
                let what = "is unreachable, so its size is unknown and the alarm was not disarmed";
                let hint =
                    "bring the member back and retry; if it is permanently lost, run etcdctl alarm disarm";
                offenders.push(Offender::new("EtcdMember", name, what).hint(hint));
            }
            None => {}
            Some(status) if member.is_over_quota() => {
                let what =
                    format!("is still over its quota ({}), so the alarm was not disarmed", status.sizes());
                let hint = if is_included(member) { does_not_fit_hint() } else { not_selected_hint(member) };
                offenders.push(Offender::new("EtcdMember", name, what).hint(hint));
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

/// Writes to each cluster, lets the control plane catch up on its own writes, and checks that no alarm returned.
async fn verify(job: &Job, clusters: &[EtcdCluster]) -> Result<String, Report> {
    let change = Change::Defragment("test a write to etcd".to_owned());
    for cluster in clusters {
        let write = || job.change(&change, cluster.client.test_write(job.permit()).boxed());
        job.patiently("testing a write", write).await.map_err(|report| {
            if report.kind == FailureKind::Denied { report.hint(does_not_fit_hint()) } else { report }
        })?;
    }
    let interval = job.backends().settings.timing.verify_interval;
    job.say(format!("a test write succeeded; checking that the alarm stays off for {}", brief(interval)));
    tokio::time::sleep(interval).await;
    let clusters = refresh(job).await?;
    for view in clusters.iter().map(|cluster| &cluster.view) {
        if view.is_full() {
            let message =
                format!("{} is full again {} after the alarm was disarmed", view.label(), brief(interval));
            return Err(Report::new(FailureKind::Denied, message).hint(does_not_fit_hint()));
        }
        if !view.leader().is_some_and(MemberRow::serves) {
            let message = format!(
                "could not verify that the alarm stays off: {} has no reachable leader",
                view.label()
            );
            return Err(Report::new(FailureKind::Denied, message)
                .hint(format!("run {}, then retry", crate::cmd!("pitstop check"))));
        }
    }
    for target in members(&clusters) {
        if let Some((percent @ 80.., false)) = target.member.fill() {
            job.warn(format!(
                "{} is still at {percent}% of its quota; delete objects or raise the quota soon",
                target.name()
            ))
            .await;
        }
    }
    Ok(format!("a test write succeeded and the alarm stayed off for {}", brief(interval)))
}
