//! Predicts whether a Job survives the termination of its pods.
//!
//! Follows the Job controller (`job_controller.go`, `pod_failure_policy.go`): a pod that is stopped before it
//! completes counts as failed, regardless of who stopped it and of `podReplacementPolicy`. Only a
//! `podFailurePolicy` can change that.

use crate::base::ids::Text;
use crate::base::time::Stamp;
use serde::{Deserialize, Deserializer, Serialize};

/// The exit codes of a container that is stopped: 143 after SIGTERM, or 137 if it is killed after its grace
/// period.
const STOP_CODES: [i32; 2] = [143, 137];

/// The action of a `podFailurePolicy` rule.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum FailureAction {
    /// The pod is recreated without counting as a failure.
    Ignore,
    FailJob,
    FailIndex,
    /// The pod counts toward the backoff limit.
    #[default]
    #[serde(other)]
    Count,
}

/// The stopped pods that a `podFailurePolicy` rule matches.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FailureMatch {
    /// Every stopped pod, such as with the condition `Ready=False`.
    Any,
    /// Evicted pods, which have the condition `DisruptionTarget`. Deleted pods do not.
    Disruption,
    ExitCodeIn(Vec<i32>),
    ExitCodeNotIn(Vec<i32>),
}

/// A `podFailurePolicy` rule that can match a stopped pod.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailureRule {
    pub action: FailureAction,
    pub on: FailureMatch,
}

/// The pods of a Job that a drain stops.
#[derive(Debug, Clone, Copy)]
pub struct JobDisruption {
    /// The number of pods stopped so far, including this one.
    pub stopped: u32,
    /// The number of failures of this pod's index, including this one.
    pub index_failures: u32,
    pub by_eviction: bool,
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
    /// `status.failed`, plus the failed pods that the controller has yet to add to it.
    pub failed: u32,
    /// The reason why the Job has failed permanently, such as `BackoffLimitExceeded`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failure: Option<Text>,
    /// The rules of `spec.podFailurePolicy`, in order.
    #[serde(skip_serializing_if = "Vec::is_empty", alias = "on_eviction", deserialize_with = "stored_rules")]
    pub rules: Vec<FailureRule>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cron_run: Option<CronRun>,
}

/// The place of a Job among the runs of its CronJob.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CronRun {
    /// The UID of the CronJob.
    pub cron_job: Text,
    pub created: Stamp,
}

impl CronRun {
    pub fn follows(&self, earlier: &Self) -> bool {
        self.cron_job == earlier.cron_job && self.created > earlier.created
    }
}

/// Reads a Job's rules. Recordings up to 0.3.0 hold only the action for an evicted pod.
fn stored_rules<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<FailureRule>, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged)]
    enum Stored {
        Rules(Vec<FailureRule>),
        OnEviction(String),
    }
    let action = match Stored::deserialize(deserializer)? {
        Stored::Rules(rules) => return Ok(rules),
        Stored::OnEviction(action) if action == "ignored" => FailureAction::Ignore,
        Stored::OnEviction(action) if action == "fails" => FailureAction::FailJob,
        Stored::OnEviction(_) => return Ok(Vec::new()),
    };
    Ok(vec![FailureRule { action, on: FailureMatch::Disruption }])
}

impl_row!(JobRow, uid, Text);

impl JobRow {
    /// Describes how the Job fails, such as `will fail permanently: …`, or returns `None` if it recreates the
    /// pod.
    pub fn predict_failure(&self, disruption: JobDisruption) -> Option<String> {
        let results = STOP_CODES.map(|code| (code, self.failure_reason(disruption, code)));
        let (code, reason) = results.iter().find_map(|(code, reason)| Some((*code, reason.as_ref()?)))?;
        // The program chooses its exit code, so a rule on exit codes may not match.
        let rule = self.first_rule(disruption, code).map(|rule| &rule.on);
        let depends_on_code = results.iter().any(|(_, reason)| reason.is_none())
            || matches!(rule, Some(FailureMatch::ExitCodeIn(_) | FailureMatch::ExitCodeNotIn(_)));
        Some(if depends_on_code {
            format!("may fail permanently: if the pod exits with code {code}, {reason}")
        } else {
            format!("will fail permanently: {reason}")
        })
    }

    fn first_rule(&self, disruption: JobDisruption, code: i32) -> Option<&FailureRule> {
        self.rules.iter().find(|rule| match &rule.on {
            FailureMatch::Any => true,
            FailureMatch::Disruption => disruption.by_eviction,
            FailureMatch::ExitCodeIn(codes) => codes.contains(&code),
            FailureMatch::ExitCodeNotIn(codes) => !codes.contains(&code),
        })
    }

    fn failure_reason(&self, disruption: JobDisruption, code: i32) -> Option<String> {
        let exceeded = |earlier: u32, field: &str, limit: u32| {
            let earlier = if earlier == 0 { String::new() } else { format!(" {earlier} already failed,") };
            Some(format!("a terminated pod counts as failed,{earlier} and {field} is {limit}"))
        };

        // A Job with a failed index fails once its other indexes have ended, even within `maxFailedIndexes`.
        let index_limit = self.limit_per_index.filter(|limit| disruption.index_failures > *limit);
        match (self.first_rule(disruption, code).map(|rule| rule.action).unwrap_or_default(), index_limit) {
            (FailureAction::Ignore, _) => None,
            (FailureAction::FailJob, _) => Some("its podFailurePolicy fails the Job".to_owned()),
            (FailureAction::FailIndex, _) => Some("its podFailurePolicy fails the pod's index".to_owned()),
            (FailureAction::Count, Some(limit)) => {
                exceeded(disruption.index_failures - 1, "backoffLimitPerIndex", limit)
            }
            (FailureAction::Count, None) if self.failed.saturating_add(disruption.stopped) <= self.limit => {
                None
            }
            (FailureAction::Count, None) => exceeded(self.failed, "backoffLimit", self.limit),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::FailureAction::{Count, FailIndex, FailJob, Ignore};
    use super::FailureMatch::{Disruption, ExitCodeIn, ExitCodeNotIn};
    use super::*;

    #[test]
    fn reads_the_eviction_action_of_an_older_recording() {
        let job: JobRow = serde_json::from_str(r#"{"on_eviction":"fails"}"#).unwrap();
        assert_eq!(job.rules, [FailureRule { action: FailJob, on: Disruption }]);
    }

    const EVICTION: JobDisruption = JobDisruption { stopped: 1, index_failures: 1, by_eviction: true };

    fn job(limit: u32, rules: &[(FailureAction, FailureMatch)]) -> JobRow {
        let rules = rules.iter().cloned().map(|(action, on)| FailureRule { action, on }).collect();
        JobRow { limit, rules, ..JobRow::default() }
    }

    fn predict(job: &JobRow, disruption: JobDisruption) -> String {
        job.predict_failure(disruption).unwrap_or_default()
    }

    #[test]
    fn stopped_pod_counts_unless_policy_ignores_evictions() {
        assert!(predict(&job(0, &[]), EVICTION).ends_with("counts as failed, and backoffLimit is 0"));
        assert_eq!(predict(&job(1, &[]), EVICTION), "");
        assert_ne!(predict(&job(1, &[]), JobDisruption { stopped: 2, ..EVICTION }), "");
        assert!(predict(&JobRow { failed: 6, ..job(6, &[]) }, EVICTION).contains("6 already failed"));
        let ignores = job(0, &[(Ignore, Disruption)]);
        assert_eq!(predict(&ignores, EVICTION), "");
        assert_ne!(predict(&ignores, JobDisruption { by_eviction: false, ..EVICTION }), "");
        assert!(predict(&job(6, &[(FailJob, Disruption)]), EVICTION).starts_with("will fail"));
    }

    #[test]
    fn first_matching_rule_of_any_kind_decides() {
        let strict = job(6, &[(FailJob, ExitCodeNotIn(vec![42])), (Ignore, Disruption)]);
        assert!(
            predict(&strict, EVICTION).starts_with("may fail permanently: if the pod exits with code 143")
        );
        assert_eq!(predict(&job(0, &[(FailJob, ExitCodeIn(vec![42])), (Ignore, Disruption)]), EVICTION), "");
        assert_eq!(predict(&job(0, &[(Ignore, ExitCodeIn(vec![137, 143]))]), EVICTION), "");
        assert!(predict(&job(0, &[(Ignore, ExitCodeIn(vec![143]))]), EVICTION).contains("code 137"));
        assert_ne!(predict(&job(0, &[(Count, ExitCodeNotIn(vec![1])), (Ignore, Disruption)]), EVICTION), "");
    }

    #[test]
    fn index_fails_at_its_own_limit() {
        let indexed = |rules| JobRow { limit_per_index: Some(1), ..job(u32::MAX, rules) };
        assert_eq!(predict(&indexed(&[]), EVICTION), "");
        let second = JobDisruption { index_failures: 2, ..EVICTION };
        assert!(predict(&indexed(&[]), second).ends_with("1 already failed, and backoffLimitPerIndex is 1"));
        assert_eq!(predict(&indexed(&[(Ignore, Disruption)]), second), "");
        assert!(predict(&indexed(&[(FailIndex, Disruption)]), EVICTION).contains("index"));
    }
}
