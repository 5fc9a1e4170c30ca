//! Contract tests for reads: pagination, selectors, errors, readiness and conversion to pitstop's types.

use super::fixture::{report_unchecked, with_fixture};
use kube::client::Body;
use serde_json::json;
use std::collections::BTreeSet;

#[test]
fn paginated_list_is_complete_and_consistent() {
    with_fixture(|fixture| async move {
        for name in ["a", "b", "c"] {
            fixture.create_pod(name, "Pending", false).await;
        }

        let mut names = Vec::new();
        let mut token = String::new();
        let mut versions = BTreeSet::new();
        for _ in 0..3 {
            let page = fixture
                .get(&format!("{}?limit=1&continue={token}", fixture.core_path("pods")))
                .await
                .expect_status(200);
            let items = page.body["items"].as_array().unwrap();
            names.extend(items.iter().map(|item| item["metadata"]["name"].as_str().unwrap().to_owned()));
            versions.insert(page.body["metadata"]["resourceVersion"].as_str().unwrap().to_owned());
            token = page.body["metadata"]["continue"].as_str().unwrap_or_default().to_owned();
        }

        assert_eq!(
            (names, token.as_str(), versions.len()),
            (vec!["a".into(), "b".into(), "c".into()], "", 1)
        );
    });
}

#[test]
fn rejects_invalid_continue_token() {
    with_fixture(|fixture| async move {
        let response = fixture.get(&format!("{}?limit=1&continue=nonsense", fixture.core_path("pods"))).await;
        response.assert_failure(400, "BadRequest");
    });
}

#[test]
fn filters_by_field_and_label_selectors() {
    with_fixture(|fixture| async move {
        fixture.create_pod("a", "Pending", false).await;
        fixture.create_pod("b", "Pending", false).await;

        // DaemonSet pods may also land on the test node.
        let count = async |query: &str| {
            let list = fixture.get(&format!("/api/v1/pods?{query}")).await.expect_status(200);
            let items = list.body["items"].as_array().cloned().unwrap_or_default();
            items.iter().filter(|item| item["metadata"]["namespace"] == fixture.namespace).count()
        };

        let node = &fixture.node;
        assert_eq!(count(&format!("fieldSelector=spec.nodeName%3D{node}")).await, 2);
        assert_eq!(count(&format!("fieldSelector=spec.nodeName%3D{node}&labelSelector=name%3Da")).await, 1);
        assert_eq!(
            count(&format!("fieldSelector=spec.nodeName%3D{node}&labelSelector=name%20in%20(b,c),!zone"))
                .await,
            1
        );
        assert_eq!(count(&format!("fieldSelector=spec.nodeName%3D{node},metadata.name!%3Da")).await, 1);
        assert_eq!(count("fieldSelector=spec.nodeName%3Dno-such-node").await, 0);

        let rows = fixture.cluster.list_pods_on_node(&fixture.node_name()).await.unwrap();
        assert!(rows.iter().all(|row| row.node == Some(fixture.node_name())));
        assert_eq!(fixture.own_pods(rows).len(), 2);
    });
}

#[test]
fn converts_pod_to_row() {
    with_fixture(|fixture| async move {
        let key = fixture.create_pod("a", "Running", true).await;
        let pods = fixture.own_pods(fixture.cluster.list_pods_on_node(&fixture.node_name()).await.unwrap());
        let [pod] = &pods[..] else { panic!("{pods:?}") };
        assert_eq!(pod.key, key);
        assert_eq!((pod.has_ready_condition, pod.grace_secs, pod.mirror), (true, 30, false));
        assert_eq!((pod.owner.as_ref(), pod.deleting), (None, None));
        assert!(pod.created.is_some());
        assert_eq!(pod.labels.get("app"), Some("contract"));
    });
}

#[test]
fn missing_object_returns_404_with_name() {
    with_fixture(|fixture| async move {
        let response = fixture.read_pod("nobody").await;
        response.assert_failure(404, "NotFound");
        assert_eq!(response.body["details"]["name"], "nobody");
        assert_eq!(response.body["details"]["kind"], "pods");
    });
}

#[test]
fn readyz_lists_one_check_per_line() {
    with_fixture(|fixture| async move {
        assert_eq!(fixture.get("/readyz").await.expect_status(200).text, "ok");
        let verbose = fixture.get("/readyz?verbose").await.expect_status(200).text;
        assert!(verbose.lines().any(|line| line == "[+]ping ok"), "{verbose}");
        assert_eq!(verbose.trim_end().lines().last(), Some("readyz check passed"));
        let endpoints = fixture.cluster.probe_api_servers().await.1.unwrap();
        assert!(endpoints.iter().any(|(_, response)| response.is_ok()), "{endpoints:?}");
    });
}

#[test]
fn reports_server_version() {
    with_fixture(|fixture| async move {
        let version = fixture.cluster.version().await.unwrap();
        assert!(version.starts_with("v1."), "{version}");
    });
}

#[test]
fn discovers_api_server_endpoints() {
    with_fixture(|fixture| async move {
        let endpoints = fixture.cluster.discover_endpoints().await.unwrap();
        if endpoints.is_empty() {
            // A server that advertises a loopback address is not listed.
            let service = fixture.get("/api/v1/namespaces/default/endpoints/kubernetes").await;
            assert!(service.body["subsets"][0]["addresses"][0].is_null(), "{}", service.text);
            return report_unchecked("the addresses of the Service kubernetes (it has none)");
        }
        assert!(endpoints.iter().all(|endpoint| endpoint.rsplit(':').next().unwrap().parse::<u16>().is_ok()));
    });
}

#[test]
fn supports_self_subject_access_review() {
    with_fixture(|fixture| async move {
        let denial = fixture
            .cluster
            .review_access("create", "", "pods", "eviction", &fixture.namespace)
            .await
            .unwrap();
        assert_eq!(denial, None);

        let review = json!({
            "apiVersion": "authorization.k8s.io/v1", "kind": "SelfSubjectAccessReview",
            "spec": {"resourceAttributes": {"verb": "patch", "resource": "nodes"}},
        });
        let request = http::Request::post("/apis/authorization.k8s.io/v1/selfsubjectaccessreviews")
            .header("Content-Type", "application/json")
            .header("Impersonate-User", "pitstop-test-nobody")
            .body(Body::from(serde_json::to_vec(&review).unwrap()))
            .unwrap();
        let response = fixture.execute(request).await.expect_status(201);
        if response.body["status"]["allowed"] == true {
            report_unchecked("that a user without roles may not patch nodes (this server allows all users)");
        }
    });
}

#[test]
fn filters_events_by_involved_object() {
    with_fixture(|fixture| async move {
        let event = json!({
            "metadata": {"name": "rebooted.1", "namespace": "default", "generateName": ""},
            "involvedObject": {"kind": "Node", "name": fixture.node, "uid": fixture.node},
            "reason": "Rebooted", "message": "Node has been rebooted", "type": "Warning",
            "firstTimestamp": "2026-01-02T03:04:05Z", "lastTimestamp": "2026-01-02T03:04:05Z", "count": 1,
            "source": {"component": "contract"},
        });

        let mut event = event;
        event["metadata"]["name"] = json!(format!("{}.1", fixture.node));
        fixture.post("/api/v1/namespaces/default/events", &event).await.expect_status(201);

        let query = format!("involvedObject.kind%3DNode,involvedObject.name%3D{}", fixture.node);
        let list = fixture.get(&format!("/api/v1/events?fieldSelector={query}")).await.expect_status(200);
        let items = list.body["items"].as_array().unwrap();
        assert_eq!(items.len(), 1, "{}", list.text);
        assert_eq!(items[0]["reason"], "Rebooted");

        let path = format!("/api/v1/namespaces/default/events/{}.1", fixture.node);
        fixture.delete(&path, &json!({})).await.expect_status(200);
    });
}

#[test]
fn reads_volume_attachments_and_daemonsets() {
    with_fixture(|fixture| async move {
        assert_eq!(fixture.cluster.list_attachments(&[fixture.node_name()]).await.unwrap(), Vec::new());
        assert!(!fixture.cluster.daemonset_exists(&fixture.namespace, "nothing").await.unwrap());
    });
}
