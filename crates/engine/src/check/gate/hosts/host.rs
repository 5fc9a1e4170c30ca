//! Checks the host behind a node: that it is the right machine, that it can be rebooted, and that it did
//! reboot.

use crate::check::gate::input::unavailable;
use crate::check::gate::{GateInput, RuleResult, not_applicable, pass_if_empty};
use crate::setup::service::{RebootMethod, missing_program_error};
use pitstop_backend::host::Via;
use pitstop_domain::base::text::short_boot_id;
use pitstop_domain::cluster::host::{Privilege, suggest_host_pod};
use pitstop_domain::{Failure, NodeRow, Offender, Readiness};

fn no_ssh() -> Failure {
    failure!(Denied, "cannot reach the host because SSH is disabled")
        .with_hint("use --via pod, enable [cluster.CONTEXT.ssh], or configure another method in [cluster.CONTEXT.reboot]")
}

/// Points to host pods if the host could not be reached over SSH.
fn with_alternative(input: &GateInput, failure: Failure) -> Failure {
    if is_via_pod(input) {
        return failure;
    }
    let hint = suggest_host_pod(failure.hint.as_deref());
    failure.with_hint(hint)
}

fn is_via_pod(input: &GateInput) -> bool {
    input.settings.service.hosts.via == Via::Pod
}

fn boot_mismatch(host_boot_id: &str, row: &NodeRow) -> String {
    let host = short_boot_id(host_boot_id);
    let node = short_boot_id(&row.boot_id);
    format!("the host reports boot ID {host}, but the node reports {node}")
}

impl GateInput {
    /// Returns the host's boot ID if it is the target's machine, and has booted since its kubelet last
    /// reported.
    pub(crate) fn unreported_boot(&self) -> Option<&str> {
        let row = self.target()?;
        let facts = self.host.as_ref()?.as_ref().ok()?;
        if row.readiness != Readiness::Unknown || facts.boot_id == row.boot_id || row.machine_id.is_empty() {
            return None;
        }

        // Machines that were cloned from one image can share their ID.
        let owners = self.cluster.nodes.values().filter(|other| other.machine_id == facts.machine_id);
        owners.map(|owner| &owner.name).eq([&row.name]).then_some(&facts.boot_id)
    }
}

/// Checks that the host that pitstop reaches is the node, by comparing boot IDs and machine IDs.
pub(crate) fn check_identity(input: &GateInput) -> RuleResult {
    let facts = input.host.clone().transpose().map_err(|failure| with_alternative(input, failure))?;
    let Some(facts) = facts else { return without_ssh(input) };
    let row = input.target().ok_or_else(|| unavailable("node not found"))?;
    if row.boot_id.is_empty() || facts.boot_id.is_empty() {
        return Err(unavailable("cannot compare host and node because a boot ID is missing"));
    }
    if input.unreported_boot().is_some() {
        return host_result(
            input,
            Vec::new(),
            "the kubelet is not reporting, and the host has this node's unique machine ID".to_owned(),
        );
    }

    let mut offenders = Vec::new();
    if facts.boot_id != row.boot_id {
        let advice = "either this is the wrong host or the kubelet has not reported a reboot";
        offenders.push(format!("{}; {advice}", boot_mismatch(&facts.boot_id, row)));
    }
    if !facts.machine_id.is_empty() && !row.machine_id.is_empty() && facts.machine_id != row.machine_id {
        offenders.push(format!(
            "the host reports machine ID {}, but the node reports {}",
            facts.machine_id, row.machine_id
        ));
    }
    host_result(input, offenders, format!("host and node report boot ID {}", short_boot_id(&facts.boot_id)))
}

/// Checks that pitstop can reboot the host and that nothing on it blocks a reboot.
pub(crate) fn check_can_reboot(input: &GateInput) -> RuleResult {
    if let RebootMethod::Command(argv) = &input.settings.service.reboot_method
        && let Some(reason) = missing_program_error(argv)
    {
        return host_result(
            input,
            vec![format!("{reason}; check command in [cluster.CONTEXT.reboot]")],
            String::new(),
        );
    }

    let readiness =
        input.readiness.clone().transpose().map_err(|failure| with_alternative(input, failure))?;
    let Some(readiness) = readiness else { return without_ssh(input) };

    let offenders: Vec<String> = readiness.blocking().map(|finding| finding.text.clone()).collect();
    let mut evidence = match &readiness.privilege {
        Privilege::Root if is_via_pod(input) => "the host pod runs as root".to_owned(),
        Privilege::Root => "the SSH user is root".to_owned(),
        Privilege::Sudo | Privilege::RebootOnly => "sudo allows the reboot".to_owned(),
        // A known blocker is more informative than uncertain privileges.
        Privilege::Doubtful(reason) if offenders.is_empty() => {
            let failure = failure!(Denied, "could not verify sudo permission to reboot");
            let hint = "allow /usr/bin/systemctl reboot with NOPASSWD in sudoers";
            return Err(failure.with_cause(reason).with_hint(hint));
        }
        Privilege::Doubtful(_) => String::new(),
    };

    for finding in readiness.findings.iter().filter(|finding| !finding.blocks) {
        evidence.push_str(&format!("; {}", finding.text));
    }
    host_result(input, offenders, evidence)
}

/// Checks that the node reports a new boot ID and that its host agrees.
pub(crate) fn check_rebooted(input: &GateInput) -> RuleResult {
    let unknown = || unavailable("the previous boot ID is unknown");
    let checkpoint = input.checkpoint().ok_or_else(unknown)?;
    if let (Some(name), None) = (&checkpoint.command.serviced, &checkpoint.boot.boot_before) {
        return not_applicable(format!("command {name} was run instead, so no reboot is required"));
    }
    if checkpoint.lost.is_some() {
        return not_applicable("a new machine has no previous boot ID");
    }

    let (before, row) = checkpoint.boot.boot_before.as_ref().zip(input.target()).ok_or_else(unknown)?;
    let old = short_boot_id(before);
    let new = short_boot_id(&row.boot_id);
    let mut offenders = Vec::new();
    if row.boot_id == *before {
        offenders.push(format!("the node still reports boot ID {old}"));
    }

    match &input.host {
        Some(Ok(facts)) if facts.boot_id != row.boot_id => offenders.push(boot_mismatch(&facts.boot_id, row)),
        Some(Err(failure)) => return Err(failure.clone()),
        None if input.settings.service.reboot_method == RebootMethod::Ssh && !is_via_pod(input) => {
            return Err(no_ssh());
        }
        // Both report the same boot ID, or only the kubelet's is available.
        Some(Ok(_)) | None => {}
    }
    host_result(input, offenders, format!("boot ID changed from {old} to {new}"))
}

/// Returns the result of a host check when SSH is not configured. The check does not apply if the node is
/// rebooted by other means.
fn without_ssh(input: &GateInput) -> RuleResult {
    if let Some(platform) = input.target().and_then(NodeRow::platform) {
        return not_applicable(platform.limit());
    }
    match &input.settings.service.reboot_method {
        RebootMethod::Ssh if is_via_pod(input) => Err(unavailable("node not found")),
        RebootMethod::Ssh => Err(no_ssh()),
        RebootMethod::Command(_) | RebootMethod::Manual => not_applicable("hosts are rebooted without SSH"),
    }
}

/// Passes with `evidence` if there are no `problems`, or fails with one offender for each.
fn host_result(input: &GateInput, problems: Vec<String>, evidence: String) -> RuleResult {
    let name = input.node.as_ref().map_or("", |node| node.as_str());
    let offender = |problem| Offender::new("Host", name, format!("({problem})")).on_node(input.node.as_ref());
    pass_if_empty(problems.into_iter().map(offender).collect(), evidence)
}
