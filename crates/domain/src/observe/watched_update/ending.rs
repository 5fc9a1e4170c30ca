//! Decides when a rolling update has ended, and compares the cluster with its state before.

use super::change::count_changes;
use super::configs::ConfigState;
use super::fleet::Fleet;
use super::{NodeChange, NodeTracker, UpdateEnd, WatchedUpdate};
use crate::base::time::Stamp;
use crate::observe::timing::{NODE_PHASE, NODE_UPDATE, POD_MOVE, TOOL_PERIOD};
use std::time::Duration;

pub(super) struct Ending<'a> {
    update: &'a WatchedUpdate,
    fleet: &'a Fleet,
}

impl<'a> Ending<'a> {
    pub fn new(update: &'a WatchedUpdate) -> Self {
        Self { update, fleet: &update.fleet }
    }

    pub fn due_end(&self, began: Stamp, now: Stamp) -> Option<UpdateEnd> {
        if self.update.driver.is_own_roll || !self.update.coverage.is_live || !self.update.is_recognized() {
            return None;
        }

        let idle = self.update.idle_time(began, now);
        let active = self.fleet.active();
        if !active.is_empty() {
            // A cordon outlasts the tool that set it.
            let is_worked_on = |track: &&NodeTracker| track.marks.at_work.is_some() || track.load.leaving > 0;
            let is_abandoned =
                idle > TOOL_PERIOD && !self.update.driver.has_actor && !active.iter().any(is_worked_on);
            return is_abandoned.then_some(UpdateEnd::Stopped);
        }

        if self.update.awaits_applications(now) {
            return None;
        }
        if self.fleet.is_rolled_back() {
            return Some(UpdateEnd::Stopped);
        }

        let has_failed = self.fleet.unfinished().next().is_some();
        let has_updates = has_failed
            || self
                .fleet
                .counted()
                .any(|it| it.updates > 0 || it.was_updated || it.config == Some(ConfigState::Applied));
        if self.fleet.totals().pending() == 0 {
            return (has_updates && (has_failed || !self.is_in_final_wait(now))).then(|| self.result());
        }

        // A watch that was started ahead of the update waits for as long as it takes.
        let has_begun = has_updates
            || (!self.update.args.is_explicit()
                && (self.update.coverage.missed.is_some() || self.has_given_up()));
        (has_begun && idle > self.patience(has_failed)).then_some(UpdateEnd::Stopped)
    }

    /// Returns how long an update with pending nodes may be idle. Earlier pauses say nothing about the next.
    fn patience(&self, has_failed: bool) -> Duration {
        // kured leaves no mark between two nodes.
        let shows_work = self.fleet.totals().has_marked
            || self.update.driver.has_actor
            || self.update.driver.includes("kured");
        if shows_work && !has_failed {
            TOOL_PERIOD
        } else if has_failed || self.has_given_up() {
            NODE_PHASE
        } else {
            NODE_UPDATE
        }
    }

    /// Returns whether the last node returned to service without its update.
    fn has_given_up(&self) -> bool {
        let returned = self.fleet.counted().filter(|track| track.took.is_some());
        returned.max_by_key(|track| track.done_at).is_some_and(NodeTracker::is_pending)
    }

    /// Judges an update that has reached all its nodes.
    pub fn result(&self) -> UpdateEnd {
        let record = self.update.applications();
        // A reboot is all that kured drains a node for.
        let has_missed_reboot = self.update.driver.includes("kured")
            && count_changes(self.fleet.counted()).contains_key(&NodeChange::Drained);

        if self.fleet.unfinished().next().is_some()
            || self.update.has_harmed_applications()
            || !record.failed_jobs.is_empty()
            || has_missed_reboot
        {
            UpdateEnd::Failed
        } else if record.current_unexplained().iter().any(|outage| outage.is_suspected) {
            UpdateEnd::Unknown
        } else {
            UpdateEnd::Complete
        }
    }

    /// Returns whether to keep watching for a while although every included node is done.
    fn is_in_final_wait(&self, now: Stamp) -> bool {
        let wait = self.update.timings.interval(None).map_or(Duration::ZERO, |(_, p90)| p90 * 2);
        let finished = self.fleet.touched().map(|track| track.moved.max(track.since)).max();
        self.update.scope().describe_final_wait().is_some()
            && self.update.coverage.gaps.observed_time(finished.unwrap_or_default(), now)
                < wait.clamp(POD_MOVE, NODE_PHASE)
    }
}
