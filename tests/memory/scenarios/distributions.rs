//! Tests that `pitstop check` has no findings on healthy sample clusters of ten distributions
//! (`tests/memory/distributions`).

use crate::stage::Stage;
use axum::body::Body;
use axum::response::Response;
use pitstop::backend::kube::Cluster;
use pitstop::domain::finding::findings;
use pitstop::domain::gate::Verdict;
use pitstop::engine::gate::{GateInput, ReadingPurpose, judge};
use serde_json::{Value, json};
use std::sync::Arc;

/// The time at which the samples are valid. The mock server's clock is fixed to it.
const DATE: &str = "Fri, 18 Dec 2026 09:00:00 GMT";

const KINDS: [(&str, &str); 5] = [
    ("nodes", "Node"),
    ("pods", "Pod"),
    ("leases", "Lease"),
    ("endpointslices", "EndpointSlice"),
    ("poddisruptionbudgets", "PodDisruptionBudget"),
];

fn answer(code: u16, body: &Value) -> Response {
    let head = Response::builder().status(code).header("date", DATE);
    head.body(Body::from(body.to_string())).expect("an answer")
}

/// Responds to a GET request like an API server that holds `objects`.
fn serve(objects: &[Value], path: &str) -> Response {
    match path {
        "/readyz" | "/livez" => return answer(200, &json!("ok")),
        "/version" => return answer(200, &json!({"major": "1", "minor": "34", "gitVersion": "v1.34.2"})),
        "/apis" => return answer(200, &json!({"kind": "APIGroupList", "groups": []})),
        _ => {}
    }
    // Skip the `api/v1` or `apis/GROUP/VERSION` prefix.
    let from = if path.starts_with("/api/") { 2 } else { 3 };
    let parts: Vec<&str> = path.trim_matches('/').split('/').skip(from).collect();
    let (namespace, rest) = match parts.as_slice() {
        ["namespaces", namespace, rest @ ..] if !rest.is_empty() => (Some(*namespace), rest),
        rest => (None, rest),
    };
    let kind = KINDS.iter().find(|(plural, _)| rest.first() == Some(plural)).map(|(_, kind)| *kind);
    let is_meant = |object: &&Value| {
        kind.is_some_and(|kind| object["kind"] == kind)
            && namespace.is_none_or(|namespace| object["metadata"]["namespace"] == namespace)
            && rest.get(1).is_none_or(|name| object["metadata"]["name"] == *name)
    };
    let mut found = objects.iter().filter(is_meant);
    if rest.len() < 2 {
        let items: Vec<&Value> = found.collect();
        return answer(200, &json!({"kind": "List", "metadata": {"resourceVersion": "1"}, "items": items}));
    }
    found.next().map_or_else(
        || answer(404, &json!({"kind": "Status", "status": "Failure", "reason": "NotFound", "code": 404})),
        |object| answer(200, object),
    )
}

/// Returns a freshly renewed heartbeat Lease for `node`.
fn beat(node: &Value) -> Value {
    let name = &node["metadata"]["name"];
    json!({
        "kind": "Lease", "metadata": {"name": name, "namespace": "kube-node-lease"},
        "spec": {"holderIdentity": name, "leaseDurationSeconds": 40, "renewTime": "2026-12-18T08:59:55.000000Z"},
    })
}

/// Checks the named sample and returns the findings and the names of the checks with an unknown verdict.
async fn check(name: &str) -> (Vec<String>, Vec<String>) {
    let path = format!("{}/tests/memory/distributions/{name}.json", env!("CARGO_MANIFEST_DIR"));
    let text = std::fs::read_to_string(path).expect("a sample");
    let mut objects: Vec<Value> = serde_json::from_str(&text).expect("objects");
    let beats: Vec<Value> = objects.iter().filter(|one| one["kind"] == "Node").map(beat).collect();
    objects.extend(beats);
    let objects = Arc::new(objects);
    let router = axum::Router::new().fallback(move |request: axum::extract::Request| {
        let objects = objects.clone();
        async move { serve(&objects, request.uri().path()) }
    });
    let mut stage = Stage::new("minimal");
    stage.backends.cluster = Cluster::from_client(kube::Client::new(router, "default"), name);
    (stage.backends.etcd, stage.backends.hosts) = (None, None);
    let gates = judge(&GateInput::read(&stage.backends, None, ReadingPurpose::Check).await);
    let clock = pitstop::backend::clock::now();
    let found = findings(&gates, clock).into_iter().map(|one| format!("{:?}", one.offender)).collect();
    let untold = gates.iter().filter(|gate| gate.verdict == Verdict::Unknown);
    (found, untold.map(|gate| gate.name.to_string()).collect())
}

#[test]
fn healthy_clusters_of_ten_distributions_have_no_findings() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build();
    runtime.expect("a runtime").block_on(async {
        for name in ["aks", "eks", "gke", "k3s", "kops", "kubeadm", "microk8s", "openshift", "rke2", "talos"]
        {
            let (found, mut untold) = check(name).await;
            assert!(found.is_empty(), "{name}: {found:#?}");
            // This test queries neither etcd nor the individual API servers.
            untold.retain(|gate| !matches!(gate.as_str(), "api" | "etcd-quorum" | "etcd-healthy"));
            assert!(untold.is_empty(), "{name}: {untold:?}");
        }
    });
}
