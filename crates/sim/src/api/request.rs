//! Parses an HTTP request into its user, verb, target and options.

use axum::extract::{Query, Request};
use bytes::Bytes;
use http::{HeaderMap, Method, header};
use hyper::upgrade::OnUpgrade;
use parking_lot::Mutex;
use serde_json::Value;

use super::protobuf;
use super::subresources::forward::ConnectionGuard;
use super::subresources::proxy::ProxyTarget;
use crate::store::Kinds;
use crate::store::resources::{self, EVENTS, EVENTS_V1};
use crate::{FieldError, Resource, Status};

/// The content type of protobuf bodies.
const PROTOBUF: &str = "application/vnd.kubernetes.protobuf";
/// The request body limit, matching the real API server's.
const MAX_BODY_BYTES: usize = 3 * 1024 * 1024;

/// The authenticated user. A listener adds it to the request's extensions after verifying a client
/// certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UserInfo {
    /// The user name, from the certificate's common name.
    pub name: String,
    pub groups: Vec<String>,
}

impl Default for UserInfo {
    fn default() -> UserInfo {
        UserInfo {
            name: "kubernetes-admin".to_owned(),
            groups: vec!["kubeadm:cluster-admins".to_owned(), "system:authenticated".to_owned()],
        }
    }
}

/// A request extension that identifies the API server instance handling the request.
#[derive(Debug, Clone, Default)]
pub struct Server {
    pub node: String,
    /// Whether the server has just started and still denies every request.
    pub is_starting: bool,
}

/// The object or collection that a path refers to.
#[derive(Debug, Clone)]
pub(super) struct Target {
    /// The resource as the client sees it.
    pub(super) served: &'static Resource,
    /// The resource as it is stored, which differs for `events.k8s.io`.
    pub(super) stored: &'static Resource,
    /// The namespace in the path, or `None` for cluster-scoped and all-namespace requests.
    pub(super) namespace: Option<String>,
    pub(super) name: Option<String>,
    pub(super) subresource: Option<String>,
}

impl Target {
    /// Returns the object name, or an empty string for a collection.
    pub(super) fn name(&self) -> &str {
        self.name.as_deref().unwrap_or_default()
    }

    /// Returns the namespace, or an empty string if there is none.
    pub(super) fn namespace(&self) -> &str {
        self.namespace.as_deref().unwrap_or_default()
    }
}

/// The handler that a request path maps to.
#[derive(Debug, Clone)]
pub(super) enum Route {
    Objects(Target),
    Discovery,
    OpenApi(String),
    Health(String),
    Review(String),
    /// A Service reached through the API server's proxy.
    Proxy(ProxyTarget),
    Control(String),
    /// The node list of the metrics API.
    NodeMetrics,
    /// The group and version exist but have no such resource.
    NoResource,
    Unknown,
}

/// A parsed API request, including its body.
#[derive(Debug)]
pub(super) struct Call {
    pub(super) verb: &'static str,
    pub(super) method: Method,
    pub(super) path: String,
    pub(super) raw_query: String,
    query: Vec<(String, String)>,
    pub(super) headers: HeaderMap,
    pub(super) body: Bytes,
    pub(super) user: UserInfo,
    pub(super) route: Route,
    pub(super) server: Server,
    upgrade: Mutex<Option<(OnUpgrade, Option<ConnectionGuard>)>>,
}

impl Call {
    /// Reads and parses `request`, honoring impersonation headers.
    pub(super) async fn from_request(request: Request, kinds: &Kinds) -> Result<Call, Status> {
        let (mut parts, body) = request.into_parts();
        let guard = parts.extensions.remove::<ConnectionGuard>();
        let upgrade = parts.extensions.remove::<OnUpgrade>().map(|upgrade| (upgrade, guard));
        let path = parts.uri.path().to_owned();
        let raw_query = parts.uri.query().unwrap_or_default().to_owned();
        let Query(query) =
            Query::try_from_uri(&parts.uri).map_err(|error| Status::bad_request(error.to_string()))?;
        let body = axum::body::to_bytes(body, MAX_BODY_BYTES).await.map_err(|_| {
            let message = format!("Request entity too large: limit is {MAX_BODY_BYTES}");
            Status::new(413, "RequestEntityTooLarge", message)
        })?;

        let mut user: UserInfo = parts.extensions.get().cloned().unwrap_or_default();
        if let Some(name) = header(&parts.headers, "impersonate-user") {
            let groups = parts.headers.get_all("impersonate-group").iter();
            let groups = groups.filter_map(|g| g.to_str().ok()).map(str::to_owned).collect();
            user = UserInfo { name: name.to_owned(), groups };
        }

        let route = resolve_route(&path, kinds);
        let mut call = Call {
            verb: "",
            method: parts.method,
            path,
            raw_query,
            query,
            headers: parts.headers,
            body,
            user,
            route,
            server: parts.extensions.remove().unwrap_or_default(),
            upgrade: Mutex::new(upgrade),
        };
        call.verb = call.resolve_verb()?;
        Ok(call)
    }

    /// Takes the pending connection upgrade. Returns `None` if there is none or it was already taken.
    pub(super) fn take_upgrade(&self) -> Option<(OnUpgrade, Option<ConnectionGuard>)> {
        self.upgrade.lock().take()
    }

    fn resolve_verb(&self) -> Result<&'static str, Status> {
        if let Route::Proxy(_) = &self.route {
            return Ok(match self.method {
                Method::POST => "create",
                Method::PUT => "update",
                Method::PATCH => "patch",
                Method::DELETE => "delete",
                _ => "get",
            });
        }
        let Route::Objects(target) = &self.route else { return Ok("get") };

        Ok(match (&self.method, &target.name) {
            (&Method::GET | &Method::HEAD, _) if self.flag("watch") => "watch",
            (&Method::GET | &Method::HEAD, Some(_)) => "get",
            (&Method::GET | &Method::HEAD, None) => "list",
            (&Method::POST, None) => "create",
            (&Method::POST, Some(_)) if target.subresource.is_some() => "create",
            (&Method::PUT, Some(_)) => "update",
            (&Method::PATCH, Some(_)) => "patch",
            (&Method::DELETE, Some(_)) => "delete",
            (&Method::DELETE, None) => "deletecollection",
            _ => return Err(super::method_not_allowed()),
        })
    }

    /// Returns the last value of a query parameter, unless it is empty.
    pub(super) fn param(&self, name: &str) -> Option<&str> {
        self.raw_param(name).filter(|value| !value.is_empty())
    }

    /// Returns every value of a repeated query parameter.
    pub(super) fn params(&self, name: &'static str) -> impl Iterator<Item = &str> {
        self.query.iter().filter(move |(key, _)| key == name).map(|(_, value)| value.as_str())
    }

    fn raw_param(&self, name: &str) -> Option<&str> {
        self.query.iter().rfind(|(key, _)| key == name).map(|(_, value)| value.as_str())
    }

    /// Parses a numeric query parameter, failing with a 400 if it is malformed.
    pub(super) fn number<T: std::str::FromStr>(&self, name: &str) -> Result<Option<T>, Status> {
        let parsed = self.param(name).map(str::parse).transpose();
        parsed.map_err(|_| Status::bad_request(format!("{name}: not a number")))
    }

    /// Returns `true` if the query parameter is present, even if empty.
    pub(super) fn has_param(&self, name: &str) -> bool {
        self.query.iter().any(|(key, _)| key == name)
    }

    /// Reads a query parameter as a boolean. `watch=1`, `watch=true` and a bare `watch` are all true.
    pub(super) fn flag(&self, name: &str) -> bool {
        self.raw_param(name)
            .is_some_and(|value| !matches!(value, "0" | "false" | "f" | "False" | "F" | "FALSE"))
    }

    pub(super) fn is_watch(&self) -> bool {
        self.verb == "watch"
    }

    /// Returns `true` if the request is served from the watch cache without contacting etcd.
    pub(super) fn reads_from_cache(&self) -> bool {
        matches!(self.verb, "get" | "list") && self.param("resourceVersion") == Some("0")
    }

    /// Returns `true` if the request modifies objects.
    pub(super) fn is_mutating(&self) -> bool {
        matches!(self.route, Route::Objects(_))
            && matches!(self.verb, "create" | "update" | "patch" | "delete" | "deletecollection")
    }

    /// Returns a header's value, or `None` if it is missing or not visible ASCII.
    pub(super) fn header(&self, name: &str) -> Option<&str> {
        header(&self.headers, name)
    }

    /// Returns the `User-Agent`, or an empty string if there is none.
    pub(super) fn user_agent(&self) -> &str {
        self.header("user-agent").unwrap_or_default()
    }

    /// Returns the `fieldManager` parameter, defaulting to the user agent up to its first slash.
    pub(super) fn field_manager(&self) -> String {
        let agent = self.user_agent().split('/').next().unwrap_or_default();
        let manager = self.param("fieldManager").unwrap_or(agent);
        if manager.is_empty() { "unknown".to_owned() } else { manager.chars().take(128).collect() }
    }

    /// Returns whether the query requests a dry run. Any value other than `All` is an error.
    pub(super) fn dry_run(&self, options: &str) -> Result<bool, Status> {
        match self.param("dryRun") {
            None => Ok(false),
            Some("All") => Ok(true),
            Some(other) => Err(unsupported_dry_run(options, other)),
        }
    }

    /// Returns the body's content type without parameters, defaulting to JSON.
    pub(super) fn content_type(&self) -> &str {
        let media_type = self.header(header::CONTENT_TYPE.as_str()).unwrap_or_default();
        match media_type.split(';').next().map(str::trim) {
            None | Some("") => "application/json",
            Some(kind) => kind,
        }
    }

    /// Returns the body for the audit log, or null if it cannot be parsed.
    pub(super) fn audit_body(&self) -> Value {
        // The log would otherwise keep every version of a large journal copy.
        if self.body.len() > 64 << 10 {
            return Value::Null;
        }
        let parsed =
            if self.content_type() == PROTOBUF { self.json().ok() } else { parse_json(&self.body).ok() };
        parsed.unwrap_or_default()
    }

    /// Decodes a JSON or protobuf body. Fails with a 415 for other formats and a 400 for malformed JSON.
    pub(super) fn json(&self) -> Result<Value, Status> {
        let unsupported = |message| Status::new(415, "UnsupportedMediaType", message);
        match self.content_type() {
            "application/json" => parse_json(&self.body),
            PROTOBUF => protobuf::decode(&self.body)
                .map_err(|error| unsupported(format!("the body could not be read: {error}"))),
            other => Err(unsupported(format!(
                "the body of the request was in an unknown format - accepted media types include: \
                application/json (got {other})"
            ))),
        }
    }
}

/// Parses JSON, failing with a 400 if it is malformed.
pub(super) fn parse_json(body: &[u8]) -> Result<Value, Status> {
    serde_json::from_slice(body).map_err(|error| {
        Status::bad_request(format!(
            "the object provided is unrecognized (must be of type Object): couldn't get version/kind; json parse \
             error: {error}"
        ))
    })
}

/// Builds the 422 error for a `dryRun` value other than `All`.
pub(super) fn unsupported_dry_run(options: &str, value: &str) -> Status {
    Status::invalid_options(options, &FieldError::unsupported("dryRun", value, "\"All\""))
}

fn header<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    headers.get(name).and_then(|value| value.to_str().ok())
}

fn resolve_route(path: &str, kinds: &Kinds) -> Route {
    let trimmed = path.trim_matches('/');
    let segments: Vec<&str> = trimmed.split('/').collect();
    match segments.as_slice() {
        ["version" | "api" | "apis"] | ["api", "v1"] | ["apis", _] | ["apis", _, _] => Route::Discovery,
        ["healthz" | "livez" | "readyz", ..] => Route::Health(trimmed.to_owned()),
        ["openapi", rest @ ..] => Route::OpenApi(rest.join("/")),
        ["apis", "metrics.k8s.io", "v1beta1", "nodes"] => Route::NodeMetrics,
        ["sim", rest @ ..] => Route::Control(rest.join("/")),
        ["apis", "authorization.k8s.io" | "authentication.k8s.io", "v1", kind] => {
            Route::Review((*kind).to_owned())
        }
        ["api", "v1", "namespaces", namespace, "services", name, "proxy", rest @ ..] => {
            ProxyTarget::parse(namespace, name, rest).map_or(Route::NoResource, Route::Proxy)
        }
        ["api", version, rest @ ..] => resolve_object_route(kinds, "", version, rest),
        ["apis", group, version, rest @ ..] => resolve_object_route(kinds, group, version, rest),
        _ => Route::Unknown,
    }
}

/// Decodes the `%XX` escapes of a path segment. A malformed escape is kept as it is.
fn percent_decode(segment: &str) -> String {
    let mut pieces = segment.split('%');
    let mut bytes = pieces.next().unwrap_or_default().as_bytes().to_vec();
    for piece in pieces {
        let digits = piece.get(..2).filter(|digits| digits.bytes().all(|digit| digit.is_ascii_hexdigit()));
        let byte = digits.and_then(|digits| u8::from_str_radix(digits, 16).ok());
        bytes.push(byte.unwrap_or(b'%'));
        bytes.extend(piece.bytes().skip(if byte.is_some() { 2 } else { 0 }));
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

fn resolve_object_route(kinds: &Kinds, group: &str, version: &str, rest: &[&str]) -> Route {
    if !kinds.all().any(|r| r.group == group && r.version == version) {
        return Route::Unknown;
    }

    let (namespace, rest) = match rest {
        ["namespaces", namespace, plural, rest @ ..] if !matches!(*plural, "status" | "finalize") => {
            (Some(percent_decode(namespace)), [&[*plural], rest].concat())
        }
        all => (None, all.to_vec()),
    };

    let (plural, name, subresource) = match rest.as_slice() {
        [plural] => (*plural, None, None),
        [plural, name] => (*plural, Some(percent_decode(name)), None),
        ["nodes", name, "proxy", "stats", "summary"] => {
            ("nodes", Some(percent_decode(name)), Some("proxy".to_owned()))
        }
        [plural, name, sub] => (*plural, Some(percent_decode(name)), Some((*sub).to_owned())),
        _ => return Route::NoResource,
    };
    let Some(served) = kinds.find(group, version, plural) else { return Route::NoResource };

    let misplaced =
        if served.namespaced { name.is_some() && namespace.is_none() } else { namespace.is_some() };
    let has_subresource = match subresource.as_deref() {
        None => true,
        Some("status") => served.status,
        Some("scale") => served.scale,
        Some("eviction" | "exec" | "log" | "portforward") => *served == resources::PODS,
        Some("proxy") => *served == resources::NODES,
        Some(_) => false,
    };

    if misplaced || !has_subresource {
        return Route::NoResource;
    }

    let stored = if *served == EVENTS_V1 { &EVENTS } else { served };
    Route::Objects(Target { served, stored, namespace, name, subresource })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn resolve_route(path: &str) -> Route {
        super::resolve_route(path, &Kinds::default())
    }

    fn target(path: &str) -> Target {
        match resolve_route(path) {
            Route::Objects(target) => target,
            other => panic!("{path} leads to {other:?}"),
        }
    }

    #[test]
    fn routes_object_paths() {
        let pod = target("/api/v1/namespaces/a/pods/x/eviction");
        assert_eq!((pod.namespace(), pod.name()), ("a", "x"));
        assert_eq!(pod.subresource.as_deref(), Some("eviction"));
        assert_eq!(target("/api/v1/namespaces/a").served.kind, "Namespace");
        assert_eq!(target("/api/v1/namespaces/a/status").subresource.as_deref(), Some("status"));
        assert_eq!(target("/apis/apps/v1/deployments").namespace, None);
        assert_eq!(target("/apis/events.k8s.io/v1/events").stored, &EVENTS);
    }

    #[test]
    fn names_are_percent_decoded() {
        let name = |segment: &str| {
            target(&format!("/apis/policy/v1/namespaces/a/poddisruptionbudgets/{segment}")).name
        };
        assert_eq!(name("api%20budget%3b%23%C3%BC+").as_deref(), Some("api budget;#ü+"));
        assert_eq!(name("%2520%+1%").as_deref(), Some("%20%+1%"));
    }

    #[test]
    fn routes_non_object_paths() {
        assert!(matches!(resolve_route("/api/v1/nothing"), Route::NoResource));
        assert!(matches!(resolve_route("/api/v1/pods/x"), Route::NoResource));
        assert!(matches!(resolve_route("/api/v1/nodes/x/scale"), Route::NoResource));
        assert!(matches!(resolve_route("/apis/no.such/v1/things"), Route::Unknown));
        assert!(matches!(resolve_route("/api/v1"), Route::Discovery));
        assert!(matches!(resolve_route("/readyz/etcd"), Route::Health(_)));
        assert!(matches!(resolve_route("/sim/faults"), Route::Control(_)));
        assert!(matches!(resolve_route("/api/v1/namespaces/a/services/web:80/proxy/"), Route::Proxy(_)));
        assert!(matches!(resolve_route("/api/v1/namespaces/a/services/a:b:c:d/proxy"), Route::NoResource));
    }
}
