//! Advances the state of a rolling update by comparing each observation of the cluster with the previous one.

use super::configs::ConfigState;
use super::estimate::UpdateSample;
use super::missed::MissedPeriod;
use super::phase::NodePhase;
use super::timeline::{Entries, TimelineEntry, TimelineEvent};
use super::tracker::NodeTracker;
use super::{ObserveContext, PodCounts, UpdateEnd, UpdateStage, UpdateTarget, WatchedUpdate};
use crate::base::ids::NodeName;
use crate::base::text::pluralize;
use crate::base::time::{Stamp, format_duration};
use crate::cluster::node::Readiness;
use crate::cluster::pod::PodRow;
use crate::cluster::state::ClusterState;
use crate::observe::timing::{NODE_UPDATE, TOOL_PERIOD, WATCH_LAG};
use std::collections::BTreeSet;
use std::time::Duration;

/// The maximum number of unready critical pods to list.
const MAX_UNREADY_PODS: usize = 3;
/// A longer gap between observations counts as missing data.
const MAX_OBSERVATION_GAP: Duration = Duration::from_mins(2);
/// How long activity that never became a rolling update is remembered.
pub(super) const FORGET_AFTER: Duration = Duration::from_mins(30);

impl WatchedUpdate {
    /// Updates the state from the current cluster state. Call this only after the nodes have been listed.
    pub fn observe(&mut self, now: Stamp, cluster: &ClusterState) {
        let is_first = self.seen.is_none();
        if is_first
            && !cluster.has_pods_and_budgets()
            && now.since(*self.awaits_pods.get_or_insert(now)) < WATCH_LAG
        {
            return;
        }

        let last = self.seen.unwrap_or(Stamp(0));
        let now = now.max(last);
        let mut entries = Vec::new();
        self.record_gaps(now, cluster, &mut entries);
        self.seen = Some(now);
        if is_first {
            self.initialize(now, cluster);
            self.missed = self.find_missed_start(now, cluster);
        } else if let (UpdateStage::Rolling { began }, true) =
            (self.stage, std::mem::take(&mut *self.is_restored))
        {
            // Which pods an earlier process saw moving is not stored.
            self.missed = Some(MissedPeriod { from: self.missed.map_or(began, |it| it.from), until: now });
        }

        let is_rolling = self.is_rolling();
        let down_timeout = self.down_timeout();
        let before: BTreeSet<NodeName> = self.updating_node_names();
        self.sync_nodes(now, cluster, &mut entries);

        self.read_configs(cluster);

        let is_live = self.is_live;
        let gaps = &self.sight;
        let ctx = ObserveContext { cluster, last, now, is_rolling, down_timeout, is_live, gaps };
        for track in self.tracks.values_mut() {
            track.observe(&ctx, &mut entries);
        }
        self.promote_surge_nodes(now);
        self.update_driver(now, cluster, &mut entries);
        self.is_listed = self.tracks.values().any(|track| track.was_listed);

        let has_activity = self.has_update_activity(&before);
        let mut is_new_update = false;
        if !self.is_rolling() && has_activity {
            let began = entries.iter().map(|entry| entry.at).min().unwrap_or(now);
            is_new_update = self.begin(began.min(now), is_first, &before);
        }

        self.note_surge_evidence();
        self.record_samples(now, &before);
        self.evaluate_nodes(now, &mut entries);
        self.update_scope(cluster);
        if is_new_update {
            self.report_start(is_first, &entries);
        }

        if self.stage == UpdateStage::Idle {
            self.refresh_baseline();
            self.apps.reset();
        } else {
            entries.drain(..).for_each(|entry| self.timeline.push(entry));
            self.observe_applications(now, cluster);
            self.report_stalls(now, cluster);
            self.report_quotes(now);
            self.end_if_finished(now);
            self.forget_if_idle(now, cluster);
        }

        self.remember_pods(now, cluster);
        self.update_outlook(now, cluster);
        self.count_pods(now, cluster);
    }

    /// Restores the state saved by an earlier process, keeping any explicit watch arguments. The next
    /// observation reports what was missed.
    pub fn restore(&mut self, saved: Self) {
        let args = std::mem::take(&mut self.args);
        *self = saved;
        *self.is_restored = true;
        if args.is_explicit() {
            self.args = args;
        }
    }

    fn record_gaps(&mut self, now: Stamp, cluster: &ClusterState, entries: &mut Entries) {
        let was_live = self.is_live || self.live.is_none();
        let is_live = self.sight.update_liveness(cluster.is_live(), was_live, now);
        if let Some(last) =
            self.live.filter(|last| !is_live || !was_live || now.since(*last) > MAX_OBSERVATION_GAP)
        {
            self.sight.record_gap(last, now);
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

    /// Records the first observation as the baseline, except for node updates that are already in progress.
    fn initialize(&mut self, now: Stamp, cluster: &ClusterState) {
        for row in cluster.nodes.values() {
            if self.selects(row) {
                self.tracks.insert(row.name.clone(), NodeTracker::new(row, now));
            }
        }

        let is_mixed = self.has_mixed_versions();
        let is_marked = self.tracks.values().any(|track| track.is_marked());
        // Pools can differ in version for a long time, so only a difference within a pool explains its old
        // cordons.
        let pooled = cluster.nodes.values().filter_map(|row| Some((row.pool()?, row.version.as_str())));
        let versions: BTreeSet<(&str, &str)> = pooled.collect();
        let is_pool_mixed = |pool: &str| versions.iter().filter(|(other, _)| *other == pool).count() > 1;
        let args = self.args.since;

        for row in cluster.nodes.values() {
            let Some(track) = self.tracks.get_mut(&row.name) else { continue };
            let is_evident = is_marked || (row.cordoned && row.pool().map_or(is_mixed, is_pool_mixed));
            track.classify_initial_state(row, now, is_evident);
            let stamps = [row.created, row.ready_since].into_iter().flatten();
            let latest = stamps.max().filter(|_| row.is_ready());
            track.done_at = latest;
            track.was_updated = args.is_some_and(|since| latest.is_some_and(|at| at >= since));
        }
        self.presume_surge_nodes(now, cluster);
    }

    /// Returns whether the nodes run different kubelet versions.
    pub(super) fn has_mixed_versions(&self) -> bool {
        let versions = self.tracks.values().map(|track| track.now.version.as_str());
        versions.filter(|version| !version.is_empty()).collect::<BTreeSet<_>>().len() > 1
    }

    fn updating_node_names(&self) -> BTreeSet<NodeName> {
        let updating = self.tracks.values().filter(|track| track.phase.is_unfinished());
        updating.map(|track| track.name.clone()).collect()
    }

    pub(super) fn down_timeout(&self) -> Duration {
        match self.phase_duration(NodePhase::Down) {
            Some((_, p90)) => (p90 * 5).max(Duration::from_mins(1)),
            None => NODE_UPDATE,
        }
    }

    /// Returns whether there is activity that may turn out to be a rolling update.
    fn has_update_activity(&self, before: &BTreeSet<NodeName>) -> bool {
        let began = |track: &NodeTracker| {
            let is_updating = track.phase.is_unfinished() || (track.just_ended && !track.has_crashed());
            is_updating && !track.is_extra && !before.contains(&track.name)
        };
        let has_ended = matches!(self.stage, UpdateStage::Ended { .. });
        let is_marked = !has_ended && self.tracks.values().any(|track| track.is_marked());
        let has_pending_nodes = || {
            let target = UpdateTarget::infer(&self.args, self.tracks.values(), false);
            self.tracks.values().any(|track| !target.is_met(track))
        };
        let is_explicit = self.stage == UpdateStage::Idle && self.args.is_explicit();
        self.tracks.values().any(began) || is_marked || (is_explicit && has_pending_nodes())
    }

    /// Starts tracking an update. Returns `false` if a stopped update resumes instead.
    fn begin(&mut self, began: Stamp, is_first: bool, before: &BTreeSet<NodeName>) -> bool {
        if let UpdateStage::Ended { began, how: UpdateEnd::Stopped, .. } = self.stage {
            self.stage = UpdateStage::Rolling { began };
            return false;
        }

        let is_first_update = self.stage == UpdateStage::Idle;
        self.missed = self.missed.filter(|it| is_first_update && began.since(it.until) <= TOOL_PERIOD);
        self.was_mixed = self.has_mixed_versions();
        let began = self.args.since.filter(|_| is_first).unwrap_or(began);
        self.stage = UpdateStage::Rolling { began };
        self.before.clone_from(&self.pods);
        self.timeline = super::Timeline::default();
        self.apps.reset();
        self.blocks = crate::observe::block_log::BlockLog::default();
        self.aim = UpdateTarget::Unknown;

        self.samples = Vec::new();
        self.intervals = Vec::new();
        self.together = Vec::new();
        self.reported_stall = None;
        *self.quotes = super::quotes::Quotes::default();
        self.has_surge_evidence = false;
        self.tracks.retain(|_, track| !track.is_retired);

        for track in self.tracks.values_mut() {
            let is_new = track.just_ended || (track.phase.is_unfinished() && !before.contains(&track.name));
            track.was_listed = track.marks.is_listed;
            track.config = match track.config {
                _ if self.outdated_configs.is_empty() => None,
                Some(ConfigState::Applied) => Some(ConfigState::Current),
                other => other,
            };
            track.has_evidence = false;
            track.was_stuck = false;
            track.is_held_back = false;
            track.note_evidence();

            if !track.is_extra && !track.just_ended {
                track.replaces = None;
                track.arrival = None;
            }

            if is_new {
                track.start = track.baseline.clone();
                track.updates = 0;
            } else if !track.phase.is_unfinished() {
                track.start = track.now.clone();
                track.updates = 0;
                track.flaps = 0;
                track.took = None;
                track.changed.clear();
                track.was_ill = track.readiness != Readiness::Ready;
            }
        }
        true
    }

    /// Adds the first timeline entries. `entries` are those of the current observation, which follow them.
    fn report_start(&mut self, is_first: bool, entries: &[TimelineEntry]) {
        let Some(began) = self.began() else { return };
        let nodes = pluralize(self.progress().1, "node");
        let is_updating = self.tracks.values().any(|track| track.phase.is_unfinished());
        let is_explicit = self.args.is_explicit();
        let text = match (is_first, is_updating) {
            (true, false) if is_explicit => format!(
                "watching {nodes}, no update in progress; manually replace any that do not match the target"
            ),
            (true, _) => format!("rolling update detected: {nodes}"),
            // pitstop taints the nodes of a roll one at a time, so the first taint does not show how many
            // there are.
            (false, _) if self.is_listed => "rolling update started".to_owned(),
            (false, _) => format!("rolling update started: {nodes}"),
        };
        self.timeline.push(TimelineEntry::new(began, TimelineEvent::Began, text));

        let surges = self.tracks.values().filter(|track| track.is_extra).map(NodeTracker::joined_entry);
        for entry in surges.filter(|entry| !entries.contains(entry)) {
            self.timeline.push(entry);
        }
    }

    fn record_samples(&mut self, now: Stamp, before: &BTreeSet<NodeName>) {
        let active = || self.tracks.values().filter(|track| track.phase.is_active() && !track.is_extra);
        let started = active().filter(|track| !before.contains(&track.name));
        let started: Vec<_> = started.filter_map(|track| Some((track.role, track.entered?))).collect();
        let busy = active().count();
        if let (Some((_, at)), true) = (started.first(), busy == started.len()) {
            let ended = self.tracks.values().filter(|track| track.took.is_some());
            if let Some(track) = ended.max_by_key(|track| track.done_at)
                && let Some(done) = track.done_at
            {
                self.intervals.push((track.role, at.since(done)));
            }
        }
        self.together.extend(started.iter().map(|(role, _)| (*role, busy)));

        let is_roll = self.tracks.values().any(|track| track.just_ended) && self.is_recognized();
        for track in self.tracks.values_mut().filter(|track| track.just_ended) {
            // Outside a rolling update, nothing suggests that an empty node was serviced while it was
            // cordoned.
            let is_empty = (is_roll || track.was_listed) && track.load.is_known && track.load.left == 0;
            let is_updating = !track.changed.is_empty() || is_empty || track.has_drained;
            track.updates += u32::from(is_updating);
            track.done_at = Some(if track.since.0 == 0 { now } else { track.since });

            let took = track.took.filter(|took| !took.is_zero());
            if let (true, Some(entered), Some(took)) = (is_updating, track.entered, took) {
                self.samples.push(UpdateSample {
                    node: track.name.clone(),
                    role: track.role,
                    entered,
                    took,
                    blocked: track.blocked.min(took),
                    spent: track.spent.clone(),
                });
            }
        }
    }

    /// Infers the target again and marks each idle node as done or waiting.
    fn evaluate_nodes(&mut self, now: Stamp, entries: &mut Entries) {
        let is_rolling = self.is_rolling();
        // A surge node shows the new version, but what happens to it is not part of the update.
        let members = self.tracks.values().filter(|track| !track.is_extra || track.updates == 0);
        let target = if self.is_rolled_back() {
            self.aim.clone()
        } else {
            UpdateTarget::infer(&self.args, members, is_rolling)
        };

        if target != self.aim && is_rolling && target != UpdateTarget::Unknown {
            let text = format!("rolling update: {}", target.describe());
            entries.push(TimelineEntry::new(now, TimelineEvent::Target, text));
        }
        if is_rolling || self.stage == UpdateStage::Idle {
            self.aim = target;
        }

        for track in self.tracks.values_mut() {
            let has_ended = std::mem::take(&mut track.just_ended);
            if track.phase.is_unfinished() {
                continue;
            }

            let is_met = self.aim.is_met(track);
            let phase = if is_met { NodePhase::Done } else { NodePhase::Waiting };
            if has_ended {
                let changes = track.baseline.describe_changes(&track.now);
                let took = track.took.map(format_duration).unwrap_or_default();
                let name = &track.name;
                let text = match (is_met, changes.is_empty()) {
                    (true, true) if !track.midway && !track.now.boot_id.is_empty() => {
                        format!("{name} done in {took}: drained, not rebooted")
                    }
                    (true, true) => format!("{name} done in {took}"),
                    (true, false) => format!("{name} done in {took}: {changes}"),
                    (false, true) => format!("{name} is schedulable again, unchanged"),
                    (false, false) => {
                        format!("{name} is back after {took} ({changes}) but does not match the target yet")
                    }
                };
                let event = if is_met { TimelineEvent::Done } else { TimelineEvent::GivenUp };
                entries.push(track.timeline_entry(track.done_at.unwrap_or(now), event, text));
            }

            if phase != track.phase {
                track.phase = phase;
                track.since = track.done_at.filter(|_| has_ended).unwrap_or(now);
            }
            if track.readiness == Readiness::Ready && track.baseline != track.now {
                track.baseline = track.now.clone();
            }
        }
    }

    fn refresh_baseline(&mut self) {
        for track in self.tracks.values_mut() {
            if track.readiness == Readiness::Ready && track.start != track.now {
                track.start = track.now.clone();
            }
        }
    }

    /// Discards activity that never became a rolling update. The remaining cordons then predate the next
    /// update, which does not wait for them to be lifted.
    fn forget_if_idle(&mut self, now: Stamp, cluster: &ClusterState) {
        let UpdateStage::Rolling { began } = self.stage else { return };
        if !self.is_live || self.is_recognized() {
            return;
        }

        if !self.tracks.values().any(NodeTracker::is_touched) && !self.has_harmed_applications() {
            // Every cordon was lifted again, or its node was scaled down.
            self.stage = UpdateStage::Idle;
            self.driver = None;
        } else if self.idle_time(began, now) > FORGET_AFTER
            && self.active_nodes().iter().all(|track| track.is_only_cordoned())
        {
            let args = self.args.clone();
            let selector = self.selector.take();
            *self =
                Self { args, selector, seen: self.seen, live: self.live, is_live: true, ..Self::default() };
            self.initialize(now, cluster);
            for track in self.tracks.values_mut() {
                track.was_cordoned = track.is_unschedulable;
                track.midway = false;
            }
        }
    }

    /// Describes the unready system-critical pods that may delay the update. kops, for example, starts no
    /// further node while one is unready.
    fn unready_critical_pods(&self, cluster: &ClusterState) -> Vec<String> {
        let is_updating =
            |node: &NodeName| self.tracks.get(node).is_some_and(|track| track.phase.is_unfinished());
        let critical = cluster.pods().unready().filter(|pod| pod.priority_class.starts_with("system-"));
        let unexpected = critical.filter(|pod| !pod.node.as_ref().is_some_and(is_updating));
        let describe =
            |pod: &PodRow| format!("{} ({})", pod.key, pod.waiting.as_deref().unwrap_or("not Ready"));
        unexpected.take(MAX_UNREADY_PODS).map(describe).collect()
    }

    fn count_pods(&mut self, now: Stamp, cluster: &ClusterState) {
        let interval = self.scan_interval(cluster);
        let is_due = self.tallied.is_none_or(|at| now.since(at) >= interval);
        if cluster.has_pods_and_budgets() && is_due {
            self.tallied = Some(now);
            self.pods = Some(PodCounts::from_pods(cluster.pods().rows()));
            self.unwell = self.unready_critical_pods(cluster);
            if self.before.is_none() && self.stage != UpdateStage::Idle {
                self.before.clone_from(&self.pods);
            }
        }
    }
}
