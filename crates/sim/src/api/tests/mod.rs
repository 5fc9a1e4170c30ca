//! Tests that call the API server through its router, and their shared fixture.

mod custom;
mod evictions;
mod faults;
mod kubectl;
mod logs;
mod reads;
mod watches;
mod writes;

use axum::body::Body;
use futures::StreamExt;
use http::{HeaderMap, Method, Request};
use serde_json::{Value, json};
use tower::ServiceExt;

use super::{Api, Faults, Options};
use crate::Store;
use crate::store::meta;
use crate::store::resources::{self, NAMESPACES, NODES, POD_DISRUPTION_BUDGETS, PODS};

/// An API server whose store has the namespaces `a`, `default` and `kube-system`.
pub(super) struct TestServer {
    pub(super) api: Api,
    pub(super) store: Store,
}

/// A fully buffered HTTP response.
#[derive(Debug)]
pub(super) struct TestResponse {
    pub(super) code: u16,
    /// The body parsed as JSON, or null if it is not JSON.
    pub(super) body: Value,
    pub(super) text: String,
    pub(super) headers: HeaderMap,
}

impl TestServer {
    pub(super) fn new() -> TestServer {
        TestServer::with_options(Options::default())
    }

    pub(super) fn with_options(options: Options) -> TestServer {
        let store = Store::new();
        for name in ["a", "default", "kube-system"] {
            let namespace = json!({ "metadata": { "name": name }, "status": { "phase": "Active" } });
            store.create(&NAMESPACES, namespace).unwrap();
        }
        let api = Api::new(store.clone(), Faults::new(), options);
        TestServer { api, store }
    }

    pub(super) fn add_node(&self, name: &str) {
        let node = json!({ "metadata": { "name": name, "labels": { "host": name } }, "spec": {}, "status": {
            "conditions": [{ "type": "Ready", "status": "True" }] } });
        self.store.create(&NODES, node).unwrap();
    }

    /// Creates a running, ready pod with the label `app=web` in namespace `a`.
    pub(super) fn add_pod(&self, name: &str) {
        self.store.create(&PODS, pod(name)).unwrap();
    }

    /// Creates a PDB with the given status that selects `app=web` in namespace `a`.
    pub(super) fn add_pdb(&self, name: &str, status: &Value) {
        let pdb = json!({
            "metadata": { "name": name, "namespace": "a" },
            "spec": { "minAvailable": 1, "selector": { "matchLabels": { "app": "web" } } }, "status": status,
        });
        self.store.create(&POD_DISRUPTION_BUDGETS, pdb).unwrap();
    }

    pub(super) async fn send(&self, request: Request<Body>) -> TestResponse {
        let response = self.api.router().oneshot(request).await.unwrap();
        let (parts, body) = response.into_parts();
        let bytes = axum::body::to_bytes(body, usize::MAX).await.unwrap();
        let text = String::from_utf8(bytes.to_vec()).unwrap();
        let body = serde_json::from_str(&text).unwrap_or_default();
        TestResponse { code: parts.status.as_u16(), body, text, headers: parts.headers }
    }

    pub(super) async fn get(&self, path: &str) -> TestResponse {
        self.send(Request::get(path).body(Body::empty()).unwrap()).await
    }

    pub(super) async fn send_json(&self, method: Method, path: &str, body: &Value) -> TestResponse {
        self.send_with_content_type(method, path, "application/json", body).await
    }

    pub(super) async fn send_with_content_type(
        &self,
        method: Method,
        path: &str,
        content_type: &str,
        body: &Value,
    ) -> TestResponse {
        let request = Request::builder()
            .method(method)
            .uri(path)
            .header("content-type", content_type)
            .header("user-agent", "tester/1.0")
            .body(Body::from(body.to_string()))
            .unwrap();
        self.send(request).await
    }

    pub(super) async fn patch(&self, path: &str, patch_type: &str, body: &Value) -> TestResponse {
        self.send_with_content_type(Method::PATCH, path, &format!("application/{patch_type}"), body).await
    }

    /// Opens a watch and returns its event stream.
    pub(super) async fn watch(&self, path: &str) -> WatchStream {
        let request = Request::get(path).body(Body::empty()).unwrap();
        let response = self.api.router().oneshot(request).await.unwrap();
        assert_eq!(response.status(), 200);
        WatchStream { body: response.into_body().into_data_stream() }
    }
}

/// An open watch. Each body frame holds one event.
pub(super) struct WatchStream {
    body: axum::body::BodyDataStream,
}

impl WatchStream {
    /// Returns the next event, or `None` if the watch has ended.
    pub(super) async fn next(&mut self) -> Option<Value> {
        let frame = self.body.next().await?.ok()?;
        Some(serde_json::from_slice(&frame).unwrap())
    }

    /// Returns the type and object name of the next event.
    pub(super) async fn next_type_and_name(&mut self) -> (String, String) {
        let event = self.next().await.unwrap();
        (event["type"].as_str().unwrap().to_owned(), meta::name(&event["object"]).to_owned())
    }
}

pub(super) fn pod(name: &str) -> Value {
    json!({
        "metadata": { "name": name, "namespace": "a", "labels": { "app": "web" } },
        "spec": { "nodeName": "n", "terminationGracePeriodSeconds": 30, "containers": [{ "name": "c", "image": "i" }] },
        "status": { "phase": "Running", "conditions": [{ "type": "Ready", "status": "True" }] },
    })
}

#[tokio::test]
async fn serves_every_resource_at_its_path() {
    let server = TestServer::new();
    for resource in resources::ALL {
        let path = resource.path("a", "x");
        let collection = path.rsplit_once('/').unwrap().0;
        let response = server.get(collection).await;
        assert_eq!(response.code, 200, "{collection}");
        assert_eq!(response.body["kind"], format!("{}List", resource.kind));
        assert_eq!(server.get(&path).await.code, 404, "{path}");
    }
}
