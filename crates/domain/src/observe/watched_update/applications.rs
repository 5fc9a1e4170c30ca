//! Keeps the record of what a rolling update does to the applications, and reports it in the timeline.

use super::blame::UpdateWork;
use super::{TimelineEntry, TimelineEvent};
use crate::base::ids::Text;
use crate::base::shared::Unstored;
use crate::base::table::Table;
use crate::base::text::prefixed;
use crate::base::time::Stamp;
use crate::cluster::apps::{Application, unready_since};
use crate::cluster::feed::TableKind;
use crate::cluster::node::NodeRow;
use crate::cluster::pod::PodRow;
use crate::cluster::state::ClusterState;
use crate::observe::impact::{
    AppOutage, AppQuery, AppReading, AppRecord, ImpactTracker, Prospect, whole_seconds,
};
use crate::observe::timing::{BLIP, NODE_UPDATE, POD_MOVE};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::time::Duration;

/// The first evictions can be seen before their cordon, so an update starts from pods that are this old.
const LOOKBACK: Duration = Duration::from_secs(2);

/// What the timeline has last said about an application.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Announced {
    app: Application,
    event: TimelineEvent,
    prospect: Prospect,
    #[serde(default)]
    why: Option<String>,
    #[serde(default)]
    at: Stamp,
}

impl Announced {
    /// A new reason is announced less and less often, because those of a failing pod alternate.
    fn is_current(&self, outage: &AppOutage, now: Stamp) -> bool {
        let is_recent = now.since(self.at) < BLIP.max(outage.duration() / 2);
        self.event == event_of(outage)
            && self.prospect >= outage.prospect
            && (self.why == outage.why || is_recent)
    }
}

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
    announced: Vec<Announced>,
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

        let mut entries = self.announce(now);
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

    /// Returns an entry for each application whose state differs from what was last announced.
    fn announce(&mut self, now: Stamp) -> Vec<TimelineEntry> {
        let mut current = self.record.current();
        let is_news = |outage: &&AppOutage| {
            outage.is_suspected || (outage.is_down() && !outage.is_earlier && outage.duration() >= BLIP)
        };
        current.extend(self.record.current_unrelated().into_iter().filter(is_news));

        let mut earlier = std::mem::take(&mut self.announced);
        let mut entries = Vec::new();
        for outage in current {
            let previous =
                earlier.iter().position(|it| it.app == outage.app).map(|index| earlier.swap_remove(index));
            if previous.is_none() && !outage.is_notable() {
                continue;
            }
            if let Some(previous) = previous.filter(|it| it.is_current(outage, now)) {
                self.announced.push(previous);
                continue;
            }

            let event = event_of(outage);
            entries.push(entry_about(outage, now, event, describe_state(outage)));
            self.announced.push(Announced {
                app: outage.app.clone(),
                event,
                prospect: outage.prospect,
                why: outage.why.clone(),
                at: now,
            });
        }

        for ended in earlier {
            let periods = self.record.caused().chain(&self.record.unrelated).filter(|it| it.app == ended.app);
            let periods: Vec<&AppOutage> = periods.collect();
            let Some(last) = periods.iter().filter(|it| it.is_over).max_by_key(|it| it.until) else {
                continue;
            };

            let text = match periods.iter().find(|it| !it.is_over) {
                Some(rest) => format!(
                    "{} has {}/{} Ready; none is missing because of the update",
                    last.app.path(),
                    rest.ready,
                    rest.desired
                ),
                None if let Some(down) =
                    periods.iter().find(|it| it.is_down() && it.until == last.from && !last.is_down()) =>
                {
                    format!(
                        "{} has recovered; it was down for {}",
                        last.app.path(),
                        whole_seconds(down.duration())
                    )
                }
                None => format!(
                    "{} is no longer {} after {}",
                    last.app.path(),
                    last.state(),
                    whole_seconds(last.duration())
                ),
            };
            entries.push(entry_about(last, now, TimelineEvent::AppRecovered, text));
        }
        entries
    }
}

fn event_of(outage: &AppOutage) -> TimelineEvent {
    match outage.node {
        Some(_) if outage.is_down() => TimelineEvent::AppDown,
        Some(_) => TimelineEvent::AppDegraded,
        None => TimelineEvent::AppUnrelated,
    }
}

fn describe_state(outage: &AppOutage) -> String {
    let cause = match &outage.node {
        Some(node) => format!("maintenance of {node}"),
        None if outage.is_suspected => "the update may have moved it before this watch".to_owned(),
        None => "not attributed to the update".to_owned(),
    };
    let why = prefixed(": ", outage.why.as_ref());
    format!(
        "{} is {} ({}/{} Ready; {cause}){why}",
        outage.app.path(),
        outage.state(),
        outage.ready,
        outage.desired
    )
}

fn entry_about(outage: &AppOutage, at: Stamp, event: TimelineEvent, text: String) -> TimelineEntry {
    TimelineEntry { at, event, node: outage.node.clone(), text, application: Some(Box::new(outage.clone())) }
}
