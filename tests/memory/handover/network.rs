//! A suspendable network that simulates SIGSTOP by holding a process's requests until it is resumed.

use http::{Method, Request};
use kube::client::Body;
use pitstop::backend::kube::Cluster;
use pitstop::sim;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::watch;
use tower::ServiceExt;

#[derive(Clone)]
pub struct Network {
    is_up: watch::Sender<bool>,
    /// Rejects requests whose path contains this string with 403.
    pub forbidden_path: Option<&'static str>,
    /// Suspends the network after a successful write to a path that contains this string.
    pub suspend_after_write: Option<&'static str>,
    /// Delays each request, so that a test sees a step start before the step can send anything.
    pub latency: Option<Duration>,
    /// Replaces the time in the API server's responses.
    pub date: Option<&'static str>,
    writes: Arc<Mutex<Vec<String>>>,
}

impl Default for Network {
    fn default() -> Self {
        Self {
            is_up: watch::Sender::new(true),
            forbidden_path: None,
            suspend_after_write: None,
            latency: None,
            date: None,
            writes: Arc::default(),
        }
    }
}

impl Network {
    pub fn cluster(&self, sim: &Arc<sim::Cluster>) -> Cluster {
        let network = self.clone();
        let sim = sim.clone();
        let connect = move || {
            let network = network.clone();
            let endpoint = sim.endpoint();
            let send = move |request: Request<Body>| network.clone().send(endpoint.clone(), request);
            kube::Client::new(tower::service_fn(send), "default")
        };
        Cluster::from_client_factory(connect, "sim")
    }

    async fn send(
        self,
        endpoint: sim::api::Endpoint,
        request: Request<Body>,
    ) -> std::io::Result<axum::response::Response> {
        if let Some(latency) = self.latency {
            tokio::time::sleep(latency).await;
        }

        let _ = self.is_up.subscribe().wait_for(|is_up| *is_up).await;
        let method = request.method().clone();
        let path = request.uri().path().to_owned();
        if self.forbidden_path.is_some_and(|part| path.contains(part)) {
            return Ok(forbidden_response());
        }

        let mut response = endpoint.oneshot(request).await?;
        if let Some(date) = self.date {
            response.headers_mut().insert(http::header::DATE, http::HeaderValue::from_static(date));
        }

        // Access reviews do not count as writes.
        if method != Method::GET && response.status().is_success() && !path.starts_with("/apis/auth") {
            self.writes.lock().unwrap().push(format!("{method} {path}"));
            if self.suspend_after_write.is_some_and(|part| path.contains(part)) {
                self.suspend();
            }
        }
        Ok(response)
    }

    /// Holds all further requests and clears the recorded writes.
    pub fn suspend(&self) {
        self.is_up.send_replace(false);
        self.writes.lock().unwrap().clear();
    }

    pub fn resume(&self) {
        self.is_up.send_replace(true);
    }

    /// Returns the successful writes since the network was created or last suspended.
    pub fn writes(&self) -> Vec<String> {
        self.writes.lock().unwrap().clone()
    }
}

fn forbidden_response() -> axum::response::Response {
    let status = serde_json::json!({
        "kind": "Status", "apiVersion": "v1", "status": "Failure", "reason": "Forbidden", "code": 403,
        "message": "configmaps \"pitstop\" is forbidden",
    });
    axum::response::Response::builder().status(403).body(status.to_string().into()).unwrap()
}
