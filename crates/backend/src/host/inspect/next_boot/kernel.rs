//! SELinux, modules and sysctls. Agents and boot scripts also set these, so a difference is only a warning.
//!
//! Sources: selinux_config(5), modules-load.d(5), modprobe.d(5), sysctl.d(5).

use super::comparison::BootComparison;
use super::reading::{Match, Reading};
use pitstop_domain::cluster::host::next_boot::Topic;

const BRIDGE_MODULE: &str = "br_netfilter";
const FORWARDING: &str = "net.ipv4.ip_forward";
const NETWORK_SYSCTLS: [&str; 3] =
    [FORWARDING, "net.bridge.bridge-nf-call-iptables", "net.ipv6.conf.all.forwarding"];
/// With `protectKernelDefaults`, the kubelet requires their values instead of setting them.
const KUBELET_SYSCTLS: [&str; 3] = ["vm.overcommit_memory", "kernel.panic", "kernel.panic_on_oops"];

/// Searches the drop-ins of `name`, and `legacy`, in the order of their application.
fn configured<'a>(host: &'a Reading, name: &str, legacy: &str, pattern: &str) -> Vec<Match<'a>> {
    let mut paths = host.drop_ins(&[&format!("/usr/lib/{name}"), &format!("/etc/{name}")]);
    // A link among the drop-ins gives the older file its place.
    let link = format!("/etc/{name}/99-sysctl.conf");
    if !paths.contains(&link) {
        paths.push(legacy.to_owned());
    }
    host.matches(&format!("^[[:blank:]]*{pattern}"), &paths.join(" "))
}

pub(super) fn compare_selinux(out: &mut BootComparison<'_>) {
    let host = out.host;
    let current = match host.value("/sys/fs/selinux/enforce") {
        "1" => "enforcing",
        "0" => "permissive",
        _ => "disabled",
    };
    out.record("SELinux", current);

    let is_overridden = !host.matches("(selinux|enforcing)=0", "/proc/cmdline").is_empty();
    let Some(config) = host.stat("/etc/selinux/config").found() else { return };
    let will_enforce = !host.matches("^SELINUX=enforcing", "/etc/selinux/config").is_empty();
    // If it is disabled although the last boot had the same file, the kernel does not support it.
    let can_change = current == "permissive" || (current == "disabled" && config.modified > host.booted());
    if will_enforce && can_change && !is_overridden && out.last_boot().scripts_with("setenforce").is_empty() {
        out.warn(
            Topic::Kernel,
            "SELinux",
            &format!("is {current}, but will be enforcing"),
            "check /etc/selinux/config",
        );
    }
}

pub(super) fn compare_modules(out: &mut BootComparison<'_>) {
    let host = out.host;
    let at_boot = configured(host, "modules-load.d", "/etc/modules", "br.netfilter");
    let ban = "install[[:blank:]]+(br_netfilter|overlay)[[:blank:]]+[a-z/]*(true|false)";
    let bans = configured(host, "modprobe.d", "/etc/modprobe.conf", ban);

    for module in [BRIDGE_MODULE, "overlay"] {
        // A module that is built into the kernel has no such file.
        if host.value(&format!("/sys/module/{module}/initstate")).is_empty() {
            continue;
        }
        out.record(module, "loaded");

        let is_listed = at_boot.iter().any(|line| line.text.replace('-', "_") == module);
        if let Some(Match { path, .. }) = bans.iter().find(|line| line.text.contains(module)) {
            out.warn(
                Topic::Kernel,
                module,
                &format!("is loaded, but {path} forbids loading it again"),
                "remove that rule",
            );
        } else if module == BRIDGE_MODULE && !is_listed && is_set_by_hand(out, module) {
            out.warn(Topic::Kernel, module, "is loaded, but not at boot", "add it to /etc/modules-load.d");
        }
    }
}

/// Returns whether the node has joined since the boot, and nothing is known to apply `setting` at the next.
fn is_set_by_hand(out: &BootComparison<'_>, setting: &str) -> bool {
    let has_joined_since = out.node.created.is_some_and(|created| created.0 / 1000 > out.host.booted());
    // Docker sets up the kernel's networking.
    has_joined_since
        && out.kubelet.is_some()
        && !out.has_booted_unaided()
        && out.units.find("docker").is_none_or(|docker| !docker.is_active())
        && !out.may_have_agent()
        && out.last_boot().scripts_with(setting).is_empty()
}

pub(super) fn compare_sysctls(out: &mut BootComparison<'_>) {
    // The dots in the names also match the slashes of the other notation.
    let names =
        [&NETWORK_SYSCTLS[..], &KUBELET_SYSCTLS, &["net.ipv4.conf.all.forwarding"]].concat().join("|");
    let pattern = format!("-?({names})[[:blank:]]*=[[:blank:]]*[0-9-]+");
    let lines = configured(out.host, "sysctl.d", "/etc/sysctl.conf", &pattern);
    let is_protected =
        out.kubelet.as_ref().is_some_and(|it| it.next.flag("protect-kernel-defaults") == Some("true"));

    for name in NETWORK_SYSCTLS.into_iter().chain(KUBELET_SYSCTLS.into_iter().filter(|_| is_protected)) {
        let current = out.host.value(&format!("/proc/sys/{}", name.replace('.', "/")));
        out.record(name, current);
        if matches!(current, "" | "0") {
            continue;
        }

        let next = lines.iter().rev().find_map(|Match { path, text }| {
            let (key, value) = text.split_once('=')?;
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
                // Something has set it since. If the file is as it was, that may be a part of each boot.
                let boot = out.last_boot();
                if boot.has_tested(path) || !boot.scripts_with(name).is_empty() {
                    out.skip(&format!("what sets {name} to {current} ({path} sets it to {value})"));
                    continue;
                }
                out.warn(
                    Topic::Kernel,
                    name,
                    &format!("is {current}, but {path} sets it to {value} at boot"),
                    &hint,
                );
            }
            None if (name == FORWARDING || KUBELET_SYSCTLS.contains(&name)) && is_set_by_hand(out, name) => {
                out.warn(Topic::Kernel, name, &format!("is {current}, but no file sets it at boot"), &hint);
            }
            _ => {}
        }
    }
}
