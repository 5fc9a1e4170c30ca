//! Merges what is known about each unhealthy node into one problem, named after its deepest known cause.

use super::{Observations, Problem, ProblemKind, Service, Urgency, members};
use crate::base::failure::FailureKind;
use crate::base::ids::NodeName;
use crate::base::offender::OffenderKind;
use crate::base::text::{abbreviate, prefixed};
use crate::cluster::feed::{Source, TableKind};
use crate::cluster::node::Readiness;
use crate::cluster::sighting::{Presence, Sighting};
use crate::health::finding::Finding;
use crate::health::startup::{CHECK_PEERS, HostLog, LinkState, StartupChain};
use std::collections::BTreeSet;
use std::time::Duration;

/// A node that has just joined is not Ready yet.
pub(super) const NEW_NODE_GRACE: Duration = Duration::from_mins(3);

pub(super) fn problems(seen: &Observations<'_>, findings: &[&Finding]) -> Vec<Problem> {
    let mut nodes: BTreeSet<NodeName> = findings.iter().filter_map(|finding| seen.node_of(finding)).collect();
    nodes.extend(seen.chains.keys().cloned());
    // This runs for every frame, so it must not search the pods. The findings cover a node without the label.
    nodes
        .extend(seen.cluster.nodes.values().filter(|row| row.is_control_plane()).map(|row| row.name.clone()));
    nodes.extend(members::all(seen).filter_map(|member| member.node.clone()));

    let groups: Vec<Problem> = findings
        .iter()
        .filter(|it| !it.nodes.is_empty())
        .map(|group| problem_of_group(seen, group))
        .collect();
    nodes.retain(|node| {
        groups.iter().all(|group| group.nodes.binary_search(node).is_err())
            || members::outage(seen, node).is_some()
    });
    groups.into_iter().chain(nodes.iter().filter_map(|node| problem_of(seen, node, findings))).collect()
}

fn problem_of_group(seen: &Observations<'_>, group: &Finding) -> Problem {
    let is_expected = group.nodes.iter().all(|node| seen.expected_activity(node).is_some());
    let urgency = if is_expected { Urgency::Expected } else { Urgency::Critical };
    let mut problem = Problem::new(ProblemKind::Worker, urgency, group.offender.describe());

    let own_chains =
        seen.chains.iter().filter(|(node, chain)| group.nodes.contains(node) && chain.broken().is_some());
    problem.next_steps = own_chains.filter_map(|(node, chain)| chain.next_step(node)).collect();
    if problem.next_steps.len() < group.nodes.len() {
        problem.next_steps.splice(0..0, group.offender.hint.clone());
    }

    problem.details.extend(consequences(group));
    problem.details.push(format!(
        "{}{}",
        abbreviate(&group.nodes, 5),
        seen.duration_since(group.offender.since)
    ));
    let sighting = Sighting { presence: Presence::Down, source: Source::Api, last_up: group.offender.since };
    Problem { nodes: group.nodes.clone(), sighting: Some(sighting), ..problem }
}

fn problem_of(seen: &Observations<'_>, node: &NodeName, findings: &[&Finding]) -> Option<Problem> {
    let is_control_plane = seen.cluster.hosts_control_plane_or_etcd(node);
    let kind = if is_control_plane { ProblemKind::ControlPlaneNode } else { ProblemKind::Worker };
    let chain = seen.chains.get(node);
    let mut problem = match chain.and_then(StartupChain::broken) {
        Some(link) => {
            let kind = if is_control_plane { ProblemKind::ControlPlaneComponent } else { kind };
            let sighting = Sighting { presence: Presence::Down, source: Source::Ssh, last_up: None };
            Problem {
                sighting: Some(sighting),
                ..Problem::new(kind, Urgency::Critical, format!("{node}: {}", link.text))
            }
        }
        None => outage(seen, node, kind).or_else(|| members::recent_failure(seen, node))?,
    };

    if let Some(own) =
        findings.iter().find(|it| it.offender.kind == OffenderKind::Node && it.offender.name == node.as_str())
    {
        problem.details.extend(consequences(own));
        problem.next_steps.extend(own.offender.hint.clone());
        problem.offender = Some(own.offender.clone());
    }
    if problem.urgency == Urgency::Critical
        && let Some(chain) = chain
    {
        advise_from_host(seen, node, chain, &mut problem.next_steps);
    }

    if let Some(activity) = seen.expected_activity(node) {
        problem.urgency = Urgency::Expected;
        problem.text = format!("{node} is {activity}");
        problem.next_steps.clear();
    }
    if is_control_plane && problem.is_alarm() && members::have_no_spare(seen) {
        problem.text += "; etcd has no spare member";
        problem.next_steps.push("do not restart any other control-plane node".to_owned());
    }
    Some(Problem { nodes: vec![node.clone()], ..problem })
}

fn consequences(finding: &Finding) -> Option<String> {
    (!finding.consequences.is_empty())
        .then(|| format!("also affects {}", abbreviate(&finding.consequences, 2)))
}

/// Replaces the advice of the checks, which have not seen the host.
fn advise_from_host(seen: &Observations<'_>, node: &NodeName, chain: &StartupChain, steps: &mut Vec<String>) {
    let has_responded = chain.links.len() > 1;
    // A kubelet that reports shows that the machine runs, whatever happens to SSH.
    let is_reporting = seen.cluster.nodes.get(node).is_some_and(|row| row.readiness == Readiness::NotReady);
    if is_reporting && chain.broken().is_none() {
        return;
    }

    // The member has responded, and its answer is more specific than its log.
    let own = members::all(seen).filter(|member| member.node.as_ref() == Some(node));
    let mut failures = own.filter_map(|member| member.poll_failure());
    let rejection =
        failures.find(|failure| failure.kind == FailureKind::Identity && failure.no_login.is_none());
    let while_full = if has_responded {
        seen.current_etcd().and_then(|etcd| etcd.outdated_status_hint(node))
    } else {
        None
    };

    match rejection.and_then(|failure| failure.hint.clone()).or(while_full).or_else(|| chain.next_step(node))
    {
        Some(step) => *steps = vec![step],
        None if has_responded => *steps = vec![advise_without_cause(seen, node, chain)],
        None => {}
    }
}

/// Leads to the evidence while no component has been down for long enough to count as broken.
fn advise_without_cause(seen: &Observations<'_>, node: &NodeName, chain: &StartupChain) -> String {
    let Some(waiting) = chain.focus().filter(|link| link.state == LinkState::Waiting) else {
        return format!(
            "{node} responds, and shows no failed component; check its connection to the control plane"
        );
    };
    let is_cut_off = seen.current_etcd().is_some_and(|etcd| {
        etcd.all_members().any(|member| member.node.as_ref() == Some(node) && etcd.is_cut_off(member))
    });

    let step = if is_cut_off {
        CHECK_PEERS.to_owned()
    } else {
        format!("read the log of {} on {node}", waiting.log.as_ref().map_or("the kubelet", HostLog::name))
    };
    format!("if this lasts for another minute, {step}")
}

fn outage(seen: &Observations<'_>, node: &NodeName, kind: ProblemKind) -> Option<Problem> {
    // Rows from an earlier process are not listed, and show nothing about the present.
    if seen.cluster.was_listed(TableKind::Nodes)
        && let Some(row) = seen.cluster.nodes.get(node)
        && !row.is_ready()
    {
        let is_reporting = row.readiness == Readiness::NotReady;
        let is_joining =
            is_reporting && row.created.is_some_and(|created| seen.now.since(created) < NEW_NODE_GRACE);
        let urgency = if is_joining { Urgency::Pending } else { Urgency::Critical };
        let state = if row.ready_message.is_some() { "NotReady" } else { "down" };
        let text = format!(
            "{node} {state}{}{}",
            seen.duration_since(row.ready_since),
            prefixed(": ", row.ready_message.as_ref())
        );
        let sighting = Sighting { presence: Presence::Down, source: Source::Api, last_up: row.ready_since };
        return Some(Problem { sighting: Some(sighting), ..Problem::new(kind, urgency, text) });
    }

    let is_overdue = (seen.service)(node) == Some(Service::Overdue);
    members::outage(seen, node).or_else(|| {
        is_overdue.then(|| Problem::new(kind, Urgency::Warning, format!("{node} is not back on time")))
    })
}
