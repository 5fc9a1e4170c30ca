//! Checks that a node is really lost, using its kubelet, host and power state, and that etcd and the
//! provisioner can do without it.
//!
//! A machine that is still running keeps its identity, so removing its member and creating another alongside
//! it would lose data. Any sign of life therefore fails the check, and so does any source that cannot be
//! read.

use crate::check::gate::cluster::is_on_lost_node;
use crate::check::gate::etcd::{
    cluster_prefix, hosts_no_member, latest_view, member_offender, quorum_offenders,
};
use crate::check::gate::input::unavailable;
use crate::check::gate::{GateInput, RuleResult, not_applicable, pass_if_empty};
use crate::context::output::excerpt;
use crate::setup::settings::Backends;
use futures::FutureExt;
use pitstop_backend::host::Via;
use pitstop_backend::{Hosts, local};
use pitstop_domain::base::text::short_boot_id;
use pitstop_domain::base::time::format_duration;
use pitstop_domain::cluster::host::power::PowerState;
use pitstop_domain::{Failure, FailureKind, NodeName, NodeRow, Offender, OffenderKind, cmd};

/// Maximum number of other nodes probed to rule out a network problem.
const MAX_WITNESSES: usize = 4;

/// Whether a node's host responds over SSH.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum HostPresence {
    Reachable(String),
    Unreachable(String),
    Unknown(Failure),
}

/// The evidence on whether a node is lost.
#[derive(Debug, Clone)]
pub struct LossEvidence {
    /// The result of probing the host, or `None` if SSH is not configured.
    pub host: Option<HostPresence>,
    /// The power state, or `None` if the node has no BMC configured.
    pub power: Option<Result<PowerState, Failure>>,
    /// The exit code and last output lines of the provisioner's check, or `None` if no check is configured.
    pub check: Option<Result<(i32, Vec<String>), Failure>>,
}

impl LossEvidence {
    /// Queries all sources concurrently. Returns `None` if there is no target node.
    pub(crate) async fn gather(backends: &Backends, target: Option<&NodeRow>) -> Option<Self> {
        let row = target?;
        let (host, power, check) = futures::join!(
            probe_host(backends, row),
            fetch_power_state(backends, row),
            run_check(backends, row)
        );
        Some(Self { host, power, check })
    }

    fn signs_of_life(&self, node: &NodeName) -> Vec<String> {
        let mut signs = Vec::new();
        if let Some(HostPresence::Reachable(detail)) = &self.host {
            signs.push(detail.clone());
        }
        if let Some(Ok(state)) = &self.power
            && *state != PowerState::Off
        {
            let power_off = cmd!("pitstop power-off {}", node);
            signs.push(format!("its power is {state}; power it off with {power_off}"));
        }
        signs
    }

    /// Returns the failure that makes the evidence inconclusive, if any. A powered-off machine is sufficient
    /// proof even if its host cannot be probed.
    fn inconclusive_reason(&self) -> Option<Failure> {
        match (&self.power, &self.host) {
            (Some(Err(failure)), _) | (None, Some(HostPresence::Unknown(failure))) => Some(failure.clone()),
            (Some(Ok(_)), _) | (None, Some(_)) => None,
            (None, None) => {
                let settings = "[cluster.CONTEXT.ssh] or [cluster.CONTEXT.bmc.NODE]";
                Some(failure!(Local, "cannot query its host or its power state: set {settings}"))
            }
        }
    }
}

/// Probes the host and its power state again, and fails if the node shows signs of life or the result is
/// inconclusive.
pub async fn verify_still_lost(backends: &Backends, row: &NodeRow) -> Result<(), Failure> {
    let (host, power) = futures::join!(probe_host(backends, row), fetch_power_state(backends, row));
    let evidence = LossEvidence { host, power, check: None };
    let alive = evidence.signs_of_life(&row.name);
    if alive.is_empty() {
        return evidence.inconclusive_reason().map_or(Ok(()), Err);
    }
    Err(failure!(Identity, "{} is no longer lost: {}", row.name, alive.join("; ")).with_hint(
        "permanently power off the old machine first; two machines with the same identity cause data loss",
    ))
}

async fn fetch_power_state(backends: &Backends, row: &NodeRow) -> Option<Result<PowerState, Failure>> {
    let bmc = backends.settings.service.bmc.get(&row.name)?;
    Some(bmc.fetch_power_state(&row.name).await.map_err(Failure::from))
}

/// Probes a node's host over SSH. Returns `None` if SSH is not configured.
async fn probe_host(backends: &Backends, row: &NodeRow) -> Option<HostPresence> {
    // No pod can run on a lost node, so this uses SSH whatever the transport.
    let hosts = &Hosts::switch(backends.hosts.clone(), Via::Ssh, &backends.cluster)?;
    let error = match hosts.boot_id(row).await {
        Ok(boot) => {
            let detail = format!("its host is reachable over SSH (boot ID {})", short_boot_id(&boot));
            return Some(HostPresence::Reachable(detail));
        }
        Err(error) => error,
    };

    let failure = error.to_failure();
    Some(match error.kind {
        // An unreachable jump host implies nothing about the node behind it.
        FailureKind::Unreachable | FailureKind::Timeout if error.target.starts_with(row.name.as_str()) => {
            let detail = match hosts.evidence_of_running(row, &error).await {
                Some(detail) => detail,
                None if can_reach_other_node(backends, hosts, row).await => {
                    return Some(HostPresence::Unreachable(failure.to_line()));
                }
                None => "no other node is reachable over SSH either, so the network may be the cause",
            };
            HostPresence::Unknown(inconclusive_failure(row, detail))
        }
        FailureKind::Identity | FailureKind::Unauthorized => {
            HostPresence::Reachable(format!("a host responds at its address: {failure}"))
        }
        _ => HostPresence::Unknown(failure),
    })
}

/// Returns whether SSH reaches any of a few other nodes, preferring Ready ones. If none responds, the network
/// may be at fault rather than the node.
async fn can_reach_other_node(backends: &Backends, hosts: &Hosts, row: &NodeRow) -> bool {
    let Ok(mut others) = backends.cluster.list_node_objects().await else { return false };
    others.retain(|other| other.name != row.name);
    others.sort_by_key(|other| (!other.is_ready(), other.is_control_plane() != row.is_control_plane()));
    others.truncate(MAX_WITNESSES);
    let probes = others.iter().map(|other| hosts.boot_id(other).boxed());
    !others.is_empty() && futures::future::select_ok(probes).await.is_ok()
}

/// Builds the failure for a host that may still be powered on. Only a BMC can prove that the machine is off.
fn inconclusive_failure(row: &NodeRow, detail: &str) -> Failure {
    failure!(Unexpected, "{} refuses SSH connections, and {detail}", row.name)
        .with_hint("power it off permanently; configure [cluster.CONTEXT.bmc.NODE] so pitstop can verify its power state")
}

async fn run_check(backends: &Backends, row: &NodeRow) -> Option<Result<(i32, Vec<String>), Failure>> {
    let check = backends.settings.service.replace.check.as_ref()?;
    let result = match backends.command(&check.argv, &row.name, row.address.as_deref()) {
        Ok(command) => local::run_check(&command, check.timeout).await,
        Err(error) => Err(error),
    };
    let masked = |lines: Vec<String>| lines.iter().map(|line| excerpt(&[line], "")).collect();
    Some(result.map(|(status, lines)| (status, masked(lines))).map_err(Failure::from))
}

/// Checks that the node's kubelet, host, power state and API server show no sign of life.
pub(crate) fn check_node_lost(input: &GateInput) -> RuleResult {
    input.nodes()?;
    let (Some(row), Some(evidence)) = (input.target(), &input.loss) else {
        return Err(unavailable("node not found"));
    };

    let mut problems = Vec::new();
    let mut observations = Vec::new();
    match kubelet_down_evidence(input, row) {
        Ok(down) => observations.push(down),
        Err(alive) => problems.push(alive),
    }
    if let Some(HostPresence::Unreachable(detail)) = &evidence.host {
        observations.push(format!("its host is unreachable: {detail}"));
    }
    if evidence.power == Some(Ok(PowerState::Off)) {
        observations.push("it is powered off".to_owned());
    }

    problems.extend(evidence.signs_of_life(&row.name));
    if let Some(address) = responding_api_server(input) {
        problems.push(format!("its API server responds at {address}"));
    }

    // One sign of life decides the check. Their absence counts only if every source could be read.
    if problems.is_empty() {
        if let Some(failure) = input.heartbeat_failure() {
            return Err(failure.clone());
        }
        if let Some(reason) = evidence.inconclusive_reason() {
            return Err(reason);
        }
    }

    let hint = format!(
        "if the node just failed, retry in a minute; if it still responds, it is not lost, so reboot or drain {}",
        row.name
    );
    let mut offenders = Vec::new();
    for problem in problems {
        let offender = Offender::new(OffenderKind::Node, row.name.as_str(), format!("({problem})"));
        offenders.push(offender.on_node(Some(&row.name)).hint(&hint));
    }
    pass_if_empty(offenders, observations.join("; "))
}

/// Returns the address at which the API server of the supposedly lost node is ready.
fn responding_api_server(input: &GateInput) -> Option<&str> {
    for (address, result) in input.endpoints.as_ref().ok()? {
        if result.is_ok() && is_on_lost_node(input, address) {
            return Some(address);
        }
    }
    None
}

/// Returns `Ok` with the evidence that the kubelet is down, or `Err` with the evidence that it is alive.
fn kubelet_down_evidence(input: &GateInput, row: &NodeRow) -> Result<String, String> {
    if row.is_ready() {
        return Err("it is Ready".to_owned());
    }
    let Some(heartbeat) = row.heartbeat else { return Ok("its kubelet never sent a heartbeat".to_owned()) };
    let age = input.clock.since(heartbeat);
    if age > input.settings.timing.stale_after {
        Ok(format!("its kubelet's last heartbeat was {} ago", format_duration(age)))
    } else {
        Err(format!("its kubelet sent a heartbeat {} ago", format_duration(age)))
    }
}

/// Checks that the node's member is down and that the others keep quorum once it is removed.
pub(crate) fn check_quorum_after_removal(input: &GateInput) -> RuleResult {
    let view = latest_view(input)?;
    let Some(node) = &input.node else { return Err(unavailable("no node specified")) };
    if hosts_no_member(input, view) {
        return not_applicable("the node hosts no etcd member");
    }

    let mut offenders = Vec::new();
    let mut summaries = Vec::new();
    for cluster in view.clusters() {
        let Some(quorum) = cluster.quorum() else { continue };
        let Some(member) = cluster.member_on(node) else {
            if cluster.members.iter().all(|member| member.node.is_some()) {
                continue;
            }
            let reason = format!("cannot determine which {} member this node hosts", cluster.label());
            return Err(unavailable(&reason));
        };

        let summary = format!("{}{}", cluster_prefix(cluster), quorum.describe_removal(member));
        if member.is_responsive() {
            offenders.push(member_offender(member, "is responding, so it is not lost".to_owned()));
        } else if cluster.leader().is_some_and(|leader| leader.id == member.id) {
            offenders.push(member_offender(member, "is the etcd leader, so it is not lost".to_owned()));
        } else if !quorum.can_remove(member) {
            offenders.extend(quorum_offenders(cluster, &summary));
        }
        summaries.push(summary);
    }
    pass_if_empty(offenders, summaries.join("; "))
}

/// Checks that the provisioner's check command, if configured, exits 0.
pub(crate) fn check_provisioner(input: &GateInput) -> RuleResult {
    let check = input.loss.as_ref().and_then(|evidence| evidence.check.as_ref());
    match check {
        None => not_applicable("no check command is configured"),
        Some(Err(failure)) => Err(failure.clone()),
        Some(Ok((0, lines))) => {
            let output = lines.iter().map(|line| format!(" | {line}")).collect::<String>();
            pass_if_empty(Vec::new(), format!("check command exited with status 0{output}"))
        }
        Some(Ok((status, lines))) => {
            let detail = format!("exited with status {status}: {}", lines.join(" | "));
            let offender = Offender::new("Check", "provisioner", detail);
            pass_if_empty(vec![offender], String::new())
        }
    }
}
