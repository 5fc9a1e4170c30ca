//! Converts PodDisruptionBudgets to rows.

use crate::selector::{SelectorWire, parse_selector};
use crate::{Meta, Wire, WireCondition, nullable, sanitize_all, sanitize_owned};
use pitstop_domain::base::ids::BudgetKey;
use pitstop_domain::cluster::budget::{Amount, BudgetConstraint, BudgetRow, UnhealthyPolicy};
use serde::Deserialize;
use std::collections::BTreeMap;

/// The fields of a PodDisruptionBudget that pitstop uses.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct BudgetWire {
    metadata: Meta,
    #[serde(deserialize_with = "nullable")]
    spec: BudgetWireSpec,
    #[serde(deserialize_with = "nullable")]
    status: BudgetStatus,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct BudgetWireSpec {
    min_available: Option<AmountWire>,
    max_unavailable: Option<AmountWire>,
    selector: Option<SelectorWire>,
    unhealthy_pod_eviction_policy: Option<String>,
}

#[derive(Debug, Deserialize)]
#[serde(untagged)]
enum AmountWire {
    Count(i32),
    Text(String),
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct BudgetStatus {
    disruptions_allowed: i32,
    current_healthy: i32,
    desired_healthy: i32,
    expected_pods: i32,
    observed_generation: i64,
    #[serde(deserialize_with = "nullable")]
    disrupted_pods: BTreeMap<String, String>,
    #[serde(deserialize_with = "nullable")]
    conditions: Vec<WireCondition>,
}

impl Wire for BudgetWire {
    type Row = BudgetRow;

    fn resource_version(&self) -> &str {
        &self.metadata.resource_version
    }

    fn into_row(self) -> Option<BudgetRow> {
        let Self { metadata, spec, status } = self;
        let failed = status.conditions.into_iter().find(|condition| {
            condition.kind == "DisruptionAllowed"
                && condition.status == "False"
                && condition.reason == "SyncFailed"
        });

        Some(BudgetRow {
            demand: parse_requirement(spec.min_available, spec.max_unavailable),
            selector: parse_selector(spec.selector).into(),
            unhealthy: match spec.unhealthy_pod_eviction_policy.as_deref() {
                Some("AlwaysAllow") => UnhealthyPolicy::AlwaysAllow,
                _ => UnhealthyPolicy::IfHealthyBudget,
            },
            allowed: status.disruptions_allowed,
            healthy: status.current_healthy,
            desired: status.desired_healthy,
            expected: status.expected_pods,
            generation: metadata.generation,
            observed: status.observed_generation,
            disrupted: sanitize_all(status.disrupted_pods.into_keys()),
            sync_failed: failed.map(|condition| sanitize_owned(condition.message)),
            uid: sanitize_owned(metadata.uid),
            key: BudgetKey {
                namespace: sanitize_owned(metadata.namespace),
                name: sanitize_owned(metadata.name),
            },
        })
    }
}

fn parse_requirement(min: Option<AmountWire>, max: Option<AmountWire>) -> BudgetConstraint {
    match (min.and_then(parse_amount), max.and_then(parse_amount)) {
        (_, Some(amount)) => BudgetConstraint::MaxUnavailable(amount),
        (Some(amount), None) => BudgetConstraint::MinAvailable(amount),
        (None, None) => BudgetConstraint::Nothing,
    }
}

fn parse_amount(wire: AmountWire) -> Option<Amount> {
    match wire {
        AmountWire::Count(count) => Some(Amount::Pods(count)),
        AmountWire::Text(text) => {
            text.strip_suffix('%').and_then(|percent| percent.parse().ok()).map(Amount::Percent)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn parse_row(budget: Value) -> BudgetRow {
        serde_json::from_value::<BudgetWire>(budget).unwrap().into_row().unwrap()
    }

    #[test]
    fn parses_pdb_from_api_json() {
        let budget = parse_row(json!({
            "metadata": {"name": "web", "namespace": "shop", "uid": "u", "generation": 3},
            "spec": {"minAvailable": "50%", "unhealthyPodEvictionPolicy": "AlwaysAllow",
                     "selector": {"matchExpressions": [{"key": "app", "operator": "In", "values": ["web"]}]}},
            "status": {"disruptionsAllowed": 1, "currentHealthy": 3, "desiredHealthy": 2, "expectedPods": 4,
                       "observedGeneration": 2, "disruptedPods": {"web-1": "2026-01-02T03:04:05Z"},
                       "conditions": [{"type": "DisruptionAllowed", "status": "False", "reason": "SyncFailed",
                                       "message": "found no controllers"}]},
        }));

        assert_eq!(budget.demand, BudgetConstraint::MinAvailable(Amount::Percent(50)));
        assert_eq!((budget.allowed, budget.healthy, budget.desired, budget.expected), (1, 3, 2, 4));
        assert_eq!(budget.unhealthy, UnhealthyPolicy::AlwaysAllow);
        assert!(!budget.is_current());
        assert_eq!(budget.disrupted, ["web-1"]);
        assert_eq!(budget.sync_failed.as_deref(), Some("found no controllers"));
        assert!(budget.selector.matches(&[("app", "web")].into()));
    }

    #[test]
    fn absent_and_empty_selectors_differ() {
        let labels = [("app", "web")].into();
        let matches = |spec| parse_row(json!({"metadata": {}, "spec": spec})).selector.matches(&labels);
        assert!(!matches(json!({"maxUnavailable": 1})));
        assert!(matches(json!({"maxUnavailable": 1, "selector": {}})));
        assert_eq!(parse_row(json!({"spec": {}})).demand, BudgetConstraint::Nothing);
    }
}
