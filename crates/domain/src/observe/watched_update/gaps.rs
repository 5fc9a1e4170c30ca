//! Records the periods without cluster data, so that they do not count toward timeouts.

use crate::base::time::Stamp;
use crate::observe::timing::BLIP;
use serde::{Deserialize, Serialize};
use std::time::Duration;

const MAX_GAPS: usize = 64;

/// The periods in which the cluster could not be observed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ObservationGaps {
    /// When the API server became reachable again.
    regained: Option<Stamp>,
    /// The gaps, sorted and without overlaps.
    blind: Vec<(Stamp, Stamp)>,
}

impl ObservationGaps {
    /// Records whether the API server is reachable and returns whether the data can be trusted. After an
    /// outage, that takes `BLIP`.
    pub(super) fn update_liveness(&mut self, is_reachable: bool, was_live: bool, now: Stamp) -> bool {
        if !is_reachable || was_live {
            self.regained = None;
            return is_reachable;
        }
        now.since(*self.regained.get_or_insert(now)) >= BLIP
    }

    /// Records a gap, merging it with the previous one if they overlap. Only the latest `MAX_GAPS` are kept.
    pub(super) fn record_gap(&mut self, from: Stamp, to: Stamp) {
        match self.blind.last_mut().filter(|(_, end)| *end >= from) {
            Some((_, end)) => *end = to.max(*end),
            None => self.blind.push((from, to)),
        }
        let excess = self.blind.len().saturating_sub(MAX_GAPS);
        self.blind.drain(..excess);
    }

    pub(super) fn latest(&self) -> Option<(Stamp, Stamp)> {
        self.blind.last().copied()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.blind.is_empty()
    }

    /// Returns the parts of the gaps that lie between `from` and `to`.
    pub(super) fn within(&self, from: Stamp, to: Stamp) -> impl Iterator<Item = (Stamp, Stamp)> {
        let clipped = self.blind.iter().map(move |(begin, end)| ((*begin).max(from), (*end).min(to)));
        clipped.filter(|(begin, end)| begin < end)
    }

    /// Returns the time between `from` and `to`, excluding gaps.
    pub(super) fn observed_time(&self, from: Stamp, to: Stamp) -> Duration {
        let missed: Duration =
            self.blind.iter().map(|(begin, end)| (*end).min(to).since((*begin).max(from))).sum();
        to.since(from).saturating_sub(missed)
    }
}
