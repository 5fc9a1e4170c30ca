//! Simulates the output, timing and failures of the `kubeadm` commands that an upgrade uses.

use std::time::Duration;

use super::commands::{Caller, Output};
use super::units::Log;
use super::{Host, UpgradeFault};
use crate::actors::Yard;
use crate::scenario::Action;

/// The time from writing a component's new manifest until its pod runs.
const SWITCH: Duration = Duration::from_secs(4);
/// How long etcd is down during its upgrade. It is slow because the kubelet deletes the old pod through the API server,
/// which hangs without etcd.
const ETCD_AWAY: Duration = Duration::from_secs(45);
/// How long kubeadm waits for a static pod to restart.
const PATIENCE: Duration = Duration::from_mins(5);

/// Runs `kubeadm`. Progress lines are appended to `log` as they occur and also returned in the output.
pub async fn run(host: &Host, arguments: &[&str], caller: &Caller, log: &Log) -> Output {
    let own = host.inner.software.version("kubeadm");
    let status = match (arguments, &host.inner.yard) {
        (["version", ..], _) => return Output::line(own),
        (["config", "images", "list", _, version], _) => {
            let etcd = if minor(version) < 34 { "3.5.21" } else { "3.6.5" };
            let beside = format!("registry.k8s.io/coredns/coredns:v1.12.1\nregistry.k8s.io/etcd:{etcd}-0");
            return Output::line(format!("registry.k8s.io/kube-apiserver:{version}\n{beside}"));
        }
        _ if !caller.is_root => {
            return Output::failure(1, "[ERROR IsPrivilegedUser]: user is not running as root");
        }
        (["config", "images", "pull", ..], _) => {
            let version = arguments.get(4).copied().unwrap_or_default();
            if host.faults().upgrade == Some(UpgradeFault::ImagePull) {
                log.say(format!(
                    "failed to pull image \"registry.k8s.io/kube-apiserver:{version}\": not found"
                ));
                1
            } else {
                log.say(format!("[config/images] Pulled registry.k8s.io/kube-apiserver:{version}"));
                0
            }
        }
        (["upgrade", "apply", version, ..], Some(yard)) => upgrade(host, yard, version, true, log).await,
        (["upgrade", "node", ..], Some(yard)) => {
            let version = yard.configured_version();
            upgrade(host, yard, &version, false, log).await
        }
        _ => return Output::failure(1, "error: this command is not simulated"),
    };
    Output { status, ..Output::text(log.text()) }
}

/// Implements `crictl pull IMAGE` and `ctr images import FILE` for a runtime that already has every image.
pub fn image(host: &Host, arguments: &[&str], caller: &Caller) -> Output {
    let what = arguments.last().copied().unwrap_or_default();
    if !caller.is_root {
        return Output::failure(1, "validate service connection: permission denied");
    }
    if host.faults().upgrade == Some(UpgradeFault::ImagePull) {
        return Output::failure(1, format!("failed to pull image \"{what}\": not found"));
    }
    Output::line(format!("Image is up to date for {what}"))
}

fn minor(version: &str) -> u32 {
    version.split('.').nth(1).and_then(|minor| minor.parse().ok()).unwrap_or_default()
}

/// Logs a fatal error in kubeadm's format.
fn fail(log: &Log, why: &str) {
    format!("error: {why}\nTo see the stack trace of this error execute with --v=5 or higher")
        .lines()
        .for_each(|line| log.say(line));
}

/// Checks the version skew. Logs an error and returns `false` if the upgrade must not start.
fn preflight(host: &Host, yard: &Yard, version: &str, log: &Log) -> bool {
    let (own, now) = (host.inner.software.version("kubeadm"), yard.configured_version());
    let why = if minor(version) > minor(&own) {
        format!("Specified version to upgrade to \"{version}\" is higher than the kubeadm version \"{own}\"")
    } else if minor(version) > minor(&now) + 1 {
        format!(
            "Specified version to upgrade to \"{version}\" is too high; kubeadm can upgrade only 1 minor version at a time"
        )
    } else {
        return true;
    };
    fail(
        log,
        &format!(
            "error execution phase preflight: the version argument is invalid due to these errors:\n\n\t- {why}\n"
        ),
    );
    false
}

async fn upgrade(host: &Host, yard: &Yard, version: &str, applies: bool, log: &Log) -> u32 {
    log.say("[upgrade] Reading configuration from the \"kubeadm-config\" ConfigMap in namespace \"kube-system\"...");
    log.say("[upgrade/preflight] Running preflight checks");
    log.say(
        "[upgrade/preflight] You can also perform this action beforehand using 'kubeadm config images pull'",
    );
    if !preflight(host, yard, version, log) {
        return 1;
    }
    let node = host.machine().name().to_owned();
    let (pace, fault) = (host.inner.pace, host.faults().upgrade);
    if !host.machine().is_control_plane() {
        log.say("[upgrade/control-plane] Skipping phase. Not a control plane node.");
        log.say(
            "[upgrade/kubelet-config] The kubelet configuration for this node was successfully upgraded!",
        );
        return 0;
    }
    if fault == Some(UpgradeFault::DiskFull) {
        fail(
            log,
            "error execution phase control-plane: failed to back up etcd data, output: \"cp: error writing: No space left on device\"",
        );
        return 1;
    }
    for component in ["etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler"] {
        log.say(format!("[upgrade/staticpods] Preparing for \"{component}\" upgrade"));
        log.say("[upgrade/staticpods] This can take up to 5m0s");
        if component == "kube-apiserver" && fault == Some(UpgradeFault::PodHash) {
            tokio::time::sleep(pace.of(PATIENCE)).await;
            let why = format!(
                "error execution phase control-plane: couldn't upgrade control plane. kubeadm has tried to recover everything \
                 into the earlier state. Errors faced: static Pod hash for component {component} on Node {node} did not change after \
                 5m0s: context deadline exceeded"
            );
            fail(log, &why);
            return 1;
        }
        if component == "etcd" {
            // The API server on this node hangs while etcd is down.
            yard.set_member(&node, false);
            tokio::time::sleep(pace.of(ETCD_AWAY)).await;
            yard.set_member(&node, true);
        }
        tokio::time::sleep(pace.of(SWITCH)).await;
        log.say(format!("[upgrade/staticpods] Component \"{component}\" upgraded successfully!"));
    }
    yard.act(Action::ControlPlane { node, version: version.to_owned() }).await;
    log.say("[upgrade/control-plane] The control plane instance for this node was successfully upgraded!");
    log.say("[upgrade] Backing up kubelet config file to /etc/kubernetes/tmp/kubeadm-kubelet-config-2026-01-01-03-00-00/config.yaml");
    log.say("[upgrade/kubelet-config] The kubelet configuration for this node was successfully upgraded!");
    if applies {
        yard.configure_version(version);
        log.say(format!(
            "[upgrade] SUCCESS! A control plane node of your cluster was upgraded to \"{version}\"."
        ));
    }
    0
}
