//! The ledger of budgets: whose turn it is. Pure; instants come from outside.
//!
//! The API server decides each eviction (`registry/core/pod/storage/eviction.go`); the ledger only says when it is worth while to
//! ask. Where a budget has no room for the moment, its status tells. Where it never has, the eviction is asked for all the same, at
//! a slow pace: webhooks answer before the budget does, and that very request may have the operator move the pod.
//! Its own spending is counted until the budget's status has caught up. All nodes of a run share one.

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

/// A refused budget that does not change is asked again after this time.
const FLOOR: Duration = Duration::from_secs(5);
/// A budget whose status lags is asked again after this time, unless the server names another.
const STALE: Duration = Duration::from_secs(10);
/// A pod that its budget never lets go is asked for again after this time.
pub(super) const SLOW: Duration = Duration::from_secs(20);
pub(super) const LONGEST: Duration = Duration::from_mins(1);
/// A status that has not shown an accepted eviction after this time is believed all the same.
const UNSEEN: Duration = Duration::from_secs(5);
const PACE: usize = 6;

/// A pause, up to a quarter longer, so that several clients do not come back in step.
pub(super) fn jittered(wait: Duration) -> Duration {
    wait.mul_f64(1.0 + rand::random::<f64>() / 4.0)
}

/// Whether an eviction may be sent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum EvictionTurn {
    /// Now; the budget it is counted against.
    Now(Option<BudgetKey>),
    Wait(Wait),
}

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

    pub(super) fn blocked(self) -> Self {
        Self { waiting: Waiting::Never, ..self }
    }

    /// Somebody else may let the pod go, or move it: nobody knows when.
    pub(super) fn unsure(self) -> Self {
        Self { waiting: Waiting::MayHelp, ..self }
    }

    pub(super) fn is_blocked(&self) -> bool {
        self.waiting == Waiting::Never
    }
}

/// An eviction that its budget's status may not show yet.
#[derive(Debug)]
struct SentEviction {
    pod: String,
    room: i32,
    at: Instant,
}

impl SentEviction {
    /// Whether a status has it: the server names the pod in `disruptedPods` in the same write in which it takes from the
    /// budget. One that came before that write shows neither.
    fn is_in(&self, row: &BudgetRow) -> bool {
        row.disrupted.contains(&self.pod) || row.allowed < self.room
    }
}

/// What we did to one budget since its status was last seen.
#[derive(Debug, Default)]
struct BudgetDebt {
    /// The word at the budget and what it is for, while an eviction is on its way; and whether the status has it already.
    flight: Option<(HeldBudget, SentEviction, bool)>,
    spent: Vec<SentEviction>,
    not_before: Option<(Instant, Wait)>,
    grants: VecDeque<Instant>,
}

#[derive(Debug, Default)]
pub(super) struct Ledger {
    /// Its budgets, and its pods where all of them are followed.
    pub(super) cluster: ClusterState,
    accounts: BTreeMap<BudgetKey, BudgetDebt>,
    /// Pods that were refused for a reason that does not pass: each with the time until it is asked for again.
    refused: BTreeMap<PodKey, Wait>,
    reserved: Reserved,
}

impl Ledger {
    pub(super) fn new(reserved: Reserved) -> Self {
        Self { reserved, ..Self::default() }
    }

    pub(super) fn is_known(&self) -> bool {
        self.cluster.has(KeptTable::Budgets)
    }

    /// The status of budgets changed: what we counted ourselves is in it by now, and a refusal is outdated.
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

    pub(super) fn turn(&self, pod: &PodRow, now: Instant) -> EvictionTurn {
        if pod.is_finished() || pod.phase == PodPhase::Pending || pod.deleting.is_some() {
            return EvictionTurn::Now(None);
        }
        let covering: Vec<&BudgetRow> = self.cluster.budgets_of(pod).collect();
        let budget = match covering.as_slice() {
            [] => return EvictionTurn::Now(None),
            [budget] => *budget,
            // the API server will refuse it, after its webhooks were asked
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

    /// The pause after a refusal that does not pass.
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

    /// An eviction is to be sent on the account of a budget; `false` = another drain or a resolution was faster.
    #[must_use]
    pub(super) fn sent(&mut self, budget: &BudgetKey, pod: &str, now: Instant) -> bool {
        let Some(hold) = self.reserved.try_hold(budget, ReservationPurpose::Eviction) else { return false };
        let allowed = self.cluster.budgets().get(budget).map_or(0, |row| row.allowed);
        let account = self.accounts.entry(budget.clone()).or_default();
        let spent = SentEviction { pod: pod.to_owned(), room: allowed - account.unseen(now), at: now };
        account.flight = Some((hold, spent, false));
        true
    }

    /// It was accepted: counted until the status shows it.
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

    pub(super) fn cleared(&mut self, budget: &BudgetKey) {
        self.accounts.entry(budget.clone()).or_default().flight = None;
    }

    /// The server has refused the pod for a reason that does not pass by itself.
    pub(super) fn hold_back(&mut self, pod: &PodKey, wait: Wait, now: Instant) -> Wait {
        let wait = Wait { again: Some(now + jittered(SLOW)), ..wait };
        self.refused.insert(pod.clone(), wait.clone());
        wait
    }

    /// What a pod waits for whose budget never lets one go: for the operator that keeps it, where there is one.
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

    /// It was refused on behalf of the budget: not asked again before the status changes, or some time has passed. Returns what
    /// its pods wait for.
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

    pub(super) fn next_wake(&self) -> Option<Instant> {
        let accounts = self.accounts.values().filter_map(|account| account.not_before.as_ref());
        let pods = self.refused.values().filter_map(|wait| wait.again);
        accounts.map(|(until, _)| *until).chain(pods).min()
    }

    pub(super) fn settle(&mut self, now: Instant) {
        for account in self.accounts.values_mut() {
            if account.not_before.as_ref().is_some_and(|(until, _)| *until <= now) {
                account.not_before = None;
            }
        }
        self.refused.retain(|_, wait| wait.again.is_some_and(|until| now < until));
    }

    /// How far apart the last evictions of a budget were; `None` = fewer than two so far.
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

    /// Evictions that the status does not show. After some time it is believed anyway.
    fn unseen(&self, now: Instant) -> i32 {
        let unseen = self.spent.iter().filter(|spent| now.saturating_duration_since(spent.at) < UNSEEN);
        i32::try_from(unseen.count()).unwrap_or(i32::MAX)
    }
}
