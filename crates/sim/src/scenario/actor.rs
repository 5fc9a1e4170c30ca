//! Scenario configuration for actors: the other tools and people that maintain nodes in a simulated cluster.

use serde::Deserialize;

use super::event::Action;
use super::node::NodeSpec;
use super::settings::Span;
use crate::world::name_hash;

/// A tool or person that updates nodes independently of pitstop. A tool behaves as it does with its default
/// settings.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ActorSpec {
    pub kind: ActorKind,
    /// When the actor starts, relative to the start of the simulation.
    #[serde(default = "seconds::<10>")]
    pub at: Span,
    /// The nodes to update, in order. If empty, all nodes are updated in the tool's own order.
    #[serde(default)]
    pub nodes: Vec<String>,
    /// The kubelet version after the update, if it changes.
    pub version: Option<String>,
    /// The kernel release after the update, if it changes.
    pub kernel: Option<String>,
    /// The operating system's name after the update, if it changes.
    pub os: Option<String>,
    /// The delay between two nodes. Defaults to the tool's own setting.
    pub interval: Option<Span>,
    /// The delay between two steps of a manual update.
    #[serde(default = "seconds::<15>")]
    pub pause: Span,
    /// The time from terminating a machine until its replacement is powered on.
    #[serde(default = "seconds::<40>")]
    pub launch: Span,
    /// How long a drain may take before the actor gives up. Unlimited by default.
    pub drain_timeout: Option<Span>,
    /// How long the actor waits for a node to become healthy before it gives up. Unlimited by default.
    pub patience: Option<Span>,
    /// The operation that a manual update performs on each node.
    #[serde(default)]
    pub work: Work,
    /// Whether a kubelet reports NotReady before its reboot, as with graceful node shutdown.
    #[serde(default)]
    pub graceful_shutdown: bool,
    /// The intervention to make when evictions stay blocked.
    pub relief: Option<Relief>,
}

/// A tool that maintains nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ActorKind {
    /// `kops rolling-update cluster`, which replaces each machine, starting with the control plane.
    Kops,
    /// Cluster API, which adds the new machine before it removes the old one.
    ClusterApi,
    /// kured, which reboots one node at a time while holding a lock on its DaemonSet.
    Kured,
    /// A person who updates nodes manually.
    Hand,
}

impl ActorKind {
    /// Returns `true` if the tool replaces nodes with new ones that have different names.
    pub fn replaces_machines(self) -> bool {
        matches!(self, ActorKind::Kops | ActorKind::ClusterApi)
    }
}

/// The operation that a manual update performs on a drained node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Work {
    #[default]
    Reboot,
    /// Upgrades the kubelet, and a control-plane node's static pods, without a reboot.
    Upgrade,
}

/// An intervention that unblocks a drain.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Relief {
    /// How long a node's evictions must be blocked before `action` runs.
    pub after: Span,
    pub action: Action,
}

impl ActorSpec {
    /// Returns the names of the nodes that the actor updates, in order.
    pub fn target_nodes(&self, nodes: &[NodeSpec]) -> Vec<String> {
        if !self.nodes.is_empty() {
            return self.nodes.clone();
        }
        let mut names: Vec<String> =
            nodes.iter().filter(|node| !node.is_spare()).map(|node| node.name.clone()).collect();
        if self.kind == ActorKind::Kured {
            // Each kured agent checks on its own schedule, so the order is arbitrary.
            names.sort_by_key(|name| crate::world::fingerprint(name));
        }
        names
    }

    /// Returns the spec of the machine that replaces `old`. It stays off until the actor launches it.
    pub fn replacement_for(&self, old: &NodeSpec) -> NodeSpec {
        let zone = old.labels.get(super::node::ZONE_LABEL);
        let zone = zone.map(|zone| format!("-{}", zone.trim_start_matches("zone-"))).unwrap_or_default();
        let role = if old.control_plane { "control-plane" } else { "nodes" };
        NodeSpec {
            name: format!("{role}{zone}-{}", name_hash(&format!("successor of {}", old.name), 4)),
            address: String::new(),
            annotations: std::collections::BTreeMap::new(),
            cordoned: false,
            off: true,
            version: self.version.clone().or_else(|| old.version.clone()),
            kernel: self.kernel.clone().or_else(|| old.kernel.clone()),
            os: self.os.clone().or_else(|| old.os.clone()),
            replaces: old.name.clone(),
            ..old.clone()
        }
    }
}

fn seconds<const N: u64>() -> Span {
    Span(std::time::Duration::from_secs(N))
}
