//! Advances the state of a rolling update by comparing each observation of the cluster with the previous one.

use super::delays::stall_log::{self, ReportedStall};
use super::delays::standstill;
use super::extent::facts::Facts;
use super::extent::missed::MissedPeriod;
use super::extent::scope;
use super::harm::blame::UpdateWork;
use super::nodes::configs::ConfigState;
use super::nodes::phase::NodePhase;
use super::nodes::replacement::NodeSync;
use super::nodes::tracker::NodeTracker;
use super::nodes::{earlier_cordons, surge};
use super::prediction::timings::Timings;
use super::summary::ending::Ending;
use super::summary::timeline::{Entries, TimelineEntry, TimelineEvent};
use super::{ObserveContext, UpdateEnd, UpdateStage, UpdateTarget, WatchedUpdate};
use crate::base::ids::NodeName;
use crate::base::text::pluralize;
use crate::base::time::{Stamp, format_duration};
use crate::cluster::feed::TableKind;
use crate::cluster::node::Readiness;
use crate::cluster::state::ClusterState;
use crate::observe::timing::TOOL_PERIOD;
use std::collections::BTreeSet;
use std::time::Duration;

/// How long activity that never became a rolling update is remembered.
pub(super) const FORGET_AFTER: Duration = Duration::from_mins(30);

impl WatchedUpdate {
    /// Updates the state from the current cluster state. Call this only after the nodes have been listed.
    pub fn observe(&mut self, now: Stamp, cluster: &ClusterState) {
        if self.coverage.waits_for_pods(now, cluster) {
            return;
        }

        let is_first = self.coverage.seen.is_none();
        let is_restored = std::mem::take(&mut *self.coverage.is_restored);
        let last = self.coverage.seen.unwrap_or(Stamp(0));
        let now = now.max(last);
        let mut entries = Vec::new();
        self.coverage.observe(now, cluster, self.is_rolling(), &mut entries);
        if is_first {
            self.initialize(now, cluster);
            self.coverage.missed = MissedPeriod::find(&self.fleet.tracks, &self.args, now, cluster);
        } else if let (UpdateStage::Rolling { began }, true) = (self.stage, is_restored) {
            // Which pods an earlier process saw moving is not stored.
            let from = self.coverage.missed.map_or(began, |missed| missed.from);
            self.coverage.missed = Some(MissedPeriod { from, until: now });
        }

        self.separate_earlier_cordons(now, cluster);
        let before = self.fleet.updating_node_names();
        let follows_runs = self.is_rolling() && before.is_empty() && self.fleet.has_only_single_node_runs();
        self.observe_nodes(last, now, cluster, &mut entries);

        let has_activity = self.has_update_activity(&before);
        let mut is_new_update = false;
        if has_activity && (!self.is_rolling() || follows_runs && self.has_other_work_begun()) {
            let began = entries.iter().map(|entry| entry.at).min().unwrap_or(now);
            is_new_update = self.begin(began.min(now), is_first, &before);
        }

        surge::note_surge_evidence(&mut self.fleet);
        self.record_samples(now, &before);
        self.evaluate_nodes(now, &mut entries);
        let Self { args, selector, stage, target, driver, fleet, .. } = self;
        let facts = Facts { args, selector: selector.as_ref(), stage: *stage, target, driver };
        scope::update_scope(fleet, facts, cluster);
        if is_new_update {
            self.report_start(is_first, &entries);
        }

        self.observe_node_health(now, cluster);
        self.deleted.prune(now, cluster);
        if self.stage == UpdateStage::Idle {
            self.refresh_baseline();
            self.apps.reset();
            self.node_health.reset();
        } else {
            self.timeline.extend(entries);
            self.observe_applications(now, cluster);
            standstill::explain(&mut self.fleet, now, cluster);
            self.report_stalls(now, cluster);
            let entries = self.with_quotes(|quotes, update| quotes.report(update, now));
            self.timeline.extend(entries);
            self.end_if_finished(now, cluster);
            self.forget_if_idle(now, cluster);
        }

        self.remember_pods(now, cluster);
        self.update_outlook(now, cluster);
        if cluster.has_pods_and_budgets() && self.census.is_due(now, self.batching(cluster).scan_interval()) {
            self.census.count(now, cluster, &self.fleet.tracks, self.stage);
        }
    }

    /// Brings the nodes and the driver up to date. `last` is the time of the previous observation.
    fn observe_nodes(&mut self, last: Stamp, now: Stamp, cluster: &ClusterState, entries: &mut Entries) {
        let down_timeout = self.timings.down_timeout();
        let has_more_pending_pods = self.census.has_more_pending();
        let Self { args, selector, stage, target, driver, fleet, timings, deleted, coverage, .. } = self;
        let facts = Facts { args, selector: selector.as_ref(), stage: *stage, target, driver };
        NodeSync { fleet, timings, deleted, facts, has_more_pending_pods }.run(now, cluster, entries);
        fleet.outdated_configs.read(&mut fleet.tracks, *stage, cluster);

        let (is_rolling, is_live) = (stage.is_rolling(), coverage.is_live);
        let ctx =
            ObserveContext { cluster, last, now, is_rolling, down_timeout, is_live, gaps: &coverage.gaps };
        for track in fleet.tracks.values_mut() {
            track.observe(&ctx, entries);
        }

        surge::promote_surge_nodes(fleet, facts, now);
        self.driver.observe(&ctx, &self.fleet.tracks, self.selector.is_some(), entries);
        self.fleet.is_listed = self.fleet.tracks.values().any(|track| track.was_listed);
    }

    /// Starts over if all that has been tracked turns out to precede the tool that has now arrived.
    fn separate_earlier_cordons(&mut self, now: Stamp, cluster: &ClusterState) {
        let has_reset = earlier_cordons::separate(&mut self.fleet, self.driver.is_tool, now, cluster);
        if has_reset && self.is_rolling() && !self.args.is_explicit() && self.fleet.touched().next().is_none()
        {
            self.stage = UpdateStage::Idle;
            self.driver.name = None;
            self.coverage.missed = None;
        }
    }

    fn observe_node_health(&mut self, now: Stamp, cluster: &ClusterState) {
        if cluster.is_live() {
            let mut log = std::mem::take(&mut self.node_health);
            log.observe(&UpdateWork { update: self, cluster, deleted: &self.deleted }, now);
            self.node_health = log;
        }
    }

    fn observe_applications(&mut self, now: Stamp, cluster: &ClusterState) {
        if self.is_rolling() && cluster.is_available(TableKind::Pods) {
            if !self.apps.has_baseline() {
                self.note_late_baseline(now, cluster);
            }
            for deletion in self.deleted.take_forced(cluster) {
                let entry = TimelineEntry::new(now, TimelineEvent::ForcedDeletion, deletion.to_string());
                self.timeline.push(TimelineEntry { node: Some(deletion.node.clone()), ..entry });
                self.apps.record.forced_deletions.push(deletion);
            }
        }

        let mut apps = std::mem::take(&mut self.apps);
        let entries = apps.observe(&UpdateWork { update: self, cluster, deleted: &self.deleted }, now);
        self.timeline.extend(entries);
        self.apps = apps;
    }

    /// Notes what may have happened to the pods before they are first read.
    fn note_late_baseline(&mut self, now: Stamp, cluster: &ClusterState) {
        if let (true, Some(began)) = (self.apps.is_unobserved, self.began()) {
            let from = self.coverage.missed.map_or(began, |missed| missed.from);
            self.coverage.missed = Some(MissedPeriod { from, until: now });
        }

        // Pods outlive their Node by a minute at most, so an update in progress has deleted it.
        if self.coverage.missed.is_some() {
            let nodes = cluster
                .pods()
                .all()
                .filter(|pod| pod.has_ready_condition)
                .filter_map(|pod| pod.node.as_ref());
            for node in nodes.filter(|node| !cluster.nodes.contains_key(node)) {
                self.deleted.add(node.clone(), now, true);
            }
        }
    }

    fn update_outlook(&mut self, now: Stamp, cluster: &ClusterState) {
        let mut outlook = std::mem::take(&mut self.outlook);
        let mut entries = Vec::new();
        outlook.refresh(self, now, cluster, &mut entries);
        self.timeline.extend(entries);
        self.outlook = outlook;
    }

    /// Adds timeline entries for new blocks and for stalls that started or cleared.
    fn report_stalls(&mut self, now: Stamp, cluster: &ClusterState) {
        if !self.coverage.is_live {
            return;
        }

        stall_log::report_blocks(&mut self.fleet.tracks, now, &mut self.blocks, &mut self.timeline);
        let stalls = self.stalls(now);
        stall_log::mark_stuck_nodes(&mut self.fleet.tracks, &stalls, cluster);
        self.reported_stall.update(
            stalls.into_iter().next(),
            self.stage.is_rolling(),
            now,
            &mut self.timeline,
        );
    }

    fn end_if_finished(&mut self, now: Stamp, cluster: &ClusterState) {
        match self.stage {
            // The result says whether the remedy has restored its count.
            UpdateStage::Rolling { .. } if self.assistance.has_running_remedy() => {}
            UpdateStage::Rolling { began } => {
                let Some(how) = Ending::new(self).due_end(began, now) else { return self.surveys.reopen() };
                // Any other result stands, even if it lacks the latest changes.
                let is_unproven = how == UpdateEnd::Complete && self.surveys.reject_doubtful(now);
                if is_unproven || !self.surveys.close(now, cluster) {
                    return;
                }

                let last_node = self.fleet.counted().filter_map(|track| track.done_at).max();
                self.stage =
                    UpdateStage::Ended { began, at: last_node.filter(|at| *at >= began).unwrap_or(now), how };
                self.coverage.judged_at = Some(now);
                self.timeline.push(TimelineEntry::new(now, TimelineEvent::Ended, self.describe_outcome()));
            }
            // A failed node or application can still recover.
            UpdateStage::Ended { began, at, how: UpdateEnd::Failed | UpdateEnd::Unknown }
                if self.fleet.active().is_empty() =>
            {
                self.stage = UpdateStage::Ended { began, at, how: Ending::new(self).result() };
            }
            UpdateStage::Idle | UpdateStage::Ended { .. } => {}
        }
    }

    /// Restores the state saved by an earlier process, keeping any explicit watch arguments. The next
    /// observation reports what was missed.
    pub fn restore(&mut self, saved: Self) {
        let args = std::mem::take(&mut self.args);
        let components = std::mem::take(&mut self.components);
        let assistance = std::mem::take(&mut self.assistance);
        *self = Self { components, assistance, ..saved };
        self.coverage.resume();
        if args.is_explicit() {
            self.args = args;
        }
    }

    /// Records the first observation as the baseline, except for node updates that are already in progress.
    fn initialize(&mut self, now: Stamp, cluster: &ClusterState) {
        for row in cluster.nodes.values() {
            if self.selects(row) {
                self.fleet.tracks.insert(row.name.clone(), NodeTracker::new(row, now));
            }
        }

        self.lasting_exclusions = super::harm::load_balancers::find_lasting_exclusions(cluster);
        let is_mixed = self.fleet.has_mixed_versions();
        let is_marked = self.fleet.tracks.values().any(|track| track.is_marked());
        // Pools can differ in version for a long time, so only a difference within a pool explains its old
        // cordons.
        let pooled = cluster.nodes.values().filter_map(|row| Some((row.pool()?, row.version.as_str())));
        let versions: BTreeSet<(&str, &str)> = pooled.collect();
        let is_pool_mixed = |pool: &str| versions.iter().filter(|(other, _)| *other == pool).count() > 1;
        let args = self.args.since;

        for row in cluster.nodes.values() {
            let Some(track) = self.fleet.tracks.get_mut(&row.name) else { continue };
            let is_evident = is_marked || (row.cordoned && row.pool().map_or(is_mixed, is_pool_mixed));
            track.classify_initial_state(row, now, is_evident);
            let stamps = [row.created, row.ready_since].into_iter().flatten();
            let latest = stamps.max().filter(|_| row.is_ready());
            track.done_at = latest;
            track.was_updated = args.is_some_and(|since| latest.is_some_and(|at| at >= since));
        }
        surge::presume_surge_nodes(&mut self.fleet, now, cluster);
    }

    /// Returns whether there is activity that may turn out to be a rolling update.
    fn has_update_activity(&self, before: &BTreeSet<NodeName>) -> bool {
        let began = |track: &NodeTracker| {
            let is_updating = track.phase.is_unfinished() || (track.just_ended && !track.has_crashed());
            is_updating && !track.is_extra && !before.contains(&track.name)
        };
        let has_ended = matches!(self.stage, UpdateStage::Ended { .. });
        let is_marked = !has_ended && self.fleet.tracks.values().any(|track| track.is_marked());
        let has_pending_nodes = || {
            let target = UpdateTarget::infer(&self.args, self.fleet.tracks.values(), false);
            self.fleet.tracks.values().any(|track| !target.is_met(track))
        };
        let is_explicit = self.stage == UpdateStage::Idle && self.args.is_explicit();
        // An update that has only just reached its target still needs a result.
        let is_unjudged = || {
            self.coverage.missed.is_some() || self.fleet.tracks.values().any(NodeTracker::is_out_of_service)
        };
        self.fleet.tracks.values().any(began)
            || is_marked
            || (is_explicit && (has_pending_nodes() || is_unjudged()))
    }

    /// Returns whether more is in progress than pitstop's runs on single nodes and failures of nodes.
    fn has_other_work_begun(&self) -> bool {
        let is_serviced = |track: &NodeTracker| {
            let has_begun = (track.phase.is_unfinished() && track.had_cordon)
                || (track.just_ended && !track.has_crashed());
            track.is_marked() || (has_begun && !track.is_single_node_run)
        };
        !self.args.is_explicit() && self.fleet.tracks.values().any(is_serviced)
    }

    /// Starts tracking an update. Returns `false` if a stopped update resumes instead.
    fn begin(&mut self, began: Stamp, is_first: bool, before: &BTreeSet<NodeName>) -> bool {
        self.surveys.reopen();
        if let UpdateStage::Ended { began, how: UpdateEnd::Stopped, .. } = self.stage {
            self.stage = UpdateStage::Rolling { began };
            return false;
        }

        let is_first_update = self.stage == UpdateStage::Idle;
        self.coverage.missed =
            self.coverage.missed.filter(|it| is_first_update && began.since(it.until) <= TOOL_PERIOD);
        self.fleet.was_mixed = self.fleet.has_mixed_versions();
        let began = self.args.since.filter(|_| is_first).unwrap_or(began);
        self.stage = UpdateStage::Rolling { began };
        self.census.before.clone_from(&self.census.current);
        self.timeline = super::Timeline::default();
        self.assistance.begin_update();
        self.apps.reset();
        self.node_health.reset();
        self.blocks = crate::observe::block_log::BlockLog::default();
        self.target = UpdateTarget::Unknown;

        self.timings = Timings::default();
        self.reported_stall = ReportedStall::default();
        *self.quotes = super::delays::quotes::Quotes::default();
        self.fleet.has_surge_evidence = false;
        self.fleet.tracks.retain(|_, track| !track.is_retired);

        for track in self.fleet.tracks.values_mut() {
            let is_new = track.just_ended || (track.phase.is_unfinished() && !before.contains(&track.name));
            track.was_listed = track.marks.is_listed;
            track.config = match track.config {
                _ if self.fleet.outdated_configs.is_empty() => None,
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
                track.was_unready = track.readiness != Readiness::Ready;
            }
        }
        true
    }

    /// Adds the first timeline entries. `entries` are those of the current observation, which follow them.
    fn report_start(&mut self, is_first: bool, entries: &[TimelineEntry]) {
        let Some(began) = self.began() else { return };
        let nodes = pluralize(self.progress().1, "node");
        let is_updating = self.fleet.tracks.values().any(|track| track.phase.is_unfinished());
        let is_explicit = self.args.is_explicit();
        let text = match (is_first, is_updating) {
            (true, false) if is_explicit && self.fleet.totals().pending() == 0 => {
                format!("watching {nodes}, none of which is waiting for an update")
            }
            (true, false) if is_explicit => format!(
                "watching {nodes}, no update in progress; manually replace any that do not match the target"
            ),
            (true, _) => format!("rolling update detected: {nodes}"),
            // pitstop taints the nodes of a roll one at a time, so the first taint does not show how many
            // there are.
            (false, _) if self.fleet.is_listed => "rolling update started".to_owned(),
            (false, _) => format!("rolling update started: {nodes}"),
        };
        self.timeline.push(TimelineEntry::new(began, TimelineEvent::Began, text));

        let surges = self.fleet.tracks.values().filter(|track| track.is_extra).map(NodeTracker::joined_entry);
        for entry in surges.filter(|entry| !entries.contains(entry)) {
            self.timeline.push(entry);
        }
    }

    /// Counts and times the node updates that have just started or ended.
    fn record_samples(&mut self, now: Stamp, before: &BTreeSet<NodeName>) {
        self.timings.record_starts(&self.fleet.tracks, before);

        let is_roll = self.fleet.tracks.values().any(|track| track.just_ended) && self.is_recognized();
        for track in self.fleet.tracks.values_mut().filter(|track| track.just_ended) {
            track.done_at = Some(if track.since.0 == 0 { now } else { track.since });

            // Outside a rolling update, nothing suggests that an empty node was serviced while it was
            // cordoned.
            let is_empty = (is_roll || track.was_listed) && track.load.is_known && track.load.left == 0;
            if !track.changed.is_empty() || is_empty || track.has_drained {
                track.updates += 1;
                self.timings.record_end(track);
            }
        }
    }

    /// Infers the target again and marks each idle node as done or waiting.
    fn evaluate_nodes(&mut self, now: Stamp, entries: &mut Entries) {
        let is_rolling = self.is_rolling();
        // A surge node shows the new version, but what happens to it is not part of the update.
        let members = self.fleet.tracks.values().filter(|track| !track.is_extra || track.updates == 0);
        let target = if self.fleet.is_rolled_back() {
            self.target.clone()
        } else {
            UpdateTarget::infer(&self.args, members, is_rolling)
        };

        if target != self.target && is_rolling && target != UpdateTarget::Unknown {
            let text = format!("rolling update: {}", target.describe());
            entries.push(TimelineEntry::new(now, TimelineEvent::Target, text));
        }
        if is_rolling || self.stage == UpdateStage::Idle {
            self.target = target;
        }

        for track in self.fleet.tracks.values_mut() {
            let has_ended = std::mem::take(&mut track.just_ended);
            if track.phase.is_unfinished() {
                continue;
            }

            let is_met = self.target.is_met(track) && !track.is_out_of_service();
            let phase = if is_met { NodePhase::Done } else { NodePhase::Waiting };
            if has_ended {
                let changes = track.baseline.describe_changes(&track.now);
                let took = track.took.map(format_duration).unwrap_or_default();
                let name = &track.name;
                let has_crashed = is_met && track.updates > 1 && track.has_crashed();
                let text = match (is_met, changes.is_empty()) {
                    _ if has_crashed => format!("{name} is back after an unplanned reboot"),
                    (true, true) if !track.midway && !track.now.boot_id.is_empty() => {
                        format!("{name} done in {took}: drained, not rebooted")
                    }
                    (true, true) => format!("{name} done in {took}"),
                    (true, false) => format!("{name} done in {took}: {changes}"),
                    (false, true) if track.is_unschedulable => {
                        format!("{name} is unchanged, and cordoned as before")
                    }
                    (false, true) => format!("{name} is schedulable again, unchanged"),
                    (false, false) => {
                        format!("{name} is back after {took} ({changes}) but does not match the target yet")
                    }
                };
                let event = match (has_crashed, is_met) {
                    (true, _) => TimelineEvent::Flapped,
                    (false, true) => TimelineEvent::Done,
                    (false, false) => TimelineEvent::GivenUp,
                };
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
        for track in self.fleet.tracks.values_mut() {
            if track.readiness == Readiness::Ready && track.start != track.now {
                track.start = track.now.clone();
            }
        }
    }

    /// Discards activity that never became a rolling update. The remaining cordons then predate the next
    /// update, which does not wait for them to be lifted.
    fn forget_if_idle(&mut self, now: Stamp, cluster: &ClusterState) {
        let UpdateStage::Rolling { began } = self.stage else { return };
        if !self.coverage.is_live || self.is_recognized() {
            return;
        }

        if !self.fleet.tracks.values().any(NodeTracker::is_touched) && !self.has_harmed_applications() {
            // Every cordon was lifted again, or its node was scaled down.
            self.stage = UpdateStage::Idle;
            self.driver.name = None;
        } else if self.idle_time(began, now) > FORGET_AFTER
            && self.fleet.active().iter().all(|track| track.is_only_cordoned())
        {
            let args = self.args.clone();
            let selector = self.selector.take();
            *self = Self {
                args,
                selector,
                components: self.components.clone(),
                assistance: std::mem::take(&mut self.assistance),
                coverage: self.coverage.restarted(),
                ..Self::default()
            };
            self.initialize(now, cluster);
            for track in self.fleet.tracks.values_mut() {
                track.was_cordoned = track.is_unschedulable;
                track.midway = false;
            }
        }
    }
}
