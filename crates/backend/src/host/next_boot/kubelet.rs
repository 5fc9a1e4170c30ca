//! The standalone kubelet at its next start: its flags, its configuration, the node's name, and swap.

use super::comparison::{Comparison, Data};
use super::component::Component;
use super::files::{compare_inputs, note_change, parse, require};
use super::mounts::fstab;
use super::reading::{Reading, file_name, parse_yaml, settings};
use super::unit_file::UnitFile;
use super::units::{Units, distribution_of};
use pitstop_domain::base::shell;
use pitstop_domain::base::text::{abbreviate, join};
use pitstop_domain::cluster::next_boot::{Difference, Topic};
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

pub(super) struct Kubelet {
    pub unit: UnitFile,
    running: Component,
    /// The next command line, or the current one if the unit hides it.
    command: Component,
    /// That, after the flags that stand for the fields of its configuration.
    pub next: Component,
    /// Whether every source of its settings could be read.
    pub is_known: bool,
}

impl Kubelet {
    pub(super) fn read(host: &Reading, units: &Units<'_>, node: &NodeRow) -> Option<Self> {
        let is_in_snap = units
            .all
            .iter()
            .any(|unit| unit.is_active() && unit.id().starts_with("snap.") && unit.id().contains("kubel"));
        let service = units.find("kubelet").filter(|_| distribution_of(node).is_none() && !is_in_snap)?;
        let unit = UnitFile::read(host, service);
        let running = Component { argv: Component::running(host, "kubelet").argv, ..service.component(host) };
        let argv =
            unit.command().filter(|argv| argv.first().is_some_and(|program| file_name(program) == "kubelet"));
        let command = Component { argv: argv.unwrap_or_else(|| running.argv.clone()), ..running.clone() };

        let mut is_known = !command.argv.is_empty();
        let mut argv = Vec::new();
        for path in config_files(host, &command) {
            let config = host.read(&path).text().and_then(|text| parse_yaml(text).ok()).unwrap_or_default();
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
        Some(Self { unit, next: Component { argv, ..running.clone() }, running, command, is_known })
    }
}

fn config_files(host: &Reading, kubelet: &Component) -> Vec<String> {
    let mut paths = Vec::from_iter(kubelet.flag("config").map(str::to_owned));
    paths.extend(host.drop_ins(kubelet.flag("config-dir").as_slice()));
    paths
}

pub(super) fn compare(out: &mut Comparison<'_>) {
    let Some(kubelet) = out.kubelet.clone() else { return };
    let next = &kubelet.next;
    out.data.extend(next.flag("root-dir").map(|path| (path.to_owned(), Data::Identity)));
    compare_command(out, &kubelet);
    compare_feature_gates(out, &kubelet);
    compare_checkpoints(out, &kubelet);
    kubelet.unit.compare(out, next);
    compare_inputs(out, next);

    for path in config_files(out.host, next) {
        let Some(file) = out.host.read(&path).found().filter(|file| !next.has_accepted(*file)) else {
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
        note_change(out, next, &path, file);
    }

    if let Some(path) = next.flag("resolv-conf").filter(|path| out.host.stat(path).is_missing()) {
        let is_certain =
            out.units.find("systemd-resolved").is_none_or(|unit| !out.units.starts_at_boot(unit));
        let missing = Difference::new(
            Topic::File,
            path,
            "is missing; kubelet starts no pod without it",
            "restore it, or correct resolvConf",
        );
        out.report(missing.fatal_if(is_certain));
    }

    let is_runtime_up = out.units.in_use(&super::RUNTIME_UNITS).is_some_and(super::units::Unit::is_active);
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
fn compare_checkpoints(out: &mut Comparison<'_>, kubelet: &Kubelet) {
    let root = kubelet.next.flag("root-dir").unwrap_or("/var/lib/kubelet");
    for manager in ["cpu", "memory"] {
        let path = format!("{root}/{manager}_manager_state");
        let state: Value = serde_json::from_str(out.host.text(&path)).unwrap_or_default();
        let next = kubelet.next.flag(&format!("{manager}-manager-policy")).unwrap_or("none");
        let is_removed_first = kubelet.unit.all("ExecStartPre").any(|line| line.contains("_manager_state"));

        if kubelet.is_known
            && !is_removed_first
            && state["policyName"].as_str().is_some_and(|it| !it.eq_ignore_ascii_case(next))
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
fn compare_command(out: &mut Comparison<'_>, kubelet: &Kubelet) {
    let Kubelet { running, command, .. } = kubelet;
    let Some((program, arguments)) = command.argv.split_first() else {
        return out.skip("the kubelet's flags");
    };

    let before: BTreeSet<_> = running.flags().collect();
    let after: BTreeSet<_> = command.flags().collect();
    let changed: BTreeSet<String> =
        before.symmetric_difference(&after).map(|(flag, _)| format!("--{flag}")).collect();

    if running.flag("kubeconfig").is_some() && command.flag("kubeconfig").is_none() {
        out.stop(
            Topic::Unit,
            "kubelet",
            "will start without --kubeconfig, and not join the cluster",
            "restore the drop-in of its unit",
        );
    }

    if !running.argv.is_empty() && !changed.is_empty() {
        out.warn(
            Topic::Change,
            "kubelet",
            &format!("will start with changed flags: {}", abbreviate(&changed, 4)),
            "review them with systemctl cat kubelet",
        );
    }

    // Any user can start a process with this name, so only the unit's own command may be run.
    let is_from_unit = kubelet.unit.command().as_ref() == Some(&command.argv);
    let is_replaced = out.host.stat(program).found().is_some_and(|file| !running.has_accepted(file));
    if !is_from_unit || command.flag("version").is_some() || (changed.is_empty() && !is_replaced) {
        return;
    }

    let line = format!("{} --version {}", shell::quote(program), shell::join(arguments));
    let answer = out.host.get("kubelet", &line).unwrap_or_default();
    if let Some(error) =
        answer.lines().find(|line| line.contains("kubelet flag") || line.contains("unknown command"))
    {
        // The message can quote a value.
        let flag = after
            .iter()
            .map(|(flag, _)| format!("--{flag}"))
            .filter(|flag| error.contains(flag))
            .max_by_key(String::len);
        let text = format!(
            "rejects {}, and will not start",
            flag.map_or("its arguments".to_owned(), |flag| format!("its flag {flag}"))
        );
        out.stop(Topic::Unit, "kubelet", &text, "correct the flag; systemctl cat kubelet shows its sources");
    } else if out.host.is_root && out.host.status("kubelet", &line).is_some_and(|status| status >= 126) {
        out.stop(Topic::File, program, "does not run", "reinstall its package");
    }

    let installed = answer.lines().find_map(|line| Version::parse_lenient(line.strip_prefix("Kubernetes ")?));
    if let Some((installed, current)) =
        installed.zip(Version::parse_lenient(&out.node.version)).filter(|(a, b)| a != b)
    {
        out.warn(
            Topic::Change,
            program,
            &format!("is {installed}, but the node runs {current}"),
            "a kubelet must not be newer than the API server's minor version",
        );
    }
}

/// The kubelet checks its gates after `--version`, but before it loads its configuration. A configuration
/// that cannot exist therefore makes it judge them and exit.
fn compare_feature_gates(out: &mut Comparison<'_>, kubelet: &Kubelet) {
    let Kubelet { running, command, .. } = kubelet;
    if kubelet.unit.command().as_ref() != Some(&command.argv) {
        return;
    }
    let Some(program) = command.argv.first() else { return };
    let is_new = |path: &str| out.host.stat(path).found().is_some_and(|file| !running.has_accepted(file));

    let mut is_changed = is_new(program) || running.flag("feature-gates") != command.flag("feature-gates");
    let mut gates = Vec::new();
    for path in config_files(out.host, command) {
        let Some(file) = out.host.read(&path).found() else { continue };
        is_changed |= !running.has_accepted(file);
        let config = file.text.and_then(|text| parse_yaml(text).ok()).unwrap_or_default();
        let set = config["featureGates"].as_object().into_iter().flatten();
        gates.extend(set.filter_map(|(name, value)| Some(format!("{name}={}", value.as_bool()?))));
    }
    gates.extend(
        command.flag("feature-gates").into_iter().flat_map(|list| list.split(',')).map(str::to_owned),
    );
    if gates.is_empty() || !is_changed {
        return;
    }

    let flag = format!("--feature-gates={}", gates.join(","));
    let line = shell::join([program.as_str(), "--config=/dev/null/none", &flag]);
    let answer = out.host.get("kubelet", &line).unwrap_or_default();
    let is_named = |name: &&str| answer.split(|it: char| !it.is_alphanumeric()).any(|word| word == *name);
    let rejected: BTreeSet<&str> =
        gates.iter().filter_map(|gate| Some(gate.split_once('=')?.0)).filter(is_named).collect();
    if !rejected.is_empty() {
        let text = format!("rejects the feature gate {}, and will not start", abbreviate(&rejected, 3));
        out.stop(Topic::Unit, "kubelet", &text, "remove it from featureGates or --feature-gates");
    }
}

pub(super) fn compare_host_name(out: &mut Comparison<'_>) {
    let host = out.host;
    out.record("the host name", host.host_name());
    compare_addresses(out);

    let lookup = host.read("/etc/hostname");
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

    let Some(name) = lookup.text().and_then(|text| settings(text).next()).map(str::to_lowercase) else {
        return;
    };
    let is_edited = lookup.found().is_some_and(|file| file.modified > host.booted());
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

    // If the file was the same at the last boot, DHCP or cloud-init has completed or replaced the name.
    let is_overridden =
        !is_edited && !is_in_effect && (name.starts_with("localhost") || node.starts_with(&name));
    let is_named_otherwise = out.kubelet.is_none() && (is_in_effect || !is_edited);
    if name != node && !is_overridden && !is_named_otherwise && out.node.managed_group().is_none() {
        let is_certain = (is_edited || is_in_effect)
            && out.kubelet.as_ref().is_some_and(|kubelet| !kubelet.command.argv.is_empty());
        let text = format!("names the host {name}, but the kubelet must register as {node}");
        out.report(Difference::new(Topic::HostName, "/etc/hostname", &text, &hint).fatal_if(is_certain));
    }
}

fn compare_addresses(out: &mut Comparison<'_>) {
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
pub(super) fn compare_swap(out: &mut Comparison<'_>) {
    let host = out.host;
    let units = out.units.clone();
    let is_on = host.text("/proc/swaps").lines().count() > 1;
    out.record("swap", if is_on { "on" } else { "off" });
    let Some(kubelet) = out.kubelet.clone() else { return };

    let swap_units = || units.all.iter().filter(|unit| unit.id().rsplit('.').next() == Some("swap"));
    let mut sources: BTreeSet<String> =
        fstab(host).filter(|entry| entry.is_swap()).map(|it| format!("/etc/fstab ({})", it.source)).collect();
    for unit in swap_units().filter(|unit| unit.get("SourcePath") != "/etc/fstab" && !unit.is_masked()) {
        if unit.dependents().next().is_some() {
            sources.insert(unit.id().to_owned());
        }
    }

    let is_tolerated = kubelet.next.flag("fail-swap-on") == Some("false")
        || (is_on && !kubelet.is_known)
        || kubelet.unit.all("ExecStartPre").any(|line| line.contains("swapoff"))
        || units.find("swap.target").is_some_and(super::units::Unit::is_masked);
    if sources.is_empty() || is_tolerated {
        return;
    }
    let may_be_undone = swap_units().any(|unit| unit.is_masked())
        || host.get("swapoff", "").is_some_and(|files| !files.is_empty());
    let text =
        format!("is turned on at boot by {}, and kubelet does not start with it", join(&sources, " and "));
    out.report(
        Difference::new(Topic::Swap, "swap", &text, "remove that entry, or set failSwapOn: false")
            .fatal_if(!may_be_undone),
    );
}
