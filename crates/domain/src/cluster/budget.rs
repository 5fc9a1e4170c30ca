//! PodDisruptionBudgets (PDBs): their status arithmetic, and the detection of PDBs that never allow an
//! eviction.

use super::pod::PodRow;
use crate::base::ids::BudgetKey;
use crate::base::selector::Selector;
use crate::base::shared::Shared;
use serde::{Deserialize, Serialize};
use std::fmt;

/// A pod count or a percentage, as in `minAvailable` and `maxUnavailable`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Amount {
    Pods(i32),
    Percent(i32),
}

impl Amount {
    /// Returns the number of pods out of `total`. Percentages round up, as the disruption controller does for
    /// both fields.
    pub fn resolve(self, total: i32) -> i32 {
        match self {
            Self::Pods(count) => count,
            Self::Percent(percent) => {
                (i64::from(percent) * i64::from(total)).div_euclid(100).try_into().unwrap_or(i32::MAX)
                    + i32::from((i64::from(percent) * i64::from(total)).rem_euclid(100) != 0)
            }
        }
    }
}

impl fmt::Display for Amount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Pods(count) => write!(f, "{count}"),
            Self::Percent(percent) => write!(f, "{percent}%"),
        }
    }
}

/// The availability constraint in the spec of a PDB.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BudgetConstraint {
    /// `minAvailable`.
    MinAvailable(Amount),
    /// `maxUnavailable`.
    MaxUnavailable(Amount),
    /// Neither field is set. Such a PDB is valid but never allows an eviction.
    Nothing,
}

impl fmt::Display for BudgetConstraint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::MinAvailable(amount) => write!(f, "minAvailable {amount}"),
            Self::MaxUnavailable(amount) => write!(f, "maxUnavailable {amount}"),
            Self::Nothing => f.write_str("neither minAvailable nor maxUnavailable"),
        }
    }
}

/// The `unhealthyPodEvictionPolicy` of a PDB.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum UnhealthyPolicy {
    /// An unready pod may be evicted only while the PDB is satisfied.
    #[default]
    IfHealthyBudget,
    /// An unready pod may always be evicted.
    AlwaysAllow,
}

/// The spec and status of a PodDisruptionBudget.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BudgetRow {
    pub key: BudgetKey,
    /// `metadata.uid`.
    pub uid: String,
    pub demand: BudgetConstraint,
    pub selector: Shared<Selector>,
    /// `unhealthyPodEvictionPolicy`.
    pub unhealthy: UnhealthyPolicy,
    /// `status.disruptionsAllowed`.
    pub allowed: i32,
    /// `status.currentHealthy`.
    pub healthy: i32,
    /// `status.desiredHealthy`.
    pub desired: i32,
    /// `status.expectedPods`.
    pub expected: i32,
    /// `metadata.generation`.
    pub generation: i64,
    /// `status.observedGeneration`. If it is below `generation`, the status describes an older spec.
    pub observed: i64,
    /// Pods whose eviction was accepted but that still exist (`status.disruptedPods`).
    pub disrupted: Vec<String>,
    /// The message of the `DisruptionAllowed=False` condition with reason `SyncFailed`, if set.
    pub sync_failed: Option<String>,
}

impl_row!(BudgetRow, key, BudgetKey);

impl BudgetRow {
    /// Returns `true` if the status is valid and allows at least one disruption.
    pub fn allows_disruption(&self) -> bool {
        self.allowed > 0 && self.has_valid_status()
    }

    /// Returns `true` if the controller has observed the current spec.
    pub fn is_current(&self) -> bool {
        self.observed >= self.generation
    }

    /// Returns `true` if the status was computed successfully for the current spec.
    pub fn has_valid_status(&self) -> bool {
        self.is_current() && self.sync_failed.is_none()
    }

    /// Returns `true` if `pod` counts toward `status.currentHealthy`.
    pub fn counts_as_healthy(&self, pod: &PodRow) -> bool {
        let is_disrupted = || self.disrupted.iter().any(|name| pod.key.name == *name);
        self.covers(pod) && pod.has_ready_condition && pod.deleting.is_none() && !is_disrupted()
    }

    /// Returns the reason why this PDB will never allow an eviction.
    ///
    /// Returns `None` if it may allow one, or if that cannot be determined yet because the status is stale or
    /// an accepted eviction is in progress.
    ///
    /// Follows the disruption controller (`disruption.go`), which allows nothing while `desiredHealthy` is at
    /// least `expectedPods`, while `expectedPods` is 0, or after `SyncFailed`.
    pub fn permanent_block_reason(&self) -> Option<String> {
        if let Some(error) = &self.sync_failed {
            return Some(format!("status cannot be computed: {error}"));
        }

        Some(match self.demand {
            BudgetConstraint::Nothing => "sets neither minAvailable nor maxUnavailable".to_owned(),
            BudgetConstraint::MaxUnavailable(Amount::Pods(..=0) | Amount::Percent(..=0)) => {
                format!("{} allows no disruptions", self.demand)
            }
            BudgetConstraint::MinAvailable(Amount::Percent(100..)) => {
                "minAvailable 100% requires all pods".to_owned()
            }
            _ if !self.is_current() || self.allowed > 0 || !self.disrupted.is_empty() => return None,
            _ if self.expected > 0 && self.desired >= self.expected => {
                format!("requires {} of {} pods", self.desired, self.expected)
            }
            _ if self.expected == 0 && self.healthy > 0 => {
                "its pods have no controller with a replica count".to_owned()
            }
            _ => return None,
        })
    }

    /// Returns `true` if `pod` is in the PDB's namespace and matches its selector.
    pub fn covers(&self, pod: &PodRow) -> bool {
        self.key.namespace == pod.key.namespace && self.selector.matches(&pod.labels)
    }
}

/// Builds a test PDB that covers pods labeled `app=web` in the `shop` namespace.
#[doc(hidden)]
pub fn sample(demand: BudgetConstraint, healthy: i32, desired: i32, expected: i32) -> BudgetRow {
    sample_of("shop", "web", demand, [healthy, desired, expected])
}

/// Builds a test PDB that covers pods labeled `app=NAME`. `pods` holds the healthy, desired and expected
/// counts.
#[doc(hidden)]
pub fn sample_of(namespace: &str, name: &str, demand: BudgetConstraint, pods: [i32; 3]) -> BudgetRow {
    let [healthy, desired, expected] = pods;
    let labels = [("app", name)].into();
    BudgetRow {
        key: BudgetKey { namespace: namespace.into(), name: name.into() },
        uid: format!("uid-{name}"),
        demand,
        selector: Selector { labels, ..Selector::default() }.into(),
        unhealthy: UnhealthyPolicy::default(),
        allowed: (healthy - desired).max(0) * i32::from(expected > 0),
        healthy,
        desired,
        expected,
        generation: 1,
        observed: 1,
        disrupted: Vec::new(),
        sync_failed: None,
    }
}

#[cfg(test)]
mod tests {
    use super::sample as budget;
    use super::*;

    #[test]
    fn percentages_round_up() {
        assert_eq!(Amount::Percent(30).resolve(7), 3);
        assert_eq!(Amount::Percent(50).resolve(3), 2);
        assert_eq!(Amount::Percent(80).resolve(3), 3);
        assert_eq!(Amount::Percent(100).resolve(4), 4);
        assert_eq!(Amount::Percent(0).resolve(4), 0);
    }

    #[test]
    fn detects_budgets_that_never_allow_eviction() {
        use Amount::{Percent, Pods};
        use BudgetConstraint::{MaxUnavailable, MinAvailable, Nothing};

        let is_blocked = |demand, healthy, desired, expected| {
            budget(demand, healthy, desired, expected).permanent_block_reason().is_some()
        };
        assert!(is_blocked(MaxUnavailable(Pods(0)), 3, 3, 3));
        assert!(is_blocked(MaxUnavailable(Percent(0)), 3, 3, 3));
        assert!(!is_blocked(MaxUnavailable(Pods(1)), 3, 2, 3));
        assert!(!is_blocked(MaxUnavailable(Percent(10)), 3, 2, 3), "a share of the unavailable rounds up");
        assert!(is_blocked(MinAvailable(Percent(100)), 5, 5, 5));
        assert!(is_blocked(MinAvailable(Percent(80)), 3, 3, 3), "80% of 3 rounds up to 3");
        assert!(is_blocked(MinAvailable(Pods(1)), 1, 1, 1));
        assert!(is_blocked(MinAvailable(Pods(3)), 2, 3, 3), "even when the third is healthy again");
        assert!(!is_blocked(MinAvailable(Pods(2)), 2, 2, 3), "the third may come back");
        assert!(is_blocked(Nothing, 3, 0, 0));
        assert!(is_blocked(MaxUnavailable(Pods(1)), 2, 0, 0), "bare pods are not counted");
        assert!(!is_blocked(MinAvailable(Pods(1)), 0, 1, 0), "no pods at all: nothing is blocked");
    }

    #[test]
    fn stale_status_is_not_a_permanent_block() {
        let mut row = budget(BudgetConstraint::MinAvailable(Amount::Pods(1)), 1, 1, 1);
        row.generation = 2;
        assert_eq!(row.permanent_block_reason(), None);
        let mut row = budget(BudgetConstraint::MinAvailable(Amount::Pods(1)), 1, 1, 1);
        row.disrupted.push("web-1".into());
        assert_eq!(row.permanent_block_reason(), None);
        row.sync_failed = Some("no scale".into());
        assert_eq!(row.permanent_block_reason().as_deref(), Some("status cannot be computed: no scale"));
    }
}
