//! When the cluster was observed, and which parts of the update were not.

use super::extent::missed::MissedPeriod;
use super::gaps::ObservationGaps;
use super::summary::timeline::{Entries, TimelineEntry, TimelineEvent};
use crate::base::shared::Unstored;
use crate::base::time::{Stamp, format_duration};
use crate::cluster::feed::TableKind;
use crate::cluster::state::ClusterState;
use crate::observe::timing::{QUIET, WATCH_LAG};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The console observes an idle cluster this rarely.
const MAX_IDLE_GAP: Duration = Duration::from_mins(2);

/// What could not be observed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Unseen {
    Cluster,
    Pods,
    /// The update may have been in progress before the watch began.
    Start,
}

/// A period about which the result proves nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct UnobservedPeriod {
    pub what: Unseen,
    pub from: Stamp,
    pub until: Stamp,
}

impl std::fmt::Display for UnobservedPeriod {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let span = format_duration(self.until.since(self.from));
        let from = self.from.time_of_day();
        match self.what {
            Unseen::Cluster => write!(f, "the cluster was not observed for {span} from {from}Z"),
            Unseen::Pods => write!(f, "pods could not be read for {span} from {from}Z"),
            Unseen::Start => {
                write!(f, "the update may have run unobserved before {}Z", self.until.time_of_day())
            }
        }
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Coverage {
    /// The time of the last observation.
    pub seen: Option<Stamp>,
    /// The time of the last observation with current data from the API server.
    pub live: Option<Stamp>,
    pub is_live: bool,
    #[serde(default, rename = "sight")]
    pub gaps: ObservationGaps,
    /// The periods in which the nodes could be read, and the pods could not.
    #[serde(default, skip_serializing_if = "ObservationGaps::is_empty")]
    pod_gaps: ObservationGaps,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub missed: Option<MissedPeriod>,
    /// When the update was found to have ended, which is later than its last node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub judged_at: Option<Stamp>,
    /// When the first observation started to wait for the pod list.
    awaits_pods: Option<Stamp>,
    /// Whether the next observation is the first after that of an earlier process.
    #[serde(skip)]
    pub is_restored: Unstored<bool>,
}

impl Coverage {
    /// Returns whether the first observation should wait a little longer for the pod list.
    pub fn waits_for_pods(&mut self, now: Stamp, cluster: &ClusterState) -> bool {
        (self.seen.is_none() || *self.is_restored)
            && !cluster.has_pods_and_budgets()
            && now.since(*self.awaits_pods.get_or_insert(now)) < WATCH_LAG
    }

    /// Prepares the coverage of an earlier process for the first observation of this one.
    pub fn resume(&mut self) {
        *self.is_restored = true;
        self.awaits_pods = None;
    }

    /// Returns the end of the latest period in which the nodes, or if `with_pods` the pods, were not observed.
    pub fn unbroken_since(&self, with_pods: bool) -> Option<Stamp> {
        let gaps = [self.gaps.latest(), self.pod_gaps.latest().filter(|_| with_pods)];
        gaps.into_iter().flatten().map(|(_, until)| until).chain(self.missed.map(|it| it.until)).max()
    }

    pub fn observe(&mut self, now: Stamp, cluster: &ClusterState, is_rolling: bool, entries: &mut Entries) {
        self.record_gaps(now, cluster, if is_rolling { QUIET } else { MAX_IDLE_GAP }, entries);
        if self.is_live && !cluster.is_available(TableKind::Pods) {
            self.pod_gaps.record_gap(self.seen.unwrap_or(now), now);
        }
        self.seen = Some(now);
    }

    /// Returns what was not observed between `began` and `until`, in order. A brief gap hides no outage.
    pub fn unobserved(&self, began: Stamp, until: Stamp) -> Vec<UnobservedPeriod> {
        let mut periods = Vec::new();
        for (what, gaps) in [(Unseen::Cluster, &self.gaps), (Unseen::Pods, &self.pod_gaps)] {
            let long = gaps.within(began, until).filter(|(from, until)| until.since(*from) >= WATCH_LAG);
            periods.extend(long.map(|(from, until)| UnobservedPeriod { what, from, until }));
        }
        if let Some(MissedPeriod { from, until }) = self.missed {
            periods.push(UnobservedPeriod { what: Unseen::Start, from, until });
        }
        periods.sort_by_key(|period| period.from);
        periods
    }

    /// Returns the coverage of a watch that starts over, without the gaps so far.
    pub fn restarted(&self) -> Self {
        Self { seen: self.seen, live: self.live, is_live: true, ..Self::default() }
    }

    /// More than `max_gap` between two observations counts as missing data, as after a sleep.
    fn record_gaps(&mut self, now: Stamp, cluster: &ClusterState, max_gap: Duration, entries: &mut Entries) {
        let was_live = self.is_live || self.live.is_none();
        let is_live = self.gaps.update_liveness(cluster.is_live(), was_live, now);
        if let Some(last) = self.live.filter(|last| !is_live || !was_live || now.since(*last) > max_gap) {
            self.gaps.record_gap(last, now);
        }
        if let Some(last) = self.live.filter(|last| is_live && now.since(*last) > max_gap) {
            let text = format!("no data for {}", format_duration(now.since(last)));
            entries.push(TimelineEntry::new(now, TimelineEvent::Unwatched, text));
        }

        self.is_live = is_live;
        if is_live {
            self.live = Some(now);
        }
    }
}
