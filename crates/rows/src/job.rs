//! Converts Jobs to rows.

use super::{Meta, Wire, WireCondition, nullable, sanitize_owned};
use crate::domain::job::{JobRow, OnEviction};
use serde::Deserialize;

/// The fields of a Job that pitstop uses.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct JobWire {
    metadata: Meta,
    #[serde(deserialize_with = "nullable")]
    spec: JobWireSpec,
    #[serde(deserialize_with = "nullable")]
    status: JobWireStatus,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct JobWireSpec {
    backoff_limit: Option<u32>,
    backoff_limit_per_index: Option<u32>,
    #[serde(deserialize_with = "nullable")]
    pod_failure_policy: FailurePolicy,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct FailurePolicy {
    #[serde(deserialize_with = "nullable")]
    rules: Vec<FailureRule>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct FailureRule {
    action: String,
    #[serde(deserialize_with = "nullable")]
    on_pod_conditions: Vec<WireCondition>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct JobWireStatus {
    #[serde(deserialize_with = "nullable")]
    failed: u32,
}

impl FailurePolicy {
    /// Returns the action of the first rule that matches evicted pods.
    fn on_eviction(&self) -> OnEviction {
        let is_disruption = |condition: &WireCondition| {
            condition.kind == "DisruptionTarget" && matches!(condition.status.as_str(), "" | "True")
        };
        let rule = self.rules.iter().find(|rule| rule.on_pod_conditions.iter().any(is_disruption));
        match rule.map_or("", |rule| rule.action.as_str()) {
            "Ignore" => OnEviction::Ignored,
            "FailJob" | "FailIndex" => OnEviction::Fails,
            _ => OnEviction::Counts,
        }
    }
}

impl Wire for JobWire {
    type Row = JobRow;

    fn resource_version(&self) -> &str {
        &self.metadata.resource_version
    }

    fn into_row(self) -> Option<JobRow> {
        let per_index = self.spec.backoff_limit_per_index;
        Some(JobRow {
            uid: sanitize_owned(self.metadata.uid),
            // These match the API server's defaults.
            limit: self.spec.backoff_limit.unwrap_or(if per_index.is_some() { u32::MAX } else { 6 }),
            limit_per_index: per_index,
            failed: self.status.failed,
            on_eviction: self.spec.pod_failure_policy.on_eviction(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    #[test]
    fn first_disruption_rule_takes_precedence() {
        let row = |spec: Value, status: Value| {
            let object = json!({"metadata": {"uid": "u"}, "spec": spec, "status": status});
            serde_json::from_value::<JobWire>(object).unwrap().into_row()
        };
        let plain = row(json!({}), json!({"failed": 2})).unwrap();
        assert_eq!((plain.limit, plain.failed, plain.on_eviction), (6, 2, OnEviction::Counts));
        let rule = |action: &str, condition: &str| json!({"action": action, "onPodConditions": [{"type": condition}]});
        let policy = |rules: Value| {
            row(json!({"podFailurePolicy": {"rules": rules}}), Value::Null).unwrap().on_eviction
        };
        assert_eq!(
            policy(json!([rule("FailJob", "Other"), rule("Ignore", "DisruptionTarget")])),
            OnEviction::Ignored
        );
        assert_eq!(
            policy(json!([rule("FailJob", "DisruptionTarget"), rule("Ignore", "DisruptionTarget")])),
            OnEviction::Fails
        );
    }
}
