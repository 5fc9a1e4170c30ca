//! Estimates when a rolling update ends from the measured node updates and the intervals between them.
//!
//! For each role, the pending nodes are grouped into waves of the observed concurrency. Each wave takes the median
//! update time plus the median interval; the pessimistic estimate uses the 90th percentiles. Time blocked by a PDB is
//! excluded because future blocks cannot be predicted. A role without samples uses those of the other roles, and the
//! estimate notes this.

use super::phase::{Role, TurnPhase};
use super::{RollingUpdate, Track};
use crate::ids::NodeName;
use crate::text::count;
use crate::time::{Stamp, brief};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// The number of samples required for an estimate.
pub(super) const LEAST: usize = 2;

/// The measured timings of one node update.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TurnSample {
    pub node: NodeName,
    pub role: Role,
    pub entered: Stamp,
    pub took: Duration,
    pub blocked: Duration,
    pub spent: BTreeMap<TurnPhase, Duration>,
}

impl TurnSample {
    /// Returns the duration without the time blocked by a PDB.
    pub fn net(&self) -> Duration {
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
}

/// Returns the median and the 90th percentile (nearest rank), or `None` if `values` is empty.
fn spread(mut values: Vec<Duration>) -> Option<(Duration, Duration)> {
    values.sort();
    let last = values.len().checked_sub(1)?;
    let middle = (values[last / 2] + values[values.len() / 2]) / 2;
    let slow = (values.len() * 9).div_ceil(10).saturating_sub(1);
    Some((middle, values[slow.min(last)]))
}

impl RollingUpdate {
    /// Returns the median and 90th percentile of the update time for `role`. If the role has no samples, uses all
    /// samples and sets the flag.
    fn turn(&self, role: Role) -> Option<(Duration, Duration, bool)> {
        let of = |only: Option<Role>| {
            spread(
                self.samples
                    .iter()
                    .filter(|one| only.is_none_or(|role| one.role == role))
                    .map(TurnSample::net)
                    .collect(),
            )
        };
        of(Some(role))
            .map(|(median, slow)| (median, slow, false))
            .or_else(|| of(None).map(|(median, slow)| (median, slow, true)))
    }

    /// Returns the median and 90th percentile of the update time across all roles.
    pub(super) fn usual_turn(&self) -> Option<(Duration, Duration)> {
        spread(self.samples.iter().map(TurnSample::net).collect())
    }

    /// Returns the median and 90th percentile of the interval after a node of `role`. Falls back to the intervals of
    /// all roles.
    pub fn interval(&self, role: Option<Role>) -> Option<(Duration, Duration)> {
        let of = |only: Option<Role>| {
            let kept = self.intervals.iter().filter(|(of, _)| only.is_none_or(|role| *of == role));
            spread(kept.map(|(_, span)| *span).collect())
        };
        role.and_then(|role| of(Some(role))).or_else(|| of(None))
    }

    /// Returns the median and 90th percentile of the time spent in `phase`, or `None` with fewer than two samples.
    pub fn usual(&self, phase: TurnPhase) -> Option<(Duration, Duration)> {
        let values: Vec<Duration> =
            self.samples.iter().filter_map(|sample| sample.spent.get(&phase).copied()).collect();
        if values.len() < LEAST { None } else { spread(values) }
    }

    /// Returns the highest concurrency among the last five node updates of `role`.
    fn at_once(&self, role: Role) -> usize {
        let last = self.together.iter().rev().filter(|(of, _)| *of == role).take(5).map(|(_, busy)| *busy);
        last.max().unwrap_or(1).max(1)
    }

    /// Estimates the end of the update, or returns the reason why there is no estimate.
    pub fn estimate(&self, now: Stamp) -> Result<Estimate, String> {
        if !self.is_rolling() {
            return Err("no rolling update is under way".to_owned());
        }
        let measured = self.samples.len();
        if measured < LEAST {
            return self.by_stamps(now).ok_or_else(|| match measured {
                0 => "no estimate yet: no node measured".to_owned(),
                _ => format!("no estimate yet: {} measured", count(measured, "node")),
            });
        }
        let mut likely = Duration::ZERO;
        let mut late = Duration::ZERO;
        let mut is_borrowed = false;
        let busy: Vec<&Track> = self.at_work();
        let rest = |track: &&Track, whole: Duration| {
            let spent = track.turn_span(now).unwrap_or_default().saturating_sub(track.blocked_span(now));
            whole.saturating_sub(spent)
        };
        for track in &busy {
            let Some((median, slow, _)) = self.turn(track.role) else { continue };
            likely = likely.max(rest(track, median));
            late = late.max(rest(track, slow));
        }
        let mut is_first = busy.is_empty();
        for role in Role::ALL {
            let left = self.counted_nodes().filter(|one| one.role == role && is_to_come(one)).count();
            if left == 0 {
                continue;
            }
            let Some((median, slow, borrowed)) = self.turn(role) else { continue };
            is_borrowed |= borrowed;
            let (pause, long) = self.interval(Some(role)).unwrap_or_default();
            let waves = u32::try_from(left.div_ceil(self.at_once(role))).unwrap_or(u32::MAX);
            likely += (median + pause) * waves;
            late += (slow + long) * waves;
            if std::mem::take(&mut is_first) {
                // Part of the first interval has already elapsed.
                let rested = self.last_done().map_or(Duration::ZERO, |done| now.since(done));
                likely = likely.saturating_sub(rested.min(pause));
                late = late.saturating_sub(rested.min(long));
            }
        }
        let note = if is_borrowed { "; one role is not measured yet" } else { "" };
        let basis = format!("{} measured{}{note}", count(measured, "turn"), self.pace_words());
        Ok(Estimate { ends: now.plus(likely), late: now.plus(late.max(likely)), measured, basis })
    }

    /// Formats the pace as a suffix, such as `, 3m12s each + 1m between`.
    fn pace_words(&self) -> String {
        let each =
            self.usual_turn().map(|(median, _)| format!(", {} each", brief(median))).unwrap_or_default();
        let pause = self.interval(None).map(|(median, _)| median).filter(|pause| pause.as_secs() > 0);
        let pause = pause.map(|pause| format!(" + {} between", brief(pause))).unwrap_or_default();
        let most = Role::ALL.into_iter().map(|role| self.at_once(role)).max().unwrap_or(1);
        let together = if most > 1 { format!(", {most} at once") } else { String::new() };
        format!("{each}{pause}{together}")
    }

    fn last_done(&self) -> Option<Stamp> {
        self.counted_nodes().filter(|track| track.turns > 0).filter_map(|track| track.done_at).max()
    }

    /// Estimates the end without samples, from the times at which the completed nodes became Ready.
    fn by_stamps(&self, now: Stamp) -> Option<Estimate> {
        const RECENT: Duration = Duration::from_hours(24);
        if !self.aim.names_the_rest() && self.args.since.is_none() {
            return None;
        }
        let members = self.members();
        let done = members.iter().filter(|track| track.phase == TurnPhase::Done);
        let mut stamps: Vec<Stamp> =
            done.filter_map(|track| track.done_at).filter(|at| now.since(*at) < RECENT).collect();
        stamps.sort();
        let apart: Vec<Duration> = stamps.windows(2).map(|pair| pair[1].since(pair[0])).collect();
        let measured = stamps.len();
        let (median, slow) = spread(apart).filter(|_| measured > LEAST)?;
        let last = stamps.last().copied()?;
        let left = members.iter().filter(|track| is_to_come(track) || track.phase.is_at_work()).count();
        let left = u32::try_from(left).ok()?;
        let rested = now.since(last);
        let ends = now.plus((median * left).saturating_sub(rested.min(median)));
        let late = now.plus((slow * left).saturating_sub(rested.min(slow)));
        let basis = format!("from the last {measured} nodes: one every {}", brief(median));
        Some(Estimate { ends, late: late.max(ends), measured: 0, basis })
    }
}

fn is_to_come(track: &Track) -> bool {
    track.phase == TurnPhase::Waiting && !track.was_ill
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_median_and_the_slow_tenth() {
        let secs = |list: &[u64]| list.iter().map(|&secs| Duration::from_secs(secs)).collect::<Vec<_>>();
        assert_eq!(spread(Vec::new()), None);
        let two = spread(secs(&[10, 20])).unwrap();
        assert_eq!(two, (Duration::from_secs(15), Duration::from_secs(20)));
        let many = spread(secs(&[1, 2, 3, 4, 5, 6, 7, 8, 90, 100])).unwrap();
        assert_eq!(many, (Duration::from_millis(5500), Duration::from_secs(90)), "one in ten may be slower");
    }
}
