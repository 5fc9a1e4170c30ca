//! Fault injection for the API server: outages, hangs, throttling, errors, delays, missing permissions and denying
//! webhooks.
//!
//! The scenario and the server share one `Faults`. A `Rule` applies to matching requests a number of times or for a
//! duration. `Connection` affects the whole server and is also read by its listeners.

use parking_lot::{Mutex, MutexGuard};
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
use super::webhook::Webhook;
use super::{Refusal, answer};
use crate::store::{Status, meta};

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

/// Selects the requests that a rule applies to. Unset fields match everything, and `*` matches any sequence of
/// characters.
#[derive(Debug, Clone, Default, PartialEq, Deserialize, Serialize)]
#[serde(deny_unknown_fields, default)]
pub struct Matching {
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

impl Matching {
    /// Returns `true` if the request matches every field that is set.
    pub(super) fn accepts(&self, what: &Attributes) -> bool {
        let fits = |pattern: &Option<String>, text: &str| pattern.as_deref().is_none_or(|p| glob(p, text));
        (self.verbs.is_empty() || self.verbs.iter().any(|verb| verb == "*" || *verb == what.verb))
            && fits(&self.resource, &what.resource())
            && fits(&self.namespace, &what.namespace)
            && fits(&self.name, &what.name)
            && fits(&self.user, &what.user)
            && fits(&self.path, &what.path)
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
    pub matching: Matching,
    pub effect: Effect,
    /// How many times the rule applies, or `None` for no limit.
    pub times: Option<u32>,
    /// How long the rule applies, or `None` for no limit.
    pub lasts: Option<Duration>,
}

impl Rule {
    /// Creates a rule that never expires.
    pub fn always(matching: Matching, effect: Effect) -> Rule {
        Rule { matching, effect, times: None, lasts: None }
    }
}

/// Degraded behavior of a Service that is reached through the API server's proxy.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Ailment {
    /// The latency added to each response.
    pub latency: Duration,
    /// The percentage of requests that fail.
    pub failing: u32,
    pub code: u16,
}

#[derive(Debug)]
struct Active {
    rule: Rule,
    left: Option<u32>,
    ends: Option<Instant>,
}

#[derive(Debug, Default)]
struct Script {
    rules: Vec<Active>,
    webhooks: Vec<Webhook>,
    /// Service faults and their expiry, keyed by namespace and name.
    ailments: BTreeMap<(String, String), (Ailment, Option<Instant>)>,
    /// Incremented on each connection change, so that an old timer cannot undo a newer change.
    turn: u64,
}

/// A handle to the active faults. Clones share state.
#[derive(Debug, Clone)]
pub struct Faults {
    script: Arc<Mutex<Script>>,
    connection: Arc<watch::Sender<Connection>>,
}

impl Default for Faults {
    fn default() -> Faults {
        Faults { script: Arc::default(), connection: Arc::new(watch::Sender::new(Connection::Open)) }
    }
}

impl Faults {
    pub fn new() -> Faults {
        Faults::default()
    }

    fn script(&self) -> MutexGuard<'_, Script> {
        self.script.lock()
    }

    /// Subscribes to the connection state.
    pub fn connection(&self) -> watch::Receiver<Connection> {
        self.connection.subscribe()
    }

    /// Sets the connection state until it is changed again.
    pub fn set_connection(&self, state: Connection) {
        self.script().turn += 1;
        self.connection.send_replace(state);
    }

    /// Sets the connection state for `duration`. Must be called within a Tokio runtime.
    pub fn set_connection_for(&self, state: Connection, lasts: Duration) {
        self.set_connection(state);
        let turn = self.script().turn;
        let faults = self.clone();
        tokio::spawn(async move {
            tokio::time::sleep(lasts).await;
            if faults.script().turn == turn {
                faults.set_connection(Connection::Open);
            }
        });
    }

    /// Adds a rule. If several rules match a request, their delays add up and the first other effect wins.
    pub fn add(&self, rule: Rule) {
        let ends = rule.lasts.map(|lasts| Instant::now() + lasts);
        let left = rule.times;
        self.script().rules.push(Active { rule, left, ends });
    }

    /// Denies the matching requests with a 403.
    pub fn forbid(&self, matching: Matching) {
        self.add(Rule::always(matching, Effect::Forbid));
    }

    /// Adds an admission webhook or policy.
    pub fn deny(&self, webhook: Webhook) {
        self.script().webhooks.push(webhook);
    }

    /// Degrades a Service for `duration`, or indefinitely if it is `None`.
    pub fn ail(&self, namespace: &str, name: &str, ailment: Ailment, lasts: Option<Duration>) {
        let ends = lasts.map(|lasts| Instant::now() + lasts);
        self.script().ailments.insert((namespace.to_owned(), name.to_owned()), (ailment, ends));
    }

    /// Returns a Service's current fault, or the default if it has none.
    pub(super) fn ailment(&self, namespace: &str, name: &str) -> Ailment {
        let script = self.script();
        let found = script.ailments.get(&(namespace.to_owned(), name.to_owned()));
        let lasting = found.filter(|(_, ends)| ends.is_none_or(|ends| ends > Instant::now()));
        lasting.map(|(ailment, _)| ailment.clone()).unwrap_or_default()
    }

    /// Removes all rules, webhooks, Service faults and connection faults.
    pub fn clear(&self) {
        {
            let mut script = self.script();
            script.ailments.clear();
            script.rules.clear();
            script.webhooks.clear();
        }
        self.set_connection(Connection::Open);
    }

    /// Returns `true` if a `Forbid` rule matches, consuming one of its uses.
    pub(super) fn forbids(&self, what: &Attributes) -> bool {
        self.take(what, |effect| *effect == Effect::Forbid).is_some()
    }

    /// Returns the effect of the first active, matching rule that `predicate` accepts, consuming one of its uses.
    fn take(&self, what: &Attributes, wanted: impl Fn(&Effect) -> bool) -> Option<Effect> {
        let now = Instant::now();
        let mut script = self.script();
        script.rules.retain(|a| a.left != Some(0) && a.ends.is_none_or(|ends| now < ends));
        let found =
            script.rules.iter_mut().find(|a| wanted(&a.rule.effect) && a.rule.matching.accepts(what))?;
        if let Some(left) = &mut found.left {
            *left -= 1;
        }
        Some(found.rule.effect.clone())
    }

    fn delay(&self, what: &Attributes) -> Duration {
        let now = Instant::now();
        let mut script = self.script();
        let mut sum = 0;
        for active in &mut script.rules {
            let live = active.left != Some(0) && active.ends.is_none_or(|ends| now < ends);
            if let Effect::DelayMs(millis) = active.rule.effect
                && live
                && active.rule.matching.accepts(what)
            {
                sum += millis;
                if let Some(left) = &mut active.left {
                    *left -= 1;
                }
            }
        }
        Duration::from_millis(sum)
    }

    /// Applies connection faults, delays and injected errors before the request is handled.
    pub(super) async fn meet(&self, call: &Call) -> Result<(), Refusal> {
        let mut connection = self.connection();
        let hung = *connection.borrow() == Connection::Hanging;
        if hung {
            let _ = connection.wait_for(|state| *state != Connection::Hanging).await;
        }
        if *connection.borrow() == Connection::Down {
            return Err(Refusal::Raw(dropped()));
        }
        let what = Attributes::of(call);
        let delay = self.delay(&what);
        if !delay.is_zero() {
            tokio::time::sleep(delay).await;
        }
        match self.take(&what, |effect| !matches!(effect, Effect::Forbid | Effect::DelayMs(_))) {
            None | Some(Effect::Forbid | Effect::DelayMs(_)) => Ok(()),
            Some(Effect::Throttle(seconds)) => Err(Refusal::Raw(throttled(seconds))),
            Some(Effect::Fail(code)) => Err(failure(code, &what).into()),
            Some(Effect::Drop) => Err(Refusal::Raw(dropped())),
            Some(Effect::Hang) => {
                std::future::pending::<()>().await;
                Ok(())
            }
        }
    }

    /// Fails with a 403 if the user's role or a rule forbids the request.
    pub(super) fn authorize(&self, call: &Call) -> Result<(), Status> {
        let what = Attributes::of(call);
        if super::roles::forbid(&what) || self.forbids(&what) { Err(what.forbidden()) } else { Ok(()) }
    }

    /// Returns the webhooks that review a change, in order, up to the first that denies it. Consumes one use of each.
    pub(super) fn asked(&self, what: &Attributes, labels: &Value) -> Vec<Webhook> {
        let mut script = self.script();
        let mut asked = Vec::new();
        for webhook in script.webhooks.iter_mut().filter(|webhook| webhook.is_asked(what, labels)) {
            asked.push(webhook.clone());
            if let Some(left) = &mut webhook.times {
                *left -= 1;
            }
            if !webhook.passes && webhook.moves.is_none() {
                break;
            }
        }
        asked
    }
}

/// Builds the 429 response of API Priority and Fairness, which is plain text rather than a `Status`.
fn throttled(seconds: u32) -> Response {
    let mut response = answer::text(429, "Too many requests, please try again later.\n");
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
    let mut response = answer::text(503, "connection lost\n");
    response.extensions_mut().insert(Dropped);
    response
}

fn failure(code: u16, what: &Attributes) -> Status {
    match code {
        401 => Status::new(401, "Unauthorized", "Unauthorized"),
        403 => what.forbidden(),
        409 => Status::new(
            409,
            "Conflict",
            format!(
                "Operation cannot be fulfilled on {} {:?}: the object has been modified; please apply your changes to \
                 the latest version and try again",
                what.plural, what.name
            ),
        ),
        429 => Status::new(429, "TooManyRequests", "the server has received too many requests"),
        503 => Status::new(503, "ServiceUnavailable", "the server is currently unable to handle the request"),
        504 => Status::new(504, "Timeout", "Timeout: request did not complete within the allotted timeout"),
        500 => Status::internal("scripted failure"),
        other => Status::new(other, "", "scripted failure"),
    }
}

/// Returns `true` if `text` matches `pattern`, in which `*` matches any sequence of characters.
pub(super) fn glob(pattern: &str, text: &str) -> bool {
    let Some((first, rest)) = pattern.split_once('*') else { return pattern == text };
    let Some(mut text) = text.strip_prefix(first) else { return false };
    let parts: Vec<&str> = rest.split('*').collect();
    let Some((last, middle)) = parts.split_last() else { return true };
    for part in middle {
        match text.find(part) {
            Some(at) => text = &text[at + part.len()..],
            None => return false,
        }
    }
    text.len() >= last.len() && text.ends_with(last)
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

    #[test]
    fn patterns() {
        for (pattern, text) in
            [("*", ""), ("a*c", "abc"), ("*prod*", "x-prod-y"), ("a", "a"), ("a*b*c", "a1b2c")]
        {
            assert!(glob(pattern, text), "{pattern} {text}");
        }
        for (pattern, text) in [("a*c", "ab"), ("a", "ab"), ("ab*ba", "aba"), ("*x", "y")] {
            assert!(!glob(pattern, text), "{pattern} {text}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn rules_end_by_count_and_by_time() {
        let faults = Faults::new();
        let matching = Matching { resource: Some("pods/eviction".into()), ..Matching::default() };
        let always = |effect: &Effect| *effect == Effect::Hang;
        faults.add(Rule { times: Some(2), ..Rule::always(matching.clone(), Effect::Hang) });
        assert!(faults.take(&eviction(), always).is_some());
        assert!(faults.take(&eviction(), always).is_some());
        assert!(faults.take(&eviction(), always).is_none());
        let lasts = Some(Duration::from_secs(5));
        faults.add(Rule { lasts, ..Rule::always(matching, Effect::Hang) });
        assert!(faults.take(&eviction(), always).is_some());
        tokio::time::advance(Duration::from_secs(6)).await;
        assert!(faults.take(&eviction(), always).is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn a_connection_fault_ends_unless_a_newer_one_came() {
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
