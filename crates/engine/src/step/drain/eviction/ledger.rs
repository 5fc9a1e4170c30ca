//! Tracks PodDisruptionBudgets to decide when each eviction is worth sending.
//!
//! The API server has the final say on every eviction (`registry/core/pod/storage/eviction.go`). If a PDB
//! allows no disruptions at the moment, the ledger waits for its status to change. If it can never allow one,
//! the eviction is still sent at a slow rate, because webhooks run before the PDB is checked and the request
//! itself may prompt an operator to move the pod.
//!
//! Accepted evictions are counted locally until the PDB's status reflects them. All nodes of a run share one
//! ledger. It does no I/O, and callers pass in the current time.

use crate::setup::reservations::{BudgetReservation, ReservationPurpose, Reservations};
use pitstop_backend::Error;
use pitstop_backend::error::RefusalClass;
use pitstop_domain::cluster::operators;
use pitstop_domain::forecast::drain::running_job;
use pitstop_domain::run::pod_holds::PodHold;
use pitstop_domain::{
    BudgetKey, BudgetRow, ClusterState, Delta, PodKey, PodPhase, PodRow, TableKind, UnhealthyPolicy, Waiting,
};
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;
use tokio::time::Instant;

/// Retry delay after a refusal by a PDB whose status does not change.
const REFUSED_RETRY: Duration = Duration::from_secs(5);
/// Retry delay for a PDB with a stale status, unless the server specifies one.
const STALE_RETRY: Duration = Duration::from_secs(10);
/// Retry delay for a pod whose PDB never allows an eviction.
pub(super) const BLOCKED_RETRY: Duration = Duration::from_secs(20);
/// Upper limit on a retry delay requested by the server.
pub(super) const MAX_RETRY_AFTER: Duration = Duration::from_mins(1);
/// How long to wait for an accepted eviction to appear in the PDB's status before trusting the status anyway.
const STATUS_LAG_LIMIT: Duration = Duration::from_secs(5);
/// Number of recent evictions used to measure a PDB's eviction rate.
const RATE_SAMPLES: usize = 6;

/// Adds up to 25% of random jitter to `wait`, so that clients do not retry in lockstep.
pub(super) fn jittered(wait: Duration) -> Duration {
    wait.mul_f64(1.0 + pitstop_backend::entropy::random::<f64>() / 4.0)
}

/// Whether an eviction may be sent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum EvictionDecision {
    /// Send the eviction now, counting it against the given PDB, if any.
    Now(Option<BudgetKey>),
    Wait(Wait),
}

/// The reason that a pod's eviction is delayed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Wait {
    pub(super) reason: String,
    pub(super) budget: Option<BudgetKey>,
    pub(super) retry_at: Option<Instant>,
    pub(super) waiting: Waiting,
}

impl Wait {
    pub(super) fn new(reason: impl Into<String>) -> Self {
        Self { reason: reason.into(), ..Self::default() }
    }

    pub(super) fn of(hold: &PodHold) -> Self {
        Self { waiting: hold.waiting, ..Self::new(&hold.reason) }
    }

    fn for_budget(budget: &BudgetKey, reason: impl Into<String>) -> Self {
        Self { reason: reason.into(), budget: Some(budget.clone()), ..Self::default() }
    }

    /// Marks the wait as one that will not end without intervention.
    pub(super) fn blocked(self) -> Self {
        Self { waiting: Waiting::Never, ..self }
    }

    /// Marks the wait as open-ended: another actor may allow the eviction or move the pod at an unknown time.
    pub(super) fn uncertain(self) -> Self {
        Self { waiting: Waiting::MayHelp, ..self }
    }

    pub(super) fn is_blocked(&self) -> bool {
        self.waiting == Waiting::Never
    }
}

/// An eviction that its PDB's status may not reflect yet.
#[derive(Debug)]
struct SentEviction {
    pod: String,
    /// Disruptions that were allowed when the eviction was sent.
    allowed_before: i32,
    sent_at: Instant,
}

impl SentEviction {
    /// Returns whether the PDB's status reflects this eviction.
    ///
    /// The server adds the pod to `disruptedPods` and decrements the allowed disruptions in a single write,
    /// so an earlier status shows neither.
    fn is_reflected_in(&self, row: &BudgetRow) -> bool {
        row.disrupted.contains(&self.pod) || row.allowed < self.allowed_before
    }
}

/// Local activity on one PDB since its status was last observed.
#[derive(Debug, Default)]
struct BudgetUsage {
    /// The eviction in flight, with its reservation on the PDB and whether the status already reflects it.
    in_flight: Option<(BudgetReservation, SentEviction, bool)>,
    spent: Vec<SentEviction>,
    not_before: Option<(Instant, Wait)>,
    /// When the most recent evictions were accepted.
    accepted_at: VecDeque<Instant>,
}

/// Schedules evictions against the PDBs of the cluster.
#[derive(Debug, Default)]
pub(super) struct Ledger {
    /// The cluster's PDBs, and its pods if all of them are watched.
    pub(super) cluster: ClusterState,
    usage: BTreeMap<BudgetKey, BudgetUsage>,
    /// Pods that were refused for a permanent reason, each with its next retry time.
    refused: BTreeMap<PodKey, Wait>,
    reserved: Reservations,
}

impl Ledger {
    pub(super) fn new(reserved: Reservations) -> Self {
        Self { reserved, ..Self::default() }
    }

    /// Returns whether the PDBs have been listed.
    pub(super) fn is_synced(&self) -> bool {
        self.cluster.was_listed(TableKind::Budgets)
    }

    /// Applies a PDB change, dropping evictions that the new status reflects and any refusal that it
    /// supersedes.
    pub(super) fn apply(&mut self, delta: Delta<BudgetRow>) {
        match &delta {
            Delta::Reset(_) => {
                for usage in self.usage.values_mut() {
                    usage.not_before = None;
                    usage.spent.clear();
                }
            }
            Delta::Upsert(row) | Delta::Remove(row) => {
                if let Some(usage) = self.usage.get_mut(&row.key) {
                    usage.observe_status(row);
                }
            }
        }
        self.cluster.apply_budget_delta(delta);
    }

    /// Decides whether `pod` can be evicted now.
    pub(super) fn decide(&self, pod: &PodRow, now: Instant) -> EvictionDecision {
        if pod.is_finished() || pod.phase == PodPhase::Pending || pod.deleting.is_some() {
            return EvictionDecision::Now(None);
        }

        let covering: Vec<&BudgetRow> = self.cluster.budgets_covering(pod).collect();
        let budget = match covering.as_slice() {
            [] => return EvictionDecision::Now(None),
            [budget] => *budget,
            // The API server will refuse the eviction, but only after calling its webhooks.
            [_, _, ..] => {
                let backoff = self.active_backoff(pod, now);
                return backoff.map_or(EvictionDecision::Now(None), EvictionDecision::Wait);
            }
        };

        let is_met = budget.desired > 0 && budget.healthy >= budget.desired;
        if !pod.has_ready_condition && (budget.unhealthy == UnhealthyPolicy::AlwaysAllow || is_met) {
            return EvictionDecision::Now(None);
        }

        match self.budget_wait(pod, budget, now) {
            None => EvictionDecision::Now(Some(budget.key.clone())),
            Some(wait) => EvictionDecision::Wait(wait),
        }
    }

    /// Returns the wait that is still in effect for `pod` after a permanent refusal.
    fn active_backoff(&self, pod: &PodRow, now: Instant) -> Option<Wait> {
        self.refused.get(&pod.key).filter(|wait| wait.retry_at.is_some_and(|until| now < until)).cloned()
    }

    fn budget_wait(&self, pod: &PodRow, budget: &BudgetRow, now: Instant) -> Option<Wait> {
        let name = &budget.key;
        let usage = self.usage.get(name);
        if let Some((until, wait)) = usage.and_then(|usage| usage.not_before.as_ref())
            && now < *until
        {
            return Some(Wait { retry_at: Some(*until), ..wait.clone() });
        }

        let never_allows = budget.permanent_block_reason().is_some();
        if never_allows && let Some(wait) = self.active_backoff(pod, now) {
            return Some(wait);
        }

        let allowed = budget.allowed - usage.map_or(0, |usage| usage.unreflected_count(now));
        let reason = match self.reserved.purpose(name) {
            _ if !never_allows && !budget.is_current() => {
                format!("waiting for PDB {name}: status is out of date")
            }
            Some(ReservationPurpose::Eviction) => format!("queued for PDB {name}"),
            Some(ReservationPurpose::Resolution) => format!("waiting for PDB {name}: reserved for a remedy"),
            None if never_allows || allowed > 0 => return None,
            None => format!("waiting for PDB {name} (requires {}, has {})", budget.desired, budget.healthy),
        };
        Some(Wait::for_budget(name, reason))
    }

    /// Reserves `budget` for evicting `pod`. Returns `false` if another drain or a resolution already holds
    /// it.
    #[must_use]
    pub(super) fn try_reserve(&mut self, budget: &BudgetKey, pod: &str, now: Instant) -> bool {
        let Some(hold) = self.reserved.try_reserve(budget, ReservationPurpose::Eviction) else {
            return false;
        };
        let allowed = self.cluster.budgets().get(budget).map_or(0, |row| row.allowed);
        let usage = self.usage.entry(budget.clone()).or_default();
        let allowed_before = allowed - usage.unreflected_count(now);
        let spent = SentEviction { pod: pod.to_owned(), allowed_before, sent_at: now };
        usage.in_flight = Some((hold, spent, false));
        true
    }

    /// Records an accepted eviction, which counts against the PDB until its status reflects it.
    pub(super) fn record_accepted(&mut self, budget: &BudgetKey, now: Instant) {
        let usage = self.usage.entry(budget.clone()).or_default();
        if let Some((_, spent, false)) = usage.in_flight.take() {
            usage.spent.push(spent);
        }
        if usage.accepted_at.len() == RATE_SAMPLES {
            usage.accepted_at.pop_front();
        }
        usage.accepted_at.push_back(now);
    }

    /// Releases the reservation on `budget` without counting an eviction.
    pub(super) fn release(&mut self, budget: &BudgetKey) {
        self.usage.entry(budget.clone()).or_default().in_flight = None;
    }

    /// Delays the next attempt for a pod that was refused for a permanent reason.
    pub(super) fn back_off(&mut self, pod: &PodKey, wait: Wait, now: Instant) -> Wait {
        let wait = Wait { retry_at: Some(now + jittered(BLOCKED_RETRY)), ..wait };
        self.refused.insert(pod.clone(), wait.clone());
        wait
    }

    /// Returns the wait for a pod whose PDB never allows an eviction. If an operator manages the pod, it
    /// waits for that operator.
    fn permanent_wait(&self, pod: &PodRow, budget: &BudgetKey) -> Option<Wait> {
        let reason = self.cluster.budgets().get(budget)?.permanent_block_reason()?;
        let pods = self.cluster.pods();
        // In a large cluster the drain does not follow all pods, and cannot see whether there is a standby.
        let manager = if pods.rows().contains_key(&pod.key) {
            let neighbors = pods.in_namespace(&pod.key.namespace).map(|pod| &**pod);
            operators::find_budget_manager(pod, neighbors, pitstop_backend::clock::now())
        } else {
            None
        };
        let is_alone = manager.is_some_and(|manager| manager.allows == operators::AllowsEviction::Never);
        let job = running_job(pod).map(|job| format!("waiting for {job} to finish"));

        Some(match job.or_else(|| if is_alone { None } else { operators::awaited_condition(pod) }) {
            Some(description) => {
                Wait::for_budget(budget, format!("refused by PDB {budget}: {description}")).uncertain()
            }
            None => Wait::for_budget(budget, format!("blocked by PDB {budget}: {reason}")).blocked(),
        })
    }

    /// Records a refusal by `budget`, delaying retries until its status changes or a delay expires. Returns
    /// the wait for the PDB's pods.
    pub(super) fn record_refusal(
        &mut self,
        pod: &PodRow,
        budget: &BudgetKey,
        error: &Error,
        now: Instant,
    ) -> Wait {
        let is_stale = matches!(error.refusal, Some(RefusalClass::BudgetStale { .. }));
        if let Some(wait) = self.permanent_wait(pod, budget)
            && !is_stale
        {
            self.release(budget);
            return self.back_off(&pod.key, wait, now);
        }

        let retry_after = error.retry_after.map(|wait| wait.min(MAX_RETRY_AFTER));
        let (delay, wait) = match &error.refusal {
            Some(RefusalClass::BudgetStale { .. }) => {
                let reason = format!("PDB {budget} is still being processed");
                (retry_after.unwrap_or_else(|| jittered(STALE_RETRY)), Wait::for_budget(budget, reason))
            }
            Some(RefusalClass::BudgetBroken { reason, .. }) => (
                jittered(STALE_RETRY),
                Wait::for_budget(budget, format!("blocked by PDB {budget}: {reason}")).blocked(),
            ),
            Some(RefusalClass::BudgetExhausted {
                desired_healthy: Some(needs),
                current_healthy: Some(has),
                ..
            }) => {
                let reason = format!("waiting for PDB {budget} (requires {needs}, has {has})");
                (jittered(REFUSED_RETRY), Wait::for_budget(budget, reason))
            }
            _ => {
                let reason = format!("waiting for PDB {budget}: {}", error.message);
                (retry_after.unwrap_or_else(|| jittered(REFUSED_RETRY)), Wait::for_budget(budget, reason))
            }
        };

        let usage = self.usage.entry(budget.clone()).or_default();
        usage.in_flight = None;
        usage.not_before = Some((now + delay, wait.clone()));
        Wait { retry_at: Some(now + delay), ..wait }
    }

    /// Returns the earliest time at which a retry delay expires.
    pub(super) fn next_wake(&self) -> Option<Instant> {
        let backoffs = self.usage.values().filter_map(|usage| usage.not_before.as_ref());
        let pods = self.refused.values().filter_map(|wait| wait.retry_at);
        backoffs.map(|(until, _)| *until).chain(pods).min()
    }

    /// Drops retry delays that have expired.
    pub(super) fn expire_backoffs(&mut self, now: Instant) {
        for usage in self.usage.values_mut() {
            usage.not_before.take_if(|(until, _)| *until <= now);
        }
        self.refused.retain(|_, wait| wait.retry_at.is_some_and(|until| now < until));
    }

    /// Returns the average interval between the PDB's recent evictions, or `None` if there were fewer than
    /// two.
    pub(super) fn eviction_interval(&self, budget: &BudgetKey) -> Option<Duration> {
        let accepted_at = &self.usage.get(budget)?.accepted_at;
        let intervals =
            u32::try_from(accepted_at.len().checked_sub(1)?).ok().filter(|intervals| *intervals > 0)?;
        Some(accepted_at.back()?.saturating_duration_since(*accepted_at.front()?) / intervals)
    }
}

impl BudgetUsage {
    fn observe_status(&mut self, row: &BudgetRow) {
        self.not_before = None;
        self.spent.retain(|spent| !spent.is_reflected_in(row));
        if let Some((_, spent, is_reflected)) = &mut self.in_flight {
            *is_reflected |= spent.is_reflected_in(row);
        }
    }

    /// Counts accepted evictions that the status does not reflect, ignoring those older than
    /// `STATUS_LAG_LIMIT`.
    fn unreflected_count(&self, now: Instant) -> i32 {
        let unreflected =
            self.spent.iter().filter(|spent| now.saturating_duration_since(spent.sent_at) < STATUS_LAG_LIMIT);
        i32::try_from(unreflected.count()).unwrap_or(i32::MAX)
    }
}
