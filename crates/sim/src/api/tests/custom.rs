//! Tests for custom resources and their definitions.

use http::Method;
use serde_json::json;

use super::TestServer;

const POOLS: &str = "/apis/bugs.example.net/v1/namespaces/a/brokerpools";
const CRDS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";

#[tokio::test]
async fn serves_scalable_custom_resource_until_crd_is_deleted() {
    let server = TestServer::new();
    assert_eq!(server.get(POOLS).await.code, 404);

    let crd = json!({
        "metadata": { "name": "brokerpools.bugs.example.net" },
        "spec": {
            "group": "bugs.example.net", "scope": "Namespaced",
            "names": { "plural": "brokerpools", "singular": "brokerpool", "kind": "BrokerPool" },
            "versions": [{ "name": "v1", "served": true, "storage": true, "subresources": {
                "status": {}, "scale": { "specReplicasPath": ".spec.replicas", "statusReplicasPath": ".status.replicas" } } }],
        },
    });

    let created = server.send_json(Method::POST, CRDS, &crd).await;
    assert_eq!(created.code, 201, "{}", created.text);
    assert_eq!(created.body["status"]["conditions"][1]["type"], "Established");

    let pool = json!({ "metadata": { "name": "events" }, "spec": { "replicas": 3 } });
    assert_eq!(server.send_json(Method::POST, POOLS, &pool).await.code, 201);
    let scale = server.get(&format!("{POOLS}/events/scale")).await;
    assert_eq!((scale.code, &scale.body["spec"]["replicas"]), (200, &json!(3)));

    let patch = json!({ "spec": { "replicas": 4 } });
    let scaled = server.patch(&format!("{POOLS}/events/scale"), "merge-patch+json", &patch).await;
    assert_eq!(scaled.code, 200, "{}", scaled.text);
    assert_eq!(server.get(&format!("{POOLS}/events")).await.body["spec"]["replicas"], 4);

    let merged = server.patch(&format!("{POOLS}/events"), "strategic-merge-patch+json", &patch).await;
    assert_eq!(merged.code, 415);
    let discovered = server.get("/apis/bugs.example.net/v1").await;
    assert_eq!(discovered.body["resources"][0]["kind"], "BrokerPool");

    let crd_path = format!("{CRDS}/brokerpools.bugs.example.net");
    assert_eq!(server.send_json(Method::DELETE, &crd_path, &json!({})).await.code, 200);
    assert_eq!(server.get(POOLS).await.code, 404);
}
