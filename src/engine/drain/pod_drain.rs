//! Tracks and describes the eviction state of a single pod.

use super::ledger::Wait;
use crate::domain::drain::PodClass;
use crate::domain::pod::PodRow;
use crate::domain::time::{Stamp, brief};
use crate::domain::wave::Wave;
use std::time::Duration;
use tokio::time::Instant;

/// A pod is considered stuck once its grace period has been over for this long.
const OVERDUE: Duration = Duration::from_secs(10);

/// The state of the node that a pod runs on.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct PodHost {
    pub(super) name: String,
    /// When the kubelet stopped reporting, or `None` if it is reporting.
    pub(super) away: Option<Stamp>,
    pub(super) is_away: bool,
    /// When a complete list last showed the node's terminating pods. A silent watch is no evidence that they still exist.
    pub(super) listed_at: Stamp,
    /// The time of the last data from the API server, set while it is unreachable.
    pub(super) unknown_since: Option<Stamp>,
}

/// The progress of a pod's eviction.
#[derive(Debug)]
pub(super) enum EvictionState {
    /// The eviction has not been sent yet, for the given reason.
    Waiting(Wait),
    Sent,
    /// The eviction was refused and is not retried before the given time.
    Held(Instant, Wait),
    /// The pod has been terminating since the given time, whether evicted or deleted by someone else.
    Going(Instant),
}

/// A pod on a node that is being drained.
#[derive(Debug)]
pub(super) struct PodDrain {
    pub(super) row: PodRow,
    pub(super) class: PodClass,
    pub(super) wave: Wave,
    pub(super) state: EvictionState,
    /// Number of refused eviction attempts.
    pub(super) tries: u32,
    /// Whether later waves have stopped waiting for this pod.
    pub(super) is_passed: bool,
    /// Whether the pod has already been reported as stuck.
    pub(super) is_told: bool,
}

impl PodDrain {
    pub(super) fn new(row: PodRow, class: PodClass, wave: Wave, now: Instant) -> Self {
        let state = if row.deleting.is_some() {
            EvictionState::Going(now)
        } else {
            EvictionState::Waiting(Wait::default())
        };
        Self { wave, row, class, state, tries: 0, is_passed: false, is_told: false }
    }

    /// Returns whether the pod has to leave the node.
    pub(super) fn is_target(&self) -> bool {
        !matches!(self.class, PodClass::Skip(_))
    }

    /// Returns whether the pod is unfinished and has no owner to recreate it.
    pub(super) fn is_last(&self) -> bool {
        self.row.owner.is_none() && !self.row.is_finished()
    }

    /// Returns whether the pod's class allows evicting it.
    pub(super) fn is_sendable(&self) -> bool {
        matches!(self.class, PodClass::Evict | PodClass::Finished)
    }

    pub(super) fn is_going(&self) -> bool {
        matches!(self.state, EvictionState::Going(_))
    }

    /// Returns what the pod is waiting for, unless its eviction is in flight or it is terminating.
    pub(super) fn wait(&self) -> Option<&Wait> {
        match &self.state {
            EvictionState::Waiting(wait) | EvictionState::Held(_, wait) => Some(wait),
            EvictionState::Sent | EvictionState::Going(_) => None,
        }
    }

    /// Why the pod is stuck. Returns `None` unless a list made after it became overdue still contained it.
    pub(super) fn stuck(&self, host: &PodHost, now: Stamp) -> Option<String> {
        let is_confirmed = host.unknown_since.is_none() && self.overdue(host, host.listed_at).is_some();
        self.overdue(host, now).filter(|_| is_confirmed)
    }

    /// Why the pod would be stuck if it still existed at `now`.
    pub(super) fn overdue(&self, host: &PodHost, now: Stamp) -> Option<String> {
        if !self.is_going() {
            return None;
        }
        let end = self.row.deleting?;
        let over = now.since(end);
        let is_stopped = self.row.is_finished() || now > end;
        let has_time = over <= OVERDUE;
        let all = || self.row.finalizers.iter().map(String::as_str).collect();
        // Built-in controllers remove their finalizers quickly, so ignore those at first.
        let holders: Vec<&str> = if has_time { self.row.holders() } else { all() };
        if !holders.is_empty() && is_stopped {
            return Some(format!(
                "finalizer {} holds it; whoever set it has to remove it",
                holders.join(", ")
            ));
        }
        if host.is_away && now > end {
            let since =
                host.away.map_or_else(String::new, |at| format!(" for {}", brief(whole(now.since(at)))));
            return Some(format!(
                "{} does not answer{since}, so the pod stays until the node is back or deleted",
                host.name
            ));
        }
        (over > OVERDUE).then(|| {
            format!(
                "its grace period ended {} ago and {} has not removed it; it may be stuck",
                brief(whole(over)),
                host.name
            )
        })
    }

    /// Describes the pod's state for the progress display.
    pub(super) fn words(&self, host: &PodHost, now: Instant, wall: Stamp) -> String {
        if let Some(why) = self.stuck(host, wall) {
            return format!("stuck: {why}");
        }
        if let Some(since) = host.unknown_since.filter(|_| self.is_going()) {
            return format!("unknown since {}Z; it was terminating", since.time_of_day());
        }
        match &self.state {
            EvictionState::Waiting(wait) if wait.why.is_empty() => "waiting".to_owned(),
            EvictionState::Waiting(wait) => with_count_down(wait, wait.again, now),
            EvictionState::Held(until, wait) => with_count_down(wait, Some(*until), now),
            EvictionState::Sent => "evicting".to_owned(),
            EvictionState::Going(_) => match self.row.deleting {
                Some(end) if end >= wall && self.row.holders().is_empty() => {
                    format!("terminating, {} of grace left", brief(whole(end.since(wall))))
                }
                Some(end) if end >= wall => format!(
                    "terminating, {} of grace left; then finalizer {} has to be removed",
                    brief(whole(end.since(wall))),
                    self.row.holders().join(", ")
                ),
                Some(_) => "terminating, its grace is over".to_owned(),
                None => "terminating".to_owned(),
            },
        }
    }

    /// Returns a sort key that puts the most urgent pods first: stuck, blocked, waiting, in flight, terminating.
    pub(super) fn rank(&self, host: &PodHost, now: Stamp) -> u8 {
        match &self.state {
            _ if self.stuck(host, now).is_some() => 0,
            EvictionState::Waiting(wait) | EvictionState::Held(_, wait) if wait.is_blocked() => 1,
            EvictionState::Held(..) => 2,
            EvictionState::Waiting(wait) if wait.budget.is_some() => 3,
            EvictionState::Waiting(_) => 4,
            EvictionState::Sent => 5,
            EvictionState::Going(_) => 6,
        }
    }
}

fn with_count_down(wait: &Wait, again: Option<Instant>, now: Instant) -> String {
    match again.map(|at| at.saturating_duration_since(now)).filter(|left| !left.is_zero()) {
        Some(left) => format!("{}; asked again in {}s", wait.why, left.as_secs() + 1),
        None => wait.why.clone(),
    }
}

/// Rounds a duration down to whole seconds.
pub(super) fn whole(span: Duration) -> Duration {
    Duration::from_secs(span.as_secs())
}
