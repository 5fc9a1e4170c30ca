//! The units that run now, against those that the next boot starts.

use super::comparison::Comparison;
use super::component::Component;
use super::files::note_change;
use super::reading::Reading;
use pitstop_domain::NodeRow;
use pitstop_domain::cluster::next_boot::{Difference, Topic};

pub(in crate::host) const RUNTIME_UNITS: [&str; 3] = ["containerd", "crio", "cri-docker"];

/// The units of distributions that bundle the kubelet, by the suffix of its version, and their configuration.
const DISTRIBUTIONS: [(&str, [&str; 2], &str); 3] = [
    ("+k3s", ["k3s", "k3s-agent"], "/etc/rancher/k3s/config.yaml"),
    ("+rke2", ["rke2-server", "rke2-agent"], "/etc/rancher/rke2/config.yaml"),
    ("+k0s", ["k0scontroller", "k0sworker"], "/etc/k0s/k0s.yaml"),
];
const SSH_UNITS: [&str; 2] = ["ssh", "sshd"];
/// Each with the rules that it loads.
const FIREWALLS: [(&str, &str); 5] = [
    ("firewalld", "/etc/firewalld/firewalld.conf"),
    ("ufw", "/etc/default/ufw"),
    ("nftables", "/etc/nftables.conf"),
    ("iptables", "/etc/sysconfig/iptables"),
    ("netfilter-persistent", "/etc/iptables/rules.v4"),
];
/// Services that a node often depends on.
const SUPPORTING_UNITS: [&str; 12] = [
    "haproxy",
    "keepalived",
    "nginx",
    "docker",
    "chrony",
    "chronyd",
    "systemd-resolved",
    "systemd-networkd",
    "NetworkManager",
    "networking",
    "iscsid",
    "multipathd",
];
/// The patterns match only loaded units, and a unit that is disabled and stopped is not loaded.
const QUERY: &str = "*.service *.socket *.swap swap.target kubelet.service containerd.service crio.service";
const BOOT_TARGET: &str = "multi-user.target";

/// Returns the suffix of the version of a distribution that bundles the kubelet.
pub(super) fn distribution_of(node: &NodeRow) -> Option<&'static str> {
    DISTRIBUTIONS.iter().map(|(suffix, ..)| *suffix).find(|suffix| node.version.contains(suffix))
}

/// The properties that `systemctl show` prints for one unit.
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

    /// Returns the seconds from the boot to an event, or `None` if it has not happened.
    pub(super) fn time(self, event: &str) -> Option<i64> {
        let microseconds: i64 = self.get(&format!("{event}TimestampMonotonic")).parse().ok()?;
        (microseconds > 0).then_some(microseconds / 1_000_000)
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
            started: started.map(|it| host.booted() + it),
            ..Component::default()
        }
    }
}

pub(super) struct Units<'a> {
    pub all: Vec<Unit<'a>>,
    /// The units that are linked to the boot target on disk.
    linked: &'a str,
}

impl<'a> Units<'a> {
    pub(super) fn read(host: &'a Reading) -> Self {
        let blocks = host.get("units", QUERY).unwrap_or_default().split("\n\n").map(Unit);
        let is_installed = |unit: &Unit<'_>| {
            !unit.id().is_empty() && (unit.get("LoadState") != "not-found" || unit.is_active())
        };
        Self { all: blocks.filter(is_installed).collect(), linked: host.get("links", "").unwrap_or_default() }
    }

    pub(super) fn find(&self, name: &str) -> Option<Unit<'a>> {
        self.all.iter().copied().find(|unit| unit.name() == name)
    }

    /// Returns the one of `names` that the node most likely uses.
    pub(super) fn in_use(&self, names: &[&str]) -> Option<Unit<'a>> {
        let installed = names.iter().filter_map(|name| self.find(name));
        installed.min_by_key(|unit| (!unit.is_active(), !self.starts_at_boot(*unit)))
    }

    pub(super) fn starts_at_boot(&self, unit: Unit<'_>) -> bool {
        if unit.is_masked() || unit.get("LoadState") == "not-found" {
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

pub(super) fn compare(out: &mut Comparison<'_>) {
    let units = out.units.clone();
    if units.all.is_empty() {
        out.skip("systemd units");
    }
    if let Some(target @ ("rescue.target" | "emergency.target" | "poweroff.target" | "reboot.target")) =
        out.host.get("target", "").map(str::trim)
    {
        out.stop(
            Topic::Unit,
            target,
            "is the default target, so no service will start",
            "run systemctl set-default multi-user.target",
        );
    }

    // On a managed node, the provider's agent may start the units.
    let is_certain = out.node.managed_group().is_none();
    for unit in required_units(out) {
        require_at_boot(out, unit, is_certain);
    }
    for unit in SUPPORTING_UNITS.iter().filter_map(|name| units.find(name)).filter(|unit| unit.is_active()) {
        out.record(unit.name(), "active");
        require_at_boot(out, unit, false);
    }

    for (name, rules) in FIREWALLS {
        let Some(unit) = units.find(name) else { continue };
        if unit.is_active() {
            out.record(name, "active");
            if let Some(file) = out.host.stat(rules).found() {
                note_change(out, &unit.component(out.host), rules, file);
            }
        } else if unit.get("UnitFileState") == "enabled" {
            out.warn(
                Topic::Unit,
                name,
                "is stopped but enabled, so this firewall starts at boot",
                "check that it allows the cluster's ports, or disable it",
            );
        }
    }

    // Neither time is set if systemd has never tried to start the unit.
    let is_new = |unit: &&Unit<'_>| {
        unit.get("UnitFileState") == "enabled"
            && unit.get("ActiveState") == "inactive"
            && unit.dependents().any(|dependent| dependent == BOOT_TARGET)
            && unit.time("InactiveExit").or(unit.time("Condition")).is_none()
    };
    if Unit::query(out.host, "").is_some_and(|systemd| systemd.time("Finish").is_some()) {
        for unit in units.all.iter().filter(is_new) {
            let hint = format!("review it with systemctl cat {}", unit.name());
            out.warn(Topic::Change, unit.name(), "is enabled, but has not run since the last boot", &hint);
        }
    }
}

/// Returns the units without which the node does not return, and compares a distribution's configuration.
fn required_units<'a>(out: &mut Comparison<'a>) -> Vec<Unit<'a>> {
    let units = out.units.clone();
    let mut required = Vec::new();
    if let Some((_, names, config)) =
        DISTRIBUTIONS.iter().find(|(suffix, ..)| out.node.version.contains(suffix))
    {
        required.extend(units.in_use(names));
        if let Some(unit) = units.in_use(names) {
            let component = unit.component(out.host);
            super::unit_file::UnitFile::read(out.host, unit).compare(out, &component);
            if let Some(file) = out.host.stat(config).found() {
                note_change(out, &component, config, file);
            }
        }
    } else if out.kubelet.is_some() {
        required.extend(units.find("kubelet").into_iter().chain(units.in_use(&RUNTIME_UNITS)));
    }

    let servers = super::static_pods::CONTROL_PLANE.iter().filter_map(|name| units.find(name));
    required.extend(servers.filter(|unit| unit.is_active()));
    required
}

fn require_at_boot(out: &mut Comparison<'_>, unit: Unit<'_>, is_fatal: bool) {
    if out.units.starts_at_boot(unit) {
        return;
    }
    let name = unit.name();
    let (state, hint) = match unit.get("LoadState") {
        _ if unit.is_masked() => ("is masked", format!("run systemctl unmask {name}")),
        "not-found" => ("has lost its unit file", "reinstall its package".to_owned()),
        _ => ("is not enabled", format!("run systemctl enable {name}")),
    };
    let text = format!("{state}, so it will not start at boot");
    out.report(Difference::new(Topic::Unit, unit.id(), &text, &hint).fatal_if(is_fatal));
}

/// Without sshd, a run over SSH cannot verify the boot, and leaves the node cordoned.
pub(super) fn compare_sshd(out: &mut Comparison<'_>) {
    let Some(unit) = out.units.in_use(&SSH_UNITS).filter(|unit| unit.is_active()) else { return };
    let is_fatal = out.is_over_ssh && out.node.managed_group().is_none();
    let socket = out.units.find(&format!("{}.socket", unit.name()));
    if socket.is_some_and(|socket| socket.get("UnitFileState") == "enabled") {
        return;
    }
    require_at_boot(out, unit, is_fatal);
    if !out.host.is_root {
        return;
    }

    let listeners = out.host.get("ports", "").unwrap_or_default();
    let answer = out.host.get("sshd", "").unwrap_or_default();
    let ports: Vec<&str> = answer.lines().filter_map(|line| line.strip_prefix("port ")).collect();
    let files =
        [out.host.drop_ins(&["/etc/ssh/sshd_config.d"]), vec!["/etc/ssh/sshd_config".to_owned()]].concat();
    let sshd = unit.component(out.host);
    // Its unit may pass options that this test lacks, so only an edit makes the result count.
    let Some(path) =
        files.iter().find(|path| out.host.stat(path).found().is_some_and(|file| !sshd.has_accepted(file)))
    else {
        return;
    };

    if out.host.status("sshd", "").is_some_and(|status| status != 0) {
        out.report(
            Difference::new(
                Topic::File,
                path,
                "changed, and sshd rejects its configuration",
                "see why with sudo sshd -t",
            )
            .fatal_if(is_fatal),
        );
    } else if !listeners.is_empty()
        && !ports.is_empty()
        && !ports.iter().any(|port| listeners.contains(&format!(":{port} ")))
    {
        let text = format!("moves sshd to port {}", ports.join(" and "));
        out.report(
            Difference::new(Topic::File, path, &text, "keep the current port until the run has ended")
                .fatal_if(is_fatal),
        );
    }
}
