//! An actor's Kubernetes client, which sends JSON to the in-memory API server and retries while it is unavailable.

use std::time::Duration;

use axum::body::Body;
use http::{Method, Request, header};
use serde_json::{Value, json};
use tower::ServiceExt as _;

use crate::Pace;
use crate::api::Endpoint;
use crate::scenario::ActorKind;
use crate::store::resources::{PODS, Resource};
use crate::world::Key;

/// The delay between retries.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
const MAX_BODY_BYTES: usize = 64 << 20;

/// A failed API request.
#[derive(Debug)]
pub struct RequestError {
    /// The HTTP status code, or 0 if there was no response.
    pub code: u16,
}

impl RequestError {
    /// Returns `true` if a retry may succeed.
    fn is_transient(&self) -> bool {
        self.code == 0 || self.code == 429 || self.code >= 500
    }
}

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

    async fn send(
        &self,
        method: Method,
        path: &str,
        content_type: &str,
        body: &Value,
    ) -> Result<Value, RequestError> {
        let body = if body.is_null() { Body::empty() } else { Body::from(body.to_string()) };
        let request = Request::builder()
            .method(method)
            .uri(path)
            .header(header::USER_AGENT, self.agent)
            .header(header::CONTENT_TYPE, content_type)
            .body(body)
            .map_err(|_| RequestError { code: 400 })?;
        let response = self.endpoint.clone().oneshot(request).await.map_err(|_| RequestError { code: 0 })?;
        let code = response.status().as_u16();
        let bytes = axum::body::to_bytes(response.into_body(), MAX_BODY_BYTES)
            .await
            .map_err(|_| RequestError { code: 0 })?;
        if code >= 300 {
            return Err(RequestError { code });
        }
        Ok(serde_json::from_slice(&bytes).unwrap_or_default())
    }

    /// Sends a request, retrying transient errors indefinitely.
    async fn send_with_retry(
        &self,
        method: Method,
        path: &str,
        content_type: &str,
        body: &Value,
    ) -> Result<Value, RequestError> {
        loop {
            match self.send(method.clone(), path, content_type, body).await {
                Err(error) if error.is_transient() => {
                    tokio::time::sleep(self.pace.scale(RETRY_INTERVAL)).await;
                }
                response => return response,
            }
        }
    }

    /// Fetches an object, or returns `None` if the request fails.
    pub async fn get(&self, resource: &Resource, key: &Key) -> Option<Value> {
        let path = resource.path(&key.namespace, &key.name);
        self.send_with_retry(Method::GET, &path, "application/json", &Value::Null).await.ok()
    }

    /// Lists the objects that match `field_selector`. An empty selector matches all.
    pub async fn list(&self, resource: &Resource, field_selector: &str) -> Vec<Value> {
        let root =
            if resource.group.is_empty() { "/api".to_owned() } else { format!("/apis/{}", resource.group) };
        let query = if field_selector.is_empty() {
            String::new()
        } else {
            format!("?fieldSelector={field_selector}")
        };
        let path = format!("{root}/{}/{}{query}", resource.version, resource.plural);
        let response = self
            .send_with_retry(Method::GET, &path, "application/json", &Value::Null)
            .await
            .unwrap_or_default();
        response["items"].as_array().cloned().unwrap_or_default()
    }

    /// Applies a merge patch, ignoring errors. An empty `manager` leaves the field manager to default to the user
    /// agent.
    pub async fn patch(&self, resource: &Resource, key: &Key, patch: &Value, manager: &str) {
        let query = if manager.is_empty() { String::new() } else { format!("?fieldManager={manager}") };
        let path = format!("{}{query}", resource.path(&key.namespace, &key.name));
        let _ = self.send_with_retry(Method::PATCH, &path, "application/merge-patch+json", patch).await;
    }

    /// Deletes an object, ignoring errors.
    pub async fn delete(&self, resource: &Resource, key: &Key) {
        let path = resource.path(&key.namespace, &key.name);
        let _ = self.send_with_retry(Method::DELETE, &path, "application/json", &Value::Null).await;
    }

    /// Attempts to evict a pod once. Returns `true` if the eviction was accepted or the pod does not exist.
    pub async fn evict(&self, pod: &Key) -> bool {
        let path = format!("{}/eviction", PODS.path(&pod.namespace, &pod.name));
        let body = json!({
            "apiVersion": "policy/v1", "kind": "Eviction",
            "metadata": { "namespace": pod.namespace, "name": pod.name },
        });
        match self.send(Method::POST, &path, "application/json", &body).await {
            Ok(_) => true,
            Err(error) => error.code == 404,
        }
    }
}
