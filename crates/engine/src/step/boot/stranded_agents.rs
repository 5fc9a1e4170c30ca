//! Lets a node be uncordoned although a DaemonSet's pod on it waits for a pinned pod, which needs that uncordon.

use crate::context::StepContext;
use pitstop_backend::clock::now;
use pitstop_domain::cluster::workload::apps::{Application, group_by_app};
use pitstop_domain::{Gate, GateId, Offender, Verdict};

/// Removes from `node-restored` the pods of DaemonSets that are Ready on no other node either. Those show nothing about
/// this node, and the recovery after the uncordon judges them.
pub(in crate::step) async fn defer(ctx: &StepContext, gates: &mut [Gate]) {
    let is_open = |gate: &&mut Gate| gate.name == GateId::NodeRestored && gate.verdict == Verdict::Failed;
    let Some(gate) = gates.iter_mut().find(is_open) else { return };
    if ctx.checkpoint().forecast.planned_harm.values().all(|planned| planned.pinned.is_empty()) {
        return;
    }

    let mut remaining = Vec::new();
    for offender in &gate.offenders {
        if !is_down_everywhere(ctx, offender).await {
            remaining.push(offender.clone());
        }
    }
    if remaining.len() < gate.offenders.len() {
        let evidence = "a DaemonSet that is Ready on no node is judged after the uncordon";
        *gate = GateId::NodeRestored.result(remaining, evidence, now()).with_deadline(ctx.deadline);
        ctx.emit_gates(std::slice::from_ref(gate)).await;
    }
}

async fn is_down_everywhere(ctx: &StepContext, offender: &Offender) -> bool {
    let Some(namespace) = &offender.namespace else { return false };
    let Ok(pods) = ctx.cluster().list_pods_in_namespace(namespace).await else { return false };
    let pod = pods.iter().find(|pod| pod.is_daemon() && pod.key.name == offender.name.as_str());
    let Some(app) = pod.and_then(Application::from_pod) else { return false };

    let now = ctx.server_now().await;
    let own = group_by_app(&pods, now).remove(&app).unwrap_or_default();
    own.ready.is_empty() && own.unready.len() > 1
}
