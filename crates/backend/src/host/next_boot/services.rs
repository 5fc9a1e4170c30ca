//! The services that run now, against those that the next boot starts.

use super::comparison::{BootComparison, Outlook};
use super::files::parse;
use super::reading::Format;
use super::unit_file::UnitFile;
use super::units::{Unit, distribution_of};
use pitstop_domain::cluster::next_boot::Topic;

/// These can end with a clean exit status, so nothing else shows that someone has stopped one.
const FIREWALLS: [&str; 5] = ["firewalld", "ufw", "nftables", "iptables", "netfilter-persistent"];
/// The `ExecMainCode` of a process that a signal has ended.
const KILLED: &str = "2";

pub(super) fn compare(out: &mut BootComparison<'_>) {
    let units = out.units.clone();
    if units.all.is_empty() {
        out.skip("systemd units");
    }
    if let Some(target @ ("rescue.target" | "emergency.target" | "poweroff.target" | "reboot.target")) =
        out.host.get("target", "").map(str::trim)
    {
        let hint = "run systemctl set-default multi-user.target";
        out.stop(Topic::Unit, target, "is the default target, so no service will start", hint);
    }

    match units.of_kubelet(out.node) {
        Some(unit) if out.kubelet.is_none() => compare_bundle(out, unit),
        Some(unit) => require_at_boot(out, unit, Outlook::Fails),
        None => out.skip("the kubelet and its runtime (no unit found)"),
    }

    for unit in units.all.iter().copied().filter(|unit| unit.name() != unit.id()) {
        if !unit.is_active() {
            compare_stopped(out, unit);
        } else if FIREWALLS.contains(&unit.name()) {
            out.record(unit.name(), "active");
        } else if is_installed_daemon(unit) {
            // The rows of the components turn this into a failure.
            require_at_boot(out, unit, Outlook::Uncertain);
        }
    }
}

/// Leaves out what is started on demand, or exists only for this boot.
fn is_installed_daemon(unit: Unit<'_>) -> bool {
    !unit.get("MainPID").is_empty()
        && unit.get("Type") != "dbus"
        && !unit.id().contains('@')
        && !matches!(unit.get("UnitFileState"), "transient" | "enabled-runtime")
}

/// Compares a unit that runs the kubelet inside another program.
fn compare_bundle(out: &mut BootComparison<'_>, unit: Unit<'_>) {
    let host = out.host;
    let component = unit.component(host);
    require_at_boot(out, unit, Outlook::Fails);
    UnitFile::read(host, unit).compare(out, &component);
    out.cover(&format!("the unit {}", unit.name()));
    out.skip(&format!("the settings and credentials of {}", unit.name()));

    let Some(distribution) = distribution_of(out.node) else { return };
    let mut paths = host.list(&format!("{}.d", distribution.config)).unwrap_or_default();
    paths.push(distribution.config.to_owned());
    for path in paths.iter().filter(|path| matches!(path.rsplit('.').next(), Some("yaml" | "yml"))) {
        // These files may be empty, or have only comments.
        let file = host.read(Format::Yaml, path).found();
        if let Some(file) = file.filter(|it| it.text.is_none_or(|text| text.contains([':', '{', '[', 'x']))) {
            parse(out, &component, path, file);
        }
    }
}

/// Reports a service that the next boot will start, although it does not run now.
fn compare_stopped(out: &mut BootComparison<'_>, unit: Unit<'_>) {
    let is_due = unit.get("UnitFileState") == "enabled"
        && unit.get("ActiveState") == "inactive"
        && unit.get("TriggeredBy").is_empty()
        && out.units.is_wanted_by_boot(unit);
    let has_booted = Unit::query(out.host, "").is_some_and(|systemd| systemd.time("Finish").is_some());
    if !is_due || !has_booted {
        return;
    }

    let name = unit.name();
    let is_firewall = FIREWALLS.contains(&name);
    // Neither time is set if systemd has never tried to start the unit.
    let is_new =
        unit.time("InactiveExit").or(unit.time("Condition")).is_none() && !out.last_boot().had_same_links();
    let was_stopped = out.last_boot().precedes_stop_of(unit)
        && (is_firewall || unit.get("ExecMainCode") == KILLED || unit.get("RemainAfterExit") == "yes");

    let review = format!("review it with systemctl cat {name}");
    if is_firewall && (is_new || was_stopped) {
        let hint = "check that it allows the cluster's ports, or disable it";
        out.warn(Topic::Change, name, "is stopped but enabled, so this firewall starts at boot", hint);
    } else if is_new {
        out.warn(Topic::Change, name, "is enabled, but has not run since the last boot", &review);
    } else if was_stopped {
        out.warn(Topic::Change, name, "is stopped but enabled, so it starts at boot", &review);
    }
}

/// Reports a unit that the next boot will not start. `loss` is the node's outlook without it.
pub(super) fn require_at_boot(out: &mut BootComparison<'_>, unit: Unit<'_>, loss: Outlook) {
    if out.units.starts_at_boot(unit) {
        return;
    }

    let name = unit.name();
    let (outlook, state, hint) = if unit.is_masked() {
        (Outlook::Fails, "is masked", format!("run systemctl unmask {name}"))
    } else if unit.has_no_file() {
        (Outlook::Fails, "has lost its unit file", "reinstall its package".to_owned())
    } else {
        (outlook_of_disabled(out, unit), "is not enabled", format!("run systemctl enable {name}"))
    };

    let verb = if outlook == Outlook::Fails { "will" } else { "may" };
    let text = format!("{state}, so it {verb} not start at boot");
    out.predict(outlook.min(loss), Topic::Unit, unit.id(), &text, &hint);
}

/// No dependency shows that an agent starts a unit, so this looks at how it started the last time.
fn outlook_of_disabled(out: &mut BootComparison<'_>, unit: Unit<'_>) -> Outlook {
    let boot = out.last_boot();
    let was_disabled = boot.had_same_links();
    if was_disabled && boot.has_started(unit) {
        return Outlook::Proven;
    }

    let agents: Vec<Unit<'_>> = boot.starters_of(unit.name()).filter_map(|id| out.units.find(id)).collect();
    let has_started_it = |agent: &Unit<'_>| {
        (agent.time("InactiveExit")..=agent.time("ExecMainExit")).contains(&unit.time("InactiveExit"))
    };
    if agents.iter().any(has_started_it) || (was_disabled && !agents.is_empty()) {
        return Outlook::Proven;
    }

    // A restart has replaced the time of the first start.
    if let Some(agent) = agents.first().filter(|_| unit.is_active() && !boot.has_started(unit)) {
        out.skip(&format!("whether {} starts the disabled unit {}", agent.name(), unit.name()));
        return Outlook::Proven;
    }

    let may_have_agent = was_disabled && out.node.managed_group().is_some();
    Outlook::fails_unless(may_have_agent || !agents.is_empty())
}

/// Without sshd, a run over SSH cannot verify the boot, and leaves the node cordoned.
pub(super) fn compare_sshd(out: &mut BootComparison<'_>) {
    let host = out.host;
    let Some(unit) = out.units.in_use(&["ssh", "sshd"]).filter(|unit| unit.is_active()) else {
        if out.is_over_ssh {
            out.skip("sshd");
        }
        return;
    };
    let loss = Outlook::fails_unless(!out.is_over_ssh);
    require_at_boot(out, unit, loss);

    // Only root can read the host keys.
    let Some(status) = host.is_root.then(|| host.status("sshd", unit.id())).flatten() else {
        return out.skip("sshd's configuration");
    };
    out.cover("sshd");
    if status != 0 {
        let text = "rejects its configuration, and will not start";
        return out.predict(loss, Topic::File, "sshd", text, "see why with sudo sshd -t");
    }

    // A socket unit has its own ports.
    let addresses = host.get("sshd", unit.id()).unwrap_or_default().lines();
    let ports: Vec<&str> =
        addresses.filter_map(|line| line.split(' ').nth(1)?.rsplit_once(':')).map(|it| it.1).collect();
    let has_socket = out.units.find(&format!("{}.socket", unit.name())).is_some_and(Unit::is_active);
    let listeners = host.get("ports", "").unwrap_or_default();
    let keeps_port =
        listeners.is_empty() || ports.iter().any(|port| listeners.contains(&format!(":{port} ")));
    if let Some(port) = ports.first().filter(|_| !has_socket && !keeps_port) {
        let text = format!("will move to port {port}");
        out.predict(loss, Topic::File, "sshd", &text, "keep the current port until the run has ended");
    }
}
