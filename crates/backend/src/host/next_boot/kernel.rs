//! SELinux, modules and sysctls. Agents and boot scripts also set these, so no difference is fatal.
//!
//! Sources: selinux_config(5), modules-load.d(5), modprobe.d(5), sysctl.d(5).

use super::comparison::Comparison;
use super::reading::{Reading, settings};
use pitstop_domain::cluster::next_boot::Topic;

const BRIDGE_MODULE: &str = "br_netfilter";
const FORWARDING: &str = "net.ipv4.ip_forward";
const NETWORK_SYSCTLS: [&str; 3] =
    [FORWARDING, "net.bridge.bridge-nf-call-iptables", "net.ipv6.conf.all.forwarding"];
/// With `protectKernelDefaults`, the kubelet requires their values instead of setting them.
const KUBELET_SYSCTLS: [&str; 3] = ["vm.overcommit_memory", "kernel.panic", "kernel.panic_on_oops"];

/// Returns the lines of the drop-ins of `name` and of `legacy`, each with its file, in the order of
/// application.
fn configured<'a>(host: &'a Reading, name: &str, legacy: &str) -> Vec<(String, &'a str)> {
    let mut paths = host.drop_ins(&[&format!("/usr/lib/{name}"), &format!("/etc/{name}")]);
    // A link among the drop-ins gives the older file its place.
    let is_linked =
        paths.iter().any(|path| host.read(path).found().is_some_and(|file| file.real_path == legacy));
    if !is_linked {
        paths.push(legacy.to_owned());
    }

    let mut lines = Vec::new();
    for path in paths {
        lines.extend(settings(host.read(&path).text().unwrap_or_default()).map(|line| (path.clone(), line)));
    }
    lines
}

pub(super) fn compare_selinux(out: &mut Comparison<'_>) {
    let host = out.host;
    let current = match host.text("/sys/fs/selinux/enforce") {
        "1" => "enforcing",
        "0" => "permissive",
        _ => "disabled",
    };
    out.record("SELinux", current);

    let is_overridden =
        host.text("/proc/cmdline").split(' ').any(|word| matches!(word, "selinux=0" | "enforcing=0"));
    let Some(config) = host.read("/etc/selinux/config").found() else { return };
    let will_enforce = settings(config.text.unwrap_or_default()).any(|line| line == "SELINUX=enforcing");
    // If it is disabled although the last boot had the same file, the kernel does not support it.
    let can_change = current == "permissive" || (current == "disabled" && config.modified > host.booted());
    if will_enforce && can_change && !is_overridden {
        out.warn(
            Topic::Kernel,
            "SELinux",
            &format!("is {current}, but will be enforcing"),
            "check /etc/selinux/config",
        );
    }
}

pub(super) fn compare_modules(out: &mut Comparison<'_>) {
    let host = out.host;
    let at_boot = configured(host, "modules-load.d", "/etc/modules");
    let rules = configured(host, "modprobe.d", "/etc/modprobe.conf");

    for module in [BRIDGE_MODULE, "overlay"] {
        // A module that is built into the kernel has no such file.
        if host.text(&format!("/sys/module/{module}/initstate")).is_empty() {
            continue;
        }
        out.record(module, "loaded");

        let is_listed = at_boot.iter().any(|(_, line)| line.replace('-', "_") == module);
        let ban = rules.iter().find(|(_, line)| {
            line.split_whitespace().take(2).eq(["install", module]) && !line.contains("modprobe")
        });
        if let Some((path, _)) = ban {
            out.warn(
                Topic::Kernel,
                module,
                &format!("is loaded, but {path} forbids loading it again"),
                "remove that rule",
            );
        } else if module == BRIDGE_MODULE && !is_listed && is_left_to_files(out) {
            out.warn(Topic::Kernel, module, "is loaded, but not at boot", "add it to /etc/modules-load.d");
        }
    }
}

/// Returns whether nothing is known to set up the kernel's networking at boot, as Docker does.
fn is_left_to_files(out: &Comparison<'_>) -> bool {
    out.is_hand_made() && out.units.find("docker").is_none_or(|docker| !docker.is_active())
}

pub(super) fn compare_sysctls(out: &mut Comparison<'_>) {
    let lines = configured(out.host, "sysctl.d", "/etc/sysctl.conf");
    let is_protected =
        out.kubelet.as_ref().is_some_and(|it| it.next.flag("protect-kernel-defaults") == Some("true"));

    for name in NETWORK_SYSCTLS.into_iter().chain(KUBELET_SYSCTLS.into_iter().filter(|_| is_protected)) {
        let current = out.host.text(&format!("/proc/sys/{}", name.replace('.', "/")));
        out.record(name, current);
        if matches!(current, "" | "0") {
            continue;
        }

        let next = lines.iter().rev().find_map(|(path, line)| {
            let (key, value) = line.split_once('=')?;
            let key = key
                .trim()
                .trim_start_matches('-')
                .replace('/', ".")
                .replace("ipv4.conf.all.forwarding", "ipv4.ip_forward");
            (key == name).then_some((path, value.trim()))
        });

        let hint = format!("set it to {current} in /etc/sysctl.d");
        match next {
            Some((path, value)) if value != current => {
                out.warn(
                    Topic::Kernel,
                    name,
                    &format!("is {current}, but {path} sets it to {value} at boot"),
                    &hint,
                );
            }
            None if (name == FORWARDING || KUBELET_SYSCTLS.contains(&name)) && is_left_to_files(out) => {
                out.warn(Topic::Kernel, name, &format!("is {current}, but no file sets it at boot"), &hint);
            }
            _ => {}
        }
    }
}
