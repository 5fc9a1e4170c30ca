//! Plans the steps for rebooting a node.

use super::{PlanInput, control_plane_only, if_locking};
use crate::step;
use pitstop_domain::{GateId, NodeName, NodeRow, Request, Step, StepKind};

/// Builds all steps of a reboot. Those that do not apply to the node are included and marked as such.
pub(super) fn steps(node: &NodeName, request: &Request, input: &PlanInput) -> Vec<Step> {
    let drain = &request.drain;
    let is_control_plane = input.cluster.hosts_control_plane_or_etcd(node);
    let timing = &input.settings.timing;
    let if_control_plane = |step: Step| control_plane_only(node, is_control_plane, step);
    let if_locked = |step: Step| if_locking(request.lock, step);
    let if_draining = |step: Step| {
        let reason = drain.skip.then(|| "pods remain on the node and stop with it (--no-drain)".to_owned());
        Step { not_applicable: reason, ..step }
    };

    let mut steps = vec![
        step::guard::preflight::plan(node, is_control_plane, timing),
        if_locked(step::node::lock::plan(node, &input.settings)),
        if_control_plane(step::etcd::backup::plan(Some(node), input, true)),
        if_draining(step::drain::predict::plan(node, drain)),
        step::drain::cordon::plan_for_service(node),
        if_control_plane(step::etcd::leader::plan(node, input)),
        if_draining(step::drain::plan(node, drain)),
        if_draining(step::guard::residual::plan(node)),
    ];

    let cordon = steps.iter().position(|step| step.kind == StepKind::Cordon);
    if let Some((cordon, wait)) = cordon.zip(step::drain::pod_wait::plan(std::slice::from_ref(node), drain)) {
        steps.insert(cordon + 1, wait);
    }

    let group = input.cluster.nodes.get(node).and_then(NodeRow::managed_group);
    steps[0].unchecked.extend(
        group.map(|group| format!("whether the provider replaces {node} (in {group}) during the reboot")),
    );

    let mut verify = step::service::verify::plan(node, is_control_plane, timing);
    verify.gates.push(GateId::PodNetwork);

    steps.extend(step::service::patch::plan(node, &input.settings));
    steps.extend([
        step::guard::recheck::plan(node, is_control_plane, timing),
        step::service::reboot::plan(node, input),
        step::service::reboot::plan_shutdown(node, &input.settings),
        step::service::node_return::plan(node, timing),
        verify,
        step::drain::cordon::plan_revert(node),
        step::checks::settle::plan(node, is_control_plane, timing),
        step::checks::workload_recovery::plan(node),
        if_locked(step::node::lock::plan_release(node, &input.settings)),
    ]);
    steps
}
