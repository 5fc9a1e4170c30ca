//! Predicts whether the API server would allow an eviction, ignoring admission webhooks.
//!
//! Follows `registry/core/pod/storage/eviction.go` and `pkg/controller/disruption/disruption.go`.

use crate::cluster::budget::{BudgetRow, UnhealthyPolicy};
use crate::cluster::pod::{PodPhase, PodRow};

/// The reason why an eviction is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Refusal {
    /// More than one PDB covers the pod.
    MultipleBudgets,
    /// The PDB's status is for an older spec or could not be computed.
    Stale,
    /// The PDB allows no more disruptions.
    Exhausted,
}

/// The number of healthy pods and allowed disruptions of a PDB.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BudgetCounts {
    pub healthy: i32,
    pub allowed: i32,
}

impl BudgetCounts {
    /// Reads the counts from the status of `budget`.
    pub fn from_status(budget: &BudgetRow) -> Self {
        Self { healthy: budget.healthy, allowed: budget.allowed }
    }
}

/// Returns `true` if PDBs apply to the eviction of `pod`. Pending, finished and terminating pods bypass them.
pub fn is_subject_to_budgets(pod: &PodRow) -> bool {
    !pod.is_finished() && pod.deleting.is_none() && pod.phase != PodPhase::Pending
}

/// Returns `true` if an unready pod can be evicted without using an allowed disruption.
pub fn allows_unready_eviction(budget: &BudgetRow, healthy: i32) -> bool {
    budget.unhealthy == UnhealthyPolicy::AlwaysAllow || (budget.desired > 0 && healthy >= budget.desired)
}

/// Checks an eviction against one PDB. On success, returns whether the eviction uses up an allowed
/// disruption.
pub fn check_budget(budget: &BudgetRow, counts: BudgetCounts, is_ready: bool) -> Result<bool, Refusal> {
    if !is_ready && allows_unready_eviction(budget, counts.healthy) {
        Ok(false)
    } else if !budget.is_current() || budget.sync_failed.is_some() {
        Err(Refusal::Stale)
    } else if counts.allowed <= 0 {
        Err(Refusal::Exhausted)
    } else {
        Ok(true)
    }
}

/// Checks the eviction of `pod` against the PDBs that cover it.
pub fn check(pod: &PodRow, covering: &[&BudgetRow]) -> Result<(), Refusal> {
    match covering {
        _ if !is_subject_to_budgets(pod) => Ok(()),
        [] => Ok(()),
        [budget] => {
            check_budget(budget, BudgetCounts::from_status(budget), pod.has_ready_condition).map(drop)
        }
        _ => Err(Refusal::MultipleBudgets),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::budget::{Amount, BudgetConstraint, sample};

    #[test]
    fn follows_api_server_eviction_rules() {
        let budget = |allowed| BudgetRow {
            allowed,
            ..sample(BudgetConstraint::MaxUnavailable(Amount::Pods(1)), 3, 2, 3)
        };

        let pod = crate::cluster::pod::sample("shop", "web-1");
        let unready = PodRow { has_ready_condition: false, ..pod.clone() };
        assert_eq!(check(&pod, &[]), Ok(()));
        assert_eq!(check(&pod, &[&budget(1)]), Ok(()));
        assert_eq!(check(&pod, &[&budget(0)]), Err(Refusal::Exhausted));
        assert_eq!(check(&pod, &[&budget(1), &budget(1)]), Err(Refusal::MultipleBudgets));
        assert_eq!(check(&PodRow { phase: PodPhase::Pending, ..pod.clone() }, &[&budget(0)]), Ok(()));
        assert_eq!(check(&unready, &[&budget(0)]), Ok(()), "the budget is met without it");

        let unmet = BudgetRow { healthy: 1, ..budget(0) };
        assert_eq!(check(&unready, &[&unmet]), Err(Refusal::Exhausted));
        let always = BudgetRow { unhealthy: UnhealthyPolicy::AlwaysAllow, ..unmet };
        assert_eq!(check(&unready, &[&always]), Ok(()));

        let stale = BudgetRow { generation: 2, observed: 1, ..budget(1) };
        assert_eq!(check(&pod, &[&stale]), Err(Refusal::Stale));
    }
}
