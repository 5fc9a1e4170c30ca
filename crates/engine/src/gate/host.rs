//! Checks the host behind a node: that it is the right machine, that it can be rebooted, and that it did reboot.

use super::input::unavailable;
use super::{GateInput, RuleResult, not_applicable, pass_if_empty};
use crate::RebootMethod;
use crate::service::missing_program_error;
use pitstop_domain::host::Privilege;
use pitstop_domain::{Failure, FailureKind, Offender};

fn no_ssh() -> Failure {
    Failure::new(FailureKind::Denied, "cannot reach the host because SSH is disabled")
        .with_hint("enable [cluster.CONTEXT.ssh], or configure another method in [cluster.CONTEXT.reboot]")
}

/// Checks that the host reached over SSH is the node, by comparing boot IDs and machine IDs.
pub(super) fn check_identity(input: &GateInput) -> RuleResult {
    let facts = match &input.host {
        Some(Ok(facts)) => facts,
        Some(Err(failure)) => return Err(failure.clone()),
        None => return without_ssh(input),
    };
    let Some(row) = input.target() else {
        return Err(unavailable("node not found"));
    };
    if row.boot_id.is_empty() || facts.boot_id.is_empty() {
        return Err(unavailable("cannot compare host and node because a boot ID is missing"));
    }
    let mut offenders = Vec::new();
    if facts.boot_id != row.boot_id {
        offenders.push(format!(
            "the host reports boot ID {}, but the node reports {}; either this is the wrong host or the kubelet has \
             not reported a reboot",
            facts.boot_id, row.boot_id
        ));
    }
    if !facts.machine_id.is_empty() && !row.machine_id.is_empty() && facts.machine_id != row.machine_id {
        offenders.push(format!(
            "the host reports machine ID {}, but the node reports {}",
            facts.machine_id, row.machine_id
        ));
    }
    pass_if_empty(host_offenders(input, offenders), format!("host and node report boot ID {}", facts.boot_id))
}

/// Checks that pitstop can reboot the host and that nothing on it blocks a reboot.
pub(super) fn check_can_reboot(input: &GateInput) -> RuleResult {
    if let RebootMethod::Command(argv) = &input.settings.service.reboot_method
        && let Some(reason) = missing_program_error(argv)
    {
        let offenders =
            host_offenders(input, vec![format!("{reason}; check command in [cluster.CONTEXT.reboot]")]);
        return pass_if_empty(offenders, String::new());
    }
    let readiness = match &input.readiness {
        Some(Ok(readiness)) => readiness,
        Some(Err(failure)) => return Err(failure.clone()),
        None => return without_ssh(input),
    };
    let offenders: Vec<String> = readiness.blocking().map(|finding| finding.text.clone()).collect();
    let mut evidence = match &readiness.privilege {
        Privilege::Root => "the SSH user is root".to_owned(),
        Privilege::Sudo | Privilege::RebootOnly => "sudo allows the reboot".to_owned(),
        // A known blocker is more informative than uncertain privileges.
        Privilege::Doubtful(reason) if offenders.is_empty() => {
            let failure = Failure::new(FailureKind::Denied, "could not verify sudo permission to reboot");
            return Err(failure
                .with_cause(reason)
                .with_hint("allow /usr/bin/systemctl reboot with NOPASSWD in sudoers"));
        }
        Privilege::Doubtful(_) => String::new(),
    };
    for finding in readiness.findings.iter().filter(|finding| !finding.blocks) {
        evidence.push_str(&format!("; {}", finding.text));
    }
    pass_if_empty(host_offenders(input, offenders), evidence)
}

/// Checks that the node reports a new boot ID and that its host agrees.
pub(super) fn check_rebooted(input: &GateInput) -> RuleResult {
    let Some(checkpoint) = input.checkpoint() else {
        return Err(unavailable("the previous boot ID is unknown"));
    };
    if let (Some(name), None) = (&checkpoint.serviced, &checkpoint.boot_before) {
        let reason = format!("command {name} was run instead, so no reboot is required");
        return not_applicable(reason);
    }
    if checkpoint.lost.is_some() {
        return not_applicable("a new machine has no previous boot ID");
    }
    let (Some(before), Some(row)) = (&checkpoint.boot_before, input.target()) else {
        return Err(unavailable("the previous boot ID is unknown"));
    };
    let mut offenders = Vec::new();
    if row.boot_id == *before {
        offenders.push(format!("the node still reports boot ID {before}"));
    }
    match &input.host {
        Some(Ok(facts)) if facts.boot_id != row.boot_id => {
            offenders.push(format!(
                "the host reports boot ID {}, but the node reports {}",
                facts.boot_id, row.boot_id
            ));
        }
        Some(Err(failure)) => return Err(failure.clone()),
        None if input.settings.service.reboot_method == RebootMethod::Ssh => {
            return Err(no_ssh());
        }
        // Both report the same boot ID, or only the kubelet's is available.
        Some(Ok(_)) | None => {}
    }
    pass_if_empty(
        host_offenders(input, offenders),
        format!("boot ID changed from {before} to {}", row.boot_id),
    )
}

/// Returns the result of a host check when SSH is not configured. The check does not apply if the node is rebooted by
/// other means.
fn without_ssh(input: &GateInput) -> RuleResult {
    match &input.settings.service.reboot_method {
        RebootMethod::Ssh => Err(no_ssh()),
        RebootMethod::Command(_) | RebootMethod::Manual => not_applicable("hosts are rebooted without SSH"),
    }
}

fn host_offenders(input: &GateInput, offenders: Vec<String>) -> Vec<Offender> {
    let name = input.node.as_ref().map_or("", |node| node.as_str());
    offenders
        .into_iter()
        .map(|problem| Offender::new("Host", name, format!("({problem})")).on_node(input.node.as_ref()))
        .collect()
}
