//! Detects whether a host needs a reboot, from distribution marker files and from an installed kernel that is
//! newer than the running one. The check is read-only and runs on demand.
//!
//! Sources: kured's default sentinel (`/var/run/reboot-required`), Amazon Linux's smart-restart, and
//! needs-restarting(1), which is a standalone program in dnf-utils and a subcommand in dnf5. An unknown
//! subcommand also exits 1, so the output is parsed instead of the exit status.

use crate::host::{CommandOutput, HostTarget, Hosts};
use crate::{Result, clock};
use pitstop_domain::base::text::{pluralize, sanitize};
use pitstop_domain::cluster::host::{RebootNeed, RebootRequirement};
use pitstop_domain::{FailureKind, NodeRow, Stamp};
use std::cmp::Ordering;
use std::collections::BTreeSet;

const DEBIAN_MARKER: &str = "/run/reboot-required";
pub(super) const OSTREE_MARKER: &str = "/run/ostree/staged-deployment";
/// While this exists, a reboot discards the staged deployment.
pub(super) const OSTREE_LOCK: &str = "/run/ostree/staged-deployment-locked";
const MARKERS: [&str; 4] =
    [DEBIAN_MARKER, "/run/reboot-needed", OSTREE_MARKER, "/run/smart-restart/reboot-hint-marker"];
/// Prints the birth time, modification time and name of each file that exists.
const STAT: [&str; 3] = ["stat", "-c", "%W %Y %n"];
/// The evidence is stored in an annotation, whose size is limited.
const MAX_PACKAGES: usize = 100;

/// One line of the output of [`STAT`].
struct FileTimes<'a> {
    path: &'a str,
    modified: i64,
    /// When the file first appeared, as far as is known. Every package update rewrites a marker.
    since: Stamp,
}

fn parse_file_times(line: &str) -> Option<FileTimes<'_>> {
    let mut fields = line.trim().splitn(3, ' ');
    // Without support for birth times, the first field is 0 or not a number.
    let born = fields.next()?.parse::<i64>().ok().filter(|born| *born > 0);
    let modified: i64 = fields.next()?.parse().ok()?;
    let since = Stamp(born.map_or(modified, |born| born.min(modified)).saturating_mul(1000));
    Some(FileTimes { path: fields.next()?, modified, since })
}

impl Hosts {
    /// Checks whether the host needs a reboot. An inconclusive check is reported as unknown, never as not
    /// needed.
    pub async fn check_reboot_required(&self, node: &NodeRow) -> Result<RebootNeed> {
        let target = self.target(node);
        let run = |argv: &'static [&'static str]| self.run_on(&target, argv);
        let stat = [&STAT[..], &MARKERS[..], &[OSTREE_LOCK]].concat();
        let (stat, packages, restarting, dnf, running, on_disk) = tokio::join!(
            self.run_on(&target, &stat),
            run(&["cat", "/run/reboot-required.pkgs"]),
            self.run_in_c_locale(&target, &["needs-restarting", "-r"]),
            self.run_in_c_locale(&target, &["dnf", "needs-restarting", "-r"]),
            run(&["uname", "-r"]),
            run(&["ls", "-1", "/lib/modules"]),
        );

        let stat = stat?.completed()?;
        let packages = packages?.completed()?;
        let restarting = unless_slow(restarting)?;
        let dnf = unless_slow(dnf)?;
        let running = running?;
        let on_disk = on_disk?;

        let mut reasons = Vec::new();
        let mut evidence = BTreeSet::new();
        let mut times = Vec::new();
        let mut packages: Vec<&str> = packages.stdout.split_whitespace().collect();
        let files: Vec<FileTimes<'_>> = stat.stdout.lines().filter_map(parse_file_times).collect();

        for file in files.iter().filter(|file| MARKERS.contains(&file.path)) {
            if file.path == OSTREE_MARKER && self.is_deployment_locked(&target, &files).await? {
                continue;
            }
            reasons.push(describe_marker(file.path, packages.len()));
            evidence.insert(format!("{} modified at {}", file.path, file.modified));
            times.push(file.since);
        }

        let libraries = parse_needs_restarting(&restarting, &dnf);
        if libraries == Ok(true) {
            reasons.push("reported by needs-restarting".to_owned());
            evidence.insert("needs-restarting".to_owned());
            let lines = restarting.stdout.lines().chain(dnf.stdout.lines());
            packages.extend(lines.filter_map(|line| line.trim().strip_prefix("* ")));
        }

        // A host that has no kernel of its own, such as a container, cannot boot a newer one.
        let has_no_kernel = on_disk.status == Some(0) && on_disk.stdout.trim().is_empty();
        let kernel = if has_no_kernel { Ok(None) } else { find_newer_kernel(&running, &on_disk) };
        if let Ok(Some(newest)) = &kernel {
            reasons.push(format!(
                "kernel {newest} is installed, {} is running",
                sanitize(running.stdout.trim())
            ));
            evidence.insert(format!("kernel {newest}"));
            times.extend(self.read_install_time(&target, newest).await);
        }

        let markers = match stat.status {
            Some(0 | 1) => Ok(()),
            _ => Err(format!("could not read the marker files: {}", sanitize(&stat.failure_reason()))),
        };

        let result =
            |need| RebootNeed { boot_id: node.boot_id.clone(), ..RebootNeed::new(clock::now(), need) };
        if reasons.is_empty() {
            let error = markers.and(kernel).and(libraries).err();
            return Ok(result(error.map_or(RebootRequirement::NotNeeded, RebootRequirement::Unknown)));
        }

        evidence
            .extend(packages.iter().take(MAX_PACKAGES).map(|name| format!("package {:.80}", sanitize(name))));

        let since = match times.into_iter().min() {
            Some(since) => Some(since),
            None => self.read_boot_time(&target).await,
        };
        Ok(RebootNeed { since, evidence, ..result(RebootRequirement::Needed(reasons)) })
    }

    /// Returns whether the staged ostree deployment awaits its tool, such as Zincati, so that a reboot would
    /// not apply it.
    async fn is_deployment_locked(&self, target: &HostTarget, files: &[FileTimes<'_>]) -> Result<bool> {
        if files.iter().any(|file| file.path == OSTREE_LOCK) {
            return Ok(true);
        }
        // Newer versions keep the lock inside the staged deployment's own file.
        let status = self.run_in_c_locale(target, &["ostree", "admin", "status"]).await?;
        Ok(status.completed_stdout()?.contains("(finalization locked)"))
    }

    async fn read_install_time(&self, target: &HostTarget, kernel: &str) -> Option<Stamp> {
        let path = format!("/lib/modules/{kernel}");
        let line = self.read_stdout(target, &[&STAT[..], &[path.as_str()]].concat()).await.ok()?;
        Some(parse_file_times(&line)?.since)
    }

    /// Returns the boot time, which is the earliest time at which a need without a date can have arisen.
    async fn read_boot_time(&self, target: &HostTarget) -> Option<Stamp> {
        let text = self.read_stdout(target, &["cat", "/proc/uptime"]).await.ok()?;
        let uptime = i64::try_from(super::facts::parse_uptime(&text)?.as_millis()).ok()?;
        Some(Stamp(clock::now().0.saturating_sub(uptime)))
    }
}

fn describe_marker(path: &str, packages: usize) -> String {
    match path {
        DEBIAN_MARKER if packages > 0 => format!("{path} exists ({})", pluralize(packages, "package")),
        OSTREE_MARKER => "an OS update is staged for the next boot".to_owned(),
        _ => format!("{path} exists"),
    }
}

/// Replaces a timeout with output that has no exit status. dnf can take minutes to load its repositories, and
/// that must not hide a marker or a newer kernel.
fn unless_slow(result: Result<CommandOutput>) -> Result<CommandOutput> {
    match result {
        Err(error) if error.kind == FailureKind::Timeout => {
            Ok(CommandOutput { stdout: String::new(), stderr: String::new(), status: None, signal: None })
        }
        result => result?.completed(),
    }
}

/// Returns whether system libraries or services were updated since boot, according to the first
/// `needs-restarting` variant with recognizable output. Returns `false` if neither is installed.
fn parse_needs_restarting(restarting: &CommandOutput, dnf: &CommandOutput) -> Result<bool, String> {
    let parse = |output: &CommandOutput| match &output.stdout {
        text if text.contains("Reboot is required") => Some(true),
        text if text.contains("necessary") => Some(false),
        _ => None,
    };
    match parse(restarting).or_else(|| parse(dnf)) {
        Some(is_needed) => Ok(is_needed),
        None if restarting.status == Some(127) && dnf.status == Some(127) => Ok(false),
        None if restarting.status.is_none() || dnf.status.is_none() => {
            Err("needs-restarting timed out; run dnf makecache on the host, then retry".to_owned())
        }
        None => Err("needs-restarting is unavailable; install dnf-utils (dnf5-plugins)".to_owned()),
    }
}

/// Returns the newest installed kernel if it is newer than the running one. Fails if either is unknown.
fn find_newer_kernel(running: &CommandOutput, on_disk: &CommandOutput) -> Result<Option<String>, String> {
    let running = sanitize(running.stdout.trim());
    if running.is_empty() {
        return Err("could not determine the running kernel".to_owned());
    }
    if on_disk.status != Some(0) {
        return Err("could not list the installed kernels in /lib/modules".to_owned());
    }

    // A kernel of another flavor is not an upgrade.
    let names = on_disk.stdout.lines().map(|line| sanitize(line.trim())).filter(|name| !name.is_empty());
    let same_flavor = names.filter(|name| kernel_flavor(name) == kernel_flavor(&running));
    match same_flavor.max_by(|a, b| compare_releases(a, b)) {
        // The host is a container, or its kernel was installed from elsewhere.
        None => Err(format!("no installed kernel has the same flavor as {running}")),
        Some(newest) if compare_releases(&newest, &running) == Ordering::Greater => Ok(Some(newest)),
        Some(_) => Ok(None),
    }
}

/// Returns the parts of a kernel release that are not versions, such as `amd64` or `generic`. Tags like
/// `el9_4` and `deb13` are excluded because they change with the OS release.
fn kernel_flavor(name: &str) -> Vec<&str> {
    const RELEASE_TAGS: [&str; 10] = ["el", "fc", "deb", "bpo", "amzn", "azl", "cm", "ph", "rpt", "rc"];
    let parts = name.split(|c: char| !c.is_ascii_alphabetic());
    parts.filter(|part| !part.is_empty() && !RELEASE_TAGS.contains(part)).collect()
}

/// Orders two kernel releases of one flavor. Each word starts a new group of numbers, so that the digits of
/// `el8` or `amd64` are never compared with those of a version.
fn compare_releases(a: &str, b: &str) -> Ordering {
    let key = |name: &str| {
        let numbers = |group: &str| -> Vec<u64> {
            group.split(|c: char| !c.is_ascii_digit()).filter_map(|part| part.parse().ok()).collect()
        };
        let mut groups =
            name.split(|c: char| c.is_ascii_alphabetic()).map(numbers).filter(|it| !it.is_empty());
        let is_final = !name.split(|c: char| !c.is_ascii_alphabetic()).any(|word| word == "rc");
        (groups.next(), is_final, groups.collect::<Vec<_>>())
    };
    key(a).cmp(&key(b)).then_with(|| a.cmp(b))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn success(text: &str) -> CommandOutput {
        CommandOutput { stdout: text.to_owned(), stderr: String::new(), status: Some(0), signal: None }
    }

    #[test]
    fn a_marker_dates_from_the_earlier_of_its_birth_and_modification() {
        for (line, since) in [("5 9 /run/x", 5), ("9 5 /run/x", 5), ("0 9 /run/x", 9), ("W 9 /run/x", 9)] {
            assert_eq!(parse_file_times(line).map(|file| file.since), Some(Stamp(since * 1000)), "{line}");
        }
        assert!(parse_file_times("Welcome to the host").is_none());
    }

    #[test]
    fn compares_kernels_numerically_within_flavor() {
        let newer = |running: &str, disk: &str| find_newer_kernel(&success(running), &success(disk));
        assert_eq!(
            newer("6.1.0-9-amd64\n", "6.1.0-9-amd64\n6.1.0-10-amd64\n"),
            Ok(Some("6.1.0-10-amd64".to_owned()))
        );
        assert_eq!(newer("6.1.0-10-amd64", "6.1.0-9-amd64\n6.1.0-10-amd64\n6.9.0-1-cloud-amd64\n"), Ok(None));
        assert!(newer("6.1.0-10-amd64", "").is_err());
        assert!(newer("", "6.1.0-10-amd64").is_err());
        let failed = CommandOutput { status: Some(2), ..success("") };
        assert!(find_newer_kernel(&success("6.1.0-10-amd64"), &failed).is_err());
    }

    #[test]
    fn unrecognized_needs_restarting_output_is_unknown() {
        let not_installed = || CommandOutput { status: Some(127), ..success("") };
        let needed = "Core libraries or services have been updated since boot-up:\n  * glibc\n\nReboot is required to fully utilize these updates.\n";
        let needed = || CommandOutput { status: Some(1), ..success(needed) };
        let not_needed =
            || success("No core libraries or services have been updated.\nReboot should not be necessary.\n");
        let unknown = || CommandOutput { status: Some(1), ..success("") };
        for (restarting, dnf, expected) in [
            (not_installed(), not_installed(), Some(false)),
            (needed(), unknown(), Some(true)),
            (not_installed(), needed(), Some(true)),
            (not_installed(), not_needed(), Some(false)),
            (not_installed(), unknown(), None),
            (unknown(), not_installed(), None),
        ] {
            assert_eq!(parse_needs_restarting(&restarting, &dnf).ok(), expected, "{restarting:?} {dnf:?}");
        }
    }

    #[test]
    fn detects_newer_kernel_across_os_releases() {
        let newer = |running: &str, disk: &str| {
            find_newer_kernel(&success(running), &success(disk)).map(|newer| newer.is_some())
        };
        for (running, newest) in [
            ("5.14.0-427.13.1.el9_4.x86_64", "5.14.0-503.16.1.el9_5.x86_64"),
            ("4.18.0-553.el8_10.x86_64", "5.14.0-503.16.1.el9_5.x86_64"),
            ("6.11.4-301.fc41.x86_64", "6.14.0-63.fc42.x86_64"),
            ("6.1.0-40-amd64", "6.12.43+deb13-amd64"),
            ("4.18.0-553.el8_10.x86_64", "4.18.0-553.5.1.el8_10.x86_64"),
            ("6.12.74+deb13-amd64", "6.12.74+deb13+1-amd64"),
            ("6.12.74+deb13+1-arm64", "6.12.74+deb13+2-arm64"),
            ("6.9.0-060900rc3-generic", "6.9.0-060900-generic"),
            ("5.15.0-91-generic", "6.8.0-41-generic"),
            ("5.14.21-150500.55.7-default", "6.4.0-150600.23.25-default"),
            ("6.1.115-126.197.amzn2023.x86_64", "6.1.119-129.201.amzn2023.x86_64"),
            ("5.15.0-3.60.5.1.el9uek.x86_64", "5.15.0-200.131.27.el9uek.x86_64"),
        ] {
            assert_eq!(newer(running, &format!("{running}\n{newest}")), Ok(true), "{running}");
            assert_eq!(newer(newest, &format!("{running}\n{newest}")), Ok(false), "{newest}");
        }

        for (running, other) in [
            ("5.14.0-427.13.1.el9_4.x86_64", "5.14.0-503.16.1.el9_5.x86_64+debug"),
            ("5.14.0-427.13.1.el9_4.x86_64", "5.15.0-200.131.27.el9uek.x86_64"),
            ("6.1.0-40-amd64", "6.12.43+deb13-cloud-amd64"),
            ("5.15.0-91-generic", "6.8.0-1021-aws"),
        ] {
            assert_eq!(newer(running, &format!("{running}\n{other}")), Ok(false), "{other}");
        }
    }
}
