//! Tests for reading the status of a custom resource.

use super::OwnerHealth::{Gone, Healthy, Unhealthy, Unknown};
use super::{OwnerContent, OwnerReport};
use crate::cluster::temporary_change::ObjectKey;
use serde_json::{Value, json};

impl OwnerReport {
    /// Reads a resource of generation 2 without printer columns.
    pub(crate) fn sample(status: &Value) -> Self {
        Self::read(key(), &Value::Null, &json!({"metadata": {"generation": 2}, "status": status}))
    }
}

fn key() -> ObjectKey {
    ObjectKey {
        api_version: "example.org/v1".into(),
        kind: "Ring".into(),
        namespace: "data".into(),
        name: "db".into(),
        uid: "1".into(),
    }
}

fn with_ready(kind: &str, status: &str) -> Value {
    json!({"conditions": [{"type": "Ready", "status": "True"}, {"type": kind, "status": status}]})
}

#[test]
fn health_requires_a_whole_healthy_value() {
    for (value, health) in [
        ("green", Healthy),
        ("HEALTH_OK", Healthy),
        ("Cluster in healthy state", Healthy),
        ("ONLINE", Healthy),
        ("ONLINE_PARTIAL", Unknown),
        ("ONLINE_UNCERTAIN", Unknown),
        ("Running (1/3)", Unknown),
        ("no ready members", Unknown),
        ("Switchover in progress", Unknown),
        ("Completed", Unknown),
        ("NoWarnings", Unknown),
        ("NotDegraded", Unknown),
        ("Healthy (0 errors)", Unknown),
        ("FailoverCompleted", Unknown),
        ("FailoverReady", Unknown),
        ("FailoverDisabled", Unknown),
        ("Healthy (errors: 0)", Unknown),
        ("Running without errors", Unknown),
        ("Running (errors: 2)", Unhealthy),
        ("No errors or warnings", Unknown),
        ("ScalingDown", Unknown),
        ("Down", Unhealthy),
        ("db-0 failed", Unhealthy),
        ("yellow", Unhealthy),
        ("HEALTH_WARN", Unhealthy),
        ("Not ready", Unhealthy),
        ("SyncFailed", Unhealthy),
    ] {
        assert_eq!(OwnerReport::sample(&json!({"status": value})).status.health, health, "{value}");
    }
}

#[test]
fn health_requires_a_current_statement_about_the_system() {
    let ready =
        |generation: i64| json!({"type": "Ready", "status": "True", "observedGeneration": generation});
    for (status, health) in [
        (json!({"conditions": [ready(2)]}), Healthy),
        (json!({"conditions": [ready(1)]}), Unknown),
        (json!({"ready": "No"}), Unhealthy),
        (json!({"ready": "NotReady"}), Unhealthy),
        (json!({"ready": "Error"}), Unhealthy),
        (json!({"ready": "Pending"}), Unknown),
        (with_ready("Unavailable", "True"), Unhealthy),
        (with_ready("Unhealthy", "True"), Unhealthy),
        (json!({"ready": "Yes", "degraded": "Yes"}), Unhealthy),
        (json!({"health": "green", "observedGeneration": "1"}), Unknown),
        (json!({"health": "red", "observedGeneration": 1}), Unhealthy),
        (json!({"status": "Completed", "conditions": [{"type": "Ready", "status": "False"}]}), Unhealthy),
        (json!({"conditions": [{"type": "Degraded", "status": "False"}]}), Unknown),
        (json!({"ready": 3, "primary": "ready", "quorumStatus": "ok"}), Unknown),
    ] {
        assert_eq!(OwnerReport::sample(&status).status.health, health, "{status}");
    }
}

#[test]
fn longer_name_can_only_add_a_doubt() {
    for (status, health) in [
        (json!({"health": "green", "quorumStatus": "quorum-critical: db-1"}), Unhealthy),
        (json!({"health": "green", "quorumStatus": "unavailable"}), Unhealthy),
        (json!({"health": "green", "tlsStatus": "NotConfigured", "lastBackupStatus": "Failed"}), Healthy),
        (with_ready("QuorumHealthy", "False"), Unknown),
        (with_ready("StorageDegraded", "True"), Unknown),
        (with_ready("BackupReady", "False"), Healthy),
        (with_ready("UpdateAvailable", "False"), Healthy),
        (with_ready("NoReplicasAvailable", "False"), Healthy),
    ] {
        assert_eq!(OwnerReport::sample(&status).status.health, health, "{status}");
    }
}

#[test]
fn field_beside_a_column_can_only_add_a_fault() {
    let table = json!({"columnDefinitions": [{"name": "Health"}], "rows": [{"cells": ["HEALTH_OK"]}]});
    for (state, health) in [("Created", Healthy), ("Error", Unhealthy)] {
        let report = OwnerReport::read(key(), &table, &json!({"status": {"state": state}}));
        assert_eq!(report.status.health, health, "{state}");
    }
}

#[test]
fn key_names_a_fault_only_as_a_whole() {
    for (key, is_fault) in [("notReady", true), ("unready", true), ("scaleDown", false), ("noErrors", false)]
    {
        assert_eq!(super::vocabulary::names_fault(key), is_fault, "{key}");
    }
}

#[test]
fn alert_counter_is_a_fault_unless_it_is_zero() {
    for (count, is_fault) in [(json!(0), false), (json!("0"), false), (json!(3), true)] {
        let report = OwnerReport::sample(&json!({"alerts": {"OSD_DOWN": count}}));
        assert_eq!(!report.is_blank(), is_fault, "{count}");
    }
}

#[test]
fn only_deletion_is_gone() {
    let object = json!({"metadata": {"deletionTimestamp": "2026-01-01T00:00:00Z"}});
    assert_eq!(OwnerReport::read(key(), &Value::Null, &object).status.health, Gone);
}

#[test]
fn running_alone_does_not_verify_data() {
    let has_caveat = |status: Value| OwnerReport::sample(&status).status.text.contains("does not verify");
    assert!(has_caveat(json!({"phase": "Running"})));
    assert!(!has_caveat(json!({"phase": "Running", "health": "green"})));
}

#[test]
fn resource_without_statements_yields_to_one_that_has_some() {
    let reports = [json!({"replicas": 3}), json!({"health": "green"})].map(|it| OwnerReport::sample(&it));
    assert!(OwnerReport::deciding(reports.into()).is_some_and(|status| status.is_healthy()));
}

#[test]
fn statements_keep_no_secret() {
    let report = OwnerReport::sample(&json!({"state": "failed: postgres://app:example-value@db/shop"}));
    assert!(matches!(report.content, OwnerContent::Stated(_)));
    assert!(!format!("{report:?}").contains("example-value"));
}
