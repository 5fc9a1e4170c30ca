//! Whether a cluster can add a node. Which pods such a node would accept is not published.

use super::{Autoscaling, Denial, NodeAutoscaler, NodeGroup, NodePool, ScaleUp};
use crate::base::text::abbreviate;
use crate::cluster::node::NodeRow;
use crate::cluster::scheduling::ResourceAmounts;
use crate::cluster::state::ClusterState;

const MAX_NAMED_POOLS: usize = 3;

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
    /// Returns `None` unless the cluster shows headroom. Events and the labels of nodes do not.
    pub fn of(cluster: &ClusterState) -> Option<Self> {
        Self::according_to(cluster.autoscaling.as_ref()?, cluster)
    }

    /// Like [`Self::of`], for a reading that `cluster` does not hold yet.
    pub fn according_to(reading: &Autoscaling, cluster: &ClusterState) -> Option<Self> {
        let has_nodes =
            |autoscaler: NodeAutoscaler| cluster.nodes.values().any(|it| autoscaler.has_created(it));
        let can_grow = |it: &NodeAutoscaler| reading.has_headroom(*it);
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

    /// Returns why no autoscaler is expected to add a node, if one is visible or could not be read.
    pub fn explain_no_growth(&self) -> Option<Denial> {
        let reading = self.autoscaling.as_ref()?;
        let denial = |autoscaler, reason: String, advice: &str| Denial {
            reason,
            advice: advice.to_owned(),
            command: reading.status_command(autoscaler),
        };

        if let Some(backoff) = reading.describe_backoff() {
            let advice = "fix the cause of the failed scale-up, or add a node";
            return Some(denial(NodeAutoscaler::ClusterAutoscaler, backoff, advice));
        }
        if let Some(full) = NodeAutoscaler::ALL.into_iter().find(|it| !reading.full_pools(*it).is_empty()) {
            let names = reading.full_pools(full);
            let verb = if names.len() == 1 { "is at its" } else { "are at their" };
            let reason =
                format!("{} {} {verb} maximum", full.pool_noun(), abbreviate(&names, MAX_NAMED_POOLS));
            return Some(denial(full, reason, &reading.advise_on_maximum(full)));
        }
        if reading.status.is_some() && reading.fresh_status().is_none() {
            let reason = "Cluster Autoscaler has stopped reporting".to_owned();
            return Some(denial(
                NodeAutoscaler::ClusterAutoscaler,
                reason,
                "repair the autoscaler, or add a node",
            ));
        }
        if reading.unread.is_empty() || Growth::of(self).is_some() {
            return None;
        }
        Some(Denial {
            reason: "the limits of an autoscaler could not be read".to_owned(),
            advice: "add a node, or make the autoscaler's limits readable".to_owned(),
            command: crate::cmd!("kubectl get nodes"),
        })
    }

    /// Returns the sentences on the autoscalers' limits that could not be read.
    pub fn unread_limits(&self) -> &[String] {
        self.autoscaling.as_ref().map_or(&[], |reading| &reading.unread)
    }
}

impl NodePool {
    fn can_grow(&self) -> bool {
        self.grows_on_demand && !self.is_at_limit
    }
}

impl Autoscaling {
    /// Returns whether the autoscaler's limits were read, and let it add a node.
    fn has_headroom(&self, autoscaler: NodeAutoscaler) -> bool {
        let can_grow = |group: &NodeGroup| match group.scale_up {
            ScaleUp::Idle => !group.is_unhealthy && group.headroom.is_some_and(|nodes| nodes > 0),
            ScaleUp::InProgress(_) => true,
            ScaleUp::Backoff(_) => false,
        };
        match autoscaler {
            NodeAutoscaler::ClusterAutoscaler => self
                .fresh_status()
                .is_some_and(|status| !status.is_halted && status.groups.iter().any(can_grow)),
            NodeAutoscaler::Karpenter => self.pools.iter().flatten().any(NodePool::can_grow),
        }
    }

    /// Describes a node group that is not tried for now.
    pub(super) fn describe_backoff(&self) -> Option<String> {
        self.groups().iter().find_map(|group| {
            let ScaleUp::Backoff(message) = &group.scale_up else { return None };
            let text = format!("node group {} is in backoff. {message}", group.name);
            Some(text.trim_end_matches([' ', '.']).to_owned())
        })
    }
}
