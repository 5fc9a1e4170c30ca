//! The services that run now, against those that the next boot starts.

use super::comparison::{BootComparison, Outlook};
use super::files::parse;
use super::reading::Format;
use super::unit_file::UnitFile;
use super::units::{Unit, distribution_of};
use pitstop_domain::cluster::host::next_boot::Topic;

/// These can end with a clean exit status, so nothing else shows that someone has stopped one.
const FIREWALLS: [&str; 5] = ["firewalld", "ufw", "nftables", "iptables", "netfilter-persistent"];
const TARGETS_WITHOUT_SERVICES: [&str; 4] =
    ["rescue.target", "emergency.target", "poweroff.target", "reboot.target"];
/// The `ExecMainCode` of a process that a signal has ended.
const KILLED: &str = "2";

pub(super) fn compare(out: &mut BootComparison<'_>) {
    let units = out.units.clone();
    if units.all.is_empty() {
        out.skip("systemd units");
    }
    check_default_target(out);

    match units.of_kubelet(out.node) {
        Some(unit) if out.kubelet.is_none() => compare_bundle(out, unit),
        Some(unit) => require_at_boot(out, unit, Outlook::Fails),
        None => out.skip("the kubelet and its runtime (no unit found)"),
    }

    for unit in units.all.iter().copied().filter(|unit| unit.is_service()) {
        if !unit.is_active() {
            compare_stopped(out, unit);
        } else if FIREWALLS.contains(&unit.name()) {
            out.record(unit.name(), "active");
        } else if is_installed_daemon(unit) {
            // Only a warning: the kubelet, its runtime and etcd each require their unit with `Outlook::Fails`.
            require_at_boot(out, unit, Outlook::Uncertain);
        }
    }
}

fn check_default_target(out: &mut BootComparison<'_>) {
    let Some(target) = out.host.get("target", "").map(str::trim) else { return };
    if TARGETS_WITHOUT_SERVICES.contains(&target) {
        let hint = "run systemctl set-default multi-user.target";
        out.stop(Topic::Unit, target, "is the default target, so no service will start", hint);
    }
}

/// Returns whether the unit is a running program that someone would miss after the boot.
fn is_installed_daemon(unit: Unit<'_>) -> bool {
    // The probe omits the properties that are 0.
    let has_process = !unit.get("MainPID").is_empty();
    // An `@` marks an instance of a template, such as one login or one connection.
    let starts_on_demand = unit.get("Type") == "dbus" || unit.id().contains('@');
    let is_for_this_boot = matches!(unit.get("UnitFileState"), "transient" | "enabled-runtime");
    has_process && !starts_on_demand && !is_for_this_boot
}

/// Compares the unit of a distribution, such as k3s, that runs the kubelet inside its own program.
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
        let Some(file) = host.read(Format::Yaml, path).found() else { continue };
        // A file that is empty, or has only comments, is valid here.
        if file.text.is_none_or(has_yaml_content) {
            parse(out, &component, path, file);
        }
    }
}

/// The host sends only the structure of a YAML file, with an `x` in place of other text.
fn has_yaml_content(masked: &str) -> bool {
    masked.contains([':', '{', '[', 'x'])
}

/// Reports a service that the next boot will start, although it does not run now.
fn compare_stopped(out: &mut BootComparison<'_>, unit: Unit<'_>) {
    let starts_at_next_boot = unit.get("UnitFileState") == "enabled"
        && unit.get("ActiveState") == "inactive"
        && unit.get("TriggeredBy").is_empty()
        && out.units.is_wanted_by_boot(unit);
    // Until the boot has finished, the unit may simply not have had its turn.
    if !starts_at_next_boot || !out.last_boot().has_finished() {
        return;
    }

    let name = unit.name();
    let is_firewall = FIREWALLS.contains(&name);
    let is_new = !unit.was_attempted() && !out.last_boot().has_same_enabled_units();
    // Any other unit that is inactive has merely finished its work.
    let would_not_end_by_itself =
        is_firewall || unit.get("ExecMainCode") == KILLED || unit.get("RemainAfterExit") == "yes";
    let was_stopped = out.last_boot().precedes_stop_of(unit) && would_not_end_by_itself;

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

/// Reports a unit that the next boot will not start. `if_missing` is the node's outlook without it.
pub(super) fn require_at_boot(out: &mut BootComparison<'_>, unit: Unit<'_>, if_missing: Outlook) {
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
    // The outlook is no worse than it would be if the unit were certain to be missing.
    out.predict(outlook.min(if_missing), Topic::Unit, unit.id(), &text, &hint);
}

/// Predicts whether a disabled unit starts nevertheless, because an *agent* such as cloud-init or a provider's
/// script starts it at every boot. No dependency shows that, so this looks at how it started the last time.
fn outlook_of_disabled(out: &mut BootComparison<'_>, unit: Unit<'_>) -> Outlook {
    let boot = out.last_boot();
    let was_disabled_then = boot.has_same_enabled_units();
    // It has started in spite of that.
    if was_disabled_then && boot.has_started(unit) {
        return Outlook::Proven;
    }

    let agents: Vec<Unit<'_>> = boot.starters_of(unit.name()).filter_map(|id| out.units.find(id)).collect();
    let was_started_by_agent = agents.iter().any(|agent| unit.started_during(*agent));
    let has_agent_coped = was_disabled_then && !agents.is_empty();
    if was_started_by_agent || has_agent_coped {
        return Outlook::Proven;
    }

    // A restart replaces the time of the first start, which was the only evidence. The unit is listed as not
    // checked, so it needs no warning as well.
    let was_restarted = unit.is_active() && !boot.has_started(unit);
    if was_restarted && let Some(agent) = agents.first() {
        out.skip(&format!("whether {} starts the disabled unit {}", agent.name(), unit.name()));
        return Outlook::Proven;
    }

    // A provider's image may have an agent that pitstop does not recognize.
    let may_have_agent = was_disabled_then && out.node.managed_group().is_some();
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
    let if_missing = if out.is_over_ssh { Outlook::Fails } else { Outlook::Uncertain };
    require_at_boot(out, unit, if_missing);

    // Only root can read the host keys.
    let status = if host.is_root { host.status("sshd", unit.id()) } else { None };
    let Some(status) = status else { return out.skip("sshd's configuration") };
    out.cover("sshd");
    if status != 0 {
        let text = "rejects its configuration, and will not start";
        return out.predict(if_missing, Topic::File, "sshd", text, "see why with sudo sshd -t");
    }
    if let Some(port) = new_ssh_port(out, unit) {
        let text = format!("will move to port {port}");
        out.predict(if_missing, Topic::File, "sshd", &text, "keep the current port until the run has ended");
    }
}

/// Returns the port in sshd's configuration, if nothing listens on any of its ports now.
fn new_ssh_port<'a>(out: &BootComparison<'a>, unit: Unit<'_>) -> Option<&'a str> {
    // A socket unit has its own ports.
    if out.units.find(&format!("{}.socket", unit.name())).is_some_and(Unit::is_active) {
        return None;
    }

    // Each line is like `listenaddress 0.0.0.0:22`.
    let port_of = |line: &'a str| Some(line.split(' ').nth(1)?.rsplit_once(':')?.1);
    let configured: Vec<&str> = out.host.get("sshd", unit.id())?.lines().filter_map(port_of).collect();
    let listeners = out.host.get("ports", "").unwrap_or_default();
    let is_open = |port: &&str| listeners.contains(&format!(":{port} "));
    if listeners.is_empty() || configured.iter().any(is_open) {
        return None;
    }
    configured.first().copied()
}
