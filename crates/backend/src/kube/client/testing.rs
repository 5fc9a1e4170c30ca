//! An in-memory mock API server for client tests.

use crate::kube::Cluster;
use axum::body::Body;
use axum::response::Response;
use pitstop_domain::run::guard::grant;
use pitstop_domain::{Confirmation, GuardInput, Kind, Permit, PodKey, Policy, Request};
use serde_json::{Value, json};
use std::sync::{Arc, Mutex};

/// A request received by the mock server.
#[derive(Debug, Clone)]
pub(in crate::kube) struct RecordedRequest {
    pub method: String,
    pub uri: String,
    /// The `Content-Type` header.
    pub content_type: String,
    pub body: Value,
}

/// The requests received by the mock server, in order.
#[derive(Clone, Default)]
pub(in crate::kube) struct RequestLog(Arc<Mutex<Vec<RecordedRequest>>>);

impl RequestLog {
    pub(in crate::kube) fn all(&self) -> Vec<RecordedRequest> {
        self.0.lock().unwrap().clone()
    }

    /// Counts the requests with this method whose URI contains `substring`.
    pub(in crate::kube) fn count(&self, method: &str, substring: &str) -> usize {
        self.all()
            .iter()
            .filter(|request| request.method == method && request.uri.contains(substring))
            .count()
    }
}

/// Returns a cluster whose API server responds using `handler`, and the log of its requests.
pub(in crate::kube) fn mock_cluster<F, Fut>(handler: F) -> (Cluster, RequestLog)
where
    F: Fn(RecordedRequest) -> Fut + Clone + Send + Sync + 'static,
    Fut: Future<Output = Response> + Send + 'static,
{
    let log = RequestLog::default();
    let shared_log = log.clone();
    let router = axum::Router::new().fallback(move |request: axum::extract::Request| {
        let handler = handler.clone();
        let shared_log = shared_log.clone();
        async move {
            let (parts, body) = request.into_parts();
            let bytes = axum::body::to_bytes(body, 1 << 20).await.unwrap();
            let recorded = RecordedRequest {
                method: parts.method.to_string(),
                uri: parts.uri.to_string(),
                content_type: parts
                    .headers
                    .get("content-type")
                    .map(|v| v.to_str().unwrap().to_owned())
                    .unwrap_or_default(),
                body: serde_json::from_slice(&bytes).unwrap_or(Value::Null),
            };
            shared_log.0.lock().unwrap().push(recorded.clone());
            handler(recorded).await
        }
    });
    (Cluster::from_client(::kube::Client::new(router, "default"), "test"), log)
}

/// Returns a response with a JSON body.
pub(in crate::kube) fn json_response(code: u16, body: &Value) -> Response {
    Response::builder().status(code).body(Body::from(body.to_string())).unwrap()
}

/// Returns an error response with a `Status` body.
pub(in crate::kube) fn error_response(code: u16, reason: &str, message: &str) -> Response {
    json_response(code, &failure_status(code, reason, message))
}

/// Returns a failure `Status` object.
pub(in crate::kube) fn failure_status(code: u16, reason: &str, message: &str) -> Value {
    json!({"kind": "Status", "apiVersion": "v1", "status": "Failure", "code": code, "reason": reason, "message": message})
}

/// Grants a permit for a run of `kind` on `node`.
pub(in crate::kube) fn permit(kind: Kind, node: &str) -> Permit {
    let request = Request::new(kind, vec![node.into()]);
    let input = GuardInput::default();
    grant(&Policy::default(), &request, input, Confirmation::Flag { context: None }).unwrap()
}

/// Returns the key of a pod in the `shop` namespace.
pub(in crate::kube) fn pod_key(name: &str, uid: &str) -> PodKey {
    PodKey { namespace: "shop".into(), name: name.into(), uid: uid.into() }
}

/// Grants a permit to apply `remedy` to a PDB.
pub(in crate::kube) fn resolve_permit(
    budget: pitstop_domain::base::ids::BudgetKey,
    remedy: pitstop_domain::remedy::Remedy,
) -> Permit {
    let targets = Vec::new();
    let resolution = pitstop_domain::remedy::Resolution {
        reconciler: None,
        budget,
        remedy,
        targets,
        ready_while_cordoned: None,
        awaits_cordon: false,
        is_unreplaced: false,
        causes_downtime: false,
        is_unsure: false,
        healthy: None,
        pending: pitstop_domain::remedy::PendingNodes::default(),
    };

    let request = Request { resolve: Some(resolution), ..Request::new(Kind::Resolve, Vec::new()) };
    let input = GuardInput::default();
    grant(&Policy::default(), &request, input, Confirmation::Flag { context: None }).unwrap()
}
