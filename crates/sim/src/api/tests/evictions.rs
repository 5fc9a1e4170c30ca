//! Tests for each rule of the `pods/eviction` subresource, numbered in the order in which the rules apply.

use http::Method;
use serde_json::{Value, json};

use super::{TestResponse, TestServer, pod};
use crate::api::faults::RequestFilter;
use crate::api::writes::webhook::{MoveStrategy, Webhook};
use crate::store::resources::{NAMESPACES, POD_DISRUPTION_BUDGETS, PODS};
use crate::store::{DeleteOptions, meta};
use crate::world::pods::MOVE;

const PATH: &str = "/api/v1/namespaces/a/pods/x/eviction";

async fn evict_with(server: &TestServer, options: Value) -> TestResponse {
    let body = json!({
        "apiVersion": "policy/v1", "kind": "Eviction", "metadata": { "name": "x", "namespace": "a" },
        "deleteOptions": options,
    });
    server.send_json(Method::POST, PATH, &body).await
}

async fn evict(server: &TestServer) -> TestResponse {
    evict_with(server, Value::Null).await
}

/// Returns the status of a PDB with two healthy pods that allows `allowed` disruptions.
fn healthy_status(allowed: i64) -> Value {
    json!({ "observedGeneration": 1, "disruptionsAllowed": allowed, "currentHealthy": 2, "desiredHealthy": 2 - allowed,
        "expectedPods": 2 })
}

fn first_cause(response: &TestResponse) -> (&str, &str) {
    let cause = &response.body["details"]["causes"][0];
    (cause["reason"].as_str().unwrap_or_default(), cause["message"].as_str().unwrap_or_default())
}

fn is_pod_deleted(server: &TestServer) -> bool {
    server.store.get(&PODS, "a", "x").is_none_or(|pod| meta::is_deleting(&pod))
}

fn mark_pod_unready(server: &TestServer) {
    server
        .store
        .modify(&PODS, "a", "x", |pod| pod["status"]["conditions"][0]["status"] = json!("False"))
        .unwrap();
}

fn get_pdb(server: &TestServer) -> crate::store::Object {
    server.store.get(&POD_DISRUPTION_BUDGETS, "a", "b").unwrap()
}

#[tokio::test]
async fn rule_1_rejects_invalid_eviction_body() {
    let server = TestServer::new();
    server.add_pod("x");

    let other = json!({ "apiVersion": "policy/v1", "kind": "Eviction", "metadata": { "name": "y" } });
    let response = server.send_json(Method::POST, PATH, &other).await;
    assert_eq!((response.code, response.body["reason"].as_str()), (400, Some("BadRequest")));
    assert_eq!(response.body["message"], "name in URL does not match name in Eviction object");

    let wrong = json!({ "apiVersion": "v1", "kind": "Pod", "metadata": { "name": "x" } });
    assert_eq!(server.send_json(Method::POST, PATH, &wrong).await.code, 400);

    let body = json!({ "metadata": { "name": "x" }, "deleteOptions": { "dryRun": ["Other"] } });
    let response = server.send_json(Method::POST, &format!("{PATH}?dryRun=All"), &body).await;
    assert_eq!(response.code, 500);
    assert_eq!(
        response.body["message"],
        "Non-matching dry-run options in request and content: [All] and [Other]"
    );
    assert!(!is_pod_deleted(&server));
}

#[tokio::test]
async fn rule_2_rejects_eviction_in_terminating_namespace() {
    let server = TestServer::new();
    server.add_pod("x");
    server.store.modify(&NAMESPACES, "", "a", |ns| ns["status"]["phase"] = json!("Terminating")).unwrap();
    let response = evict(&server).await;
    assert_eq!((response.code, response.body["reason"].as_str()), (403, Some("Forbidden")));
    assert_eq!(first_cause(&response).0, "NamespaceTerminating");
    assert_eq!(response.body["details"]["causes"][0]["field"], "metadata.namespace");
    let message = response.body["message"].as_str().unwrap();
    assert!(message.contains("unable to create new content in namespace a because it is being terminated"));
}

#[tokio::test]
async fn rule_2_webhook_denies_with_custom_code() {
    let server = TestServer::new();
    server.add_pod("x");
    server.api.faults().add_webhook(Webhook {
        name: "drain-cleaner.strimzi.io".into(),
        matching: RequestFilter { namespace: Some("a*".into()), ..RequestFilter::default() },
        message: "The pod will be rolled by the operator".into(),
        code: Some(500),
        times: Some(1),
        ..Webhook::default()
    });

    let response = evict(&server).await;
    assert_eq!(response.code, 500);
    assert_eq!(
        response.body["message"],
        "admission webhook \"drain-cleaner.strimzi.io\" denied the request: The pod will be rolled by the operator"
    );
    assert_eq!(evict(&server).await.code, 201);
}

#[tokio::test]
async fn rule_2_admission_policy_denies_by_label() {
    let server = TestServer::new();
    server.add_pod("x");
    for (labels, code, expected) in
        [([("app", "db")], None, 201), ([("app", "web")], None, 422), ([("app", "web")], Some(403), 403)]
    {
        server.api.faults().clear();
        server.api.faults().add_webhook(Webhook {
            name: "no-evictions".into(),
            labels: labels.into_iter().map(|(key, value)| (key.to_owned(), value.to_owned())).collect(),
            message: "ask the owners first".into(),
            code,
            policy: true,
            ..Webhook::default()
        });

        let body = json!({ "metadata": { "name": "x" }, "deleteOptions": { "dryRun": ["All"] } });
        let response = server.send_json(Method::POST, PATH, &body).await;
        assert_eq!(response.code, expected, "{}", response.text);

        if expected != 201 {
            assert_eq!(
                response.body["message"],
                "pods \"x\" is forbidden: ValidatingAdmissionPolicy 'no-evictions' with binding 'no-evictions' denied \
                 request: ask the owners first"
            );
        }
    }
}

#[tokio::test]
async fn rule_2_denied_eviction_can_trigger_migration() {
    let server = TestServer::new();
    server.add_pod("x");
    server.api.faults().add_webhook(Webhook {
        name: "evictions.example.net".into(),
        message: "Eviction triggered evacuation".into(),
        code: Some(429),
        moves: Some(MoveStrategy::Migrate),
        ..Webhook::default()
    });

    let is_moving =
        || server.store.get(&PODS, "a", "x").unwrap()["metadata"]["annotations"][MOVE] == "migrate";
    let body = json!({ "metadata": { "name": "x" }, "deleteOptions": { "dryRun": ["All"] } });
    assert_eq!(server.send_json(Method::POST, PATH, &body).await.code, 429);
    assert!(!is_moving(), "a dry run starts nothing");
    assert_eq!(evict(&server).await.code, 429);
    assert!(is_moving());

    server.store.modify(&PODS, "a", "x", |pod| pod["status"]["phase"] = json!("Succeeded")).unwrap();
    assert_eq!(evict(&server).await.code, 201, "there is nothing left to move");
}

#[tokio::test]
async fn rule_3_missing_pod_returns_404() {
    let response = evict(&TestServer::new()).await;
    assert_eq!(response.code, 404);
    assert_eq!(response.body["details"], json!({ "name": "x", "kind": "pods" }));
}

#[tokio::test]
async fn rule_4_inactive_pods_bypass_pdb() {
    for phase in ["Pending", "Succeeded", "Failed"] {
        let server = TestServer::new();
        server.add_pod("x");
        server.add_pdb("b", &healthy_status(0));
        server.store.modify(&PODS, "a", "x", |pod| pod["status"]["phase"] = json!(phase)).unwrap();
        assert_eq!(evict(&server).await.code, 201, "{phase}");
        assert!(is_pod_deleted(&server), "{phase}");
        assert_eq!(get_pdb(&server)["status"], healthy_status(0));
    }

    let server = TestServer::new();
    server.add_pod("x");
    server.add_pdb("b", &healthy_status(0));
    server.store.delete(&PODS, "a", "x", &DeleteOptions::default()).unwrap();
    assert_eq!(evict(&server).await.code, 201);
}

#[tokio::test(start_paused = true)]
async fn rule_4_retries_conflict_for_ten_seconds() {
    let server = TestServer::new();
    server.add_pod("x");
    server.store.modify(&PODS, "a", "x", |pod| pod["status"]["phase"] = json!("Pending")).unwrap();
    let started = tokio::time::Instant::now();
    let response = evict_with(&server, json!({ "preconditions": { "uid": "other" } })).await;
    assert_eq!(response.code, 409);
    assert!(started.elapsed().as_secs() >= 9);
    let started = tokio::time::Instant::now();
    let options = json!({ "preconditions": { "uid": "other", "resourceVersion": "1" } });
    assert_eq!(evict_with(&server, options).await.code, 409);
    assert_eq!(started.elapsed().as_secs(), 0);
}

#[tokio::test]
async fn rule_5_rejects_pod_with_multiple_pdbs() {
    let server = TestServer::new();
    server.add_pod("x");
    server.add_pdb("b", &healthy_status(1));
    server.add_pdb("c", &healthy_status(1));
    let response = evict(&server).await;
    assert_eq!(response.code, 500);
    assert_eq!(
        response.body["message"],
        "This pod has more than one PodDisruptionBudget, which the eviction subresource does not support."
    );
    assert!(response.headers.get("retry-after").is_none());
    assert!(response.body.get("details").is_none());
}

#[tokio::test]
async fn rule_5_null_selector_matches_nothing_and_empty_matches_all() {
    for (selector, code) in [(Value::Null, 201), (json!({}), 429)] {
        let server = TestServer::new();
        server.add_pod("x");
        server.add_pdb("b", &healthy_status(0));
        server
            .store
            .modify(&POD_DISRUPTION_BUDGETS, "a", "b", |budget| {
                budget["spec"]["selector"] = selector.clone();
                budget["status"]["observedGeneration"] = json!(2);
            })
            .unwrap();
        assert_eq!(evict(&server).await.code, code);
    }
}

#[tokio::test]
async fn rule_6_applies_unhealthy_pod_eviction_policy() {
    let server = TestServer::new();
    server.add_pod("x");
    mark_pod_unready(&server);
    server.add_pdb("b", &healthy_status(0));
    assert_eq!(evict(&server).await.code, 201, "healthy budget: the unready pod costs nothing");
    assert_eq!(get_pdb(&server)["status"], healthy_status(0));

    let under_replicated =
        json!({ "observedGeneration": 1, "disruptionsAllowed": 0, "currentHealthy": 1, "desiredHealthy": 2 });
    let server = TestServer::new();
    server.add_pod("x");
    mark_pod_unready(&server);
    server.add_pdb("b", &under_replicated);
    assert_eq!(evict(&server).await.code, 429, "IfHealthyBudget with too few healthy");
    server
        .store
        .modify(&POD_DISRUPTION_BUDGETS, "a", "b", |b| {
            b["spec"]["unhealthyPodEvictionPolicy"] = json!("AlwaysAllow");
        })
        .unwrap();
    assert_eq!(evict(&server).await.code, 201, "AlwaysAllow");
}

#[tokio::test]
async fn rule_6_blocks_unready_pod_if_desired_healthy_is_zero() {
    let server = TestServer::new();
    server.add_pod("x");
    mark_pod_unready(&server);
    server.add_pdb("b", &json!({ "observedGeneration": 1, "disruptionsAllowed": 0, "currentHealthy": 0, "desiredHealthy": 0 }),
    );
    assert_eq!(evict(&server).await.code, 429);
}

#[tokio::test]
async fn rule_6_conflict_returns_429() {
    let server = TestServer::new();
    server.add_pod("x");
    mark_pod_unready(&server);
    server.add_pdb("b", &healthy_status(0));
    let response = evict_with(&server, json!({ "preconditions": { "uid": "other" } })).await;
    assert_eq!(response.code, 429);
    assert_eq!(response.headers["retry-after"], "10");
}

#[tokio::test]
async fn rule_7_stale_pdb_sets_retry_after() {
    let server = TestServer::new();
    server.add_pod("x");
    server.add_pdb("b", &json!({ "disruptionsAllowed": 5 }));
    let response = evict(&server).await;
    assert_eq!((response.code, response.body["reason"].as_str()), (429, Some("TooManyRequests")));
    assert_eq!(response.headers["retry-after"], "10");
    assert_eq!(response.body["details"]["retryAfterSeconds"], 10);
    assert_eq!(
        first_cause(&response),
        ("DisruptionBudget", "The disruption budget b is still being processed by the server.")
    );
}

#[tokio::test]
async fn rule_7_exhausted_pdb_omits_retry_after() {
    let server = TestServer::new();
    server.add_pod("x");
    server.add_pdb("b", &healthy_status(0));

    let response = evict(&server).await;
    assert_eq!(response.code, 429);
    assert_eq!(
        response.body,
        json!({
            "kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Failure", "reason": "TooManyRequests",
            "code": 429, "message": "Cannot evict pod as it would violate the pod's disruption budget.",
            "details": { "causes": [{ "reason": "DisruptionBudget",
                "message": "The disruption budget b needs 2 healthy pods and has 2 currently" }] },
        })
    );
    assert!(response.headers.get("retry-after").is_none());
    assert!(response.headers.get("x-kubernetes-pf-flowschema-uid").is_none());
}

#[tokio::test]
async fn rule_7_invalid_pdb_status_returns_403() {
    let disrupted_pods: Value = (0..2001).map(|i| (format!("p{i}"), json!("2026-01-01T00:00:00Z"))).collect();
    for (status, expected) in [
        (json!({ "observedGeneration": 1, "disruptionsAllowed": -1 }), "pdb disruptions allowed is negative"),
        (
            json!({ "observedGeneration": 1, "disruptionsAllowed": 1, "disruptedPods": disrupted_pods }),
            "DisruptedPods map too big",
        ),
    ] {
        let server = TestServer::new();
        server.add_pod("x");
        server.add_pdb("b", &status);
        let response = evict(&server).await;
        assert_eq!(response.code, 403);
        assert!(response.body["message"].as_str().unwrap().contains(expected), "{}", response.text);
    }
}

#[tokio::test]
async fn rule_7_reports_failed_pdb_sync() {
    let server = TestServer::new();
    server.add_pod("x");
    let mut status = healthy_status(0);
    status["conditions"] = json!([
        { "type": "DisruptionAllowed", "status": "False", "reason": "SyncFailed", "message": "no scale" }]);
    server.add_pdb("b", &status);
    let response = evict(&server).await;
    assert!(first_cause(&response).1.ends_with("because it failed sync: no scale"), "{}", response.text);
}

#[tokio::test]
async fn rule_7_decrements_allowed_disruptions() {
    let server = TestServer::new();
    server.add_pod("x");
    server.add_pdb("b", &healthy_status(1));
    assert_eq!(evict(&server).await.code, 201);
    let status = &get_pdb(&server)["status"];
    assert_eq!(status["disruptionsAllowed"], 0);
    assert!(status["disruptedPods"]["x"].is_string());
    assert_eq!(status["conditions"][0]["reason"], "InsufficientPods");
    assert_eq!(get_pdb(&server)["metadata"]["generation"], 1);
}

#[tokio::test]
async fn rule_7_dry_run_changes_nothing() {
    let server = TestServer::new();
    server.add_pod("x");
    server.add_pdb("b", &healthy_status(1));
    let response = evict_with(&server, json!({ "dryRun": ["All"] })).await;
    assert_eq!(response.code, 201);
    assert_eq!(get_pdb(&server)["status"], healthy_status(1));
    assert!(!is_pod_deleted(&server));
    let exhausted = TestServer::new();
    exhausted.add_pod("x");
    exhausted.add_pdb("b", &healthy_status(0));
    assert_eq!(evict_with(&exhausted, json!({ "dryRun": ["All"] })).await.code, 429);
}

#[tokio::test]
async fn rule_8_marks_pod_and_applies_grace_period() {
    let server = TestServer::new();
    server.add_pod("x");
    assert_eq!(evict_with(&server, json!({ "gracePeriodSeconds": 7 })).await.code, 201);
    let pod = server.store.get(&PODS, "a", "x").unwrap();
    assert_eq!(pod["metadata"]["deletionGracePeriodSeconds"], 7);
    let target = &pod["status"]["conditions"][1];
    assert_eq!(target["type"], "DisruptionTarget");
    assert_eq!(target["status"], "True");
    assert_eq!(target["reason"], "EvictionByEvictionAPI");
    assert_eq!(target["message"], "Eviction API: evicting");
}

#[tokio::test]
async fn rule_8_checks_preconditions_after_decrementing_pdb() {
    let server = TestServer::new();
    server.add_pod("x");
    server.add_pdb("b", &healthy_status(1));
    let response = evict_with(&server, json!({ "preconditions": { "uid": "other" } })).await;
    assert_eq!((response.code, response.body["reason"].as_str()), (409, Some("Conflict")));
    assert_eq!(get_pdb(&server)["status"]["disruptionsAllowed"], 0);
    assert!(!is_pod_deleted(&server));
    let uid = meta::uid(&server.store.get(&PODS, "a", "x").unwrap()).to_owned();
    server
        .store
        .modify(&POD_DISRUPTION_BUDGETS, "a", "b", |b| b["status"]["disruptionsAllowed"] = json!(1))
        .unwrap();
    assert_eq!(evict_with(&server, json!({ "preconditions": { "uid": uid } })).await.code, 201);
}

#[tokio::test]
async fn rule_8_deletes_unscheduled_pod_immediately() {
    let server = TestServer::new();
    let mut unscheduled = pod("x");
    unscheduled["spec"]["nodeName"] = json!("");
    server.store.create(&PODS, unscheduled).unwrap();
    assert_eq!(evict(&server).await.code, 201);
    assert!(server.store.get(&PODS, "a", "x").is_none());
}

#[tokio::test]
async fn rule_9_success_returns_201_in_status_and_body() {
    let server = TestServer::new();
    server.add_pod("x");
    let response = evict(&server).await;
    assert_eq!(response.code, 201);
    assert_eq!(
        response.body,
        json!({ "kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Success", "code": 201 })
    );
    let audit = server.store.audit_log();
    assert_eq!((audit[0].verb.as_str(), audit[0].path.as_str(), audit[0].code), ("create", PATH, 201));
    assert_eq!(audit[0].agent, "tester/1.0");
}
