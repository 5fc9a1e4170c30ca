//! Determines whether a rolling update is progressing, quiet or stuck, and why.

use super::describe::describe_flapping;
use super::phase::NodePhase;
use super::timeline::{TimelineEntry, TimelineEvent};
use super::{NodeTracker, WatchedUpdate};
use crate::base::ids::{BudgetKey, NodeName};
use crate::base::text::{abbreviate, pluralize, prefixed};
use crate::base::time::{Stamp, format_duration};
use crate::observe::block_log::PdbBlock;
use crate::observe::impact::Prospect;
use crate::observe::timing::{BLIP, NODE_PHASE, POD_MOVE, QUIET};
use serde::{Deserialize, Serialize};
use std::time::Duration;

const STALL_FACTOR: u32 = 3;
/// The number of readiness losses after which a returned node counts as unstable. Each flap would otherwise
/// look like progress.
const FLAP_THRESHOLD: u32 = 3;

/// A condition that keeps a rolling update from progressing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stall {
    pub since: Stamp,
    pub node: Option<NodeName>,
    pub budget: Option<BudgetKey>,
    /// The cause, such as `worker-7 is draining, blocked by shop/web (requires 3, has 3)`.
    pub why: String,
    /// The reason why waiting will not help, or `None` if it might.
    pub never: Option<String>,
}

impl Stall {
    /// Formats the duration and cause of the stall.
    pub fn describe(&self, now: Stamp) -> String {
        format!("stuck for {}: {}", format_duration(now.since(self.since)), self.why)
    }

    fn key(&self) -> StallKey {
        StallKey { node: self.node.clone(), budget: self.budget.clone() }
    }
}

/// Identifies a stall so that it is reported only once.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct StallKey {
    node: Option<NodeName>,
    budget: Option<BudgetKey>,
}

/// Whether a rolling update is making progress.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum UpdatePace {
    Idle,
    Moving,
    /// Nothing has changed recently, but no timeout has expired. Contains a description.
    Quiet(String),
    Stuck(Stall),
    /// The API server has been unreachable since the given time.
    Blind(Stamp),
}

impl WatchedUpdate {
    /// Returns the pace of the update at `now`.
    pub fn pace(&self, now: Stamp) -> UpdatePace {
        if !self.is_rolling() {
            return UpdatePace::Idle;
        }
        if !self.is_live {
            return UpdatePace::Blind(self.live.unwrap_or_default());
        }
        if let Some(stall) = self.stalls(now).into_iter().next() {
            return UpdatePace::Stuck(stall);
        }

        if let Some(idle) = self.idle_for(now) {
            let pending = pluralize(self.totals().pending(), "node");
            let state = if self.knows_pending_nodes() { "pending" } else { "not updated" };
            return UpdatePace::Quiet(format!(
                "idle for {}: {pending} {state}{}",
                format_duration(idle),
                self.delay_suffix()
            ));
        }

        let busy = self.active_nodes();
        let joined = self.surge_nodes().filter_map(|track| Some(track.arrival?.at)).max();
        let moved = self.totals().moved.max(joined).unwrap_or_default();
        let quiet = now.since(moved);
        if quiet < QUIET || busy.is_empty() && self.totals().pending() == 0 && self.awaits_applications(now) {
            return UpdatePace::Moving;
        }

        let typically = |stats: Option<(Duration, Duration)>| {
            stats.map(|(median, _)| format!(" (typically {})", format_duration(median))).unwrap_or_default()
        };
        let activity = match busy.first() {
            None => format!("between nodes{}{}", typically(self.interval(None)), self.delay_suffix()),
            Some(track) if track.load.leaving > 0 => {
                format!("{} has {}", track.name, self.status_detail(track, now))
            }
            Some(track) if track.phase == NodePhase::Back => {
                format!("{} is {}", track.name, self.status_detail(track, now))
            }
            Some(track) => {
                let span = format_duration(track.time_in_phase(now));
                let typical = typically(self.phase_duration(track.phase));
                format!("{} has been {} for {span}{typical}", track.name, track.phase)
            }
        };
        let observed = if busy.is_empty() && !self.unwell.is_empty() { "" } else { " observed" };
        UpdatePace::Quiet(format!("no progress{observed} for {}: {activity}", format_duration(quiet)))
    }

    /// Formats a suffix that lists the unready critical pods, or returns an empty string if there are none.
    pub fn delay_suffix(&self) -> String {
        match self.unwell.as_slice() {
            [] => String::new(),
            pods => format!("; the next node may be waiting for {}", pods.join(", ")),
        }
    }

    /// Returns all stalls: permanent blocks first, then other PDB blocks, then the rest, each oldest first.
    pub fn stalls(&self, now: Stamp) -> Vec<Stall> {
        if !self.is_rolling() || !self.is_live {
            return Vec::new();
        }

        let tracks: Vec<&NodeTracker> = self.unfinished_nodes().chain(self.leaving_surge_nodes()).collect();
        // Some tools cordon all nodes at once, so a cordon is overdue only if the whole update stands still.
        let is_queued = |track: &&NodeTracker| track.is_only_cordoned() || track.phase == NodePhase::Failed;
        let is_at_rest = !tracks.is_empty() && tracks.iter().all(is_queued) && self.is_recognized();
        let at_rest_since = if is_at_rest { self.totals().moved } else { None };
        let mut all: Vec<Stall> =
            tracks.iter().filter_map(|track| self.node_stall(track, at_rest_since, now)).collect();
        if let Some(stall) = self.missing_nodes_stall(now) {
            // It explains the stalls of the removed nodes.
            all.retain(|other| {
                other.node.as_ref().and_then(|node| self.track(node)).is_none_or(|track| !track.is_gone)
            });
            all.push(stall);
        }

        all.extend(self.surge_stall(now));
        all.extend(self.claim_stall(now));
        all.sort_by_key(|stall| (stall.never.is_none(), stall.budget.is_none(), stall.since));
        all
    }

    fn node_stall(&self, track: &NodeTracker, at_rest_since: Option<Stamp>, now: Stamp) -> Option<Stall> {
        if track.has_left_another_pool() {
            return None;
        }

        let name = &track.name;
        let stall = |since, why| Stall { since, node: Some(name.clone()), budget: None, why, never: None };
        if track.phase == NodePhase::Failed {
            // A tool marks a node as failed when its drain times out.
            let block = track.load.blocking().filter(|_| track.marks.failed.is_some());
            let why = format!(
                "{name} failed: {}{}",
                self.status_detail(track, now),
                prefixed(", ", block.map(super::drain::BlockingBudget::describe))
            );
            return Some(Stall {
                budget: block.map(|block| block.budget.clone()),
                never: block.and_then(|block| block.never.clone()),
                ..stall(track.since, why)
            });
        }

        let may_drain = matches!(track.phase, NodePhase::Cordoned | NodePhase::Draining);
        if let Some(block) = track.load.blocking().filter(|_| may_drain)
            && (block.never.is_some() || now.since(block.since) > POD_MOVE)
        {
            return Some(Stall {
                budget: Some(block.budget.clone()),
                never: block.never.clone(),
                ..stall(block.since, format!("{name} is {}, {}", track.phase, block.describe()))
            });
        }

        // While a node reboots, its pods fail for that reason alone.
        if let Some(pod) = track.tool_pod.as_ref().filter(|_| may_drain) {
            let since = pod.since.map_or(track.since, |since| since.max(track.since));
            if now.since(since) > QUIET {
                return Some(stall(since, format!("{name} is {}, and {}", track.phase, pod.describe())));
            }
        }

        if let Some((pod, deadline)) = &track.load.lingering
            && may_drain
            && now.since(*deadline) > POD_MOVE
        {
            let overdue = format_duration(now.since(*deadline));
            let reason =
                format!("{name} is draining; {pod} is still Terminating {overdue} after its grace period");
            return Some(stall(
                *deadline,
                reason + &prefixed(", held by the finalizer ", track.load.finalizer.as_ref()),
            ));
        }

        let holdout = track
            .load
            .holdout
            .as_ref()
            .filter(|_| may_drain && track.load.leaving == 0 && !track.is_only_cordoned());
        if let Some(holdout) = holdout
            && track.is_disrupted
            && now.since(track.moved) > QUIET
        {
            return Some(stall(
                track.moved,
                format!("{name} still runs {holdout}; let it finish, or remove that annotation"),
            ));
        }

        if let Some(lapsed) = track.lapsed.filter(|_| track.lapses >= FLAP_THRESHOLD) {
            return Some(stall(lapsed, format!("{name} is flapping: {}", describe_flapping(track))));
        }

        let since = match (track.is_only_cordoned(), may_drain) {
            (true, _) => at_rest_since?.max(track.moved),
            (false, true) => track.moved,
            (false, false) => track.since,
        };
        if self.sight.observed_time(since, now) <= self.stall_timeout(track.phase) {
            return None;
        }

        let activity = self.status_detail(track, now);
        let note = if track.phase == NodePhase::Draining { " without progress" } else { "" };
        // The cluster does not record refused evictions, and a watch sends no dry run.
        let is_unexplained = track.phase == NodePhase::Draining && track.load.free > 0;
        let next = prefixed(
            "; cause unknown, try: ",
            is_unexplained.then(|| crate::cmd!("pitstop plan drain {}", name)),
        );
        Some(stall(since, format!("{name} is {}{note}: {activity}{next}", track.phase)))
    }

    /// Returns a stall if the update removes nodes and none joins. It takes less time to be sure of that if
    /// the tool has moved on to other nodes, or if pods have nowhere to run.
    fn missing_nodes_stall(&self, now: Stamp) -> Option<Stall> {
        let is_missing =
            |track: &&NodeTracker| track.is_gone && track.phase == NodePhase::Down && !track.is_in_other_pool;
        let missing: Vec<&NodeTracker> = self.unfinished_nodes().filter(is_missing).collect();
        let first = missing.iter().min_by_key(|track| track.since)?;
        if self.totals().last_completion > Some(first.since) || self.surge_nodes().next().is_some() {
            return None;
        }

        let is_harmful =
            self.applications().caused().any(|it| !it.is_over && it.prospect == Prospect::Failing);
        let timeout = match (missing.len() > 1, is_harmful) {
            (false, false) => return None,
            _ if self.phase_duration(NodePhase::Down).is_some() => self.stall_timeout(NodePhase::Down),
            (true, true) => POD_MOVE + QUIET,
            _ => NODE_PHASE,
        };
        if self.sight.observed_time(first.since, now) <= timeout {
            return None;
        }

        let why = format!(
            "no new node has joined in place of {}",
            abbreviate(missing.iter().map(|it| &it.name), 3)
        );
        Some(Stall { since: first.since, node: Some(first.name.clone()), budget: None, why, never: None })
    }

    /// Returns a stall if the update waits for a new node that has never been Ready.
    fn surge_stall(&self, now: Stamp) -> Option<Stall> {
        if self.totals().pending() == 0 || self.unfinished_nodes().next().is_some() {
            return None;
        }
        let track = self
            .surge_nodes()
            .find(|it| it.was_ill && self.sight.observed_time(it.since, now) > NODE_PHASE)?;
        let why = format!("the new node {} has not become Ready", track.name);
        Some(Stall { since: track.since, node: Some(track.name.clone()), budget: None, why, never: None })
    }

    /// Returns a stall if the update is idle while its tool claims a node that cannot release the claim.
    fn claim_stall(&self, now: Stamp) -> Option<Stall> {
        let claim = self.orphaned_claim.as_ref().filter(|_| self.idle_for(now).is_some())?;
        let why = format!(
            "{} no longer exists, but {} still claims it ({}){}",
            claim.node.as_ref()?,
            claim.tool,
            claim.what,
            prefixed("; to release it, run: ", claim.clear.as_ref())
        );
        Some(Stall { since: self.totals().changed?, node: None, budget: None, why, never: None })
    }

    /// Returns how long `phase` may last: three times its 90th percentile, or a default if there are too few
    /// samples.
    fn stall_timeout(&self, phase: NodePhase) -> Duration {
        let default = match phase {
            NodePhase::Down | NodePhase::Ready => NODE_PHASE * 2,
            _ => NODE_PHASE,
        };
        self.phase_duration(phase).map_or(default, |(_, p90)| (p90 * STALL_FACTOR).max(POD_MOVE))
    }

    /// Returns for how long nodes have been pending with none in progress, if that is more than a short pause.
    pub fn idle_for(&self, now: Stamp) -> Option<Duration> {
        let totals = self.totals();
        let is_between_nodes = totals.pending() > 0 && self.unfinished_nodes().next().is_none();
        let idle = self.sight.observed_time(totals.changed?, now);
        (self.is_rolling() && is_between_nodes && self.is_recognized() && idle >= POD_MOVE * 2)
            .then_some(idle)
    }

    /// Adds timeline entries for new blocks and for stalls that started or cleared.
    pub(super) fn report_stalls(&mut self, now: Stamp, cluster: &crate::cluster::state::ClusterState) {
        if !self.is_live {
            return;
        }

        for track in self.tracks.values_mut() {
            let Some(block) = track.load.blocking() else { continue };
            if track.may_be_draining() {
                let budget = block.budget.clone();
                let node = track.name.clone();
                self.blocks.record(PdbBlock { budget, node, since: block.since, until: now });
            }

            let should_report = block.never.is_some() || now.since(block.since) >= BLIP;
            if !(track.phase.is_active() || track.marks.failed.is_some())
                || track.is_block_reported
                || !should_report
            {
                continue;
            }

            let permanent_reason = prefixed(": ", block.never.as_ref());
            let pods = prefixed(", cannot evict ", block.pods.first());
            let text = format!("{} is {}{pods}{permanent_reason}", track.name, block.describe());
            let entry = track.timeline_entry(now, TimelineEvent::Blocked, text);
            track.is_block_reported = true;
            self.timeline.push(entry);
        }

        let stalls = self.stalls(now);
        for name in stalls.iter().filter_map(|stall| stall.node.as_ref()) {
            if let Some(track) = self.tracks.get_mut(name) {
                let is_marked = track.marks.at_work.is_some()
                    || track.marks.failed.is_some()
                    || cluster.actors.iter().any(|actor| actor.node.as_ref() == Some(name));
                track.was_stuck |= is_marked && !track.is_single && track.load.blocking().is_some();
                track.was_stuck |= track.is_disrupted && track.phase == NodePhase::Draining;
            }
        }

        let stall = stalls.into_iter().next();
        let key = stall.as_ref().map(Stall::key);
        if key == self.reported_stall {
            return;
        }

        // PDB blocks have their own entries.
        let was_block = self.reported_stall.as_ref().is_some_and(|key| key.budget.is_some());
        match stall {
            Some(stall) if stall.budget.is_some() => {}
            Some(stall) => {
                let entry = TimelineEntry::new(now, TimelineEvent::Stuck, format!("stuck: {}", stall.why));
                self.timeline.push(TimelineEntry { node: stall.node, ..entry });
            }
            None if self.is_rolling() && !was_block => {
                self.timeline.push(TimelineEntry::new(now, TimelineEvent::Moving, "progress resumed".into()));
            }
            None => {}
        }
        self.reported_stall = key;
    }
}
