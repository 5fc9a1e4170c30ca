//! Predicts whether the API server would allow an eviction, ignoring admission webhooks.
//!
//! Follows `registry/core/pod/storage/eviction.go` and `pkg/controller/disruption/disruption.go`.

use super::budget::{BudgetRow, UnhealthyPolicy};
use super::pod::{PodPhase, PodRow};

/// The reason why an eviction is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Refusal {
    /// More than one PDB covers the pod.
    Several,
    /// The PDB's status is for an older spec or could not be computed.
    Stale,
    /// The PDB allows no more disruptions.
    Full,
}

/// The number of healthy pods and allowed disruptions of a PDB.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BudgetRoom {
    pub healthy: i32,
    pub allowed: i32,
}

impl BudgetRoom {
    /// Reads the counts from the status of `budget`.
    pub fn of(budget: &BudgetRow) -> Self {
        Self { healthy: budget.healthy, allowed: budget.allowed }
    }
}

/// Returns `true` if PDBs apply to the eviction of `pod`. Pending, finished and terminating pods bypass them.
pub fn asks_budgets(pod: &PodRow) -> bool {
    !pod.is_finished() && pod.deleting.is_none() && pod.phase != PodPhase::Pending
}

/// Returns `true` if an unready pod can be evicted without using an allowed disruption.
pub fn may_go_unready(budget: &BudgetRow, healthy: i32) -> bool {
    budget.unhealthy == UnhealthyPolicy::AlwaysAllow || (budget.desired > 0 && healthy >= budget.desired)
}

/// Checks an eviction against one PDB. On success, returns whether the eviction uses up an allowed disruption.
pub fn ask_one(budget: &BudgetRow, room: BudgetRoom, is_ready: bool) -> Result<bool, Refusal> {
    if !is_ready && may_go_unready(budget, room.healthy) {
        Ok(false)
    } else if !budget.is_current() || budget.sync_failed.is_some() {
        Err(Refusal::Stale)
    } else if room.allowed <= 0 {
        Err(Refusal::Full)
    } else {
        Ok(true)
    }
}

/// Checks the eviction of `pod` against the PDBs that cover it.
pub fn ask(pod: &PodRow, covering: &[&BudgetRow]) -> Result<(), Refusal> {
    match covering {
        _ if !asks_budgets(pod) => Ok(()),
        [] => Ok(()),
        [budget] => ask_one(budget, BudgetRoom::of(budget), pod.ready).map(drop),
        _ => Err(Refusal::Several),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::budget::{Amount, Demand, sample};

    #[test]
    fn as_the_api_server_answers() {
        let budget =
            |allowed| BudgetRow { allowed, ..sample(Demand::MaxUnavailable(Amount::Pods(1)), 3, 2, 3) };
        let pod = crate::pod::sample("shop", "web-1");
        let unready = PodRow { ready: false, ..pod.clone() };
        assert_eq!(ask(&pod, &[]), Ok(()));
        assert_eq!(ask(&pod, &[&budget(1)]), Ok(()));
        assert_eq!(ask(&pod, &[&budget(0)]), Err(Refusal::Full));
        assert_eq!(ask(&pod, &[&budget(1), &budget(1)]), Err(Refusal::Several));
        assert_eq!(ask(&PodRow { phase: PodPhase::Pending, ..pod.clone() }, &[&budget(0)]), Ok(()));
        assert_eq!(ask(&unready, &[&budget(0)]), Ok(()), "the budget is met without it");
        let short = BudgetRow { healthy: 1, ..budget(0) };
        assert_eq!(ask(&unready, &[&short]), Err(Refusal::Full));
        let always = BudgetRow { unhealthy: UnhealthyPolicy::AlwaysAllow, ..short };
        assert_eq!(ask(&unready, &[&always]), Ok(()));
        let old = BudgetRow { generation: 2, observed: 1, ..budget(1) };
        assert_eq!(ask(&pod, &[&old]), Err(Refusal::Stale));
    }
}
