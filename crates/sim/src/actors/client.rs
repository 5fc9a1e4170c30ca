//! An actor's Kubernetes client, which sends JSON to the in-memory API server and retries while it is
//! unavailable.

use std::time::Duration;

use axum::body::Body;
use http::{Method, Request, header};
use serde_json::{Value, json};
use tower::ServiceExt as _;

use crate::api::Endpoint;
use crate::scenario::ActorKind;
use crate::store::resources::{PODS, Resource};
use crate::world::Key;
use crate::{JsonExt, Pace};

/// The delay between retries.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
const MAX_BODY_BYTES: usize = 64 << 20;

/// An API client with the user and user agent of one kind of actor.
pub struct Client {
    endpoint: Endpoint,
    agent: &'static str,
    pace: Pace,
}

impl Client {
    pub fn new(endpoint: Endpoint, kind: ActorKind, pace: Pace) -> Self {
        let (user, agent) = match kind {
            ActorKind::Kops => ("kubecfg-admin", "kops/v1.34.0"),
            ActorKind::ClusterApi => ("system:serviceaccount:capi-system:capi-manager", "manager/v1.11.3"),
            ActorKind::Kured => ("system:serviceaccount:kube-system:kured", "kured/1.20.0"),
            ActorKind::Hand => ("kubernetes-admin", "kubectl/v1.34.2"),
        };
        Self { endpoint: endpoint.as_user(user), agent, pace }
    }

    /// Sends a request once. The error is the HTTP status code, or `None` if there was no response.
    async fn send(&self, method: Method, path: &str, body: &Value) -> Result<Value, Option<u16>> {
        let content_type =
            if method == Method::PATCH { "application/merge-patch+json" } else { "application/json" };
        let request = Request::builder().method(method).uri(path).header(header::USER_AGENT, self.agent);
        let body = if body.is_null() { Body::empty() } else { Body::from(body.to_string()) };
        let request = request.header(header::CONTENT_TYPE, content_type).body(body).map_err(|_| Some(400))?;
        let response = self.endpoint.clone().oneshot(request).await.map_err(|_| None)?;
        let code = response.status().as_u16();
        let bytes = axum::body::to_bytes(response.into_body(), MAX_BODY_BYTES).await.map_err(|_| None)?;
        if code >= 300 { Err(Some(code)) } else { Ok(serde_json::from_slice(&bytes).unwrap_or_default()) }
    }

    /// Sends a request, retrying transient errors indefinitely. Returns `None` after any other error.
    async fn send_with_retry(&self, method: Method, path: &str, body: &Value) -> Option<Value> {
        loop {
            match self.send(method.clone(), path, body).await {
                Err(None | Some(429 | 500..)) => tokio::time::sleep(self.pace.scale(RETRY_INTERVAL)).await,
                response => return response.ok(),
            }
        }
    }

    /// Fetches an object, or returns `None` if the request fails.
    pub async fn get(&self, resource: &Resource, key: &Key) -> Option<Value> {
        self.send_with_retry(Method::GET, &resource.path(&key.namespace, &key.name), &Value::Null).await
    }

    /// Lists the objects that match `field_selector`. An empty selector matches all.
    pub async fn list(&self, resource: &Resource, field_selector: &str) -> Vec<Value> {
        let query = if field_selector.is_empty() { "" } else { "?fieldSelector=" };
        let path = format!("/{}/{}{query}{field_selector}", resource.group_path(), resource.plural);
        let response = self.send_with_retry(Method::GET, &path, &Value::Null).await.unwrap_or_default();
        response["items"].items().to_vec()
    }

    /// Applies a merge patch, ignoring errors. An empty `manager` leaves the field manager to default to the
    /// user agent.
    pub async fn patch(&self, resource: &Resource, key: &Key, patch: &Value, manager: &str) {
        let query = if manager.is_empty() { String::new() } else { format!("?fieldManager={manager}") };
        let path = format!("{}{query}", resource.path(&key.namespace, &key.name));
        self.send_with_retry(Method::PATCH, &path, patch).await;
    }

    /// Deletes an object, ignoring errors.
    pub async fn delete(&self, resource: &Resource, key: &Key) {
        self.send_with_retry(Method::DELETE, &resource.path(&key.namespace, &key.name), &Value::Null).await;
    }

    /// Attempts to evict a pod once. Returns `true` if the eviction was accepted or the pod does not exist.
    pub async fn evict(&self, pod: &Key) -> bool {
        let path = format!("{}/eviction", PODS.path(&pod.namespace, &pod.name));
        let body = json!({
            "apiVersion": "policy/v1", "kind": "Eviction",
            "metadata": { "namespace": pod.namespace, "name": pod.name },
        });
        matches!(self.send(Method::POST, &path, &body).await, Ok(_) | Err(Some(404)))
    }
}
