//! Which autoscaler may remove a node once it is empty.

use super::NodeAutoscaler;
use crate::base::ids::NodeName;
use crate::base::text::abbreviate;
use crate::cluster::feed::TableKind;
use crate::cluster::mark::NodeMark;
use crate::cluster::node::NodeRow;
use crate::cluster::node::annotation::AUTOSCALER_GUARDS;
use crate::cluster::pod::PodRow;
use crate::cluster::scheduling::{VolumeRow, needs_existing_node};
use crate::cluster::state::ClusterState;

const MAX_NAMED_NODES: usize = 3;

impl NodeAutoscaler {
    /// Returns the annotation with which a node is not removed.
    pub fn guard(self) -> &'static str {
        let [cluster_autoscaler, karpenter] = AUTOSCALER_GUARDS;
        match self {
            Self::ClusterAutoscaler => cluster_autoscaler,
            Self::Karpenter => karpenter,
        }
    }
}

/// Returns whether the node selector and the node affinity of `pod` allow `node`.
fn selects(pod: &PodRow, node: &NodeRow) -> bool {
    let terms = pod.rules.as_ref().and_then(|rules| rules.node_terms.as_ref());
    node.labels.contains_all(&pod.node_selector)
        && terms.is_none_or(|terms| terms.iter().any(|term| term.matches(node.name.as_str(), &node.labels)))
}

impl ClusterState {
    /// Returns whether the cluster shows that `autoscaler` runs, with or without headroom.
    fn is_scaled_by(&self, autoscaler: NodeAutoscaler) -> bool {
        let is_published = self.autoscaling.as_ref().is_some_and(|reading| match autoscaler {
            NodeAutoscaler::ClusterAutoscaler => reading.fresh_status().is_some(),
            NodeAutoscaler::Karpenter => reading.pools.as_ref().is_some_and(|pools| !pools.is_empty()),
        });
        is_published || self.nodes.values().any(|node| autoscaler.has_created(node))
    }

    /// Returns an autoscaler that can have removed a node.
    pub fn find_autoscaler(&self) -> Option<NodeAutoscaler> {
        NodeAutoscaler::ALL.into_iter().find(|it| self.is_scaled_by(*it))
    }

    /// Returns whether `node` has data that an autoscaler would destroy with the empty node. The volumes decide,
    /// because their pods may have left already.
    pub fn must_keep_from_autoscalers(&self, node: &NodeName) -> bool {
        let Some(row) = self.nodes.get(node).filter(|row| !row.is_control_plane()) else { return false };
        if self.find_autoscaler().is_none() {
            return false;
        }

        let residents = self.pods().on_node(node);
        let is_ephemeral = |(namespace, claim): &(String, String)| {
            residents.iter().any(|pod| pod.key.namespace == *namespace && pod.is_ephemeral(claim))
        };
        let is_claimed = |volume: &VolumeRow| volume.claim.as_ref().is_some_and(|claim| !is_ephemeral(claim));
        if self.volumes.values().any(|volume| volume.is_local_to(row) && is_claimed(volume)) {
            return true;
        }

        // A pod that was evicted from the node is Pending until that is back.
        let waiting = self.pods().unbound().iter().filter(|pod| selects(pod, row));
        residents.iter().chain(waiting).any(|pod| {
            let may_have_volume = !pod.claims.is_empty() && !self.was_listed(TableKind::Volumes);
            let is_pinned = !pod.is_daemon() && needs_existing_node(pod, std::iter::empty());
            may_have_volume || (is_pinned && !pod.host_volumes(self.volumes.values()).is_empty())
        })
    }

    fn remover_of(&self, node: &NodeRow) -> Option<NodeAutoscaler> {
        // Cluster Autoscaler does not publish which nodes are in its groups.
        let remover = if NodeAutoscaler::Karpenter.has_created(node) {
            NodeAutoscaler::Karpenter
        } else {
            Some(NodeAutoscaler::ClusterAutoscaler).filter(|it| self.is_scaled_by(*it))?
        };
        if node.is_control_plane() || node.kept_from.contains(&remover) || node.is_being_removed() {
            return None;
        }
        Some(remover)
    }

    /// Describes each schedulable node that pitstop's annotations still keep from its autoscaler.
    pub fn describe_leftover_guards(&self) -> Vec<String> {
        let mark = NodeMark::leftover_autoscaler_guard();
        let guarded = self.nodes.values().filter(|row| row.foreign_locks.contains(&mark));
        let describe = |row: &NodeRow| {
            let command = crate::cmd!("pitstop uncordon {}", row.name);
            format!(
                "{} is schedulable, but pitstop's annotations still exclude it from autoscalers; run {command}",
                row.name
            )
        };
        guarded.map(describe).collect()
    }

    /// Says which of the `drained` nodes an autoscaler may remove, and how to keep them.
    pub fn describe_removals(&self, drained: &[NodeName]) -> Vec<String> {
        let mut lines = Vec::new();
        // The annotation only keeps a node from being chosen.
        let rows = drained.iter().filter_map(|name| self.nodes.get(name));
        let chosen: Vec<&NodeName> = rows.filter(|row| row.is_being_removed()).map(|row| &row.name).collect();
        if !chosen.is_empty() {
            lines.push(format!("an autoscaler has begun to remove {}", abbreviate(chosen, MAX_NAMED_NODES)));
        }

        let (kept, drained): (Vec<_>, Vec<_>) =
            drained.iter().partition(|node| self.must_keep_from_autoscalers(node));
        if !kept.is_empty() {
            let names = abbreviate(kept, MAX_NAMED_NODES);
            lines.push(format!(
                "may not remove {names} until the uncordon, because of the local volumes there"
            ));
        }

        for autoscaler in NodeAutoscaler::ALL {
            let rows = drained.iter().filter_map(|name| self.nodes.get(*name));
            let names: Vec<&NodeName> =
                rows.filter(|row| self.remover_of(row) == Some(autoscaler)).map(|row| &row.name).collect();
            let (pronoun, argument) = match names[..] {
                [] => continue,
                [only] => ("it", only.as_str()),
                _ => ("one", "NODE"),
            };

            let command =
                crate::cmd!("kubectl annotate node {} {}", argument, format!("{}=true", autoscaler.guard()));
            let names = abbreviate(&names, MAX_NAMED_NODES);
            lines.push(format!(
                "{autoscaler} may remove {names} once empty; to keep {pronoun}, run {command}"
            ));
        }
        lines
    }
}
