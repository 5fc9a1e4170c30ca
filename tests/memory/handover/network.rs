//! A suspendable network that simulates SIGSTOP by holding a process's requests until it is resumed.

use http::{Method, Request};
use kube::client::Body;
use pitstop::backend::kube::Cluster;
use pitstop::sim;
use std::sync::{Arc, Mutex};
use tokio::sync::watch;
use tower::ServiceExt;

#[derive(Clone)]
pub struct Network {
    is_up: watch::Sender<bool>,
    /// Rejects requests whose path contains this string with 403.
    pub denies: Option<&'static str>,
    /// Suspends the network after a successful write to a path that contains this string.
    pub stops_after: Option<&'static str>,
    changes: Arc<Mutex<Vec<String>>>,
}

impl Default for Network {
    fn default() -> Self {
        Self { is_up: watch::Sender::new(true), denies: None, stops_after: None, changes: Arc::default() }
    }
}

impl Network {
    pub fn cluster(&self, sim: &Arc<sim::Cluster>) -> Cluster {
        let (network, sim) = (self.clone(), sim.clone());
        let connect = move || {
            let (network, endpoint) = (network.clone(), sim.endpoint());
            let send = move |request: Request<Body>| network.clone().send(endpoint.clone(), request);
            kube::Client::new(tower::service_fn(send), "default")
        };
        Cluster::from_connections(connect, "sim")
    }

    async fn send(
        self,
        endpoint: sim::api::Endpoint,
        request: Request<Body>,
    ) -> std::io::Result<axum::response::Response> {
        let _ = self.is_up.subscribe().wait_for(|is_up| *is_up).await;
        let (method, path) = (request.method().clone(), request.uri().path().to_owned());
        if self.denies.is_some_and(|part| path.contains(part)) {
            return Ok(refusal());
        }
        let response = endpoint.oneshot(request).await?;
        // Access reviews do not count as writes.
        if method != Method::GET && response.status().is_success() && !path.starts_with("/apis/auth") {
            self.changes.lock().unwrap().push(format!("{method} {path}"));
            if self.stops_after.is_some_and(|part| path.contains(part)) {
                self.stop();
            }
        }
        Ok(response)
    }

    /// Holds all further requests and clears the recorded writes.
    pub fn stop(&self) {
        self.is_up.send_replace(false);
        self.changes.lock().unwrap().clear();
    }

    pub fn wake(&self) {
        self.is_up.send_replace(true);
    }

    /// Returns the successful writes since the network was created or last suspended.
    pub fn changes(&self) -> Vec<String> {
        self.changes.lock().unwrap().clone()
    }
}

fn refusal() -> axum::response::Response {
    let status = serde_json::json!({
        "kind": "Status", "apiVersion": "v1", "status": "Failure", "reason": "Forbidden", "code": 403,
        "message": "configmaps \"pitstop\" is forbidden",
    });
    axum::response::Response::builder().status(403).body(status.to_string().into()).unwrap()
}
