//! Whether a cluster can add a node. Which pods such a node would accept is not published.

use super::{Autoscaling, NodeAutoscaler, NodeGroup, NodePool, ScaleUp};
use crate::cluster::node::NodeRow;
use crate::cluster::scheduling::ResourceAmounts;
use crate::cluster::state::ClusterState;

/// The autoscalers of a cluster that have headroom. There is at least one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Growth {
    autoscalers: Vec<NodeAutoscaler>,
    /// Whether only Karpenter can grow, and some nodes show what it creates.
    is_like_karpenter_nodes: bool,
    /// Whether another node group or NodePool is at its maximum.
    pub(crate) is_partly_full: bool,
    /// The NodePools, if they are known and only they can grow.
    pools: Option<Vec<NodePool>>,
}

impl Growth {
    /// Returns `None` unless the cluster shows headroom. Events alone do not.
    pub fn of(cluster: &ClusterState) -> Option<Self> {
        Self::according_to(cluster.autoscaling.as_ref()?, cluster)
    }

    /// Like [`Self::of`], for a reading that `cluster` does not hold yet.
    pub fn according_to(reading: &Autoscaling, cluster: &ClusterState) -> Option<Self> {
        let has_nodes =
            |autoscaler: NodeAutoscaler| cluster.nodes.values().any(|it| autoscaler.has_created(it));
        let can_grow = |it: &NodeAutoscaler| reading.has_headroom(*it).unwrap_or_else(|| has_nodes(*it));
        let autoscalers: Vec<_> = NodeAutoscaler::ALL.into_iter().filter(can_grow).collect();

        let is_like_karpenter_nodes =
            autoscalers == [NodeAutoscaler::Karpenter] && has_nodes(NodeAutoscaler::Karpenter);
        // Autopilot creates node groups as it needs them, so those that exist are no limit.
        if autoscalers.is_empty() && has_nodes(NodeAutoscaler::ClusterAutoscaler) {
            return Some(Self {
                autoscalers: vec![NodeAutoscaler::ClusterAutoscaler],
                is_like_karpenter_nodes,
                is_partly_full: false,
                pools: None,
            });
        }
        if autoscalers.is_empty() {
            return None;
        }

        let is_partly_full = NodeAutoscaler::ALL.into_iter().any(|it| !reading.full_pools(it).is_empty());
        let mut pools = None;
        if autoscalers == [NodeAutoscaler::Karpenter] {
            pools.clone_from(&reading.pools);
        }
        Some(Self { autoscalers, is_like_karpenter_nodes, is_partly_full, pools })
    }

    /// Returns whether the published limits leave enough for a node that is as large as `requests`.
    pub(crate) fn admits(&self, requests: &ResourceAmounts) -> bool {
        let is_enough = |pool: &NodePool| {
            pool.can_grow()
                && pool.free_cpu_milli.is_none_or(|free| free >= requests.cpu_milli)
                && pool.free_memory.is_none_or(|free| free >= requests.memory)
        };
        self.pools.as_ref().is_none_or(|pools| pools.iter().any(is_enough))
    }

    /// Returns whether a new node is assumed to be able to have the labels and taints of `node`.
    pub(crate) fn may_copy(&self, node: &NodeRow) -> bool {
        !node.is_control_plane()
            && (!self.is_like_karpenter_nodes || NodeAutoscaler::Karpenter.has_created(node))
    }
}

impl_display!(Growth, |growth| "{}", crate::base::text::join(&growth.autoscalers, " or "));

impl ClusterState {
    /// Returns what lets the cluster grow again, and a command, if an autoscaler is at its maximum.
    pub(crate) fn advise_on_growth(&self) -> Option<(String, String)> {
        let reading = self.autoscaling.as_ref()?;
        let full = NodeAutoscaler::ALL.into_iter().find(|it| reading.is_full(*it))?;
        Some((reading.advise_on_maximum(full), reading.status_command(full)))
    }
}

impl NodePool {
    fn can_grow(&self) -> bool {
        self.grows_on_demand && !self.is_at_limit
    }
}

impl Autoscaling {
    /// Returns `None` if the autoscaler's limits are not published, or may not be read.
    fn has_headroom(&self, autoscaler: NodeAutoscaler) -> Option<bool> {
        let can_grow = |group: &NodeGroup| match group.scale_up {
            ScaleUp::Idle => !group.is_unhealthy && group.headroom.is_some_and(|nodes| nodes > 0),
            ScaleUp::InProgress(_) => true,
            ScaleUp::Backoff(_) => false,
        };
        Some(match autoscaler {
            NodeAutoscaler::ClusterAutoscaler => {
                let status = self.fresh_status()?;
                !status.is_halted && status.groups.iter().any(can_grow)
            }
            NodeAutoscaler::Karpenter => self.pools.as_ref()?.iter().any(NodePool::can_grow),
        })
    }
}
