//! Merges what is known about each unhealthy node into one problem, named after its deepest known cause.

use super::{Observations, Problem, ProblemKind, Service, Urgency, members};
use crate::base::ids::NodeName;
use crate::health::finding::Finding;
use std::collections::BTreeSet;
use std::time::Duration;

/// A node that has just joined is not Ready yet.
const NEW_NODE_GRACE: Duration = Duration::from_mins(3);

pub(super) fn problems(seen: &Observations<'_>, findings: &[&Finding]) -> Vec<Problem> {
    let mut nodes: BTreeSet<NodeName> = findings.iter().filter_map(|finding| seen.node_of(finding)).collect();
    nodes.extend(seen.chains.keys().cloned());
    // This runs for every frame, so it must not search the pods. The findings cover a node without the label.
    nodes
        .extend(seen.cluster.nodes.values().filter(|row| row.is_control_plane()).map(|row| row.name.clone()));
    nodes.extend(members::all(seen).filter_map(|member| member.node.clone()));
    nodes.iter().filter_map(|node| problem_of(seen, node, findings)).collect()
}

fn problem_of(seen: &Observations<'_>, node: &NodeName, findings: &[&Finding]) -> Option<Problem> {
    let is_control_plane = seen.cluster.hosts_control_plane_or_etcd(node);
    let kind = if is_control_plane { ProblemKind::ControlPlaneNode } else { ProblemKind::Worker };
    let mut problem = match seen.chains.get(node).and_then(|chain| chain.broken()) {
        Some(link) => {
            let kind = if is_control_plane { ProblemKind::ControlPlaneComponent } else { kind };
            Problem::new(kind, Urgency::Critical, format!("{node}: {}", link.text))
        }
        None => outage(seen, node, kind).or_else(|| members::recent_failure(seen, node))?,
    };
    if let Some(activity) = seen.expected_activity(node) {
        problem.urgency = Urgency::Expected;
        problem.text = format!("{node} is {activity}");
    }
    if is_control_plane && problem.is_alarm() && members::have_no_spare(seen) {
        problem.text += "; etcd has no spare member";
        problem.next_steps.push("do not restart any other control-plane node".to_owned());
    }
    if let Some(own) =
        findings.iter().find(|it| it.offender.kind == "Node" && it.offender.name == node.as_str())
    {
        if !own.consequences.is_empty() {
            problem
                .details
                .push(format!("also affects {}", crate::base::text::abbreviate(&own.consequences, 2)));
        }
        // The check's advice is for a node whose fault is not known.
        if seen.chains.get(node).is_none_or(|chain| chain.broken().is_none()) {
            problem.next_steps.extend(own.offender.hint.clone());
        }
        problem.offender = Some(own.offender.clone());
    }
    Some(Problem { nodes: vec![node.clone()], ..problem })
}

fn outage(seen: &Observations<'_>, node: &NodeName, kind: ProblemKind) -> Option<Problem> {
    // Rows from an earlier process are not listed, and show nothing about the present.
    let row = seen
        .cluster
        .nodes
        .get(node)
        .filter(|_| seen.cluster.was_listed(crate::cluster::feed::TableKind::Nodes));
    if let Some(row) = row.filter(|row| !row.is_ready()) {
        let is_joining = row.readiness == crate::cluster::node::Readiness::NotReady
            && row.created.is_some_and(|created| seen.now.since(created) < NEW_NODE_GRACE);
        let urgency = if is_joining { Urgency::Pending } else { Urgency::Critical };
        return Some(Problem::new(
            kind,
            urgency,
            format!("{node} down{}", seen.duration_since(row.ready_since)),
        ));
    }
    if let Some(problem) = members::outage(seen, node) {
        return Some(problem);
    }
    if (seen.service)(node) == Some(Service::Overdue) {
        return Some(Problem::new(kind, Urgency::Warning, format!("{node} is not back on time")));
    }
    None
}
