//! What Cluster Autoscaler and Karpenter publish, and what follows from it.
//!
//! `prospect` decides whether a node is coming for an unschedulable pod, and `wait` how long a run waits for
//! it. `growth` tells a forecast whether to count on one, `removal` which nodes may vanish, and `churn` which are
//! coming or going.
//! Nothing here models node groups or instance types.

mod churn;
mod growth;
mod prospect;
mod removal;
#[cfg(test)]
mod tests;
mod wait;

pub use churn::NODE_START_TIME;
pub(crate) use churn::is_removal_taint;
pub use growth::Growth;
pub use prospect::{Denial, NodeProspect, Prospects};
pub use wait::{NodeWait, NodeWaitState};

use super::node::NodeRow;
use super::node::platform::Platform;
use super::pod::PodRow;
use crate::base::ids::Text;
use crate::base::time::Stamp;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// How long a requested node is awaited. Both autoscalers give up after this time.
pub const NODE_TIMEOUT: Duration = Duration::from_mins(15);
/// How long an autoscaler may take to decide about a pod, or to try again after a failure.
const DECISION_TIME: Duration = Duration::from_mins(1);
/// Cluster Autoscaler rewrites its status in each scan, by default every 10s.
const MAX_STATUS_AGE: Duration = Duration::from_mins(2);
const KARPENTER_LABEL: &str = "karpenter.sh/nodepool";

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NodeAutoscaler {
    /// GKE Autopilot uses it too.
    ClusterAutoscaler,
    Karpenter,
}

impl NodeAutoscaler {
    pub const ALL: [Self; 2] = [Self::ClusterAutoscaler, Self::Karpenter];

    fn name(self) -> &'static str {
        match self {
            Self::ClusterAutoscaler => "Cluster Autoscaler",
            Self::Karpenter => "Karpenter",
        }
    }

    fn pool_noun(self) -> &'static str {
        match self {
            Self::ClusterAutoscaler => "node group",
            Self::Karpenter => "NodePool",
        }
    }

    /// Returns whether the node itself shows that this autoscaler has created it.
    pub fn has_created(self, node: &NodeRow) -> bool {
        match self {
            Self::ClusterAutoscaler => node.platform() == Some(Platform::Autopilot),
            Self::Karpenter => node.labels.contains_key(KARPENTER_LABEL),
        }
    }
}

impl_display!(NodeAutoscaler, |autoscaler| "{}", autoscaler.name());

/// Returns whether `pod` runs Cluster Autoscaler or Karpenter, going by the names that their charts and manifests use.
pub fn is_autoscaler(pod: &PodRow) -> bool {
    let labels = ["app.kubernetes.io/name", "app", "k8s-app"].map(|key| pod.labels.get(key));
    let mut names = labels.into_iter().chain([pod.workload()]).flatten();
    names.any(|name| name.ends_with("cluster-autoscaler") || name.ends_with("karpenter"))
}

/// One reading of the autoscalers. Whatever the role may not read is missing.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Autoscaling {
    /// The time of the reading by the API server's clock, against which all ages are measured.
    pub at: Stamp,
    pub status: Option<ScalerStatus>,
    /// Karpenter's NodePools.
    pub pools: Option<Vec<NodePool>>,
    /// The NodeClaims that are not initialized yet. Like Events, they are read only for unschedulable pods.
    pub claims: Option<Vec<NodeClaim>>,
    pub events: BTreeMap<NodeAutoscaler, ScalingEvents>,
    /// Whether NodeClaims and Events were left out, because no pod was known to be unschedulable.
    pub omits_decisions: bool,
    /// One sentence for each source of limits that may exist, and could not be read.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unread: Vec<String>,
}

/// The status ConfigMap of Cluster Autoscaler.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ScalerStatus {
    pub namespace: String,
    pub updated: Option<Stamp>,
    /// Whether so many nodes are down that it scales nothing.
    pub is_halted: bool,
    pub groups: Vec<NodeGroup>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeGroup {
    pub name: String,
    /// Its maximum size minus its target size, if both are stated.
    pub headroom: Option<u64>,
    pub is_unhealthy: bool,
    pub scale_up: ScaleUp,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ScaleUp {
    #[default]
    Idle,
    /// It began at this time, if that is stated.
    InProgress(Option<Stamp>),
    /// The last one failed, with this message if it is stated.
    Backoff(String),
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodePool {
    pub name: String,
    /// Whether it is Ready, and has no fixed number of nodes.
    pub grows_on_demand: bool,
    pub is_at_limit: bool,
    /// What its limits leave, if it has them. Memory is in bytes.
    pub free_cpu_milli: Option<u64>,
    pub free_memory: Option<u64>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeClaim {
    pub created: Stamp,
    /// Why its machine could not be launched.
    pub failure: Option<Statement>,
}

/// A message of an autoscaler. It is free text, and only quoted.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Statement {
    pub at: Stamp,
    pub text: String,
}

/// What an Event of an autoscaler reports.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ScalingEvent {
    /// A node was requested, for the first time at this time.
    Request(Stamp),
    Refusal,
    /// A request has failed.
    Failure,
    Other,
}

/// The latest Events of one autoscaler.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ScalingEvents {
    last_seen: Option<Stamp>,
    last_request: Option<Stamp>,
    /// The last failure that was not reported on a pod.
    failure: Option<Statement>,
    /// By the UID of their pod.
    pods: BTreeMap<Text, PodEvents>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct PodEvents {
    first_request: Option<Stamp>,
    last_request: Option<Stamp>,
    refusal: Option<Statement>,
    failure: Option<Statement>,
}

impl ScalingEvents {
    /// Adds an Event, in any order. `pod` is the UID of its pod, if it concerns one.
    pub fn add(&mut self, event: ScalingEvent, pod: Option<Text>, statement: Statement) {
        let at = Some(statement.at);
        self.last_seen = self.last_seen.max(at);

        let keep_newest = |known: &mut Option<Statement>| *known = known.take().max(Some(statement));
        match (event, pod) {
            (ScalingEvent::Request(first), Some(pod)) => {
                let own = self.pods.entry(pod).or_default();
                own.first_request = Some(own.first_request.map_or(first, |known| known.min(first)));
                own.last_request = own.last_request.max(at);
                self.last_request = self.last_request.max(at);
            }
            (ScalingEvent::Refusal, Some(pod)) => keep_newest(&mut self.pods.entry(pod).or_default().refusal),
            (ScalingEvent::Failure, Some(pod)) => keep_newest(&mut self.pods.entry(pod).or_default().failure),
            (ScalingEvent::Failure, None) => keep_newest(&mut self.failure),
            (ScalingEvent::Request(_) | ScalingEvent::Refusal, None) | (ScalingEvent::Other, _) => {}
        }
    }
}

impl ScalerStatus {
    pub fn is_fresh_at(&self, now: Stamp) -> bool {
        self.updated.is_some_and(|updated| now.since(updated) <= MAX_STATUS_AGE)
    }
}

impl Autoscaling {
    /// Returns the status, unless it is stale. A Cluster Autoscaler that has crashed leaves its last one.
    fn fresh_status(&self) -> Option<&ScalerStatus> {
        self.status.as_ref().filter(|status| status.is_fresh_at(self.at))
    }

    fn groups(&self) -> &[NodeGroup] {
        self.fresh_status().map_or(&[], |status| &status.groups)
    }

    /// Returns the names of the node groups or NodePools that are at their maximum.
    fn full_pools(&self, autoscaler: NodeAutoscaler) -> Vec<&str> {
        match autoscaler {
            NodeAutoscaler::ClusterAutoscaler => {
                let full = self.groups().iter().filter(|group| group.headroom == Some(0));
                // On GKE, the name is a URL.
                full.filter_map(|group| group.name.rsplit('/').next()).collect()
            }
            NodeAutoscaler::Karpenter => {
                let full = self.pools.iter().flatten().filter(|pool| pool.is_at_limit);
                full.map(|pool| pool.name.as_str()).collect()
            }
        }
    }

    /// Returns whether the autoscaler has node groups or NodePools, and all of them are at their maximum.
    fn is_full(&self, autoscaler: NodeAutoscaler) -> bool {
        let at_maximum: Vec<bool> = match autoscaler {
            NodeAutoscaler::ClusterAutoscaler => {
                self.groups().iter().map(|group| group.headroom == Some(0)).collect()
            }
            NodeAutoscaler::Karpenter => {
                let growing = self.pools.iter().flatten().filter(|pool| pool.grows_on_demand);
                growing.map(|pool| pool.is_at_limit).collect()
            }
        };
        !at_maximum.is_empty() && !at_maximum.contains(&false)
    }

    /// Returns the command that shows the autoscaler's limits and activity.
    fn status_command(&self, autoscaler: NodeAutoscaler) -> String {
        match (autoscaler, &self.status) {
            (NodeAutoscaler::Karpenter, _) => crate::cmd!("kubectl describe nodepools,nodeclaims"),
            (NodeAutoscaler::ClusterAutoscaler, Some(status)) => {
                crate::cmd!("kubectl -n {} describe configmap cluster-autoscaler-status", status.namespace)
            }
            (NodeAutoscaler::ClusterAutoscaler, None) => {
                crate::cmd!("kubectl get events -A --field-selector source=cluster-autoscaler")
            }
        }
    }
}
