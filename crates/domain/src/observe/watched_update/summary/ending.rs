//! Decides when a rolling update has ended, and with which result. Every exit of `pitstop watch` comes from here.

use crate::base::table::Table;
use crate::base::time::Stamp;
use crate::cluster::node::NodeRow;
use crate::health::closing::Link;
use crate::observe::timing::{NODE_PHASE, NODE_UPDATE, POD_MOVE, TOOL_PERIOD};
use crate::observe::watched_update::extent::fleet::Fleet;
use crate::observe::watched_update::nodes::change::count_changes;
use crate::observe::watched_update::nodes::configs::ConfigState;
use crate::observe::watched_update::{NodeChange, NodeTracker, UpdateEnd, UpdateMarkers, WatchedUpdate};
use std::time::Duration;

/// How long the cluster is observed after the last node is done. The API server reports a node or a container
/// that has just failed only with a delay.
pub const OBSERVATION: Duration = Duration::from_mins(1);

pub(crate) struct Ending<'a> {
    update: &'a WatchedUpdate,
    fleet: &'a Fleet,
}

impl<'a> Ending<'a> {
    pub fn new(update: &'a WatchedUpdate) -> Self {
        Self { update, fleet: &update.fleet }
    }

    /// Returns how the update has ended, or `None` if it has not.
    pub fn due_end(&self, began: Stamp, now: Stamp) -> Option<UpdateEnd> {
        let update = self.update;
        // A pitstop roll ends when it releases its lock, and nothing ends on outdated data.
        if update.driver.is_own_roll || !update.coverage.is_live || !update.is_recognized() {
            return None;
        }

        let idle = update.idle_time(began, now);
        if !self.fleet.active().is_empty() {
            return self.is_abandoned(idle).then_some(UpdateEnd::Stopped);
        }

        if update.awaits_applications(now) {
            return None;
        }
        if self.fleet.is_rolled_back() {
            return Some(UpdateEnd::Stopped);
        }

        if self.fleet.totals().pending() > 0 {
            let has_stopped = self.has_begun() && idle > self.patience();
            return has_stopped.then_some(UpdateEnd::Stopped);
        }
        self.is_finished(now).then(|| self.result())
    }

    /// Judges an update that has no pending nodes. Its worst finding decides.
    pub fn result(&self) -> UpdateEnd {
        let worst = self.update.findings().first().map(|fault| fault.link);
        if self.has_failed_node() || self.has_missed_reboot() || worst == Some(Link::Update) {
            UpdateEnd::Failed
        } else if self.update.are_applications_unknown() || worst.is_some_and(Link::is_decisive) {
            UpdateEnd::Unknown
        } else {
            UpdateEnd::Complete
        }
    }

    /// Returns how much of the [`OBSERVATION`] remains. If no node was seen to finish, it began with the watch.
    /// It begins anew after a gap, and after a closing survey that has failed.
    pub fn observation_left(&self, now: Stamp) -> Duration {
        let WatchedUpdate { coverage, surveys, .. } = self.update;
        let starts = [
            self.update.began(),
            self.fleet.last_completion(),
            coverage.unbroken_since(!self.update.are_applications_unknown()),
            surveys.rejection().map(|(at, _)| *at),
        ];
        OBSERVATION.saturating_sub(now.since(starts.into_iter().flatten().max().unwrap_or(now)))
    }

    /// Returns whether an update that was saved while in progress has nothing left to report.
    pub fn has_ended_unobserved(&self, nodes: &Table<NodeRow>, now: Stamp) -> bool {
        // A run has its own result.
        if self.fleet.has_only_single_node_runs() {
            return true;
        }

        let is_long_ago = self.update.coverage.seen.is_none_or(|seen| now.since(seen) > NODE_PHASE);
        let has_work_left = if self.fleet.is_listed {
            // A pitstop roll keeps its taint on a node until that is done.
            nodes.values().any(|row| UpdateMarkers::of(row).is_listed)
        } else {
            self.fleet.totals().pending() > 0
                || !self.fleet.active().is_empty()
                || self.result() != UpdateEnd::Complete
        };
        is_long_ago && !has_work_left
    }

    /// Returns whether the tool has left the nodes in progress. A cordon outlasts the tool that set it.
    fn is_abandoned(&self, idle: Duration) -> bool {
        let is_worked_on = |track: &&NodeTracker| track.marks.at_work.is_some() || track.load.leaving > 0;
        idle > TOOL_PERIOD && !self.update.driver.has_actor && !self.fleet.active().iter().any(is_worked_on)
    }

    /// Returns whether an update without pending or active nodes has nothing left to wait for.
    fn is_finished(&self, now: Stamp) -> bool {
        if self.has_failed_node() {
            return true;
        }

        // If the user has named the target, it does not matter whether a node was seen to reach it.
        let is_evident = self.has_updated_node() || self.update.args.is_explicit();
        let is_observed = self.observation_left(now).is_zero();
        is_evident && is_observed && !self.update.node_health.is_settling(now) && !self.may_continue(now)
    }

    /// Returns whether another pool or the removal of a surge node may still follow.
    fn may_continue(&self, now: Stamp) -> bool {
        if self.update.scope().describe_final_wait().is_none() {
            return false;
        }

        let usual_pause = self.update.timings.interval(None).map_or(Duration::ZERO, |(_, p90)| p90);
        let finished = self.fleet.touched().map(|track| track.moved.max(track.since)).max();
        let waited = self.update.coverage.gaps.observed_time(finished.unwrap_or_default(), now);
        waited < (usual_pause * 2).clamp(POD_MOVE, NODE_PHASE)
    }

    /// Returns whether an idle update can count as stopped. A watch that was started ahead of the update waits
    /// for as long as it takes.
    fn has_begun(&self) -> bool {
        if self.has_updated_node() || self.has_failed_node() {
            return true;
        }
        !self.update.args.is_explicit() && (self.update.coverage.missed.is_some() || self.has_given_up())
    }

    /// Returns how long an update with pending nodes may be idle. Earlier pauses say nothing about the next.
    fn patience(&self) -> Duration {
        let driver = &self.update.driver;
        // kured leaves no mark between two nodes.
        let shows_work = self.fleet.totals().has_marked || driver.has_actor || driver.is_kured();
        if self.has_failed_node() {
            NODE_PHASE
        } else if shows_work {
            TOOL_PERIOD
        } else if self.has_given_up() {
            NODE_PHASE
        } else {
            NODE_UPDATE
        }
    }

    fn has_failed_node(&self) -> bool {
        self.fleet.unfinished().any(|track| !track.phase.is_active())
    }

    fn has_updated_node(&self) -> bool {
        self.fleet
            .counted()
            .any(|it| it.updates > 0 || it.was_updated || it.config == Some(ConfigState::Applied))
    }

    /// Returns whether the last node returned to service without its update.
    fn has_given_up(&self) -> bool {
        let returned = self.fleet.counted().filter(|track| track.took.is_some());
        returned.max_by_key(|track| track.done_at).is_some_and(NodeTracker::is_pending)
    }

    /// A reboot is all that kured drains a node for.
    fn has_missed_reboot(&self) -> bool {
        self.update.driver.is_kured()
            && count_changes(self.fleet.counted()).contains_key(&NodeChange::Drained)
    }
}
