//! Tracks and describes the eviction state of a single pod.

use super::ledger::Wait;
use crate::setup::webhook_turns::{Round, WebhookTurn, WebhookTurns};
use pitstop_domain::base::time::format_duration;
use pitstop_domain::forecast::wave::Wave;
use pitstop_domain::run::pod_holds::{Obstacle, PodHold, Progress, Reliance, Rule};
use pitstop_domain::{PodClass, PodRow, Stamp};
use std::time::Duration;
use tokio::time::Instant;

/// A pod is considered stuck once its grace period has been over for this long.
const STUCK_AFTER: Duration = Duration::from_secs(10);

/// The state of the node that a pod runs on.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct PodHost {
    pub(super) name: String,
    /// When the kubelet stopped reporting, or `None` if it is reporting.
    pub(super) not_ready_since: Option<Stamp>,
    pub(super) is_not_ready: bool,
    /// Whether the node is deleted along with its pod, as on Fargate.
    pub(super) ends_with_pod: bool,
    /// When a complete list last showed the node's terminating pods. A silent watch is no evidence that they
    /// still exist.
    pub(super) listed_at: Stamp,
    /// The time of the last data from the API server, set while it is unreachable.
    pub(super) unknown_since: Option<Stamp>,
    /// How many milliseconds the local clock is ahead of the API server's. Negative if it is behind.
    pub(super) clock_offset_ms: i64,
}

impl PodHost {
    /// Returns `row` with the end of its grace period converted from the API server's clock to the local one.
    pub(super) fn to_local_time(&self, row: &PodRow) -> PodRow {
        let deleting = row.deleting.map(|at| Stamp(at.0.saturating_add(self.clock_offset_ms)));
        PodRow { deleting, ..row.clone() }
    }
}

/// The progress of a pod's eviction.
#[derive(Debug)]
pub(super) enum EvictionState {
    /// The eviction has not been sent yet, for the given reason.
    Waiting(Wait),
    Sent,
    /// The eviction was refused and is not retried before the given time.
    Backoff(Instant, Wait),
    /// The pod has been terminating since the given time, whether evicted or deleted by someone else.
    Terminating(Instant),
}

/// A pod on a node that is being drained.
#[derive(Debug)]
pub(super) struct PodDrain {
    pub(super) row: PodRow,
    pub(super) class: PodClass,
    /// Whether it had finished before its deletion, which ends any pod.
    pub(super) had_finished: bool,
    pub(super) wave: Wave,
    pub(super) state: EvictionState,
    pub(super) hold: Option<PodHold>,
    pub(super) reliance: Option<Reliance>,
    /// The reason to wait, until a direct read has confirmed `reliance`.
    pub(super) unconfirmed: Option<String>,
    /// Whether only that read or a free slot is missing for its eviction.
    pub(super) is_next: bool,
    /// Why its last eviction was refused.
    pub(super) refusal: Option<Wait>,
    /// Set for a backend of webhooks that need each other, with the round of its inspection.
    pub(super) needs_turn: Option<(WebhookTurns, Round)>,
    /// Held while the eviction of such a pod is in flight.
    pub(super) turn: Option<WebhookTurn>,
    /// Set if RBAC forbade the last eviction attempt.
    pub(super) denial: Option<Obstacle>,
    /// Number of refused eviction attempts.
    pub(super) tries: u32,
    /// Whether later waves have stopped waiting for this pod.
    pub(super) is_bypassed: bool,
    /// Whether the pod has already been reported as stuck.
    pub(super) is_stuck_reported: bool,
}

impl PodDrain {
    pub(super) fn new(row: PodRow, class: PodClass, wave: Wave, now: Instant) -> Self {
        let state = if row.deleting.is_some() {
            EvictionState::Terminating(now)
        } else {
            EvictionState::Waiting(Wait::default())
        };

        Self {
            wave,
            had_finished: class == PodClass::Finished,
            row,
            class,
            state,
            hold: None,
            reliance: None,
            unconfirmed: None,
            is_next: false,
            refusal: None,
            needs_turn: None,
            turn: None,
            denial: None,
            tries: 0,
            is_bypassed: false,
            is_stuck_reported: false,
        }
    }

    /// Lets the pod wait if its reliance is unconfirmed, and returns whether it does.
    pub(super) fn await_confirmation(&mut self) -> bool {
        let Some(reason) = &self.unconfirmed else { return false };
        // The read before a retry must not hide the refusal, which a timeout has to report.
        let wait = self.refusal.clone().unwrap_or_else(|| Wait::new(reason));
        self.state = EvictionState::Waiting(Wait { retry_at: None, ..wait });
        self.is_next = true;
        true
    }

    /// Takes the pod's turn among the backends of webhooks, if it needs one. Returns whether it may be evicted.
    pub(super) fn take_turn(&mut self) -> bool {
        let Some((turns, round)) = &self.needs_turn else { return true };
        self.turn = turns.try_take(*round);
        self.turn.is_some()
    }

    /// Returns whether the pod has to leave the node.
    pub(super) fn is_target(&self) -> bool {
        !matches!(self.class, PodClass::Skip(_))
    }

    /// Returns whether the pods of later waves wait for this one.
    pub(super) fn holds_its_wave(&self) -> bool {
        self.is_target() && !self.is_bypassed && !self.is_kept_for_last()
    }

    /// Returns whether the pod cannot move, and waits for the others.
    pub(super) fn is_kept_for_last(&self) -> bool {
        self.wait().is_some() && self.hold.as_ref().is_some_and(|hold| hold.rule == Rule::Pinned)
    }

    /// Returns whether the pod is unfinished and has no owner to recreate it.
    pub(super) fn is_unmanaged(&self) -> bool {
        self.row.owner.is_none() && !self.row.is_finished() && !self.row.is_guard()
    }

    /// Returns whether the pod's class allows evicting it.
    pub(super) fn is_evictable(&self) -> bool {
        matches!(self.class, PodClass::Evict | PodClass::Finished)
    }

    pub(super) fn is_terminating(&self) -> bool {
        matches!(self.state, EvictionState::Terminating(_))
    }

    /// Returns what the pod is waiting for, unless its eviction is in flight or it is terminating.
    pub(super) fn wait(&self) -> Option<&Wait> {
        match &self.state {
            EvictionState::Waiting(wait) | EvictionState::Backoff(_, wait) => Some(wait),
            EvictionState::Sent | EvictionState::Terminating(_) => None,
        }
    }

    pub(super) fn progress(&self) -> Progress {
        match self.wait() {
            None => Progress::Leaving,
            Some(wait) if wait.budget.is_some() => Progress::WaitingForPdb,
            Some(_) => Progress::Waiting,
        }
    }

    /// Returns the pod's hold, if it waits for nothing else.
    pub(super) fn sole_hold(&self) -> Option<&PodHold> {
        self.hold.as_ref().filter(|hold| self.wait() == Some(&Wait::of(hold)))
    }

    /// Returns why the last eviction was refused, while the retry that is due only waits for an inspection.
    pub(super) fn refusal_before_retry(&self, now: Instant) -> Option<&Wait> {
        let is_inspected = self.tries > 0 && self.sole_hold().is_some_and(PodHold::awaits_inspection);
        match &self.state {
            EvictionState::Backoff(until, wait) if *until <= now => Some(wait),
            EvictionState::Waiting(wait) if is_inspected => Some(wait),
            _ => None,
        }
    }

    /// Returns why the pod cannot be evicted, if waiting does not help.
    pub(super) fn obstacle(&self) -> Option<&Obstacle> {
        self.wait()?;
        self.hold.as_ref().and_then(|hold| hold.obstacle.as_ref()).or(self.denial.as_ref())
    }

    /// Why the pod is stuck. Returns `None` unless a list made after it became overdue still contained it.
    pub(super) fn stuck_reason(&self, host: &PodHost, now: Stamp) -> Option<String> {
        let is_confirmed = host.unknown_since.is_none() && self.overdue(host, host.listed_at).is_some();
        if is_confirmed { self.overdue(host, now) } else { None }
    }

    /// Why the pod would be stuck if it still existed at `now`.
    pub(super) fn overdue(&self, host: &PodHost, now: Stamp) -> Option<String> {
        if !self.is_terminating() {
            return None;
        }

        let grace_end = self.row.deleting?;
        let overdue = now.since(grace_end);
        let is_stopped = self.row.is_finished() || now > grace_end;
        let is_recent = overdue <= STUCK_AFTER;
        let all_finalizers = || self.row.finalizers.iter().map(String::as_str).collect();
        // Built-in controllers remove their finalizers quickly, so ignore those at first.
        let finalizers: Vec<&str> = if is_recent { self.row.custom_finalizers() } else { all_finalizers() };
        if !finalizers.is_empty() && is_stopped {
            return Some(format!(
                "blocked by finalizer {}, which its controller must remove",
                finalizers.join(", ")
            ));
        }

        if host.is_not_ready && now > grace_end {
            let since = host.not_ready_since.map_or_else(String::new, |at| {
                format!(" for {}", format_duration(truncate_to_secs(now.since(at))))
            });
            return Some(format!(
                "{} has been unreachable{since}; the pod remains until the node recovers or is deleted",
                host.name
            ));
        }

        (overdue > STUCK_AFTER).then(|| {
            format!(
                "grace period expired {} ago and {} has not removed the pod; it may be stuck",
                format_duration(truncate_to_secs(overdue)),
                host.name
            )
        })
    }

    /// Describes the pod's state for the progress display.
    pub(super) fn describe(&self, host: &PodHost, now: Instant, wall: Stamp) -> String {
        if let Some(reason) = self.stuck_reason(host, wall) {
            return format!("stuck: {reason}");
        }
        if let Some(since) = host.unknown_since
            && self.is_terminating()
        {
            return format!("unknown since {}Z; last seen terminating", since.time_of_day());
        }

        match &self.state {
            EvictionState::Waiting(wait) if wait.reason.is_empty() => "waiting".to_owned(),
            EvictionState::Waiting(wait) => describe_wait(wait, wait.retry_at, now),
            EvictionState::Backoff(until, wait) => describe_wait(wait, Some(*until), now),
            EvictionState::Sent => "evicting".to_owned(),
            EvictionState::Terminating(_) => match self.row.deleting {
                Some(grace_end) if grace_end >= wall => {
                    let remaining = format_duration(truncate_to_secs(grace_end.since(wall)));
                    let text = format!("terminating, grace period ends in {remaining}");
                    match self.row.custom_finalizers().as_slice() {
                        [] => text,
                        finalizers => {
                            format!("{text}; finalizer {} must then be removed", finalizers.join(", "))
                        }
                    }
                }
                Some(_) => "terminating, grace period expired".to_owned(),
                None => "terminating".to_owned(),
            },
        }
    }

    /// Returns a sort key that puts the most urgent pods first: stuck, blocked, waiting, in flight,
    /// terminating.
    pub(super) fn rank(&self, host: &PodHost, now: Stamp) -> u8 {
        match &self.state {
            _ if self.stuck_reason(host, now).is_some() => 0,
            EvictionState::Waiting(wait) | EvictionState::Backoff(_, wait) if wait.is_blocked() => 1,
            EvictionState::Backoff(..) => 2,
            EvictionState::Waiting(wait) if wait.budget.is_some() => 3,
            EvictionState::Waiting(_) => 4,
            EvictionState::Sent => 5,
            EvictionState::Terminating(_) => 6,
        }
    }
}

fn describe_wait(wait: &Wait, retry_at: Option<Instant>, now: Instant) -> String {
    match retry_at.map(|at| at.saturating_duration_since(now)).filter(|remaining| !remaining.is_zero()) {
        Some(remaining) => format!("{}; retrying in {}s", wait.reason, remaining.as_secs() + 1),
        None => wait.reason.clone(),
    }
}

/// Rounds a duration down to whole seconds.
pub(super) fn truncate_to_secs(duration: Duration) -> Duration {
    Duration::from_secs(duration.as_secs())
}
