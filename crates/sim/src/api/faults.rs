//! Fault injection for the API server: outages, hangs, throttling, errors, delays, missing permissions and
//! denying webhooks.
//!
//! The scenario and the server share one `Faults`. A `Rule` applies to matching requests a number of times or
//! for a duration. `Connection` affects the whole server and is also read by its listeners.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use axum::response::Response;
use http::HeaderValue;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::sync::watch;
use tokio::time::Instant;

use super::access::Attributes;
use super::request::Call;
use super::roles::Roles;
use super::writes::webhook::Webhook;
use super::{Rejection, response};
use crate::Status;
use crate::store::meta;
use crate::store::status::MODIFIED;

/// The state of connections to the server.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Connection {
    #[default]
    Open,
    /// New connections are refused and open ones are reset.
    Down,
    /// Connections are accepted but receive no response.
    Hanging,
}

/// A response extension that makes the server close the connection instead of responding.
#[derive(Debug, Clone, Copy)]
pub struct Dropped;

/// Selects the requests that a rule applies to. Unset fields match everything, and `*` matches any sequence
/// of characters.
#[derive(Debug, Clone, Default, PartialEq, Deserialize, Serialize)]
#[serde(deny_unknown_fields, default)]
pub struct RequestFilter {
    /// The verbs to match, such as `get`, `list`, `watch`, `create`, `patch` or `delete`.
    pub verbs: Vec<String>,
    /// The plural resource name and any subresource, such as `nodes` or `pods/eviction`.
    pub resource: Option<String>,
    pub namespace: Option<String>,
    pub name: Option<String>,
    pub user: Option<String>,
    /// The path of a non-resource request, such as `/readyz`.
    pub path: Option<String>,
}

impl RequestFilter {
    /// Returns `true` if the request matches every field that is set.
    pub(super) fn matches(&self, attributes: &Attributes) -> bool {
        let field_matches = |pattern: &Option<String>, text: &str| {
            pattern.as_deref().is_none_or(|p| wildmatch::WildMatch::new(p).matches(text))
        };
        (self.verbs.is_empty() || self.verbs.iter().any(|verb| verb == "*" || *verb == attributes.verb))
            && (self.resource.is_none() || attributes.path.is_empty())
            && field_matches(&self.resource, &attributes.resource())
            && field_matches(&self.namespace, &attributes.namespace)
            && field_matches(&self.name, &attributes.name)
            && field_matches(&self.user, &attributes.user)
            && field_matches(&self.path, &attributes.path)
    }
}

/// The fault that a rule injects.
#[derive(Debug, Clone, PartialEq, Deserialize, Serialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum Effect {
    /// Responds with a 429 from API Priority and Fairness, with this `Retry-After` in seconds.
    Throttle(u32),
    /// Responds with this HTTP status code.
    Fail(u16),
    /// Delays the response by this many milliseconds.
    DelayMs(u64),
    Hang,
    Drop,
    /// Responds with a 403. Access reviews also report the permission as denied.
    Forbid,
}

/// A fault and the requests that it applies to.
#[derive(Debug, Clone, PartialEq)]
pub struct Rule {
    pub matching: RequestFilter,
    pub effect: Effect,
    /// How many times the rule applies, or `None` for no limit.
    pub times: Option<u32>,
    /// How long the rule applies, or `None` for no limit.
    pub duration: Option<Duration>,
}

impl Rule {
    /// Creates a rule that never expires.
    pub fn always(matching: RequestFilter, effect: Effect) -> Rule {
        Rule { matching, effect, times: None, duration: None }
    }
}

/// Degraded behavior of a Service that is reached through the API server's proxy.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ServiceFault {
    /// The latency added to each response.
    pub latency: Duration,
    /// The percentage of requests that fail.
    pub failure_percent: u32,
    pub code: u16,
}

#[derive(Debug)]
struct ActiveRule {
    /// The rule, whose `times` counts the remaining uses.
    rule: Rule,
    expires_at: Option<Instant>,
}

impl ActiveRule {
    /// Consumes one use and returns the effect, if the rule matches the request.
    fn take(&mut self, attributes: &Attributes) -> Option<Effect> {
        let rule = Some(&mut self.rule).filter(|rule| rule.matching.matches(attributes))?;
        rule.times = rule.times.map(|times| times - 1);
        Some(rule.effect.clone())
    }
}

fn is_pending(expires_at: Option<Instant>) -> bool {
    expires_at.is_none_or(|expires_at| Instant::now() < expires_at)
}

#[derive(Debug, Default)]
struct FaultState {
    rules: Vec<ActiveRule>,
    roles: Roles,
    webhooks: Vec<Webhook>,
    /// Service faults and their expiry, keyed by namespace and name.
    service_faults: BTreeMap<(String, String), (ServiceFault, Option<Instant>)>,
    /// Incremented on each connection change, so that an old timer cannot undo a newer change.
    generation: u64,
}

impl FaultState {
    /// Drops the rules that have expired or are used up, and returns the others.
    fn active_rules(&mut self) -> impl Iterator<Item = &mut ActiveRule> {
        self.rules.retain(|active| active.rule.times != Some(0) && is_pending(active.expires_at));
        self.rules.iter_mut()
    }
}

/// A handle to the active faults. Clones share state.
#[derive(Debug, Clone, Default)]
pub struct Faults {
    state: Arc<Mutex<FaultState>>,
    connection: watch::Sender<Connection>,
}

impl Faults {
    pub fn new() -> Faults {
        Faults::default()
    }

    /// Subscribes to the connection state.
    pub fn connection(&self) -> watch::Receiver<Connection> {
        self.connection.subscribe()
    }

    /// Sets the connection state until it is changed again.
    pub fn set_connection(&self, state: Connection) {
        self.state.lock().generation += 1;
        self.connection.send_replace(state);
    }

    /// Sets the connection state for `duration`. Must be called within a Tokio runtime.
    pub fn set_connection_for(&self, state: Connection, duration: Duration) {
        self.set_connection(state);
        let generation = self.state.lock().generation;
        let faults = self.clone();
        tokio::spawn(async move {
            tokio::time::sleep(duration).await;
            if faults.state.lock().generation == generation {
                faults.set_connection(Connection::Open);
            }
        });
    }

    /// Adds a rule. If several rules match a request, their delays add up and the first other effect wins.
    pub fn add(&self, rule: Rule) {
        let expires_at = rule.duration.map(|duration| Instant::now() + duration);
        self.state.lock().rules.push(ActiveRule { rule, expires_at });
    }

    /// Denies the matching requests with a 403.
    pub fn forbid(&self, matching: RequestFilter) {
        self.add(Rule::always(matching, Effect::Forbid));
    }

    /// Binds the users `viewer` and `operator` to the roles in `manifest` instead of the shipped ones.
    pub fn use_roles(&self, manifest: &str) -> Result<(), String> {
        self.state.lock().roles = Roles::parse(manifest)?;
        Ok(())
    }

    /// Adds an admission webhook or policy.
    pub fn add_webhook(&self, webhook: Webhook) {
        self.state.lock().webhooks.push(webhook);
    }

    /// Degrades a Service for `duration`, or indefinitely if it is `None`.
    pub fn set_service_fault(
        &self,
        namespace: &str,
        name: &str,
        fault: ServiceFault,
        duration: Option<Duration>,
    ) {
        let expires_at = duration.map(|duration| Instant::now() + duration);
        self.state.lock().service_faults.insert((namespace.to_owned(), name.to_owned()), (fault, expires_at));
    }

    /// Returns a Service's current fault, or the default if it has none.
    pub(super) fn service_fault(&self, namespace: &str, name: &str) -> ServiceFault {
        let state = self.state.lock();
        let found = state.service_faults.get(&(namespace.to_owned(), name.to_owned()));
        found
            .filter(|(_, expires_at)| is_pending(*expires_at))
            .map(|(fault, _)| fault.clone())
            .unwrap_or_default()
    }

    /// Removes all rules, webhooks, Service faults and connection faults.
    pub fn clear(&self) {
        let mut state = self.state.lock();
        *state = FaultState { generation: state.generation, ..FaultState::default() };
        drop(state);
        self.set_connection(Connection::Open);
    }

    /// Returns `true` if the user's role or a `Forbid` rule denies the request. A rule consumes one of its
    /// uses.
    pub(super) fn forbids(&self, attributes: &Attributes) -> bool {
        self.roles_forbid(attributes)
            || self.take_effect(attributes, |effect| *effect == Effect::Forbid).is_some()
    }

    /// Returns `true` if the user's roles do not allow the request.
    pub(super) fn roles_forbid(&self, attributes: &Attributes) -> bool {
        self.state.lock().roles.forbid(attributes)
    }

    /// Returns the effect of the first active, matching rule that `predicate` accepts, consuming one of its
    /// uses.
    fn take_effect(&self, attributes: &Attributes, predicate: impl Fn(&Effect) -> bool) -> Option<Effect> {
        let mut state = self.state.lock();
        state
            .active_rules()
            .filter(|active| predicate(&active.rule.effect))
            .find_map(|active| active.take(attributes))
    }

    fn take_delay(&self, attributes: &Attributes) -> Duration {
        let delay = |active: &mut ActiveRule| match active.rule.effect {
            Effect::DelayMs(millis) => active.take(attributes).map(|_| millis),
            _ => None,
        };
        Duration::from_millis(self.state.lock().active_rules().filter_map(delay).sum())
    }

    /// Applies connection faults, delays and injected errors before the request is handled.
    pub(super) async fn intercept(&self, call: &Call) -> Result<(), Rejection> {
        let mut connection = self.connection();
        if *connection.borrow() == Connection::Hanging {
            let _ = connection.wait_for(|state| *state != Connection::Hanging).await;
        }
        if *connection.borrow() == Connection::Down {
            return Err(Rejection::Raw(dropped()));
        }

        let attributes = Attributes::from_call(call);
        let delay = self.take_delay(&attributes);
        if !delay.is_zero() {
            tokio::time::sleep(delay).await;
        }

        match self.take_effect(&attributes, |effect| !matches!(effect, Effect::Forbid | Effect::DelayMs(_))) {
            None | Some(Effect::Forbid | Effect::DelayMs(_)) => Ok(()),
            Some(Effect::Throttle(seconds)) => Err(Rejection::Raw(throttled(seconds))),
            Some(Effect::Fail(code)) => Err(status_for_code(code, &attributes).into()),
            Some(Effect::Drop) => Err(Rejection::Raw(dropped())),
            Some(Effect::Hang) => std::future::pending().await,
        }
    }

    /// Fails with a 403 if a `Forbid` rule matches the request, which consumes one of its uses.
    pub(super) fn authorize(&self, call: &Call) -> Result<(), Status> {
        let attributes = Attributes::from_call(call);
        let rule = self.take_effect(&attributes, |effect| *effect == Effect::Forbid);
        rule.map_or(Ok(()), |_| Err(attributes.forbidden()))
    }

    /// Returns the webhooks that review a change, in order, up to the first that denies it. Consumes one use
    /// of each.
    pub(super) fn take_webhooks(&self, attributes: &Attributes, labels: &Value) -> Vec<Webhook> {
        let mut state = self.state.lock();
        let mut webhooks = Vec::new();
        for webhook in state.webhooks.iter_mut().filter(|webhook| webhook.matches(attributes, labels)) {
            webhooks.push(webhook.clone());
            webhook.times = webhook.times.map(|times| times - 1);
            if !webhook.passes && webhook.moves.is_none() {
                break;
            }
        }
        webhooks
    }
}

/// Builds the 429 response of API Priority and Fairness, which is plain text rather than a `Status`.
fn throttled(seconds: u32) -> Response {
    let mut response = response::text(429, "Too many requests, please try again later.\n");
    let headers = response.headers_mut();
    headers.insert("retry-after", HeaderValue::from(seconds));
    for name in ["x-kubernetes-pf-flowschema-uid", "x-kubernetes-pf-prioritylevel-uid"] {
        if let Ok(uid) = HeaderValue::from_str(&meta::new_uid()) {
            headers.insert(name, uid);
        }
    }
    response
}

fn dropped() -> Response {
    let mut response = response::text(503, "connection lost\n");
    response.extensions_mut().insert(Dropped);
    response
}

fn status_for_code(code: u16, attributes: &Attributes) -> Status {
    match code {
        401 => Status::new(401, "Unauthorized", "Unauthorized"),
        403 => attributes.forbidden(),
        409 => {
            let Attributes { plural, name, .. } = attributes;
            Status::new(
                409,
                "Conflict",
                format!("Operation cannot be fulfilled on {plural} {name:?}: {MODIFIED}"),
            )
        }
        429 => Status::new(429, "TooManyRequests", "the server has received too many requests"),
        503 => Status::new(503, "ServiceUnavailable", "the server is currently unable to handle the request"),
        504 => Status::new(504, "Timeout", "Timeout: request did not complete within the allotted timeout"),
        500 => Status::internal("scripted failure"),
        other => Status::new(other, "", "scripted failure"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn eviction() -> Attributes {
        Attributes {
            verb: "create".into(),
            plural: "pods".into(),
            subresource: "eviction".into(),
            namespace: "kafka".into(),
            name: "kafka-0".into(),
            user: "kubernetes-admin".into(),
            ..Attributes::default()
        }
    }

    #[tokio::test(start_paused = true)]
    async fn rules_expire_by_count_and_time() {
        let faults = Faults::new();
        let matching = RequestFilter { resource: Some("pods/eviction".into()), ..RequestFilter::default() };
        let is_hang = |effect: &Effect| *effect == Effect::Hang;
        faults.add(Rule { times: Some(2), ..Rule::always(matching.clone(), Effect::Hang) });
        assert!(faults.take_effect(&eviction(), is_hang).is_some());
        assert!(faults.take_effect(&eviction(), is_hang).is_some());
        assert!(faults.take_effect(&eviction(), is_hang).is_none());
        let duration = Some(Duration::from_secs(5));
        faults.add(Rule { duration, ..Rule::always(matching, Effect::Hang) });
        assert!(faults.take_effect(&eviction(), is_hang).is_some());
        tokio::time::advance(Duration::from_secs(6)).await;
        assert!(faults.take_effect(&eviction(), is_hang).is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn connection_fault_expires_unless_superseded() {
        let faults = Faults::new();
        let mut connection = faults.connection();
        faults.set_connection_for(Connection::Down, Duration::from_secs(5));
        assert_eq!(*connection.borrow(), Connection::Down);
        connection.wait_for(|c| *c == Connection::Open).await.unwrap();
        faults.set_connection_for(Connection::Down, Duration::from_secs(5));
        faults.set_connection(Connection::Hanging);
        tokio::time::sleep(Duration::from_secs(10)).await;
        assert_eq!(*connection.borrow(), Connection::Hanging);
    }
}
