//! Detects package and OS image updates in progress. Rebooting during one can break the host.
//!
//! Detection uses the locks held by dpkg, RPM and ostree, running package managers, and the status of rpm-ostree and
//! Flatcar's update engine. Idle daemons and read-only commands are ignored. kubeadm is detected too, because a kubeadm
//! process started by a killed run can outlive that run's lock.
//!
//! Sources: `proc_locks(5)`, dpkg(1), rpm's `rpmlock.c`, libdnf5's `transaction.cpp`, rpm-ostree(1), Flatcar's
//! `update_engine_client`.

use super::readiness::{finding, said};
use super::{CommandOutput, HostTarget, Hosts};
use crate::backend::error::Error;
use crate::domain::host::HostFinding;
use crate::domain::node::NodeRow;
use crate::domain::secret::scrub;
use crate::domain::text::clean;

/// Programs that modify packages, excluding daemons. Names are truncated to the kernel's limit of 15 characters.
const PROGRAMS: &str = "apt|apt-get|aptitude|dpkg|unattended-upgr|do-release-upgr|dnf|dnf-3|dnf5|dnf-automatic|microdnf|tdnf|yum|\
                        yum-cron|rpm|leapp|zypper|transactional-u|tukit|bootc|rpm-ostree";
/// An idle process that always runs on Ubuntu, waiting for shutdown. It has the same truncated name as the real
/// upgrade.
const UPGRADE_WATCHER: &str = "unattended-upgrade-shutdown";
/// Subcommands that only read or refresh package lists. Agents and timers may run these at any time.
const READING: &str = "advisory check check-update info list list-patches list-updates lp lu makecache needs-rebooting \
                       needs-restarting patch-check pchk policy provides ps ref refresh repolist repoquery search show status \
                       updateinfo";
const READING_OPTIONS: [&str; 4] = ["-q", "-V", "--query", "--verify"];
const LOCKS: [&str; 6] = [
    "/var/lib/dpkg/lock-frontend",
    "/var/lib/dpkg/lock",
    "/var/lib/rpm/.rpm.lock",
    "/usr/lib/sysimage/rpm/.rpm.lock",
    "/run/dnf/rpmtransaction.lock",
    "/ostree/lock",
];
const UPDATING: [&str; 3] =
    ["UPDATE_STATUS_DOWNLOADING", "UPDATE_STATUS_VERIFYING", "UPDATE_STATUS_FINALIZING"];
/// The kubeadm subcommands that modify a host.
const KUBEADM: [&str; 6] = ["upgrade apply", "upgrade node", "init", "join", "reset", "certs renew"];
const MOST: usize = 100;

impl Hosts {
    /// Describes the package manager or kubeadm process that is changing the host, if there is one.
    pub async fn package_activity(&self, node: &NodeRow) -> Result<Option<String>, Error> {
        let findings = self.changes(&self.target(node), false).await?;
        Ok(findings.into_iter().find(|finding| finding.blocks).map(|finding| finding.text))
    }

    /// Reports package updates, OS image updates and kubeadm commands that are running on the host.
    pub(super) async fn changes(
        &self,
        target: &HostTarget,
        as_root: bool,
    ) -> Result<Vec<HostFinding>, Error> {
        let files = [&["stat", "-L", "-c", "%D %i %n"], &LOCKS[..]].concat();
        let running = ["pgrep", "-x", "-a", &format!("{PROGRAMS}|kubeadm")];
        let (programs, held, files, image) = tokio::join!(
            self.ask(target, &running),
            self.ask(target, &["cat", "/proc/locks"]),
            self.ask(target, &files),
            self.image(target, as_root),
        );
        let (programs, held, files) = (programs?, held?, files?);
        let programs = said(&programs)?.unwrap_or_default();
        let (kubeadms, others): (Vec<&str>, Vec<&str>) =
            programs.lines().partition(|line| kubeadm(line).is_some());
        let mut findings: Vec<HostFinding> =
            others.into_iter().filter(|line| is_changing(line)).map(short).collect();
        if findings.is_empty() {
            findings.extend(locked(said(&held)?.unwrap_or_default(), &files.stdout));
        }
        // Any query starts the rpm-ostree daemon and it lingers, so check for an actual transaction.
        if findings.is_empty() && programs.contains("rpm-ostree") {
            findings.extend(transaction(&self.ask(target, &["rpm-ostree", "status"]).await?));
        }
        findings.extend(image?);
        findings.extend(kubeadms.into_iter().filter_map(kubeadm_at_work));
        Ok(findings)
    }

    /// Checks whether Flatcar's update engine is writing an update. Returns `None` on other systems.
    ///
    /// Only root and the `core` user may query the engine.
    async fn image(&self, target: &HostTarget, as_root: bool) -> Result<Option<HostFinding>, Error> {
        let asking = ["sudo", "-n", "update_engine_client", "-status"];
        let mut output = self.ask(target, &asking[2..]).await?;
        if as_root && !matches!(output.status, Some(0 | 127)) {
            output = self.ask(target, &asking).await?;
        }
        Ok(updating(&output))
    }
}

fn changed(by: &str) -> HostFinding {
    finding("package-manager", true, format!("packages are being changed: {}", clean(by)))
}

fn not_known(what: &str, output: &CommandOutput) -> HostFinding {
    finding("package-manager", false, format!("whether {what} is unknown: {}", clean(&output.why())))
}

fn short(line: &str) -> HostFinding {
    changed(&scrub(line).chars().take(MOST).collect::<String>())
}

/// Returns the arguments from a `pgrep -a` line if its program is kubeadm.
fn kubeadm(line: &str) -> Option<Vec<&str>> {
    let mut words = line.split_whitespace().skip(1);
    (words.next()?.rsplit('/').next()? == "kubeadm").then(|| words.collect())
}

/// Reports a kubeadm process that is modifying the host. Only the subcommand is included, because the arguments of
/// `join` contain secrets.
fn kubeadm_at_work(line: &str) -> Option<HostFinding> {
    let words = kubeadm(line).filter(|words| !words.contains(&"--dry-run"))?;
    let words = format!(" {} ", words.join(" "));
    let verb = KUBEADM.iter().find(|verb| words.contains(&format!(" {verb} ")))?;
    Some(finding("kubeadm", true, format!("kubeadm {verb} is running there: wait until it has ended")))
}

/// Returns whether a `pgrep -a` line (PID and command line) shows a process that is modifying packages.
fn is_changing(line: &str) -> bool {
    if line.contains(UPGRADE_WATCHER) || line.contains("rpm-ostree") {
        return false;
    }
    let name = |word: &str| word.rsplit('/').next().unwrap_or(word).chars().take(15).collect::<String>();
    let is_program = |word: &str| PROGRAMS.split('|').any(|program| program == name(word));
    let mut words = line.split_whitespace().skip_while(|word| !is_program(word));
    let Some(program) = words.next().map(name) else { return true };
    if matches!(program.as_str(), "rpm" | "dpkg") {
        let first = words.next().unwrap_or_default();
        return !READING_OPTIONS.iter().any(|option| first.starts_with(option));
    }
    match words.find(|word| !word.starts_with('-')) {
        Some("update") => !program.starts_with("apt"),
        Some(verb) => !READING.split(' ').any(|reading| reading == verb),
        None => true,
    }
}

/// Reports the first file in `files` that has a write lock.
///
/// `proc_locks` is the content of `/proc/locks`. Each line of `files` has a hexadecimal device number, an inode number
/// and a path.
fn locked(held: &str, files: &str) -> Option<HostFinding> {
    let held: Vec<(&str, Inode)> = held.lines().filter_map(writer).collect();
    files.lines().find_map(|line| {
        let mut words = line.splitn(3, ' ');
        let device = u64::from_str_radix(words.next()?, 16).ok()?;
        let number = words.next()?.parse().ok()?;
        let path = words.next()?;
        let of = Inode { major: device >> 8 & 0xfff, minor: device & 0xff | device >> 12 & 0xf_ff00, number };
        let (process, _) = held.iter().find(|(_, held)| held.is_same(&of))?;
        let by = if *process == "-1" { String::new() } else { format!(" by process {process}") };
        Some(changed(&format!("{path} is locked{by}")))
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
    /// Returns whether both identify the same file. The minor number is ignored on anonymous devices, because a file
    /// system such as btrfs reports several.
    fn is_same(&self, other: &Self) -> bool {
        self.number == other.number
            && self.major == other.major
            && (self.major == 0 || self.minor == other.minor)
    }
}

/// Parses the PID and inode of a held write lock, such as `1: POSIX  ADVISORY  WRITE 4121 08:02:131090 0 EOF`.
fn writer(line: &str) -> Option<(&str, Inode)> {
    let words: Vec<&str> = line.split_whitespace().collect();
    let [_, _, _, "WRITE", process, file, ..] = words[..] else { return None };
    let mut parts = file.split(':');
    let mut hex = || u64::from_str_radix(parts.next()?, 16).ok();
    let (major, minor) = (hex()?, hex()?);
    Some((process, Inode { major, minor, number: parts.next()?.parse().ok()? }))
}

fn transaction(status: &CommandOutput) -> Option<HostFinding> {
    let value =
        |key: &str| status.stdout.lines().find_map(|line| line.trim().strip_prefix(key)).map(str::trim);
    match (status.status, value("State:"), value("Transaction:")) {
        (Some(0), _, Some(what)) => Some(changed(&format!("rpm-ostree {what}"))),
        (Some(0), Some(state), None) if state != "idle" => Some(changed(&format!("rpm-ostree is {state}"))),
        (Some(0), ..) => None,
        _ => Some(not_known("rpm-ostree changes the system", status)),
    }
}

fn updating(status: &CommandOutput) -> Option<HostFinding> {
    match status.status {
        Some(0) => {
            let state = status.stdout.lines().find_map(|line| line.trim().strip_prefix("CURRENT_OP="))?;
            let text = format!("an update of the system is being written: {}", clean(state));
            UPDATING.contains(&state).then(|| finding("package-manager", true, text))
        }
        Some(127) => None,
        _ => Some(not_known("an update of the system is being written", status)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn said(status: u32, stdout: &str) -> CommandOutput {
        CommandOutput {
            stdout: stdout.to_owned(),
            stderr: "denied".to_owned(),
            status: Some(status),
            signal: None,
        }
    }

    #[test]
    fn programs_that_change_packages_are_told_from_those_that_wait_or_read() {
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
            assert!(is_changing(line), "{line}");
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
            assert!(!is_changing(line), "{line}");
        }
    }

    #[test]
    fn a_lock_for_writing_is_a_change() {
        let files =
            "fe00 382079 /var/lib/dpkg/lock-frontend\n10302 77 /var/lib/rpm/.rpm.lock\n2f 99 /ostree/lock\n";
        let text = |held: &str| locked(held, files).map(|finding| finding.text);
        let is_held = |held: &str, words: &str| text(held).is_some_and(|text| text.ends_with(words));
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
        for held in [
            "1: POSIX  ADVISORY  READ 4121 fe:00:382079 0 EOF",
            "1: -> POSIX  ADVISORY  WRITE 4121 fe:00:382079 0 EOF",
            "1: POSIX  ADVISORY  WRITE 4121 fe:01:382079 0 EOF",
            "1: POSIX  ADVISORY  WRITE 4121 fe:00:382078 0 EOF",
            "",
        ] {
            assert_eq!(text(held), None, "{held}");
        }
    }

    #[test]
    fn rpm_ostree_and_flatcar_are_taken_at_their_word() {
        let blocks = |found: Option<HostFinding>| found.map(|finding| finding.blocks);
        assert_eq!(blocks(transaction(&said(0, "State: idle\nDeployments:\n● fedora:x\n"))), None);
        assert_eq!(
            blocks(transaction(&said(0, "State: busy\nTransaction: deploy --lock-finalization\n"))),
            Some(true)
        );
        assert_eq!(blocks(transaction(&said(0, "State: busy\n"))), Some(true));
        assert_eq!(blocks(transaction(&said(1, ""))), Some(false));
        let engine = |state: &str| {
            updating(&said(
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
        assert_eq!(blocks(updating(&said(127, ""))), None);
        assert_eq!(blocks(updating(&said(1, ""))), Some(false));
    }
}
