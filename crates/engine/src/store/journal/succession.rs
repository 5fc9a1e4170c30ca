//! What a later run has taken over from an unfinished one, which no longer counts as left behind by that.

use super::{Record, read_node_runs};
use pitstop_domain::{Change, Leftover, NodeName, RunId, TemporaryChange};
use std::collections::BTreeSet;

/// The lock, and the marks that later runs have made their own.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Succession {
    has_lock: bool,
    cordons: BTreeSet<NodeName>,
    taints: BTreeSet<NodeName>,
}

impl Succession {
    /// Returns `None` if `run` has no heirs.
    pub(super) fn of(run: &RunId, heirs: &[Record]) -> Option<Self> {
        if heirs.is_empty() {
            return None;
        }

        let has_lock = heirs.iter().any(|heir| heir.checkpoint.took_over.as_ref() == Some(run));
        let mut succession = Self { has_lock, ..Self::default() };
        let node_runs: Vec<Record> = heirs.iter().flat_map(read_node_runs).collect();
        let changes = heirs.iter().chain(&node_runs).flat_map(|record| &record.changes);
        for announced in changes.filter(|announced| matches!(announced.result, Some((_, true, _)))) {
            match &announced.change {
                Change::Cordon(node) | Change::DeleteNode(node) => succession.cordons.insert(node.clone()),
                Change::Mark(node) => succession.taints.insert(node.clone()),
                _ => continue,
            };
        }
        Some(succession)
    }

    pub(super) fn remove_from(&self, leftovers: &mut Vec<Leftover>) {
        leftovers.retain(|leftover| !leftover.change.as_ref().is_some_and(|change| self.covers(change)));
        // The others are remarks on what was taken over, such as that its pods do not move back.
        if leftovers.iter().all(|leftover| leftover.change.is_none()) {
            leftovers.clear();
        }
    }

    fn covers(&self, change: &Change) -> bool {
        match change {
            // A run deletes the host pods of its predecessor, and one that defragments handles the alarm.
            Change::TakeLock | Change::Borrow(TemporaryChange::HostPod { .. }) | Change::Defragment(_) => {
                self.has_lock
            }
            Change::Cordon(node) | Change::Exclude(node) | Change::Guard(node) | Change::Tidy(node) => {
                self.cordons.contains(node)
            }
            Change::Borrow(TemporaryChange::NodesMarked { nodes }) => {
                nodes.iter().all(|node| self.taints.contains(node))
            }
            _ => false,
        }
    }
}
