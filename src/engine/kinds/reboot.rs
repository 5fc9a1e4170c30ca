//! Plans the steps for rebooting a node.

use super::{PlanInput, Request, locked, only_master};
use crate::domain::ids::NodeName;
use crate::domain::node::NodeRow;
use crate::domain::plan::Step;
use crate::engine::step;

/// Builds all steps of a reboot. Those that do not apply to the node are included and marked as such.
pub(super) fn steps(node: &NodeName, request: &Request, facts: &PlanInput) -> Vec<Step> {
    let drain = &request.drain;
    let is_master = facts.cluster.hosts_control_plane_or_etcd(node);
    let timing = &facts.settings.timing;
    let only_master = |step: Step| only_master(node, is_master, step);
    let locked = |step: Step| locked(request.lock, step);
    let emptied = |step: Step| {
        let why = drain.skip.then(|| "the pods stay on the node and stop with it (--no-drain)".to_owned());
        Step { not_applicable: why, ..step }
    };
    let mut steps = vec![
        step::preflight::plan(node, is_master, timing),
        locked(step::lock::plan(node, &facts.settings)),
        only_master(step::backup::plan(Some(node), facts, true)),
        emptied(step::predict::plan(node, drain)),
        step::cordon::plan_for_service(node),
        only_master(step::leader::plan(node, facts)),
        emptied(step::drain::plan(node, drain)),
        emptied(step::residual::plan(node)),
    ];
    let group = facts.cluster.nodes.get(node).and_then(NodeRow::managed_group);
    steps[0].unchecked.extend(
        group.map(|group| format!("whether its provider replaces {node} meanwhile, which is in {group}")),
    );
    steps.extend(step::patch::plan(node, &facts.settings));
    steps.extend([
        step::recheck::plan(node, is_master, timing),
        step::reboot::plan(node, facts),
        step::reboot::plan_down(node, &facts.settings),
        step::back::plan(node, timing),
        step::verify::plan(node, is_master, timing),
        step::cordon::plan_return(node),
        step::settle::plan(node, is_master, timing),
        step::aftermath::plan(node),
        locked(step::lock::plan_return(node, &facts.settings)),
    ]);
    steps
}
