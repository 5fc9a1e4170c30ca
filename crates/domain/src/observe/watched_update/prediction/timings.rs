//! The measured durations of node updates and of the pauses between them.

use crate::base::ids::NodeName;
use crate::base::time::{Stamp, format_duration};
use crate::observe::timing::NODE_UPDATE;
use crate::observe::watched_update::NodeTracker;
use crate::observe::watched_update::nodes::phase::{NodePhase, Role};
use crate::observe::watched_update::nodes::trackers::Trackers;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The number of samples that shows how much the nodes vary.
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

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Timings {
    pub samples: Vec<UpdateSample>,
    /// The idle times between node updates, each with the role of the preceding node.
    intervals: Vec<(Role, Duration)>,
    /// The role of each started node and the number of nodes in progress at that time.
    together: Vec<(Role, usize)>,
}

impl Timings {
    /// Records the pause and the concurrency of the nodes that have just started. `before` were in progress.
    pub(crate) fn record_starts(&mut self, tracks: &Trackers, before: &BTreeSet<NodeName>) {
        let active = || tracks.values().filter(|track| track.phase.is_active() && !track.is_extra);
        let started = active().filter(|track| !before.contains(&track.name));
        let started: Vec<_> = started.filter_map(|track| Some((track.role, track.entered?))).collect();
        let busy = active().count();
        if let (Some((_, at)), true) = (started.first(), busy == started.len()) {
            let ended = tracks.values().filter(|track| track.took.is_some());
            if let Some(track) = ended.max_by_key(|track| track.done_at)
                && let Some(done) = track.done_at
            {
                self.intervals.push((track.role, at.since(done)));
            }
        }
        self.together.extend(started.iter().map(|(role, _)| (*role, busy)));
    }

    /// Records a node update that has just ended.
    pub(crate) fn record_end(&mut self, track: &NodeTracker) {
        let (Some(entered), Some(took)) = (track.entered, track.took) else { return };
        if took.is_zero() {
            return;
        }

        self.samples.push(UpdateSample {
            node: track.name.clone(),
            role: track.role,
            entered,
            took,
            blocked: track.blocked.min(took),
            spent: track.spent.clone(),
        });
    }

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
    pub(crate) fn update_duration(&self) -> Option<(Duration, Duration)> {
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
    pub(crate) fn concurrency(&self, role: Role) -> usize {
        let latest_first = self.together.iter().rev().filter(|(sample_role, _)| *sample_role == role);
        latest_first.take(5).map(|(_, busy)| *busy).max().unwrap_or(1).max(1)
    }

    /// Formats the pace as a suffix, such as `, 3m12s each + 60s pause`.
    pub(super) fn describe_pace(&self) -> String {
        let each = self.update_duration().map(|(median, _)| format!(", {} each", format_duration(median)));
        let pause = self.interval(None).map(|(median, _)| median).filter(|pause| pause.as_secs() > 0);
        let pause = pause.map(|pause| format!(" + {} pause", format_duration(pause))).unwrap_or_default();
        let max_concurrency = Role::ALL.into_iter().map(|role| self.concurrency(role)).max().unwrap_or(1);
        let concurrency =
            if max_concurrency > 1 { format!(", {max_concurrency} at a time") } else { String::new() };
        format!("{}{pause}{concurrency}", each.unwrap_or_default())
    }

    /// Returns how long a node may be down before it counts as failed.
    pub(crate) fn down_timeout(&self) -> Duration {
        match self.phase_duration(NodePhase::Down) {
            Some((_, p90)) => (p90 * 5).max(Duration::from_mins(1)),
            None => NODE_UPDATE,
        }
    }

    /// Returns when the update of an active node is expected to end if nothing blocks it any longer.
    pub fn expected_end(&self, track: &NodeTracker, now: Stamp) -> Option<Stamp> {
        let (median, ..) = self.update_duration_for(track.role)?;
        let spent = track.update_duration(now)?.saturating_sub(track.blocked_duration(now));
        Some(now.plus(median.saturating_sub(spent)))
    }

    /// Returns the typical pause before a node of `role`, and the duration of its update.
    pub(crate) fn pace_of(&self, role: Role) -> Option<(Duration, Duration)> {
        let (duration, ..) = self.update_duration_for(role)?;
        Some((self.interval(Some(role)).unwrap_or_default().0, duration))
    }
}

/// Returns the median and the 90th percentile (nearest rank), or `None` if `values` is empty.
pub(super) fn median_and_p90(mut values: Vec<Duration>) -> Option<(Duration, Duration)> {
    values.sort();
    let last = values.len().checked_sub(1)?;
    let median = (values[last / 2] + values[values.len() / 2]) / 2;
    let p90 = (values.len() * 9).div_ceil(10).saturating_sub(1);
    Some((median, values[p90.min(last)]))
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
