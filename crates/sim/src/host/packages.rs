//! Simulates apt and dpkg for the Kubernetes packages on a Debian-based host.

use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::commands::{Caller, Output, join_lines};
use super::patch::Patches;
use super::units::Units;
use super::{Host, UpgradeFault};
use crate::{Action, Span};

/// The apt source list for the Kubernetes repository.
const SOURCES_LIST: &str = "/etc/apt/sources.list.d/kubernetes.list";

/// A host's installed packages and background units.
#[derive(Default)]
pub struct Software {
    state: Mutex<State>,
    pub units: Units,
    pub patches: Patches,
}

#[derive(Default)]
struct State {
    /// The installed version of each package, without a `v` prefix.
    installed: BTreeMap<String, String>,
    held: BTreeSet<String>,
    /// The minor version of the configured repository.
    minor: String,
}

impl Software {
    /// Installs the packages at `version` and puts them on hold, as the Kubernetes documentation recommends.
    pub fn new(version: &str) -> Self {
        let version = version.trim_start_matches('v').to_owned();
        let names = ["kubeadm", "kubectl", "kubelet"].map(str::to_owned);
        let minor = version.split('.').nth(1).unwrap_or_default().to_owned();
        let installed = names.iter().map(|name| (name.clone(), version.clone())).collect();
        let state = State { installed, held: names.into_iter().collect(), minor };
        Self { state: Mutex::new(state), units: Units::default(), patches: Patches::default() }
    }

    /// Returns a package's version with a `v` prefix, or an empty string if it is not installed.
    pub fn version(&self, name: &str) -> String {
        self.state.lock().installed.get(name).map_or_else(String::new, |version| format!("v{version}"))
    }
}

impl Host {
    /// Restarts the kubelet with the installed version.
    pub(super) fn restart_kubelet(&self) {
        let Some(infra) = self.inner.infra.clone() else { return };
        let node = self.machine().name().to_owned();
        let version = Some(self.inner.software.version("kubelet"));
        let action = Action::Software { node, version, kernel: None, os: None, restart: true };
        tokio::spawn(async move { infra.perform(action).await });
    }

    /// Restarts the container runtime, as needrestart does after every installation unless it is disabled.
    pub(super) fn restart_services(&self) {
        let Some(infra) = self.inner.infra.clone() else { return };
        let node = self.machine().name().to_owned();
        let action = Action::Unsteady { node, every: Span(Duration::from_secs(20)), times: Some(1) };
        tokio::spawn(async move { infra.perform(action).await });
    }
}

/// Runs a package management command, or the `ls`, `grep` or `sed` call that inspects or edits the repository
/// setup.
pub fn run(host: &Host, program: &str, arguments: &[&str], caller: &Caller) -> Output {
    let mut state = host.inner.software.state.lock();
    match (program, arguments) {
        ("ls", _) if arguments.contains(&"/usr/bin/apt-get") => {
            let missing: Vec<&str> =
                arguments.iter().copied().filter(|path| *path != "/usr/bin/apt-get").collect();
            Output { status: 2, ..Output::listing(&["/usr/bin/apt-get"], &missing) }
        }
        ("grep", _)
            if arguments.iter().any(|path| [SOURCES_LIST, "/etc/apt/sources.list.d"].contains(path)) =>
        {
            let minor = &state.minor;
            Output::line(format!("{SOURCES_LIST}:deb https://pkgs.k8s.io/core:/stable:/v1.{minor}/deb/ /"))
        }
        ("dpkg-query", _) => {
            let format_package = |(name, version): (&String, &String)| {
                let status = if state.held.contains(name) { "hi " } else { "ii " };
                format!("{name} {version}-1.1 {status}")
            };
            let broken = host.faults().half_configured.map(|name| format!("{name} 1.0 iF "));
            Output::text(join_lines(state.installed.iter().map(format_package).chain(broken)))
        }
        ("sed" | "apt-get" | "apt-mark", _) if !caller.is_root => {
            Output::failure(100, "E: Could not open lock file - open (13: Permission denied)")
        }
        ("sed", [_, _, change, _]) => {
            let minor = change.rsplit("/v1.").next().and_then(|rest| rest.split('/').next());
            minor.unwrap_or_default().clone_into(&mut state.minor);
            Output::default()
        }
        ("apt-mark", ["hold", names @ ..]) => {
            state.held.extend(names.iter().map(|name| (*name).to_owned()));
            Output::text(join_lines(names.iter().map(|name| format!("{name} set on hold."))))
        }
        ("apt-get", _) if arguments.contains(&"update") => Output::line("Reading package lists..."),
        ("apt-get", _) if host.faults().upgrade == Some(UpgradeFault::PackageLock) => Output::failure(
            100,
            "E: Could not get lock /var/lib/dpkg/lock-frontend. It is held by process 4121 (unattended-upgr)",
        ),
        ("apt-get", _) => install(&mut state, arguments, host.faults().upgrade),
        _ => Output::status(1),
    }
}

/// Returns the apt listing of available versions for each minor version in a shell loop such as
/// `for m in 34 35; do`.
pub fn list_available_versions(line: &str) -> Output {
    let minors = line.split("for m in ").nth(1).and_then(|rest| rest.split(';').next()).unwrap_or_default();
    let versions_for = |minor: &str| {
        let source = format!("https://pkgs.k8s.io/core:/stable:/v1.{minor}/deb  Packages");
        [3, 2, 1, 0].map(|patch| format!("   kubeadm | 1.{minor}.{patch}-1.1 | {source}"))
    };
    Output::text(join_lines(minors.split_whitespace().flat_map(versions_for)))
}

fn install(state: &mut State, arguments: &[&str], fault: Option<UpgradeFault>) -> Output {
    let mut requested: Vec<(&str, &str)> = arguments.iter().filter_map(|arg| arg.split_once('=')).collect();
    requested.retain(|(name, _)| state.installed.contains_key(*name));

    let mut messages = Vec::new();
    for (name, pattern) in requested {
        let version = pattern.trim_end_matches("-*");
        let is_available = version.split('.').nth(1) == Some(&state.minor);
        if !is_available || fault == Some(UpgradeFault::NoVersion) {
            return Output::failure(100, format!("E: Version '{pattern}' for '{name}' was not found"));
        }

        let is_held = state.held.contains(name);
        if is_held && !arguments.contains(&"--allow-change-held-packages") {
            let message =
                "E: Held packages were changed and -y was used without --allow-change-held-packages.";
            return Output::failure(100, message);
        }

        state.held.remove(name);
        let old = state.installed.insert(name.to_owned(), version.to_owned()).unwrap_or_default();
        messages.push(format!("Unpacking {name} ({version}-1.1) over ({old}-1.1) ..."));
        messages.push(format!("Setting up {name} ({version}-1.1) ..."));
    }
    Output::text(join_lines(messages))
}
