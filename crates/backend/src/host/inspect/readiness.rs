//! Read-only checks of whether a host can be rebooted safely.
//!
//! Sources: systemctl(1), according to which a reboot can silently become a kexec or a soft reboot, and
//! systemd-logind's `/run/systemd/shutdown/scheduled`.

use super::inhibitors;
use crate::host::{CommandOutput, HostTarget, Hosts};
use crate::{Error, Result, clock};
use pitstop_domain::base::text::sanitize;
use pitstop_domain::cluster::host::volume::HostVolume;
use pitstop_domain::cluster::host::{HostReadiness, Privilege};
use pitstop_domain::{HostFinding, NodeRow};
use std::time::Duration;
use tokio::net::lookup_host;
use tokio::time::timeout;

/// The reboot command, without sudo. A least-privilege sudoers rule must match it exactly.
pub(in crate::host) const REBOOT_COMMAND: [&str; 2] = ["/usr/bin/systemctl", "reboot"];

const PREPARING_FOR_SHUTDOWN_QUERY: [&str; 6] = [
    "busctl",
    "get-property",
    "org.freedesktop.login1",
    "/org/freedesktop/login1",
    "org.freedesktop.login1.Manager",
    "PreparingForShutdown",
];

const DNS_TIMEOUT: Duration = Duration::from_secs(5);

const SCHEDULED_SHUTDOWN_QUERY: [&str; 2] = ["cat", "/run/systemd/shutdown/scheduled"];

impl Hosts {
    /// Checks whether the host can be rebooted and reports any obstacles. Checks whose program is not
    /// installed are skipped. The mounts of `volumes` must return at the next boot.
    pub async fn check_readiness(&self, node: &NodeRow, volumes: &[HostVolume]) -> Result<HostReadiness> {
        let target = self.target(node);
        let privilege = self.check_privilege(&target).await?;
        let as_root = privilege.can_read_as_root();
        let mut findings = Vec::new();
        if let Privilege::Doubtful(reason) = &privilege {
            let text = format!("could not verify sudo permission to reboot: {reason}");
            findings.push(warning("privilege", text));
        }
        findings.extend(self.check_reboot_mode(&target).await?);
        findings.extend(self.check_shutdown_state(&target).await?);
        let changes = self.check_running_updates(&target, as_root).await?;
        // packages are expected to be half-configured while a package manager is running
        if !changes.iter().any(|finding| finding.blocks) {
            findings.extend(self.unfinished_packages(&target).await?);
        }
        findings.extend(changes);

        let next_boot = match Box::pin(self.compare_next_boot(node, volumes, as_root)).await {
            Err(error) if error.kind == pitstop_domain::FailureKind::Unreachable => return Err(error),
            result => result.map_err(Into::into),
        };
        Ok(HostReadiness { at: clock::now(), privilege, findings, next_boot })
    }

    /// Warns if the host holds the API server's virtual IP, which has to fail over during the reboot.
    ///
    /// The node's own addresses are ignored. Returns `None` if the check is inconclusive.
    pub async fn check_api_vip(&self, node: &NodeRow, server: &str) -> Option<HostFinding> {
        let host = server.rsplit_once(':').map_or(server, |(host, _)| host).trim_matches(['[', ']']);
        // IP addresses resolve immediately. Only host names need a DNS lookup.
        let resolved = timeout(DNS_TIMEOUT, lookup_host((host, 0))).await.ok()?.ok()?;
        let addresses = resolved.map(|address| address.ip()).filter(|ip| !ip.is_loopback());
        let addresses: Vec<_> =
            addresses.map(|ip| ip.to_string()).filter(|ip| !node.addresses.contains(ip)).collect();
        if addresses.is_empty() {
            return None;
        }

        let output = self.run_in_c_locale(&self.target(node), &["ip", "-o", "addr", "show"]).await.ok()?;
        let address = find_assigned_address(&output.stdout, &addresses)?;
        let text =
            format!("holds the API server address {address}; connections will drop until it fails over");
        Some(warning("api-address", text))
    }

    /// Describes what is delaying the host's shutdown, or returns `None` if the host does not report that it
    /// is shutting down.
    pub async fn describe_shutdown_delay(&self, node: &NodeRow) -> Result<Option<String>> {
        let target = self.target(node);
        let (state, jobs, preparing, inhibitors) = tokio::join!(
            self.run_in_c_locale(&target, &["systemctl", "is-system-running"]),
            self.run_in_c_locale(&target, &["systemctl", "list-jobs", "--no-legend", "--no-pager"]),
            self.run_in_c_locale(&target, &PREPARING_FOR_SHUTDOWN_QUERY),
            self.run_in_c_locale(&target, &["systemd-inhibit", "--list", "--no-pager"]),
        );

        let state = state?;
        let jobs = jobs?;
        let preparing = preparing?;
        let is_shutting_down = state.completed_stdout()?.trim() == "stopping"
            || preparing.completed_stdout()?.trim() == "b true"
            || jobs.completed_stdout()?.lines().any(is_shutdown_job);

        let stopping_units = jobs.stdout.lines().filter_map(|line| {
            let fields: Vec<&str> = line.split_whitespace().collect();
            matches!(fields[..], [_, _, "stop", "running"]).then(|| sanitize(fields[1]))
        });
        let delays: Vec<String> =
            stopping_units.chain(inhibitors::delay_inhibitors(&inhibitors?.stdout)).collect();
        let delays = match &delays[..] {
            [] => "stopping services".to_owned(),
            all => format!("waiting for {}", all.join(", ")),
        };
        Ok(is_shutting_down.then_some(delays))
    }

    /// Checks whether a reboot would become a kexec or a soft reboot.
    async fn check_reboot_mode(&self, target: &HostTarget) -> Result<Vec<HostFinding>> {
        let (kexec, next_root) = tokio::join!(
            self.run_in_c_locale(target, &["cat", "/sys/kernel/kexec_loaded"]),
            self.run_in_c_locale(target, &["test", "-e", "/run/nextroot"]),
        );

        let mut findings = Vec::new();
        if successful_stdout(&kexec?)?.is_some_and(|text| text.trim() == "1") {
            findings.push(warning("kexec", "a kexec kernel is loaded, so the reboot will use kexec"));
        }

        let next_root = next_root?;
        successful_stdout(&next_root)?;
        if next_root.status == Some(0) {
            let text = "/run/nextroot exists, so this will be a soft reboot and the boot ID will not change";
            findings.push(blocker("soft-reboot", text));
        }
        Ok(findings)
    }

    /// Describes the shutdown that is scheduled, queued or in progress on the host, if there is one.
    pub async fn find_pending_shutdown(&self, node: &NodeRow) -> Result<Option<String>> {
        let target = self.target(node);
        // In this order, a scheduled shutdown that begins between the two reads is still seen.
        let scheduled = self.run_in_c_locale(&target, &SCHEDULED_SHUTDOWN_QUERY).await?;
        if successful_stdout(&scheduled)?.is_some() {
            return Ok(Some("has a scheduled shutdown".to_owned()));
        }
        Ok(self.describe_shutdown_delay(node).await?.map(|delay| format!("is shutting down ({delay})")))
    }

    /// Checks for scheduled or running shutdowns, inhibitor locks and a degraded system.
    async fn check_shutdown_state(&self, target: &HostTarget) -> Result<Vec<HostFinding>> {
        let (scheduled, inhibitors, state, jobs) = tokio::join!(
            self.run_in_c_locale(target, &SCHEDULED_SHUTDOWN_QUERY),
            self.run_in_c_locale(target, &["systemd-inhibit", "--list", "--no-pager", "--mode=block"]),
            self.run_in_c_locale(target, &["systemctl", "is-system-running"]),
            self.run_in_c_locale(target, &["systemctl", "list-jobs", "--no-legend", "--no-pager"]),
        );

        let mut findings = Vec::new();
        if let Some(text) = successful_stdout(&scheduled?)? {
            findings.push(blocker("scheduled-shutdown", describe_scheduled_shutdown(text)));
        }
        findings.extend(inhibitors::evaluate(&inhibitors?)?);

        match state?.completed_stdout()?.trim() {
            "stopping" => findings.push(blocker("system", "the system is already shutting down")),
            "degraded" | "maintenance" => {
                findings.push(warning("system", "the system is degraded; run systemctl --failed"));
            }
            _ => {}
        }

        for line in jobs?.completed_stdout()?.lines().filter(|line| is_shutdown_job(line)) {
            let job = sanitize(&line.split_whitespace().collect::<Vec<_>>().join(" "));
            let text = format!("a shutdown job is already in progress: {job}");
            findings.push(blocker("shutdown-job", text));
        }
        Ok(findings)
    }
}

/// Describes a shutdown from logind's schedule file, which has lines such as `USEC=` (Unix time in
/// microseconds) and `MODE=reboot`.
fn describe_scheduled_shutdown(text: &str) -> String {
    let value = |key: &str| text.lines().find_map(|line| line.trim().strip_prefix(key)?.strip_prefix('='));
    let time = value("USEC").and_then(|usec| jiff::Timestamp::from_microsecond(usec.parse().ok()?).ok());
    let when = time.map_or_else(String::new, |time| format!(" for {}", time.strftime("%Y-%m-%d %H:%MZ")));
    let mode = sanitize(value("MODE").unwrap_or("shutdown"));
    format!("a {mode} is already scheduled{when}; cancel it with shutdown -c")
}

/// Returns whether a line of `systemctl list-jobs` is a job that shuts the system down.
fn is_shutdown_job(line: &str) -> bool {
    let target = line.split_whitespace().nth(1).and_then(|unit| unit.strip_suffix(".target"));
    matches!(target, Some("reboot" | "poweroff" | "halt" | "kexec" | "soft-reboot" | "shutdown"))
}

/// Creates a finding that stops the reboot.
pub(super) fn blocker(check: &str, text: impl Into<String>) -> HostFinding {
    HostFinding { blocks: true, ..warning(check, text) }
}

pub(super) fn warning(check: &str, text: impl Into<String>) -> HostFinding {
    HostFinding { check: check.to_owned(), blocks: false, text: text.into() }
}

/// Returns the stdout of a command that exited 0 and printed something. Fails unless the exit status is 0
/// (found), 1 (not found) or 127 (program not installed).
pub(super) fn successful_stdout(output: &CommandOutput) -> Result<Option<&str>> {
    let stdout = output.completed_stdout()?;
    match output.status {
        Some(0) if !stdout.trim().is_empty() => Ok(Some(stdout)),
        Some(0 | 1 | 127) => Ok(None),
        _ => Err(Error::unexpected("check the host", "", output.failure_reason())),
    }
}

/// Returns the first address in the output of `ip -o addr show` that is one of `addresses`.
fn find_assigned_address<'a>(ip_output: &'a str, addresses: &[String]) -> Option<&'a str> {
    let mut assigned = ip_output.split_whitespace().filter_map(|field| Some(field.split_once('/')?.0));
    assigned.find(|candidate| addresses.iter().any(|address| address == candidate))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_virtual_ip_among_host_addresses() {
        let ip_output = "1: lo    inet 127.0.0.1/8 scope host lo\\  valid_lft forever\n\
                     2: eth0    inet 10.0.0.11/24 brd 10.0.0.255 scope global eth0\n\
                     2: eth0    inet 10.0.0.100/32 scope global eth0:vip\n\
                     2: eth0    inet6 fd00::64/128 scope global\n";
        let find = |address: &str| find_assigned_address(ip_output, &[address.to_owned()]);
        assert_eq!(find("10.0.0.100"), Some("10.0.0.100"));
        assert_eq!(find("fd00::64"), Some("fd00::64"));
        assert_eq!(find("10.0.0.10"), None, "an address prefix must not match");
    }

    #[test]
    fn describes_scheduled_shutdown() {
        let text = "USEC=1797562175092395\nWARN_WALL=1\nMODE=reboot\nUID=0\n";
        assert_eq!(
            describe_scheduled_shutdown(text),
            "a reboot is already scheduled for 2026-12-18 02:49Z; cancel it with shutdown -c"
        );
        assert_eq!(
            describe_scheduled_shutdown("odd"),
            "a shutdown is already scheduled; cancel it with shutdown -c"
        );
    }

    #[test]
    fn unexpected_exit_status_is_an_error() {
        let output =
            |status| CommandOutput { stdout: "1".into(), stderr: String::new(), status, signal: None };
        assert_eq!(successful_stdout(&output(Some(0))).unwrap(), Some("1"));
        assert_eq!(successful_stdout(&output(Some(1))).unwrap(), None);
        assert_eq!(successful_stdout(&output(Some(127))).unwrap(), None);
        for lost in [None, Some(2), Some(255)] {
            assert!(successful_stdout(&output(lost)).is_err(), "{lost:?}");
        }
    }
}
