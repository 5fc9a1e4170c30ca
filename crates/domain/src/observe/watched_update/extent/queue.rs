//! Lists the pending nodes of a rolling update in the order in which they will probably be updated, with
//! their expected times.
//!
//! Tools go through the roles in order, but the order within a role is their own. Names are the best guess.

use super::fleet::Fleet;
use crate::base::time::Stamp;
use crate::observe::watched_update::prediction::timings::Timings;
use crate::observe::watched_update::{NodePhase, NodeTracker};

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
        self.phase == NodePhase::Waiting && !self.was_unready
    }

    pub(crate) fn may_be_draining(&self) -> bool {
        matches!(self.phase, NodePhase::Cordoned | NodePhase::Draining)
    }

    /// Describes how far a drain is. A node that reboots quickly stays Ready, so its last phase is `drained`.
    pub fn describe_drain_progress(&self) -> String {
        if self.load.is_known && self.load.left == 0 {
            return "drained".to_owned();
        }
        format!("draining {}/{}", self.load.evicted(), self.load.total)
    }
}

/// Returns the pending nodes, next first.
pub(crate) fn pending_nodes<'a>(fleet: &'a Fleet, timings: &Timings, now: Stamp) -> Vec<Turn<'a>> {
    let pending: Vec<&NodeTracker> = fleet.sorted().filter(|track| track.is_pending()).collect();
    let busy_until = fleet.active().into_iter().filter_map(|track| timings.expected_end(track, now)).max();
    let mut previous_end = busy_until.or(fleet.last_completion()).unwrap_or(now);
    let mut turns = Vec::with_capacity(pending.len());
    for role in pending.chunk_by(|a, b| a.role == b.role) {
        let pace = timings.pace_of(role[0].role);
        for wave in role.chunks(timings.concurrency(role[0].role)) {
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
