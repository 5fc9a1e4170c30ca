//! Finds the conditions that keep a rolling update from progressing.

use super::drain::BlockingBudget;
use super::drain_stall::drain_stall;
use crate::base::ids::{BudgetKey, NodeName};
use crate::base::text::{abbreviate, prefixed};
use crate::base::time::{Stamp, format_duration};
use crate::observe::impact::Prospect;
use crate::observe::timing::{NODE_PHASE, NODE_UPDATE, POD_MOVE, QUIET};
use crate::observe::watched_update::extent::fleet::Fleet;
use crate::observe::watched_update::nodes::phase::NodePhase;
use crate::observe::watched_update::prediction::timings::Timings;
use crate::observe::watched_update::summary::describe::describe_flapping;
use crate::observe::watched_update::{NodeTracker, WatchedUpdate};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// A phase is overdue once it has lasted this many times its usual duration.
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
    #[serde(rename = "never")]
    pub permanent_reason: Option<String>,
}

impl Stall {
    pub(crate) fn of_node(track: &NodeTracker, since: Stamp, why: String) -> Self {
        Self { since, node: Some(track.name.clone()), budget: None, why, permanent_reason: None }
    }

    pub(super) fn caused_by(self, block: &BlockingBudget) -> Self {
        Self { budget: Some(block.budget.clone()), permanent_reason: block.permanent_reason.clone(), ..self }
    }

    /// Formats the duration and cause of the stall.
    pub fn describe(&self, now: Stamp) -> String {
        format!("stuck for {}: {}", format_duration(now.since(self.since)), self.why)
    }
}

pub(crate) struct StallFinder<'a> {
    update: &'a WatchedUpdate,
    fleet: &'a Fleet,
    timings: &'a Timings,
}

impl<'a> StallFinder<'a> {
    pub fn new(update: &'a WatchedUpdate) -> Self {
        Self { update, fleet: &update.fleet, timings: &update.timings }
    }

    /// Returns all stalls: permanent blocks, other blocks and then the rest, each with the oldest first.
    pub fn find_all(&self, now: Stamp) -> Vec<Stall> {
        if !self.update.is_rolling() || !self.update.coverage.is_live {
            return Vec::new();
        }

        let tracks: Vec<&NodeTracker> =
            self.fleet.unfinished().chain(self.fleet.leaving_surge_nodes()).collect();
        let standstill_since = self.standstill_since(&tracks);
        let mut all: Vec<Stall> =
            tracks.iter().filter_map(|track| self.node_stall(track, standstill_since, now)).collect();

        if let Some(stall) = self.missing_nodes_stall(now) {
            // It explains the stalls of the removed nodes.
            all.retain(|other| !self.is_of_removed_node(other));
            all.push(stall);
        }
        all.extend(self.surge_stall(now));
        all.extend(self.claim_stall(now));

        all.sort_by_key(|stall| (stall.permanent_reason.is_none(), stall.budget.is_none(), stall.since));
        all
    }

    /// Returns when the update last progressed, if none of its unfinished nodes is being worked on.
    fn standstill_since(&self, tracks: &[&NodeTracker]) -> Option<Stamp> {
        let is_unattended =
            |track: &&NodeTracker| track.is_only_cordoned() || track.phase == NodePhase::Failed;
        if tracks.is_empty() || !tracks.iter().all(is_unattended) || !self.update.is_recognized() {
            return None;
        }
        self.fleet.totals().moved
    }

    /// A period without observations may hide progress, so it does not count toward a timeout.
    fn observed_time_since(&self, since: Stamp, now: Stamp) -> Duration {
        self.update.coverage.gaps.observed_time(since, now)
    }

    fn is_of_removed_node(&self, stall: &Stall) -> bool {
        let track = stall.node.as_ref().and_then(|node| self.update.track(node));
        track.is_some_and(|track| track.is_gone)
    }

    /// Returns the most specific reason why a node does not progress.
    fn node_stall(&self, track: &NodeTracker, standstill_since: Option<Stamp>, now: Stamp) -> Option<Stall> {
        if track.has_left_another_pool() {
            return None;
        }
        if track.phase == NodePhase::Failed {
            return Some(self.failure_stall(track, now));
        }

        if is_in_drain_phase(track)
            && let Some(stall) = drain_stall(track, &self.update.blocks, now)
        {
            return self.update.assistance.review(stall, now);
        }
        flapping_stall(track).or_else(|| self.overdue_stall(track, standstill_since, now))
    }

    fn failure_stall(&self, track: &NodeTracker, now: Stamp) -> Stall {
        let why = format!("{} failed: {}", track.name, self.update.status_detail(track, now));

        // A tool marks a node as failed when its drain times out, so the PDB is the cause.
        if track.marks.failed.is_some()
            && let Some(block) = track.load.blocking()
        {
            return Stall::of_node(track, track.since, format!("{why}, {}", block.describe()))
                .caused_by(block);
        }
        Stall::of_node(track, track.since, why)
    }

    /// Returns a stall if the node has been in its phase for much longer than other nodes were.
    fn overdue_stall(
        &self,
        track: &NodeTracker,
        standstill_since: Option<Stamp>,
        now: Stamp,
    ) -> Option<Stall> {
        if is_in_drain_phase(track) && track.load.blocking().is_some_and(|block| block.is_on_time(now)) {
            return None;
        }

        let since = if track.is_only_cordoned() {
            // Some tools cordon all nodes at once, so a cordon is overdue only if the whole update stands still.
            standstill_since?.max(track.moved)
        } else if is_in_drain_phase(track) {
            // A large drain takes long, so the time counts from its last progress.
            track.moved
        } else {
            track.since
        };
        // By default, Cluster Autoscaler removes an empty node after 10m.
        let removal_time = if self.fleet.awaits_removal(track) { NODE_UPDATE } else { Duration::ZERO };
        if self.observed_time_since(since, now) <= self.stall_timeout(track.phase).max(removal_time) {
            return None;
        }

        let name = &track.name;
        let activity = self.update.status_detail(track, now);
        let note = if track.phase == NodePhase::Draining { " without progress" } else { "" };

        // The cluster does not record refused evictions, and a watch sends no dry run.
        let command = crate::cmd!("pitstop plan drain {}", name);
        let next = if track.standstill.as_ref().is_some_and(|standstill| standstill.is_blocked) {
            format!("; for details, run: {command}")
        } else if is_in_drain_phase(track) && track.load.free > 0 {
            format!("; cause unknown, try: {command}")
        } else {
            String::new()
        };
        Some(Stall::of_node(track, since, format!("{name} is {}{note}: {activity}{next}", track.phase)))
    }

    /// Returns a stall if the update removes nodes and none joins.
    fn missing_nodes_stall(&self, now: Stamp) -> Option<Stall> {
        let is_missing =
            |track: &&NodeTracker| track.is_gone && track.phase == NodePhase::Down && !track.is_in_other_pool;
        let missing: Vec<&NodeTracker> = self.fleet.unfinished().filter(is_missing).collect();
        let first = missing.iter().min_by_key(|track| track.since)?;

        let has_node_completed_since = self.fleet.totals().last_completion.is_some_and(|at| at > first.since);
        let has_node_joined = self.fleet.surge_nodes().next().is_some();
        if has_node_completed_since || has_node_joined {
            return None;
        }

        // One missing node that harms nothing is an ordinary replacement, with the timeout of its phase.
        let is_harmful =
            self.update.applications().caused().any(|it| !it.is_over && it.prospect == Prospect::Failing);
        let are_several_missing = missing.len() > 1;
        if !are_several_missing && !is_harmful {
            return None;
        }

        // Without a measured duration, more evidence means a shorter wait.
        let timeout = if self.timings.phase_duration(NodePhase::Down).is_some() {
            self.stall_timeout(NodePhase::Down)
        } else if are_several_missing && is_harmful {
            POD_MOVE + QUIET
        } else {
            NODE_PHASE
        };
        if self.observed_time_since(first.since, now) <= timeout {
            return None;
        }

        let why = format!(
            "no new node has joined in place of {}",
            abbreviate(missing.iter().map(|it| &it.name), 3)
        );
        Some(Stall::of_node(first, first.since, why))
    }

    /// Returns a stall if the update waits for a new node that has never been Ready.
    fn surge_stall(&self, now: Stamp) -> Option<Stall> {
        let has_work_left = self.fleet.totals().pending() > 0;
        let is_node_in_progress = self.fleet.unfinished().next().is_some();
        if !has_work_left || is_node_in_progress {
            return None;
        }

        let is_overdue = |track: &NodeTracker| self.observed_time_since(track.since, now) > NODE_PHASE;
        let track = self.fleet.surge_nodes().find(|track| track.was_unready && is_overdue(track))?;
        let why = format!(
            "the new node {} has not become Ready{}",
            track.name,
            prefixed(": ", track.ready_message.as_ref())
        );
        Some(Stall::of_node(track, track.since, why))
    }

    /// Returns a stall if the update is idle while a deleted node holds its tool's lock, such as kured's.
    fn claim_stall(&self, now: Stamp) -> Option<Stall> {
        let is_idle = self.update.idle_for(now).is_some();
        if !is_idle {
            return None;
        }

        let claim = self.update.driver.orphaned_claim.as_ref()?;
        let why = format!(
            "{} no longer exists, but {} still claims it ({}){}",
            claim.node.as_ref()?,
            claim.tool,
            claim.what,
            prefixed("; to release it, run: ", claim.clear.as_ref())
        );
        Some(Stall {
            since: self.fleet.totals().changed?,
            node: None,
            budget: None,
            why,
            permanent_reason: None,
        })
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

/// While a node reboots, its pods fail for that reason alone, so they explain a stall only in these phases.
fn is_in_drain_phase(track: &NodeTracker) -> bool {
    matches!(track.phase, NodePhase::Cordoned | NodePhase::Draining)
}

fn flapping_stall(track: &NodeTracker) -> Option<Stall> {
    if track.lapses < FLAP_THRESHOLD {
        return None;
    }

    let why = format!("{} is flapping: {}", track.name, describe_flapping(track));
    Some(Stall::of_node(track, track.lapsed?, why))
}
