//! Plans the steps for power-cycling or powering off a node.

use super::PlanInput;
use crate::step;
use pitstop_domain::{LockChoice, NodeName, NodeRow, Request, Step};

/// Builds the steps that cut a node's power.
///
/// A control-plane node requires the lock, as for a reboot. The lock step can be skipped, because the API
/// server may be down along with the node.
pub(super) fn steps(node: &NodeName, request: &Request, input: &PlanInput) -> Vec<Step> {
    let is_locked = input.cluster.hosts_control_plane_or_etcd(node) && request.lock != LockChoice::Without;
    let mut power_step =
        step::service::power::plan(node, request.kind, request.next_boot, &input.settings.service, is_locked);
    if input.cluster.nodes.get(node).is_some_and(NodeRow::is_ready) {
        power_step.what.push_str(&format!("; {node} is Ready, so a reboot would shut it down gracefully"));
    }
    if !is_locked {
        return vec![power_step];
    }
    let lock = Step { may_skip: true, ..step::node::lock::plan(node, &input.settings) };
    vec![lock, power_step, step::node::lock::plan_release(node, &input.settings)]
}
