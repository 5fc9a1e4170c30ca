//! The Nodes that were deleted with their pods.
//!
//! Such pods look Ready until the garbage collector removes them, about a minute later. They are lost from the
//! moment of the deletion.

use crate::base::ids::{BudgetKey, NodeName};
use crate::base::table::Table;
use crate::base::time::Stamp;
use crate::cluster::pod::PodRow;
use crate::cluster::state::ClusterState;
use crate::observe::impact::ForcedDeletion;
use crate::observe::timing::{NODE_PHASE, WATCH_LAG};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Clone, Copy)]
struct Deletion {
    at: Stamp,
    is_by_update: bool,
    is_reported: bool,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct DeletedNodes(BTreeMap<NodeName, Deletion>);

impl DeletedNodes {
    pub fn add(&mut self, node: NodeName, at: Stamp, is_by_update: bool) {
        self.0.entry(node).or_insert(Deletion { at, is_by_update, is_reported: false });
    }

    /// Forgets the nodes that have returned, and those whose pods have long been gone.
    pub fn prune(&mut self, now: Stamp, cluster: &ClusterState) {
        self.0.retain(|node, deletion| {
            let has_pods = !cluster.pods().on_node(node).is_empty();
            !cluster.nodes.contains_key(node) && (has_pods || now.since(deletion.at) < NODE_PHASE)
        });
    }

    /// Returns whether the update's deletion of `node` explains the loss of a pod at that time.
    pub fn explains(&self, node: &NodeName, at: Stamp) -> bool {
        self.0.get(node).is_some_and(|deletion| deletion.is_by_update && deletion.at <= at.plus(WATCH_LAG))
    }

    /// Returns the cluster's pods, in which those of the deleted nodes are no longer Ready.
    pub fn correct(&self, cluster: &ClusterState) -> Table<PodRow> {
        let mut pods = cluster.pods().rows().clone();
        for (node, deletion) in &self.0 {
            for pod in cluster.pods().on_node(node).iter().filter(|pod| pod.is_active()) {
                let mut pod = PodRow::clone(pod);
                if pod.is_daemon() || pod.mirror || pod.owner.is_none() {
                    // Nothing replaces it, so it is as good as deleted.
                    pod.deleting = Some(deletion.at);
                    pod.grace_secs = 0;
                } else if pod.has_ready_condition {
                    pod.ready_changed = Some(deletion.at);
                }
                pod.has_ready_condition = false;
                pods.insert(pod);
            }
        }
        pods
    }

    /// Returns the deletions by the update that have cost Ready pods, each once.
    pub fn take_forced(&mut self, cluster: &ClusterState) -> Vec<ForcedDeletion> {
        let mut forced = Vec::new();
        for (node, deletion) in self.0.iter_mut().filter(|(_, it)| it.is_by_update && !it.is_reported) {
            deletion.is_reported = true;
            let is_lost =
                |pod: &PodRow| pod.needs_eviction() && pod.deleting.is_none() && pod.has_ready_condition;
            let lost: Vec<_> = cluster.pods().on_node(node).iter().filter(|pod| is_lost(pod)).collect();
            if lost.is_empty() {
                continue;
            }

            let protected = lost.iter().filter(|pod| cluster.budgets_covering(pod).next().is_some()).count();
            let budgets: BTreeSet<&BudgetKey> =
                lost.iter().flat_map(|pod| cluster.budgets_covering(pod)).map(|budget| &budget.key).collect();
            forced.push(ForcedDeletion {
                node: node.clone(),
                pods: lost.len(),
                protected,
                budgets: budgets.into_iter().cloned().collect(),
            });
        }
        forced
    }
}
