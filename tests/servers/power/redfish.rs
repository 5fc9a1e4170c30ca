//! A mock Redfish service over TLS, with one system, basic and session authentication, and some vendor
//! quirks.

use axum::body::Bytes;
use axum::extract::State;
use axum::http::{HeaderMap, Method, StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use axum::{Json, Router};
use base64::Engine as _;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::service::TowerToHyperService;
use rustls::pki_types::{PrivateKeyDer, PrivatePkcs8KeyDer};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use std::fmt::Write as _;
use std::sync::{Arc, Mutex};
use tokio_rustls::TlsAcceptor;

/// The password of the user `ops`.
pub const PASSWORD: &str = "PLANTED-good";

/// Vendor-specific behavior of a BMC.
#[derive(Clone, Copy, Default)]
pub struct Quirks {
    /// Whether paths without a trailing slash are redirected, using the BMC's own host name.
    pub requires_trailing_slash: bool,
    /// Where the BMC advertises its allowed reset types.
    pub advertised: ResetTypeListing,
    /// The reset types that the BMC accepts.
    pub reset_types: &'static [&'static str],
    pub etag: Etag,
    /// A path that gets this status and body instead of its usual response.
    pub fault: Option<(&'static str, u16, &'static str)>,
}

/// Where the BMC sends the system's ETag, which a PATCH must then have in `If-Match`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Etag {
    #[default]
    Nowhere,
    InHeader,
    InBody,
    /// It sends one, and rejects a PATCH that has it.
    Rejected,
}

const ETAG: &str = "W/\"17\"";

/// The location of the allowed reset types: in the action, in a separate `ActionInfo` resource, or nowhere.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub enum ResetTypeListing {
    #[default]
    InAction,
    InActionInfo,
    Nowhere,
}

#[derive(Default)]
struct BmcState {
    quirks: Quirks,
    power: String,
    resets: Vec<String>,
    sessions: usize,
    requests: usize,
}

type SharedState = Arc<Mutex<BmcState>>;

/// A mock Redfish server on loopback. It stops on drop.
pub struct Server {
    pub dir: tempfile::TempDir,
    pub port: u16,
    pub fingerprint: String,
    state: SharedState,
    task: tokio::task::JoinHandle<()>,
}

impl Drop for Server {
    fn drop(&mut self) {
        self.task.abort();
    }
}

fn is_authorized(headers: &HeaderMap) -> bool {
    let basic =
        format!("Basic {}", base64::engine::general_purpose::STANDARD.encode(format!("ops:{PASSWORD}")));
    let has = |name: &str, value: &str| headers.get(name).is_some_and(|actual| actual == value);
    has("authorization", &basic) || has("x-auth-token", "PLANTED-token")
}

fn unauthorized() -> Response {
    (StatusCode::UNAUTHORIZED, Json(json!({"error": {"message": "no"}}))).into_response()
}

async fn handle_request(
    State(state): State<SharedState>,
    method: Method,
    uri: Uri,
    headers: HeaderMap,
    body: Bytes,
) -> Response {
    let mut state = state.lock().expect("lock");
    state.requests += 1;

    let path = uri.path();
    if state.quirks.requires_trailing_slash && !path.ends_with('/') {
        let location = format!("https://ilo-7.example.org{path}/");
        return (StatusCode::PERMANENT_REDIRECT, [(header::LOCATION, location)]).into_response();
    }

    let body: Value = serde_json::from_slice(&body).unwrap_or_default();
    let path = path.trim_end_matches('/').trim_start_matches("/redfish/v1/");
    if let Some((_, status, body)) = state.quirks.fault.filter(|(faulty, ..)| *faulty == path) {
        // Only a redirect uses the location, which is never the current one.
        let location = [(header::LOCATION, format!("{}/", uri.path()))];
        return (StatusCode::from_u16(status).expect("a status"), location, body).into_response();
    }
    if path == "SessionService/Sessions" {
        return handle_login(&mut state, &body);
    }
    if !is_authorized(&headers) {
        return unauthorized();
    }

    let etag = state.quirks.etag;
    let condition = headers.get(header::IF_MATCH);
    let is_required = matches!(etag, Etag::InHeader | Etag::InBody);
    match (method.as_str(), path) {
        ("GET", "Systems/one") if matches!(etag, Etag::InHeader | Etag::Rejected) => {
            ([(header::ETAG, ETAG)], Json(system_resource(&state))).into_response()
        }
        ("PATCH", _) if is_required && condition.is_none() => StatusCode::PRECONDITION_REQUIRED.into_response(),
        ("PATCH", _) if condition.is_some_and(|value| !is_required || value != ETAG) => {
            StatusCode::PRECONDITION_FAILED.into_response()
        }
        ("GET", "Systems") => {
            Json(json!({"Members": [{"@odata.id": "/redfish/v1/Systems/one"}]})).into_response()
        }
        ("GET", "Systems/one") => Json(system_resource(&state)).into_response(),
        ("PATCH", "Systems/one") => {
            let boot = &body["Boot"];
            assert_eq!(boot["BootSourceOverrideEnabled"], "Once");
            state
                .resets
                .push(format!("boots from {}", boot["BootSourceOverrideTarget"].as_str().expect("a target")));
            StatusCode::NO_CONTENT.into_response()
        }
        ("GET", "Systems/one/ResetActionInfo") => Json(json!({
            "Parameters": [{"Name": "ResetType", "AllowableValues": state.quirks.reset_types, "Required": true}],
        }))
        .into_response(),
        ("POST", "Systems/one/Actions/ComputerSystem.Reset") => handle_reset(&mut state, &body),
        ("DELETE", "SessionService/Sessions/7") => {
            state.sessions -= 1;
            StatusCode::NO_CONTENT.into_response()
        }
        _ => StatusCode::NOT_FOUND.into_response(),
    }
}

fn system_resource(state: &BmcState) -> Value {
    let mut action = json!({"target": "/redfish/v1/Systems/one/Actions/ComputerSystem.Reset"});
    match state.quirks.advertised {
        ResetTypeListing::InAction => {
            action["ResetType@Redfish.AllowableValues"] = json!(state.quirks.reset_types);
        }
        ResetTypeListing::InActionInfo => {
            action["@Redfish.ActionInfo"] = json!("/redfish/v1/Systems/one/ResetActionInfo");
        }
        ResetTypeListing::Nowhere => {}
    }
    let etag = (state.quirks.etag == Etag::InBody).then_some(ETAG);
    json!({"@odata.etag": etag, "PowerState": state.power, "Actions": {"#ComputerSystem.Reset": action}})
}

fn handle_reset(state: &mut BmcState, body: &Value) -> Response {
    let kind = body["ResetType"].as_str().expect("a kind").to_owned();
    if !state.quirks.reset_types.contains(&kind.as_str()) {
        let message =
            format!("The value {kind} for the property ResetType is not in the list of acceptable values.");
        return (StatusCode::BAD_REQUEST, Json(json!({"error": {"message": message}}))).into_response();
    }
    state.power = if kind == "ForceOff" { "Off" } else { "On" }.to_owned();
    state.resets.push(kind);
    StatusCode::NO_CONTENT.into_response()
}

fn handle_login(state: &mut BmcState, body: &Value) -> Response {
    if body["UserName"] != "ops" || body["Password"] != PASSWORD {
        return unauthorized();
    }
    state.sessions += 1;
    let headers = [
        ("x-auth-token", "PLANTED-token"),
        (header::LOCATION.as_str(), "/redfish/v1/SessionService/Sessions/7"),
    ];
    (StatusCode::CREATED, headers, Json(json!({}))).into_response()
}

impl Server {
    pub async fn start(quirks: Quirks) -> Self {
        let dir = tempfile::tempdir().expect("dir");
        let key = rcgen::KeyPair::generate().expect("key");
        let certificate = rcgen::CertificateParams::new(vec!["localhost".to_owned()])
            .and_then(|params| params.self_signed(&key))
            .expect("certificate");
        std::fs::write(dir.path().join("ca.pem"), certificate.pem()).expect("write");

        let mut fingerprint = String::new();
        for byte in Sha256::digest(certificate.der()) {
            let _ = write!(fingerprint, "{byte:02X}:");
        }

        let key = PrivateKeyDer::from(PrivatePkcs8KeyDer::from(key.serialize_der()));
        let config =
            rustls::ServerConfig::builder_with_provider(Arc::new(pitstop::backend::crypto_provider()))
                .with_safe_default_protocol_versions()
                .expect("versions")
                .with_no_client_auth()
                .with_single_cert(vec![certificate.der().clone()], key)
                .expect("config");

        let state: SharedState =
            Arc::new(Mutex::new(BmcState { quirks, power: "On".to_owned(), ..BmcState::default() }));
        let router = Router::new().fallback(handle_request).with_state(state.clone());
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("listener");
        let port = listener.local_addr().expect("address").port();

        let acceptor = TlsAcceptor::from(Arc::new(config));
        let task = tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let acceptor = acceptor.clone();
                let router = router.clone();
                tokio::spawn(async move {
                    let Ok(stream) = acceptor.accept(stream).await else { return };
                    let service = TowerToHyperService::new(router);
                    let builder = hyper_util::server::conn::auto::Builder::new(TokioExecutor::new());
                    let _ = builder.serve_connection(TokioIo::new(stream), service).await;
                });
            }
        });
        let fingerprint = fingerprint.trim_end_matches(':').to_owned();
        Self { dir, port, fingerprint, state, task }
    }

    pub fn set_power(&self, power: &str) {
        self.state.lock().expect("lock").power = power.to_owned();
    }

    /// Returns the resets and boot overrides received so far.
    pub fn resets(&self) -> Vec<String> {
        self.state.lock().expect("lock").resets.clone()
    }

    /// Returns the number of open sessions.
    pub fn sessions(&self) -> usize {
        self.state.lock().expect("lock").sessions
    }

    /// Returns the number of requests received so far.
    pub fn requests(&self) -> usize {
        self.state.lock().expect("lock").requests
    }
}
