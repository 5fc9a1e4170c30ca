//! The problems of the cluster as a whole: etcd's quorum and space, the API, and data that is missing.

use super::{Observations, Problem, ProblemKind, Urgency};
use crate::base::failure::{Failure, FailureKind};
use crate::base::ids::NodeName;
use crate::base::text::{join, prefixed};
use crate::base::time::{Stamp, format_rounded};
use crate::cluster::etcd::{EtcdView, RESTORE_HINT};
use crate::cluster::feed::{Liveness, Source, SourceState, TableKind};
use crate::cluster::state::ClusterState;
use std::collections::BTreeMap;

pub(super) fn problems(seen: &Observations<'_>) -> Vec<Problem> {
    let mut problems = Vec::new();
    if let Some(etcd) = seen.current_etcd() {
        problems.extend(etcd.clusters().filter_map(quorum_loss));
        if etcd.has_nospace() {
            let mut full = Problem::new(
                ProblemKind::EtcdFull,
                Urgency::Critical,
                "etcd is full: the cluster is read-only".to_owned(),
            );
            full.next_steps.extend(etcd.remedy());
            problems.push(full);
        }
    }

    problems.extend(api_problem(seen).or_else(|| missing_table(seen)));
    problems.extend(missing_etcd(seen));
    problems.extend(missing_checks(seen));
    problems
}

fn missing_checks(seen: &Observations<'_>) -> Option<Problem> {
    if seen.unchecked.is_empty() || seen.state(Source::Api).is_lost() {
        return None;
    }
    let text = format!("not checked: {}", join(seen.unchecked.iter().map(|it| &it.check), ", "));
    let mut details: Vec<String> = seen.unchecked.iter().filter_map(|it| it.reason.clone()).collect();
    details.dedup();
    Some(Problem { details, ..Problem::new(ProblemKind::MissingData, Urgency::Pending, text) })
}

/// Returns the problem of an etcd cluster that has lost quorum.
pub fn quorum_loss(etcd: &EtcdView) -> Option<Problem> {
    if !etcd.has_lost_quorum() {
        return None;
    }
    let nodes: Vec<NodeName> = etcd.unresponsive_members().filter_map(|member| member.node.clone()).collect();
    let mut problem = Problem::new(ProblemKind::QuorumLost, Urgency::Critical, etcd.describe_quorum_loss());
    if etcd.has_responding_majority() {
        problem
            .next_steps
            .push("check the network between the members (port 2380) and their peer certificates".to_owned());
        problem.nodes = etcd.members.iter().filter_map(|member| member.node.clone()).collect();
        return Some(problem);
    }

    if !nodes.is_empty() {
        problem.next_steps.push(format!("bring back etcd on {}", join(&nodes, " or ")));
    }
    problem.next_steps.push(format!("save the remaining data with {}", crate::cmd!("pitstop snapshot")));
    problem.next_steps.push(RESTORE_HINT.into());
    Some(Problem { nodes, ..problem })
}

/// Returns whether no part of the cluster responds. A single etcd member proves nothing, because it goes down
/// together with its API server.
pub fn is_isolated(cluster: &ClusterState, sources: &BTreeMap<Source, Liveness>, now: Stamp) -> bool {
    let state = |source| SourceState::new(sources.get(&source), now);
    let is_silent =
        |etcd: &EtcdView| etcd.members.len() > 1 && (etcd.is_unreachable() || state(Source::Etcd).is_lost());
    state(Source::Api).is_lost()
        && cluster.etcd.as_ref().is_some_and(is_silent)
        && !matches!(state(Source::Ssh), SourceState::Live(_))
}

fn last_failure<'a>(seen: &Observations<'a>, source: Source) -> Option<&'a Failure> {
    let Liveness::Failing { report, .. } = seen.sources.get(&source)? else { return None };
    Some(report)
}

fn with_failure(mut problem: Problem, failure: Option<&Failure>) -> Problem {
    if let Some(failure) = failure {
        problem.details.push(Failure { hint: None, ..failure.clone() }.to_line());
        problem.next_steps.extend(failure.hint.clone());
    }
    problem
}

/// Returns a node whose planned outage takes the API with it.
pub(super) fn serviced_control_plane<'a>(seen: &Observations<'a>) -> Option<&'a NodeName> {
    seen.cluster.control_planes().map(|row| &row.name).find(|node| seen.expected_activity(node).is_some())
}

fn api_problem(seen: &Observations<'_>) -> Option<Problem> {
    let age = match seen.state(Source::Api) {
        SourceState::Lost(age) => age,
        SourceState::Delayed(age) => Some(age),
        SourceState::Absent | SourceState::Connecting | SourceState::Live(_) => return None,
    };
    let span = prefixed(" for ", age.map(format_rounded));

    let failure = last_failure(seen, Source::Api);
    let is_local = |failure: &&Failure| {
        matches!(failure.kind, FailureKind::Unauthorized | FailureKind::Forbidden | FailureKind::Local)
    };
    if let Some(failure) = failure.filter(is_local) {
        let text = format!("the cluster's state is unknown: {}", failure.message);
        return Some(with_failure(
            Problem::new(ProblemKind::ApiUnavailable, Urgency::Critical, text),
            Some(failure),
        ));
    }

    let mut problem =
        Problem::new(ProblemKind::ApiUnavailable, Urgency::Critical, format!("API server unreachable{span}"));
    if is_isolated(seen.cluster, seen.sources, seen.now) {
        problem.kind = ProblemKind::Isolated;
        problem.text = format!("No response{span}; check this machine's network or VPN");
    } else if let Some(node) = serviced_control_plane(seen) {
        problem.urgency = Urgency::Warning;
        problem.text += &format!(" while {node} restarts");
    } else if !seen.cluster.nodes.is_empty() {
        problem.text += "; showing stale data";
    }

    // Without quorum, every API server fails for that reason alone.
    if !seen.current_etcd().is_some_and(EtcdView::has_lost_quorum) {
        problem.nodes = seen.cluster.control_planes().map(|row| row.name.clone()).collect();
    }
    Some(with_failure(problem, failure))
}

fn missing_table(seen: &Observations<'_>) -> Option<Problem> {
    let tables = [(TableKind::Nodes, "nodes"), (TableKind::Pods, "pods"), (TableKind::Budgets, "PDBs")];
    let (table, name) = tables.into_iter().find(|(table, _)| !seen.cluster.is_available(*table))?;
    let Some(failure) = seen.cluster.failure(table) else {
        return Some(Problem::new(
            ProblemKind::MissingData,
            Urgency::Pending,
            format!("the {name} are not loaded yet"),
        ));
    };

    // A watch breaks with its API server, and then moves to another.
    let is_moving = failure.kind.is_transient() && serviced_control_plane(seen).is_some();
    let urgency = if is_moving { Urgency::Pending } else { Urgency::Warning };
    Some(with_failure(
        Problem::new(ProblemKind::MissingData, urgency, format!("the state of the {name} is unknown")),
        Some(failure),
    ))
}

fn missing_etcd(seen: &Observations<'_>) -> Option<Problem> {
    let urgency = match seen.state(Source::Etcd) {
        SourceState::Absent => return None,
        _ if seen
            .current_etcd()
            .is_some_and(|etcd| etcd.clusters().all(|cluster| cluster.quorum().is_some())) =>
        {
            return None;
        }
        SourceState::Connecting => Urgency::Pending,
        // Without client certificates, as with host pods, the members report their health but not the
        // membership.
        _ if seen
            .current_etcd()
            .is_some_and(|etcd| etcd.all_members().all(|member| member.health.is_healthy())) =>
        {
            Urgency::Pending
        }
        _ if seen.cluster.control_planes().count() == 1 && serviced_control_plane(seen).is_some() => {
            Urgency::Expected
        }
        SourceState::Live(_) | SourceState::Delayed(_) | SourceState::Lost(_) => Urgency::Warning,
    };

    let mut problem =
        Problem::new(ProblemKind::MissingData, urgency, "the health of etcd is unknown".to_owned());
    problem.details.extend(
        seen.cluster.etcd.iter().flat_map(EtcdView::clusters).filter_map(|cluster| cluster.unseen.clone()),
    );
    Some(with_failure(problem, last_failure(seen, Source::Etcd)))
}
