//! Estimates the remaining time of a drain from its progress so far.

use super::ledger::{Ledger, Wait};
use super::node_drain::NodeDrain;
use super::pod_drain::EvictionState;
use pitstop_backend::clock::now as wall;
use pitstop_domain::base::time::format_duration;
use pitstop_domain::run::pod_holds::PodHold;
use pitstop_domain::{BudgetKey, Waiting};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// The estimated time until a drain finishes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TimeLeft {
    Unknown,
    /// This many pods will not leave the node without intervention.
    Stuck(usize),
    About(Duration),
}

impl TimeLeft {
    /// Combines the estimates of two drains that run in parallel.
    pub(super) fn merge(self, other: Self) -> Self {
        match (self, other) {
            (Self::Stuck(a), Self::Stuck(b)) => Self::Stuck(a + b),
            (Self::Stuck(count), _) | (_, Self::Stuck(count)) => Self::Stuck(count),
            (Self::Unknown, _) | (_, Self::Unknown) => Self::Unknown,
            (Self::About(a), Self::About(b)) => Self::About(a.max(b)),
        }
    }

    /// Returns a suffix for the progress line, which is empty if the estimate is unknown.
    pub(super) fn describe(self) -> String {
        match self {
            Self::Unknown => String::new(),
            Self::Stuck(1) => "; 1 pod is stuck".to_owned(),
            Self::Stuck(count) => format!("; {count} pods are stuck"),
            Self::About(remaining) => {
                format!("; about {} left", format_duration(Duration::from_secs(remaining.as_secs().max(1))))
            }
        }
    }
}

/// Estimates the time that one node's drain still needs.
pub(super) fn estimate_remaining(drain: &NodeDrain, ledger: &Ledger, now: Instant) -> TimeLeft {
    let wall_now = wall();
    let mut stuck = 0;
    let mut longest = Duration::ZERO;
    let mut is_known = drain.host.unknown_since.is_none();
    let median_stop = median(&drain.stop_times.all);

    let mut queues: BTreeMap<&BudgetKey, u32> = BTreeMap::new();
    for (_, entry) in drain.targets() {
        let grace = Duration::from_secs(u64::try_from(entry.row.grace_secs).unwrap_or(0));
        let expected_stop = median_stop.unwrap_or(grace);
        match &entry.state {
            _ if entry.stuck_reason(&drain.host, wall_now).is_some() => stuck += 1,
            _ if entry.wait().is_some_and(Wait::is_blocked) => stuck += 1,
            _ if entry.wait().is_some_and(|wait| wait.waiting == Waiting::MayHelp) => is_known = false,
            EvictionState::Waiting(_) if entry.hold.as_ref().is_some_and(PodHold::awaits_other_pod) => {
                is_known = false;
            }
            EvictionState::Waiting(Wait { budget: Some(budget), .. }) => {
                *queues.entry(budget).or_default() += 1;
            }
            EvictionState::Waiting(_) | EvictionState::Backoff(..) | EvictionState::Sent => {
                longest = longest.max(expected_stop);
            }
            EvictionState::Terminating(since) => {
                longest = longest.max(expected_stop.saturating_sub(now - *since));
            }
        }
    }

    for (budget, count) in queues {
        match ledger.eviction_interval(budget) {
            Some(interval) => longest = longest.max(interval * count + median_stop.unwrap_or_default()),
            None => is_known = false,
        }
    }

    match (stuck, is_known) {
        (0, true) => TimeLeft::About(longest),
        (0, false) => TimeLeft::Unknown,
        (count, _) => TimeLeft::Stuck(count),
    }
}

fn median(stops: &[Duration]) -> Option<Duration> {
    let mut stops = stops.to_vec();
    stops.sort_unstable();
    stops.get(stops.len() / 2).copied()
}
