//! Tests for custom resources and their definitions.

use http::Method;
use serde_json::json;

use super::Bench;

const POOLS: &str = "/apis/bugs.example.net/v1/namespaces/a/brokerpools";
const DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";

#[tokio::test]
async fn a_definition_brings_a_kind_that_can_be_scaled_and_takes_it_along() {
    let bench = Bench::new();
    assert_eq!(bench.get(POOLS).await.code, 404);
    let definition = json!({
        "metadata": { "name": "brokerpools.bugs.example.net" },
        "spec": {
            "group": "bugs.example.net", "scope": "Namespaced",
            "names": { "plural": "brokerpools", "singular": "brokerpool", "kind": "BrokerPool" },
            "versions": [{ "name": "v1", "served": true, "storage": true, "subresources": {
                "status": {}, "scale": { "specReplicasPath": ".spec.replicas", "statusReplicasPath": ".status.replicas" } } }],
        },
    });
    let made = bench.send_json(Method::POST, DEFINITIONS, &definition).await;
    assert_eq!(made.code, 201, "{}", made.text);
    assert_eq!(made.body["status"]["conditions"][1]["type"], "Established");
    let pool = json!({ "metadata": { "name": "events" }, "spec": { "replicas": 3 } });
    assert_eq!(bench.send_json(Method::POST, POOLS, &pool).await.code, 201);
    let scale = bench.get(&format!("{POOLS}/events/scale")).await;
    assert_eq!((scale.code, &scale.body["spec"]["replicas"]), (200, &json!(3)));
    let patch = json!({ "spec": { "replicas": 4 } });
    let scaled = bench.patch(&format!("{POOLS}/events/scale"), "merge-patch+json", &patch).await;
    assert_eq!(scaled.code, 200, "{}", scaled.text);
    assert_eq!(bench.get(&format!("{POOLS}/events")).await.body["spec"]["replicas"], 4);
    let merged = bench.patch(&format!("{POOLS}/events"), "strategic-merge-patch+json", &patch).await;
    assert_eq!(merged.code, 415);
    let discovered = bench.get("/apis/bugs.example.net/v1").await;
    assert_eq!(discovered.body["resources"][0]["kind"], "BrokerPool");
    let gone = format!("{DEFINITIONS}/brokerpools.bugs.example.net");
    assert_eq!(bench.send_json(Method::DELETE, &gone, &json!({})).await.code, 200);
    assert_eq!(bench.get(POOLS).await.code, 404);
}
