//! Decides whether the observed activity is a rolling update.
//!
//! Cordons and scale-downs are routine, so they prove nothing. Evidence is a drain, a changed or deleted
//! node, another tool's marker, or a surge node with another version.

use super::{NodePhase, NodeTracker, TimelineEntry, TimelineEvent, UpdateStage, WatchedUpdate};

impl NodeTracker {
    /// Records whether the node's current state shows that it is being serviced.
    pub(super) fn note_evidence(&mut self) {
        if !self.phase.is_unfinished() {
            return;
        }
        self.is_disrupted |= self.marks.is_disrupted;
        let is_drained = self.phase == NodePhase::Draining && self.load.is_mostly_evicted();
        let is_marked = self.marks.at_work.is_some() || self.marks.failed.is_some();
        let is_serviced = (is_drained || is_marked || self.is_gone) && !self.may_be_scaled_down();
        self.has_evidence |= self.had_cordon && (is_serviced || self.baseline.differs_from(&self.now));
    }

    /// Returns whether an autoscaler is removing the node, in which case it needs no replacement.
    pub(super) fn may_be_scaled_down(&self) -> bool {
        self.is_disrupted || self.marks.is_surplus
    }

    /// Returns whether there is evidence that the node is or was being updated.
    fn shows_update(&self) -> bool {
        let was_drained = self.has_drained && !self.may_be_scaled_down();
        self.has_evidence || self.was_stuck || (self.updates > 0 && (!self.changed.is_empty() || was_drained))
    }

    /// Returns whether a touched node is evidence of a rolling update.
    pub(super) fn is_evidence(&self, was_mixed: bool) -> bool {
        // The evictions of an update that was in progress at the first observation were missed.
        let is_interrupted = self.phase == NodePhase::Down || self.load.blocking().is_some();
        self.shows_update() || (was_mixed && self.midway && is_interrupted)
    }

    /// Returns whether the node is cordoned and nothing else has happened to it.
    pub(super) fn is_only_cordoned(&self) -> bool {
        matches!(self.phase, NodePhase::Cordoned | NodePhase::Draining)
            && !self.has_evidence
            && !self.is_disrupted
    }
}

impl WatchedUpdate {
    /// Returns whether the activity amounts to a rolling update rather than cordons, scaling or the
    /// maintenance of a single node.
    pub fn is_recognized(&self) -> bool {
        if self.stage == UpdateStage::Idle {
            return false;
        }
        if self.args.is_explicit() || self.has_actor || self.has_surge_evidence {
            return true;
        }
        let totals = self.totals();
        let is_sole_target = totals.nodes() == 1 && self.selector.is_some();
        let is_several = totals.involved > 1 || self.was_mixed;
        totals.has_marked || totals.has_stuck || totals.is_evident && (is_several || is_sole_target)
    }

    /// Returns whether nothing but cordons has been observed.
    pub fn has_only_cordons(&self) -> bool {
        !self.is_recognized()
            && self.touched_nodes().all(|track| track.is_only_cordoned() && !track.shows_update())
    }

    /// Returns the timeline's entries, oldest first. Those that describe a rolling update as a whole are
    /// omitted until the activity is one.
    pub fn visible_timeline(&self) -> impl DoubleEndedIterator<Item = &TimelineEntry> {
        use TimelineEvent as E;
        let is_roll = self.is_recognized();
        let is_visible =
            move |entry: &&TimelineEntry| is_roll || !matches!(entry.event, E::Began | E::Target | E::Driver);
        self.timeline.iter().filter(is_visible)
    }
}
