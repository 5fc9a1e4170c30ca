//! Reads which of a node's components run on its host. Only their logs need root.

use super::next_boot::{ETCD_UNITS, RUNTIME_UNITS};
use crate::clock::now;
use crate::host::{HostTarget, Hosts};
use crate::{Error, Result};
use pitstop_domain::base::answer::Answer;
use pitstop_domain::health::startup::{
    HostLog, NodeReports, ServerReading, StartupChain, StartupReading, Symptom, UnitReading,
};
use pitstop_domain::{FailureKind, NodeRow};
use std::time::Duration;

/// The systemd units that run the kubelet under kubeadm and most other distributions, k3s, RKE2, k0s,
/// MicroK8s, and Canonical Kubernetes and its charms.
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
const DOCKER: &str = "docker";
const API_SERVER: &str = "kube-apiserver";
const PROPERTIES: &str = "--property=Id,LoadState,ActiveState,SubState,UnitFileState,Job,NRestarts,ActiveEnterTimestampMonotonic,\
    StateChangeTimestampMonotonic";
/// The exit code of curl for a timeout.
const CURL_TIMEOUT: u32 = 28;

impl Hosts {
    /// Finds the first component that keeps a node from being healthy, and the errors in its log.
    pub async fn trace_startup(&self, reports: &NodeReports) -> StartupChain {
        let node = &reports.node;
        let before = self.facts_before_boot(&node.name);
        let reading = match Box::pin(self.read_startup(reports)).await {
            Ok(reading) => reading,
            Err(error) => {
                let edits = Vec::from_iter(before.and_then(|facts| facts.describe_before_reboot()));
                return StartupChain { edits, ..StartupChain::unreachable(error.into(), now()) };
            }
        };
        let mut chain = StartupChain::new(&reading, reports, now());
        chain.unreadable = Box::pin(self.quote_logs(node, &reading, &mut chain)).await.err().map(Into::into);

        // A node can be Ready and still be broken by its boot, as by a firewall.
        if (chain.broken().is_some() || reports.is_overdue)
            && let Some(comparison) = self.recent_comparison(node).await
        {
            if let Some(before) = before.filter(|before| before.boot_id != reading.boot_id) {
                chain.changes = comparison.facts.changes_since(&before);
                chain.edits.extend(before.describe_before_reboot());
            }
            chain.set_faults(&comparison);
        }
        chain
    }

    async fn quote_logs(
        &self,
        node: &NodeRow,
        reading: &StartupReading,
        chain: &mut StartupChain,
    ) -> Result<()> {
        let Some((log, symptom)) = chain.broken().and_then(|link| link.log.clone().zip(link.symptom)) else {
            return Ok(());
        };
        let own = match self.read_log(node, &log).await {
            Err(error) if error.kind == FailureKind::NotFound => None,
            own => Some(own?),
        };

        let is_absent_pod = matches!(log, HostLog::Container { .. })
            && matches!(symptom, Symptom::Exits | Symptom::NotStarted);
        if let Some(source) = reading.kubelet_log().filter(|_| is_absent_pod) {
            let kubelet = self.read_log(node, &source).await?;
            chain.quote(own.as_ref(), Some((source, &kubelet)));
        } else {
            chain.quote(own.as_ref(), None);
        }
        Ok(())
    }

    /// Returns `None` if the server has another address or requires credentials, or if the host has no curl.
    async fn probe_own_api_server(&self, target: &HostTarget) -> Option<bool> {
        let argv = [
            "curl",
            "-ks",
            "-m",
            "3",
            "--noproxy",
            "*",
            "-o",
            "/dev/null",
            "-w",
            "%{http_code}",
            "https://127.0.0.1:6443/readyz",
        ];

        let output = self.run_on(target, &argv).await.ok()?;
        match output.stdout.as_str() {
            "200" => Some(true),
            "500" => Some(false),
            _ => (output.status == Some(CURL_TIMEOUT)).then_some(false),
        }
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
        let show = [
            &["systemctl", "show", PROPERTIES, API_SERVER, DOCKER][..],
            &ETCD_UNITS,
            &RUNTIME_UNITS,
            &KUBELET_UNITS,
        ]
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
            // Docker's own containerd keeps running if the adapter fails.
            let adapter = in_use(&units, &["cri-docker", "cri-dockerd"]).filter(|unit| unit.is_enabled);
            let has_docker = in_use(&units, &[DOCKER]).is_some_and(|unit| unit.active_for.is_some());
            reading.runtime = adapter.filter(|_| has_docker).or_else(|| in_use(&units, &RUNTIME_UNITS));
        }

        if matches!(kubelet, "kubelet" | "rke2-server") {
            if reports.has_member {
                reading.etcd = Some(self.read_server(&target, node, ETCD, &units, uptime).await?);
            }
            if node.is_control_plane() {
                reading.api_server = Some(self.read_server(&target, node, API_SERVER, &units, uptime).await?);
                reading.is_api_server_ready = self.probe_own_api_server(&target).await.into();
            }
            for name in &reports.ailing_controllers {
                reading
                    .controllers
                    .push((name, self.read_server(&target, node, name, &units, uptime).await?));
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
        let names = if name == ETCD { &ETCD_UNITS[..] } else { &[name] };
        if let Some(unit) = in_use(units, names).filter(|unit| unit.is_enabled || unit.active_for.is_some()) {
            return Ok(ServerReading::Unit(unit));
        }

        let log = HostLog::of_static_pod(name, node);
        // The kernel keeps 15 bytes of a process's name.
        let is_running =
            match self.run_on(target, &["pgrep", "-x", name.get(..15).unwrap_or(name)]).await?.status {
                Some(0) => {
                    return Ok(ServerReading::StaticPod { log, is_running: Answer::Yes, attempts: None });
                }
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
        Ok(ServerReading::StaticPod { log, is_running: is_running.into(), attempts })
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
        changed_ago: uptime.saturating_sub(Duration::from_micros(
            value("StateChangeTimestampMonotonic").parse().unwrap_or(0),
        )),
        is_enabled: value("UnitFileState").starts_with("enabled"),
        is_masked: value("LoadState") == "masked",
        restarts: value("NRestarts").parse().unwrap_or(0),
    })
}
