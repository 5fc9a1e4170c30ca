//! Advances the state of a rolling update by comparing each observation of the cluster with the previous one.

use super::estimate::TurnSample;
use super::phase::TurnPhase;
use super::timeline::{Event, TimelineEntry};
use super::track::Track;
use super::{Aim, Limits, PodTally, RollEnd, RollStage, RollingUpdate};
use crate::cluster::ClusterState;
use crate::ids::NodeName;
use crate::node::{NodeRow, Readiness};
use crate::pod::PodRow;
use crate::text::count;
use crate::time::{Stamp, brief};
use std::collections::BTreeSet;
use std::time::Duration;

/// How long a node may be down before it counts as failed, if there are no samples. Matches the default validation
/// timeout of kops.
const GONE: Duration = Duration::from_mins(15);
/// How long the first observation waits for the pod list, which is needed to follow a drain.
const LISTING: Duration = Duration::from_secs(5);
/// The minimum interval between pod counts.
const TALLY: Duration = Duration::from_secs(1);
/// The maximum number of unready critical pods to list.
const UNWELL: usize = 3;
/// A longer gap between observations counts as missing data.
const MISSED: Duration = Duration::from_mins(2);
/// An update with pending nodes counts as stopped after this many typical intervals without activity.
const PATIENCE: u32 = 6;
const STILL_LEAST: Duration = Duration::from_mins(5);
const STILL: Duration = Duration::from_mins(15);
const STILL_KURED: Duration = Duration::from_mins(90);
/// How long activity that never became a rolling update is remembered.
pub(super) const FORGET: Duration = Duration::from_mins(30);

impl RollingUpdate {
    /// Updates the state from the current cluster state. Call this only after the nodes have been listed.
    ///
    /// The update ends when no node is in progress or pending. With pending nodes, it ends after a period of
    /// inactivity: six times the 90th percentile of the intervals, but at least 5 minutes. Without measured intervals
    /// the period is 15 minutes, 90 minutes if kured is the driver, or 5 minutes after a failure.
    pub fn observe(&mut self, now: Stamp, seen: &ClusterState) {
        let is_first = self.seen.is_none();
        if is_first && !seen.knows_pods() && now.since(*self.awaits_pods.get_or_insert(now)) < LISTING {
            return;
        }
        let last = self.seen.unwrap_or(Stamp(0));
        let now = now.max(last);
        let mut news = Vec::new();
        self.missed(now, seen, &mut news);
        self.seen = Some(now);
        if is_first {
            self.first(now, seen);
        }
        let (is_rolling, gone) = (self.is_rolling(), self.gone_after());
        let before: BTreeSet<NodeName> = self.turning();
        self.come_and_go(now, seen, &mut news);
        let limits = Limits { is_rolling, gone, is_live: self.is_live, sight: &self.sight };
        for track in self.tracks.values_mut() {
            let row = seen.nodes.get(&track.name);
            track.see(row, (last, now), seen, &limits, &mut news);
        }
        self.drivers(now, seen, &mut news);
        self.is_listed = self.tracks.values().any(|track| track.was_listed);
        let is_sign = self.is_sign(&before);
        if !self.is_rolling() && is_sign {
            let began = news.iter().map(|line| line.at).min().unwrap_or(now);
            self.begin(began.min(now), is_first, &before);
        }
        self.measure(now, &before);
        self.judge(now, &mut news);
        if self.stage == RollStage::Idle {
            self.keep_baseline();
        } else {
            news.drain(..).for_each(|line| self.timeline.push(line));
            self.stalls_told(now);
            self.end(now);
        }
        self.count_pods(now, seen);
    }

    /// Restores the state saved by an earlier process, keeping any explicit watch arguments. The next observation
    /// reports what was missed.
    pub fn adopt(&mut self, earlier: Self) {
        let args = std::mem::take(&mut self.args);
        *self = earlier;
        if args != super::WatchArgs::default() {
            self.args = args;
        }
    }

    fn missed(&mut self, now: Stamp, seen: &ClusterState, news: &mut Vec<TimelineEntry>) {
        let was_live = self.is_live || self.live.is_none();
        let is_live = self.sight.settles(seen.is_live(), was_live, now);
        if let Some(last) = self.live.filter(|last| !is_live || !was_live || now.since(*last) > MISSED) {
            self.sight.miss(last, now);
        }
        if let Some(last) = self.live.filter(|last| is_live && now.since(*last) > MISSED) {
            let text = format!("no data for {}", brief(now.since(last)));
            news.push(TimelineEntry { at: now, event: Event::Unwatched, node: None, text });
        }
        self.is_live = is_live;
        if is_live {
            self.live = Some(now);
        }
    }

    /// Records the first observation as the baseline, except for node updates that are already in progress.
    fn first(&mut self, now: Stamp, seen: &ClusterState) {
        for row in seen.nodes.values() {
            self.tracks.insert(row.name.clone(), Track::new(row, now));
        }
        let is_mixed = self.is_mixed();
        let is_evident = is_mixed || self.tracks.values().any(|track| track.marks.to_come.is_some());
        let args = self.args.since;
        for row in seen.nodes.values() {
            let Some(track) = self.tracks.get_mut(&row.name) else { continue };
            track.set_apart(row, now, is_evident);
            let stamps = [row.created, row.ready_since].into_iter().flatten();
            let latest = stamps.max().filter(|_| row.is_ready());
            track.done_at = latest;
            track.had_turn = args.is_some_and(|since| latest.is_some_and(|at| at >= since));
        }
    }

    /// Returns whether the nodes run different kubelet versions.
    pub(super) fn is_mixed(&self) -> bool {
        let versions: BTreeSet<&str> = self
            .tracks
            .values()
            .map(|track| track.now.version.as_str())
            .filter(|version| !version.is_empty())
            .collect();
        versions.len() > 1
    }

    fn turning(&self) -> BTreeSet<NodeName> {
        self.tracks
            .values()
            .filter(|track| track.phase.is_in_turn())
            .map(|track| track.name.clone())
            .collect()
    }

    fn gone_after(&self) -> Duration {
        match self.usual(TurnPhase::Away) {
            Some((_, slow)) => (slow * 5).max(Duration::from_mins(1)),
            None => GONE,
        }
    }

    /// Handles removed and added nodes. A replacement takes over the update of the node that it replaces.
    fn come_and_go(&mut self, now: Stamp, seen: &ClusterState, news: &mut Vec<TimelineEntry>) {
        let is_gone = |track: &&Track| !track.is_gone && !seen.nodes.contains_key(&track.name);
        let removed: Vec<NodeName> =
            self.tracks.values().filter(is_gone).map(|track| track.name.clone()).collect();
        for name in removed {
            self.removed(&name, now, news);
        }
        let added: Vec<&NodeRow> =
            seen.nodes.values().filter(|row| !self.tracks.contains_key(&row.name)).collect();
        for row in added {
            self.added(row, now, news);
        }
        for track in self.tracks.values_mut().filter(|track| track.is_gone) {
            // A node with the same name may have been created again.
            track.is_gone = !seen.nodes.contains_key(&track.name);
        }
        // A surge node may replace a node that was removed after it joined.
        let free: Vec<NodeName> = self.extras().map(|track| track.name.clone()).collect();
        for name in free {
            if let Some(row) = seen.nodes.get(&name) {
                self.pair(row, now, false, news);
            }
        }
    }

    fn removed(&mut self, name: &NodeName, now: Stamp, news: &mut Vec<TimelineEntry>) {
        let is_rolling = self.is_rolling();
        let Some(track) = self.tracks.get_mut(name) else { return };
        let counts = track.phase.is_in_turn() || (is_rolling && !track.marks.is_surplus && !track.was_ill);
        if counts && !track.is_extra {
            track.is_gone = true;
            return;
        }
        let why = if track.marks.is_surplus { " by cluster-autoscaler" } else { "" };
        news.push(track.line(now, Event::Removed, format!("{name} was removed{why}")));
        self.tracks.remove(name);
    }

    fn added(&mut self, row: &NodeRow, now: Stamp, news: &mut Vec<TimelineEntry>) {
        let mut track = Track::new(row, now);
        track.is_extra = self.is_rolling();
        track.was_ill = !row.is_ready();
        track.was_cordoned = row.cordoned;
        self.tracks.insert(row.name.clone(), track);
        if !self.pair(row, now, true, news) {
            let text = format!("{} has come", row.name);
            news.push(TimelineEntry { at: now, event: Event::Added, node: Some(row.name.clone()), text });
        }
    }

    /// Matches `row` with a removed node of the same role, preferring the same zone and then the earliest removal.
    /// Returns whether it found one.
    ///
    /// A node that joined earlier only replaces one from another zone after a delay, because it may be the replacement
    /// for a node that was removed before the watch started.
    fn pair(&mut self, row: &NodeRow, now: Stamp, is_fresh: bool, news: &mut Vec<TimelineEntry>) -> bool {
        let Some(new) = self.tracks.get(&row.name) else { return false };
        let (role, zone) = (new.role, new.zone.clone());
        let fits = |track: &&Track| {
            let is_elsewhere = zone.is_some() && track.zone.is_some() && track.zone != zone;
            is_fresh || !is_elsewhere || track.in_phase(now) > MISSED
        };
        let gone = self.tracks.values().filter(|track| track.is_gone && track.role == role).filter(fits);
        let Some(old) = gone.min_by_key(|track| (track.zone != zone, track.since)) else { return false };
        let old = old.name.clone();
        let Some(mut track) = self.tracks.remove(&old) else { return false };
        track.rename(row);
        track.zone = zone;
        news.push(track.line(now, Event::Added, format!("{} has come in {old}'s place", row.name)));
        self.tracks.insert(row.name.clone(), track);
        true
    }

    /// Returns whether there is evidence that a rolling update is starting.
    fn is_sign(&self, before: &BTreeSet<NodeName>) -> bool {
        let began = |track: &Track| {
            let is_turn = track.phase.is_in_turn() || (track.just_ended && !track.has_crashed());
            is_turn && !before.contains(&track.name)
        };
        let is_over = matches!(self.stage, RollStage::Ended { .. });
        let is_marked = !is_over && self.tracks.values().any(|track| track.marks.to_come.is_some());
        let is_to_come = |track: &Track| !Aim::of(&self.args, self.tracks.values(), false).is_met(track);
        let is_named = self.stage == RollStage::Idle && self.args != super::WatchArgs::default();
        self.tracks.values().any(began) || is_marked || (is_named && self.tracks.values().any(is_to_come))
    }

    fn begin(&mut self, began: Stamp, is_first: bool, before: &BTreeSet<NodeName>) {
        let goes_on = matches!(self.stage, RollStage::Ended { how: RollEnd::Stopped, .. });
        if let (true, Some(began)) = (goes_on, self.began()) {
            self.stage = RollStage::Rolling { began };
            return;
        }
        self.was_mixed = self.is_mixed();
        let began = self.args.since.filter(|_| is_first).unwrap_or(began);
        self.stage = RollStage::Rolling { began };
        self.before.clone_from(&self.pods);
        self.timeline = super::Timeline::default();
        self.aim = Aim::Unknown;
        (self.samples, self.intervals, self.together) = (Vec::new(), Vec::new(), Vec::new());
        self.told = None;
        for track in self.tracks.values_mut() {
            let is_new = track.just_ended || (track.phase.is_in_turn() && !before.contains(&track.name));
            track.was_listed = track.marks.is_listed;
            if is_new {
                track.start = track.turn.clone();
                track.turns = 0;
            } else if !track.phase.is_in_turn() {
                track.start = track.now.clone();
                (track.turns, track.flaps, track.took) = (0, 0, None);
                track.changed.clear();
                track.replaces = None;
                track.is_extra = false;
                track.was_ill = track.readiness != Readiness::Ready;
            }
        }
        let (_, total) = self.progress();
        let is_at_work = self.tracks.values().any(|track| track.phase.is_in_turn());
        let is_named = self.args != super::WatchArgs::default();
        let text = match (is_first, is_at_work) {
            (true, false) if is_named => {
                format!(
                    "{} watched, and none is being updated: those not at the target have to be replaced by hand",
                    count(total, "node")
                )
            }
            (true, _) => format!("rolling update found: {}", count(total, "node")),
            (false, _) => format!("rolling update begins: {}", count(total, "node")),
        };
        self.timeline.push(TimelineEntry { at: began, event: Event::Began, node: None, text });
    }

    fn measure(&mut self, now: Stamp, before: &BTreeSet<NodeName>) {
        let begun: Vec<(super::Role, Stamp)> = self
            .tracks
            .values()
            .filter(|track| track.phase.is_at_work() && !before.contains(&track.name) && !track.is_extra)
            .filter_map(|track| Some((track.role, track.entered?)))
            .collect();
        let busy = self.tracks.values().filter(|track| track.phase.is_at_work() && !track.is_extra).count();
        if let (Some((_, at)), true) = (begun.first(), busy == begun.len()) {
            let ended = self.tracks.values().filter(|track| track.took.is_some());
            if let Some(track) = ended.max_by_key(|track| track.done_at)
                && let Some(done) = track.done_at
            {
                self.intervals.push((track.role, at.since(done)));
            }
        }
        self.together.extend(begun.iter().map(|(role, _)| (*role, busy)));
        for track in self.tracks.values_mut().filter(|track| track.just_ended) {
            let is_empty = track.load.is_known && track.load.left == 0;
            let is_turn = !track.changed.is_empty() || is_empty || track.has_drained;
            track.turns += u32::from(is_turn);
            track.done_at = Some(if track.since.0 == 0 { now } else { track.since });
            let took = track.took.filter(|took| !took.is_zero());
            if let (true, Some(entered), Some(took)) = (is_turn, track.entered, took) {
                self.samples.push(TurnSample {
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
    fn judge(&mut self, now: Stamp, news: &mut Vec<TimelineEntry>) {
        let is_rolling = self.is_rolling();
        let members = self.tracks.values().filter(|track| !track.is_extra);
        let aim = Aim::of(&self.args, members, is_rolling);
        if aim != self.aim && is_rolling && aim != Aim::Unknown {
            let text = format!("the roll: {}", aim.words());
            news.push(TimelineEntry { at: now, event: Event::Target, node: None, text });
        }
        if is_rolling || self.stage == RollStage::Idle {
            self.aim = aim;
        }
        for track in self.tracks.values_mut() {
            let has_ended = std::mem::take(&mut track.just_ended);
            if track.phase.is_in_turn() {
                continue;
            }
            let is_met = self.aim.is_met(track);
            let phase = if is_met { TurnPhase::Done } else { TurnPhase::Waiting };
            if has_ended {
                let what = track.turn.words(&track.now);
                let took = track.took.map(brief).unwrap_or_default();
                let (event, text) = match (is_met, what.is_empty()) {
                    (true, true) => (Event::Done, format!("{} done in {took}", track.name)),
                    (true, false) => (Event::Done, format!("{} done in {took}: {what}", track.name)),
                    (false, true) => {
                        (Event::GivenUp, format!("{} is schedulable again, unchanged", track.name))
                    }
                    (false, false) => {
                        let text = format!(
                            "{} is back after {took} with {what}, and not at the target yet",
                            track.name
                        );
                        (Event::GivenUp, text)
                    }
                };
                news.push(track.line(track.done_at.unwrap_or(now), event, text));
            }
            if phase != track.phase {
                track.phase = phase;
                track.since = track.done_at.filter(|_| has_ended).unwrap_or(now);
            }
            if track.readiness == Readiness::Ready {
                track.turn = track.now.clone();
            }
        }
    }

    fn keep_baseline(&mut self) {
        for track in self.tracks.values_mut() {
            if track.readiness == Readiness::Ready {
                track.start = track.now.clone();
            }
            track.is_extra = false;
        }
    }

    fn end(&mut self, now: Stamp) {
        let members = || self.counted_nodes();
        let count_of = |phase: TurnPhase| members().filter(|track| track.phase == phase).count();
        let is_busy = members().any(|track| track.phase.is_at_work());
        let failed = count_of(TurnPhase::Failed);
        let waiting = members().filter(|track| track.phase == TurnPhase::Waiting && !track.was_ill).count();
        if let RollStage::Ended { began, at, how } = self.stage {
            // A failed node has recovered.
            if how == RollEnd::Failed && failed == 0 && !is_busy {
                self.stage = RollStage::Ended { began, at, how: RollEnd::Complete };
            }
            return;
        }
        let RollStage::Rolling { began } = self.stage else { return };
        if is_busy || self.is_led || !self.is_live {
            return;
        }
        let still = self.sight.seen(self.last_change().max(began), now);
        if !self.is_roll() {
            if still > FORGET {
                *self = Self { args: self.args.clone(), ..Self::default() };
            }
            return;
        }
        let has_turned = members().any(|track| track.turns > 0 || track.had_turn) || failed > 0;
        let how = match (waiting, failed) {
            (0, 0) if has_turned => RollEnd::Complete,
            (0, _) if has_turned => RollEnd::Failed,
            _ if has_turned && still > self.still_after(failed > 0) => RollEnd::Stopped,
            _ => return,
        };
        let at = members().filter_map(|track| track.done_at).max().filter(|at| *at >= began).unwrap_or(now);
        self.stage = RollStage::Ended { began, at, how };
        let text = self.ending();
        self.timeline.push(TimelineEntry { at: now, event: Event::Ended, node: None, text });
    }

    fn last_change(&self) -> Stamp {
        self.tracks.values().map(|track| track.moved.max(track.since)).max().unwrap_or_default()
    }

    fn still_after(&self, has_failed: bool) -> Duration {
        let measured = self.interval(None).filter(|_| self.intervals.len() > 1);
        match measured.map(|(_, slow)| slow * PATIENCE) {
            Some(usual) => usual.max(STILL_LEAST),
            None if has_failed => STILL_LEAST,
            None if self.is_driven_by("kured") => STILL_KURED,
            None => STILL,
        }
    }

    /// Describes the unready system-critical pods that may delay the update. kops, for example, starts no further node
    /// while one is unready.
    fn unwell_pods(&self, seen: &ClusterState) -> Vec<String> {
        let is_at_work =
            |node: &NodeName| self.tracks.get(node).is_some_and(|track| track.phase.is_in_turn());
        let is_unwell = |pod: &&PodRow| {
            pod.priority_class.starts_with("system-")
                && !pod.ready
                && !pod.is_finished()
                && pod.deleting.is_none()
                && !pod.node.as_ref().is_some_and(is_at_work)
        };
        let words = |pod: &PodRow| {
            let why = pod.waiting.as_deref().unwrap_or("not Ready");
            format!("{} ({why})", pod.key)
        };
        seen.pods().rows().values().filter(is_unwell).take(UNWELL).map(words).collect()
    }

    fn count_pods(&mut self, now: Stamp, seen: &ClusterState) {
        let is_due = self.tallied.is_none_or(|at| now.since(at) >= TALLY);
        if seen.knows_pods() && is_due {
            self.tallied = Some(now);
            self.pods = Some(PodTally::of(seen.pods().rows()));
            self.unwell = self.unwell_pods(seen);
            if self.before.is_none() && self.stage != RollStage::Idle {
                self.before.clone_from(&self.pods);
            }
        }
    }
}
