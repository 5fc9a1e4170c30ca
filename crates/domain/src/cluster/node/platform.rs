//! Recognizes nodes whose hosts pitstop cannot run commands on, and providers that repair nodes
//! automatically.

use super::NodeRow;
use std::time::Duration;

const EKS_COMPUTE_TYPE: &str = "eks.amazonaws.com/compute-type";
const GKE_POOL: &str = "cloud.google.com/gke-nodepool";

/// A kind of node that offers neither SSH nor a host pod with a shell and systemd.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Platform {
    Talos,
    Bottlerocket,
    Windows,
    /// GKE Autopilot, or an Autopilot node in a Standard cluster.
    Autopilot,
    /// EKS Auto Mode.
    EksAuto,
    Fargate,
    /// A node that a virtual kubelet registers.
    Virtual,
}

impl Platform {
    /// Recognizes an operating system by `status.nodeInfo.osImage`.
    pub fn from_os_image(os_image: &str) -> Option<Self> {
        [Self::Talos, Self::Bottlerocket, Self::Windows]
            .into_iter()
            .find(|os| os_image.starts_with(os.name()))
    }

    /// Returns `false` if the Node object does not stand for a machine that could be serviced.
    pub fn has_machine(self) -> bool {
        !matches!(self, Self::Fargate | Self::Virtual)
    }

    /// Returns `true` if the provider updates the machine by replacing it.
    pub fn is_provider_managed(self) -> bool {
        matches!(self, Self::Autopilot | Self::EksAuto)
    }

    /// Returns the name that precedes "node", as in `a Talos node`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Talos => "Talos",
            Self::Bottlerocket => "Bottlerocket",
            Self::Windows => "Windows",
            Self::Autopilot => "GKE Autopilot",
            Self::EksAuto => "EKS Auto Mode",
            Self::Fargate => "Fargate",
            Self::Virtual => "virtual",
        }
    }

    /// States why pitstop cannot service such nodes itself.
    pub fn limit(self) -> String {
        let limit = match self {
            Self::Talos | Self::Bottlerocket => "have no shell for SSH or a host pod",
            Self::Windows => "have no systemd",
            Self::Autopilot | Self::EksAuto => "are replaced by their provider",
            Self::Fargate | Self::Virtual => "have no machine",
        };
        format!("{} nodes {limit}", self.name())
    }

    /// Says how such a node is rebooted or replaced instead. `node` is its name or a placeholder.
    pub fn alternative(self, node: &str) -> String {
        let drain = crate::cmd!("pitstop drain {}", node);
        let command = "set executor = \"command\" and command in [cluster.CONTEXT.reboot]";
        match self {
            Self::Talos => format!("to reboot with talosctl reboot, {command} (docs/guides/talos.md)"),
            Self::Bottlerocket => {
                format!("to reboot with apiclient reboot or your cloud's CLI, {command}")
            }
            Self::Windows => format!(
                "run {drain}, reboot the node manually, then run {}; or {command}",
                crate::cmd!("pitstop uncordon {}", node)
            ),
            Self::Fargate => format!("to reschedule a pod on a new Fargate node, run {drain}"),
            Self::Autopilot | Self::EksAuto | Self::Virtual => {
                format!("to evict the pods from a node, run {drain}")
            }
        }
    }
}

/// A provider's automatic repair of nodes that stay NotReady.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct AutoRepair {
    /// The shortest time without `Ready` after which the provider acts.
    pub after: Duration,
    /// What the provider does, and when.
    pub description: &'static str,
}

/// The label, its required value if any, the minutes until the repair and its description. The first match
/// applies.
const AUTO_REPAIRS: [(&str, Option<&str>, u64, &str); 5] = [
    (GKE_POOL, None, 10, "GKE auto-repair (on by default) recreates a node that is NotReady for about 10m"),
    (
        "kubernetes.azure.com/agentpool",
        None,
        5,
        "AKS auto-repair reboots, reimages or redeploys a node that is NotReady for 5m to 10m",
    ),
    (EKS_COMPUTE_TYPE, Some("auto"), 30, "EKS Auto Mode replaces a node that is NotReady for 30m"),
    (
        "eks.amazonaws.com/nodegroup",
        None,
        30,
        "EKS node auto repair (if enabled) replaces a node that is NotReady for 30m",
    ),
    (
        "karpenter.sh/nodepool",
        None,
        30,
        "Karpenter's node repair (if enabled) deletes a node that is NotReady for about 30m",
    ),
];

impl NodeRow {
    /// Returns the node's platform, or `None` for an ordinary Linux host.
    pub fn platform(&self) -> Option<Platform> {
        let has = |key: &str, value: &str| self.labels.get(key) == Some(value);
        let is_gke = || self.labels.contains_key(GKE_POOL) || self.version.contains("-gke.");
        // Providers come first, because EKS Auto Mode runs Bottlerocket and a virtual node may claim any
        // system.
        Some(if has(EKS_COMPUTE_TYPE, "fargate") {
            Platform::Fargate
        } else if has("type", "virtual-kubelet")
            || has("liqo.io/type", "virtual-node")
            || self.taints.iter().any(|taint| taint.starts_with("virtual-kubelet.io/provider"))
        {
            Platform::Virtual
        } else if has(EKS_COMPUTE_TYPE, "auto") {
            Platform::EksAuto
        } else if has("cloud.google.com/autopilot-managed-node", "true")
            || self.name.as_str().starts_with("gk3-") && is_gke()
        {
            Platform::Autopilot
        } else if has("kubernetes.io/os", "windows") {
            Platform::Windows
        } else {
            Platform::from_os_image(&self.os_image)?
        })
    }

    /// Returns `false` for Fargate and virtual nodes.
    pub fn has_machine(&self) -> bool {
        self.platform().is_none_or(Platform::has_machine)
    }

    /// Returns the repair that the node's provider may have enabled. Its settings are not visible in the
    /// cluster.
    pub fn auto_repair(&self) -> Option<AutoRepair> {
        let (.., minutes, description) = AUTO_REPAIRS.into_iter().find(|(key, wanted, ..)| {
            self.labels.get(key).is_some_and(|value| wanted.is_none_or(|wanted| wanted == value))
        })?;
        Some(AutoRepair { after: Duration::from_mins(minutes), description })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::node::sample;

    fn labeled(key: &str, value: &str) -> NodeRow {
        NodeRow { labels: [(key, value)].into(), ..sample() }
    }

    #[test]
    fn recognizes_platforms() {
        let running = |os: &str, row: NodeRow| NodeRow { os_image: os.to_owned(), ..row };
        let named = |name: &str, row: NodeRow| NodeRow { name: name.into(), ..row };
        let taints = vec!["virtual-kubelet.io/provider=azure:NoSchedule".to_owned()];
        let cases = [
            (running("Talos (v1.12.6)", sample()), Some(Platform::Talos)),
            (running("Bottlerocket OS 1.42.0 (aws-k8s-1.33)", sample()), Some(Platform::Bottlerocket)),
            (running("Bottlerocket (EKS Auto)", labeled(EKS_COMPUTE_TYPE, "auto")), Some(Platform::EksAuto)),
            (labeled(EKS_COMPUTE_TYPE, "fargate"), Some(Platform::Fargate)),
            (labeled(EKS_COMPUTE_TYPE, "hybrid"), None),
            (labeled("type", "virtual-kubelet"), Some(Platform::Virtual)),
            (NodeRow { taints, ..labeled("kubernetes.io/os", "windows") }, Some(Platform::Virtual)),
            (labeled("kubernetes.io/os", "windows"), Some(Platform::Windows)),
            (named("gk3-prod-pool-2-1a2b", labeled(GKE_POOL, "pool-2")), Some(Platform::Autopilot)),
            (named("gke-prod-pool-2-1a2b", labeled(GKE_POOL, "pool-2")), None),
            (named("gk3-rack-1", sample()), None),
            (running("Container-Optimized OS from Google", sample()), None),
        ];

        for (row, platform) in cases {
            assert_eq!(row.platform(), platform, "{row:?}");
        }
    }
}
