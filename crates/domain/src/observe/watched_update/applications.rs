//! Keeps the record of what a rolling update does to the applications, and reports it in the timeline.

use super::announcements::Announcements;
use super::blame::UpdateWork;
use super::{TimelineEntry, TimelineEvent};
use crate::base::ids::Text;
use crate::base::shared::Unstored;
use crate::base::table::Table;
use crate::base::time::Stamp;
use crate::cluster::apps::unready_since;
use crate::cluster::feed::TableKind;
use crate::cluster::node::NodeRow;
use crate::cluster::pod::PodRow;
use crate::cluster::state::ClusterState;
use crate::observe::impact::{AppQuery, AppReading, AppRecord, ImpactTracker};
use crate::observe::timing::{NODE_UPDATE, POD_MOVE};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::time::Duration;

/// The first evictions can be seen before their cordon, so an update starts from pods that are this old.
const LOOKBACK: Duration = Duration::from_secs(2);

#[derive(Debug, Clone, Default)]
struct Working {
    tracker: ImpactTracker,
    /// The pods at two recent times while no update is in progress, oldest first.
    recent: Vec<(Stamp, Table<PodRow>)>,
    /// When a node was last in progress.
    last_busy: Stamp,
    has_starting_daemons: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Applications {
    pub record: AppRecord,
    /// Whether the pods could not be read at the last observation.
    pub is_unobserved: bool,
    announced: Announcements,
    /// The UIDs of the DaemonSets that had a failing pod before the update.
    broken_daemon_sets: BTreeSet<Text>,
    #[serde(skip)]
    working: Unstored<Working>,
}

impl Applications {
    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Discards the record of the previous update.
    pub(super) fn reset(&mut self) {
        let recent = std::mem::take(&mut self.working.recent);
        *self = Self { working: Unstored(Working { recent, ..Working::default() }), ..Self::default() };
    }

    /// Remembers the pods for an update that is about to begin.
    pub(super) fn remember(&mut self, now: Stamp, cluster: &ClusterState) {
        let recent = &mut self.working.recent;
        if recent.last().is_none_or(|(at, _)| now.since(*at) >= LOOKBACK) {
            recent.drain(..recent.len().saturating_sub(1));
            recent.push((now, cluster.pods().rows().clone()));
        }
    }

    pub(super) fn take_queries(&mut self, now: Stamp) -> Vec<AppQuery> {
        self.working.tracker.take_queries(now)
    }

    pub(super) fn apply_reading(&mut self, reading: &AppReading) {
        self.working.tracker.apply_reading(reading);
    }

    /// Returns whether moved applications still have time to recover.
    pub(super) fn is_settling(&self, last_completion: Option<Stamp>, now: Stamp) -> bool {
        let working = &self.working;
        let ended = working.last_busy.max(last_completion.unwrap_or_default());
        working.has_starting_daemons && !self.is_unobserved || working.tracker.is_settling(ended, now)
    }

    /// Returns whether the update is why a pod of a system component is not Ready.
    pub(super) fn is_responsible_for(&self, work: &UpdateWork<'_>, pod: &PodRow) -> bool {
        if pod.mirror {
            // Static pods are also upgraded without a visible change of their node.
            let node = pod.node.as_ref().and_then(|node| work.update.track(node));
            return node.is_some_and(|track| !track.is_skipped) && unready_since(pod) >= work.update.began();
        }
        self.daemon_failure(work, pod).is_some()
            || self.working.tracker.displaced().any(|key| key == Some(&pod.key))
    }

    /// Brings the record up to date, and returns the timeline's entries for what has changed.
    pub(super) fn observe(&mut self, work: &UpdateWork<'_>, now: Stamp) -> Vec<TimelineEntry> {
        let is_readable = work.cluster.is_available(TableKind::Pods);
        if work.update.is_rolling() {
            self.is_unobserved = !is_readable;
        }
        if !work.update.coverage.is_live || !is_readable {
            return Vec::new();
        }

        let known_unmanaged = self.record.unmanaged.len();
        let known_jobs = self.record.failed_jobs.len();
        self.follow_pods(work, now);

        let mut entries = self.announced.update(&self.record, now);
        for pod in &self.record.unmanaged[known_unmanaged..] {
            let text = format!("{pod} was removed, and has no controller to recreate it");
            entries.push(TimelineEntry::new(now, TimelineEvent::PodLost, text));
        }
        for job in &self.record.failed_jobs[known_jobs..] {
            let entry = TimelineEntry::new(now, TimelineEvent::JobFailed, job.to_string());
            entries.push(TimelineEntry { node: Some(job.node.clone()), ..entry });
        }
        entries
    }

    fn follow_pods(&mut self, work: &UpdateWork<'_>, now: Stamp) {
        let is_rolling = work.update.is_rolling();
        self.working.tracker.set_closed(!is_rolling);
        if !self.working.tracker.has_started() {
            self.note_broken_daemon_sets(work);
            let recent = std::mem::take(&mut self.working.recent);
            if let Some((at, pods)) = recent.first() {
                self.working.tracker.observe(pods, *at, work, &mut self.record);
            }
        } else if is_rolling {
            self.working.recent.clear();
            self.find_failed_daemons(work, now);
        }

        self.working.tracker.observe(work.cluster.pods().rows(), now, work, &mut self.record);
        self.record.surplus.clear();
        if !work.update.fleet.active().is_empty() {
            self.working.last_busy = now;
        }
    }

    fn note_broken_daemon_sets(&mut self, work: &UpdateWork<'_>) {
        // A surge adds its first nodes before anything shows that an update has begun.
        let oldest = work.cluster.nodes.values().filter_map(|row| row.created).min();
        let is_surge = |row: &NodeRow| {
            row.created > oldest.map(|at| at.plus(LOOKBACK))
                && row.created.map(|at| at.plus(NODE_UPDATE)) > work.update.began()
        };

        for pod in work.cluster.pods().unready().filter(|pod| pod.is_daemon()) {
            let node = pod.node.as_ref().and_then(|node| work.cluster.nodes.get(node));
            let is_old = unready_since(pod).map(|at| at.plus(POD_MOVE)) < work.update.began();
            let is_broken = is_old || pod.container_error().is_some();
            if is_broken
                && node.is_some_and(|row| {
                    row.is_ready() && !is_surge(row) && work.returned_at(&row.name).is_none()
                })
            {
                self.broken_daemon_sets.extend(pod.owner.as_ref().map(|owner| owner.uid.clone()));
            }
        }
    }

    /// Returns when the node of a DaemonSet's pod returned, if the update is why the pod is not Ready.
    fn daemon_failure(&self, work: &UpdateWork<'_>, pod: &PodRow) -> Option<Stamp> {
        pod.owner
            .as_ref()
            .filter(|owner| pod.is_daemon() && !self.broken_daemon_sets.contains(&owner.uid))?;
        work.failed_to_return(pod)
    }

    fn find_failed_daemons(&mut self, work: &UpdateWork<'_>, now: Stamp) {
        self.working.has_starting_daemons = false;
        for pod in work.cluster.pods().unready() {
            let Some(returned) = self.daemon_failure(work, pod) else { continue };
            // Agents often crash once or twice while the node's network comes up.
            let grace = if pod.container_error().is_some() { POD_MOVE / 2 } else { POD_MOVE };
            if now.since(returned) >= grace {
                self.working.tracker.add_failed_daemon(pod, returned);
            } else {
                self.working.has_starting_daemons = true;
            }
        }
    }
}
