//! Contract tests for evictions without a PDB: the response, the effect on the pod and preconditions.

use super::fixture::{WAIT_TIMEOUT, with_fixture};
use pitstop::backend::kube::{Eviction, RefusalClass};
use pitstop::domain::base::ids::PodKey;
use pitstop::domain::run::kinds::Kind;
use serde_json::json;
use std::time::Duration;
use tokio::time::Instant;

#[test]
fn eviction_returns_201_and_marks_pod_for_deletion() {
    with_fixture(|fixture| async move {
        let key = fixture.create_pod("a", "Running", true).await;
        let response =
            fixture.evict("a", &json!({"gracePeriodSeconds": 7, "preconditions": {"uid": key.uid}})).await;
        response.assert_status(201);
        assert_eq!((&response.body["kind"], &response.body["status"]), (&json!("Status"), &json!("Success")));
        let pod = fixture.read_pod("a").await.expect_status(200).body;
        assert!(pod["metadata"]["deletionTimestamp"].is_string());
        assert_eq!(pod["metadata"]["deletionGracePeriodSeconds"], 7);
        let conditions = pod["status"]["conditions"].as_array().unwrap();
        let target = conditions.iter().find(|condition| condition["type"] == "DisruptionTarget").unwrap();
        assert_eq!((&target["status"], &target["reason"]), (&json!("True"), &json!("EvictionByEvictionAPI")));
    });
}

#[test]
fn dry_run_does_not_modify_pod() {
    with_fixture(|fixture| async move {
        fixture.create_pod("a", "Running", true).await;
        let before = fixture.read_pod("a").await.body;
        fixture.evict("a", &json!({"dryRun": ["All"]})).await.expect_status(201);
        let after = fixture.read_pod("a").await.body;
        assert_eq!(before["metadata"]["resourceVersion"], after["metadata"]["resourceVersion"]);
        assert!(after["metadata"]["deletionTimestamp"].is_null());
    });
}

#[test]
fn uid_mismatch_prevents_eviction() {
    with_fixture(|fixture| async move {
        let key = fixture.create_pod("a", "Running", true).await;
        let wrong_key = PodKey { uid: "00000000-0000-0000-0000-000000000000".into(), ..key };
        let response = fixture.evict("a", &json!({"preconditions": {"uid": wrong_key.uid}})).await;
        response.assert_failure(409, "Conflict");
        assert!(fixture.read_pod("a").await.body["metadata"]["deletionTimestamp"].is_null());
        let permit = fixture.permit(Kind::Drain);
        let error = fixture.cluster.evict(&wrong_key, &fixture.node_name(), None, &permit).await.unwrap_err();
        assert_eq!(error.refusal, Some(RefusalClass::Replaced), "{error}");
    });
}

#[test]
fn evicting_missing_pod_reports_gone() {
    with_fixture(|fixture| async move {
        let response = fixture.evict("nobody", &json!({})).await;
        response.assert_failure(404, "NotFound");
        let key =
            PodKey { namespace: fixture.namespace.clone().into(), name: "nobody".into(), uid: "u".into() };
        let result =
            fixture.cluster.evict(&key, &fixture.node_name(), None, &fixture.permit(Kind::Drain)).await;
        assert_eq!(result, Ok(Eviction::Gone));
    });
}

#[test]
fn rejects_eviction_with_mismatched_name() {
    with_fixture(|fixture| async move {
        fixture.create_pod("a", "Running", true).await;
        let body = json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "b"}});
        let response = fixture.post(&format!("{}/a/eviction", fixture.core_path("pods")), &body).await;
        response.assert_failure(400, "BadRequest");
    });
}

#[test]
fn delete_pod_honors_grace_period_and_reports_gone() {
    with_fixture(|fixture| async move {
        let key = fixture.create_pod("a", "Running", true).await;
        let node = fixture.node_name();
        let permit = fixture.permit(Kind::Drain);
        assert_eq!(fixture.cluster.delete_pod(&key, &node, Some(9), &permit).await, Ok(Eviction::Accepted));
        assert_eq!(fixture.read_pod("a").await.body["metadata"]["deletionGracePeriodSeconds"], 9);
        assert_eq!(fixture.cluster.delete_pod(&key, &node, Some(0), &permit).await, Ok(Eviction::Accepted));
        assert_eq!(fixture.cluster.delete_pod(&key, &node, None, &permit).await, Ok(Eviction::Gone));
    });
}

#[test]
fn forbids_eviction_in_terminating_namespace() {
    with_fixture(|fixture| async move {
        let key = fixture.create_pod("a", "Running", true).await;
        fixture.delete(&format!("/api/v1/namespaces/{}", fixture.namespace), &json!({})).await;

        // Admission sees the deletion after a short delay, so poll with harmless dry runs.
        let start = Instant::now();
        let rejection = loop {
            let response = fixture.evict("a", &json!({"dryRun": ["All"]})).await;
            if response.code == 403 || start.elapsed() > WAIT_TIMEOUT {
                break response;
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        };

        rejection.assert_failure(403, "Forbidden");
        assert!(
            rejection.causes().iter().any(|(kind, _)| kind == "NamespaceTerminating"),
            "{}",
            rejection.text
        );

        let permit = fixture.permit(Kind::Drain);
        let error = fixture.cluster.evict(&key, &fixture.node_name(), None, &permit).await.unwrap_err();
        assert_eq!(error.refusal, Some(RefusalClass::NamespaceTerminating), "{error}");
    });
}
