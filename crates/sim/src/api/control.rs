//! The simulator's control endpoints under `/sim/`, which are outside the Kubernetes API but work with `kubectl --raw`.
//!
//! - `POST /sim/faults` injects a fault.
//! - `GET /sim/history` lists the mutating requests.
//! - `GET /sim/requests` counts all requests outside `/sim/`, including reads and watches.
//! - `POST /sim/replace` provisions a replacement machine.
//! - `POST /sim/compact` compacts the store.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use axum::response::Response;
use serde::Deserialize;
use serde_json::{Value, json};

use super::faults::{Connection, Effect, Matching, Rule};
use super::request::{Call, parse};
use super::webhook::Webhook;
use super::{Api, answer};
use crate::store::Status;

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
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Order {
    /// The API server's behavior: `up`, `down`, `hang`, `throttle`, `fail` or `slow`.
    api: Option<Mode>,
    /// The duration of the fault. Required for `down` and `hang`, which could not otherwise be ended remotely.
    seconds: Option<f64>,
    /// The `Retry-After` value for `throttle`, in seconds.
    retry_after: Option<u32>,
    /// The HTTP status code for `fail`.
    code: Option<u16>,
    /// The delay for `slow`, in milliseconds.
    millis: Option<u64>,
    times: Option<u32>,
    #[serde(default)]
    matching: Matching,
    webhook: Option<Webhook>,
    forbid: Option<Matching>,
    /// Whether to clear all existing faults first.
    #[serde(default)]
    clear: bool,
}

/// The body of `POST /sim/replace`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Replacement {
    node: String,
}

type Replace = dyn Fn(&str) -> Result<(), String> + Send + Sync;

/// A callback that replaces a node's machine or returns an error message.
#[derive(Clone)]
pub struct Provisioner(Arc<Replace>);

impl fmt::Debug for Provisioner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Provisioner")
    }
}

impl Default for Provisioner {
    fn default() -> Self {
        Self::new(|_| Err("nobody makes machines here".to_owned()))
    }
}

impl Provisioner {
    /// Wraps the `replace` callback.
    pub fn new(replace: impl Fn(&str) -> Result<(), String> + Send + Sync + 'static) -> Self {
        Self(Arc::new(replace))
    }
}

/// Handles a request whose path is `/sim/` followed by `rest`.
pub(super) fn answer(api: &Api, call: &Call, rest: &str) -> Response {
    let result = match (call.method.as_str(), rest) {
        ("GET", "history") => history(api),
        ("GET", "requests") => serde_json::to_value(api.tally()).map_err(Status::internal),
        ("POST", "faults") => order(api, call),
        ("POST", "replace") => replace(api, call),
        ("POST", "compact") => {
            api.store.compact();
            Ok(json!({ "compacted": api.store.revision() }))
        }
        (_, "history" | "requests" | "faults" | "replace" | "compact") => Err(super::method_not_allowed()),
        _ => Err(Status::no_such_path()),
    };
    match result {
        Ok(value) => answer::json(200, &value),
        Err(status) => answer::failure(&status),
    }
}

fn history(api: &Api) -> Result<Value, Status> {
    serde_json::to_value(api.store.history()).map_err(Status::internal)
}

fn replace(api: &Api, call: &Call) -> Result<Value, Status> {
    let wanted: Replacement =
        serde_json::from_value(parse(&call.body)?).map_err(|error| Status::bad_request(error.to_string()))?;
    let Provisioner(make) = &api.options.provisioner;
    make(&wanted.node).map_err(|why| Status::new(409, "Conflict", why))?;
    Ok(json!({ "done": true }))
}

fn order(api: &Api, call: &Call) -> Result<Value, Status> {
    let order: Order =
        serde_json::from_value(parse(&call.body)?).map_err(|error| Status::bad_request(error.to_string()))?;
    let lasts = match order.seconds {
        None => None,
        Some(seconds) => Some(
            Duration::try_from_secs_f64(seconds)
                .map_err(|_| Status::bad_request("seconds must be a positive number"))?,
        ),
    };
    if order.clear {
        api.faults.clear();
    }
    if let Some(webhook) = order.webhook {
        api.faults.deny(webhook);
    }
    if let Some(matching) = order.forbid {
        api.faults.add(Rule { times: order.times, lasts, ..Rule::always(matching, Effect::Forbid) });
    }
    let needed = || lasts.ok_or_else(|| Status::bad_request("down and hang need seconds"));
    let effect = match order.api {
        None => return Ok(json!({ "done": true })),
        Some(Mode::Up) => {
            api.faults.set_connection(Connection::Open);
            return Ok(json!({ "done": true }));
        }
        Some(Mode::Down) => {
            api.faults.set_connection_for(Connection::Down, needed()?);
            return Ok(json!({ "done": true }));
        }
        Some(Mode::Hang) => {
            api.faults.set_connection_for(Connection::Hanging, needed()?);
            return Ok(json!({ "done": true }));
        }
        Some(Mode::Throttle) => Effect::Throttle(order.retry_after.unwrap_or(1)),
        Some(Mode::Fail) => Effect::Fail(order.code.unwrap_or(500)),
        Some(Mode::Slow) => Effect::DelayMs(order.millis.unwrap_or(1000)),
    };
    api.faults.add(Rule { matching: order.matching, effect, times: order.times, lasts });
    Ok(json!({ "done": true }))
}
