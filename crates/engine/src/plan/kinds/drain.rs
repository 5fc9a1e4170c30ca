//! Plans the steps for draining one or more nodes.

use super::PlanInput;
use crate::step;
use pitstop_domain::{LockChoice, NodeName, Request, Step};

/// Builds the steps of a drain.
///
/// All nodes are forecast first, so that any finding can stop the run before a change. All are then cordoned,
/// as kubectl does, so that no pod moves to a node that is drained next.
pub(super) fn steps(request: &Request, input: &PlanInput) -> Vec<Step> {
    let nodes = &request.nodes;
    let drain = &request.drain;
    let mut steps: Vec<Step> = nodes.iter().map(|node| step::drain::predict::plan(node, drain)).collect();
    steps.extend(nodes.iter().map(step::drain::cordon::plan));

    // Never drain two control-plane nodes at once: workloads that run only there (metrics, webhooks) would
    // all go down together.
    let (control_planes, workers): (Vec<NodeName>, Vec<NodeName>) =
        nodes.iter().cloned().partition(|node| input.cluster.hosts_control_plane_or_etcd(node));
    let is_parallel = drain.parallel > 1 && workers.len() > 1;
    for node in if is_parallel { &control_planes } else { nodes } {
        steps.extend(step::drain::pod_wait::plan(std::slice::from_ref(node), drain));
        steps.push(step::drain::plan(node, drain));
        steps.push(step::checks::workload_recovery::plan(node));
    }

    if is_parallel {
        steps.extend(step::drain::pod_wait::plan(&workers, drain));
        steps.extend([
            step::drain::plan_for_nodes(&workers, drain),
            step::checks::workload_recovery::plan_for_nodes(&workers),
        ]);
    }

    if nodes.len() == 1 && !drain.wait_for_replacements {
        // As with kubectl, a single drain ends once the node is empty and only reports what became of its
        // pods.
        steps.pop();
    }

    // Workers need no lock, but two control-plane nodes must not be drained at the same time.
    let control_plane = nodes.iter().find(|node| input.cluster.hosts_control_plane_or_etcd(node));
    if let Some(node) =
        control_plane.filter(|_| !matches!(request.lock, LockChoice::Without | LockChoice::Parent))
    {
        steps.insert(0, step::node::lock::plan(node, &input.settings));
        steps.push(step::node::lock::plan_release(node, &input.settings));
    }
    steps
}
