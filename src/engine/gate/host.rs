//! Checks the host behind a node: that it is the right machine, that it can be rebooted, and that it did reboot.

use super::scene::absent;
use super::{GateInput, Judged, judged, needless};
use crate::domain::gate::Offender;
use crate::domain::host::Privilege;
use crate::domain::report::{FailureKind, Report};
use crate::engine::service::{RebootMethod, missing};

fn no_ssh() -> Report {
    Report::new(FailureKind::Denied, "cannot reach the host because SSH is disabled")
        .hint("enable [cluster.CONTEXT.ssh], or configure another method in [cluster.CONTEXT.reboot]")
}

/// Checks that the host reached over SSH is the node, by comparing boot IDs and machine IDs.
pub(super) fn identity(scene: &GateInput) -> Judged {
    let facts = match &scene.host {
        Some(Ok(facts)) => facts,
        Some(Err(report)) => return Err(report.clone()),
        None => return without_ssh(scene),
    };
    let Some(row) = scene.target() else {
        return Err(absent("there is no such node"));
    };
    if row.boot_id.is_empty() || facts.boot_id.is_empty() {
        return Err(absent("a boot id is missing, so that the two cannot be compared"));
    }
    let mut offenders = Vec::new();
    if facts.boot_id != row.boot_id {
        offenders.push(format!(
            "the host says boot {}, the node says {}: another host, or a reboot that the kubelet has not reported",
            facts.boot_id, row.boot_id
        ));
    }
    if !facts.machine_id.is_empty() && !row.machine_id.is_empty() && facts.machine_id != row.machine_id {
        offenders
            .push(format!("the host says machine {}, the node says {}", facts.machine_id, row.machine_id));
    }
    judged(of_host(scene, offenders), format!("both say boot {}", facts.boot_id))
}

/// Checks that pitstop can reboot the host and that nothing on it blocks a reboot.
pub(super) fn ready(scene: &GateInput) -> Judged {
    if let RebootMethod::Command(argv) = &scene.settings.service.executor
        && let Some(why) = missing(argv)
    {
        let offenders = of_host(scene, vec![format!("{why}: see [cluster.X.reboot] command")]);
        return judged(offenders, String::new());
    }
    let readiness = match &scene.readiness {
        Some(Ok(readiness)) => readiness,
        Some(Err(report)) => return Err(report.clone()),
        None => return without_ssh(scene),
    };
    let offenders: Vec<String> = readiness.blocking().map(|finding| finding.text.clone()).collect();
    let mut evidence = match &readiness.privilege {
        Privilege::Root => "the login is root".to_owned(),
        Privilege::Sudo | Privilege::RebootOnly => "sudo allows the reboot".to_owned(),
        // A known blocker is more informative than uncertain privileges.
        Privilege::Doubtful(why) if offenders.is_empty() => {
            let report = Report::new(FailureKind::Denied, "could not verify sudo permission to reboot");
            return Err(report.because(why).hint("allow /usr/bin/systemctl reboot with NOPASSWD in sudoers"));
        }
        Privilege::Doubtful(_) => String::new(),
    };
    for finding in readiness.findings.iter().filter(|finding| !finding.blocks) {
        evidence.push_str(&format!("; {}", finding.text));
    }
    judged(of_host(scene, offenders), evidence)
}

/// Checks that the node reports a new boot ID and that its host agrees.
pub(super) fn boot(scene: &GateInput) -> Judged {
    let Some(checkpoint) = scene.checkpoint() else {
        return Err(absent("the boot before is unknown"));
    };
    if let (Some(name), None) = (&checkpoint.serviced, &checkpoint.boot_before) {
        let why = format!("{name} was run for it: whether it booted is not asked");
        return needless(why);
    }
    if checkpoint.lost.is_some() {
        return needless("the machine is a new one: it has no boot before");
    }
    let (Some(before), Some(row)) = (&checkpoint.boot_before, scene.target()) else {
        return Err(absent("the boot before is unknown"));
    };
    let mut offenders = Vec::new();
    if row.boot_id == *before {
        offenders.push(format!("the node still reports boot {before}"));
    }
    match &scene.host {
        Some(Ok(facts)) if facts.boot_id != row.boot_id => {
            offenders.push(format!("the host says boot {}, the node says {}", facts.boot_id, row.boot_id));
        }
        Some(Err(report)) => return Err(report.clone()),
        None if scene.settings.service.executor == RebootMethod::Ssh => {
            return Err(no_ssh());
        }
        // Both report the same boot ID, or only the kubelet's is available.
        Some(Ok(_)) | None => {}
    }
    judged(of_host(scene, offenders), format!("boot {} instead of {before}", row.boot_id))
}

/// Returns the result of a host check when SSH is not configured. The check does not apply if the node is rebooted by
/// other means.
fn without_ssh(scene: &GateInput) -> Judged {
    match &scene.settings.service.executor {
        RebootMethod::Ssh => Err(no_ssh()),
        RebootMethod::Command(_) | RebootMethod::Manual => {
            needless("hosts are not reached here, and something else reboots them")
        }
    }
}

fn of_host(scene: &GateInput, offenders: Vec<String>) -> Vec<Offender> {
    let name = scene.node.as_ref().map_or("", |node| node.as_str());
    offenders
        .into_iter()
        .map(|what| Offender::new("Host", name, format!("({what})")).on(scene.node.as_ref()))
        .collect()
}
