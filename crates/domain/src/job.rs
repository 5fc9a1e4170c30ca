//! Predicts whether a Job survives the termination of its pods.
//!
//! Follows the Job controller (`job_controller.go`, `pod_failure_policy.go`): a pod that is stopped before it completes
//! counts as failed, regardless of who stopped it and of `podReplacementPolicy`. Only a `podFailurePolicy` can change
//! that.

use crate::Text;
use serde::{Deserialize, Serialize};

/// The action that the first `podFailurePolicy` rule for `DisruptionTarget` takes on an evicted pod.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OnEviction {
    /// The pod counts toward the backoff limit.
    #[default]
    Counts,
    /// The pod is recreated without counting as a failure.
    Ignored,
    /// The whole Job fails.
    Fails,
}

/// The fields of a Job that determine whether it tolerates pod failures.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct JobRow {
    /// `metadata.uid`, which the owner references of its pods point to.
    pub uid: Text,
    /// `spec.backoffLimit`, the number of pods that may fail.
    pub limit: u32,
    /// `spec.backoffLimitPerIndex`.
    pub limit_per_index: Option<u32>,
    /// `status.failed`.
    pub failed: u32,
    pub on_eviction: OnEviction,
}

impl_row!(JobRow, uid, Text);

impl JobRow {
    /// Returns why the Job would fail permanently if `stopped` pods were stopped now, or `None` if it would recreate
    /// them.
    ///
    /// The failure policy does not treat a plain deletion as a disruption.
    pub fn failure_reason(&self, stopped: u32, by_eviction: bool) -> Option<String> {
        match self.on_eviction {
            OnEviction::Ignored if by_eviction => None,
            OnEviction::Fails if by_eviction => {
                Some("its podFailurePolicy fails the Job on eviction".to_owned())
            }
            _ if self.limit_per_index == Some(0) => {
                Some("a terminated pod counts as failed, and backoffLimitPerIndex is 0".to_owned())
            }
            _ if self.failed.saturating_add(stopped) <= self.limit => None,
            _ if self.failed == 0 => {
                Some(format!("a terminated pod counts as failed, and backoffLimit is {}", self.limit))
            }
            _ => Some(format!(
                "a terminated pod counts as failed, {} already failed, and backoffLimit is {}",
                self.failed, self.limit
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stopped_pod_counts_unless_policy_ignores_evictions() {
        let job = |limit, failed| JobRow { limit, failed, ..JobRow::default() };
        assert!(
            job(0, 0).failure_reason(1, true).is_some_and(|reason| reason.ends_with("and backoffLimit is 0"))
        );
        assert_eq!(job(1, 0).failure_reason(1, true), None);
        assert!(job(1, 0).failure_reason(2, true).is_some(), "two of its pods are on the node");
        assert!(job(6, 6).failure_reason(1, true).is_some_and(|reason| reason.contains("6 already failed")));
        let ignores = JobRow { on_eviction: OnEviction::Ignored, ..job(0, 0) };
        assert_eq!(ignores.failure_reason(1, true), None);
        assert!(ignores.failure_reason(1, false).is_some(), "a plain deletion is no disruption");
        assert!(JobRow { on_eviction: OnEviction::Fails, ..job(6, 0) }.failure_reason(1, true).is_some());
        assert!(JobRow { limit_per_index: Some(0), ..job(u32::MAX, 0) }.failure_reason(1, true).is_some());
    }
}
