//! An in-memory mock API server for client tests.

use super::Cluster;
use crate::domain::config::Policy;
use crate::domain::guard::{Confirmation, GuardInput, Permit, Request, grant};
use crate::domain::ids::PodKey;
use crate::domain::plan::Kind;
use axum::body::Body;
use axum::response::Response;
use serde_json::{Value, json};
use std::sync::{Arc, Mutex};

/// A request received by the mock server.
#[derive(Debug, Clone)]
pub(super) struct SeenRequest {
    pub method: String,
    pub uri: String,
    /// The `Content-Type` header.
    pub kind: String,
    pub body: Value,
}

/// The requests received by the mock server, in order.
#[derive(Clone, Default)]
pub(super) struct RequestLog(Arc<Mutex<Vec<SeenRequest>>>);

impl RequestLog {
    pub(super) fn all(&self) -> Vec<SeenRequest> {
        self.0.lock().unwrap().clone()
    }

    /// Counts the requests with this method whose URI contains `substring`.
    pub(super) fn count(&self, method: &str, part: &str) -> usize {
        self.all().iter().filter(|seen| seen.method == method && seen.uri.contains(part)).count()
    }
}

/// Returns a cluster whose API server responds using `handler`, and the log of its requests.
pub(super) fn cluster<F, Fut>(answer: F) -> (Cluster, RequestLog)
where
    F: Fn(SeenRequest) -> Fut + Clone + Send + Sync + 'static,
    Fut: Future<Output = Response> + Send + 'static,
{
    let journal = RequestLog::default();
    let kept = journal.clone();
    let router = axum::Router::new().fallback(move |request: axum::extract::Request| {
        let (answer, kept) = (answer.clone(), kept.clone());
        async move {
            let (parts, body) = request.into_parts();
            let bytes = axum::body::to_bytes(body, 1 << 20).await.unwrap();
            let seen = SeenRequest {
                method: parts.method.to_string(),
                uri: parts.uri.to_string(),
                kind: parts
                    .headers
                    .get("content-type")
                    .map(|v| v.to_str().unwrap().to_owned())
                    .unwrap_or_default(),
                body: serde_json::from_slice(&bytes).unwrap_or(Value::Null),
            };
            kept.0.lock().unwrap().push(seen.clone());
            answer(seen).await
        }
    });
    (Cluster::from_client(::kube::Client::new(router, "default"), "test"), journal)
}

/// Returns a response with a JSON body.
pub(super) fn answer(code: u16, body: &Value) -> Response {
    Response::builder().status(code).body(Body::from(body.to_string())).unwrap()
}

/// Returns an error response with a `Status` body.
pub(super) fn failure(code: u16, reason: &str, message: &str) -> Response {
    answer(code, &status(code, reason, message))
}

/// Returns a failure `Status` object.
pub(super) fn status(code: u16, reason: &str, message: &str) -> Value {
    json!({"kind": "Status", "apiVersion": "v1", "status": "Failure", "code": code, "reason": reason, "message": message})
}

/// Grants a permit for a run of `kind` on `node`.
pub(super) fn permit(kind: Kind, node: &str) -> Permit {
    let request = Request::new(kind, vec![node.into()]);
    let world = GuardInput::default();
    grant(&Policy::default(), &request, world, Confirmation::Flag { context: None }).unwrap()
}

/// Returns the key of a pod in the `shop` namespace.
pub(super) fn pod(name: &str, uid: &str) -> PodKey {
    PodKey { namespace: "shop".into(), name: name.into(), uid: uid.into() }
}

/// Grants a permit to apply `remedy` to a PDB.
pub(super) fn resolve_permit(
    budget: crate::domain::ids::BudgetKey,
    remedy: crate::domain::remedy::Remedy,
) -> Permit {
    let targets = Vec::new();
    let chosen =
        crate::domain::remedy::Resolution { budget, remedy, targets, is_unsure: false, healthy: None };
    let request = Request { resolve: Some(chosen), ..Request::new(Kind::Resolve, Vec::new()) };
    let world = GuardInput::default();
    grant(&Policy::default(), &request, world, Confirmation::Flag { context: None }).unwrap()
}
