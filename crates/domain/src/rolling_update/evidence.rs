//! Decides whether the observed activity is a rolling update.
//!
//! Cordons and scale-downs are routine, so they prove nothing. Evidence is a drain, a changed or deleted node, another
//! tool's marker, or a surge node with another version.

use super::{NodePhase, NodeTracker, RollStage, RollingUpdate, TimelineEntry, TimelineEvent};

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

    /// Returns whether the node is cordoned and nothing else has happened to it.
    pub(super) fn is_only_cordoned(&self) -> bool {
        matches!(self.phase, NodePhase::Cordoned | NodePhase::Draining)
            && !self.has_evidence
            && !self.is_disrupted
    }
}

impl RollingUpdate {
    /// Returns whether the activity amounts to a rolling update rather than cordons, scaling or the maintenance of a
    /// single node.
    pub fn is_roll(&self) -> bool {
        if self.stage == RollStage::Idle {
            return false;
        }
        if self.args.is_explicit() || self.has_actor || self.has_surge_evidence {
            return true;
        }
        let (mut members, mut touched, mut is_evident) = (0_usize, 0_usize, false);
        for track in self.counted_nodes() {
            if track.marks.to_come.is_some() || track.was_stuck {
                return true;
            }
            members += 1;
            // Single-node pitstop runs and crashes do not count, however many there are.
            if !track.is_touched() || track.is_single || track.has_crashed() {
                continue;
            }
            // The evictions of an update that was in progress at the first observation were missed.
            let is_interrupted = track.phase == NodePhase::Down || track.load.blocking().is_some();
            let shows_update = track.shows_update() || (self.was_mixed && track.midway && is_interrupted);
            is_evident |= shows_update;
            touched += usize::from(shows_update || !track.may_be_scaled_down());
            if is_evident && (touched > 1 || self.was_mixed) {
                return true;
            }
        }
        is_evident && members == 1 && self.selector.is_some()
    }

    /// Returns whether nothing but cordons has been observed.
    pub fn has_only_cordons(&self) -> bool {
        !self.is_roll() && self.touched_nodes().all(|track| track.is_only_cordoned() && !track.shows_update())
    }

    /// Returns the timeline's entries, oldest first. Those that describe a rolling update as a whole are omitted until
    /// the activity is one.
    pub fn visible_timeline(&self) -> impl DoubleEndedIterator<Item = &TimelineEntry> {
        use TimelineEvent as E;
        let is_roll = self.is_roll();
        let is_visible =
            move |entry: &&TimelineEntry| is_roll || !matches!(entry.event, E::Began | E::Target | E::Driver);
        self.timeline.iter().filter(is_visible)
    }
}
