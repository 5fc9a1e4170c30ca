//! Finds the nodes whose pods a PDB holds, and whether another tool is evidently draining them.

use crate::base::ids::{BudgetKey, NodeName};
use crate::base::time::Stamp;
use crate::cluster::node::NodeRow;
use crate::cluster::state::ClusterState;
use crate::forecast::drain::permanent_block;
use crate::observe::timing::NODE_PHASE;
use crate::observe::watched_update::{NodeTracker, UpdateMarkers, WatchedUpdate};
use std::collections::BTreeMap;

/// What shows that a node is being drained. A cordon alone does not.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum DrainSign {
    /// A tool has marked or claimed the node, or has just evicted most of its pods.
    Evident,
    /// No pod is left that a drain could evict, so only its refused requests would show one.
    Possible,
    /// Pods remain that a drain would have evicted.
    Absent,
}

pub(super) struct HeldNode {
    pub name: NodeName,
    pub sign: DrainSign,
    /// The PDBs whose blocks do not end by themselves, each with the highest priority of its pods here.
    pub blocks: BTreeMap<BudgetKey, i32>,
}

impl NodeRow {
    /// Returns whether the node is closed to new pods, and no run of pitstop is to drain it.
    pub fn is_held_by_other_tool(&self) -> bool {
        let marks = UpdateMarkers::of(self);
        (self.cordoned || marks.has_karpenter_taint) && !self.awaits_drain() && !marks.is_listed
    }
}

/// Returns the unschedulable nodes on which an eviction would be refused. Those that pitstop drains have no
/// `blocks`.
pub(super) fn find(update: &WatchedUpdate, cluster: &ClusterState, now: Stamp) -> Vec<HeldNode> {
    let mut held = Vec::new();
    for track in update.fleet.tracks.values().filter(|track| track.load.is_known) {
        let (Some(block), Some(row)) = (&track.load.block, cluster.nodes.get(&track.name)) else { continue };
        let mut blocks = BTreeMap::new();
        if block.permanent_reason.is_some() && row.is_ready() && row.is_held_by_other_tool() {
            let pods = cluster.pods().on_node(&track.name).iter();
            for pod in pods.filter(|pod| pod.needs_eviction() && pod.deleting.is_none()) {
                let Some((budget, _)) = permanent_block(cluster, pod, now) else { continue };
                let priority = blocks.entry(budget).or_insert(pod.priority);
                *priority = pod.priority.max(*priority);
            }
        }
        held.push(HeldNode { name: track.name.clone(), sign: drain_sign(track, now), blocks });
    }
    held
}

fn drain_sign(track: &NodeTracker, now: Stamp) -> DrainSign {
    let is_marked = track.marks.at_work.is_some() || track.is_claimed;
    // A drain that has given up leaves its cordon, so old evictions prove nothing.
    let has_just_evicted = track.load.last_eviction.is_some_and(|at| now.since(at) < NODE_PHASE);
    // Pods also leave a cordoned node when their workloads are updated, but they are not evicted.
    let was_drained = track.has_evidence && track.load.last_eviction.is_some();
    if track.may_be_draining() && (is_marked || (has_just_evicted && track.load.is_mostly_evicted())) {
        DrainSign::Evident
    } else if track.load.free == 0 || was_drained {
        DrainSign::Possible
    } else {
        DrainSign::Absent
    }
}
