//! Tests that `pitstop check` has no findings on healthy sample clusters of ten distributions
//! (`tests/memory/distributions`).

use axum::body::Body;
use axum::response::Response;
use pitstop::backend::kube::Cluster;
use pitstop::domain::health::finding::collect_findings;
use pitstop::domain::health::gate::Verdict;
use pitstop::engine::gate::{CheckPurpose, GateInput, evaluate_checks};
use pitstop_testkit::env::TestEnv;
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

fn json_response(code: u16, body: &Value) -> Response {
    let head = Response::builder().status(code).header("date", DATE);
    head.body(Body::from(body.to_string())).expect("an answer")
}

/// Responds to a GET request like an API server that holds `objects`.
fn handle_get(objects: &[Value], path: &str) -> Response {
    match path {
        "/readyz" | "/livez" => return json_response(200, &json!("ok")),
        "/version" => {
            return json_response(200, &json!({"major": "1", "minor": "34", "gitVersion": "v1.34.2"}));
        }
        "/apis" => return json_response(200, &json!({"kind": "APIGroupList", "groups": []})),
        _ => {}
    }

    // Skip the `api/v1` or `apis/GROUP/VERSION` prefix.
    let prefix_len = if path.starts_with("/api/") { 2 } else { 3 };
    let parts: Vec<&str> = path.trim_matches('/').split('/').skip(prefix_len).collect();
    let (namespace, rest) = match parts.as_slice() {
        ["namespaces", namespace, rest @ ..] if !rest.is_empty() => (Some(*namespace), rest),
        rest => (None, rest),
    };
    let kind = KINDS.iter().find(|(plural, _)| rest.first() == Some(plural)).map(|(_, kind)| *kind);
    let is_match = |object: &&Value| {
        kind.is_some_and(|kind| object["kind"] == kind)
            && namespace.is_none_or(|namespace| object["metadata"]["namespace"] == namespace)
            && rest.get(1).is_none_or(|name| object["metadata"]["name"] == *name)
    };

    let mut found = objects.iter().filter(is_match);
    if rest.len() < 2 {
        let items: Vec<&Value> = found.collect();
        return json_response(
            200,
            &json!({"kind": "List", "metadata": {"resourceVersion": "1"}, "items": items}),
        );
    }

    found.next().map_or_else(
        || {
            json_response(
                404,
                &json!({"kind": "Status", "status": "Failure", "reason": "NotFound", "code": 404}),
            )
        },
        |object| json_response(200, object),
    )
}

/// Returns a freshly renewed heartbeat Lease for `node`.
fn node_lease(node: &Value) -> Value {
    let name = &node["metadata"]["name"];
    json!({
        "kind": "Lease", "metadata": {"name": name, "namespace": "kube-node-lease"},
        "spec": {"holderIdentity": name, "leaseDurationSeconds": 40, "renewTime": "2026-12-18T08:59:55.000000Z"},
    })
}

/// Checks the named sample and returns the findings and the names of the checks with an unknown verdict.
async fn check_distribution(name: &str) -> (Vec<String>, Vec<String>) {
    let path = format!("{}/tests/memory/distributions/{name}.json", env!("CARGO_MANIFEST_DIR"));
    let text = std::fs::read_to_string(path).expect("a sample");
    let mut objects: Vec<Value> = serde_json::from_str(&text).expect("objects");
    let leases: Vec<Value> = objects.iter().filter(|item| item["kind"] == "Node").map(node_lease).collect();
    objects.extend(leases);

    let objects = Arc::new(objects);
    let router = axum::Router::new().fallback(move |request: axum::extract::Request| {
        let objects = objects.clone();
        async move { handle_get(&objects, request.uri().path()) }
    });

    let mut env = TestEnv::new("minimal");
    env.backends.cluster = Cluster::from_client(kube::Client::new(router, "default"), name);
    env.backends.etcd = None;
    env.backends.hosts = None;

    let gates = evaluate_checks(&GateInput::fetch(&env.backends, None, CheckPurpose::Check).await);
    let clock = pitstop::backend::clock::now();
    let found =
        collect_findings(&gates, clock).into_iter().map(|item| format!("{:?}", item.offender)).collect();
    let unknown = gates.iter().filter(|gate| gate.verdict == Verdict::Unknown);
    (found, unknown.map(|gate| gate.name.to_string()).collect())
}

#[test]
fn healthy_clusters_of_ten_distributions_have_no_findings() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build();
    runtime.expect("a runtime").block_on(async {
        for name in ["aks", "eks", "gke", "k3s", "kops", "kubeadm", "microk8s", "openshift", "rke2", "talos"]
        {
            let (found, mut unknown) = check_distribution(name).await;
            assert!(found.is_empty(), "{name}: {found:#?}");
            // This test queries neither etcd nor the individual API servers.
            unknown.retain(|gate| !matches!(gate.as_str(), "api" | "etcd-quorum" | "etcd-healthy"));
            assert!(unknown.is_empty(), "{name}: {unknown:?}");
        }
    });
}
