//! The simulator's control endpoints under `/sim/`, which are outside the Kubernetes API but work with
//! `kubectl --raw`.
//!
//! - `POST /sim/faults` injects a fault.
//! - `GET /sim/history` lists the mutating requests.
//! - `GET /sim/requests` counts all requests outside `/sim/`, including reads and watches.
//! - `POST /sim/replace` provisions a replacement machine.
//! - `POST /sim/compact` compacts the store.

use std::sync::Arc;
use std::time::Duration;

use axum::response::Response;
use serde::Deserialize;
use serde_json::{Value, json};

use super::faults::{Connection, Effect, RequestFilter, Rule};
use super::request::{Call, parse_json};
use super::writes::webhook::Webhook;
use super::{Api, response};
use crate::Status;

#[derive(Debug, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Mode {
    Up,
    Down,
    Hang,
    Throttle,
    Fail,
    Slow,
}

/// The body of `POST /sim/faults`.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct FaultRequest {
    /// The API server's behavior: `up`, `down`, `hang`, `throttle`, `fail` or `slow`.
    api: Option<Mode>,
    /// The duration of the fault. Required for `down` and `hang`, which could not otherwise be ended
    /// remotely.
    seconds: Option<f64>,
    /// The `Retry-After` value for `throttle`, in seconds.
    retry_after: Option<u32>,
    /// The HTTP status code for `fail`.
    code: Option<u16>,
    /// The delay for `slow`, in milliseconds.
    millis: Option<u64>,
    times: Option<u32>,
    matching: RequestFilter,
    webhook: Option<Webhook>,
    forbid: Option<RequestFilter>,
    /// Whether to clear all existing faults first.
    clear: bool,
}

/// The body of `POST /sim/replace`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct ReplaceRequest {
    node: String,
}

type ReplaceFn = dyn Fn(&str) -> Result<(), String> + Send + Sync;

/// A callback that replaces a node's machine or returns an error message.
#[derive(Clone)]
pub struct Provisioner(Arc<ReplaceFn>);

impl Default for Provisioner {
    fn default() -> Self {
        Self::new(|_| Err("this simulator has no provisioner".to_owned()))
    }
}

impl Provisioner {
    /// Wraps the `replace` callback.
    pub fn new(replace: impl Fn(&str) -> Result<(), String> + Send + Sync + 'static) -> Self {
        Self(Arc::new(replace))
    }
}

/// Handles a request whose path is `/sim/` followed by `rest`.
pub(super) fn handle(api: &Api, call: &Call, rest: &str) -> Response {
    let result = match (call.method.as_str(), rest) {
        ("GET", "history") => Ok(json!(api.store.audit_log())),
        ("GET", "requests") => Ok(json!(api.request_counts())),
        ("POST", "faults") => inject_fault(api, call).map(|()| json!({ "done": true })),
        ("POST", "replace") => replace(api, call),
        ("POST", "compact") => {
            api.store.compact();
            Ok(json!({ "compacted": api.store.revision() }))
        }
        (_, "history" | "requests" | "faults" | "replace" | "compact") => Err(super::method_not_allowed()),
        _ => Err(Status::no_such_path()),
    };
    result.map_or_else(|status| response::failure(&status), |value| response::json(200, &value))
}

fn parse_body<T: serde::de::DeserializeOwned>(call: &Call) -> Result<T, Status> {
    serde_json::from_value(parse_json(&call.body)?).map_err(|error| Status::bad_request(error.to_string()))
}

fn replace(api: &Api, call: &Call) -> Result<Value, Status> {
    let request: ReplaceRequest = parse_body(call)?;
    let Provisioner(provision) = &api.options.provisioner;
    provision(&request.node).map_err(|message| Status::new(409, "Conflict", message))?;
    Ok(json!({ "done": true }))
}

fn inject_fault(api: &Api, call: &Call) -> Result<(), Status> {
    let request: FaultRequest = parse_body(call)?;
    let duration = request.seconds.map(Duration::try_from_secs_f64).transpose();
    let duration = duration.map_err(|_| Status::bad_request("seconds must be a positive number"))?;

    if request.clear {
        api.faults.clear();
    }
    if let Some(webhook) = request.webhook {
        api.faults.add_webhook(webhook);
    }
    if let Some(matching) = request.forbid {
        api.faults.add(Rule { times: request.times, duration, ..Rule::always(matching, Effect::Forbid) });
    }

    let required_duration = || duration.ok_or_else(|| Status::bad_request("down and hang need seconds"));
    let add_rule =
        |effect| api.faults.add(Rule { matching: request.matching, effect, times: request.times, duration });
    match request.api {
        None => {}
        Some(Mode::Up) => api.faults.set_connection(Connection::Open),
        Some(Mode::Down) => api.faults.set_connection_for(Connection::Down, required_duration()?),
        Some(Mode::Hang) => api.faults.set_connection_for(Connection::Hanging, required_duration()?),
        Some(Mode::Throttle) => add_rule(Effect::Throttle(request.retry_after.unwrap_or(1))),
        Some(Mode::Fail) => add_rule(Effect::Fail(request.code.unwrap_or(500))),
        Some(Mode::Slow) => add_rule(Effect::DelayMs(request.millis.unwrap_or(1000))),
    }
    Ok(())
}
