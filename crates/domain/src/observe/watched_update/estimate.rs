//! Estimates when a rolling update ends from the measured node updates and the intervals between them.
//!
//! For each role, the pending nodes are grouped into waves of the observed concurrency. Each wave takes the
//! median update time plus the median interval; the pessimistic estimate uses the 90th percentiles. Time
//! blocked by a PDB is excluded, and the estimate lists the PDBs that must be resolved for it to hold. A role
//! without samples uses those of the other roles, and the estimate notes this.

use super::phase::{NodePhase, Role};
use super::{NodeTracker, WatchedUpdate};
use crate::base::ids::{BudgetKey, NodeName};
use crate::base::text::pluralize;
use crate::base::time::{Stamp, format_duration};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// The number of samples required for an estimate.
pub(super) const MIN_SAMPLES: usize = 2;

/// The measured timings of one node update.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpdateSample {
    pub node: NodeName,
    pub role: Role,
    pub entered: Stamp,
    pub took: Duration,
    pub blocked: Duration,
    pub spent: BTreeMap<NodePhase, Duration>,
}

impl UpdateSample {
    /// Returns the duration without the time blocked by a PDB.
    pub fn unblocked_duration(&self) -> Duration {
        self.took.saturating_sub(self.blocked)
    }
}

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

/// Returns the median and the 90th percentile (nearest rank), or `None` if `values` is empty.
fn median_and_p90(mut values: Vec<Duration>) -> Option<(Duration, Duration)> {
    values.sort();
    let last = values.len().checked_sub(1)?;
    let median = (values[last / 2] + values[values.len() / 2]) / 2;
    let p90 = (values.len() * 9).div_ceil(10).saturating_sub(1);
    Some((median, values[p90.min(last)]))
}

impl WatchedUpdate {
    /// Returns the median and 90th percentile of the update time for `role`. If the role has no samples, uses
    /// all samples and sets the flag.
    pub(super) fn update_duration_for(&self, role: Role) -> Option<(Duration, Duration, bool)> {
        let stats = |filter: Option<Role>| {
            let samples = self.samples.iter().filter(|sample| filter.is_none_or(|role| sample.role == role));
            median_and_p90(samples.map(UpdateSample::unblocked_duration).collect())
        };
        stats(Some(role))
            .map(|(median, p90)| (median, p90, false))
            .or_else(|| stats(None).map(|(median, p90)| (median, p90, true)))
    }

    /// Returns the median and 90th percentile of the update time across all roles.
    pub(super) fn update_duration(&self) -> Option<(Duration, Duration)> {
        median_and_p90(self.samples.iter().map(UpdateSample::unblocked_duration).collect())
    }

    /// Returns the median and 90th percentile of the interval after a node of `role`. Falls back to the
    /// intervals of all roles.
    pub fn interval(&self, role: Option<Role>) -> Option<(Duration, Duration)> {
        let of = |filter: Option<Role>| {
            let matching = self.intervals.iter().filter(|(of, _)| filter.is_none_or(|role| *of == role));
            median_and_p90(matching.map(|(_, span)| *span).collect())
        };
        role.and_then(|role| of(Some(role))).or_else(|| of(None))
    }

    /// Returns the median and 90th percentile of the time spent in `phase`, or `None` with fewer than two
    /// samples.
    pub fn phase_duration(&self, phase: NodePhase) -> Option<(Duration, Duration)> {
        let values: Vec<Duration> =
            self.samples.iter().filter_map(|sample| sample.spent.get(&phase).copied()).collect();
        if values.len() < MIN_SAMPLES { None } else { median_and_p90(values) }
    }

    /// Returns the highest concurrency among the last five node updates of `role`.
    pub(super) fn concurrency(&self, role: Role) -> usize {
        let latest_first = self.together.iter().rev().filter(|(sample_role, _)| *sample_role == role);
        latest_first.take(5).map(|(_, busy)| *busy).max().unwrap_or(1).max(1)
    }

    /// Estimates the end of the update, or returns the reason why there is no estimate.
    pub fn estimate(&self, now: Stamp) -> Result<Estimate, String> {
        if !self.is_rolling() {
            return Err("no rolling update in progress".to_owned());
        }

        let measured = self.samples.len();
        let busy: Vec<&NodeTracker> = self.active_nodes();
        if busy.is_empty()
            && self.totals().pending() == 0
            && !self.unfinished_nodes().any(|track| track.phase == NodePhase::Failed)
            && let Some(reason) = self.describe_final_wait().or_else(|| {
                self.awaits_applications(now).then(|| "waiting for moved applications".to_owned())
            })
        {
            return Err(reason);
        }

        if let (Some(idle), Some((_, usual))) = (self.idle_for(now), self.interval(None))
            && idle > usual * 2
        {
            return Err("no estimate until the next node starts".to_owned());
        }

        // If all nodes were cordoned at once, the samples include the time spent waiting for earlier nodes.
        let earlier = self.samples.iter().rev().nth(1).map(|sample| sample.entered.plus(sample.took));
        let has_queue = busy.iter().any(|track| track.is_only_cordoned() && track.entered < earlier);
        if measured < MIN_SAMPLES || has_queue {
            return self.estimate_from_timestamps(now).ok_or_else(|| match measured {
                0 => "no estimate yet: no node has been timed".to_owned(),
                _ => format!("no estimate yet: {} measured", pluralize(measured, "node")),
            });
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
            let Some((median, p90, _)) = self.update_duration_for(track.role) else { continue };
            likely = likely.max(time_remaining(track, median));
            late = late.max(time_remaining(track, p90));
        }

        let mut is_first = busy.is_empty();
        for role in Role::ALL {
            let pending = self.totals().pending_with(role);
            if pending == 0 {
                continue;
            }
            let Some((median, p90, is_fallback)) = self.update_duration_for(role) else { continue };
            uses_fallback |= is_fallback;

            let (pause, pause_p90) = self.interval(Some(role)).unwrap_or_default();
            let waves = u32::try_from(pending.div_ceil(self.concurrency(role))).unwrap_or(u32::MAX);
            likely += (median + pause) * waves;
            late += (p90 + pause_p90) * waves;

            if std::mem::take(&mut is_first) {
                // Part of the first interval has already elapsed.
                let idle = self.last_completion().map_or(Duration::ZERO, |done| now.since(done));
                likely = likely.saturating_sub(idle.min(pause));
                late = late.saturating_sub(idle.min(pause_p90));
            }
        }

        let note = if uses_fallback { "; no data yet for one role" } else { "" };
        let basis = format!("based on {}{}{note}", pluralize(measured, "node"), self.describe_pace());
        Ok(self.qualify(now.plus(likely), now.plus(late), measured, basis))
    }

    /// Builds an estimate that names the blocks which it does not allow for.
    fn qualify(&self, ends: Stamp, late: Stamp, measured: usize, basis: String) -> Estimate {
        let unless_blocked_by = self.expected_blocks().iter().map(|block| block.budget.clone()).collect();
        Estimate { ends, late: late.max(ends), measured, basis, unless_blocked_by }
    }

    /// Formats the pace as a suffix, such as `, 3m12s each + 60s pause`.
    fn describe_pace(&self) -> String {
        let each = self.update_duration().map(|(median, _)| format!(", {} each", format_duration(median)));
        let pause = self.interval(None).map(|(median, _)| median).filter(|pause| pause.as_secs() > 0);
        let pause = pause.map(|pause| format!(" + {} pause", format_duration(pause))).unwrap_or_default();
        let max_concurrency = Role::ALL.into_iter().map(|role| self.concurrency(role)).max().unwrap_or(1);
        let concurrency =
            if max_concurrency > 1 { format!(", {max_concurrency} at a time") } else { String::new() };
        format!("{}{pause}{concurrency}", each.unwrap_or_default())
    }

    pub(super) fn last_completion(&self) -> Option<Stamp> {
        self.totals().last_completion
    }

    /// Estimates the end without samples, from the times at which the completed nodes became Ready.
    fn estimate_from_timestamps(&self, now: Stamp) -> Option<Estimate> {
        const RECENT: Duration = Duration::from_hours(24);

        if !self.aim.identifies_pending_nodes() && self.args.since.is_none() {
            return None;
        }
        if self.progress().0 <= MIN_SAMPLES {
            return None;
        }

        let done = self.counted_nodes().filter(|track| track.phase == NodePhase::Done);
        let mut stamps: Vec<Stamp> =
            done.filter_map(|track| track.done_at).filter(|at| now.since(*at) < RECENT).collect();
        stamps.sort();

        let gaps: Vec<Duration> = stamps.windows(2).map(|pair| pair[1].since(pair[0])).collect();
        let measured = stamps.len();
        let (median, p90) = median_and_p90(gaps).filter(|_| measured > MIN_SAMPLES)?;
        let last = stamps.last().copied()?;

        let pending =
            self.totals().pending() + self.unfinished_nodes().filter(|track| track.phase.is_active()).count();
        let pending = u32::try_from(pending).ok()?;
        let idle = now.since(last);
        let ends = now.plus((median * pending).saturating_sub(idle.min(median)));
        let late = now.plus((p90 * pending).saturating_sub(idle.min(p90)));
        let basis = format!("based on the last {measured} nodes, one every {}", format_duration(median));
        Some(self.qualify(ends, late, 0, basis))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn computes_median_and_p90() {
        let secs = |list: &[u64]| list.iter().map(|&secs| Duration::from_secs(secs)).collect::<Vec<_>>();
        assert_eq!(median_and_p90(Vec::new()), None);
        let two = median_and_p90(secs(&[10, 20])).unwrap();
        assert_eq!(two, (Duration::from_secs(15), Duration::from_secs(20)));
        let many = median_and_p90(secs(&[1, 2, 3, 4, 5, 6, 7, 8, 90, 100])).unwrap();
        assert_eq!(many, (Duration::from_millis(5500), Duration::from_secs(90)), "one in ten may be slower");
    }
}
