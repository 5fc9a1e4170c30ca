//! The standalone kubelet at its next start: its flags, its configuration, the node's name, and swap.

use super::comparison::{BootComparison, Data, Outlook};
use super::component::{Component, below};
use super::files::{compare_inputs, parse, require};
use super::mounts::fstab;
use super::reading::{Format, Reading, file_name, parse_yaml};
use super::unit_file::UnitFile;
use super::units::{Unit, Units, distribution_of};
use pitstop_domain::base::text::{abbreviate, join};
use pitstop_domain::cluster::host::next_boot::Topic;
use pitstop_domain::{NodeRow, Version};
use serde_json::Value;
use std::collections::BTreeSet;

/// The fields of the configuration that are compared, each with the flag that overrides it.
const FIELDS: [(&str, &str); 11] = [
    ("/cpuManagerPolicy", "cpu-manager-policy"),
    ("/memoryManagerPolicy", "memory-manager-policy"),
    ("/authentication/x509/clientCAFile", "client-ca-file"),
    ("/tlsCertFile", "tls-cert-file"),
    ("/tlsPrivateKeyFile", "tls-private-key-file"),
    ("/resolvConf", "resolv-conf"),
    ("/staticPodPath", "pod-manifest-path"),
    ("/containerRuntimeEndpoint", "container-runtime-endpoint"),
    ("/cgroupDriver", "cgroup-driver"),
    ("/failSwapOn", "fail-swap-on"),
    ("/protectKernelDefaults", "protect-kernel-defaults"),
];

pub(super) struct Kubelet<'a> {
    pub unit: UnitFile<'a>,
    running: Component,
    /// The next command line, or the current one if the unit hides it.
    command: Component,
    /// That, after the flags that stand for the fields of its configuration.
    pub next: Component,
    /// Whether every source of its settings could be read.
    pub is_known: bool,
    /// Whether it has yet to start with its present program, flags and configuration.
    pub is_edited: bool,
}

impl<'a> Kubelet<'a> {
    pub(super) fn read(host: &'a Reading, units: &Units<'a>, node: &NodeRow) -> Option<Self> {
        let service = units.of_kubelet(node).filter(|_| distribution_of(node).is_none())?;
        let unit = UnitFile::read(host, service);
        let next_argv = unit.command_of("kubelet");
        if next_argv.is_none() && service.name() != "kubelet" {
            return None;
        }

        let running = Component {
            name: "kubelet".to_owned(),
            argv: running_argv(host, service),
            ..service.component(host)
        };
        let command =
            Component { argv: next_argv.unwrap_or_else(|| running.argv.clone()), ..running.clone() };

        let mut is_edited = unit.has_changed_since_start() || running.flags().ne(command.flags());
        let mut is_known = !command.argv.is_empty();
        let mut argv = Vec::new();
        for path in config_files(host, &command) {
            let lookup = host.read(Format::KubeletConfig, &path);
            is_edited |= lookup.found().is_some_and(|file| !running.has_accepted(file));
            let config = lookup.text().and_then(|text| parse_yaml(text).ok()).unwrap_or_default();
            is_known &= config.is_object();
            for (pointer, flag) in
                FIELDS.iter().filter(|(_, flag)| command.flags().all(|(set, _)| set != *flag))
            {
                let Some(value) = config.pointer(pointer) else { continue };
                argv.retain(|earlier: &String| !earlier.starts_with(&format!("--{flag}=")));
                argv.push(format!(
                    "--{flag}={}",
                    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
                ));
            }
        }

        argv.extend(command.argv.iter().skip(1).cloned());
        Some(Self {
            unit,
            next: Component { argv, ..running.clone() },
            running,
            command,
            is_known,
            is_edited,
        })
    }
}

/// Ignores a kubelet outside the service, because its paths are those of a container.
fn running_argv(host: &Reading, service: Unit<'_>) -> Vec<String> {
    let oldest = Component::running(host, "kubelet");
    if oldest.cgroups.contains(&format!("/{} ", service.id())) {
        return oldest.argv;
    }

    // It can move itself to another cgroup.
    let main = Component::running(host, service.get("MainPID")).argv;
    if main.first().is_some_and(|program| file_name(program) == "kubelet") { main } else { Vec::new() }
}

fn config_files(host: &Reading, kubelet: &Component) -> Vec<String> {
    let mut paths = Vec::from_iter(kubelet.flag("config").map(str::to_owned));
    paths.extend(host.drop_ins(kubelet.flag("config-dir").as_slice()));
    paths
}

pub(super) fn compare(out: &mut BootComparison<'_>) {
    let Some(kubelet) = out.kubelet.clone() else { return };
    let next = &kubelet.next;
    out.data.extend(next.flag("root-dir").map(|path| (path.to_owned(), Data::Identity)));
    if kubelet.is_known {
        out.cover("the kubelet");
    } else {
        out.cover(&format!("the unit {}", kubelet.unit.unit.name()));
        out.skip("the kubelet's configuration");
    }

    compare_command(out, &kubelet);
    compare_feature_gates(out, &kubelet);
    compare_checkpoints(out, &kubelet);
    kubelet.unit.compare(out, next);
    compare_inputs(out, next);

    for path in config_files(out.host, next) {
        out.note_input(&path);
        let lookup = out.host.read(Format::KubeletConfig, &path);
        let Some(file) = lookup.found().filter(|file| !next.has_accepted(*file)) else {
            continue;
        };
        if let Some((field, expected)) = parse(out, next, &path, file).as_ref().and_then(mistyped_field) {
            out.stop(
                Topic::File,
                &path,
                &format!("has a {field} that is not {expected}; kubelet will not start"),
                "correct the file",
            );
        }
    }

    if let Some(path) = next.flag("resolv-conf").filter(|path| out.host.stat(path).is_missing()) {
        let may_be_created = below(path, "/run").is_some()
            && out.units.find("systemd-resolved").is_some_and(|unit| out.units.starts_at_boot(unit));
        let text = "is missing; kubelet starts no pod without it";
        out.predict(
            Outlook::fails_unless(may_be_created),
            Topic::File,
            path,
            text,
            "restore it, or correct resolvConf",
        );
    }

    let is_runtime_up = super::runtime::unit(out).is_some_and(Unit::is_active);
    if let Some(socket) = next.flag("container-runtime-endpoint").and_then(|it| it.strip_prefix("unix://"))
        && is_runtime_up
        && out.host.stat(socket).is_missing()
    {
        out.stop(
            Topic::File,
            socket,
            "does not exist, but kubelet is set to reach the runtime there",
            "correct the kubelet's runtime endpoint",
        );
    }

    if let Some(path) = next.flag("image-credential-provider-bin-dir") {
        require(out, next, path, out.host.stat(path));
    }
}

/// The kubelet refuses to start if a resource manager has stored its state under another policy.
fn compare_checkpoints(out: &mut BootComparison<'_>, kubelet: &Kubelet<'_>) {
    let root = kubelet.next.flag("root-dir").unwrap_or("/var/lib/kubelet");
    for manager in ["cpu", "memory"] {
        let path = format!("{root}/{manager}_manager_state");
        let found = out.host.matches(r#""policyName":"[A-Za-z]+"#, &path);
        let stored = found.first().and_then(|it| it.text.rsplit('"').next());
        let next = kubelet.next.flag(&format!("{manager}-manager-policy")).unwrap_or("none");

        if kubelet.is_known
            && stored.is_some_and(|it| !it.eq_ignore_ascii_case(next))
            && !kubelet.unit.prepares_with("_manager_state")
        {
            let text = format!(
                "has another {manager} manager policy than the configuration; kubelet will not start"
            );
            out.stop(Topic::File, &path, &text, "drain the node, remove the file and restart the kubelet");
        }
    }
}

/// Returns a field whose value cannot be decoded, and what it must be. The API's conventions tie a type to a
/// name.
fn mistyped_field(config: &Value) -> Option<(String, &'static str)> {
    for (field, value) in config.as_object()?.iter().filter(|(_, value)| !value.is_null()) {
        let ends_with = |suffixes: &[&str]| suffixes.iter().any(|suffix| field.ends_with(suffix));
        let expected = if ends_with(&["maxPods", "Port", "Percent", "QPS", "Burst", "MaxFiles", "PidsLimit"])
        {
            (!value.is_number()).then_some("a number")
        } else if ends_with(&[
            "Frequency",
            "RequestTimeout",
            "shutdownGracePeriod",
            "TransitionPeriod",
            "GCAge",
        ]) {
            (!value.as_str().is_some_and(|text| text == "0" || text.ends_with(['s', 'm', 'h'])))
                .then_some("a duration")
        } else if ends_with(&["clusterDNS", "Sysctls", "CipherSuites"]) {
            (!value.is_array()).then_some("a list")
        } else if ends_with(&["Reserved", "evictionHard", "evictionSoft", "featureGates"]) {
            (!value.is_object()).then_some("a map")
        } else {
            None
        };

        if let Some(expected) = expected {
            return Some((field.clone(), expected));
        }
    }
    None
}

/// Compares the program and its flags. With `--version`, the kubelet parses its flags, and then exits.
fn compare_command(out: &mut BootComparison<'_>, kubelet: &Kubelet<'_>) {
    let Kubelet { running, command, .. } = kubelet;
    let Some(program) = command.argv.first().filter(|_| kubelet.unit.command_of("kubelet").is_some()) else {
        return out.skip("the kubelet's next flags");
    };
    if running.flag("kubeconfig").is_some() && command.flag("kubeconfig").is_none() {
        let text = "will start without --kubeconfig, and not join the cluster";
        out.stop(
            Topic::Unit,
            "kubelet",
            text,
            "restore its flags; systemctl cat kubelet shows their sources",
        );
    }
    // A later `--version=false` would let it start.
    if !kubelet.is_edited || command.flag("version").is_some() {
        return;
    }

    let id = kubelet.unit.unit.id();
    let answer = out.host.get("kubelet", id).unwrap_or_default();
    let installed = answer.lines().find_map(|line| Version::parse_lenient(line.strip_prefix("Kubernetes ")?));
    if let Some(flag) = answer.lines().find_map(|line| line.strip_prefix("rejected")) {
        let what = if flag.is_empty() { "its arguments".to_owned() } else { format!("its flag{flag}") };
        let text = format!("rejects {what}, and will not start");
        out.stop(Topic::Unit, "kubelet", &text, "correct the flag; systemctl cat kubelet shows its sources");
    } else if out.host.is_root && out.host.status("kubelet", id).is_some_and(|status| status >= 126) {
        out.stop(Topic::File, program, "does not run", "reinstall its package");
    } else if installed.is_none() {
        out.skip("the kubelet's next flags");
    }

    let is_replaced = out.host.stat(program).found().is_some_and(|file| !running.has_accepted(file));
    let current = Version::parse_lenient(&out.node.version);
    if let Some(installed) = installed.filter(|installed| is_replaced && Some(*installed) != current) {
        out.note_next_kubelet(installed);
    }
}

/// The kubelet checks its gates after `--version`, but before it loads its configuration. A configuration
/// that cannot exist therefore makes it judge them and exit.
fn compare_feature_gates(out: &mut BootComparison<'_>, kubelet: &Kubelet<'_>) {
    // Any user can start a process with this name, so only the unit's own program may be run.
    let argv = kubelet.unit.command_of("kubelet").unwrap_or_default();
    let Some(program) = argv.first().filter(|_| kubelet.is_edited) else { return };

    let command = &kubelet.command;
    let mut gates = Vec::new();
    for path in config_files(out.host, command) {
        let text = out.host.read(Format::KubeletConfig, &path).text();
        let config = text.and_then(|text| parse_yaml(text).ok()).unwrap_or_default();
        let set = config["featureGates"].as_object().into_iter().flatten();
        gates.extend(set.filter_map(|(name, value)| Some(format!("{name}={}", value.as_bool()?))));
    }
    gates.extend(
        command.flag("feature-gates").into_iter().flat_map(|list| list.split(',')).map(str::to_owned),
    );
    if gates.is_empty() {
        return;
    }

    let query = format!("{} {program}", gates.join(",").replace(' ', ""));
    let answer = out.host.get("gates", &query).unwrap_or_default();
    let is_named = |name: &&str| answer.split(|it: char| !it.is_alphanumeric()).any(|word| word == *name);
    let rejected: BTreeSet<&str> =
        gates.iter().filter_map(|gate| Some(gate.split_once('=')?.0)).filter(is_named).collect();
    if !rejected.is_empty() {
        let text = format!("rejects the feature gate {}, and will not start", abbreviate(&rejected, 3));
        out.stop(Topic::Unit, "kubelet", &text, "remove it from featureGates or --feature-gates");
    }
}

pub(super) fn compare_host_name(out: &mut BootComparison<'_>) {
    let host = out.host;
    out.record("the host name", host.host_name());
    compare_addresses(out);

    let flag =
        |name: &str| out.kubelet.as_ref().and_then(|kubelet| kubelet.next.flag(name).map(str::to_lowercase));
    let node = out.node.name.as_str();
    let hint = format!("change it back to {node}");

    // A provider inside the kubelet chooses the name itself.
    if flag("cloud-provider").is_some_and(|provider| provider != "external") {
        return;
    }

    if let Some(name) = flag("hostname-override") {
        if name != node {
            out.stop(
                Topic::HostName,
                "--hostname-override",
                &format!("is {name}, so the kubelet will not register as {node}"),
                &hint,
            );
        }
        return;
    }

    let name = host.value("/etc/hostname").to_lowercase();
    // systemd treats this name as unset.
    if name.is_empty() || name.starts_with("localhost") {
        return;
    }
    let is_edited = !out.last_boot().has_tested("/etc/hostname");
    let is_in_effect = name.eq_ignore_ascii_case(host.host_name());
    let current = host.host_name();
    if name == node && !is_in_effect && out.kubelet.as_ref().is_some_and(|kubelet| kubelet.is_known) {
        let text = format!("is now {current}, but the kubelet must register as {node}");
        out.warn(
            Topic::HostName,
            "the host name",
            &text,
            &format!("change the host name back to {node}, and restart the kubelet"),
        );
    }

    if name == node {
        return;
    }

    // DHCP or cloud-init can complete or replace the name, and flags that were not read can override it.
    let may_be_completed = !is_in_effect && node.starts_with(&format!("{name}."));
    let knows_flags = out.kubelet.as_ref().is_some_and(|kubelet| !kubelet.command.argv.is_empty());
    if may_be_completed
        || out.node.managed_group().is_some()
        || (!knows_flags && (is_in_effect || !is_edited))
    {
        return out.skip("the host name");
    }

    let outlook = if !is_edited && out.has_booted_unaided() {
        Outlook::Proven
    } else {
        Outlook::fails_unless(!knows_flags || !(is_edited || is_in_effect))
    };
    let text = format!("names the host {name}, but the kubelet must register as {node}");
    out.predict(outlook, Topic::HostName, "/etc/hostname", &text, &hint);
}

fn compare_addresses(out: &mut BootComparison<'_>) {
    let mut assigned = Vec::new();
    for line in out.host.get("addresses", "").unwrap_or_default().lines() {
        if let [_, interface, _, address, ..] = line.split_whitespace().collect::<Vec<_>>()[..] {
            assigned.push((interface, address.split('/').next().unwrap_or(address)));
        }
    }
    // Later interfaces and addresses come and go with the pod network and with virtual IPs.
    let Some((interface, address)) = assigned.first() else { return };
    out.record(&format!("the address of {interface}"), address);

    let Some(kubelet) = out.kubelet.clone() else { return };
    for wanted in kubelet.next.flag("node-ip").unwrap_or_default().split(',') {
        if !matches!(wanted, "" | "::" | "0.0.0.0") && assigned.iter().all(|(_, address)| *address != wanted)
        {
            out.warn(
                Topic::HostName,
                "--node-ip",
                &format!("is {wanted}, which is not an address of the host"),
                "correct the kubelet's flag",
            );
        }
    }
}

/// Only the standalone kubelet refuses swap. The distributions that bundle one allow it.
pub(super) fn compare_swap(out: &mut BootComparison<'_>) {
    let host = out.host;
    let units = out.units.clone();
    let is_on = !host.matches("^/", "/proc/swaps").is_empty();
    out.record("swap", if is_on { "on" } else { "off" });
    let Some(kubelet) = out.kubelet.clone() else { return };

    let swap_units = || units.all.iter().filter(|unit| unit.id().rsplit('.').next() == Some("swap"));
    let mut sources: BTreeSet<String> = fstab(host)
        .filter(|entry| entry.is_swap() && !entry.lacks_device(host))
        .map(|it| format!("/etc/fstab ({})", it.source))
        .collect();
    for unit in swap_units().filter(|unit| unit.get("SourcePath") != "/etc/fstab" && !unit.is_masked()) {
        if unit.dependents().next().is_some() {
            sources.insert(unit.id().to_owned());
        }
    }

    let is_tolerated = kubelet.next.flag("fail-swap-on") == Some("false")
        || (is_on && !kubelet.is_known)
        || units.find("swap.target").is_some_and(Unit::is_masked);
    if sources.is_empty() || is_tolerated || kubelet.unit.prepares_with("swapoff") {
        return;
    }

    let boot = out.last_boot();
    let may_be_undone = swap_units().any(|unit| unit.is_masked()) || !boot.scripts_with("swapoff").is_empty();
    let is_as_before = !kubelet.is_edited && boot.has_tested("/etc/fstab") && boot.has_same_enabled_units();
    let outlook = if !is_on && out.has_booted_unaided() && (may_be_undone || is_as_before) {
        Outlook::Proven
    } else {
        Outlook::fails_unless(may_be_undone || !kubelet.is_known)
    };
    let text =
        format!("is turned on at boot by {}, and kubelet does not start with it", join(&sources, " and "));
    out.predict(outlook, Topic::Swap, "swap", &text, "remove that entry, or set failSwapOn: false");
}
