//! Computes the smallest surge, or the smallest PDB change, that allows one eviction.

use crate::cluster::budget::{Amount, BudgetConstraint};
use crate::cluster::workload::scaling::MAX_SURGE;

/// Computes `desiredHealthy` for `pods` replicas as `disruption.go` does. Percentages round up for both
/// fields.
pub fn desired_healthy(demand: BudgetConstraint, pods: i32) -> i32 {
    match demand {
        BudgetConstraint::MinAvailable(amount) => amount.resolve(pods),
        BudgetConstraint::MaxUnavailable(amount) => pods.saturating_sub(amount.resolve(pods)).max(0),
        BudgetConstraint::Nothing => pods,
    }
}

/// Returns how many extra healthy pods are needed to allow one eviction, or `None` if no number is enough.
pub fn required_surge(demand: BudgetConstraint, pods: i32) -> Option<i32> {
    let required = match demand {
        BudgetConstraint::Nothing
        | BudgetConstraint::MinAvailable(Amount::Percent(100..))
        | BudgetConstraint::MaxUnavailable(Amount::Pods(..=0) | Amount::Percent(..=0)) => return None,
        BudgetConstraint::MinAvailable(Amount::Pods(count)) => count.checked_add(1)?,
        // n - ⌈p·n/100⌉ ≥ 1 ⇔ (100-p)·n ≥ 100
        BudgetConstraint::MinAvailable(Amount::Percent(percent)) => {
            let spare = 100 - percent.max(0);
            100_i32.div_euclid(spare) + i32::from(100_i32.rem_euclid(spare) != 0)
        }
        BudgetConstraint::MaxUnavailable(_) => 1,
    };
    Some(required.saturating_sub(pods).max(0))
}

/// Like [`required_surge`], but explains why no surge of up to [`MAX_SURGE`] pods is enough.
pub fn extra_pods(demand: BudgetConstraint, pods: i32) -> Result<i32, String> {
    match required_surge(demand, pods) {
        Some(extra) if extra <= MAX_SURGE => Ok(extra),
        Some(extra) => {
            Err(format!("surge is not offered: {demand} of {pods} would require {extra} more pods"))
        }
        None => Err(format!("scaling up will not help: {demand} requires all pods")),
    }
}

/// Returns the requirement that allows exactly one healthy pod to be evicted, or `None` if no pod is healthy.
///
/// The result uses the same field as `demand`, so only one field has to be restored.
pub fn relaxed_demand(demand: BudgetConstraint, healthy: i32, expected: i32) -> Option<BudgetConstraint> {
    if healthy < 1 {
        return None;
    }
    Some(match demand {
        // An integer `minAvailable` does not depend on the owners' scale, so it works even if that lookup
        // fails.
        BudgetConstraint::MinAvailable(_) | BudgetConstraint::Nothing => {
            BudgetConstraint::MinAvailable(Amount::Pods(healthy - 1))
        }
        BudgetConstraint::MaxUnavailable(_) => BudgetConstraint::MaxUnavailable(Amount::Pods(
            expected.saturating_sub(healthy).max(0).saturating_add(1),
        )),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use Amount::{Percent, Pods};
    use BudgetConstraint::{MaxUnavailable, MinAvailable, Nothing};
    use proptest::prelude::*;

    /// Requirement, pod count, `desiredHealthy`, allowed disruptions and required surge.
    const CASES: &[(BudgetConstraint, i32, i32, i32, Option<i32>)] = &[
        (MinAvailable(Pods(1)), 1, 1, 0, Some(1)),
        (MinAvailable(Pods(3)), 3, 3, 0, Some(1)),
        (MinAvailable(Percent(50)), 1, 1, 0, Some(1)),
        (MinAvailable(Percent(50)), 2, 1, 1, Some(0)),
        (MinAvailable(Percent(50)), 3, 2, 1, Some(0)),
        (MinAvailable(Percent(80)), 3, 3, 0, Some(2)),
        (MinAvailable(Percent(90)), 3, 3, 0, Some(7)),
        (MinAvailable(Percent(99)), 3, 3, 0, Some(97)),
        (MinAvailable(Percent(100)), 1, 1, 0, None),
        (MinAvailable(Percent(100)), 7, 7, 0, None),
        (MaxUnavailable(Pods(0)), 3, 3, 0, None),
        (MaxUnavailable(Percent(0)), 3, 3, 0, None),
        (MaxUnavailable(Percent(10)), 3, 2, 1, Some(0)),
        (MaxUnavailable(Pods(1)), 1, 0, 1, Some(0)),
        (MaxUnavailable(Percent(25)), 1, 0, 1, Some(0)),
        (MinAvailable(Pods(5)), 3, 5, 0, Some(3)),
    ];

    #[test]
    fn computes_desired_healthy_and_surge() {
        for &(demand, pods, expected_healthy, allowed, delta) in CASES {
            assert_eq!(desired_healthy(demand, pods), expected_healthy, "{demand} of {pods}");
            assert_eq!((pods - desired_healthy(demand, pods)).max(0), allowed, "{demand} of {pods}");
            assert_eq!(required_surge(demand, pods), delta, "{demand} of {pods}");
        }
        assert_eq!(required_surge(Nothing, 3), None);
    }

    fn any_demand() -> impl Strategy<Value = BudgetConstraint> {
        prop_oneof![
            (0..20).prop_map(|count| MinAvailable(Pods(count))),
            (0..=100).prop_map(|percent| MinAvailable(Percent(percent))),
            (0..20).prop_map(|count| MaxUnavailable(Pods(count))),
            (0..=100).prop_map(|percent| MaxUnavailable(Percent(percent))),
        ]
    }

    proptest! {
        #[test]
        fn surge_is_sufficient_and_minimal(demand in any_demand(), pods in 1..20) {
            let room = |pods| pods - desired_healthy(demand, pods);
            match required_surge(demand, pods) {
                Some(delta) => {
                    prop_assert!(room(pods + delta) >= 1);
                    prop_assert!((0..delta).all(|less| room(pods + less) < 1));
                }
                None => prop_assert!((0..500).all(|more| room(pods + more) < 1)),
            }
        }

        #[test]
        fn relaxed_budget_allows_exactly_one_disruption(demand in any_demand(), healthy in 1..20, missing in 0..5) {
            let expected = healthy + missing;
            let relaxed = relaxed_demand(demand, healthy, expected).unwrap();
            prop_assert_eq!(healthy - desired_healthy(relaxed, expected), 1);
        }
    }

    #[test]
    fn cannot_relax_without_healthy_pods() {
        assert_eq!(relaxed_demand(MinAvailable(Pods(1)), 0, 1), None);
    }
}
