//! Contract tests for writes: optimistic concurrency, preconditions and Leases.

use super::fixture::with_fixture;
use pitstop::backend::kube::{LeaseClaim, LeaseError};
use pitstop::domain::run::kinds::Kind;
use serde_json::json;
use std::time::Duration;

#[test]
fn patch_with_stale_version_conflicts() {
    with_fixture(|fixture| async move {
        fixture.create_pod("a", "Pending", false).await;
        let path = format!("{}/a", fixture.core_path("pods"));
        let version = fixture.get(&path).await.body["metadata"]["resourceVersion"].clone();
        let change =
            |value: &str| json!({"metadata": {"resourceVersion": version, "annotations": {"x": value}}});
        let first = fixture.merge_patch(&path, &change("1")).await.expect_status(200);
        assert_ne!(first.body["metadata"]["resourceVersion"], version);
        fixture.merge_patch(&path, &change("2")).await.assert_failure(409, "Conflict");
        assert_eq!(fixture.get(&path).await.body["metadata"]["annotations"]["x"], "1");
    });
}

#[test]
fn rejects_patch_with_wrong_uid() {
    with_fixture(|fixture| async move {
        fixture.create_pod("a", "Pending", false).await;
        let path = format!("{}/a", fixture.core_path("pods"));
        let uid = "00000000-0000-0000-0000-000000000000";
        let change = json!({"metadata": {"uid": uid, "annotations": {"x": "1"}}});
        let response = fixture.merge_patch(&path, &change).await;
        assert!(matches!(response.code, 409 | 422), "{}", response.text);
        assert!(fixture.get(&path).await.body["metadata"]["annotations"]["x"].is_null());
    });
}

#[test]
fn merge_patch_null_removes_field() {
    with_fixture(|fixture| async move {
        fixture.create_pod("a", "Pending", false).await;
        let path = format!("{}/a", fixture.core_path("pods"));
        let set = json!({"metadata": {"annotations": {"x": "1", "y": "2"}}});
        fixture.merge_patch(&path, &set).await.expect_status(200);
        let unset = json!({"metadata": {"annotations": {"x": null, "never": null}}});
        let after = fixture.merge_patch(&path, &unset).await.expect_status(200);
        let annotations = &after.body["metadata"]["annotations"];
        assert_eq!(
            (&annotations["y"], annotations.get("x"), annotations.get("never")),
            (&json!("2"), None, None)
        );
    });
}

#[test]
fn delete_enforces_uid_precondition() {
    with_fixture(|fixture| async move {
        let key = fixture.create_pod("a", "Running", true).await;
        let path = format!("{}/a", fixture.core_path("pods"));
        let wrong = json!({"gracePeriodSeconds": 0, "preconditions": {"uid": "00000000-0000-0000-0000-000000000000"}});
        fixture.delete(&path, &wrong).await.assert_failure(409, "Conflict");
        fixture.get(&path).await.expect_status(200);
        let correct = json!({"gracePeriodSeconds": 0, "preconditions": {"uid": key.uid}});
        fixture.delete(&path, &correct).await.expect_status(200);
        fixture.get(&path).await.assert_failure(404, "NotFound");
    });
}

#[test]
fn graceful_delete_marks_pod_without_removing_it() {
    with_fixture(|fixture| async move {
        fixture.create_pod("a", "Running", true).await;
        let path = format!("{}/a", fixture.core_path("pods"));
        fixture.delete(&path, &json!({"gracePeriodSeconds": 20})).await.expect_status(200);
        let pod = fixture.get(&path).await.expect_status(200);
        assert!(pod.body["metadata"]["deletionTimestamp"].is_string());
        assert_eq!(pod.body["metadata"]["deletionGracePeriodSeconds"], 20);
    });
}

#[test]
fn duplicate_create_returns_already_exists() {
    with_fixture(|fixture| async move {
        let lease = json!({"metadata": {"name": "one"}, "spec": {"holderIdentity": "a"}});
        fixture.post(&fixture.leases_path(), &lease).await.expect_status(201);
        fixture.post(&fixture.leases_path(), &lease).await.assert_failure(409, "AlreadyExists");
    });
}

#[test]
fn replace_with_stale_version_conflicts() {
    with_fixture(|fixture| async move {
        let manifest =
            json!({"metadata": {"name": "one"}, "spec": {"holderIdentity": "a", "leaseDurationSeconds": 30}});
        let mut lease = fixture.post(&fixture.leases_path(), &manifest).await.expect_status(201).body;
        let path = format!("{}/one", fixture.leases_path());
        lease["spec"]["holderIdentity"] = json!("b");
        fixture.send("PUT", &path, "application/json", Some(&lease)).await.expect_status(200);
        lease["spec"]["holderIdentity"] = json!("c");
        fixture.send("PUT", &path, "application/json", Some(&lease)).await.assert_failure(409, "Conflict");
        assert_eq!(fixture.get(&path).await.body["spec"]["holderIdentity"], "b");
    });
}

fn claim(namespace: &str, run: &str, adopt: bool) -> LeaseClaim {
    LeaseClaim {
        namespace: namespace.to_owned(),
        holder: format!("{run}@contract"),
        run: run.into(),
        step: "lock".into(),
        node: None,
        duration: Duration::from_secs(1),
        adopt,
        observed: None,
    }
}

#[test]
fn maintenance_lease_has_single_holder() {
    with_fixture(|fixture| async move {
        let permit = fixture.permit(Kind::Reboot);
        let claim = |run: &str, adopt| claim(&fixture.namespace, run, adopt);
        assert_eq!(fixture.cluster.fetch_lease(&fixture.namespace).await.unwrap(), None);

        let ann_claim = claim("ann", false);
        let bob_claim = claim("bob", false);
        let (ann, bob) = tokio::join!(
            fixture.cluster.acquire_lease(&ann_claim, &permit),
            fixture.cluster.acquire_lease(&bob_claim, &permit)
        );
        assert!(ann.is_ok() != bob.is_ok(), "{ann:?} {bob:?}");

        let (mut held, other) = if let Ok(held) = ann { (held, "bob") } else { (bob.unwrap(), "ann") };
        fixture.cluster.renew_lease(&mut held, "drain", &permit).await.unwrap();
        let row = fixture.cluster.fetch_lease(&fixture.namespace).await.unwrap().unwrap();
        assert_eq!((row.step.map(String::from).as_deref(), &row.holder), (Some("drain"), &held.claim.holder));

        // Let the 1s lease expire.
        tokio::time::sleep(Duration::from_millis(1500)).await;
        let refused = fixture.cluster.acquire_lease(&claim(other, false), &permit).await;
        assert!(matches!(refused, Err(LeaseError::Held(_))), "{refused:?}");

        let watched = fixture.cluster.fetch_lease(&fixture.namespace).await.unwrap().map(Box::new);
        let adopting = LeaseClaim { observed: watched, ..claim(other, true) };
        let adopted = fixture.cluster.acquire_lease(&adopting, &permit).await.unwrap();
        assert!(adopted.adopted.is_some());

        let lost = fixture.cluster.renew_lease(&mut held, "reboot", &permit).await;
        assert!(matches!(lost, Err(LeaseError::Held(_))), "{lost:?}");
        fixture.cluster.release_lease(&adopted, None, &permit).await.unwrap();
        assert_eq!(fixture.cluster.fetch_lease(&fixture.namespace).await.unwrap(), None);
    });
}
