//! Other tools and components that act on the cluster, as seen through their API objects.

use super::pod::PodRow;
use super::workload::daemon_set::DaemonPlacement;
use crate::base::ids::NodeName;
use crate::base::time::Stamp;
use serde::{Deserialize, Serialize};

/// An operation that another node maintenance tool has in progress.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Actor {
    /// The name of the tool, such as `kured` or `system-upgrade-controller`.
    pub tool: String,
    pub kind: String,
    /// The namespace of the object. Empty if it is cluster-scoped.
    pub namespace: String,
    pub name: String,
    pub node: Option<NodeName>,
    /// A description of the operation.
    pub what: String,
    pub since: Option<Stamp>,
    /// A command that clears the tool's lock, if one is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub clear: Option<String>,
}

/// The fields of a DaemonSet that checks need.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DaemonRow {
    pub namespace: String,
    pub name: String,
    /// Whether its pods use the node's network (`hostNetwork`).
    pub host_network: bool,
    pub priority_class: String,
    /// The value of the `k8s-app` or `app` label of its pods.
    pub app: String,
    /// The number of nodes that should run a pod (`status.desiredNumberScheduled`).
    pub desired: Option<usize>,
    #[serde(default)]
    pub placement: DaemonPlacement,
}

impl DaemonRow {
    /// Returns `true` if this DaemonSet controls `pod`.
    pub fn owns(&self, pod: &PodRow) -> bool {
        pod.is_daemon()
            && pod.key.namespace == self.namespace
            && pod.owner.as_ref().is_some_and(|owner| owner.name == self.name)
    }
}

/// The leader election state of a component, read from its Lease.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Leader {
    /// The name of the Lease, such as `kube-scheduler`.
    pub component: String,
    pub namespace: String,
    /// The Lease's `holderIdentity`. Empty if there is no leader.
    pub holder: String,
    pub renewed: Option<Stamp>,
    /// The time after which another candidate may take over (`leaseDurationSeconds`).
    pub lasts: std::time::Duration,
}
