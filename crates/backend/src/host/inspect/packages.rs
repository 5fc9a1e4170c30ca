//! Detects package and OS image updates in progress. Rebooting during one can break the host.
//!
//! Detection uses the locks held by dpkg, RPM and ostree, running package managers, and the status of
//! rpm-ostree and Flatcar's update engine. Idle daemons and read-only commands are ignored. kubeadm is
//! detected too, because a kubeadm process started by a killed run can outlive that run's lock.
//!
//! Sources: `proc_locks(5)`, dpkg(1), rpm's `rpmlock.c`, libdnf5's `transaction.cpp`, rpm-ostree(1),
//! Flatcar's `update_engine_client`.

use super::readiness::{blocker, successful_stdout, warning};
use crate::Result;
use crate::host::{CommandOutput, HostTarget, Hosts};
use pitstop_domain::base::secret::clean;
use pitstop_domain::base::text::sanitize;
use pitstop_domain::{HostFinding, NodeRow};

/// Programs that modify packages, excluding daemons. Names are truncated to the kernel's limit of 15
/// characters.
const PACKAGE_MANAGERS: &str = "apt|apt-get|aptitude|dpkg|unattended-upgr|do-release-upgr|dnf|dnf-3|dnf5|dnf-automatic|microdnf|tdnf|yum|\
                        yum-cron|rpm|leapp|zypper|transactional-u|tukit|bootc|rpm-ostree";
/// An idle process that always runs on Ubuntu, waiting for shutdown. It has the same truncated name as the
/// real upgrade.
const UPGRADE_WATCHER: &str = "unattended-upgrade-shutdown";
/// Subcommands that only read or refresh package lists. Agents and timers may run these at any time.
const READ_ONLY_SUBCOMMANDS: &str = "advisory check check-update info list list-patches list-updates lp lu makecache needs-rebooting \
                       needs-restarting patch-check pchk policy provides ps ref refresh repolist repoquery search show status \
                       updateinfo";
const READ_ONLY_FLAGS: [&str; 4] = ["-q", "-V", "--query", "--verify"];
const LOCK_FILES: [&str; 6] = [
    "/var/lib/dpkg/lock-frontend",
    "/var/lib/dpkg/lock",
    "/var/lib/rpm/.rpm.lock",
    "/usr/lib/sysimage/rpm/.rpm.lock",
    "/run/dnf/rpmtransaction.lock",
    "/ostree/lock",
];
const UPDATE_ENGINE_BUSY_STATES: [&str; 3] =
    ["UPDATE_STATUS_DOWNLOADING", "UPDATE_STATUS_VERIFYING", "UPDATE_STATUS_FINALIZING"];
/// The kubeadm subcommands that modify a host.
const KUBEADM_SUBCOMMANDS: [&str; 6] =
    ["upgrade apply", "upgrade node", "init", "join", "reset", "certs renew"];
const MAX_COMMAND_CHARS: usize = 100;

impl Hosts {
    /// Describes the package manager or kubeadm process that is changing the host, if there is one.
    pub async fn package_activity(&self, node: &NodeRow) -> Result<Option<String>> {
        let findings = self.check_running_updates(&self.target(node), false).await?;
        Ok(findings.into_iter().find(|finding| finding.blocks).map(|finding| finding.text))
    }

    /// Reports package updates, OS image updates and kubeadm commands that are running on the host.
    pub(super) async fn check_running_updates(
        &self,
        target: &HostTarget,
        as_root: bool,
    ) -> Result<Vec<HostFinding>> {
        let files = [&["stat", "-L", "-c", "%D %i %n"], &LOCK_FILES[..]].concat();
        let pgrep = ["pgrep", "-x", "-a", &format!("{PACKAGE_MANAGERS}|kubeadm")];
        let (programs, proc_locks, files, image) = tokio::join!(
            self.run_in_c_locale(target, &pgrep),
            self.run_in_c_locale(target, &["cat", "/proc/locks"]),
            self.run_in_c_locale(target, &files),
            self.check_update_engine(target, as_root),
        );

        let programs = programs?;
        let proc_locks = proc_locks?;
        let files = files?;
        let programs = successful_stdout(&programs)?.unwrap_or_default();
        let (kubeadms, others): (Vec<&str>, Vec<&str>) =
            programs.lines().partition(|line| kubeadm_args(line).is_some());
        let mut findings: Vec<HostFinding> =
            others.into_iter().filter(|line| is_modifying_packages(line)).map(process_finding).collect();
        if findings.is_empty() {
            findings
                .extend(find_write_lock(successful_stdout(&proc_locks)?.unwrap_or_default(), &files.stdout));
        }

        // Any query starts the rpm-ostree daemon and it lingers, so check for an actual transaction.
        if findings.is_empty() && programs.contains("rpm-ostree") {
            findings.extend(parse_rpm_ostree_status(
                &self.run_in_c_locale(target, &["rpm-ostree", "status"]).await?,
            ));
        }

        findings.extend(image?);
        findings.extend(kubeadms.into_iter().filter_map(kubeadm_finding));
        Ok(findings)
    }

    /// Checks whether Flatcar's update engine is writing an update. Returns `None` on other systems.
    ///
    /// Only root and the `core` user may query the engine.
    async fn check_update_engine(&self, target: &HostTarget, as_root: bool) -> Result<Option<HostFinding>> {
        let argv = ["sudo", "-n", "update_engine_client", "-status"];
        let mut output = self.run_in_c_locale(target, &argv[2..]).await?;
        if as_root && !matches!(output.status, Some(0 | 127)) {
            output = self.run_in_c_locale(target, &argv).await?;
        }
        Ok(parse_update_engine_status(&output))
    }
}

fn update_finding(detail: &str) -> HostFinding {
    blocker("package-manager", format!("package update in progress: {}", sanitize(detail)))
}

fn inconclusive_finding(subject: &str, output: &CommandOutput) -> HostFinding {
    let text = format!("could not check {subject}: {}", sanitize(&output.failure_reason()));
    warning("package-manager", text)
}

fn process_finding(line: &str) -> HostFinding {
    update_finding(&clean(line).chars().take(MAX_COMMAND_CHARS).collect::<String>())
}

/// Returns the arguments from a `pgrep -a` line if its program is kubeadm.
fn kubeadm_args(line: &str) -> Option<Vec<&str>> {
    let mut args = line.split_whitespace().skip(1);
    (args.next()?.rsplit('/').next()? == "kubeadm").then(|| args.collect())
}

/// Reports a kubeadm process that is modifying the host. Only the subcommand is included, because the
/// arguments of `join` contain secrets.
fn kubeadm_finding(line: &str) -> Option<HostFinding> {
    let args = kubeadm_args(line).filter(|args| !args.contains(&"--dry-run"))?;
    let args = format!(" {} ", args.join(" "));
    let subcommand =
        KUBEADM_SUBCOMMANDS.iter().find(|subcommand| args.contains(&format!(" {subcommand} ")))?;
    Some(blocker("kubeadm", format!("kubeadm {subcommand} is running; wait for it to finish")))
}

/// Returns whether a `pgrep -a` line (PID and command line) shows a process that is modifying packages.
fn is_modifying_packages(line: &str) -> bool {
    if line.contains(UPGRADE_WATCHER) || line.contains("rpm-ostree") {
        return false;
    }

    let name = |arg: &str| arg.rsplit('/').next().unwrap_or(arg).chars().take(15).collect::<String>();
    let is_program = |arg: &str| PACKAGE_MANAGERS.split('|').any(|program| program == name(arg));
    let mut args = line.split_whitespace().skip_while(|arg| !is_program(arg));
    let Some(program) = args.next().map(name) else { return true };
    if matches!(program.as_str(), "rpm" | "dpkg") {
        let first = args.next().unwrap_or_default();
        return !READ_ONLY_FLAGS.iter().any(|option| first.starts_with(option));
    }

    match args.find(|arg| !arg.starts_with('-')) {
        Some("update") => !program.starts_with("apt"),
        Some(subcommand) => !READ_ONLY_SUBCOMMANDS.split(' ').any(|read_only| read_only == subcommand),
        None => true,
    }
}

/// Reports the first file in `files` that has a write lock.
///
/// `proc_locks` is the content of `/proc/locks`. Each line of `files` has a hexadecimal device number, an
/// inode number and a path.
fn find_write_lock(proc_locks: &str, files: &str) -> Option<HostFinding> {
    let proc_locks: Vec<(&str, Inode)> = proc_locks.lines().filter_map(parse_write_lock).collect();
    files.lines().find_map(|line| {
        let mut fields = line.splitn(3, ' ');
        let device = u64::from_str_radix(fields.next()?, 16).ok()?;
        let number = fields.next()?.parse().ok()?;
        let path = fields.next()?;
        let inode =
            Inode { major: device >> 8 & 0xfff, minor: device & 0xff | device >> 12 & 0xf_ff00, number };
        let (pid, _) = proc_locks.iter().find(|(_, proc_locks)| proc_locks.is_same_file(&inode))?;
        let detail = if *pid == "-1" { String::new() } else { format!(" by process {pid}") };
        Some(update_finding(&format!("{path} is locked{detail}")))
    })
}

/// Identifies a file by device and inode number.
#[derive(Debug, PartialEq, Eq)]
struct Inode {
    major: u64,
    minor: u64,
    number: u64,
}

impl Inode {
    /// Returns whether both identify the same file. The minor number is ignored on anonymous devices, because
    /// a file system such as btrfs reports several.
    fn is_same_file(&self, other: &Self) -> bool {
        self.number == other.number
            && self.major == other.major
            && (self.major == 0 || self.minor == other.minor)
    }
}

/// Parses the PID and inode of a held write lock, such as
/// `1: POSIX  ADVISORY  WRITE 4121 08:02:131090 0 EOF`.
fn parse_write_lock(line: &str) -> Option<(&str, Inode)> {
    let fields: Vec<&str> = line.split_whitespace().collect();
    let [_, _, _, "WRITE", pid, file, ..] = fields[..] else { return None };
    let mut parts = file.split(':');
    let mut hex = || u64::from_str_radix(parts.next()?, 16).ok();
    let major = hex()?;
    let minor = hex()?;
    Some((pid, Inode { major, minor, number: parts.next()?.parse().ok()? }))
}

fn parse_rpm_ostree_status(status: &CommandOutput) -> Option<HostFinding> {
    let value =
        |key: &str| status.stdout.lines().find_map(|line| line.trim().strip_prefix(key)).map(str::trim);
    match (status.status, value("State:"), value("Transaction:")) {
        (Some(0), _, Some(subject)) => Some(update_finding(&format!("rpm-ostree {subject}"))),
        (Some(0), Some(state), None) if state != "idle" => {
            Some(update_finding(&format!("rpm-ostree is {state}")))
        }
        (Some(0), ..) => None,
        _ => Some(inconclusive_finding("rpm-ostree status", status)),
    }
}

fn parse_update_engine_status(status: &CommandOutput) -> Option<HostFinding> {
    match status.status {
        Some(0) => {
            let state = status.stdout.lines().find_map(|line| line.trim().strip_prefix("CURRENT_OP="))?;
            let text = format!("OS update in progress: {}", sanitize(state));
            UPDATE_ENGINE_BUSY_STATES.contains(&state).then(|| blocker("package-manager", text))
        }
        Some(127) => None,
        _ => Some(inconclusive_finding("for an OS update in progress", status)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn command_output(status: u32, stdout: &str) -> CommandOutput {
        CommandOutput {
            stdout: stdout.to_owned(),
            stderr: "denied".to_owned(),
            status: Some(status),
            signal: None,
        }
    }

    #[test]
    fn ignores_idle_and_read_only_package_managers() {
        for line in [
            "4121 /usr/bin/python3 /usr/bin/unattended-upgrade",
            "4121 unattended-upgr",
            "4121 apt-get -y upgrade",
            "4121 dpkg --configure -a",
            "4121 /usr/bin/python3 -s /usr/bin/dnf-automatic /etc/dnf/automatic.conf --timer",
            "4121 /usr/libexec/platform-python /usr/bin/dnf -y update",
            "4121 dnf5 automatic --timer",
            "4121 /usr/bin/python /usr/bin/yum update -y",
            "4121 tdnf install kernel",
            "4121 rpm -Uvh kernel.rpm",
            "4121 zypper --non-interactive patch",
            "4121 /bin/bash /usr/sbin/transactional-update cleanup dup",
            "4121 bootc upgrade",
        ] {
            assert!(is_modifying_packages(line), "{line}");
        }

        for line in [
            "612 /usr/bin/python3 /usr/share/unattended-upgrades/unattended-upgrade-shutdown --wait-for-signal",
            "4121 /usr/bin/rpm-ostree start-daemon",
            "4121 apt-get -qq update",
            "4121 apt list --upgradable",
            "4121 /usr/bin/python3 /usr/bin/dnf makecache --timer",
            "4121 yum -q check-update",
            "4121 rpm -qa --last",
            "4121 dpkg -V",
            "4121 zypper --quiet lu",
            "4121 bootc status",
        ] {
            assert!(!is_modifying_packages(line), "{line}");
        }
    }

    #[test]
    fn detects_write_locks() {
        let files =
            "fe00 382079 /var/lib/dpkg/lock-frontend\n10302 77 /var/lib/rpm/.rpm.lock\n2f 99 /ostree/lock\n";
        let text = |proc_locks: &str| find_write_lock(proc_locks, files).map(|finding| finding.text);
        let is_held =
            |proc_locks: &str, suffix: &str| text(proc_locks).is_some_and(|text| text.ends_with(suffix));
        assert!(is_held(
            "1: POSIX  ADVISORY  WRITE 4121 fe:00:382079 0 EOF",
            "lock-frontend is locked by process 4121"
        ));
        assert!(is_held(
            "1: FLOCK  ADVISORY  READ 1 08:01:5 0 EOF\n2: POSIX  ADVISORY  WRITE 7 103:02:77 0 EOF",
            ".rpm.lock is locked by process 7"
        ));
        // An anonymous device matches regardless of its minor number.
        assert!(is_held("1: OFDLCK ADVISORY  WRITE -1 00:1c:99 0 EOF", "/ostree/lock is locked"));

        for proc_locks in [
            "1: POSIX  ADVISORY  READ 4121 fe:00:382079 0 EOF",
            "1: -> POSIX  ADVISORY  WRITE 4121 fe:00:382079 0 EOF",
            "1: POSIX  ADVISORY  WRITE 4121 fe:01:382079 0 EOF",
            "1: POSIX  ADVISORY  WRITE 4121 fe:00:382078 0 EOF",
            "",
        ] {
            assert_eq!(text(proc_locks), None, "{proc_locks}");
        }
    }

    #[test]
    fn parses_rpm_ostree_and_update_engine_status() {
        let blocks = |found: Option<HostFinding>| found.map(|finding| finding.blocks);
        assert_eq!(
            blocks(parse_rpm_ostree_status(&command_output(0, "State: idle\nDeployments:\n● fedora:x\n"))),
            None
        );
        assert_eq!(
            blocks(parse_rpm_ostree_status(&command_output(
                0,
                "State: busy\nTransaction: deploy --lock-finalization\n"
            ))),
            Some(true)
        );
        assert_eq!(blocks(parse_rpm_ostree_status(&command_output(0, "State: busy\n"))), Some(true));
        assert_eq!(blocks(parse_rpm_ostree_status(&command_output(1, ""))), Some(false));

        let engine = |state: &str| {
            parse_update_engine_status(&command_output(
                0,
                &format!("LAST_CHECKED_TIME=1\nPROGRESS=0.2\nCURRENT_OP={state}\nNEW_VERSION=0\n"),
            ))
        };

        for (state, is_written) in [
            ("UPDATE_STATUS_IDLE", None),
            ("UPDATE_STATUS_CHECKING_FOR_UPDATE", None),
            ("UPDATE_STATUS_UPDATED_NEED_REBOOT", None),
            ("UPDATE_STATUS_DOWNLOADING", Some(true)),
            ("UPDATE_STATUS_FINALIZING", Some(true)),
        ] {
            assert_eq!(blocks(engine(state)), is_written, "{state}");
        }

        assert_eq!(blocks(parse_update_engine_status(&command_output(127, ""))), None);
        assert_eq!(blocks(parse_update_engine_status(&command_output(1, ""))), Some(false));
    }
}
