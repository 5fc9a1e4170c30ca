//! The nodes that an update could reach, and which of them are part of it.

use crate::base::ids::NodeName;
use crate::base::time::Stamp;
use crate::observe::watched_update::nodes::configs::OutdatedConfigs;
use crate::observe::watched_update::nodes::totals::{Basis, Totals};
use crate::observe::watched_update::nodes::trackers::Trackers;
use crate::observe::watched_update::{NodePhase, NodeTracker};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Fleet {
    pub tracks: Trackers,
    /// Whether the driver marked its nodes, in which case other nodes do not count.
    pub is_listed: bool,
    /// Whether the kubelet versions differed when the update began.
    pub was_mixed: bool,
    /// Whether a node was cordoned while its pool had a surge node with another version.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_surge_evidence: bool,
    #[serde(default, skip_serializing_if = "OutdatedConfigs::is_empty")]
    pub outdated_configs: OutdatedConfigs,
}

impl Fleet {
    /// Returns the nodes that are part of the update, in no particular order.
    pub fn counted(&self) -> impl Iterator<Item = &NodeTracker> {
        self.tracks.values().filter(|track| self.counts_node(track))
    }

    pub fn counts_node(&self, track: &NodeTracker) -> bool {
        !track.is_extra && !track.is_skipped && (!self.is_listed || track.was_listed || track.is_touched())
    }

    /// Returns the counted nodes, sorted by role and name.
    pub fn sorted(&self) -> impl Iterator<Item = &NodeTracker> {
        self.tracks.sorted().filter(|track| self.counts_node(track))
    }

    /// Returns the counted nodes that are being updated or have failed.
    pub fn unfinished(&self) -> impl Iterator<Item = &NodeTracker> {
        self.tracks.unfinished().filter(|track| self.counts_node(track))
    }

    /// Returns the added nodes that have not replaced a node yet.
    pub fn surge_nodes(&self) -> impl Iterator<Item = &NodeTracker> {
        self.tracks.values().filter(|track| track.is_extra)
    }

    /// Returns the surge nodes that are being drained for their removal.
    pub fn leaving_surge_nodes(&self) -> impl Iterator<Item = &NodeTracker> {
        let is_leaving =
            |track: &&NodeTracker| track.phase.is_active() && track.had_cordon && !track.is_karpenter_update;
        self.tracks.unfinished().filter(|track| track.is_extra).filter(is_leaving)
    }

    /// Returns the nodes that have been updated or are being updated.
    pub fn touched(&self) -> impl Iterator<Item = &NodeTracker> {
        self.counted().filter(|track| track.is_touched())
    }

    /// Returns the nodes in `phase`, sorted by role and name.
    pub fn in_phase(&self, phase: NodePhase) -> Vec<&NodeTracker> {
        self.sorted().filter(|track| track.phase == phase).collect()
    }

    /// Returns the nodes being updated and the surge nodes being drained, longest-running first.
    pub fn active(&self) -> Vec<&NodeTracker> {
        let mut all: Vec<&NodeTracker> = self
            .unfinished()
            .filter(|track| track.phase.is_active())
            .chain(self.leaving_surge_nodes())
            .collect();
        all.sort_by_key(|track| track.entered);
        all
    }

    /// Returns whether pitstop's runs on single nodes are all that has happened.
    pub fn has_only_single_node_runs(&self) -> bool {
        let totals = self.totals();
        totals.touched > 0 && !totals.has_marked && self.touched().all(|track| track.is_single_node_run)
    }

    /// Returns whether a drained node has evidently been replaced, so that only its removal remains.
    pub fn awaits_removal(&self, track: &NodeTracker) -> bool {
        let is_successor = |new: &NodeTracker| {
            new.role == track.role && !new.was_unready && !new.now.has_same_software(&track.now)
        };
        let is_drained = track.phase == NodePhase::Draining && track.load.is_known && track.load.left == 0;
        // A tool that marks its nodes either removes or restarts them itself.
        is_drained && track.marks.tool().is_none() && self.surge_nodes().any(is_successor)
    }

    /// Returns whether the nodes run different kubelet versions.
    pub fn has_mixed_versions(&self) -> bool {
        let versions = self.tracks.values().map(|track| track.now.version.as_str());
        versions.filter(|version| !version.is_empty()).collect::<BTreeSet<_>>().len() > 1
    }

    pub fn updating_node_names(&self) -> BTreeSet<NodeName> {
        let updating = self.tracks.values().filter(|track| track.phase.is_unfinished());
        updating.map(|track| track.name.clone()).collect()
    }

    /// Returns whether the surge nodes with the new version were removed again before any node was changed or
    /// replaced.
    pub fn is_rolled_back(&self) -> bool {
        let is_as_before = |track: &NodeTracker| {
            !track.is_extra
                && !track.is_gone
                && track.replaces.is_none()
                && !track.start.differs_from(&track.now)
        };
        self.has_surge_evidence && self.tracks.values().all(is_as_before)
    }

    pub fn totals(&self) -> Totals {
        let basis = Basis { is_listed: self.is_listed, was_mixed: self.was_mixed };
        self.tracks.totals(basis, || {
            let mut totals = Totals::default();
            self.counted().for_each(|track| totals.add(track, self.was_mixed));
            totals
        })
    }

    pub fn last_completion(&self) -> Option<Stamp> {
        self.totals().last_completion
    }
}
