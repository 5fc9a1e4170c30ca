//! Lists the pending nodes of a rolling update in the order in which they will probably be updated, with
//! their expected times.
//!
//! Tools go through the roles in order, but the order within a role is their own. Names are the best guess.

use super::{NodePhase, NodeTracker, Role, WatchedUpdate};
use crate::base::time::Stamp;
use std::time::Duration;

/// A pending node's place in the update.
#[derive(Debug, Clone, Copy)]
pub struct Turn<'a> {
    pub track: &'a NodeTracker,
    /// The expected start and end of its update, if the pace is known.
    pub expected: Option<(Stamp, Stamp)>,
}

impl NodeTracker {
    /// Returns whether the update has yet to reach the node.
    pub fn is_pending(&self) -> bool {
        self.phase == NodePhase::Waiting && !self.was_ill
    }

    pub(super) fn may_be_draining(&self) -> bool {
        matches!(self.phase, NodePhase::Cordoned | NodePhase::Draining)
    }
}

impl WatchedUpdate {
    /// Returns when the update of an active node is expected to end if nothing blocks it any longer.
    pub fn expected_end(&self, track: &NodeTracker, now: Stamp) -> Option<Stamp> {
        let (median, ..) = self.update_duration_for(track.role)?;
        let spent = track.update_duration(now)?.saturating_sub(track.blocked_duration(now));
        Some(now.plus(median.saturating_sub(spent)))
    }

    /// Returns the pending nodes, next first.
    pub fn queue(&self, now: Stamp) -> Vec<Turn<'_>> {
        let pending: Vec<&NodeTracker> = self.sorted_nodes().filter(|track| track.is_pending()).collect();
        let busy_until =
            self.active_nodes().into_iter().filter_map(|track| self.expected_end(track, now)).max();
        let mut previous_end = busy_until.or(self.last_completion()).unwrap_or(now);
        let mut turns = Vec::with_capacity(pending.len());
        for role in pending.chunk_by(|a, b| a.role == b.role) {
            let pace = self.pace_of(role[0].role);
            for wave in role.chunks(self.concurrency(role[0].role)) {
                let expected = pace.map(|(pause, duration)| {
                    let start = previous_end.plus(pause).max(now);
                    (start, start.plus(duration))
                });
                previous_end = expected.map_or(previous_end, |(_, end)| end);
                turns.extend(wave.iter().map(|track| Turn { track, expected }));
            }
        }
        turns
    }

    /// Returns the typical pause before a node of `role`, and the duration of its update.
    fn pace_of(&self, role: Role) -> Option<(Duration, Duration)> {
        let (duration, ..) = self.update_duration_for(role)?;
        Some((self.interval(Some(role)).unwrap_or_default().0, duration))
    }
}
