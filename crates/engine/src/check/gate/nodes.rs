//! Checks the target node, the other control-plane nodes and the workers.

use super::baseline::MAX_FLAPS;
use super::etcd::nospace;
use super::input::unavailable;
use super::{GateInput, RuleResult, not_applicable, pass_if_empty};
use pitstop_backend::kube::NotReadyCount;
use pitstop_domain::base::text::{pluralize, prefixed, short_boot_id};
use pitstop_domain::base::time::format_duration;
use pitstop_domain::cluster::autoscaler::NODE_START_TIME;
use pitstop_domain::cluster::node::annotation::REBOOT_REQUESTED;
use pitstop_domain::cluster::node::problem::NodeProblem;
use pitstop_domain::{
    Baseline, Failure, FailureKind, NodeName, NodeRow, Offender, OffenderKind, Readiness, cmd,
};
use std::time::Duration;

/// A node counts as stable again once it has been Ready for this long.
///
/// Each etcd version change on a control-plane node makes its API server unavailable for up to a minute. The
/// kubelets connected to it then report late, once per such node run.
const STABLE_AFTER: Duration = Duration::from_mins(2);

/// Returns the node's problem, or `None` if it is Ready, has a network and has a recent heartbeat.
pub(super) fn health_offender(row: &NodeRow, input: &GateInput) -> Option<Offender> {
    if row.is_starting(input.clock) {
        let hint = format!("wait; a new node may need {}", format_duration(NODE_START_TIME));
        let offender = Offender::new(OffenderKind::Node, row.name.as_str(), "is new, and not Ready yet");
        return Some(offender.hint(hint).since(row.created));
    }

    let problem = match row.readiness {
        Readiness::NotReady => &format!("is not Ready{}", prefixed(": ", row.ready_message.as_ref())),
        Readiness::Unknown => "is not reporting status (Ready is Unknown)",
        Readiness::Ready if row.pressure.iter().any(|kind| kind == "Network") => {
            return Some(unhealthy_node(row, input, &NodeProblem::NoNetwork.to_string()));
        }
        Readiness::Ready => return heartbeat_offender(row, input),
    };
    Some(unhealthy_node(row, input, problem).since(row.ready_since))
}

/// Returns what is wrong with the heartbeat of a Ready node.
///
/// Ages are measured against the API server's clock, which also dates the heartbeats that it recorded. Clock
/// skew on this machine or on one node therefore cannot make other nodes appear stale. A heartbeat from the
/// future proves nothing.
fn heartbeat_offender(row: &NodeRow, input: &GateInput) -> Option<Offender> {
    // Not every virtual kubelet renews a lease. The node controller still marks a silent one as Unknown.
    if input.heartbeat_failure().is_some() || !row.has_machine() {
        return None;
    }
    let Some(heartbeat) = row.heartbeat else {
        return Some(unhealthy_node(row, input, "never sent a heartbeat"));
    };

    let max_age = input.settings.timing.stale_after;
    let ahead = heartbeat.since(input.clock);
    if ahead > max_age {
        let problem = format!(
            "has a clock that is {} ahead, so heartbeat age cannot be determined",
            format_duration(ahead)
        );
        return Some(
            Offender::new(OffenderKind::Node, row.name.as_str(), problem).hint("synchronize its clock (NTP)"),
        );
    }

    let age = input.clock.since(heartbeat);
    if age <= max_age {
        return None;
    }

    let age = format_duration(age);
    // The kubelet cannot renew its lease while etcd rejects writes, so restarting it would not help.
    if let Some(alarm) = nospace::alarm(input) {
        let lease =
            Offender::new(OffenderKind::Lease, row.name.as_str(), format!("was not renewed for {age}"));
        return Some(Offender { hint: alarm.hint, ..lease.in_namespace("kube-node-lease") });
    }
    Some(unhealthy_node(row, input, &format!("is Ready, but its last heartbeat is {age} old")))
}

fn unhealthy_node(row: &NodeRow, input: &GateInput, problem: &str) -> Offender {
    Offender::new(OffenderKind::Node, row.name.as_str(), problem).hint(recovery_hint(row, input))
}

/// Returns the advice that fits the deepest known cause: the host, then etcd, then the kubelet.
fn recovery_hint(row: &NodeRow, input: &GateInput) -> String {
    let name = &row.name;
    let replace = cmd!("pitstop replace {}", name);
    if is_unreachable_target(name, input) {
        return format!(
            "{name} is unreachable over SSH; check its power and network, and only if it is lost, run {replace}"
        );
    }
    if let Some(hint) = input.etcd_view().and_then(|etcd| etcd.outdated_status_hint(name)) {
        return hint;
    }

    // Nothing here shows which units the host has, or that it is off.
    let member = input.etcd_view().and_then(|etcd| etcd.member_on(name));
    let has_responded = (input.node.as_ref() == Some(name) && matches!(input.host, Some(Ok(_))))
        || member.is_some_and(pitstop_domain::cluster::etcd::MemberRow::is_responsive);
    let is_member_down = member.is_some_and(|member| {
        member.sighting(&input.cluster).presence == pitstop_domain::cluster::sighting::Presence::Down
    });

    match row.readiness {
        // Its kubelet usually reports through the local API server, which needs the local member.
        Readiness::Unknown | Readiness::Ready if is_member_down && has_responded => {
            format!("etcd on {name} is down too; for the cause, run {}", cmd!("pitstop check --hosts"))
        }
        Readiness::NotReady => {
            format!("fix what the kubelet reports: {}", cmd!("kubectl describe node {}", name))
        }
        Readiness::Unknown if !has_responded => format!(
            "check that {name} and its kubelet run and can reach the API server; only if it is lost, run {replace}"
        ),
        Readiness::Unknown | Readiness::Ready => {
            format!("check that the kubelet on {name} runs and can reach the API server")
        }
    }
}

/// Only the target's host is queried, so no other node is ever known to be unreachable.
fn is_unreachable_target(node: &NodeName, input: &GateInput) -> bool {
    let Some(Err(failure)) = &input.host else { return false };
    input.node.as_ref() == Some(node)
        && matches!(failure.kind, FailureKind::Unreachable | FailureKind::Timeout)
        && failure.no_login != Some(pitstop_domain::LoginFailure::Refused)
}

/// Returns the rule's result, which is unknown if the node leases are unreadable and there are no offenders
/// anyway.
fn require_heartbeats(input: &GateInput, offenders: Vec<Offender>, evidence: String) -> RuleResult {
    match input.heartbeat_failure() {
        Some(failure) if offenders.is_empty() => {
            Err(Failure::new(failure.kind, format!("cannot read node leases: {}", failure.to_line())))
        }
        _ => pass_if_empty(offenders, evidence),
    }
}

/// Checks that the target node is healthy and has stayed Ready.
pub(super) fn check_target(input: &GateInput) -> RuleResult {
    input.nodes()?;
    let row = input.target().ok_or_else(|| unavailable("node not found"))?;
    let mut offenders: Vec<Offender> =
        nospace::alarm(input).into_iter().chain(health_offender(row, input)).collect();
    offenders.extend(flap_offender(row, input));

    if let super::CheckPurpose::Settle { checkpoint, .. } = &input.purpose
        && offenders.is_empty()
        && checkpoint.boot.returned.is_some()
        && row.ready_since > checkpoint.boot.returned
    {
        let problem = "became NotReady after it came back";
        offenders.push(Offender::new(OffenderKind::Node, row.name.as_str(), problem).since(row.ready_since));
    }

    let state = if row.cordoned { "Ready, cordoned" } else { "Ready" };
    require_heartbeats(
        input,
        offenders,
        format!("{} is {state}, boot ID {}", row.name, short_boot_id(&row.boot_id)),
    )
}

/// Detects a node that is Ready in both readings but was not in between.
fn flap_offender(row: &NodeRow, input: &GateInput) -> Option<Offender> {
    let problem = input.stability_snapshot()?.describe_change(row)?;
    Some(Offender::new(OffenderKind::Node, row.name.as_str(), problem).since(row.ready_since))
}

/// Returns the problem of a node other than the target. Ignores nodes that the roll is working on and workers
/// that were already unhealthy.
fn other_node_offender(row: &NodeRow, input: &GateInput) -> Option<Offender> {
    let was_unhealthy =
        |baseline: &Baseline| baseline.nodes.contains(&row.name) || baseline.unsteady.contains(&row.name);
    let in_baseline = input.baseline().is_some_and(was_unhealthy);
    if in_baseline && !row.is_control_plane() || input.is_concurrent(&row.name) {
        return None;
    }
    health_offender(row, input).or_else(|| flap_offender(row, input))
}

/// Before the target is changed, reports control-plane and etcd nodes that another run of the same roll is
/// working on. They may still be Ready but reboot a moment later.
fn concurrent_run_offenders(input: &GateInput) -> impl Iterator<Item = Offender> {
    let is_before = matches!(input.purpose, super::CheckPurpose::Before { .. });
    let is_control_plane = |node: &&NodeName| input.cluster.hosts_control_plane_or_etcd(node);
    input.sibling_nodes.iter().filter(move |_| is_before).filter(is_control_plane).map(|node| {
        Offender::new(OffenderKind::Node, node.as_str(), "has a node run in progress in the same roll")
            .hint("wait for that node run to finish")
    })
}

/// Before a node is disrupted, reports the other control-plane and etcd nodes whose requested reboot has not
/// happened yet. One that is already down is reported by its health.
fn pending_reboot_offenders<'a>(
    input: &'a GateInput,
    rows: impl Iterator<Item = &'a NodeRow>,
) -> Vec<Offender> {
    use super::CheckPurpose::{Before, Check, Loss};
    if !matches!(input.purpose, Before { .. } | Loss { .. } | Check) {
        return Vec::new();
    }
    let is_other = |row: &&NodeRow| input.node.as_ref() != Some(&row.name) && !input.is_concurrent(&row.name);
    let pending = rows.filter(|row| row.is_reboot_pending && row.is_ready()).filter(is_other);
    pending
        .filter(|row| input.cluster.hosts_control_plane_or_etcd(&row.name))
        .map(pending_reboot_offender)
        .collect()
}

fn pending_reboot_offender(row: &NodeRow) -> Offender {
    let clear = cmd!("kubectl annotate node {} {}-", row.name, REBOOT_REQUESTED);
    Offender::new(OffenderKind::Node, row.name.as_str(), "has a pending reboot and can go down at any moment")
        .hint(format!("wait until {} is back; if it will not reboot, run {clear}", row.name))
}

/// Checks that all other control-plane nodes are healthy, not about to reboot, and not under maintenance by
/// the same roll.
pub(super) fn check_control_planes(input: &GateInput) -> RuleResult {
    let nodes = input.nodes()?;
    let is_other = |row: &&NodeRow| row.is_control_plane() && input.node.as_ref() != Some(&row.name);
    let others: Vec<&NodeRow> = nodes.values().filter(is_other).collect();
    let mut concurrent: Vec<Offender> = concurrent_run_offenders(input).collect();
    concurrent.extend(pending_reboot_offenders(input, nodes.values()));
    if others.is_empty() && concurrent.is_empty() {
        return not_applicable("no other control-plane nodes");
    }

    let offenders: Vec<Offender> =
        others.iter().filter_map(|row| other_node_offender(row, input)).chain(concurrent).collect();
    let mut evidence = format!("{} Ready", pluralize(others.len(), "node"));
    for row in others.iter().filter(|row| row.cordoned) {
        evidence.push_str(&format!(", {} is cordoned", row.name));
    }
    require_heartbeats(input, offenders, evidence)
}

/// Checks that all other workers are healthy, except those that were already unhealthy.
pub(super) fn check_workers(input: &GateInput) -> RuleResult {
    let nodes = input.nodes()?;
    let is_other = |row: &&NodeRow| !row.is_control_plane() && input.node.as_ref() != Some(&row.name);
    let workers: Vec<&NodeRow> = nodes.values().filter(is_other).collect();
    if workers.is_empty() {
        return not_applicable("no other workers");
    }

    let mut offenders: Vec<Offender> =
        workers.iter().filter_map(|row| other_node_offender(row, input)).collect();
    if matches!(input.purpose, super::CheckPurpose::Check) {
        let pending = workers.iter().filter(|row| row.is_reboot_pending && row.is_ready());
        offenders.extend(pending.map(|row| pending_reboot_offender(row)));
    }

    let ready = workers.iter().filter(|row| row.is_ready()).count();
    require_heartbeats(input, offenders, format!("{ready}/{} Ready", pluralize(workers.len(), "worker")))
}

/// Checks that no other node is flapping or under memory, disk or PID pressure.
pub(super) fn check_stability(input: &GateInput) -> RuleResult {
    let nodes = input.nodes()?;
    let flaps = input.flaps.as_ref().ok_or_else(|| unavailable("events were not fetched"))?;
    let flaps = flaps.as_ref().map_err(Clone::clone)?;
    let period = format_duration(super::control_plane::FLAP_PERIOD);

    let mut offenders = Vec::new();
    let is_other = |row: &&NodeRow| !input.is_concurrent(&row.name) && input.node.as_ref() != Some(&row.name);
    for row in nodes.values().filter(is_other) {
        offenders.extend(flaps.get(&row.name).and_then(|count| unstable_node_offender(input, row, count)));
        for kind in row.pressure.iter().filter(|kind| *kind != "Network") {
            let name = &row.name;
            let top = cmd!("kubectl top pods -A --sort-by=memory");
            let hint = match kind.as_str() {
                "Disk" => format!("on {name}, remove unused images with sudo crictl rmi --prune"),
                "Memory" => format!("run {top} and move the largest pods off {name}"),
                _ => {
                    format!(
                        "on {name}, find the processes with the most threads: ps -e --sort=-nlwp -o nlwp,cmd | head"
                    )
                }
            };
            let problem = NodeProblem::Pressure(kind).to_string();
            offenders.push(Offender::new(OffenderKind::Node, name.as_str(), problem).hint(hint));
        }
    }

    let evidence =
        format!("{} stable for {period}", pluralize(nodes.values().filter(is_other).count(), "node"));
    pass_if_empty(offenders, evidence)
}

/// Detects a flapping node by its recent NotReady transitions, or by those since the baseline if there is
/// one.
fn unstable_node_offender(input: &GateInput, row: &NodeRow, transitions: &NotReadyCount) -> Option<Offender> {
    let period = format_duration(super::control_plane::FLAP_PERIOD);
    let problem = match input.baseline() {
        None if transitions.recent > MAX_FLAPS => {
            format!("is flapping: NotReady {} times within {period}", transitions.recent)
        }
        Some(baseline) if !baseline.unsteady.contains(&row.name) => {
            let times = baseline.flaps_since(&row.name, transitions.total);
            if times <= MAX_FLAPS || input.clock.since(transitions.last) >= STABLE_AFTER {
                return None;
            }
            format!("is flapping: NotReady {times} times since the run started")
        }
        _ => return None,
    };

    let hint = format!("on {}, check the kubelet logs: sudo journalctl -u kubelet --since -1h", row.name);
    Some(
        Offender::new(OffenderKind::Node, row.name.as_str(), problem)
            .since(Some(transitions.last))
            .hint(hint),
    )
}
