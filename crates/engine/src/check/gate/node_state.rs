//! Compares a node with its own state before the maintenance, and checks the conditions of all nodes.

use super::pods::{is_critical, restart_offender, stale, unhealthy_pod_offender};
use super::{GateInput, RuleResult, not_applicable, pass_if_empty};
use pitstop_domain::base::text::{join, pluralize};
use pitstop_domain::cluster::node::baseline::{NodeBaseline, daemon_set_of};
use pitstop_domain::cluster::node::problem::ProblemFinder;
use pitstop_domain::{Failure, NodeName, NodeRow, Offender, OffenderKind, PodRow, cmd};

/// Checks that the target node has the resources, conditions, taints and DaemonSet pods that it had before
/// the run.
pub(super) fn check_restored(input: &GateInput) -> RuleResult {
    let recorded = input.node.as_ref().zip(input.checkpoint());
    let Some((node, before)) = recorded.and_then(|(node, saved)| Some((node, saved.nodes_before.get(node)?)))
    else {
        return not_applicable("no earlier state of the node was recorded");
    };
    let pods = pluralize(before.daemon_sets.len(), "DaemonSet pod");
    let evidence = format!("{node} has its previous resources, conditions and taints, and {pods}");
    pass_if_empty(node_regressions(input, node, before)?, evidence)
}

/// Returns everything that `node` had in `before` and lacks now. A node that no longer exists lacks nothing.
pub fn node_regressions(
    input: &GateInput,
    node: &NodeName,
    before: &NodeBaseline,
) -> Result<Vec<Offender>, Failure> {
    let nodes = input.nodes()?;
    let Some(row) = nodes.get(node) else { return Ok(Vec::new()) };
    let peers: Vec<&NodeRow> = nodes.values().filter(|other| other.name != *node).collect();
    let problems = before.regressions(row, &peers);
    let mut offenders = Vec::new();
    if !problems.is_empty() {
        offenders.push(node_offender(row, problems.join(" and ")));
    }

    let pods = input.pods()?.on_node(node);
    let daemons = input.daemons.as_ref().map_err(Clone::clone)?;
    for key @ (namespace, name) in &before.daemon_sets {
        let own_pods = pods.iter().filter(|pod| pod.is_active() && daemon_set_of(pod).as_ref() == Some(key));
        // During a surge update, a DaemonSet has two pods on the node, and one Ready pod is enough.
        if let Some(pod) = own_pods.max_by_key(|pod| pod.has_ready_condition) {
            offenders.extend(daemon_pod_offender(input, pod));
            continue;
        }

        // No pod is expected if the DaemonSet was deleted or no longer selects the node.
        let daemon = daemons.iter().find(|daemon| daemon.namespace == *namespace && daemon.name == *name);
        if let Some(daemon) = daemon
            && daemon.placement.includes(row)
        {
            let problem = format!("has no pod on {node} but had a Ready one before");
            let offender =
                Offender::new("DaemonSet", name, problem).in_namespace(namespace).on_node(Some(node));
            offenders.push(offender.hint(cmd!("kubectl -n {} describe daemonset {}", namespace, name)));
        }
    }
    Ok(offenders)
}

/// Returns the problem of a DaemonSet's pod whose predecessor was Ready.
fn daemon_pod_offender(input: &GateInput, pod: &PodRow) -> Option<Offender> {
    // The `critical-pods` check covers it.
    if is_critical(pod) {
        return None;
    }
    if pod.has_ready_condition {
        return stale(input, pod).or_else(|| restart_offender(input, pod));
    }
    let offender = unhealthy_pod_offender(pod);
    Some(Offender { what: format!("{} but was Ready before", offender.what), ..offender })
}

/// Checks that no Ready node reports a problem in a condition, such as those of a node problem detector.
pub(super) fn check_conditions(input: &GateInput) -> RuleResult {
    let ready: Vec<&NodeRow> = input.nodes()?.values().filter(|row| row.is_ready()).collect();

    let mut finder = ProblemFinder::default();
    let mut offenders = Vec::new();
    for row in &ready {
        let problems = finder.conditions(row);
        if let Some(first) = problems.first() {
            offenders
                .push(node_offender(row, format!("reports {}", join(&problems, ", "))).since(first.since));
        }
    }
    pass_if_empty(offenders, format!("no problem conditions on {}", pluralize(ready.len(), "Ready node")))
}

fn node_offender(row: &NodeRow, problem: String) -> Offender {
    Offender::new(OffenderKind::Node, row.name.as_str(), problem)
        .hint(cmd!("kubectl describe node {}", row.name))
}
