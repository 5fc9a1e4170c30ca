//! One request to the API server: what is asked, by when, and in which words it is reported.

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
/// Deadline of a change: the server gives itself 34 s for a create (`handlers/rest.go`).
const CHANGE: Duration = Duration::from_secs(40);
pub(super) const LATE: Duration = Duration::from_secs(3);
/// The same for a change: admission webhooks may take their time.
pub(super) const LATE_CHANGE: Duration = Duration::from_secs(8);

/// What is asked, and in which words it is reported.
#[derive(Debug, Clone)]
pub(super) struct ApiRequest {
    /// A verb phrase: `list nodes`.
    pub op: &'static str,
    /// The object's name; may be empty.
    pub target: String,
    /// The pod and its namespace, when this asks for an eviction or a deletion: its refusals are classified.
    pub eviction: Option<PodKey>,
    method: Method,
    path: String,
    body: Option<(&'static str, Vec<u8>)>,
    limit: Duration,
    limit_is_fixed: bool,
    /// After how long without an answer it is sent once more; `None` = never. Every change but a creation holds only for the
    /// object as it was read (uid, resourceVersion): a second one does no harm.
    pub patience: Option<Duration>,
    /// An application answers, through the server's proxy: that it is late tells nothing of the server.
    pub is_for_others: bool,
    /// Its connection is not used again.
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

    pub(super) fn get(op: &'static str, target: impl Into<String>, path: String) -> Self {
        Self::new(op, target, Method::GET, path, READ)
    }

    pub(super) fn list(op: &'static str, path: String) -> Self {
        Self::new(op, "", Method::GET, path, LIST)
    }

    pub(super) fn post(
        op: &'static str,
        target: impl Into<String>,
        path: String,
        body: &impl serde::Serialize,
    ) -> Self {
        Self::new(op, target, Method::POST, path, CHANGE).json("application/json", body)
    }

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

    pub(super) fn delete(
        op: &'static str,
        target: impl Into<String>,
        path: String,
        body: &impl serde::Serialize,
    ) -> Self {
        Self::new(op, target, Method::DELETE, path, CHANGE).json("application/json", body)
    }

    fn json(mut self, kind: &'static str, body: &impl serde::Serialize) -> Self {
        // plain maps and strings only: cannot fail
        self.body = Some((kind, serde_json::to_vec(body).unwrap_or_default()));
        self
    }

    pub(super) fn query(mut self, key: &str, value: &str) -> Self {
        self.path.push(if self.path.contains('?') { '&' } else { '?' });
        self.path.push_str(key);
        self.path.push('=');
        self.path.push_str(&encoded(value));
        self
    }

    /// Sets a deadline that `--request-timeout` does not change.
    pub(super) fn within(mut self, limit: Duration) -> Self {
        self.limit = limit;
        self.limit_is_fixed = true;
        self
    }

    /// Asks once more after so long without an answer; never, where none is given.
    pub(super) fn patient(mut self, patience: Option<Duration>) -> Self {
        self.patience = patience;
        self
    }

    pub(super) fn review(op: &'static str, path: String, body: &impl serde::Serialize) -> Self {
        Self::post(op, "", path, body).patient(Some(LATE))
    }

    pub(super) fn changes(&self) -> bool {
        self.method != Method::GET && !self.path.starts_with("/apis/auth")
    }

    pub(super) fn right(&self) -> &'static str {
        if self.method == Method::DELETE { "delete pods" } else { "create pods/eviction" }
    }

    /// The rule of a role that allows it, as it stands in a manifest; `None` = no object is asked for.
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

    /// Another page is asked for as soon as this answer names it.
    pub fn before(self, next: NextPage) -> Self {
        Self { next: Some(next), ..self }
    }

    /// `--request-timeout` when given, else the call's own deadline; zero = none.
    pub fn deadline(&self, given: Option<Duration>) -> Duration {
        given.filter(|_| !self.limit_is_fixed).unwrap_or(self.limit)
    }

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

/// A path out of segments, each percent-encoded.
pub(super) fn path(segments: &[&str]) -> String {
    segments.iter().map(|segment| format!("/{}", encoded(segment))).collect()
}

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
