//! The simulated Kubernetes API server, implemented as an axum router over the store.
//!
//! Each request is parsed into a `Call` and passes through injected faults, authorization and the etcd quorum
//! check before it reaches its verb's handler. Errors are `Status` objects with the real API server's
//! messages. Mutating requests are recorded in the store's audit log.

mod access;
mod compression;
mod control;
mod discovery;
mod endpoint;
mod events;
pub mod faults;
mod health;
mod list_cache;
mod metrics;
mod openapi;
mod paging;
mod protobuf;
mod read;
mod request;
mod request_counter;
mod response;
mod roles;
pub mod selector;
mod subresources;
mod table;
#[cfg(test)]
mod tests;
mod watch;
pub mod writes;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use axum::Router;
use axum::extract::{Request, State};
use axum::response::Response;
use tokio::sync::watch as signal;

use super::store::AuditEntry;
use crate::{Status, Store};
pub use control::Provisioner;
pub use endpoint::Endpoint;
pub use faults::Faults;
use request::{Call, Route};
pub use request::{Server, UserInfo};
pub use request_counter::RequestCount;
pub use subresources::forward::{ConnectionGuard, Loopbacks};
pub use subresources::proxy::Network;

/// The `/metrics` output, which reports requests to deprecated APIs. Any `kubectl get endpoints` produces
/// this series.
const METRICS: &str = "# TYPE apiserver_requested_deprecated_apis gauge\n\
    apiserver_requested_deprecated_apis{group=\"\",removed_release=\"\",resource=\"endpoints\",subresource=\"\",version=\"v1\"} 1\n";

/// The API server's configuration.
#[derive(Clone)]
pub struct Options {
    /// The `gitVersion` in `/version`, such as `v1.33.4`.
    pub version: String,
    /// Whether etcd has quorum. If `None`, it always does.
    pub quorum: Option<signal::Receiver<bool>>,
    /// Whether etcd accepts writes. If `None`, it always does.
    pub writable: Option<signal::Receiver<bool>>,
    /// How long a request waits for etcd before it fails.
    pub etcd_timeout: Duration,
    /// The interval between bookmarks on watches that allow them.
    pub bookmark_interval: Duration,
    /// The network between the API server and the pods behind Services.
    pub network: Network,
    /// The targets of port-forwards to host-network pods.
    pub loopbacks: Loopbacks,
    /// Provisions replacement machines.
    pub provisioner: Provisioner,
    /// Whether the metrics API is installed.
    pub metrics: bool,
}

impl Default for Options {
    fn default() -> Options {
        Options {
            version: "v1.33.4".to_owned(),
            quorum: None,
            writable: None,
            etcd_timeout: Duration::from_secs(7),
            bookmark_interval: Duration::from_mins(1),
            network: Network::default(),
            loopbacks: Loopbacks::default(),
            provisioner: Provisioner::default(),
            metrics: true,
        }
    }
}

/// The simulated API server. Clones share state.
#[derive(Clone)]
pub struct Api {
    store: Store,
    faults: Faults,
    options: Arc<Options>,
    list_snapshots: Arc<paging::ListSnapshots>,
    list_cache: Arc<list_cache::ListCache>,
    tally: Arc<request_counter::RequestCounter>,
    /// The evictions that a PDB has refused, without dry runs.
    refused_evictions: Arc<AtomicU64>,
}

impl Api {
    pub fn new(store: Store, faults: Faults, options: Options) -> Api {
        Api {
            store,
            faults,
            options: Arc::new(options),
            list_snapshots: Arc::default(),
            list_cache: Arc::default(),
            tally: Arc::default(),
            refused_evictions: Arc::default(),
        }
    }

    /// Returns the targets of port-forwards to host-network pods.
    pub fn loopbacks(&self) -> &Loopbacks {
        &self.options.loopbacks
    }

    pub fn store(&self) -> &Store {
        &self.store
    }

    /// Returns the request counts so far, grouped by client, request and status code.
    pub fn request_counts(&self) -> Vec<RequestCount> {
        self.tally.snapshot()
    }

    pub fn faults(&self) -> &Faults {
        &self.faults
    }

    /// Returns the server as a router. The `UserInfo` request extension identifies the caller, who defaults
    /// to `kubernetes-admin`.
    pub fn router(&self) -> Router {
        Router::new().fallback(handle_request).with_state(self.clone())
    }

    /// Returns the server as an in-memory service whose connections can fail.
    pub fn endpoint(&self) -> Endpoint {
        Endpoint::new(self.router(), self.faults.clone())
    }

    /// Returns the object that a request's path names, or fails with 404.
    fn get_target(&self, target: &request::Target) -> Result<crate::Object, Status> {
        let found = self.store.get(target.stored, target.namespace(), target.name());
        found.ok_or_else(|| Status::not_found(target.served, target.name()))
    }

    fn has_quorum(&self) -> bool {
        self.options.quorum.as_ref().is_none_or(|quorum| *quorum.borrow())
    }

    /// Waits for etcd to have quorum, failing after `etcd_timeout`.
    async fn wait_for_etcd(&self) -> Result<(), Status> {
        let Some(mut quorum) = self.options.quorum.clone() else { return Ok(()) };
        let reached = tokio::time::timeout(self.options.etcd_timeout, quorum.wait_for(|has| *has)).await;
        reached.map(drop).map_err(|_| Status::new(500, "", "etcdserver: request timed out"))
    }
}

async fn handle_request(State(api): State<Api>, request: Request) -> Response {
    let call = match Call::from_request(request, &api.store.kinds()).await {
        Ok(call) => call,
        Err(status) => return response::failure(&status),
    };
    let result = match &call.route {
        Route::Control(rest) => return control::handle(&api, &call, rest),
        _ => respond(&api, &call).await,
    };
    let code = status_code(&result);
    api.tally.record(&call, code);
    record_audit(&api, &call, &result, code);

    let mut response = result.unwrap_or_else(Rejection::into_response);
    // Use the simulation's clock, which a test may have advanced.
    let date = api.store.clock().timestamp().strftime("%a, %d %b %Y %H:%M:%S GMT").to_string();
    if let Ok(date) = date.parse() {
        response.headers_mut().insert(http::header::DATE, date);
    }
    compression::compress(&call, response).await
}

/// An error response.
enum Rejection {
    Status(Box<Status>),
    /// A response that is not a `Status`, such as the 429 from API Priority and Fairness.
    Raw(Response),
}

impl From<Status> for Rejection {
    fn from(status: Status) -> Rejection {
        Rejection::Status(Box::new(status))
    }
}

impl Rejection {
    fn into_response(self) -> Response {
        match self {
            Rejection::Status(status) => response::failure(&status),
            Rejection::Raw(response) => response,
        }
    }
}

async fn respond(api: &Api, call: &Call) -> Result<Response, Rejection> {
    api.faults.intercept(call).await?;
    if call.server.is_starting {
        return Err(access::Attributes::from_call(call).forbidden().into());
    }

    access::authorize(api, call)?;
    match &call.route {
        Route::Health(check) => return Ok(health::handle(api, check, call)),
        Route::Discovery => return discovery::handle(api, call).map_err(Rejection::from),
        Route::OpenApi(rest) => {
            return openapi::handle(&api.store.kinds(), rest, call).map_err(Rejection::from);
        }
        Route::Review(kind) => return access::review(api, call, kind).map_err(Rejection::from),
        Route::Unknown if call.path == "/metrics" => {
            api.faults.authorize(call)?;
            let start: u32 = call.server.node.bytes().map(u32::from).sum();
            let refused = api.refused_evictions.load(Ordering::Relaxed);
            let labels = r#"code="429",dry_run="",resource="pods",subresource="eviction""#;
            let text = format!("{METRICS}apiserver_request_total{{{labels}}} {refused}\n");
            return Ok(response::text(200, format!("{text}process_start_time_seconds {start}\n")));
        }
        Route::NodeMetrics if api.options.metrics => {
            api.faults.authorize(call)?;
            return Ok(metrics::list_nodes(api));
        }
        Route::Unknown | Route::NodeMetrics => return Ok(response::text(404, "404 page not found\n")),
        Route::NoResource => return Err(Status::no_such_path().into()),
        Route::Proxy(target_service) => {
            api.faults.authorize(call)?;
            return subresources::proxy::handle(api, call, target_service).await.map_err(Rejection::from);
        }
        Route::Objects(_) | Route::Control(_) => {}
    }

    let Route::Objects(target) = &call.route else { return Err(Status::no_such_path().into()) };
    api.faults.authorize(call)?;
    if !(call.is_watch() || call.reads_from_cache()) {
        api.wait_for_etcd().await?;
    }

    let stores = matches!(call.verb, "create" | "update" | "patch")
        && !matches!(target.subresource.as_deref(), Some("portforward" | "exec"));
    if stores && api.options.writable.as_ref().is_some_and(|writable| !*writable.borrow()) {
        return Err(Status::new(500, "", "etcdserver: mvcc: database space exceeded").into());
    }

    let result = match (call.verb, target.subresource.as_deref()) {
        ("get" | "create", Some("portforward")) => subresources::forward::handle(api, call, target),
        ("get" | "create", Some("exec")) => subresources::exec::handle(api, call, target),
        ("create", Some("eviction")) => subresources::eviction::create(api, call, target).await,
        ("get" | "update" | "patch", Some("scale")) => subresources::scale::handle(api, call, target),
        ("get", Some("log")) => subresources::logs::handle(api, call, target),
        ("get", Some("proxy")) => subresources::stats::handle(api, target),
        ("get", None | Some("status")) => read::get(api, call, target),
        ("list", None) => read::list(api, call, target),
        ("watch", None) => watch::watch(api, call, target),
        ("create", None) => writes::create::create(api, call, target),
        ("update", None | Some("status")) => writes::write::update(api, call, target),
        ("patch", None | Some("status")) => writes::write::patch(api, call, target),
        ("delete", None) => writes::deletion::delete(api, call, target),
        ("deletecollection", None) => writes::deletion::delete_collection(api, call, target),
        _ => Err(method_not_allowed()),
    };
    result.map_err(Rejection::from)
}

fn method_not_allowed() -> Status {
    Status::new(405, "MethodNotAllowed", "the server does not allow this method on the requested resource")
        .with_details(serde_json::json!({}))
}

fn status_code(result: &Result<Response, Rejection>) -> u16 {
    match result {
        Ok(response) | Err(Rejection::Raw(response)) => response.status().as_u16(),
        Err(Rejection::Status(status)) => status.code,
    }
}

fn record_audit(api: &Api, call: &Call, result: &Result<Response, Rejection>, code: u16) {
    // A dry run that tests the admission of a pod or an edit is a read in all but its verb.
    let tests_admission = call.path.ends_with("/pods") || call.verb == "patch";
    if !call.is_mutating() || (tests_admission && call.param("dryRun").is_some()) {
        return;
    }

    let message = match result {
        Ok(_) | Err(Rejection::Raw(_)) => String::new(),
        Err(Rejection::Status(status)) => status.message.clone(),
    };
    api.store.record_audit(AuditEntry {
        time: api.store.now_micro(),
        verb: call.verb.to_owned(),
        path: call.path.clone(),
        query: call.raw_query.clone(),
        user: call.user.name.clone(),
        agent: call.user_agent().to_owned(),
        code,
        message,
        body: call.audit_body(),
    });
}
