//! Describes an API request: its method, path, body, timeout and the labels used in its errors.

use super::list::ContinueTokenSender;
use crate::kube::rows::FIELD_MANAGER;
use crate::{Error, Result};
use ::kube::client::Body;
use http::{Method, Request};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use pitstop_domain::{FailureKind, NodeName, PodKey};
use serde_json::Value;
use std::fmt::Display;
use std::time::Duration;

const READ_TIMEOUT: Duration = Duration::from_secs(15);
const LIST_TIMEOUT: Duration = Duration::from_secs(30);
/// The server assembles an unpaginated list before it responds, and allows itself a minute for that.
const UNPAGINATED_TIMEOUT: Duration = Duration::from_secs(65);
/// The timeout for writes. The server allows itself 34 seconds for a create (`handlers/rest.go`).
const WRITE_TIMEOUT: Duration = Duration::from_secs(40);
/// How long a read may be pending before it is hedged.
pub(in crate::kube) const READ_HEDGE_DELAY: Duration = Duration::from_secs(3);
/// How long a write may be pending before it is hedged. This is longer because admission webhooks can be
/// slow.
pub(in crate::kube) const WRITE_HEDGE_DELAY: Duration = Duration::from_secs(8);

/// A request to the API server, with the context needed to report its failure.
#[derive(Debug, Clone)]
pub(in crate::kube) struct ApiRequest {
    /// The operation as a verb phrase, such as `list nodes`.
    pub op: &'static str,
    /// The name of the object, or empty if there is none.
    pub target: String,
    /// The pod being evicted or deleted. If set, error responses get a refusal class.
    pub eviction: Option<PodKey>,
    method: Method,
    path: String,
    body: Option<(&'static str, Vec<u8>)>,
    timeout: Duration,
    is_timeout_fixed: bool,
    accept: &'static str,
    /// How long to wait for a response before sending a duplicate, or `None` to never hedge.
    ///
    /// Duplicates are harmless because writes other than creates have a UID or `resourceVersion`
    /// precondition.
    pub hedge_delay: Option<Duration>,
    /// Whether the request fails at the point at which it would be hedged.
    pub fails_if_stalled: bool,
    /// Whether an application responds through the API server's proxy, in which case a slow response does not
    /// mean that the server is stalled.
    pub is_proxied: bool,
    /// Whether the caller handles `Retry-After` itself, because it must check its preconditions again after
    /// waiting.
    pub is_retried_by_caller: bool,
    /// Whether to close the connection after this request.
    pub close_connection: bool,
    pub(super) continue_sender: Option<ContinueTokenSender>,
}

impl ApiRequest {
    fn new(op: &'static str, target: impl Display, method: Method, path: String, timeout: Duration) -> Self {
        let hedge_delay = match method {
            Method::GET => Some(READ_HEDGE_DELAY),
            Method::POST => None,
            _ => Some(WRITE_HEDGE_DELAY),
        };

        Self {
            hedge_delay,
            op,
            target: target.to_string(),
            eviction: None,
            method,
            path,
            body: None,
            timeout,
            is_timeout_fixed: false,
            accept: "application/json",
            fails_if_stalled: false,
            is_proxied: false,
            is_retried_by_caller: false,
            close_connection: false,
            continue_sender: None,
        }
    }

    /// Creates a GET request with the read timeout.
    pub(in crate::kube) fn get(op: &'static str, target: impl Display, path: String) -> Self {
        Self::new(op, target, Method::GET, path, READ_TIMEOUT)
    }

    /// Creates a GET request with the longer list timeout.
    pub(in crate::kube) fn list(op: &'static str, path: String) -> Self {
        Self::new(op, "", Method::GET, path, LIST_TIMEOUT)
    }

    /// Requests the columns that kubectl shows, together with the whole object.
    pub(in crate::kube) fn with_table(self) -> Self {
        let accept = "application/json;as=Table;v=v1;g=meta.k8s.io,application/json";
        Self { accept, ..self }.query("includeObject", "Object")
    }

    /// Creates a POST request, which is not hedged by default.
    pub(in crate::kube) fn post(op: &'static str, target: impl Display, path: String, body: &Value) -> Self {
        Self::new(op, target, Method::POST, path, WRITE_TIMEOUT).json("application/json", body)
    }

    /// Creates a PUT request.
    pub(in crate::kube) fn put(op: &'static str, target: impl Display, path: String, body: &Value) -> Self {
        Self::new(op, target, Method::PUT, path, WRITE_TIMEOUT).json("application/json", body)
    }

    /// Builds a JSON merge patch that names pitstop as the field manager.
    pub(in crate::kube) fn merge_patch(
        op: &'static str,
        target: impl Display,
        path: String,
        body: &Value,
    ) -> Self {
        Self::new(op, target, Method::PATCH, path, WRITE_TIMEOUT)
            .json("application/merge-patch+json", body)
            .query("fieldManager", FIELD_MANAGER)
    }

    /// Builds a strategic merge patch, which merges lists by key instead of replacing them.
    pub(in crate::kube) fn strategic_merge_patch(
        op: &'static str,
        target: impl Display,
        path: String,
        body: &Value,
    ) -> Self {
        Self::merge_patch(op, target, path, body).json("application/strategic-merge-patch+json", body)
    }

    /// Builds a server-side apply that creates the object if it does not exist.
    ///
    /// Its path contains the object's name, so RBAC can allow it for that name alone, which is impossible for
    /// a POST.
    pub(in crate::kube) fn apply(op: &'static str, target: impl Display, path: String, body: &Value) -> Self {
        Self::merge_patch(op, target, path, body).json("application/apply-patch+yaml", body)
    }

    /// Creates a DELETE request with `DeleteOptions` as its body.
    pub(in crate::kube) fn delete(
        op: &'static str,
        target: impl Display,
        path: String,
        body: &Value,
    ) -> Self {
        Self::new(op, target, Method::DELETE, path, WRITE_TIMEOUT).json("application/json", body)
    }

    fn json(mut self, content_type: &'static str, body: &Value) -> Self {
        self.body = Some((content_type, body.to_string().into_bytes()));
        self
    }

    /// Appends a query parameter, percent-encoding its value.
    pub(in crate::kube) fn query(mut self, key: &str, value: &str) -> Self {
        let separator = if self.path.contains('?') { '&' } else { '?' };
        self.path.push_str(&format!("{separator}{key}={}", percent_encode(value)));
        self
    }

    /// Appends a query parameter unless its value is empty.
    pub(in crate::kube) fn query_if_set(self, key: &str, value: &str) -> Self {
        if value.is_empty() { self } else { self.query(key, value) }
    }

    /// Returns an error that names this request's operation and target.
    pub(in crate::kube) fn error(&self, kind: FailureKind, message: impl Display) -> Error {
        Error::new(kind, self.op, &self.target, message)
    }

    /// Returns the error for a response that makes no sense.
    pub(in crate::kube) fn unexpected(&self, message: impl Display) -> Error {
        self.error(FailureKind::Unexpected, message)
    }

    /// Sets a timeout that `--request-timeout` does not override.
    pub(in crate::kube) fn with_fixed_timeout(self, timeout: Duration) -> Self {
        Self { timeout, is_timeout_fixed: true, ..self }
    }

    /// Extends the timeout of a list that the server sends in one response.
    pub(in crate::kube) fn unpaginated(self) -> Self {
        Self { timeout: UNPAGINATED_TIMEOUT, ..self }
    }

    /// Requests only the object's metadata, so that the server does not send its data.
    pub(in crate::kube) fn metadata_only(self) -> Self {
        Self { accept: "application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1", ..self }
    }

    /// Like [`Self::metadata_only`], for a list.
    pub(in crate::kube) fn metadata_list(self) -> Self {
        Self { accept: "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1", ..self }
    }

    /// Sets how long to wait before hedging.
    pub(in crate::kube) fn with_hedge_delay(self, delay: Duration) -> Self {
        Self { hedge_delay: Some(delay), ..self }
    }

    /// Creates a POST request for an authentication or authorization review, which has no side effects and is
    /// hedged like a read.
    pub(in crate::kube) fn review(op: &'static str, path: String, body: &Value) -> Self {
        Self::post(op, "", path, body).with_hedge_delay(READ_HEDGE_DELAY)
    }

    pub(super) fn is_same_as(&self, other: &Self) -> bool {
        (&self.method, &self.path, self.accept, &self.body)
            == (&other.method, &other.path, other.accept, &other.body)
    }

    /// Returns whether the request modifies the cluster. Reviews and dry runs do not.
    pub(super) fn is_write(&self) -> bool {
        self.method != Method::GET
            && !self.path.starts_with("/apis/auth")
            && !self.path.ends_with("dryRun=All")
    }

    /// Describes the RBAC permission that an eviction or pod deletion needs.
    pub(super) fn removal_permission(&self) -> &'static str {
        if self.method == Method::DELETE { "delete pods" } else { "create pods/eviction" }
    }

    /// Returns the RBAC rule that allows the request, in manifest syntax, or `None` for a non-resource URL.
    pub(super) fn rbac_rule(&self) -> Option<String> {
        let (group, resource, verb) = self.resource_attributes()?;
        Some(format!("apiGroups: [\"{group}\"], resources: [\"{resource}\"], verbs: [\"{verb}\"]"))
    }

    /// Returns a key that is the same for the requests that one RBAC permission allows.
    pub(in crate::kube) fn permission(&self) -> String {
        let path = self.path.split_once('?').map_or(self.path.as_str(), |(path, _)| path);
        let Some((_, resource, verb)) = self.resource_attributes() else { return path.to_owned() };

        // Roles limit other kinds to certain names, but pods and nodes come and go.
        let scope = match resource.split('/').next() {
            Some(kind @ ("pods" | "nodes")) => path.rsplit_once(&format!("/{kind}/")).map(|(scope, _)| scope),
            _ => None,
        };
        format!("{verb} {resource} {}", scope.unwrap_or(path))
    }

    /// Returns whether the response can be large and expensive to produce: a list, or the server's metrics.
    pub(super) fn is_bulk_read(&self) -> bool {
        self.path == "/metrics" || matches!(self.resource_attributes(), Some((_, _, "list")))
    }

    /// Returns whether a slow response is only hedged if the server appears unhealthy. Bulk reads wait in the
    /// server's queues and writes wait for admission webhooks, where a duplicate would only add load.
    pub(super) fn may_be_slow(&self) -> bool {
        self.is_bulk_read() || self.is_write() && !self.is_timeout_fixed
    }

    /// Returns the API group, resource and verb, or `None` for a non-resource URL.
    fn resource_attributes(&self) -> Option<(&str, String, &'static str)> {
        let (path, query) = self.path.split_once('?').unwrap_or((&self.path, ""));
        let mut segments = path.split('/').filter(|segment| !segment.is_empty());
        let group = match segments.next()? {
            "api" => "",
            "apis" => segments.next()?,
            _ => return None,
        };

        let rest: Vec<&str> = segments.skip(1).collect();
        let resource_path = match rest.as_slice() {
            ["namespaces", _, object @ ..] if !object.is_empty() => object,
            object => object,
        };
        let (resource, has_name) = match resource_path {
            [] => return None,
            [kind] => ((*kind).to_owned(), false),
            [kind, _] => ((*kind).to_owned(), true),
            [kind, _, subresource, ..] => (format!("{kind}/{subresource}"), true),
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
        Some((group, resource, verb))
    }

    /// Returns `configured` (from `--request-timeout`) if it applies, or else the request's own timeout. Zero
    /// means no timeout.
    pub fn effective_timeout(&self, configured: Option<Duration>) -> Duration {
        configured.filter(|_| !self.is_timeout_fixed).unwrap_or(self.timeout)
    }

    /// Returns the limit for the whole exchange, including retries, or `None` if there is none.
    ///
    /// The default timeout of a read only limits how long the server may be silent, so that a slow link is no
    /// failure.
    pub(super) fn total_timeout(&self, configured: Option<Duration>) -> Option<Duration> {
        let is_total = self.is_timeout_fixed || configured.is_some() || self.is_write();
        Some(self.effective_timeout(configured)).filter(|timeout| is_total && !timeout.is_zero())
    }

    /// Builds the HTTP request.
    pub fn to_http(&self) -> Result<Request<Body>> {
        let mut builder = Request::builder().method(self.method.clone()).uri(&self.path);
        builder = builder.header(http::header::ACCEPT, self.accept);
        if self.close_connection {
            builder = builder.header(http::header::CONNECTION, "close");
        }

        let body = match &self.body {
            Some((content_type, bytes)) => {
                builder = builder.header(http::header::CONTENT_TYPE, *content_type);
                Body::from(bytes.clone())
            }
            None => Body::empty(),
        };

        builder
            .body(body)
            .map_err(|error| self.error(FailureKind::Local, "could not build the request").because(error))
    }
}

/// Joins segments into an absolute path, percent-encoding each one.
pub(in crate::kube) fn path(segments: &[&str]) -> String {
    segments.iter().map(|segment| format!("/{}", percent_encode(segment))).collect()
}

/// Returns the path of a namespaced resource of the core API group, such as `["pods", NAME, "log"]`.
pub(in crate::kube) fn core_path(namespace: &str, segments: &[&str]) -> String {
    path(&["api", "v1", "namespaces", namespace]) + &path(segments)
}

/// Returns the path of a node.
pub(in crate::kube) fn node_path(node: &NodeName) -> String {
    path(&["api", "v1", "nodes", node.as_str()])
}

/// Percent-encodes all but the unreserved characters of `text`.
pub(super) fn percent_encode(text: &str) -> String {
    /// Everything except the unreserved characters of RFC 3986.
    const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
    utf8_percent_encode(text, ESCAPED).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn derives_rbac_rule_from_request() {
        let rule = |request: ApiRequest| request.rbac_rule().unwrap_or_default();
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
        assert_eq!(ApiRequest::get("get", "", "/readyz".into()).rbac_rule(), None);
    }

    #[test]
    fn encodes_paths_and_queries() {
        assert_eq!(path(&["api", "v1", "nodes", "a/../b?x"]), "/api/v1/nodes/a%2F..%2Fb%3Fx");
        let request = ApiRequest::list("list pods", path(&["api", "v1", "pods"]))
            .query("fieldSelector", "spec.nodeName=a b")
            .query("limit", "500");
        assert_eq!(request.path, "/api/v1/pods?fieldSelector=spec.nodeName%3Da%20b&limit=500");
    }
}
