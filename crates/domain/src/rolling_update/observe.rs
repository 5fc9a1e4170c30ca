//! Advances the state of a rolling update by comparing each observation of the cluster with the previous one.

use super::estimate::UpdateSample;
use super::phase::NodePhase;
use super::timeline::{Entries, TimelineEntry, TimelineEvent};
use super::tracker::NodeTracker;
use super::{ObserveContext, PodCounts, RollEnd, RollStage, RollingUpdate, UpdateTarget};
use crate::text::pluralize;
use crate::time::format_duration;
use crate::{ClusterState, NodeName, NodeRow, PodRow, Readiness, Stamp};
use std::collections::BTreeSet;
use std::time::Duration;

/// How long a node may be down before it counts as failed, if there are no samples. Matches the default validation
/// timeout of kops.
const DEFAULT_DOWN_TIMEOUT: Duration = Duration::from_mins(15);
/// How long the first observation waits for the pod list, which is needed to follow a drain.
const POD_LIST_TIMEOUT: Duration = Duration::from_secs(5);
/// The minimum interval between pod counts.
const POD_COUNT_INTERVAL: Duration = Duration::from_secs(1);
/// The maximum number of unready critical pods to list.
const MAX_UNREADY_PODS: usize = 3;
/// A longer gap between observations counts as missing data.
const MAX_OBSERVATION_GAP: Duration = Duration::from_mins(2);
/// An update with pending nodes counts as stopped after this many typical intervals without activity.
const IDLE_INTERVALS: u32 = 6;
const MIN_IDLE_TIMEOUT: Duration = Duration::from_mins(5);
const DEFAULT_IDLE_TIMEOUT: Duration = Duration::from_mins(15);
const KURED_IDLE_TIMEOUT: Duration = Duration::from_mins(90);
/// How long activity that never became a rolling update is remembered.
pub(super) const FORGET_AFTER: Duration = Duration::from_mins(30);

impl RollingUpdate {
    /// Updates the state from the current cluster state. Call this only after the nodes have been listed.
    ///
    /// The update ends when no node is in progress or pending. With pending nodes, it ends after a period of
    /// inactivity: six times the 90th percentile of the intervals, but at least 5 minutes. Without measured intervals
    /// the period is 15 minutes, 90 minutes if kured is the driver, or 5 minutes after a failure.
    pub fn observe(&mut self, now: Stamp, cluster: &ClusterState) {
        let is_first = self.seen.is_none();
        if is_first
            && !cluster.has_pods_and_budgets()
            && now.since(*self.awaits_pods.get_or_insert(now)) < POD_LIST_TIMEOUT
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
        }
        let (is_rolling, down_timeout) = (self.is_rolling(), self.down_timeout());
        let before: BTreeSet<NodeName> = self.updating_node_names();
        self.sync_nodes(now, cluster, &mut entries);
        let (is_live, gaps) = (self.is_live, &self.sight);
        let ctx = ObserveContext { cluster, last, now, is_rolling, down_timeout, is_live, gaps };
        for track in self.tracks.values_mut() {
            track.observe(&ctx, &mut entries);
        }
        self.update_driver(now, cluster, &mut entries);
        self.is_listed = self.tracks.values().any(|track| track.was_listed);
        let has_activity = self.has_update_activity(&before);
        if !self.is_rolling() && has_activity {
            let began = entries.iter().map(|entry| entry.at).min().unwrap_or(now);
            self.begin(began.min(now), is_first, &before);
        }
        self.record_samples(now, &before);
        self.evaluate_nodes(now, &mut entries);
        if self.stage == RollStage::Idle {
            self.refresh_baseline();
        } else {
            entries.drain(..).for_each(|entry| self.timeline.push(entry));
            self.report_stalls(now);
            self.end_if_finished(now);
        }
        self.count_pods(now, cluster);
    }

    /// Restores the state saved by an earlier process, keeping any explicit watch arguments. The next observation
    /// reports what was missed.
    pub fn restore(&mut self, saved: Self) {
        let args = std::mem::take(&mut self.args);
        *self = saved;
        if args != super::WatchArgs::default() {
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
            self.tracks.insert(row.name.clone(), NodeTracker::new(row, now));
        }
        let is_mixed = self.has_mixed_versions();
        let is_evident = is_mixed || self.tracks.values().any(|track| track.marks.to_come.is_some());
        let args = self.args.since;
        for row in cluster.nodes.values() {
            let Some(track) = self.tracks.get_mut(&row.name) else { continue };
            track.classify_initial_state(row, now, is_evident);
            let stamps = [row.created, row.ready_since].into_iter().flatten();
            let latest = stamps.max().filter(|_| row.is_ready());
            track.done_at = latest;
            track.was_updated = args.is_some_and(|since| latest.is_some_and(|at| at >= since));
        }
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

    fn down_timeout(&self) -> Duration {
        match self.phase_duration(NodePhase::Down) {
            Some((_, p90)) => (p90 * 5).max(Duration::from_mins(1)),
            None => DEFAULT_DOWN_TIMEOUT,
        }
    }

    /// Handles removed and added nodes. A replacement takes over the update of the node that it replaces.
    fn sync_nodes(&mut self, now: Stamp, cluster: &ClusterState, entries: &mut Entries) {
        let is_gone = |track: &&NodeTracker| !track.is_gone && !cluster.nodes.contains_key(&track.name);
        let removed: Vec<NodeName> =
            self.tracks.values().filter(is_gone).map(|track| track.name.clone()).collect();
        for name in removed {
            self.handle_removed(&name, now, entries);
        }
        for row in cluster.nodes.values() {
            if !self.tracks.contains_key(&row.name) {
                self.handle_added(row, now, entries);
            }
        }
        for track in self.tracks.values_mut().filter(|track| track.is_gone) {
            // A node with the same name may have been created again.
            track.is_gone = !cluster.nodes.contains_key(&track.name);
        }
        // A surge node may replace a node that was removed after it joined.
        let unmatched: Vec<NodeName> = self.surge_nodes().map(|track| track.name.clone()).collect();
        for row in unmatched.iter().filter_map(|name| cluster.nodes.get(name)) {
            self.match_replacement(row, now, false, entries);
        }
    }

    fn handle_removed(&mut self, name: &NodeName, now: Stamp, entries: &mut Entries) {
        let is_rolling = self.is_rolling();
        let Some(track) = self.tracks.get_mut(name) else { return };
        let is_part_of_update =
            track.phase.is_unfinished() || (is_rolling && !track.marks.is_surplus && !track.was_ill);
        if is_part_of_update && !track.is_extra {
            track.is_gone = true;
            return;
        }
        let suffix = if track.marks.is_surplus { " by cluster-autoscaler" } else { "" };
        let text = format!("{name} was removed{suffix}");
        entries.push(track.timeline_entry(now, TimelineEvent::Removed, text));
        self.tracks.remove(name);
    }

    fn handle_added(&mut self, row: &NodeRow, now: Stamp, entries: &mut Entries) {
        let mut track = NodeTracker::new(row, now);
        track.is_extra = self.is_rolling();
        track.was_ill = !row.is_ready();
        track.was_cordoned = row.cordoned;
        let joined = track.timeline_entry(now, TimelineEvent::Added, format!("{} joined", row.name));
        self.tracks.insert(row.name.clone(), track);
        if !self.match_replacement(row, now, true, entries) {
            entries.push(joined);
        }
    }

    /// Matches `row` with a removed node of the same role, preferring the same zone and then the earliest removal.
    /// Returns whether it found one.
    ///
    /// A node that joined earlier only replaces one from another zone after a delay, because it may be the replacement
    /// for a node that was removed before the watch started.
    fn match_replacement(&mut self, row: &NodeRow, now: Stamp, is_new: bool, entries: &mut Entries) -> bool {
        let Some(new) = self.tracks.get(&row.name) else { return false };
        let (role, zone) = (new.role, new.zone.clone());
        let fits = |track: &&NodeTracker| {
            let is_other_zone = zone.is_some() && track.zone.is_some() && track.zone != zone;
            is_new || !is_other_zone || track.time_in_phase(now) > MAX_OBSERVATION_GAP
        };
        let gone = self.tracks.values().filter(|track| track.is_gone && track.role == role).filter(fits);
        let Some(old) = gone.min_by_key(|track| (track.zone != zone, track.since)) else { return false };
        let old = old.name.clone();
        let Some(mut track) = self.tracks.remove(&old) else { return false };
        track.adopt_replacement(row);
        track.zone = zone;
        entries.push(track.timeline_entry(now, TimelineEvent::Added, format!("{} replaced {old}", row.name)));
        self.tracks.insert(row.name.clone(), track);
        true
    }

    /// Returns whether there is evidence that a rolling update is starting.
    fn has_update_activity(&self, before: &BTreeSet<NodeName>) -> bool {
        let began = |track: &NodeTracker| {
            let is_updating = track.phase.is_unfinished() || (track.just_ended && !track.has_crashed());
            is_updating && !before.contains(&track.name)
        };
        let has_ended = matches!(self.stage, RollStage::Ended { .. });
        let is_marked = !has_ended && self.tracks.values().any(|track| track.marks.to_come.is_some());
        let is_pending =
            |track: &NodeTracker| !UpdateTarget::infer(&self.args, self.tracks.values(), false).is_met(track);
        let is_explicit = self.stage == RollStage::Idle && self.args != super::WatchArgs::default();
        self.tracks.values().any(began) || is_marked || (is_explicit && self.tracks.values().any(is_pending))
    }

    fn begin(&mut self, began: Stamp, is_first: bool, before: &BTreeSet<NodeName>) {
        if let RollStage::Ended { began, how: RollEnd::Stopped, .. } = self.stage {
            self.stage = RollStage::Rolling { began };
            return;
        }
        self.was_mixed = self.has_mixed_versions();
        let began = self.args.since.filter(|_| is_first).unwrap_or(began);
        self.stage = RollStage::Rolling { began };
        self.before.clone_from(&self.pods);
        self.timeline = super::Timeline::default();
        self.aim = UpdateTarget::Unknown;
        (self.samples, self.intervals, self.together) = (Vec::new(), Vec::new(), Vec::new());
        self.reported_stall = None;
        for track in self.tracks.values_mut() {
            let is_new = track.just_ended || (track.phase.is_unfinished() && !before.contains(&track.name));
            track.was_listed = track.marks.is_listed;
            if is_new {
                track.start = track.baseline.clone();
                track.updates = 0;
            } else if !track.phase.is_unfinished() {
                track.start = track.now.clone();
                (track.updates, track.flaps, track.took) = (0, 0, None);
                track.changed.clear();
                track.replaces = None;
                track.is_extra = false;
                track.was_ill = track.readiness != Readiness::Ready;
            }
        }
        let nodes = pluralize(self.progress().1, "node");
        let is_updating = self.tracks.values().any(|track| track.phase.is_unfinished());
        let is_explicit = self.args != super::WatchArgs::default();
        let text = match (is_first, is_updating) {
            (true, false) if is_explicit => format!(
                "watching {nodes}, no update in progress; manually replace any that do not match the target"
            ),
            (true, _) => format!("rolling update detected: {nodes}"),
            (false, _) => format!("rolling update started: {nodes}"),
        };
        self.timeline.push(TimelineEntry::new(began, TimelineEvent::Began, text));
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
        for track in self.tracks.values_mut().filter(|track| track.just_ended) {
            let is_empty = track.load.is_known && track.load.left == 0;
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
        let members = self.tracks.values().filter(|track| !track.is_extra);
        let target = UpdateTarget::infer(&self.args, members, is_rolling);
        if target != self.aim && is_rolling && target != UpdateTarget::Unknown {
            let text = format!("roll target: {}", target.describe());
            entries.push(TimelineEntry::new(now, TimelineEvent::Target, text));
        }
        if is_rolling || self.stage == RollStage::Idle {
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
            if track.readiness == Readiness::Ready {
                track.baseline = track.now.clone();
            }
        }
    }

    fn refresh_baseline(&mut self) {
        for track in self.tracks.values_mut() {
            if track.readiness == Readiness::Ready && track.start != track.now {
                track.start = track.now.clone();
            }
            track.is_extra = false;
        }
    }

    fn end_if_finished(&mut self, now: Stamp) {
        let members = || self.counted_nodes();
        let count_of = |phase: NodePhase| members().filter(|track| track.phase == phase).count();
        let is_busy = members().any(|track| track.phase.is_active());
        let failed = count_of(NodePhase::Failed);
        let waiting = members().filter(|track| track.phase == NodePhase::Waiting && !track.was_ill).count();
        if let RollStage::Ended { began, at, how: outcome } = self.stage {
            // A failed node has recovered.
            if outcome == RollEnd::Failed && failed == 0 && !is_busy {
                self.stage = RollStage::Ended { began, at, how: RollEnd::Complete };
            }
            return;
        }
        let RollStage::Rolling { began } = self.stage else { return };
        if is_busy || self.is_led || !self.is_live {
            return;
        }
        let idle = self.sight.observed_time(self.last_change().max(began), now);
        if !self.is_roll() {
            if idle > FORGET_AFTER {
                *self = Self { args: self.args.clone(), ..Self::default() };
            }
            return;
        }
        let has_updates = members().any(|track| track.updates > 0 || track.was_updated) || failed > 0;
        let outcome = match (waiting, failed) {
            (0, 0) if has_updates => RollEnd::Complete,
            (0, _) if has_updates => RollEnd::Failed,
            _ if has_updates && idle > self.idle_timeout(failed > 0) => RollEnd::Stopped,
            _ => return,
        };
        let at = members().filter_map(|track| track.done_at).max().filter(|at| *at >= began).unwrap_or(now);
        self.stage = RollStage::Ended { began, at, how: outcome };
        let text = self.describe_outcome();
        self.timeline.push(TimelineEntry::new(now, TimelineEvent::Ended, text));
    }

    fn last_change(&self) -> Stamp {
        self.tracks.values().map(|track| track.moved.max(track.since)).max().unwrap_or_default()
    }

    fn idle_timeout(&self, has_failed: bool) -> Duration {
        let measured = self.interval(None).filter(|_| self.intervals.len() > 1);
        match measured.map(|(_, p90)| p90 * IDLE_INTERVALS) {
            Some(timeout) => timeout.max(MIN_IDLE_TIMEOUT),
            None if has_failed => MIN_IDLE_TIMEOUT,
            None if self.is_driven_by("kured") => KURED_IDLE_TIMEOUT,
            None => DEFAULT_IDLE_TIMEOUT,
        }
    }

    /// Describes the unready system-critical pods that may delay the update. kops, for example, starts no further node
    /// while one is unready.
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
        let is_due = self.tallied.is_none_or(|at| now.since(at) >= POD_COUNT_INTERVAL);
        if cluster.has_pods_and_budgets() && is_due {
            self.tallied = Some(now);
            self.pods = Some(PodCounts::from_pods(cluster.pods().rows()));
            self.unwell = self.unready_critical_pods(cluster);
            if self.before.is_none() && self.stage != RollStage::Idle {
                self.before.clone_from(&self.pods);
            }
        }
    }
}
