//! Simulates the `systemctl` and `systemd-inhibit` commands that a reboot uses.

use std::sync::atomic::Ordering;
use std::time::Duration;

use super::Host;
use super::commands::{self, Caller, Output};
use crate::machine::Disruption;

const UPGRADE_UNITS: &[&str] = &["apt-daily", "apt-daily-upgrade", "unattended-upgrades"];
/// The units that run on every node.
const RUNNING_UNITS: &[&str] = &["kubelet", "containerd", "ssh", "sshd", "systemd-logind", "dbus", "cron"];

/// Runs `systemctl` with `arguments`.
pub fn systemctl(host: &Host, arguments: &[&str], caller: &Caller) -> Output {
    let operands: Vec<&str> = arguments.iter().copied().filter(|arg| !arg.starts_with('-')).collect();
    let is_stopping = host.machine().power().borrow().stopping;
    match operands.split_first() {
        Some((&"reboot", [])) => reboot(host, caller),
        Some((&"is-system-running", _)) if is_stopping => Output { status: 1, ..Output::line("stopping") },
        Some((&"is-system-running", _)) => Output::line("running"),
        Some((&"is-active", units)) => is_active(host, units, arguments),
        Some((&"is-enabled", [unit])) if host.faults().disabled.as_deref() == Some(*unit) => {
            Output { status: 1, ..Output::line("disabled") }
        }
        Some((&"is-enabled", [unit])) if RUNNING_UNITS.contains(unit) => Output::line("enabled"),
        Some((&"is-enabled", _)) => Output { status: 4, ..Output::line("not-found") },
        Some((&"list-jobs", _)) if host.inner.stop_job_running.load(Ordering::Relaxed) => {
            Output::text("912 reboot.target start waiting\n913 nfs-server.service stop running\n")
        }
        Some((&"list-jobs", _)) if is_stopping => {
            Output::text("JOB UNIT          TYPE  STATE\n912 reboot.target start waiting\n\n1 jobs listed.\n")
        }
        Some((&"list-jobs", _)) if arguments.contains(&"--no-legend") => Output::default(),
        Some((&"list-jobs", _)) => Output::line("No jobs running."),
        Some((&"show", units)) if units.contains(&"kubelet") => host.show_node_units(units),
        Some((&"show", [.., unit])) => host.inner.software.units.show(host, unit),
        Some((&"stop" | &"reset-failed", [unit])) => host.inner.software.units.unload(unit),
        Some((&"daemon-reload", [])) => Output::default(),
        Some((&"restart", [unit])) if unit.starts_with("kubelet") => {
            host.machine().report(Disruption::KubeletRestart);
            host.restart_kubelet();
            Output::default()
        }
        Some((verb, _)) => Output::failure(1, format!("Unknown command verb '{verb}'.")),
        None => Output::failure(1, "systemctl: a command is required"),
    }
}

/// Requests a reboot and returns before the machine goes down.
pub fn reboot(host: &Host, caller: &Caller) -> Output {
    let faults = host.faults();
    if !caller.is_root {
        return Output::failure(
            1,
            "Call to Reboot failed: Interactive authentication required.\n\
             Failed to start reboot.target: Interactive authentication required.\n\
             See system logs and 'systemctl status reboot.target' for details.",
        );
    }

    if faults.reboot_inhibited {
        return Output::failure(
            1,
            "Operation inhibited by \"unattended-upgr\" (PID 4121 \"unattended-upgr\", user root), reason is \
             \"Unattended upgrade is running\".\nPlease retry operation after closing inhibitors and logging out \
             other users.\nAlternatively, ignore inhibitors and users with 'systemctl reboot -i'.",
        );
    }

    host.machine().report(Disruption::Reboot);
    if faults.stop_job > 0 {
        host.inner.stop_job_running.store(true, Ordering::Relaxed);
        let host = host.clone();
        let delay = Duration::from_secs(faults.stop_job);
        let boots = host.boots();
        tokio::spawn(async move {
            tokio::time::sleep(host.inner.pace.scale(delay)).await;
            host.inner.stop_job_running.store(false, Ordering::Relaxed);
            // A queued job does not survive a reboot.
            if host.boots() == boots {
                host.machine().reboot();
            }
        });
        return Output::default();
    }

    host.machine().reboot();
    if faults.reboot_denied_in_vain {
        return Output::failure(1, "Failed to start reboot.target: Connection timed out");
    }
    Output { drops_connection: faults.reboot_cuts, ..Output::default() }
}

fn is_active(host: &Host, units: &[&str], arguments: &[&str]) -> Output {
    let state = |unit: &str| {
        let name = unit.trim_end_matches(".service");
        if UPGRADE_UNITS.contains(&name) && host.faults().upgrading {
            "activating"
        } else if RUNNING_UNITS.contains(&name) || unit.ends_with(".target") {
            "active"
        } else {
            "inactive"
        }
    };

    let states: Vec<&str> = units.iter().map(|unit| state(unit)).collect();
    let code = if states.contains(&"active") { 0 } else { 3 };
    if arguments.iter().any(|argument| matches!(*argument, "-q" | "--quiet")) {
        return Output::status(code);
    }
    Output { status: code, ..Output::text(commands::join_lines(states)) }
}

/// Runs `systemd-inhibit`. Only `--list` is supported.
pub fn inhibit(host: &Host, arguments: &[&str]) -> Output {
    if !arguments.contains(&"--list") {
        return Output::failure(1, "systemd-inhibit: only --list is simulated");
    }
    let show_legend = !arguments.contains(&"--no-legend");
    if !host.faults().reboot_inhibited {
        return if show_legend { Output::line("No inhibitors.") } else { Output::default() };
    }
    let header =
        "WHO             UID USER PID  COMM            WHAT     WHY                           MODE\n";
    let row = "unattended-upgr 0   root 4121 unattended-upgr shutdown Unattended upgrade is running block\n";
    let footer = "\n1 inhibitors listed.\n";
    if show_legend { Output::text(format!("{header}{row}{footer}")) } else { Output::text(row) }
}
