//! Tracks PodDisruptionBudgets to decide when each eviction is worth sending.
//!
//! The API server has the final say on every eviction (`registry/core/pod/storage/eviction.go`). If a PDB allows no
//! disruptions at the moment, the ledger waits for its status to change. If it can never allow one, the eviction is
//! still sent at a slow rate, because webhooks run before the PDB is checked and the request itself may prompt an
//! operator to move the pod.
//!
//! Accepted evictions are counted locally until the PDB's status reflects them. All nodes of a run share one ledger. It
//! does no I/O, and callers pass in the current time.

use crate::backend::error::{Error, RefusalClass};
use crate::domain::budget::{BudgetRow, UnhealthyPolicy};
use crate::domain::cluster::ClusterState;
use crate::domain::feed::{Delta, KeptTable, Row};
use crate::domain::ids::{BudgetKey, PodKey};
use crate::domain::operators;
use crate::domain::pod::{PodPhase, PodRow};
use crate::domain::remedy::Waiting;
use crate::engine::reserved::{HeldBudget, ReservationPurpose, Reserved};
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;
use tokio::time::Instant;

/// Retry delay after a refusal by a PDB whose status does not change.
const FLOOR: Duration = Duration::from_secs(5);
/// Retry delay for a PDB with a stale status, unless the server specifies one.
const STALE: Duration = Duration::from_secs(10);
/// Retry delay for a pod whose PDB never allows an eviction.
pub(super) const SLOW: Duration = Duration::from_secs(20);
/// Upper limit on a retry delay requested by the server.
pub(super) const LONGEST: Duration = Duration::from_mins(1);
/// How long to wait for an accepted eviction to appear in the PDB's status before trusting the status anyway.
const UNSEEN: Duration = Duration::from_secs(5);
/// Number of recent evictions used to measure a PDB's eviction rate.
const PACE: usize = 6;

/// Adds up to 25% of random jitter to `wait`, so that clients do not retry in lockstep.
pub(super) fn jittered(wait: Duration) -> Duration {
    wait.mul_f64(1.0 + rand::random::<f64>() / 4.0)
}

/// Whether an eviction may be sent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum EvictionTurn {
    /// Send the eviction now, counting it against the given PDB, if any.
    Now(Option<BudgetKey>),
    Wait(Wait),
}

/// The reason that a pod's eviction is delayed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Wait {
    pub(super) why: String,
    pub(super) budget: Option<BudgetKey>,
    pub(super) again: Option<Instant>,
    pub(super) waiting: Waiting,
}

impl Wait {
    pub(super) fn new(why: impl Into<String>) -> Self {
        Self { why: why.into(), ..Self::default() }
    }

    fn at(budget: &BudgetKey, why: impl Into<String>) -> Self {
        Self { why: why.into(), budget: Some(budget.clone()), ..Self::default() }
    }

    /// Marks the wait as one that will not end without intervention.
    pub(super) fn blocked(self) -> Self {
        Self { waiting: Waiting::Never, ..self }
    }

    /// Marks the wait as open-ended: another actor may allow the eviction or move the pod at an unknown time.
    pub(super) fn unsure(self) -> Self {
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
    room: i32,
    at: Instant,
}

impl SentEviction {
    /// Returns whether the PDB's status reflects this eviction.
    ///
    /// The server adds the pod to `disruptedPods` and decrements the allowed disruptions in a single write, so an
    /// earlier status shows neither.
    fn is_in(&self, row: &BudgetRow) -> bool {
        row.disrupted.contains(&self.pod) || row.allowed < self.room
    }
}

/// Local activity on one PDB since its status was last observed.
#[derive(Debug, Default)]
struct BudgetDebt {
    /// The eviction in flight, with its reservation on the PDB and whether the status already reflects it.
    flight: Option<(HeldBudget, SentEviction, bool)>,
    spent: Vec<SentEviction>,
    not_before: Option<(Instant, Wait)>,
    /// When the most recent evictions were accepted.
    grants: VecDeque<Instant>,
}

/// Schedules evictions against the PDBs of the cluster.
#[derive(Debug, Default)]
pub(super) struct Ledger {
    /// The cluster's PDBs, and its pods if all of them are watched.
    pub(super) cluster: ClusterState,
    accounts: BTreeMap<BudgetKey, BudgetDebt>,
    /// Pods that were refused for a permanent reason, each with its next retry time.
    refused: BTreeMap<PodKey, Wait>,
    reserved: Reserved,
}

impl Ledger {
    pub(super) fn new(reserved: Reserved) -> Self {
        Self { reserved, ..Self::default() }
    }

    /// Returns whether the PDBs have been listed.
    pub(super) fn is_known(&self) -> bool {
        self.cluster.has(KeptTable::Budgets)
    }

    /// Applies a PDB change, dropping evictions that the new status reflects and any refusal that it supersedes.
    pub(super) fn apply(&mut self, delta: Delta<BudgetRow>) {
        match &delta {
            Delta::Reset(_) => {
                for account in self.accounts.values_mut() {
                    account.not_before = None;
                    account.spent.clear();
                }
            }
            Delta::Upsert(row) | Delta::Remove(row) => {
                if let Some(account) = self.accounts.get_mut(row.key()) {
                    account.caught_up(row);
                }
            }
        }
        self.cluster.change_budgets(delta);
    }

    /// Decides whether `pod` can be evicted now.
    pub(super) fn turn(&self, pod: &PodRow, now: Instant) -> EvictionTurn {
        if pod.is_finished() || pod.phase == PodPhase::Pending || pod.deleting.is_some() {
            return EvictionTurn::Now(None);
        }
        let covering: Vec<&BudgetRow> = self.cluster.budgets_of(pod).collect();
        let budget = match covering.as_slice() {
            [] => return EvictionTurn::Now(None),
            [budget] => *budget,
            // The API server will refuse the eviction, but only after calling its webhooks.
            [_, _, ..] => return self.slowly(pod, now).map_or(EvictionTurn::Now(None), EvictionTurn::Wait),
        };
        let is_met = budget.desired > 0 && budget.healthy >= budget.desired;
        if !pod.ready && (budget.unhealthy == UnhealthyPolicy::AlwaysAllow || is_met) {
            return EvictionTurn::Now(None);
        }
        match self.wait_at(pod, budget, now) {
            None => EvictionTurn::Now(Some(budget.key.clone())),
            Some(wait) => EvictionTurn::Wait(wait),
        }
    }

    /// Returns the wait that is still in effect for `pod` after a permanent refusal.
    fn slowly(&self, pod: &PodRow, now: Instant) -> Option<Wait> {
        self.refused.get(&pod.key).filter(|wait| wait.again.is_some_and(|until| now < until)).cloned()
    }

    fn wait_at(&self, pod: &PodRow, budget: &BudgetRow, now: Instant) -> Option<Wait> {
        let name = &budget.key;
        let account = self.accounts.get(name);
        if let Some((until, wait)) = account.and_then(|account| account.not_before.as_ref())
            && now < *until
        {
            return Some(Wait { again: Some(*until), ..wait.clone() });
        }
        let never = budget.never_allows().is_some();
        if never && let Some(wait) = self.slowly(pod, now) {
            return Some(wait);
        }
        if !never && !budget.is_current() {
            return Some(Wait::at(
                name,
                format!("waiting for budget {name}: its status is older than its spec"),
            ));
        }
        match self.reserved.purpose(name) {
            None => {}
            Some(ReservationPurpose::Eviction) => {
                return Some(Wait::at(name, format!("next in turn at budget {name}")));
            }
            Some(ReservationPurpose::Resolution) => {
                let why = format!("waiting for budget {name}: held for a resolution");
                return Some(Wait::at(name, why));
            }
        }
        if !never && budget.allowed - account.map_or(0, |account| account.unseen(now)) <= 0 {
            let why = format!("waiting for budget {name} (needs {}, has {})", budget.desired, budget.healthy);
            return Some(Wait::at(name, why));
        }
        None
    }

    /// Reserves `budget` for evicting `pod`. Returns `false` if another drain or a resolution already holds it.
    #[must_use]
    pub(super) fn sent(&mut self, budget: &BudgetKey, pod: &str, now: Instant) -> bool {
        let Some(hold) = self.reserved.try_hold(budget, ReservationPurpose::Eviction) else { return false };
        let allowed = self.cluster.budgets().get(budget).map_or(0, |row| row.allowed);
        let account = self.accounts.entry(budget.clone()).or_default();
        let spent = SentEviction { pod: pod.to_owned(), room: allowed - account.unseen(now), at: now };
        account.flight = Some((hold, spent, false));
        true
    }

    /// Records an accepted eviction, which counts against the PDB until its status reflects it.
    pub(super) fn accepted(&mut self, budget: &BudgetKey, now: Instant) {
        let account = self.accounts.entry(budget.clone()).or_default();
        if let Some((_, spent, false)) = account.flight.take() {
            account.spent.push(spent);
        }
        if account.grants.len() == PACE {
            account.grants.pop_front();
        }
        account.grants.push_back(now);
    }

    /// Releases the reservation on `budget` without counting an eviction.
    pub(super) fn cleared(&mut self, budget: &BudgetKey) {
        self.accounts.entry(budget.clone()).or_default().flight = None;
    }

    /// Delays the next attempt for a pod that was refused for a permanent reason.
    pub(super) fn hold_back(&mut self, pod: &PodKey, wait: Wait, now: Instant) -> Wait {
        let wait = Wait { again: Some(now + jittered(SLOW)), ..wait };
        self.refused.insert(pod.clone(), wait.clone());
        wait
    }

    /// Returns the wait for a pod whose PDB never allows an eviction. If an operator manages the pod, it waits for that
    /// operator.
    fn never(&self, pod: &PodRow, budget: &BudgetKey) -> Option<Wait> {
        let why = self.cluster.budgets().get(budget)?.never_allows()?;
        let pods = self.cluster.pods();
        // In a large cluster the drain does not follow all pods, and cannot see whether there is a standby.
        let keeper = operators::keeper(pod, pods.within(&pod.key.namespace).map(|pod| &**pod))
            .filter(|_| pods.rows().contains_key(&pod.key));
        let is_alone = keeper.is_some_and(|keeper| keeper.lets == operators::AllowsEviction::Never);
        Some(match operators::awaited(pod).filter(|_| !is_alone) {
            Some(words) => Wait::at(budget, format!("refused by budget {budget}: {words}")).unsure(),
            None => Wait::at(budget, format!("blocked by budget {budget}: {why}")).blocked(),
        })
    }

    /// Records a refusal by `budget`, delaying retries until its status changes or a delay expires. Returns the wait
    /// for the PDB's pods.
    pub(super) fn refused(&mut self, pod: &PodRow, budget: &BudgetKey, error: &Error, now: Instant) -> Wait {
        let is_stale = matches!(error.refusal, Some(RefusalClass::BudgetStale { .. }));
        if let Some(wait) = self.never(pod, budget).filter(|_| !is_stale) {
            self.cleared(budget);
            return self.hold_back(&pod.key, wait, now);
        }
        let asked = error.retry_after.map(|wait| wait.min(LONGEST));
        let (pause, wait) = match &error.refusal {
            Some(RefusalClass::BudgetStale { .. }) => {
                let why = format!("budget {budget} is still being processed");
                (asked.unwrap_or_else(|| jittered(STALE)), Wait::at(budget, why))
            }
            Some(RefusalClass::BudgetBroken { why, .. }) => {
                (jittered(STALE), Wait::at(budget, format!("blocked by budget {budget}: {why}")).blocked())
            }
            Some(RefusalClass::BudgetFull { needs: Some(needs), has: Some(has), .. }) => {
                let why = format!("waiting for budget {budget} (needs {needs}, has {has})");
                (jittered(FLOOR), Wait::at(budget, why))
            }
            _ => {
                let why = format!("waiting for budget {budget}: {}", error.message);
                (asked.unwrap_or_else(|| jittered(FLOOR)), Wait::at(budget, why))
            }
        };
        let account = self.accounts.entry(budget.clone()).or_default();
        account.flight = None;
        account.not_before = Some((now + pause, wait.clone()));
        Wait { again: Some(now + pause), ..wait }
    }

    /// Returns the earliest time at which a retry delay expires.
    pub(super) fn next_wake(&self) -> Option<Instant> {
        let accounts = self.accounts.values().filter_map(|account| account.not_before.as_ref());
        let pods = self.refused.values().filter_map(|wait| wait.again);
        accounts.map(|(until, _)| *until).chain(pods).min()
    }

    /// Drops retry delays that have expired.
    pub(super) fn settle(&mut self, now: Instant) {
        for account in self.accounts.values_mut() {
            if account.not_before.as_ref().is_some_and(|(until, _)| *until <= now) {
                account.not_before = None;
            }
        }
        self.refused.retain(|_, wait| wait.again.is_some_and(|until| now < until));
    }

    /// Returns the average interval between the PDB's recent evictions, or `None` if there were fewer than two.
    pub(super) fn pace(&self, budget: &BudgetKey) -> Option<Duration> {
        let grants = &self.accounts.get(budget)?.grants;
        let steps = u32::try_from(grants.len().checked_sub(1)?).ok().filter(|steps| *steps > 0)?;
        Some(grants.back()?.saturating_duration_since(*grants.front()?) / steps)
    }
}

impl BudgetDebt {
    fn caught_up(&mut self, row: &BudgetRow) {
        self.not_before = None;
        self.spent.retain(|spent| !spent.is_in(row));
        if let Some((_, spent, is_seen)) = &mut self.flight {
            *is_seen |= spent.is_in(row);
        }
    }

    /// Counts accepted evictions that the status does not reflect, ignoring those older than `STATUS_LAG_LIMIT`.
    fn unseen(&self, now: Instant) -> i32 {
        let unseen = self.spent.iter().filter(|spent| now.saturating_duration_since(spent.at) < UNSEEN);
        i32::try_from(unseen.count()).unwrap_or(i32::MAX)
    }
}
