//! Reads which of a node's components run on its host. Only their logs need root.

use super::next_boot::RUNTIME_UNITS;
use super::{HostTarget, Hosts};
use crate::clock::now;
use crate::{Error, Result};
use pitstop_domain::NodeRow;
use pitstop_domain::health::startup::{
    HostLog, NodeReports, ServerReading, StartupChain, StartupReading, UnitReading,
};
use std::time::Duration;

/// The systemd units that run the kubelet under kubeadm and most other distributions, k3s, RKE2, k0s, MicroK8s, and
/// Canonical Kubernetes and its charms.
pub(super) const KUBELET_UNITS: [&str; 10] = [
    "kubelet",
    "k3s",
    "k3s-agent",
    "rke2-server",
    "rke2-agent",
    "k0scontroller",
    "k0sworker",
    "snap.microk8s.daemon-kubelite",
    "snap.k8s.kubelet",
    "snap.kubelet.daemon",
];
const ETCD: &str = "etcd";
const API_SERVER: &str = "kube-apiserver";
const PROPERTIES: &str =
    "--property=Id,LoadState,ActiveState,SubState,UnitFileState,Job,NRestarts,ActiveEnterTimestampMonotonic";

impl Hosts {
    /// Finds the first component that keeps a node from being healthy, and the errors in its log.
    pub async fn trace_startup(&self, reports: &NodeReports) -> StartupChain {
        let mut chain = match Box::pin(self.read_startup(reports)).await {
            Ok(reading) => StartupChain::new(&reading, reports, now()),
            Err(error) => return StartupChain::unreachable(error.into(), now()),
        };
        if let Some(log) = chain.broken().and_then(|link| link.log.clone()) {
            match Box::pin(self.read_log(&reports.node, &log)).await {
                Ok(lines) => chain.errors = lines.errors(),
                Err(error) => chain.unreadable = Some(error.into()),
            }
        }
        chain
    }

    async fn read_startup(&self, reports: &NodeReports) -> Result<StartupReading> {
        let node = &reports.node;
        let target = self.target(node);
        let kernel =
            self.read_stdout(&target, &["cat", "/proc/sys/kernel/random/boot_id", "/proc/uptime"]).await?;
        let mut words = kernel.split_whitespace();
        let boot_id = words.next().unwrap_or_default().to_owned();
        let uptime = words
            .next()
            .and_then(|seconds| Duration::try_from_secs_f64(seconds.parse().ok()?).ok())
            .unwrap_or_default();
        let show = [&["systemctl", "show", PROPERTIES, ETCD, API_SERVER][..], &RUNTIME_UNITS, &KUBELET_UNITS]
            .concat();
        let listing = self.read_stdout(&target, &show).await?;
        let units: Vec<UnitReading> =
            listing.split("\n\n").filter_map(|block| parse_unit(block, uptime)).collect();

        let mut reading = StartupReading {
            boot_id,
            uptime,
            kubelet: in_use(&units, &KUBELET_UNITS),
            ..StartupReading::default()
        };
        let kubelet = reading.kubelet.as_ref().map_or("", |unit| &unit.name);
        // Other distributions run these components inside their own unit.
        if kubelet == "kubelet" {
            reading.runtime = in_use(&units, &RUNTIME_UNITS);
        }
        if matches!(kubelet, "kubelet" | "rke2-server") {
            if reports.has_member {
                reading.etcd = Some(self.read_server(&target, node, ETCD, &units, uptime).await?);
            }
            if node.is_control_plane() {
                reading.api_server = Some(self.read_server(&target, node, API_SERVER, &units, uptime).await?);
            }
        }
        // Read last, so that components that a shutdown has stopped meanwhile do not count as broken.
        if self.run_on(&target, &["systemctl", "is-system-running"]).await?.completed_stdout()?.trim()
            == "stopping"
        {
            return Err(Error::unreachable("inspect", target.label(), "it is shutting down"));
        }
        Ok(reading)
    }

    async fn read_server(
        &self,
        target: &HostTarget,
        node: &NodeRow,
        name: &str,
        units: &[UnitReading],
        uptime: Duration,
    ) -> Result<ServerReading> {
        if let Some(unit) = in_use(units, &[name]).filter(|unit| unit.is_enabled || unit.active_for.is_some())
        {
            return Ok(ServerReading::Unit(unit));
        }
        let log = HostLog::of_static_pod(name, node);
        let is_running = match self.run_on(target, &["pgrep", "-x", name]).await?.status {
            Some(0) => return Ok(ServerReading::StaticPod { log, is_running: Some(true), attempts: None }),
            // With `hidepid`, the SSH user sees no process of root.
            Some(1) if self.run_on(target, &["test", "-d", "/proc/1"]).await?.status == Some(0) => {
                Some(false)
            }
            _ => None,
        };
        let clock = self.read_stdout(target, &["date", "+%s"]).await?.parse::<f64>().ok();
        let files = self.list_log_files(target, &log).await.ok();
        let attempts = files.zip(clock).map(|(files, clock)| {
            files.iter().filter(|file| file.modified > clock - uptime.as_secs_f64()).count()
        });
        Ok(ServerReading::StaticPod { log, is_running, attempts })
    }
}

/// Returns the one of `names` that the node most likely uses. A host can have several runtimes installed.
fn in_use(units: &[UnitReading], names: &[&str]) -> Option<UnitReading> {
    let candidates = units.iter().filter(|unit| names.contains(&unit.name.as_str()));
    candidates.min_by_key(|unit| (unit.active_for.is_none(), !unit.has_failed, !unit.is_enabled)).cloned()
}

/// Parses the properties of one unit. Returns `None` if it is not installed.
fn parse_unit(block: &str, uptime: Duration) -> Option<UnitReading> {
    let value = |key: &str| {
        block.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix('=')).unwrap_or_default()
    };
    if value("LoadState") == "not-found" {
        return None;
    }
    let entered = Duration::from_micros(value("ActiveEnterTimestampMonotonic").parse().unwrap_or(0));
    Some(UnitReading {
        name: value("Id").strip_suffix(".service")?.to_owned(),
        active_for: matches!(value("ActiveState"), "active" | "reloading")
            .then(|| uptime.saturating_sub(entered)),
        has_failed: value("ActiveState") == "failed" || value("SubState").starts_with("auto-restart"),
        is_queued: value("ActiveState") == "activating" || !matches!(value("Job"), "" | "0"),
        is_enabled: value("UnitFileState").starts_with("enabled"),
        is_masked: value("LoadState") == "masked",
        restarts: value("NRestarts").parse().unwrap_or(0),
    })
}
