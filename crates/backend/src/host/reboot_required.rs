//! Detects whether a host needs a reboot, from distribution marker files and from an installed kernel that is newer
//! than the running one. The check is read-only and runs on demand.
//!
//! Sources: kured's default sentinel (`/var/run/reboot-required`) and needs-restarting(1), which is a standalone
//! program in dnf-utils and a subcommand in dnf5. An unknown subcommand also exits 1, so the output is parsed instead
//! of the exit status.

use super::{CommandOutput, Hosts};
use crate::Result;
use crate::clock;
use pitstop_domain::NodeRow;
use pitstop_domain::host::{RebootNeed, RebootRequirement};
use pitstop_domain::text::{pluralize, sanitize};
use std::cmp::Ordering;

impl Hosts {
    /// Checks whether the host needs a reboot. An inconclusive check is reported as unknown, never as not needed.
    pub async fn check_reboot_required(&self, node: &NodeRow) -> Result<RebootNeed> {
        let target = self.target(node);
        let run = |argv: &'static [&'static str]| self.run_on(&target, argv);
        let (marker, packages, suse, ostree, restarting, dnf, running, on_disk) = tokio::join!(
            run(&["test", "-e", "/run/reboot-required"]),
            run(&["cat", "/run/reboot-required.pkgs"]),
            run(&["test", "-e", "/run/reboot-needed"]),
            run(&["test", "-e", "/run/ostree/staged-deployment"]),
            self.run_in_c_locale(&target, &["needs-restarting", "-r"]),
            self.run_in_c_locale(&target, &["dnf", "needs-restarting", "-r"]),
            run(&["uname", "-r"]),
            run(&["ls", "-1", "/lib/modules"]),
        );
        let (marker, packages, suse) = (marker?.completed()?, packages?, suse?.completed()?);
        let ostree = ostree?.completed()?;
        let libraries = parse_needs_restarting(&restarting?.completed()?, &dnf?.completed()?);
        let (running, on_disk) = (running?, on_disk?);
        let mut reasons = Vec::new();
        if marker.status == Some(0) {
            let packages = packages.stdout.lines().map(str::trim).filter(|line| !line.is_empty()).count();
            let suffix =
                if packages > 0 { format!(" ({})", pluralize(packages, "package")) } else { String::new() };
            reasons.push(format!("/run/reboot-required exists{suffix}"));
        }
        if suse.status == Some(0) {
            reasons.push("/run/reboot-needed exists".to_owned());
        }
        if ostree.status == Some(0) {
            reasons.push("an OS update is staged for the next boot".to_owned());
        }
        if libraries == Ok(true) {
            reasons.push("reported by needs-restarting".to_owned());
        }
        let kernel = find_newer_kernel(&running, &on_disk);
        if let Ok(Some(reason)) = &kernel {
            reasons.push(reason.clone());
        }
        let need = match kernel.and(libraries) {
            _ if !reasons.is_empty() => RebootRequirement::Needed(reasons),
            Ok(_) => RebootRequirement::NotNeeded,
            Err(error) => RebootRequirement::Unknown(error),
        };
        Ok(RebootNeed { at: clock::now(), need })
    }
}

/// Returns whether system libraries or services were updated since boot, according to the first `needs-restarting`
/// variant with recognizable output. Returns `false` if neither is installed.
fn parse_needs_restarting(restarting: &CommandOutput, dnf: &CommandOutput) -> Result<bool, String> {
    let parse = |output: &CommandOutput| match &output.stdout {
        text if text.contains("Reboot is required") => Some(true),
        text if text.contains("necessary") => Some(false),
        _ => None,
    };
    match parse(restarting).or_else(|| parse(dnf)) {
        Some(is_needed) => Ok(is_needed),
        None if restarting.status == Some(127) && dnf.status == Some(127) => Ok(false),
        None => Err("needs-restarting is unavailable; install dnf-utils (dnf5-plugins)".to_owned()),
    }
}

/// Describes the newest installed kernel if it is newer than the running one. Fails if either is unknown.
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
        Some(newest) if compare_releases(&newest, &running) == Ordering::Greater => {
            Ok(Some(format!("kernel {newest} is installed, {running} is running")))
        }
        Some(_) => Ok(None),
    }
}

/// Returns the parts of a kernel release that are not versions, such as `amd64` or `generic`. Tags like `el9_4` and
/// `deb13` are excluded because they change with the OS release.
fn kernel_flavor(name: &str) -> Vec<&str> {
    const RELEASE_TAGS: [&str; 10] = ["el", "fc", "deb", "bpo", "amzn", "azl", "cm", "ph", "rpt", "rc"];
    let parts = name.split(|c: char| !c.is_ascii_alphabetic());
    parts.filter(|part| !part.is_empty() && !RELEASE_TAGS.contains(part)).collect()
}

fn compare_releases(a: &str, b: &str) -> Ordering {
    let numbers = |name: &str| -> Vec<u64> {
        name.split(|c: char| !c.is_ascii_digit()).filter_map(|part| part.parse().ok()).collect()
    };
    numbers(a).cmp(&numbers(b)).then_with(|| a.cmp(b))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn success(text: &str) -> CommandOutput {
        CommandOutput { stdout: text.to_owned(), stderr: String::new(), status: Some(0), signal: None }
    }

    #[test]
    fn compares_kernels_numerically_within_flavor() {
        let newer = |running: &str, disk: &str| find_newer_kernel(&success(running), &success(disk));
        assert_eq!(
            newer("6.1.0-9-amd64\n", "6.1.0-9-amd64\n6.1.0-10-amd64\n"),
            Ok(Some("kernel 6.1.0-10-amd64 is installed, 6.1.0-9-amd64 is running".to_owned()))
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
