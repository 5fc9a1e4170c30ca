//! Estimates when a rolling update ends from the measured node updates and the intervals between them.
//!
//! For each role, the pending nodes are grouped into waves of the observed concurrency. Each wave takes the
//! median update time plus the median interval; the pessimistic estimate uses the 90th percentiles. Time
//! blocked by a PDB is excluded, and the estimate lists the PDBs that must be resolved for it to hold. A role
//! without samples uses those of the other roles, and the estimate notes this.

use super::timings::{MIN_SAMPLES, Timings, median_and_p90};
use crate::base::ids::BudgetKey;
use crate::base::text::{abbreviate, pluralize};
use crate::base::time::{Stamp, format_duration};
use crate::observe::watched_update::extent::fleet::Fleet;
use crate::observe::watched_update::nodes::phase::{NodePhase, Role};
use crate::observe::watched_update::summary::ending::{Ending, OBSERVATION};
use crate::observe::watched_update::{NodeTracker, UpdatePace, WatchedUpdate};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The estimated end of a rolling update at its current pace.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Estimate {
    /// The likely end.
    pub ends: Stamp,
    /// The pessimistic end.
    pub late: Stamp,
    /// The number of measured node updates behind the estimate.
    pub measured: usize,
    /// A description of how the estimate was derived.
    pub basis: String,
    /// The PDBs that will block pending nodes. The times hold only if they are resolved first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unless_blocked_by: Vec<BudgetKey>,
}

impl Estimate {
    /// Formats a suffix such as ` if PDB shop/web is resolved first`, or returns an empty string if no block
    /// is expected.
    pub fn condition(&self) -> String {
        match self.unless_blocked_by.as_slice() {
            [] => String::new(),
            [budget] => format!(" if PDB {budget} is resolved first"),
            budgets => format!(" if {} PDBs are resolved first", budgets.len()),
        }
    }
}

pub(crate) struct Estimator<'a> {
    update: &'a WatchedUpdate,
    fleet: &'a Fleet,
    timings: &'a Timings,
}

impl<'a> Estimator<'a> {
    pub fn new(update: &'a WatchedUpdate) -> Self {
        Self { update, fleet: &update.fleet, timings: &update.timings }
    }

    /// Estimates the end of the update, or returns the reason why there is no estimate.
    pub fn estimate(&self, now: Stamp) -> Result<Estimate, String> {
        if !self.update.is_rolling() {
            return Err("no rolling update in progress".to_owned());
        }

        let measured = self.timings.samples.len();
        let busy: Vec<&NodeTracker> = self.fleet.active();
        if self.fleet.unfinished().next().is_none() && busy.is_empty() && self.fleet.totals().pending() == 0 {
            return Err(self.describe_closing(now));
        }

        // It would only move with the clock.
        if let UpdatePace::Quiet(_) = self.update.pace(now) {
            return Err("no estimate until the update progresses".to_owned());
        }

        // If all nodes were cordoned at once, the samples include the time spent waiting for earlier nodes.
        let earlier = self.timings.samples.iter().rev().nth(1).map(|sample| sample.entered.plus(sample.took));
        let has_queue = busy.iter().any(|track| track.is_only_cordoned() && track.entered < earlier);
        if measured < MIN_SAMPLES || has_queue {
            if let Some(estimate) = self.estimate_from_timestamps(now) {
                return Ok(estimate);
            }
            if measured == 0 {
                return Err("no estimate yet: no node has been timed".to_owned());
            }
            // One node is enough once the pause after it is known too.
            if has_queue || self.timings.interval(None).is_none() {
                return Err(format!("no estimate yet: {} measured", pluralize(measured, "node")));
            }
        }

        let mut likely = Duration::ZERO;
        let mut late = Duration::ZERO;
        let mut uses_fallback = false;
        let time_remaining = |track: &&NodeTracker, total: Duration| {
            let spent =
                track.update_duration(now).unwrap_or_default().saturating_sub(track.blocked_duration(now));
            total.saturating_sub(spent)
        };
        for track in &busy {
            let Some((median, p90, _)) = self.timings.update_duration_for(track.role) else { continue };
            likely = likely.max(time_remaining(track, median));
            late = late.max(time_remaining(track, p90));
        }

        let mut is_first = busy.is_empty();
        for role in Role::ALL {
            let pending = self.fleet.totals().pending_with(role);
            if pending == 0 {
                continue;
            }
            let Some((median, p90, is_fallback)) = self.timings.update_duration_for(role) else { continue };
            uses_fallback |= is_fallback;

            let (pause, pause_p90) = self.timings.interval(Some(role)).unwrap_or_default();
            let waves = u32::try_from(pending.div_ceil(self.timings.concurrency(role))).unwrap_or(u32::MAX);
            likely += (median + pause) * waves;
            late += (p90 + pause_p90) * waves;

            if std::mem::take(&mut is_first) {
                // Part of the first interval has already elapsed.
                let idle = self.fleet.last_completion().map_or(Duration::ZERO, |done| now.since(done));
                likely = likely.saturating_sub(idle.min(pause));
                late = late.saturating_sub(idle.min(pause_p90));
            }
        }

        // A single node shows nothing of how much they vary.
        if measured < MIN_SAMPLES {
            late *= 2;
        }

        let note = if uses_fallback { "; no data yet for one role" } else { "" };
        let basis = format!("based on {}{}{note}", pluralize(measured, "node"), self.timings.describe_pace());
        Ok(self.qualify(now.plus(likely), now.plus(late), measured, basis))
    }

    /// Describes what an update waits for after its last node.
    fn describe_closing(&self, now: Stamp) -> String {
        let update = self.update;
        if update.node_health.is_settling(now) {
            let awaited = update.node_health.faults.iter().filter(|fault| fault.is_prominent());
            return format!("waiting because {}", abbreviate(awaited.map(|fault| &fault.text), 2));
        }

        let left = Ending::new(update).observation_left(now);
        match update.scope().describe_final_wait() {
            Some(reason) => reason,
            None if left.is_zero() && update.awaits_applications(now) => {
                "waiting for applications".to_owned()
            }
            None => format!("observing for {}s after the last node", OBSERVATION.as_secs()),
        }
    }

    /// Builds an estimate that names the blocks which it does not allow for.
    fn qualify(&self, ends: Stamp, late: Stamp, measured: usize, basis: String) -> Estimate {
        let unless_blocked_by =
            self.update.expected_blocks().iter().map(|block| block.budget.clone()).collect();
        Estimate { ends, late: late.max(ends), measured, basis, unless_blocked_by }
    }

    /// Estimates the end without samples, from the times at which the completed nodes became Ready.
    fn estimate_from_timestamps(&self, now: Stamp) -> Option<Estimate> {
        const RECENT: Duration = Duration::from_hours(24);

        if !self.update.target.identifies_pending_nodes() && self.update.args.since.is_none() {
            return None;
        }
        if self.update.progress().0 <= MIN_SAMPLES {
            return None;
        }

        let done = self.fleet.counted().filter(|track| track.phase == NodePhase::Done);
        let mut stamps: Vec<Stamp> =
            done.filter_map(|track| track.done_at).filter(|at| now.since(*at) < RECENT).collect();
        stamps.sort();

        let gaps: Vec<Duration> = stamps.windows(2).map(|pair| pair[1].since(pair[0])).collect();
        let measured = stamps.len();
        let (median, p90) = median_and_p90(gaps).filter(|_| measured > MIN_SAMPLES)?;
        let last = stamps.last().copied()?;

        let pending = self.fleet.totals().pending()
            + self.fleet.unfinished().filter(|track| track.phase.is_active()).count();
        let pending = u32::try_from(pending).ok()?;
        let idle = now.since(last);
        let ends = now.plus((median * pending).saturating_sub(idle.min(median)));
        let late = now.plus((p90 * pending).saturating_sub(idle.min(p90)));
        let basis = format!("based on the last {measured} nodes, one every {}", format_duration(median));
        Some(self.qualify(ends, late, 0, basis))
    }
}
