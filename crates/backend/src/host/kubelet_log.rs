//! Reads the tail of a host's kubelet log, to diagnose a node that does not become Ready.

use super::Hosts;
use crate::Result;
use pitstop_domain::NodeRow;
use pitstop_domain::secret::redact;
use pitstop_domain::text::sanitize;

/// The systemd units that run the kubelet under kubeadm and most other distributions, k3s, RKE2, k0s, MicroK8s, and
/// Canonical Kubernetes and its charms. journalctl(1) ignores units that do not exist.
const KUBELET_UNITS: [&str; 10] = [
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
/// The command that prints the last journal lines of the current boot.
const JOURNAL_COMMAND: [&str; 7] = ["journalctl", "--no-pager", "-b", "-o", "cat", "-n", "5"];
/// The command used on RKE2, which writes the kubelet log to a separate file.
const RKE2_LOG_COMMAND: [&str; 4] = ["tail", "-n", "5", "/var/lib/rancher/rke2/agent/logs/kubelet.log"];
const MAX_LINE_CHARS: usize = 300;

impl Hosts {
    /// Returns the last lines of the kubelet log, with secrets redacted.
    ///
    /// Reads the log as root, and falls back to the SSH user if that fails.
    pub async fn kubelet_log(&self, node: &NodeRow) -> Result<Vec<String>> {
        let target = self.target(node);
        let journal = [&JOURNAL_COMMAND[..], &KUBELET_UNITS.map(|unit| ["-u", unit]).concat()].concat();
        let argv: &[&str] = if node.version.contains("+rke2") { &RKE2_LOG_COMMAND } else { &journal };
        let root_argv = self.as_root(&target, argv).await?;
        let mut output = self.run_on(&target, &root_argv).await?;
        if output.status != Some(0) && root_argv.len() > argv.len() {
            output = self.run_on(&target, argv).await?;
        }
        if output.status != Some(0) {
            return Err(output.to_error(argv, &target));
        }
        let short = |line: &str| sanitize(&redact(line).chars().take(MAX_LINE_CHARS).collect::<String>());
        Ok(output.stdout.lines().map(short).filter(|line| !line.trim().is_empty()).collect())
    }
}
