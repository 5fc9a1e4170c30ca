//! The units of a host as systemd reports them, and which of them run the node's components.

use super::component::Component;
use super::reading::Reading;
use crate::host::inspect::startup::KUBELET_UNITS;
use pitstop_domain::NodeRow;
use std::time::Duration;

/// containerd is last, because it also runs beneath Docker.
pub(in crate::host) const RUNTIME_UNITS: [&str; 4] = ["cri-docker", "cri-dockerd", "crio", "containerd"];
pub(in crate::host) const ETCD_UNITS: [&str; 2] = ["etcd", "etcd-member"];
/// The processes that are, or contain, a kubelet.
const KUBELET_PROCESSES: [&str; 4] = ["kubelet", "kubelite", "k3s-server", "k3s-agent"];

/// A distribution that bundles the kubelet.
pub(super) struct Distribution {
    /// The suffix of its versions.
    pub suffix: &'static str,
    pub config: &'static str,
}

const DISTRIBUTIONS: [Distribution; 3] = [
    Distribution { suffix: "+k3s", config: "/etc/rancher/k3s/config.yaml" },
    Distribution { suffix: "+rke2", config: "/etc/rancher/rke2/config.yaml" },
    Distribution { suffix: "+k0s", config: "/etc/k0s/k0s.yaml" },
];
/// The patterns match only loaded units, and a unit that is disabled and stopped is not loaded.
pub(super) const QUERY: &str =
    "*.service *.socket *.swap swap.target kubelet.service containerd.service crio.service";
const BOOT_TARGET: &str = "multi-user.target";

pub(super) fn distribution_of(node: &NodeRow) -> Option<&'static Distribution> {
    DISTRIBUTIONS.iter().find(|distribution| node.version.contains(distribution.suffix))
}

/// The properties that `systemctl show` prints for one unit, without those that are empty or 0.
#[derive(Clone, Copy)]
pub(super) struct Unit<'a>(&'a str);

impl<'a> Unit<'a> {
    /// Looks up a unit by its name or its mount point. An empty name stands for systemd itself.
    pub(super) fn query(host: &'a Reading, name: &str) -> Option<Self> {
        host.get("units", name).filter(|answer| !answer.is_empty()).map(Self)
    }

    pub(super) fn get(self, property: &str) -> &'a str {
        self.0.lines().find_map(|line| line.strip_prefix(property)?.strip_prefix('=')).unwrap_or_default()
    }

    pub(super) fn id(self) -> &'a str {
        self.get("Id")
    }

    pub(super) fn name(self) -> &'a str {
        self.id().trim_end_matches(".service")
    }

    pub(super) fn is_active(self) -> bool {
        matches!(self.get("ActiveState"), "active" | "reloading")
    }

    pub(super) fn is_masked(self) -> bool {
        self.get("UnitFileState") == "masked"
    }

    pub(super) fn has_no_file(self) -> bool {
        self.get("LoadState") == "not-found"
    }

    /// Returns the time from the boot to an event, or `None` if it has not happened.
    pub(super) fn time(self, event: &str) -> Option<Duration> {
        self.get(&format!("{event}TimestampMonotonic")).parse().ok().map(Duration::from_micros)
    }

    pub(super) fn is_service(self) -> bool {
        self.id().ends_with(".service")
    }

    /// Returns whether systemd has tried to start the unit since the boot, even if a condition kept it from that.
    pub(super) fn was_attempted(self) -> bool {
        self.time("InactiveExit").is_some() || self.time("Condition").is_some()
    }

    /// Returns whether the unit started while the main process of `other` was running.
    pub(super) fn started_during(self, other: Unit<'_>) -> bool {
        (other.time("InactiveExit")..=other.time("ExecMainExit")).contains(&self.time("InactiveExit"))
    }

    pub(super) fn dependents(self) -> impl Iterator<Item = &'a str> {
        ["WantedBy", "RequiredBy", "UpheldBy"]
            .into_iter()
            .flat_map(move |key| self.get(key).split_whitespace())
    }

    pub(super) fn component(self, host: &Reading) -> Component {
        let started = self.time("ExecMainStart").filter(|_| self.is_active());
        Component {
            name: self.name().to_owned(),
            started: started.map(|it| host.time_of(it)),
            ..Component::default()
        }
    }
}

pub(super) struct Units<'a> {
    host: &'a Reading,
    pub all: Vec<Unit<'a>>,
    /// The units that are linked to the boot target on disk.
    linked: &'a str,
}

impl<'a> Units<'a> {
    pub(super) fn read(host: &'a Reading) -> Self {
        let show = |names: &str| host.get("units", names).unwrap_or_default().split("\n\n").map(Unit);
        let mut all: Vec<Unit<'a>> = show(QUERY).collect();

        // systemd has not loaded a service that was linked since its last reload.
        let linked = host.get("links", "").unwrap_or_default();
        let is_unloaded =
            |id: &&str| id.rsplit('.').next() == Some("service") && all.iter().all(|it| it.id() != *id);
        let unloaded: Vec<&str> = linked.lines().filter(is_unloaded).collect();
        if !unloaded.is_empty() {
            all.extend(show(&unloaded.join(" ")));
        }

        all.retain(|unit| !unit.id().is_empty() && (!unit.has_no_file() || unit.is_active()));
        Self { host, all, linked }
    }

    pub(super) fn find(&self, name: &str) -> Option<Unit<'a>> {
        self.all.iter().copied().find(|unit| unit.name() == name || unit.id() == name)
    }

    /// Returns the one of `names` that the node most likely uses.
    pub(super) fn in_use(&self, names: &[&str]) -> Option<Unit<'a>> {
        let installed = names.iter().filter_map(|name| self.find(name));
        installed.min_by_key(|unit| (!unit.is_active(), !self.starts_at_boot(*unit)))
    }

    /// Returns the service in whose cgroup a process with one of these names runs.
    pub(super) fn running(&self, processes: &[&str]) -> Option<Unit<'a>> {
        if processes.is_empty() {
            return None;
        }
        // The kernel keeps 15 bytes of a process's name.
        let names: Vec<&str> = processes.iter().map(|name| name.get(..15).unwrap_or(name)).collect();
        self.host.get("owners", &names.join("|"))?.lines().find_map(|id| self.find(id))
    }

    /// The usual names find a kubelet that is stopped, or that runs in the cgroup of a container.
    pub(super) fn of_kubelet(&self, node: &NodeRow) -> Option<Unit<'a>> {
        let is_bundled = distribution_of(node).is_some();
        let names: Vec<&str> =
            KUBELET_UNITS.into_iter().filter(|it| !is_bundled || *it != "kubelet").collect();
        self.running(&KUBELET_PROCESSES).or_else(|| self.in_use(&names))
    }

    /// A unit can also be enabled for a target that a boot does not reach, such as the shutdown.
    pub(super) fn is_wanted_by_boot(&self, unit: Unit<'_>) -> bool {
        let targets = [BOOT_TARGET, "basic.target", "sysinit.target", "graphical.target"];
        self.linked.lines().any(|line| line == unit.id()) || unit.dependents().any(|it| targets.contains(&it))
    }

    pub(super) fn starts_at_boot(&self, unit: Unit<'_>) -> bool {
        if unit.is_masked() || unit.has_no_file() {
            return false;
        }
        let mut triggers = unit.get("TriggeredBy").split_whitespace();
        if triggers
            .any(|name| self.find(name).is_none_or(|socket| socket.dependents().any(|it| it != unit.id())))
        {
            return true;
        }
        if self.linked.lines().any(|line| line == unit.id()) {
            return true;
        }

        // systemd still reports a link that was deleted by hand, or that exists only in /run.
        let has_lost_link =
            !self.linked.is_empty() && unit.get("WantedBy") == BOOT_TARGET && unit.dependents().count() == 1;
        let is_pulled_in = unit.dependents().next().is_some();
        !has_lost_link
            && (is_pulled_in || !matches!(unit.get("UnitFileState"), "disabled" | "enabled-runtime"))
    }
}
