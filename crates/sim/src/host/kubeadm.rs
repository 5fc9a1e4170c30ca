//! Simulates the output, timing and failures of the `kubeadm` commands that an upgrade uses.

use std::time::Duration;

use super::commands::{Caller, Output};
use super::units::Log;
use super::{Host, UpgradeFault};
use crate::Action;
use crate::actors::Infrastructure;

/// The time from writing a component's new manifest until its pod runs.
const POD_RESTART_DELAY: Duration = Duration::from_secs(4);
/// How long etcd is down during its upgrade. It is slow because the kubelet deletes the old pod through the
/// API server, which hangs without etcd.
const ETCD_DOWNTIME: Duration = Duration::from_secs(45);
/// How long kubeadm waits for a static pod to restart.
const STATIC_POD_TIMEOUT: Duration = Duration::from_mins(5);

/// Runs `kubeadm`. Progress lines are appended to `log` as they occur and also returned in the output.
pub async fn run(host: &Host, arguments: &[&str], caller: &Caller, log: &Log) -> Output {
    let kubeadm_version = host.inner.software.version("kubeadm");
    let status = match (arguments, &host.inner.infra) {
        (["version", ..], _) => return Output::line(kubeadm_version),
        (["config", "images", "list", _, version], _) => return list_images(version),
        _ if !caller.is_root => {
            return Output::failure(1, "[ERROR IsPrivilegedUser]: user is not running as root");
        }
        (["config", "images", "pull", ..], _) => {
            let image = format!("registry.k8s.io/kube-apiserver:{}", arguments.get(4).unwrap_or(&""));
            if host.faults().upgrade == Some(UpgradeFault::ImagePull) {
                log.push(format!("failed to pull image \"{image}\": not found"));
                1
            } else {
                log.push(format!("[config/images] Pulled {image}"));
                0
            }
        }
        (["upgrade", "apply", version, ..], Some(infra)) => upgrade(host, infra, version, true, log).await,
        (["upgrade", "node", ..], Some(infra)) => {
            let version = infra.configured_version();
            upgrade(host, infra, &version, false, log).await
        }
        _ => return Output::failure(1, "error: this command is not simulated"),
    };
    Output { status, ..Output::text(log.text()) }
}

fn list_images(version: &str) -> Output {
    let (etcd, dns) = match minor_version(version) {
        ..34 => ("3.5.21", "1.12.0"),
        34 => ("3.6.5", "1.12.1"),
        35 | 36 => ("3.6.6", "1.13.1"),
        _ => ("3.7.0", "1.14.6"),
    };
    let other_images = format!("registry.k8s.io/coredns/coredns:v{dns}\nregistry.k8s.io/etcd:{etcd}-0");
    Output::line(format!("registry.k8s.io/kube-apiserver:{version}\n{other_images}"))
}

/// Simulates the script that downloads kubeadm `version` to a temporary directory and lists its images.
pub fn preview_images(host: &Host, version: &str) -> Output {
    if host.faults().upgrade == Some(UpgradeFault::NoVersion) {
        return Output::failure(100, format!("E: Version '{version}-*' for 'kubeadm' was not found"));
    }
    list_images(&format!("v{version}"))
}

/// Implements `crictl pull IMAGE` and `ctr images import FILE` for a runtime that already has every image.
pub fn pull_image(host: &Host, arguments: &[&str], caller: &Caller) -> Output {
    let image = arguments.last().copied().unwrap_or_default();
    if !caller.is_root {
        return Output::failure(1, "validate service connection: permission denied");
    }
    if host.faults().upgrade == Some(UpgradeFault::ImagePull) {
        return Output::failure(1, format!("failed to pull image \"{image}\": not found"));
    }
    Output::line(format!("Image is up to date for {image}"))
}

fn minor_version(version: &str) -> u32 {
    version.split('.').nth(1).and_then(|minor| minor.parse().ok()).unwrap_or_default()
}

/// Logs a fatal error in kubeadm's format.
fn log_error(log: &Log, message: &str) {
    format!("error: {message}\nTo see the stack trace of this error execute with --v=5 or higher")
        .lines()
        .for_each(|line| log.push(line));
}

/// Checks the version skew. Logs an error and returns `false` if the upgrade must not start.
fn run_preflight(host: &Host, infra: &Infrastructure, version: &str, log: &Log) -> bool {
    let kubeadm_version = host.inner.software.version("kubeadm");
    let problem = if minor_version(version) > minor_version(&kubeadm_version) {
        format!("is higher than the kubeadm version \"{kubeadm_version}\"")
    } else if minor_version(version) > minor_version(&infra.configured_version()) + 1 {
        "is too high; kubeadm can upgrade only 1 minor version at a time".to_owned()
    } else {
        return true;
    };
    let summary = "error execution phase preflight: the version argument is invalid due to these errors:";
    log_error(log, &format!("{summary}\n\n\t- Specified version to upgrade to \"{version}\" {problem}\n"));
    false
}

async fn upgrade(host: &Host, infra: &Infrastructure, version: &str, is_apply: bool, log: &Log) -> u32 {
    log.push("[upgrade] Reading configuration from the \"kubeadm-config\" ConfigMap in namespace \"kube-system\"...");
    log.push("[upgrade/preflight] Running preflight checks");
    log.push(
        "[upgrade/preflight] You can also perform this action beforehand using 'kubeadm config images pull'",
    );
    if !run_preflight(host, infra, version, log) {
        return 1;
    }

    host.machine().report(crate::machine::Disruption::Kubeadm);
    let node = host.machine().name().to_owned();
    let pace = host.inner.pace;
    let fault = host.faults().upgrade;

    if !host.machine().is_control_plane() {
        log.push("[upgrade/control-plane] Skipping phase. Not a control plane node.");
        log.push(
            "[upgrade/kubelet-config] The kubelet configuration for this node was successfully upgraded!",
        );
        return 0;
    }

    if fault == Some(UpgradeFault::DiskFull) {
        log_error(
            log,
            "error execution phase control-plane: failed to back up etcd data, output: \"cp: error writing: No space left on device\"",
        );
        return 1;
    }

    for component in ["etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler"] {
        log.push(format!("[upgrade/staticpods] Preparing for \"{component}\" upgrade"));
        log.push("[upgrade/staticpods] This can take up to 5m0s");
        if component == "kube-apiserver" && fault == Some(UpgradeFault::PodHash) {
            tokio::time::sleep(pace.scale(STATIC_POD_TIMEOUT)).await;
            let message = format!(
                "error execution phase control-plane: couldn't upgrade control plane. kubeadm has tried to recover everything \
                 into the earlier state. Errors faced: static Pod hash for component {component} on Node {node} did not change after \
                 5m0s: context deadline exceeded"
            );
            log_error(log, &message);
            return 1;
        }

        if component == "etcd" {
            // The API server on this node hangs while etcd is down.
            infra.set_member_running(&node, false);
            tokio::time::sleep(pace.scale(ETCD_DOWNTIME)).await;
            infra.set_member_running(&node, true);
        }
        tokio::time::sleep(pace.scale(POD_RESTART_DELAY)).await;
        log.push(format!("[upgrade/staticpods] Component \"{component}\" upgraded successfully!"));
    }

    infra.perform(Action::ControlPlane { node, version: version.to_owned() }).await;
    log.push("[upgrade/control-plane] The control plane instance for this node was successfully upgraded!");
    log.push("[upgrade] Backing up kubelet config file to /etc/kubernetes/tmp/kubeadm-kubelet-config-2026-01-01-03-00-00/config.yaml");
    log.push("[upgrade/kubelet-config] The kubelet configuration for this node was successfully upgraded!");

    if is_apply {
        infra.set_configured_version(version);
        log.push(format!(
            "[upgrade] SUCCESS! A control plane node of your cluster was upgraded to \"{version}\"."
        ));
    }
    0
}
