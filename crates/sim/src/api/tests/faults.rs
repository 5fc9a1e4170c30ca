//! Tests for health endpoints, loss of etcd quorum, injected faults, access reviews, the `/sim` control
//! endpoints and use with a kube client.

use std::time::Duration;

use axum::body::Body;
use http::{Method, Request};
use serde_json::json;
use tokio::time::Instant;

use super::TestServer;
use crate::api::faults::{Effect, RequestFilter, Rule};
use crate::api::{Options, UserInfo};

fn match_resource(resource: &str) -> RequestFilter {
    RequestFilter { resource: Some(resource.to_owned()), ..RequestFilter::default() }
}

#[tokio::test(start_paused = true)]
async fn quorum_loss_times_out_requests_and_fails_readiness() {
    let (quorum, receiver) = tokio::sync::watch::channel(true);
    let server = TestServer::with_options(Options { quorum: Some(receiver), ..Options::default() });
    server.add_node("n");
    assert_eq!(server.get("/readyz").await.text, "ok");

    let verbose = server.get("/readyz?verbose").await;
    assert!(verbose.text.starts_with("[+]ping ok\n[+]log ok\n[+]etcd ok\n"));
    assert!(verbose.text.ends_with("readyz check passed\n"));
    quorum.send(false).unwrap();

    let started = Instant::now();
    let failed = server.get("/api/v1/nodes").await;
    assert_eq!((failed.code, failed.body["message"].as_str()), (500, Some("etcdserver: request timed out")));
    assert_eq!(started.elapsed().as_secs(), 7);
    assert_eq!(
        server.get("/api/v1/nodes?resourceVersion=0").await.code,
        200,
        "the watch cache still answers"
    );

    let unready = server.get("/readyz").await;
    assert_eq!(unready.code, 500);
    assert!(unready.text.contains("[-]etcd failed: reason withheld\n"));
    assert!(unready.text.ends_with("readyz check failed\n"));
    assert_eq!(server.get("/livez/ping").await.text, "ok");
    assert_eq!(server.get("/readyz/etcd").await.code, 500);
    assert_eq!(server.get("/readyz?exclude=etcd").await.code, 500, "etcd-readiness fails too");
}

#[tokio::test(start_paused = true)]
async fn injected_faults_throttle_fail_delay_and_hang_requests() {
    let server = TestServer::new();
    server.add_node("n");
    let faults = server.api.faults();
    let once = |effect| Rule { times: Some(1), ..Rule::always(match_resource("nodes"), effect) };
    faults.add(once(Effect::Throttle(3)));

    let throttled = server.get("/api/v1/nodes").await;
    assert_eq!((throttled.code, throttled.headers["retry-after"].to_str().unwrap()), (429, "3"));
    assert!(throttled.headers.contains_key("x-kubernetes-pf-flowschema-uid"));
    assert_eq!(throttled.text, "Too many requests, please try again later.\n");

    faults.add(once(Effect::Fail(401)));
    assert_eq!(server.get("/api/v1/nodes").await.body["reason"], "Unauthorized");
    faults.add(once(Effect::DelayMs(1500)));

    let started = Instant::now();
    assert_eq!(server.get("/api/v1/nodes").await.code, 200);
    assert_eq!(started.elapsed().as_millis(), 1500);

    faults.add(once(Effect::Hang));
    assert!(tokio::time::timeout(Duration::from_mins(1), server.get("/api/v1/nodes")).await.is_err());
    assert_eq!(server.get("/api/v1/nodes").await.code, 200);
}

#[tokio::test]
async fn missing_permission_is_enforced_and_shown_in_access_review() {
    let server = TestServer::new();
    server.add_node("n");
    let matching =
        RequestFilter { verbs: vec!["patch".into()], user: Some("jane".into()), ..match_resource("nodes") };
    server.api.faults().forbid(matching);

    let request = |user: &str| {
        let mut request = Request::patch("/api/v1/nodes/n")
            .header("content-type", "application/merge-patch+json")
            .body(Body::from("{}"))
            .unwrap();
        request.extensions_mut().insert(UserInfo { name: user.into(), groups: vec![] });
        request
    };

    let forbidden = server.send(request("jane")).await;
    assert_eq!((forbidden.code, forbidden.body["reason"].as_str()), (403, Some("Forbidden")));
    assert_eq!(
        forbidden.body["message"],
        "nodes \"n\" is forbidden: User \"jane\" cannot patch resource \"nodes\" in API group \"\" at the cluster scope"
    );
    assert_eq!(server.send(request("joe")).await.code, 200);

    let path = "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews";
    let review_access = async |user: &str| {
        let body = json!({ "spec": { "resourceAttributes": { "verb": "patch", "resource": "nodes" } } });
        let mut request = Request::post(path)
            .header("content-type", "application/json")
            .body(Body::from(body.to_string()))
            .unwrap();
        request.extensions_mut().insert(UserInfo { name: user.into(), groups: vec![] });
        server.send(request).await
    };

    assert_eq!(review_access("jane").await.body["status"]["allowed"], false);
    let allowed = review_access("joe").await;
    assert_eq!((allowed.code, &allowed.body["status"]["allowed"]), (201, &json!(true)));

    let self_review =
        server.send_json(Method::POST, "/apis/authentication.k8s.io/v1/selfsubjectreviews", &json!({})).await;
    assert_eq!(self_review.body["status"]["userInfo"]["username"], "kubernetes-admin");
    let users: Vec<String> = server.store.audit_log().into_iter().map(|audit| audit.user).collect();
    assert_eq!(users, ["jane", "joe"]);
}

#[tokio::test(start_paused = true)]
async fn control_endpoints_set_faults_and_return_history() {
    let server = TestServer::new();
    let post = async |body| server.send_json(Method::POST, "/sim/faults", &body).await;
    assert_eq!(post(json!({ "api": "throttle", "retry_after": 2, "seconds": 5 })).await.code, 200);
    assert_eq!(server.get("/api/v1/nodes").await.code, 429);

    tokio::time::advance(Duration::from_secs(6)).await;
    assert_eq!(server.get("/api/v1/nodes").await.code, 200);
    assert_eq!(post(json!({ "api": "down" })).await.code, 400, "it could not be undone");
    assert_eq!(post(json!({ "api": "up", "unknown": 1 })).await.code, 400);
    assert_eq!(post(json!({ "webhook": { "name": "w", "code": 403 } })).await.code, 200);

    server.add_pod("x");
    let eviction = json!({ "metadata": { "name": "x" } });
    let path = "/api/v1/namespaces/a/pods/x/eviction";
    assert_eq!(server.send_json(Method::POST, path, &eviction).await.code, 403);

    let history = server.get("/sim/history").await.body;
    assert_eq!((&history[0]["path"], &history[0]["code"]), (&json!(path), &json!(403)));
    assert_eq!(post(json!({ "clear": true })).await.code, 200);
    assert_eq!(server.send_json(Method::POST, path, &eviction).await.code, 201);
}

#[tokio::test]
async fn kube_client_works_with_router_and_endpoint() {
    use k8s_openapi::api::core::v1::{Node, Pod};
    use kube::api::{Api, DeleteParams, ListParams, Patch, PatchParams};

    let server = TestServer::new();
    server.add_node("n");
    server.add_pod("x");
    for client in [
        kube::Client::new(server.api.router(), "default"),
        kube::Client::new(server.api.endpoint(), "default"),
    ] {
        let nodes: Api<Node> = Api::all(client.clone());
        let cordon = Patch::Strategic(json!({ "spec": { "unschedulable": true } }));
        let node = nodes.patch("n", &PatchParams::default(), &cordon).await.unwrap();
        assert_eq!(node.spec.unwrap().unschedulable, Some(true));
        let pods: Api<Pod> = Api::namespaced(client, "a");
        assert_eq!(pods.list(&ListParams::default().limit(1)).await.unwrap().items.len(), 1);
        let missing = pods.delete("none", &DeleteParams::default()).await.unwrap_err();
        assert!(matches!(missing, kube::Error::Api(status) if status.code == 404));
    }
}

#[tokio::test(start_paused = true)]
async fn roles_apply_to_paths_subresources_and_names() {
    let server = TestServer::with_options(Options::default());
    let manifest = "kind: ClusterRole\nmetadata: {name: pitstop-viewer}\nrules:\n\
        - {apiGroups: [''], resources: [pods, pods/portforward], verbs: [get]}\n\
        - {apiGroups: [''], resources: [configmaps], resourceNames: [a], verbs: [get, list]}\n\
        - {apiGroups: [apps], resources: ['*/scale'], verbs: [get]}\n\
        - {nonResourceURLs: ['/livez/*'], verbs: [get]}\n";
    server.api.faults().use_roles(manifest).unwrap();

    for (path, is_allowed) in [
        ("/readyz", true),
        ("/apis/apps/v1", true),
        ("/livez/ping", true),
        ("/readyz/etcd", false),
        ("/metrics", false),
        ("/apis/not.installed/v1/things", false),
        ("/api/v1/namespaces/n/pods/a", true),
        ("/api/v1/namespaces/n/pods/a/log", false),
        ("/api/v1/namespaces/n/pods/a/portforward", false),
        ("/apis/apps/v1/namespaces/n/deployments/a/scale", true),
        ("/apis/apps/v1/namespaces/n/deployments/a", false),
        ("/api/v1/namespaces/n/configmaps/a", true),
        ("/api/v1/namespaces/n/configmaps/b", false),
        ("/api/v1/namespaces/n/configmaps", false),
        ("/api/v1/namespaces/n/configmaps?fieldSelector=metadata.name%3Da", true),
    ] {
        let request = Request::get(path).header("impersonate-user", "viewer").body(Body::empty()).unwrap();
        assert_eq!(server.send(request).await.code != 403, is_allowed, "{path}");
    }
}
