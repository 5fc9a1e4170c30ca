//! Estimates the remaining time of a drain from its progress so far.

use super::ledger::Ledger;
use super::node_drain::NodeDrain;
use super::pod_drain::EvictionState;
use crate::backend::clock::now as wall;
use crate::domain::ids::BudgetKey;
use crate::domain::remedy::Waiting;
use crate::domain::time::brief;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// The estimated time until a drain finishes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TimeLeft {
    Unknown,
    /// This many pods will not leave the node without intervention.
    Never(usize),
    About(Duration),
}

impl TimeLeft {
    /// Combines the estimates of two drains that run in parallel.
    pub(super) fn with(self, other: Self) -> Self {
        match (self, other) {
            (Self::Never(a), Self::Never(b)) => Self::Never(a + b),
            (Self::Never(count), _) | (_, Self::Never(count)) => Self::Never(count),
            (Self::Unknown, _) | (_, Self::Unknown) => Self::Unknown,
            (Self::About(a), Self::About(b)) => Self::About(a.max(b)),
        }
    }

    /// Returns a suffix for the progress line, which is empty if the estimate is unknown.
    pub(super) fn words(self) -> String {
        match self {
            Self::Unknown => String::new(),
            Self::Never(1) => "; 1 pod is stuck".to_owned(),
            Self::Never(count) => format!("; {count} pods are stuck"),
            Self::About(rest) => {
                format!("; about {} left", brief(Duration::from_secs(rest.as_secs().max(1))))
            }
        }
    }
}

/// Estimates the time that one node's drain still needs.
pub(super) fn rest(drain: &NodeDrain, ledger: &Ledger, now: Instant) -> TimeLeft {
    let at = wall();
    let (mut never, mut longest) = (0, Duration::ZERO);
    let mut is_known = drain.host.unknown_since.is_none();
    let stop = typical(&drain.stops.all);
    let mut queues: BTreeMap<&BudgetKey, u32> = BTreeMap::new();
    for (_, entry) in drain.targets() {
        let grace = Duration::from_secs(u64::try_from(entry.row.grace_secs).unwrap_or(0));
        let own = stop.unwrap_or(grace);
        match &entry.state {
            _ if entry.stuck(&drain.host, at).is_some() => never += 1,
            EvictionState::Waiting(wait) | EvictionState::Held(_, wait) if wait.is_blocked() => never += 1,
            EvictionState::Waiting(wait) | EvictionState::Held(_, wait)
                if wait.waiting == Waiting::MayHelp =>
            {
                is_known = false;
            }
            EvictionState::Waiting(wait) if wait.budget.is_some() => {
                if let Some(budget) = &wait.budget {
                    *queues.entry(budget).or_default() += 1;
                }
            }
            EvictionState::Waiting(_) | EvictionState::Held(..) | EvictionState::Sent => {
                longest = longest.max(own);
            }
            EvictionState::Going(since) => longest = longest.max(own.saturating_sub(now - *since)),
        }
    }
    for (budget, count) in queues {
        match ledger.pace(budget) {
            Some(pace) => longest = longest.max(pace * count + stop.unwrap_or_default()),
            None => is_known = false,
        }
    }
    match (never, is_known) {
        (0, true) => TimeLeft::About(longest),
        (0, false) => TimeLeft::Unknown,
        (count, _) => TimeLeft::Never(count),
    }
}

fn typical(stops: &[Duration]) -> Option<Duration> {
    let mut stops = stops.to_vec();
    stops.sort_unstable();
    stops.get(stops.len() / 2).copied()
}
