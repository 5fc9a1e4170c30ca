//! Decides whether what happens to a node is evidence of a rolling update.
//!
//! Cordons and scale-downs are routine, so they prove nothing. Evidence is a drain, a changed or deleted
//! node, another tool's marker, or a surge node with another version.

use crate::observe::watched_update::{NodePhase, NodeTracker};

impl NodeTracker {
    /// Records whether the node's current state shows that it is being serviced.
    pub(crate) fn note_evidence(&mut self) {
        if !self.phase.is_unfinished() {
            return;
        }
        self.is_karpenter_update |= self.marks.has_karpenter_taint;
        let is_drained = self.phase == NodePhase::Draining && self.load.is_mostly_evicted();
        let is_marked = self.marks.at_work.is_some() || self.marks.failed.is_some();
        let is_serviced = (is_drained || is_marked || self.is_gone) && !self.may_be_scaled_down();
        self.has_evidence |= self.had_cordon && (is_serviced || self.baseline.differs_from(&self.now));
    }

    /// Returns whether an autoscaler is removing the node, in which case it needs no replacement.
    pub(crate) fn may_be_scaled_down(&self) -> bool {
        self.is_karpenter_update || self.marks.is_surplus
    }

    /// Returns whether there is evidence that the node is or was being updated.
    pub(crate) fn shows_update(&self) -> bool {
        let was_drained = self.has_drained && !self.may_be_scaled_down();
        self.has_evidence || self.was_stuck || (self.updates > 0 && (!self.changed.is_empty() || was_drained))
    }

    /// Returns whether a touched node is evidence of a rolling update.
    pub(crate) fn is_evidence(&self, was_mixed: bool) -> bool {
        // The evictions of an update that was in progress at the first observation were missed.
        let is_interrupted = self.phase == NodePhase::Down || self.load.blocking().is_some();
        self.shows_update() || (was_mixed && self.midway && is_interrupted)
    }

    /// Returns whether the node is cordoned and nothing else has happened to it.
    pub(crate) fn is_only_cordoned(&self) -> bool {
        matches!(self.phase, NodePhase::Cordoned | NodePhase::Draining)
            && !self.has_evidence
            && !self.is_karpenter_update
    }
}
