//! Tests for detecting other tools, using objects as their controllers write them.

use super::*;
use axum::response::{IntoResponse, Response};
use pitstop_domain::FailureKind;
use serde_json::{Value, json};

fn json_response(code: u16, body: &Value) -> Response {
    (http::StatusCode::from_u16(code).unwrap(), body.to_string()).into_response()
}

fn api_group(name: &str, version: &str) -> Value {
    json!({"name": name, "preferredVersion": {"groupVersion": format!("{name}/{version}"), "version": version}})
}

fn fixture(uri: &http::Uri) -> Option<Value> {
    let now = "2026-01-02T03:04:05Z";
    Some(match uri.path() {
        "/apis" => json!({"kind": "APIGroupList", "groups": [
            api_group("upgrade.cattle.io", "v1"), api_group("cluster.x-k8s.io", "v1beta2"),
            api_group("nodemaintenance.medik8s.io", "v1beta1"),
        ]}),
        "/apis/upgrade.cattle.io/v1/plans" => json!({"items": [
            {"metadata": {"name": "k3s-server", "namespace": "system-upgrade"}, "status": {"applying": ["worker-1"]}},
            {"metadata": {"name": "idle", "namespace": "system-upgrade"}, "status": {"applying": null}},
        ]}),
        "/apis/batch/v1/jobs" => json!({"items": [
            {"metadata": {"name": "apply-k3s", "namespace": "system-upgrade",
                          "labels": {"upgrade.cattle.io/node": "worker-1"}},
             "status": {"active": 1, "startTime": now}},
            {"metadata": {"name": "over", "namespace": "system-upgrade"}, "status": {"succeeded": 1}},
        ]}),
        "/apis/cluster.x-k8s.io/v1beta2/machines" => json!({"items": [
            {"metadata": {"name": "m-1", "namespace": "capi", "deletionTimestamp": now},
             "status": {"nodeRef": {"name": "worker-2"}}},
            {"metadata": {"name": "m-2", "namespace": "capi"}, "status": {}},
            // This Machine belongs to another cluster whose node has the same name.
            {"metadata": {"name": "m-1", "namespace": "edge", "deletionTimestamp": now},
             "status": {"nodeRef": {"name": "worker-2"}}},
            {"metadata": {"name": "m-9", "namespace": "capi", "deletionTimestamp": now},
             "status": {"nodeRef": {"name": "worker-3"}}},
        ]}),
        "/api/v1/nodes" => json!({"items": [
            {"metadata": {"name": "worker-2", "annotations": {
                "cluster.x-k8s.io/machine": "m-1", "cluster.x-k8s.io/cluster-namespace": "capi"}}},
            {"metadata": {"name": "worker-3"}},
        ]}),
        "/apis/coordination.k8s.io/v1/namespaces/medik8s-leases/leases" => json!({"items": [
            {"metadata": {"name": "node-worker-3"},
             "spec": {"holderIdentity": "node-maintenance", "leaseDurationSeconds": 3600, "renewTime": now}},
            {"metadata": {"name": "node-old"},
             "spec": {"holderIdentity": "node-maintenance", "leaseDurationSeconds": 10, "renewTime": now}},
        ]}),
        _ => return None,
    })
}

#[tokio::test]
async fn reports_active_tools_and_unreadable_groups() {
    let router = axum::Router::new().fallback(|uri: http::Uri| async move {
        if uri.path().contains("nodemaintenances") {
            let body = json!({"kind": "Status", "status": "Failure", "code": 403, "message": "no"});
            return json_response(403, &body);
        }
        fixture(&uri).map_or_else(|| json_response(404, &json!({})), |body| json_response(200, &body))
    });

    let api = Cluster::from_client(::kube::Client::new(router, "default"), "test");
    let now = pitstop_domain::base::time::Stamp::parse("2026-01-02T03:10:00Z").unwrap();
    let results = api.detect_other_tools(now).await;
    let mut active: Vec<(String, String)> = results
        .iter()
        .filter_map(|result| result.as_ref().ok())
        .flatten()
        .map(|actor| (actor.tool.clone(), actor.node.as_ref().map(ToString::to_string).unwrap_or_default()))
        .collect();
    active.sort();

    let pair = |tool: &str, node: &str| (tool.to_owned(), node.to_owned());
    let upgrade = pair("system-upgrade-controller", "worker-1");
    assert_eq!(
        active,
        [
            pair("Cluster API", "worker-2"),
            pair("node-maintenance lease", "worker-3"),
            upgrade.clone(),
            upgrade
        ]
    );

    let failed: Vec<FailureKind> =
        results.iter().filter_map(|result| result.as_ref().err()).map(|error| error.kind).collect();
    assert_eq!(failed, [FailureKind::Forbidden]);
}
