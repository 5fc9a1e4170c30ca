//! The problems of single etcd members: those that are down, and those that cannot be observed.

use super::{Observations, Problem, ProblemKind, Urgency};
use crate::base::failure::Failure;
use crate::base::ids::NodeName;
use crate::base::text::join;
use crate::cluster::etcd::history::HealthMark;
use crate::cluster::etcd::{EtcdView, MemberRow};
use crate::cluster::sighting::Presence;

pub(super) fn all<'a>(seen: &'a Observations<'_>) -> impl Iterator<Item = &'a MemberRow> {
    seen.current_etcd().into_iter().flat_map(EtcdView::all_members)
}

/// Returns the problem of a member on `node` that is known not to serve, or that is expected not to.
pub(super) fn outage(seen: &Observations<'_>, node: &NodeName) -> Option<Problem> {
    for etcd in seen.current_etcd()?.clusters() {
        let Some(member) = etcd.member_on(node) else { continue };
        let sighting = member.sighting(seen.cluster);
        let span = seen.duration_since(sighting.last_up);
        let text = match sighting.presence {
            Presence::Up if etcd.is_cut_off(member) => {
                format!("etcd on {node} has no leader, while other members have one")
            }
            Presence::Down => format!("etcd on {node} is down{span}"),
            Presence::Unobservable if (seen.service)(node).is_some() => {
                format!("etcd on {node} is unreachable{span}")
            }
            Presence::Up | Presence::Unobservable => continue,
        };

        return Some(Problem {
            next_steps: member.remedy().into_iter().collect(),
            sighting: Some(sighting),
            ..Problem::new(ProblemKind::ControlPlaneNode, Urgency::Critical, text)
        });
    }
    None
}

/// Returns one problem for all members that cannot be observed, except those whose node has a `known` one.
pub(super) fn unobservable(seen: &Observations<'_>, known: &[Problem]) -> Option<Problem> {
    let is_explained =
        |node: &NodeName| known.iter().any(|problem| problem.is_of_nodes() && problem.nodes.contains(node));
    let members: Vec<&MemberRow> = all(seen)
        .filter(|member| member.sighting(seen.cluster).presence == Presence::Unobservable)
        .filter(|member| member.node.as_ref().is_some_and(|node| !is_explained(node)))
        .collect();
    let first = members.first()?;
    let sighting = first.sighting(seen.cluster);

    let mut nodes: Vec<NodeName> = members.iter().filter_map(|member| member.node.clone()).collect();
    nodes.sort();
    nodes.dedup();
    let reason = match first.access_failure() {
        Some(failure) if failure.no_login.is_some() => "no SSH login".to_owned(),
        Some(_) => "no access".to_owned(),
        None => format!("unreachable{}", seen.duration_since(sighting.last_up)),
    };
    let text = format!("cannot observe etcd on {}: {reason}", join(&nodes, " and "));

    let mut problem = Problem::new(ProblemKind::Unobservable, Urgency::Warning, text);
    if seen.current_etcd().is_some_and(|etcd| etcd.quorum_presence() == Presence::Up) {
        problem.details.push(
            "etcd has quorum. Control-plane reboots are refused until every member responds".to_owned(),
        );
    }
    problem
        .details
        .extend(first.poll_failure().map(|failure| Failure { hint: None, ..failure.clone() }.to_line()));
    problem.next_steps.extend(members.iter().filter_map(|member| member.remedy()));
    problem.next_steps.dedup();
    Some(Problem { nodes, sighting: Some(sighting), ..problem })
}

pub(super) fn recent_failure(seen: &Observations<'_>, node: &NodeName) -> Option<Problem> {
    let etcd = seen.current_etcd()?;
    let mut own = etcd.all_members().filter(|member| member.node.as_ref() == Some(node));
    let (member, since) = own.find_map(|member| Some((member, etcd.recent_return(member)?)))?;

    let is_missing = |other: &MemberRow| {
        let is_expected = other.node.as_ref().is_some_and(|node| seen.expected_activity(node).is_some());
        !other.is_responsive() && !is_expected
    };
    let (urgency, state) = match seen.etcd_history.of(member).and_then(|chart| chart.last_outage()) {
        Some(HealthMark::Serviced) => return None,
        // A member that is back must not displace one that is not.
        Some(_) if etcd.all_members().any(is_missing) => (Urgency::Pending, "failed, and has been back"),
        Some(_) => (Urgency::Warning, "failed, and has been back"),
        // The member has only lacked quorum, or only the cluster has recorded a return that may have been
        // planned.
        None => (Urgency::Pending, "has been back only"),
    };
    let text = format!("etcd on {node} {state}{}", seen.duration_since(Some(since)));
    Some(Problem::new(ProblemKind::ControlPlaneNode, urgency, text))
}

/// Returns whether etcd is known to lose quorum with one more member.
pub(super) fn have_no_spare(seen: &Observations<'_>) -> bool {
    seen.current_etcd().into_iter().flat_map(EtcdView::clusters).any(|etcd| {
        let is_observed = etcd.members.iter().all(|member| member.access_failure().is_none());
        is_observed && etcd.quorum().is_some_and(|quorum| quorum.voters > 1 && quorum.margin() == Some(0))
    })
}
