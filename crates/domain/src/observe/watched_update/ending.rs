//! Decides when a rolling update has ended, and compares the cluster with its state before.

use super::configs::ConfigState;
use super::{
    IdentityChange, NodePhase, NodeTracker, TimelineEntry, TimelineEvent, UpdateEnd, UpdateStage,
    WatchedUpdate,
};
use crate::base::text::{abbreviate, join, pluralize, prefixed};
use crate::base::time::{Stamp, format_duration};
use crate::observe::timing::{NODE_PHASE, NODE_UPDATE, TOOL_PERIOD};
use serde::Serialize;
use std::collections::BTreeMap;
use std::time::Duration;

enum_table! {
    /// What was seen to happen to a finished node.
    #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
    #[serde(rename_all = "snake_case")]
    pub enum NodeChange {
        Replaced => "replaced",
        Upgraded => "upgraded",
        Rebooted => "rebooted",
        Reconfigured => "reconfigured",
        Removed => "removed",
        Drained => "drained, not rebooted",
        /// Whatever happened to it preceded the watch.
        Unobserved => "not seen to change",
    }

    fn label(self) -> &'static str;
}

impl NodeTracker {
    pub fn change(&self) -> Option<NodeChange> {
        let changes = self.start.changes(&self.now);
        Some(match changes.first() {
            _ if self.phase != NodePhase::Done => return None,
            _ if self.is_retired => NodeChange::Removed,
            _ if self.replaces.is_some() || changes.contains(&IdentityChange::Node) => NodeChange::Replaced,
            Some(IdentityChange::Version | IdentityChange::Image) => NodeChange::Upgraded,
            Some(_) => NodeChange::Rebooted,
            None if self.config == Some(ConfigState::Applied) => NodeChange::Reconfigured,
            None if self.updates > u32::from(self.midway) && !self.now.boot_id.is_empty() => {
                NodeChange::Drained
            }
            None => NodeChange::Unobserved,
        })
    }
}

impl WatchedUpdate {
    pub fn has_succeeded(&self) -> bool {
        matches!(self.stage, UpdateStage::Ended { how: UpdateEnd::Complete, .. })
    }

    pub(super) fn end_if_finished(&mut self, now: Stamp) {
        match self.stage {
            UpdateStage::Rolling { began } => {
                let Some(how) = self.due_end(began, now) else { return };
                let last_node = self.counted_nodes().filter_map(|track| track.done_at).max();
                self.stage =
                    UpdateStage::Ended { began, at: last_node.filter(|at| *at >= began).unwrap_or(now), how };
                self.timeline.push(TimelineEntry::new(now, TimelineEvent::Ended, self.describe_outcome()));
            }
            // A failed node or application can still recover.
            UpdateStage::Ended { began, at, how: UpdateEnd::Failed | UpdateEnd::Unknown }
                if self.active_nodes().is_empty() =>
            {
                self.stage = UpdateStage::Ended { began, at, how: self.result() };
            }
            UpdateStage::Idle | UpdateStage::Ended { .. } => {}
        }
    }

    fn due_end(&self, began: Stamp, now: Stamp) -> Option<UpdateEnd> {
        if self.is_led || !self.is_live || !self.is_recognized() {
            return None;
        }

        let idle = self.idle_time(began, now);
        let active = self.active_nodes();
        if !active.is_empty() {
            // A cordon outlasts the tool that set it.
            let is_worked_on = |track: &&NodeTracker| track.marks.at_work.is_some() || track.load.leaving > 0;
            let is_abandoned = idle > TOOL_PERIOD && !self.has_actor && !active.iter().any(is_worked_on);
            return is_abandoned.then_some(UpdateEnd::Stopped);
        }

        if self.awaits_applications(now) {
            return None;
        }
        if self.is_rolled_back() {
            return Some(UpdateEnd::Stopped);
        }

        let has_failed = self.unfinished_nodes().next().is_some();
        let has_updates = has_failed
            || self
                .counted_nodes()
                .any(|it| it.updates > 0 || it.was_updated || it.config == Some(ConfigState::Applied));
        if self.totals().pending() == 0 {
            return (has_updates && (has_failed || !self.is_in_final_wait(now))).then(|| self.result());
        }

        // A watch that was started ahead of the update waits for as long as it takes.
        let has_begun =
            has_updates || (!self.args.is_explicit() && (self.missed.is_some() || self.has_given_up()));
        (has_begun && idle > self.patience(has_failed)).then_some(UpdateEnd::Stopped)
    }

    /// Returns how long nothing has happened to the nodes of the update.
    pub(super) fn idle_time(&self, began: Stamp, now: Stamp) -> Duration {
        let surges =
            self.surge_nodes().filter(|track| !track.is_skipped).map(|track| track.moved.max(track.since));
        self.sight.observed_time(surges.chain(self.totals().changed).fold(began, Stamp::max), now)
    }

    /// Returns how long an update with pending nodes may be idle. Earlier pauses say nothing about the next.
    fn patience(&self, has_failed: bool) -> Duration {
        // kured leaves no mark between two nodes.
        let shows_work = self.totals().has_marked || self.has_actor || self.is_driven_by("kured");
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
        let returned = self.counted_nodes().filter(|track| track.took.is_some());
        returned.max_by_key(|track| track.done_at).is_some_and(NodeTracker::is_pending)
    }

    /// Judges an update that has reached all its nodes.
    fn result(&self) -> UpdateEnd {
        let record = self.applications();
        // A reboot is all that kured drains a node for.
        let has_missed_reboot =
            self.is_driven_by("kured") && self.node_changes().contains_key(&NodeChange::Drained);

        if self.unfinished_nodes().next().is_some()
            || self.has_harmed_applications()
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

    pub(super) fn node_changes(&self) -> BTreeMap<NodeChange, usize> {
        let mut counts = BTreeMap::new();
        for change in self.counted_nodes().filter_map(NodeTracker::change) {
            *counts.entry(change).or_default() += 1;
        }
        counts
    }

    /// Describes how the update ended, such as `complete: 12 of 12 nodes in 42m (12 rebooted)`.
    pub fn describe_outcome(&self) -> String {
        let UpdateStage::Ended { began, at, how } = self.stage else { return "not finished".to_owned() };
        let unexplained = self.applications().current_unexplained();
        let lost = &self.applications().unmanaged;
        let changes = self.node_changes();
        let label = match how {
            UpdateEnd::Complete
                if unexplained.is_empty()
                    && lost.is_empty()
                    && !changes.contains_key(&NodeChange::Drained) =>
            {
                "complete"
            }
            UpdateEnd::Complete => "finished",
            UpdateEnd::Unknown => "result unknown",
            UpdateEnd::Failed => "finished with failures",
            UpdateEnd::Stopped => "stopped",
        };

        let mut parts = Vec::from_iter(self.describe_harm());
        if !lost.is_empty() {
            parts.push(format!("{} deleted (no controller)", abbreviate(lost, 3)));
        }
        if !unexplained.is_empty() {
            let apps =
                abbreviate(unexplained.iter().map(|it| format!("{} {}", it.app.path(), it.state())), 3);
            let is_suspected = unexplained.iter().any(|outage| outage.is_suspected);
            let remark = if is_suspected { "the start was missed" } else { "not attributed to the update" };
            parts.push(format!("{apps} ({remark})"));
        }

        let (done, total) = self.progress();
        let mut counted =
            join(changes.iter().map(|(change, count)| format!("{count} {}", change.label())), ", ");
        if self.aim.identifies_pending_nodes() {
            counted += &format!(", {}", self.aim.describe());
        }
        let counted = prefixed(" ", (done > 0).then(|| format!("({counted})")));
        parts.push(format!(
            "{done} of {} in {}{counted}",
            pluralize(total, "node"),
            format_duration(at.since(began))
        ));

        parts.extend(self.describe_skipped().map(|nodes| format!("skipped {nodes}")));
        parts.extend(
            self.are_applications_unknown().then(|| "applications unknown: cannot read pods".to_owned()),
        );
        parts.extend(self.describe_rest(how));
        format!("{label}: {}", parts.join("; "))
    }

    /// Describes the nodes that are not done.
    fn describe_rest(&self, how: UpdateEnd) -> Vec<String> {
        let mut parts = Vec::new();
        if how == UpdateEnd::Stopped {
            let state = if self.knows_pending_nodes() { "remaining" } else { "not done" };
            let active = self.active_nodes();
            parts.push(format!(
                "{} {state}",
                pluralize(self.in_phase(NodePhase::Waiting).len() + active.len(), "node")
            ));
            if !active.is_empty() {
                parts.push(format!(
                    "still out of service: {}",
                    abbreviate(active.iter().map(|it| &it.name), 3)
                ));
            }
        }

        let failed = self.in_phase(NodePhase::Failed).into_iter().map(|track| {
            let since = track.entered.map(|at| format!(" (since {}Z)", at.time_of_day()));
            format!("{}{}", track.name, since.unwrap_or_default())
        });
        if failed.len() > 0 {
            parts.push(format!("{} failed: {}", pluralize(failed.len(), "node"), abbreviate(failed, 3)));
        }
        parts
    }
}
