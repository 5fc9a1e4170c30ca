//! Keeps the record of what a rolling update does to the applications.
//!
//! The [`ImpactTracker`] follows the pods that are lost. The comparisons with the [`Baseline`] add what it cannot
//! see: pods that never start, restarts, and system components.

use super::announcements::Announcements;
use super::baseline::Baseline;
use super::blame::UpdateWork;
use super::components::Components;
use super::restarts::{self, RestartCounter};
use super::workloads::{Comparison, Placements};
use crate::base::shared::Unstored;
use crate::base::table::Table;
use crate::base::time::Stamp;
use crate::cluster::feed::TableKind;
use crate::cluster::pod::PodRow;
use crate::cluster::state::ClusterState;
use crate::cluster::workload::apps::{Application, group_by_app, unready_since};
use crate::health::closing::Fault;
use crate::health::record::HealthRecord;
use crate::observe::impact::{AppQuery, AppReading, AppRecord, ImpactTracker};
use crate::observe::timing::{BLIP, NODE_PHASE, POD_MOVE};
use crate::observe::watched_update::{TimelineEntry, TimelineEvent, Unseen};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The first evictions can be seen before their cordon, so an update starts from pods that are this old.
const LOOKBACK: Duration = Duration::from_secs(2);

#[derive(Debug, Clone, Default)]
struct Working {
    tracker: ImpactTracker,
    placements: Placements,
    restarts: RestartCounter,
    /// The pods at the previous observation.
    earlier: Table<PodRow>,
    /// The pods at two recent times while no update is in progress, oldest first.
    recent: Vec<(Stamp, Table<PodRow>)>,
    /// When a node was last in progress.
    last_busy: Stamp,
    compared_at: Stamp,
    /// Whether that comparison has found pods that may only be starting.
    has_starting_pods: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Applications {
    pub record: AppRecord,
    /// Whether the pods could not be read at the last observation.
    pub is_unobserved: bool,
    announced: Announcements,
    #[serde(skip_serializing_if = "Option::is_none")]
    baseline: Option<Baseline>,
    #[serde(skip_serializing_if = "Option::is_none")]
    components_before: Option<HealthRecord>,
    /// The workloads and components that are unhealthy now, and that `record` does not cover.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub faults: Vec<Fault>,
    #[serde(skip)]
    working: Unstored<Working>,
}

impl Applications {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Returns whether the pods have been readable at some time during the update.
    pub fn has_baseline(&self) -> bool {
        self.baseline.is_some()
    }

    /// Returns whether `app` has fewer Ready pods than before the update.
    pub fn is_short(&self, app: &Application, cluster: &ClusterState) -> bool {
        let is_serving = |pod: &PodRow| {
            pod.has_ready_condition
                && pod.is_active()
                && pod.key.namespace == app.namespace
                && Application::from_pod(pod).as_ref() == Some(app)
        };
        let before = match (&self.baseline, self.working.recent.first()) {
            (Some(baseline), _) => baseline.get(app).map_or(0, |health| health.ready),
            (None, Some((_, pods))) => pods.values().filter(|pod| is_serving(pod)).count(),
            (None, None) => 0,
        };
        cluster.pods().in_namespace(&app.namespace).filter(|pod| is_serving(pod)).count() < before
    }

    /// Discards the record of the previous update.
    pub fn reset(&mut self) {
        let recent = std::mem::take(&mut self.working.recent);
        *self = Self { working: Unstored(Working { recent, ..Working::default() }), ..Self::default() };
    }

    /// Remembers the pods for an update that is about to begin.
    pub fn remember(&mut self, now: Stamp, cluster: &ClusterState) {
        let recent = &mut self.working.recent;
        if recent.last().is_none_or(|(at, _)| now.since(*at) >= LOOKBACK) {
            recent.drain(..recent.len().saturating_sub(1));
            recent.push((now, cluster.pods().rows().clone()));
        }
    }

    pub fn take_queries(&mut self, now: Stamp) -> Vec<AppQuery> {
        let released = self.baseline.iter_mut().flat_map(|baseline| baseline.origins.take_queries(now));
        let query = |app| AppQuery {
            app,
            api_version: None,
            pod: None,
            origin: None,
            at: now,
            wants_own_restart: true,
        };
        released.map(query).chain(self.working.tracker.take_queries(now)).collect()
    }

    pub fn apply_reading(&mut self, reading: &AppReading) {
        if !reading.query.wants_own_restart {
            self.working.tracker.apply_reading(reading);
        } else if let Some(baseline) = &mut self.baseline {
            baseline.origins.equate_revisions(&reading.query.app, reading.own_restart.clone());
        }
    }

    /// Returns whether it is too early to judge the applications.
    pub fn is_settling(&self, last_completion: Option<Stamp>, now: Stamp) -> bool {
        let working = &self.working;
        let ended = working.last_busy.max(last_completion.unwrap_or_default());
        let waited = now.since(ended);
        if self.is_unobserved {
            // Pods that were readable may be so again.
            return self.has_baseline() && waited < NODE_PHASE;
        }

        let awaits_cron_job = self.record.lasting_job_failures().any(|job| job.cron_run.is_some());
        (awaits_cron_job && waited < POD_MOVE + BLIP)
            || working.has_starting_pods
            || working.restarts.is_settling(ended, now)
            || working.tracker.is_settling(ended, now)
    }

    /// Brings the record up to date, and returns the timeline's entries for what has changed.
    pub fn observe(&mut self, work: &UpdateWork<'_>, now: Stamp) -> Vec<TimelineEntry> {
        let update = work.update;
        let is_readable = work.cluster.is_available(TableKind::Pods);
        if update.is_rolling() {
            self.is_unobserved = !is_readable;
        }
        if !update.fleet.active().is_empty() {
            self.working.last_busy = now;
        }
        if !update.coverage.is_live || !is_readable {
            return Vec::new();
        }

        let known_unmanaged = self.record.unmanaged.len();
        let known_jobs = self.record.failed_jobs.len();
        let known_unstable: Vec<_> = self.record.unstable.iter().map(|it| it.app.clone()).collect();
        self.follow_pods(work, now);
        for period in update.unobserved_periods().iter().filter(|period| period.what != Unseen::Start) {
            self.record.withdraw_blame(period.from, period.until);
        }

        let mut entries = self.announced.update(&self.record, now);
        entries.extend(super::load_balancers::observe(&mut self.record.load_balancers, work, now));
        for pod in &self.record.unmanaged[known_unmanaged..] {
            let text = format!("{pod} was removed, and has no controller to recreate it");
            entries.push(TimelineEntry::new(now, TimelineEvent::PodLost, text));
        }
        for job in &self.record.failed_jobs[known_jobs..] {
            let entry = TimelineEntry::new(now, TimelineEvent::JobFailed, job.to_string());
            entries.push(TimelineEntry { node: Some(job.node.clone()), ..entry });
        }
        for unstable in self.record.unstable.iter().filter(|it| !known_unstable.contains(&it.app)) {
            let entry = TimelineEntry::new(now, TimelineEvent::AppUnstable, unstable.to_string());
            entries.push(TimelineEntry { node: unstable.node.clone(), ..entry });
        }
        entries
    }

    fn follow_pods(&mut self, work: &UpdateWork<'_>, now: Stamp) {
        let is_rolling = work.update.is_rolling();
        let pods = work.deleted.correct(work.cluster);
        self.working.tracker.set_closed(!is_rolling);
        if !self.working.tracker.has_started() {
            self.start(work, &pods, now);
        } else if is_rolling {
            self.working.recent.clear();
        }

        self.working.tracker.observe(&pods, now, work, &mut self.record);
        if let Some(baseline) = &mut self.baseline {
            let Working { restarts, tracker, earlier, .. } = &mut *self.working;
            let unstable = &mut self.record.unstable;
            baseline.note_removals(earlier, &pods, work, now);
            restarts.observe(earlier, &pods, &mut restarts::Round { work, tracker, baseline, unstable, now });
            earlier.clone_from(&pods);
        }

        if self.is_comparison_due(work, now) {
            self.compare(work, &pods, now);
            // The result may be read at once, so the record must have what the comparison has found.
            self.working.tracker.observe(&pods, now, work, &mut self.record);
        }
        self.record.surplus.clear();
    }

    fn start(&mut self, work: &UpdateWork<'_>, pods: &Table<PodRow>, now: Stamp) {
        let recent = std::mem::take(&mut self.working.recent);
        let before = recent.first().map_or(pods, |(_, pods)| pods);
        for (app, pods) in group_by_app(before.values(), now) {
            self.working.placements.insert(app, pods.all().filter_map(|pod| pod.node.clone()).collect());
        }
        if work.update.is_rolling() && self.baseline.is_none() {
            self.baseline = Some(Baseline::record(before, work, now));
            self.components_before = Some(components(work).record());
        }
        if let Some(baseline) = &mut self.baseline {
            baseline.complete_origins(before, work, now);
        }
        self.working.earlier = before.clone();
        if let Some((at, before)) = recent.first() {
            self.working.tracker.observe(before, *at, work, &mut self.record);
        }
    }

    fn is_comparison_due(&self, work: &UpdateWork<'_>, now: Stamp) -> bool {
        let update = work.update;
        let is_closed = update.surveys.is_closed(now);
        let is_outdated =
            now.since(self.working.compared_at) >= update.batching(work.cluster).scan_interval();
        if update.is_rolling() {
            return is_closed || is_outdated;
        }
        // After the end, only a recovery can still change the result.
        is_closed && is_outdated && count_decisive(&self.faults) > 0
    }

    fn compare(&mut self, work: &UpdateWork<'_>, pods: &Table<PodRow>, now: Stamp) {
        let (Some(baseline), Some(components_before)) = (&mut self.baseline, &self.components_before) else {
            return;
        };
        let update = work.update;
        let Working { tracker, placements, compared_at, has_starting_pods, last_busy, .. } =
            &mut *self.working;
        *compared_at = now;

        let ended = update.fleet.last_completion().unwrap_or_default().max(*last_busy);
        let may_wait = update.is_rolling() && now.since(ended) < NODE_PHASE;
        let record = &self.record;
        let mut comparison = Comparison {
            work,
            baseline,
            placements,
            pods,
            record,
            tracker,
            now,
            may_wait,
            is_settling: false,
        };
        let mut faults = comparison.run();
        *has_starting_pods = comparison.is_settling && may_wait;

        // The components of a node in progress are expected to be down, and counting them reads every pod.
        if update.fleet.active().is_empty() && update.fleet.totals().pending() == 0 {
            let is_responsible = |pod: &PodRow| is_responsible_for(pod, work, tracker);
            faults.extend(components(work).find_faults(components_before, is_responsible));
        }

        if update.is_rolling() || count_decisive(&faults) < count_decisive(&self.faults) {
            self.faults = faults;
        }
    }

    /// Returns whether other workloads depend on `app`, so that its failure may explain theirs.
    pub fn is_system(&self, app: &Application) -> bool {
        app.namespace == "kube-system"
            || self.baseline.as_ref().is_some_and(|baseline| baseline.is_critical(app))
    }
}

fn count_decisive(faults: &[Fault]) -> usize {
    faults.iter().filter(|fault| fault.link.is_decisive()).count()
}

fn components<'a>(work: &UpdateWork<'a>) -> Components<'a> {
    Components { specs: &work.update.components, update: work.update, cluster: work.cluster }
}

/// Returns whether the update is why a pod of a system component is not Ready.
fn is_responsible_for(pod: &PodRow, work: &UpdateWork<'_>, tracker: &ImpactTracker) -> bool {
    if !pod.mirror {
        return tracker.displaced().any(|key| key == Some(&pod.key));
    }

    // Static pods are also upgraded without a visible change of their node.
    let node = pod.node.as_ref().and_then(|node| work.update.track(node));
    node.is_some_and(|track| !track.is_skipped) && unready_since(pod) >= work.update.began()
}
