//! Finds the conditions that keep a rolling update from progressing, and reports them in the timeline.

use super::describe::describe_flapping;
use super::fleet::Fleet;
use super::phase::NodePhase;
use super::timeline::{Timeline, TimelineEntry, TimelineEvent};
use super::timings::Timings;
use super::trackers::Trackers;
use super::{NodeTracker, WatchedUpdate};
use crate::base::ids::{BudgetKey, NodeName};
use crate::base::text::{abbreviate, prefixed};
use crate::base::time::{Stamp, format_duration};
use crate::cluster::state::ClusterState;
use crate::observe::block_log::{BlockLog, PdbBlock};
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
struct StallKey {
    node: Option<NodeName>,
    budget: Option<BudgetKey>,
}

/// The stall that was last reported in the timeline.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub(super) struct ReportedStall(Option<StallKey>);

impl ReportedStall {
    /// Adds an entry if the worst stall has changed or cleared.
    pub fn update(&mut self, stall: Option<Stall>, is_rolling: bool, now: Stamp, timeline: &mut Timeline) {
        let key = stall.as_ref().map(Stall::key);
        if key == self.0 {
            return;
        }

        // PDB blocks have their own entries.
        let was_block = self.0.as_ref().is_some_and(|key| key.budget.is_some());
        match stall {
            Some(stall) if stall.budget.is_some() => {}
            Some(stall) => {
                let entry = TimelineEntry::new(now, TimelineEvent::Stuck, format!("stuck: {}", stall.why));
                timeline.push(TimelineEntry { node: stall.node, ..entry });
            }
            None if is_rolling && !was_block => {
                timeline.push(TimelineEntry::new(now, TimelineEvent::Moving, "progress resumed".into()));
            }
            None => {}
        }
        self.0 = key;
    }
}

pub(super) struct StallFinder<'a> {
    update: &'a WatchedUpdate,
    fleet: &'a Fleet,
    timings: &'a Timings,
}

impl<'a> StallFinder<'a> {
    pub fn new(update: &'a WatchedUpdate) -> Self {
        Self { update, fleet: &update.fleet, timings: &update.timings }
    }

    /// Returns all stalls: permanent blocks first, then other PDB blocks, then the rest, each oldest first.
    pub fn find_all(&self, now: Stamp) -> Vec<Stall> {
        if !self.update.is_rolling() || !self.update.coverage.is_live {
            return Vec::new();
        }

        let tracks: Vec<&NodeTracker> =
            self.fleet.unfinished().chain(self.fleet.leaving_surge_nodes()).collect();
        // Some tools cordon all nodes at once, so a cordon is overdue only if the whole update stands still.
        let is_queued = |track: &&NodeTracker| track.is_only_cordoned() || track.phase == NodePhase::Failed;
        let is_at_rest = !tracks.is_empty() && tracks.iter().all(is_queued) && self.update.is_recognized();
        let at_rest_since = if is_at_rest { self.fleet.totals().moved } else { None };
        let mut all: Vec<Stall> =
            tracks.iter().filter_map(|track| self.node_stall(track, at_rest_since, now)).collect();
        if let Some(stall) = self.missing_nodes_stall(now) {
            // It explains the stalls of the removed nodes.
            all.retain(|other| {
                other
                    .node
                    .as_ref()
                    .and_then(|node| self.update.track(node))
                    .is_none_or(|track| !track.is_gone)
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
                self.update.status_detail(track, now),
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
        if self.update.coverage.gaps.observed_time(since, now) <= self.stall_timeout(track.phase) {
            return None;
        }

        let activity = self.update.status_detail(track, now);
        let note = if track.phase == NodePhase::Draining { " without progress" } else { "" };
        // The cluster does not record refused evictions, and a watch sends no dry run.
        let command = crate::cmd!("pitstop plan drain {}", name);
        let next = match &*track.standstill {
            Some(standstill) if standstill.is_blocked => format!("; for details, run: {command}"),
            _ if may_drain && track.load.free > 0 => format!("; cause unknown, try: {command}"),
            _ => String::new(),
        };
        Some(stall(since, format!("{name} is {}{note}: {activity}{next}", track.phase)))
    }

    /// Returns a stall if the update removes nodes and none joins. It takes less time to be sure of that if
    /// the tool has moved on to other nodes, or if pods have nowhere to run.
    fn missing_nodes_stall(&self, now: Stamp) -> Option<Stall> {
        let is_missing =
            |track: &&NodeTracker| track.is_gone && track.phase == NodePhase::Down && !track.is_in_other_pool;
        let missing: Vec<&NodeTracker> = self.fleet.unfinished().filter(is_missing).collect();
        let first = missing.iter().min_by_key(|track| track.since)?;
        if self.fleet.totals().last_completion > Some(first.since)
            || self.fleet.surge_nodes().next().is_some()
        {
            return None;
        }

        let is_harmful =
            self.update.applications().caused().any(|it| !it.is_over && it.prospect == Prospect::Failing);
        let timeout = match (missing.len() > 1, is_harmful) {
            (false, false) => return None,
            _ if self.timings.phase_duration(NodePhase::Down).is_some() => {
                self.stall_timeout(NodePhase::Down)
            }
            (true, true) => POD_MOVE + QUIET,
            _ => NODE_PHASE,
        };
        if self.update.coverage.gaps.observed_time(first.since, now) <= timeout {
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
        if self.fleet.totals().pending() == 0 || self.fleet.unfinished().next().is_some() {
            return None;
        }
        let track = self
            .fleet
            .surge_nodes()
            .find(|it| it.was_ill && self.update.coverage.gaps.observed_time(it.since, now) > NODE_PHASE)?;
        let why = format!(
            "the new node {} has not become Ready{}",
            track.name,
            prefixed(": ", track.ready_message.as_ref())
        );
        Some(Stall { since: track.since, node: Some(track.name.clone()), budget: None, why, never: None })
    }

    /// Returns a stall if the update is idle while its tool claims a node that cannot release the claim.
    fn claim_stall(&self, now: Stamp) -> Option<Stall> {
        let claim =
            self.update.driver.orphaned_claim.as_ref().filter(|_| self.update.idle_for(now).is_some())?;
        let why = format!(
            "{} no longer exists, but {} still claims it ({}){}",
            claim.node.as_ref()?,
            claim.tool,
            claim.what,
            prefixed("; to release it, run: ", claim.clear.as_ref())
        );
        Some(Stall { since: self.fleet.totals().changed?, node: None, budget: None, why, never: None })
    }

    /// Returns how long `phase` may last: three times its 90th percentile, or a default if there are too few
    /// samples.
    fn stall_timeout(&self, phase: NodePhase) -> Duration {
        let default = match phase {
            NodePhase::Down | NodePhase::Ready => NODE_PHASE * 2,
            _ => NODE_PHASE,
        };
        self.timings.phase_duration(phase).map_or(default, |(_, p90)| (p90 * STALL_FACTOR).max(POD_MOVE))
    }
}

/// Logs the PDBs that block drains, and adds an entry for each new block.
pub(super) fn report_blocks(
    tracks: &mut Trackers,
    now: Stamp,
    blocks: &mut BlockLog,
    timeline: &mut Timeline,
) {
    for track in tracks.values_mut() {
        let Some(block) = track.load.blocking() else { continue };
        if track.may_be_draining() {
            let budget = block.budget.clone();
            let node = track.name.clone();
            blocks.record(PdbBlock { budget, node, since: block.since, until: now });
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
        // A block is reported only once it has lasted, so its end would otherwise seem to come too soon.
        let since = format!(" since {}", block.since.time_of_day());
        let text = format!("{} is {}{since}{pods}{permanent_reason}", track.name, block.describe());
        let entry = track.timeline_entry(now, TimelineEvent::Blocked, text);
        track.is_block_reported = true;
        timeline.push(entry);
    }
}

/// Marks the nodes on which a tool's drain is stuck.
pub(super) fn mark_stuck_nodes(tracks: &mut Trackers, stalls: &[Stall], cluster: &ClusterState) {
    for name in stalls.iter().filter_map(|stall| stall.node.as_ref()) {
        if let Some(track) = tracks.get_mut(name) {
            let is_marked = track.marks.at_work.is_some()
                || track.marks.failed.is_some()
                || cluster.actors.iter().any(|actor| actor.node.as_ref() == Some(name));
            track.was_stuck |= is_marked && !track.is_single && track.load.blocking().is_some();
            track.was_stuck |= track.is_disrupted && track.phase == NodePhase::Draining;
        }
    }
}
