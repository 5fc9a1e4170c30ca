//! Converts Jobs to rows.

use crate::{Meta, Wire, WireCondition, nullable, sanitize_owned};
use pitstop_domain::cluster::workload::job::{CronRun, FailureAction, FailureMatch, FailureRule, JobRow};
use serde::Deserialize;
use serde::de::IgnoredAny;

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
    #[serde(deserialize_with = "nullable")]
    template: Template,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Template {
    #[serde(deserialize_with = "nullable")]
    spec: TemplateSpec,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct TemplateSpec {
    #[serde(deserialize_with = "nullable")]
    init_containers: Vec<InitContainer>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct InitContainer {
    name: String,
    restart_policy: Option<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct FailurePolicy {
    #[serde(deserialize_with = "nullable")]
    rules: Vec<RuleWire>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct RuleWire {
    action: FailureAction,
    on_exit_codes: Option<ExitCodes>,
    #[serde(deserialize_with = "nullable")]
    on_pod_conditions: Vec<WireCondition>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct ExitCodes {
    container_name: Option<String>,
    operator: String,
    #[serde(deserialize_with = "nullable")]
    values: Vec<i32>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct JobWireStatus {
    #[serde(deserialize_with = "nullable")]
    failed: u32,
    #[serde(deserialize_with = "nullable")]
    uncounted_terminated_pods: UncountedPods,
    #[serde(deserialize_with = "nullable")]
    conditions: Vec<WireCondition>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct UncountedPods {
    #[serde(deserialize_with = "nullable")]
    failed: Vec<IgnoredAny>,
}

impl RuleWire {
    /// Returns `None` if the rule cannot match a running pod that is stopped.
    fn into_rule(self, template: &TemplateSpec) -> Option<FailureRule> {
        let has = |kind: &str, status: &str| {
            let mut conditions = self.on_pod_conditions.iter();
            conditions.any(|one| {
                one.kind == kind && (one.status == status || one.status.is_empty() && status == "True")
            })
        };

        // Init containers other than sidecars have already exited with 0, which matches no rule.
        let has_exited = |name: &str| {
            template.init_containers.iter().any(|one| one.name == name && one.restart_policy.is_none())
        };
        let on = match self.on_exit_codes {
            Some(codes) if codes.container_name.as_deref().is_some_and(has_exited) => return None,
            Some(codes) if codes.operator == "In" => FailureMatch::ExitCodeIn(codes.values),
            Some(codes) => FailureMatch::ExitCodeNotIn(codes.values),
            None if has("Ready", "False") || has("ContainersReady", "False") => FailureMatch::Any,
            None if has("DisruptionTarget", "True") => FailureMatch::Disruption,
            None => return None,
        };
        Some(FailureRule { action: self.action, on })
    }
}

impl Wire for JobWire {
    type Row = JobRow;

    fn resource_version(&self) -> &str {
        &self.metadata.resource_version
    }

    fn into_row(self) -> Option<JobRow> {
        let per_index = self.spec.backoff_limit_per_index;
        let uncounted = u32::try_from(self.status.uncounted_terminated_pods.failed.len()).unwrap_or(u32::MAX);
        let rules = self.spec.pod_failure_policy.rules;
        let template = self.spec.template.spec;
        let is_failure = |it: &&WireCondition| {
            matches!(it.kind.as_str(), "Failed" | "FailureTarget") && it.status == "True"
        };
        let failure = self.status.conditions.iter().find(is_failure);
        let cron_job = self.metadata.owner_references.into_iter().find(|owner| owner.kind == "CronJob");
        let cron_run = cron_job.zip(self.metadata.creation_timestamp);
        Some(JobRow {
            cron_run: cron_run
                .map(|(owner, created)| CronRun { cron_job: sanitize_owned(owner.uid), created }),
            failure: failure.map(|it| sanitize_owned(it.reason.to_string())),
            uid: sanitize_owned(self.metadata.uid),
            // These match the API server's defaults.
            limit: self.spec.backoff_limit.unwrap_or(if per_index.is_some() { u32::MAX } else { 6 }),
            limit_per_index: per_index,
            failed: self.status.failed.saturating_add(uncounted),
            rules: rules.into_iter().filter_map(|rule| rule.into_rule(&template)).collect(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    #[test]
    fn reads_the_cron_job_of_a_run() {
        let owners = json!([{"kind": "CronJob", "uid": "nightly"}]);
        let object =
            json!({"metadata": {"creationTimestamp": "2026-01-01T00:00:00Z", "ownerReferences": owners}});
        let row = serde_json::from_value::<JobWire>(object).unwrap().into_row().unwrap();
        assert_eq!(row.cron_run.unwrap().cron_job, "nightly");
    }

    #[test]
    fn keeps_rules_that_can_match_a_stopped_pod_in_order() {
        let row = |spec: Value, status: Value| {
            let object = json!({"metadata": {"uid": "u"}, "spec": spec, "status": status});
            serde_json::from_value::<JobWire>(object).unwrap().into_row()
        };
        let plain =
            row(json!({}), json!({"failed": 2, "uncountedTerminatedPods": {"failed": ["a"]}})).unwrap();
        assert_eq!((plain.limit, plain.failed, plain.rules.len()), (6, 3, 0));

        let rules = json!([
            {"action": "FailJob", "onPodConditions": [{"type": "Other"}]},
            {"action": "FailJob", "onExitCodes": {"containerName": "setup", "operator": "NotIn", "values": [1]}},
            {"action": "FailJob", "onExitCodes": {"containerName": null, "operator": "NotIn", "values": [42]}},
            {"action": "Ignore", "onPodConditions": [{"type": "DisruptionTarget"}]},
        ]);

        let template = json!({"spec": {"initContainers": [{"name": "setup"}]}});
        let job =
            row(json!({"podFailurePolicy": {"rules": rules}, "template": template}), Value::Null).unwrap();
        let expected = [
            FailureRule { action: FailureAction::FailJob, on: FailureMatch::ExitCodeNotIn(vec![42]) },
            FailureRule { action: FailureAction::Ignore, on: FailureMatch::Disruption },
        ];
        assert_eq!(job.rules, expected);
    }
}
