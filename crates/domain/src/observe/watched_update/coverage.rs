//! When the cluster was observed, and which parts of the update were not.

use super::gaps::ObservationGaps;
use super::missed::MissedPeriod;
use super::timeline::{Entries, TimelineEntry, TimelineEvent};
use crate::base::shared::Unstored;
use crate::base::time::{Stamp, format_duration};
use crate::cluster::state::ClusterState;
use crate::observe::timing::WATCH_LAG;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// A longer gap between observations counts as missing data.
const MAX_OBSERVATION_GAP: Duration = Duration::from_mins(2);

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Coverage {
    /// The time of the last observation.
    pub seen: Option<Stamp>,
    /// The time of the last observation with current data from the API server.
    pub live: Option<Stamp>,
    pub is_live: bool,
    #[serde(default, rename = "sight")]
    pub gaps: ObservationGaps,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub missed: Option<MissedPeriod>,
    /// When the first observation started to wait for the pod list.
    awaits_pods: Option<Stamp>,
    /// Whether the next observation is the first after that of an earlier process.
    #[serde(skip)]
    pub is_restored: Unstored<bool>,
}

impl Coverage {
    /// Returns whether the first observation should wait a little longer for the pod list.
    pub fn waits_for_pods(&mut self, now: Stamp, cluster: &ClusterState) -> bool {
        self.seen.is_none()
            && !cluster.has_pods_and_budgets()
            && now.since(*self.awaits_pods.get_or_insert(now)) < WATCH_LAG
    }

    pub fn observe(&mut self, now: Stamp, cluster: &ClusterState, entries: &mut Entries) {
        self.record_gaps(now, cluster, entries);
        self.seen = Some(now);
    }

    /// Returns the coverage of a watch that starts over, without the gaps so far.
    pub fn restarted(&self) -> Self {
        Self { seen: self.seen, live: self.live, is_live: true, ..Self::default() }
    }

    fn record_gaps(&mut self, now: Stamp, cluster: &ClusterState, entries: &mut Entries) {
        let was_live = self.is_live || self.live.is_none();
        let is_live = self.gaps.update_liveness(cluster.is_live(), was_live, now);
        if let Some(last) =
            self.live.filter(|last| !is_live || !was_live || now.since(*last) > MAX_OBSERVATION_GAP)
        {
            self.gaps.record_gap(last, now);
        }
        if let Some(last) = self.live.filter(|last| is_live && now.since(*last) > MAX_OBSERVATION_GAP) {
            let text = format!("no data for {}", format_duration(now.since(last)));
            entries.push(TimelineEntry::new(now, TimelineEvent::Unwatched, text));
        }

        self.is_live = is_live;
        if is_live {
            self.live = Some(now);
        }
    }
}
