//! Lets pods leave their local volumes only with consent, and records which of them did.
//!
//! The forecast step has asked already. But pods and annotations can change during a wait or before a resume, so
//! each attempt of a drain checks again before its first eviction.

use crate::check::forecast::{Depth, fetch_optional, forecast_inspecting};
use crate::context::StepContext;
use crate::step::guard::consent::{expect, judge_findings};
use pitstop_backend::clock::now;
use pitstop_domain::cluster::local_volume::Medium;
use pitstop_domain::cluster::workload::apps::Application;
use pitstop_domain::forecast::last_pod::Harm;
use pitstop_domain::health::acceptance::DataLoss;
use pitstop_domain::health::drain_findings::AppFinding;
use pitstop_domain::{
    DrainOptions, Failure, Forecast, Gate, GateId, NodeName, PodClass, PodRow, RunChange, StepKind, Text,
    Verdict,
};
use std::collections::BTreeSet;

/// The pods that may leave their volumes. The default allows all, for a remedy that has its own consent.
#[derive(Debug, Clone, Default)]
pub(crate) struct Cleared {
    /// The UIDs of the pods that were checked.
    checked: Option<BTreeSet<Text>>,
    may_erase: bool,
    may_leave_host: bool,
}

impl Cleared {
    /// Refuses a pod with local volumes that has arrived after the check.
    pub(crate) fn reclassify(&self, row: &PodRow, class: PodClass) -> PodClass {
        if class != PodClass::Evict || self.checked.as_ref().is_none_or(|pods| pods.contains(&row.key.uid)) {
            return class;
        }

        let erases = !self.may_erase && row.erased_volumes().next().is_some();
        let is_node_bound = row.is_node_agent();
        let leaves_host = !self.may_leave_host && !is_node_bound && !row.host_volumes([]).is_empty();
        if erases || leaves_host {
            return PodClass::Refuse(vec![
                "may have local data that the plan did not show (retry)".to_owned(),
            ]);
        }
        class
    }
}

/// Fails unless every loss of a volume on `nodes` is accepted. `pods` have just been listed on them.
pub(crate) async fn clear(
    ctx: &StepContext,
    nodes: &[NodeName],
    pods: &[PodRow],
) -> Result<Cleared, Failure> {
    let cluster = ctx.cluster();
    let options = ctx.shared.plan.drain.without_waits();
    let has_claims = pods.iter().any(|pod| !pod.claims.is_empty());
    // The forecast step has reported a missing permission.
    let list = || async { fetch_optional(has_claims, cluster.list_volumes(), "", &mut Vec::new()).await };
    let mut volumes = ctx.retry("reading the PersistentVolumes", list).await?.unwrap_or_default();
    volumes.retain(|volume| volume.host_path.is_some() && volume.pinned_host().is_none());

    let mut checked: BTreeSet<Text> = pods.iter().map(|pod| pod.key.uid.clone()).collect();
    if pods.iter().any(|pod| pod.needs_eviction() && pod.is_active() && pod.has_local_volumes(&volumes)) {
        // Only host data depends on where a replacement can run.
        let has_host_data =
            pods.iter().any(|pod| pod.needs_eviction() && !pod.host_volumes(&volumes).is_empty());
        checked = Box::pin(judge(ctx, nodes, if has_host_data { nodes } else { &[] })).await?;
    }

    let is_accepted = |finding| ctx.shared.accepted.contains(finding, ctx.step.kind);
    Ok(Cleared {
        checked: Some(checked),
        may_erase: options.delete_emptydir_data || is_accepted(&GateId::EmptyDir),
        may_leave_host: is_accepted(&GateId::HostData),
    })
}

/// Judges the volumes by a fresh forecast, and returns the UIDs of its pods.
async fn judge(
    ctx: &StepContext,
    nodes: &[NodeName],
    inspected: &[NodeName],
) -> Result<BTreeSet<Text>, Failure> {
    let options = DrainOptions { surge: false, ..ctx.shared.plan.drain.without_waits() };
    let waves = [nodes.to_vec()];
    let depth = Depth { inspected, shows_sizes: true, ..Depth::default() };
    let read = || Box::pin(forecast_inspecting(ctx.cluster(), &waves, depth, &options));
    let mut forecast = ctx.retry("reading the volumes of the pods", read).await?;

    let excused = ctx.checkpoint().drain.excused;
    for node in &mut forecast.nodes {
        node.pods.retain(|pod| !excused.contains(&pod.pod));
    }
    let accepted = forecast.grant(&ctx.shared.accepted, &options);
    let open = accepted.open(forecast.pods().flat_map(Forecast::data_findings));
    if let Some(failure) = judge_findings(ctx, open, &BTreeSet::new()).await {
        return Err(failure);
    }

    expect(ctx, forecast.pods().flat_map(Forecast::data_findings), &accepted)?;
    Ok(forecast.pods().map(|pod| pod.pod.uid.clone()).collect())
}

/// Removes the applications whose annotation accepts an outage for a lack of room. `evicted` are their pods.
pub(crate) async fn drop_accepted(ctx: &StepContext, homeless: &mut Vec<Harm>, mut evicted: Vec<&PodRow>) {
    evicted.retain(|pod| homeless.iter().any(|harm| harm.app == Application::owning(pod)));
    // What cannot be read accepts nothing.
    let annotations = ctx.cluster().read_acceptances(&evicted).await.unwrap_or_default();
    let accepted = ctx.shared.accepted.acceptances(&ctx.shared.plan.drain, &annotations);
    for mut harm in std::mem::take(homeless) {
        let last_pod = evicted.iter().rfind(|pod| harm.app == Application::owning(pod));
        harm.pod = last_pod.map(|pod| pod.key.clone());
        let finding = AppFinding::new(&GateId::LastReplica, &harm);
        match accepted.of(&finding) {
            Some(it) => {
                let gate = finding.id.gate(Verdict::Accepted(it.reason), harm.to_string(), now());
                ctx.emit_gate(Gate { has_kept_answer: it.source.is_kept(), ..gate }).await;
            }
            None => homeless.push(harm),
        }
    }
}

/// Adds the losses that the step has caused to the run's result: those of the pods that have left and, once a node
/// has been told to restart, what its pods had in memory.
pub(crate) async fn report_losses(ctx: &StepContext) {
    let checkpoint = ctx.checkpoint();
    let has_moved = |uid: &Text| checkpoint.drain.moved.values().any(|moved| moved.contains(uid.as_str()));
    let has_restarted = matches!(ctx.step.kind, StepKind::Reboot | StepKind::Power)
        && ctx.shared.events.with_step(ctx.index, |step| step.request_sent);
    let is_in_memory =
        |loss: &DataLoss| loss.harm.volumes().iter().all(|volume| volume.medium == Medium::Memory);

    let mut lost = Vec::new();
    for (uid, losses) in &checkpoint.forecast.data_losses {
        lost.extend(
            losses.iter().filter(|loss| has_moved(uid) || (has_restarted && is_in_memory(loss))).cloned(),
        );
    }
    report(ctx, lost).await;
}

/// Adds all expected losses to the run's result, for a remedy that has Kubernetes remove the pods.
pub(crate) async fn report_all(ctx: &StepContext) {
    report(ctx, ctx.checkpoint().forecast.data_losses.into_values().flatten().collect()).await;
}

async fn report(ctx: &StepContext, mut losses: Vec<DataLoss>) {
    ctx.shared.events.with_view(|view| losses.retain(|loss| !view.lost_data.contains(loss)));
    if !losses.is_empty() {
        ctx.shared.events.emit(RunChange::DataLost { step: ctx.index, losses }).await;
    }
}
