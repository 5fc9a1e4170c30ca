//! Contract tests for evictions under a PodDisruptionBudget and for the disruption controller's counts.

use super::fixture::{
    Fixture, RawResponse, WAIT_TIMEOUT, has_controllers, report_unchecked, set_has_controllers, with_fixture,
};
use pitstop::backend::kube::RefusalClass;
use pitstop::domain::base::failure::FailureKind;
use pitstop::domain::base::ids::{BudgetKey, PodKey};
use pitstop::domain::run::kinds::Kind;
use serde_json::{Value, json};
use std::time::Duration;

/// Creates a PDB with `minAvailable` that selects all test pods. `extra_spec` is merged into its spec.
async fn create_budget(fixture: &Fixture, name: &str, min: i32, extra_spec: &Value) -> RawResponse {
    let mut spec = json!({"minAvailable": min, "selector": {"matchLabels": {"app": "contract"}}});
    json_patch::merge(&mut spec, extra_spec);
    fixture
        .post(&fixture.budgets_path(), &json!({"metadata": {"name": name}, "spec": spec}))
        .await
        .expect_status(201)
}

/// Waits for the PDB's status to show these counts, or writes them directly if no controller is running.
async fn ensure_status(fixture: &Fixture, name: &str, healthy: i32, desired: i32, expected: i32) {
    let path = format!("{}/{name}", fixture.budgets_path());
    let generation = fixture.get(&path).await.body["metadata"]["generation"].clone();
    let is_expected = |status: &Value| {
        status["observedGeneration"] == generation
            && status["currentHealthy"] == healthy
            && status["desiredHealthy"] == desired
            && status["expectedPods"] == expected
    };

    if has_controllers() != Some(false) {
        let by_name = format!("metadata.name={name}");
        let predicate = |found: Option<&Value>| found.is_some_and(|budget| is_expected(&budget["status"]));
        let converged = fixture.wait_until(&fixture.budgets_path(), &by_name, WAIT_TIMEOUT, predicate).await;
        let observed = fixture.get(&path).await.body["status"]["observedGeneration"].as_i64().unwrap_or(0);
        set_has_controllers(observed > 0);
        if converged {
            return;
        }
        assert_eq!(observed, 0, "the controller counts otherwise: {}", fixture.get(&path).await.text);
    }

    report_unchecked(
        "how the disruption controller counts (there is none: the status is written by this test)",
    );

    let status = json!({"status": {
        "observedGeneration": generation, "currentHealthy": healthy, "desiredHealthy": desired,
        "expectedPods": expected, "disruptionsAllowed": (healthy - desired).max(0),
    }});
    fixture.merge_patch(&format!("{path}/status"), &status).await.expect_status(200);
}

async fn fetch_status(fixture: &Fixture, name: &str) -> Value {
    fixture.get(&format!("{}/{name}", fixture.budgets_path())).await.expect_status(200).body["status"].clone()
}

async fn eviction_error(fixture: &Fixture, pod: &PodKey) -> (RefusalClass, FailureKind, Option<Duration>) {
    let permit = fixture.permit(Kind::Drain);
    let error = fixture.cluster.evict(pod, &fixture.node_name(), None, &permit).await.unwrap_err();
    (error.refusal.clone().unwrap(), error.kind, error.retry_after)
}

#[test]
fn exhausted_pdb_returns_429_with_counts_and_no_retry_after() {
    with_fixture(|fixture| async move {
        let key = fixture.create_pod("a", "Running", true).await;
        create_budget(&fixture, "web", 1, &json!({})).await;
        ensure_status(&fixture, "web", 1, 1, 1).await;

        let response = fixture.evict("a", &json!({})).await;
        response.assert_failure(429, "TooManyRequests");
        assert_eq!(response.retry_after, None);

        let causes = response.causes();
        let [(kind, message)] = &causes[..] else { panic!("{}", response.text) };
        assert_eq!(kind, "DisruptionBudget");
        assert_eq!(message, "The disruption budget web needs 1 healthy pods and has 1 currently");

        let full = RefusalClass::BudgetExhausted {
            budget: Some(BudgetKey { namespace: fixture.namespace.clone().into(), name: "web".into() }),
            desired_healthy: Some(1),
            current_healthy: Some(1),
        };
        assert_eq!(eviction_error(&fixture, &key).await, (full, FailureKind::Refused, None));
        assert!(fixture.read_pod("a").await.body["metadata"]["deletionTimestamp"].is_null());
    });
}

#[test]
fn eviction_decrements_disruptions_allowed() {
    with_fixture(|fixture| async move {
        fixture.create_pod("a", "Running", true).await;
        fixture.create_pod("b", "Running", true).await;
        create_budget(&fixture, "web", 1, &json!({})).await;
        ensure_status(&fixture, "web", 2, 1, 2).await;
        assert_eq!(fetch_status(&fixture, "web").await["disruptionsAllowed"], 1);
        fixture.evict("a", &json!({})).await.expect_status(201);
        let after = fetch_status(&fixture, "web").await;
        assert_eq!(after["disruptionsAllowed"], 0, "{after}");
        fixture.evict("b", &json!({})).await.assert_failure(429, "TooManyRequests");
    });
}

#[test]
fn dry_run_does_not_consume_disruptions() {
    with_fixture(|fixture| async move {
        fixture.create_pod("a", "Running", true).await;
        fixture.create_pod("b", "Running", true).await;
        create_budget(&fixture, "web", 1, &json!({})).await;
        ensure_status(&fixture, "web", 2, 1, 2).await;
        for name in ["a", "b"] {
            fixture.evict(name, &json!({"dryRun": ["All"]})).await.expect_status(201);
        }
        assert_eq!(fetch_status(&fixture, "web").await["disruptionsAllowed"], 1);
    });
}

#[test]
fn stale_pdb_status_returns_429_with_retry_after() {
    with_fixture(|fixture| async move {
        let key = fixture.create_pod("a", "Running", true).await;
        create_budget(&fixture, "web", 0, &json!({})).await;

        let response = fixture.evict("a", &json!({"dryRun": ["All"]})).await;
        if response.code == 201 {
            report_unchecked("a budget whose status lags (the controller was faster)");
            return;
        }

        response.assert_failure(429, "TooManyRequests");
        let causes = response.causes();
        assert_eq!(causes[0].0, "DisruptionBudget");
        assert_eq!(causes[0].1, "The disruption budget web is still being processed by the server.");
        assert_eq!(response.retry_after.as_deref(), Some("10"));
        assert_eq!(response.body["details"]["retryAfterSeconds"], 10);

        let permit = fixture.permit(Kind::Drain);
        match fixture.cluster.evict(&key, &fixture.node_name(), None, &permit).await {
            Ok(_) => report_unchecked("the product's view of a lagging status (the controller was faster)"),
            Err(error) => {
                assert!(
                    matches!(error.refusal, Some(RefusalClass::BudgetStale { budget: Some(_) })),
                    "{error}"
                );
                assert_eq!(error.retry_after, Some(Duration::from_secs(10)));
            }
        }
    });
}

#[test]
fn overlapping_pdbs_return_500_even_if_both_allow_eviction() {
    with_fixture(|fixture| async move {
        let key = fixture.create_pod("a", "Running", true).await;
        for name in ["one", "two"] {
            create_budget(&fixture, name, 0, &json!({})).await;
            ensure_status(&fixture, name, 1, 0, 1).await;
        }

        let response = fixture.evict("a", &json!({})).await;
        response.assert_status(500);
        assert_eq!(response.body["reason"].as_str().unwrap_or_default(), "", "{}", response.text);
        assert_eq!(response.retry_after, None);
        assert_eq!(
            eviction_error(&fixture, &key).await,
            (RefusalClass::MultipleBudgets, FailureKind::Refused, None)
        );
    });
}

#[test]
fn pending_and_terminal_pods_bypass_pdb() {
    with_fixture(|fixture| async move {
        for (name, phase) in [("pending", "Pending"), ("done", "Succeeded"), ("failed", "Failed")] {
            fixture.create_pod(name, phase, false).await;
        }
        create_budget(&fixture, "web", 3, &json!({})).await;
        ensure_status(&fixture, "web", 0, 3, 3).await;
        for name in ["pending", "done", "failed"] {
            fixture.evict(name, &json!({})).await.expect_status(201);
        }
    });
}

#[test]
fn terminating_pod_bypasses_pdb() {
    with_fixture(|fixture| async move {
        fixture.create_pod("a", "Running", true).await;
        create_budget(&fixture, "web", 1, &json!({})).await;
        ensure_status(&fixture, "web", 1, 1, 1).await;
        let path = format!("{}/a", fixture.core_path("pods"));
        fixture.delete(&path, &json!({"gracePeriodSeconds": 30})).await.expect_status(200);
        fixture.evict("a", &json!({})).await.expect_status(201);
    });
}

#[test]
fn evicts_unready_pod_while_pdb_is_satisfied() {
    with_fixture(|fixture| async move {
        fixture.create_pod("good", "Running", true).await;
        fixture.create_pod("bad", "Running", false).await;
        create_budget(&fixture, "web", 1, &json!({})).await;
        ensure_status(&fixture, "web", 1, 1, 2).await;
        fixture.evict("good", &json!({})).await.assert_failure(429, "TooManyRequests");
        fixture.evict("bad", &json!({})).await.expect_status(201);
        assert_eq!(
            fetch_status(&fixture, "web").await["disruptedPods"].as_object().map_or(0, serde_json::Map::len),
            0
        );
    });
}

#[test]
fn blocks_unready_pod_while_pdb_is_unsatisfied() {
    with_fixture(|fixture| async move {
        fixture.create_pod("good", "Running", true).await;
        fixture.create_pod("bad", "Running", false).await;
        create_budget(&fixture, "web", 2, &json!({"unhealthyPodEvictionPolicy": "IfHealthyBudget"})).await;
        ensure_status(&fixture, "web", 1, 2, 2).await;
        fixture.evict("bad", &json!({})).await.assert_failure(429, "TooManyRequests");
    });
}

#[test]
fn always_allow_policy_evicts_unready_pod() {
    with_fixture(|fixture| async move {
        fixture.create_pod("good", "Running", true).await;
        fixture.create_pod("bad", "Running", false).await;
        create_budget(&fixture, "web", 2, &json!({"unhealthyPodEvictionPolicy": "AlwaysAllow"})).await;
        ensure_status(&fixture, "web", 1, 2, 2).await;
        fixture.evict("good", &json!({})).await.assert_failure(429, "TooManyRequests");
        fixture.evict("bad", &json!({})).await.expect_status(201);
    });
}

#[test]
fn empty_selector_matches_all_pods_and_missing_selector_matches_none() {
    with_fixture(|fixture| async move {
        fixture.create_pod("a", "Running", true).await;
        let none = json!({"metadata": {"name": "none"}, "spec": {"minAvailable": 1}});
        fixture.post(&fixture.budgets_path(), &none).await.expect_status(201);
        ensure_status(&fixture, "none", 0, 1, 0).await;
        fixture.evict("a", &json!({"dryRun": ["All"]})).await.expect_status(201);

        let every = json!({"metadata": {"name": "every"}, "spec": {"minAvailable": 1, "selector": {}}});
        fixture.post(&fixture.budgets_path(), &every).await.expect_status(201);
        ensure_status(&fixture, "every", 1, 1, 1).await;
        fixture.evict("a", &json!({"dryRun": ["All"]})).await.assert_failure(429, "TooManyRequests");

        let rows = fixture.cluster.list_budgets().await.unwrap();
        let absent = |name: &str| {
            rows.iter()
                .find(|row| row.key.namespace == fixture.namespace && row.key.name == name)
                .unwrap()
                .selector
                .absent
        };
        assert!(absent("none") && !absent("every"));
    });
}

#[test]
fn failed_precondition_does_not_evict_pod() {
    with_fixture(|fixture| async move {
        fixture.create_pod("a", "Running", true).await;
        create_budget(&fixture, "web", 0, &json!({})).await;
        ensure_status(&fixture, "web", 1, 0, 1).await;
        let wrong = json!({"preconditions": {"uid": "00000000-0000-0000-0000-000000000000"}});
        fixture.evict("a", &wrong).await.assert_failure(409, "Conflict");
        assert!(fixture.read_pod("a").await.body["metadata"]["deletionTimestamp"].is_null());
    });
}

#[test]
fn pdb_status_tracks_pod_changes() {
    with_fixture(|fixture| async move {
        fixture.create_pod("a", "Running", true).await;
        fixture.create_pod("b", "Running", false).await;
        create_budget(&fixture, "web", 1, &json!({})).await;
        ensure_status(&fixture, "web", 1, 1, 2).await;
        if has_controllers() == Some(false) {
            return;
        }

        fixture.set_pod_status("b", "Running", true).await;
        ensure_status(&fixture, "web", 2, 1, 2).await;

        let row = fixture.cluster.list_budgets().await.unwrap();
        let row = row.into_iter().find(|row| row.key.namespace == fixture.namespace).unwrap();
        assert_eq!((row.allowed, row.healthy, row.desired, row.expected), (1, 2, 1, 2));
        assert!(row.is_current() && row.permanent_block_reason().is_none());

        fixture
            .delete(&format!("{}/b", fixture.core_path("pods")), &json!({"gracePeriodSeconds": 0}))
            .await
            .expect_status(200);
        ensure_status(&fixture, "web", 1, 1, 1).await;
        fixture.set_pod_status("a", "Running", false).await;
        ensure_status(&fixture, "web", 0, 1, 1).await;
    });
}
