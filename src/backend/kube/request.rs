//! Describes an API request: its method, path, body, timeout and the labels used in its errors.

use super::list::NextPage;
use super::rows::MANAGER;
use crate::backend::error::Error;
use crate::domain::ids::PodKey;
use crate::domain::report::FailureKind;
use ::kube::client::Body;
use http::{Method, Request};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use std::time::Duration;

const READ: Duration = Duration::from_secs(15);
const LIST: Duration = Duration::from_secs(30);
/// The timeout for writes. The server allows itself 34 seconds for a create (`handlers/rest.go`).
const CHANGE: Duration = Duration::from_secs(40);
/// How long a read may be pending before it is hedged.
pub(super) const LATE: Duration = Duration::from_secs(3);
/// How long a write may be pending before it is hedged. This is longer because admission webhooks can be slow.
pub(super) const LATE_CHANGE: Duration = Duration::from_secs(8);

/// A request to the API server, with the context needed to report its failure.
#[derive(Debug, Clone)]
pub(super) struct ApiRequest {
    /// The operation as a verb phrase, such as `list nodes`.
    pub op: &'static str,
    /// The name of the object, or empty if there is none.
    pub target: String,
    /// The pod being evicted or deleted. If set, error responses get a refusal class.
    pub eviction: Option<PodKey>,
    method: Method,
    path: String,
    body: Option<(&'static str, Vec<u8>)>,
    limit: Duration,
    limit_is_fixed: bool,
    /// How long to wait for a response before sending a duplicate, or `None` to never hedge.
    ///
    /// Duplicates are harmless because writes other than creates have a UID or `resourceVersion` precondition.
    pub patience: Option<Duration>,
    /// Whether an application responds through the API server's proxy, in which case a slow response does not mean that
    /// the server is stalled.
    pub is_for_others: bool,
    /// Whether to close the connection after this request.
    pub is_last: bool,
    pub(super) next: Option<NextPage>,
}

impl ApiRequest {
    fn new(
        op: &'static str,
        target: impl Into<String>,
        method: Method,
        path: String,
        limit: Duration,
    ) -> Self {
        let patience = match method {
            Method::GET => Some(LATE),
            Method::POST => None,
            _ => Some(LATE_CHANGE),
        };
        Self {
            patience,
            op,
            target: target.into(),
            eviction: None,
            method,
            path,
            body: None,
            limit,
            limit_is_fixed: false,
            is_for_others: false,
            is_last: false,
            next: None,
        }
    }

    /// Creates a GET request with the read timeout.
    pub(super) fn get(op: &'static str, target: impl Into<String>, path: String) -> Self {
        Self::new(op, target, Method::GET, path, READ)
    }

    /// Creates a GET request with the longer list timeout.
    pub(super) fn list(op: &'static str, path: String) -> Self {
        Self::new(op, "", Method::GET, path, LIST)
    }

    /// Creates a POST request, which is not hedged by default.
    pub(super) fn post(
        op: &'static str,
        target: impl Into<String>,
        path: String,
        body: &impl serde::Serialize,
    ) -> Self {
        Self::new(op, target, Method::POST, path, CHANGE).json("application/json", body)
    }

    /// Creates a PUT request.
    pub(super) fn put(
        op: &'static str,
        target: impl Into<String>,
        path: String,
        body: &impl serde::Serialize,
    ) -> Self {
        Self::new(op, target, Method::PUT, path, CHANGE).json("application/json", body)
    }

    /// Builds a JSON merge patch that names pitstop as the field manager.
    pub(super) fn merge(
        op: &'static str,
        target: impl Into<String>,
        path: String,
        body: &impl serde::Serialize,
    ) -> Self {
        Self::new(op, target, Method::PATCH, path, CHANGE)
            .json("application/merge-patch+json", body)
            .query("fieldManager", MANAGER)
    }

    /// Creates a DELETE request with `DeleteOptions` as its body.
    pub(super) fn delete(
        op: &'static str,
        target: impl Into<String>,
        path: String,
        body: &impl serde::Serialize,
    ) -> Self {
        Self::new(op, target, Method::DELETE, path, CHANGE).json("application/json", body)
    }

    fn json(mut self, kind: &'static str, body: &impl serde::Serialize) -> Self {
        // Serializing plain maps and strings cannot fail.
        self.body = Some((kind, serde_json::to_vec(body).unwrap_or_default()));
        self
    }

    /// Appends a query parameter, percent-encoding its value.
    pub(super) fn query(mut self, key: &str, value: &str) -> Self {
        self.path.push(if self.path.contains('?') { '&' } else { '?' });
        self.path.push_str(key);
        self.path.push('=');
        self.path.push_str(&encoded(value));
        self
    }

    /// Sets a timeout that `--request-timeout` does not override.
    pub(super) fn within(mut self, limit: Duration) -> Self {
        self.limit = limit;
        self.limit_is_fixed = true;
        self
    }

    /// Sets how long to wait before hedging. `None` disables hedging.
    pub(super) fn patient(mut self, patience: Option<Duration>) -> Self {
        self.patience = patience;
        self
    }

    /// Creates a POST request for an authentication or authorization review, which has no side effects and is hedged
    /// like a read.
    pub(super) fn review(op: &'static str, path: String, body: &impl serde::Serialize) -> Self {
        Self::post(op, "", path, body).patient(Some(LATE))
    }

    /// Returns whether the request modifies the cluster. Reviews do not.
    pub(super) fn changes(&self) -> bool {
        self.method != Method::GET && !self.path.starts_with("/apis/auth")
    }

    /// Describes the RBAC permission that an eviction or pod deletion needs.
    pub(super) fn right(&self) -> &'static str {
        if self.method == Method::DELETE { "delete pods" } else { "create pods/eviction" }
    }

    /// Returns the RBAC rule that allows the request, in manifest syntax, or `None` for a non-resource URL.
    pub(super) fn rule(&self) -> Option<String> {
        let (path, query) = self.path.split_once('?').unwrap_or((&self.path, ""));
        let mut segments = path.split('/').filter(|segment| !segment.is_empty());
        let group = match segments.next()? {
            "api" => "",
            "apis" => segments.next()?,
            _ => return None,
        };
        let rest: Vec<&str> = segments.skip(1).collect();
        let place = match rest.as_slice() {
            ["namespaces", _, object @ ..] if !object.is_empty() => object,
            object => object,
        };
        let (resource, has_name) = match place {
            [] => return None,
            [kind] => ((*kind).to_owned(), false),
            [kind, _] => ((*kind).to_owned(), true),
            [kind, _, part, ..] => (format!("{kind}/{part}"), true),
        };
        let verb = match self.method.as_str() {
            "GET" if query.split('&').any(|pair| pair == "watch=true") => "watch",
            "GET" if has_name => "get",
            "GET" => "list",
            "POST" => "create",
            "PUT" => "update",
            "PATCH" => "patch",
            _ => "delete",
        };
        Some(format!("apiGroups: [\"{group}\"], resources: [\"{resource}\"], verbs: [\"{verb}\"]"))
    }

    /// Reports the continue token to `sender` as soon as it appears in the response.
    pub fn before(self, next: NextPage) -> Self {
        Self { next: Some(next), ..self }
    }

    /// Returns `configured` (from `--request-timeout`) if it applies, or else the request's own timeout. Zero means no
    /// timeout.
    pub fn deadline(&self, given: Option<Duration>) -> Duration {
        given.filter(|_| !self.limit_is_fixed).unwrap_or(self.limit)
    }

    /// Builds the HTTP request.
    pub fn request(&self) -> Result<Request<Body>, Error> {
        let mut builder = Request::builder().method(self.method.clone()).uri(&self.path);
        builder = builder.header(http::header::ACCEPT, "application/json");
        if self.is_last {
            builder = builder.header(http::header::CONNECTION, "close");
        }
        let body = match &self.body {
            Some((kind, bytes)) => {
                builder = builder.header(http::header::CONTENT_TYPE, *kind);
                Body::from(bytes.clone())
            }
            None => Body::empty(),
        };
        builder.body(body).map_err(|error| {
            Error::new(FailureKind::Local, self.op, &self.target, "the request cannot be built")
                .because(error.to_string())
        })
    }
}

/// Joins segments into an absolute path, percent-encoding each one.
pub(super) fn path(segments: &[&str]) -> String {
    segments.iter().map(|segment| format!("/{}", encoded(segment))).collect()
}

/// Percent-encodes all but the unreserved characters of `text`.
pub(super) fn encoded(text: &str) -> String {
    /// Everything except the unreserved characters of RFC 3986.
    const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
    utf8_percent_encode(text, ESCAPED).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_the_rule_that_allows_it() {
        let rule = |ask: ApiRequest| ask.rule().unwrap_or_default();
        let body = serde_json::json!({});
        let evict = path(&["api", "v1", "namespaces", "shop", "pods", "web-1", "eviction"]);
        assert_eq!(
            rule(ApiRequest::post("evict", "", evict, &body)),
            "apiGroups: [\"\"], resources: [\"pods/eviction\"], verbs: [\"create\"]"
        );
        let budgets = || ApiRequest::list("list", "/apis/policy/v1/poddisruptionbudgets".into());
        assert!(rule(budgets().query("limit", "500")).ends_with("verbs: [\"list\"]"));
        assert_eq!(
            rule(budgets().query("watch", "true")),
            "apiGroups: [\"policy\"], resources: [\"poddisruptionbudgets\"], verbs: [\"watch\"]"
        );
        assert!(
            rule(ApiRequest::get("get", "", "/api/v1/nodes/n".into()))
                .contains("[\"nodes\"], verbs: [\"get\"]")
        );
        assert!(rule(ApiRequest::get("get", "", "/api/v1/namespaces/n".into())).contains("[\"namespaces\"]"));
        assert_eq!(ApiRequest::get("get", "", "/readyz".into()).rule(), None);
    }

    #[test]
    fn paths_and_queries_are_encoded() {
        assert_eq!(path(&["api", "v1", "nodes", "a/../b?x"]), "/api/v1/nodes/a%2F..%2Fb%3Fx");
        let ask = ApiRequest::list("list pods", path(&["api", "v1", "pods"]))
            .query("fieldSelector", "spec.nodeName=a b")
            .query("limit", "500");
        assert_eq!(ask.path, "/api/v1/pods?fieldSelector=spec.nodeName%3Da%20b&limit=500");
    }
}
