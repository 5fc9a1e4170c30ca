//! `services/NAME/proxy`: simulates an HTTP service behind the API server, served by its ready pods.
//!
//! Error messages match the API server's (`ResourceLocation` in
//! `pkg/registry/core/service/storage/storage.go`, and apimachinery's `pkg/util/proxy/transport.go`).

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use axum::response::Response;
use serde_json::Value;

use crate::api::request::Call;
use crate::api::{Api, response};
use crate::store::resources::{ENDPOINT_SLICES, SERVICES};
use crate::world::read::text;
use crate::{JsonExt, Pace, Status};

/// A healthy pod's minimum latency. Jitter adds up to the same amount again.
const BASE_LATENCY: Duration = Duration::from_millis(4);
/// How long it takes to fail a connection to a node that is off.
const NO_ROUTE_DELAY: Duration = Duration::from_secs(3);

/// The Service in a proxy path, written as `NAME`, `NAME:PORT` or `SCHEME:NAME:PORT`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::api) struct ProxyTarget {
    pub(in crate::api) namespace: String,
    pub(in crate::api) service: String,
    /// The port's name or number. May be empty if the Service has only one port.
    pub(in crate::api) port: String,
    /// The path after `/proxy`.
    pub(in crate::api) path: String,
}

impl ProxyTarget {
    /// Parses the Service segment of a proxy path, or returns `None` if it is invalid
    /// (`SplitSchemeNamePort`).
    pub(in crate::api) fn parse(namespace: &str, name: &str, path: &[&str]) -> Option<ProxyTarget> {
        let parts: Vec<&str> = name.split(':').collect();
        let (scheme, service, port) = match parts.as_slice() {
            [service] => ("", *service, ""),
            [service, port] => ("", *service, *port),
            [scheme, service, port] => (*scheme, *service, *port),
            _ => return None,
        };

        let is_valid = !service.is_empty() && matches!(scheme, "" | "http" | "https");
        is_valid.then(|| ProxyTarget {
            namespace: namespace.to_owned(),
            service: service.to_owned(),
            port: port.to_owned(),
            path: format!("/{}", path.join("/")),
        })
    }
}

/// The simulated network: which nodes are reachable, and the speed of simulated time.
#[derive(Clone)]
pub struct Network {
    is_reachable: Arc<dyn Fn(&str) -> bool + Send + Sync>,
    pace: Pace,
    /// Counts proxied requests, for round-robin balancing and deterministic jitter.
    request_count: Arc<AtomicUsize>,
}

impl Default for Network {
    fn default() -> Self {
        Self::new(|_| true, Pace::default())
    }
}

impl Network {
    /// Creates a network in which a node is reachable if `is_reachable` returns `true` for it.
    pub fn new(is_reachable: impl Fn(&str) -> bool + Send + Sync + 'static, pace: Pace) -> Self {
        Self { is_reachable: Arc::new(is_reachable), pace, request_count: Arc::default() }
    }

    /// Returns `true` if the API server can reach `node`.
    pub(super) fn is_reachable(&self, node: &str) -> bool {
        (self.is_reachable)(node)
    }
}

/// Responds as one of the Service's ready pods, chosen round-robin.
pub(in crate::api) async fn handle(api: &Api, call: &Call, target: &ProxyTarget) -> Result<Response, Status> {
    let ProxyTarget { namespace, service: name, port, .. } = target;
    let service = api.store.require(&SERVICES, namespace, name)?;
    if !has_port(&service, port) {
        return Err(unavailable(format!("no service port {port:?} found for service {name:?}")));
    }

    let endpoints = ready_endpoints(api, target);
    let network = &api.options.network;
    let request_index = network.request_count.fetch_add(1, Ordering::Relaxed);
    let Some(endpoint) = endpoints.get(request_index % endpoints.len().max(1)) else {
        return Err(unavailable(format!("no endpoints available for service {name:?}")));
    };

    let node = text(endpoint, "/nodeName");
    let address = text(endpoint, "/addresses/0");
    if !(network.is_reachable)(node) {
        tokio::time::sleep(network.pace.scale(NO_ROUTE_DELAY)).await;
        let port = service["spec"]["ports"][0]["port"].as_u64().unwrap_or(80);
        return Err(unavailable(format!(
            "error trying to reach service: dial tcp {address}:{port}: connect: no route to host"
        )));
    }

    let fault = api.faults.service_fault(namespace, name);
    // The jitter looks random but is the same in every run.
    let jitter = u32::try_from(request_index.wrapping_mul(7919) % 100).unwrap_or_default();
    let latency = network.pace.scale(BASE_LATENCY + BASE_LATENCY * jitter / 100) + fault.latency;
    tokio::time::sleep(latency).await;

    let percentile = u32::try_from(request_index.wrapping_mul(37) % 100).unwrap_or_default();
    if percentile < fault.failure_percent {
        return Ok(response::text(fault.code, format!("{} fails\n", text(endpoint, "/targetRef/name"))));
    }

    let body = if call.method == http::Method::HEAD {
        String::new()
    } else {
        format!("{} on {node} answers {}\n", text(endpoint, "/targetRef/name"), target.path)
    };
    Ok(response::text(200, body))
}

fn unavailable(message: String) -> Status {
    Status::new(503, "ServiceUnavailable", message)
}

fn has_port(service: &Value, requested: &str) -> bool {
    let ports = service["spec"]["ports"].items();
    let number = requested.parse::<u64>().ok();
    let is_match =
        |port: &Value| port["name"] == requested || number.is_some_and(|number| port["port"] == number);
    if requested.is_empty() { ports.len() == 1 } else { ports.iter().any(is_match) }
}

fn ready_endpoints(api: &Api, target: &ProxyTarget) -> Vec<Value> {
    let mut slices = api.store.list(&ENDPOINT_SLICES, Some(&target.namespace));
    slices.retain(|slice| slice["metadata"]["labels"]["kubernetes.io/service-name"] == target.service);
    let endpoints = slices.iter().flat_map(|slice| slice["endpoints"].items());
    endpoints.filter(|endpoint| endpoint["conditions"]["ready"] == true).cloned().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_scheme_name_and_port() {
        let parse = |name: &str| {
            ProxyTarget::parse("shop", name, &["healthz"]).map(|target| (target.service, target.port))
        };
        assert_eq!(parse("web"), Some(("web".into(), String::new())));
        assert_eq!(parse("web:8080"), Some(("web".into(), "8080".into())));
        assert_eq!(parse("https:web:main"), Some(("web".into(), "main".into())));
        assert_eq!(parse("ftp:web:21"), None);
        assert_eq!(parse(":"), None);
    }
}
