//! Authorization: request attributes, Forbidden errors and self-subject reviews.

use axum::response::Response;
use serde_json::{Value, json};

use super::request::{Call, Route};
use super::{Api, response};
use crate::store::status::{object_details, qualify};
use crate::{JsonExt, Status};

/// The request attributes that authorization rules match against.
#[derive(Debug, Clone, Default)]
pub(super) struct Attributes {
    pub(super) verb: String,
    pub(super) group: String,
    pub(super) plural: String,
    pub(super) subresource: String,
    pub(super) namespace: String,
    pub(super) name: String,
    pub(super) user: String,
    /// The path of a non-resource request.
    pub(super) path: String,
}

impl Attributes {
    /// Extracts the attributes of `call`.
    pub(super) fn from_call(call: &Call) -> Attributes {
        let verb = call.verb.to_owned();
        let user = call.user.name.clone();
        let base = Attributes { verb, user, ..Attributes::default() };
        match &call.route {
            Route::Proxy(proxy) => Attributes {
                plural: "services".to_owned(),
                subresource: "proxy".to_owned(),
                namespace: proxy.namespace.clone(),
                name: proxy.service.clone(),
                ..base
            },
            Route::Objects(target) => Attributes {
                group: target.served.group.to_owned(),
                plural: target.served.plural.to_owned(),
                subresource: target.subresource.clone().unwrap_or_default(),
                namespace: target.namespace().to_owned(),
                name: target.name().to_owned(),
                ..base
            },
            // The path sets the request apart from a list of Node objects, for fault rules and request
            // counts.
            Route::NodeMetrics => {
                let [verb, group, plural] = ["list", "metrics.k8s.io", "nodes"].map(str::to_owned);
                Attributes { verb, group, plural, path: call.path.clone(), ..base }
            }
            _ => Attributes { path: call.path.clone(), ..base },
        }
    }

    /// Returns the resource and any subresource, such as `pods` or `pods/eviction`.
    pub(super) fn resource(&self) -> String {
        if self.subresource.is_empty() {
            self.plural.clone()
        } else {
            format!("{}/{}", self.plural, self.subresource)
        }
    }

    /// Builds a 403 error with the authorizer's message (`responsewriters/errors.go`).
    pub(super) fn forbidden(&self) -> Status {
        let Attributes { verb, group, plural, namespace, name, user, path, .. } = self;
        let mut subject = qualify(plural, group);
        let mut details = object_details(group, plural, name);
        if name.is_empty() {
            details.remove_field("name");
        } else {
            subject = format!("{subject} {name:?}");
        }

        let scope = match namespace.as_str() {
            "" => "at the cluster scope".to_owned(),
            _ => format!("in the namespace {namespace:?}"),
        };
        let message = if plural.is_empty() {
            format!("forbidden: User {user:?} cannot {verb} path {path:?}")
        } else {
            let resource = format!("resource {:?} in API group {group:?}", self.resource());
            format!("{subject} is forbidden: User {user:?} cannot {verb} {resource} {scope}")
        };
        Status::new(403, "Forbidden", message).with_details(details)
    }
}

/// Fails with a 403 if the user's roles do not allow the request. As on a real server, this precedes any 404.
pub(super) fn authorize(api: &Api, call: &Call) -> Result<(), Status> {
    let mut attributes = Attributes::from_call(call);
    match &call.route {
        // `system:basic-user` allows every self-subject review.
        Route::Review(kind) if kind.starts_with("selfsubject") => return Ok(()),
        Route::Objects(_) | Route::Proxy(_) | Route::NodeMetrics => {}
        _ => attributes = unserved_attributes(call, attributes),
    }

    if matches!(attributes.verb.as_str(), "list" | "watch") && attributes.name.is_empty() {
        // A list that selects one name is subject to `resourceNames`.
        let mut terms = call.param("fieldSelector").unwrap_or_default().split(',');
        let name = terms.find_map(|term| term.strip_prefix("metadata.name="));
        name.unwrap_or_default().trim_start_matches('=').clone_into(&mut attributes.name);
    }

    // A WebSocket that opens a stream to a pod needs `create` in addition to `get`, since Kubernetes 1.35.
    let is_stream = matches!(attributes.subresource.as_str(), "portforward" | "exec" | "attach");
    let create = is_stream.then(|| Attributes { verb: "create".to_owned(), ..attributes.clone() });
    let denied = std::iter::once(attributes).chain(create).find(|each| api.faults.roles_forbid(each));
    denied.map_or(Ok(()), |attributes| Err(attributes.forbidden()))
}

/// Fails with a 403 unless the user may create the object that a server-side apply names. Unlike a POST, this
/// request has a name, so a rule with `resourceNames` can allow it.
pub(super) fn authorize_create_on_apply(api: &Api, call: &Call) -> Result<(), Status> {
    let create = Attributes { verb: "create".to_owned(), ..Attributes::from_call(call) };
    if api.faults.roles_forbid(&create) { Err(create.forbidden()) } else { Ok(()) }
}

/// Derives the attributes from the path alone, for a non-resource URL or a resource that is not served.
fn unserved_attributes(call: &Call, base: Attributes) -> Attributes {
    let segments: Vec<&str> = call.path.trim_matches('/').split('/').collect();
    let (group, rest) = match segments.as_slice() {
        ["api", _, rest @ ..] if !rest.is_empty() => ("", rest),
        ["apis", group, _, rest @ ..] if !rest.is_empty() => (*group, rest),
        _ => return Attributes { verb: call.method.as_str().to_lowercase(), ..base },
    };
    let (namespace, rest) = match rest {
        ["namespaces", namespace, rest @ ..] if !rest.is_empty() => (*namespace, rest),
        all => ("", all),
    };

    let [plural, name, subresource] = [0, 1, 2].map(|index| rest.get(index).copied().unwrap_or_default());
    let verb = match call.method.as_str() {
        "POST" => "create",
        "PUT" => "update",
        "PATCH" => "patch",
        "DELETE" if name.is_empty() => "deletecollection",
        "DELETE" => "delete",
        _ if !name.is_empty() => "get",
        _ if call.flag("watch") => "watch",
        _ => "list",
    };

    let [verb, group, plural, subresource, namespace, name] =
        [verb, group, plural, subresource, namespace, name].map(str::to_owned);
    Attributes { verb, group, plural, subresource, namespace, name, ..base }
}

/// Handles `selfsubjectaccessreviews`, `selfsubjectrulesreviews` and `selfsubjectreviews`.
pub(super) fn review(api: &Api, call: &Call, kind: &str) -> Result<Response, Status> {
    if call.method != http::Method::POST {
        return Err(super::method_not_allowed());
    }

    let mut body = call.json()?;
    if !body.is_object() {
        return Err(Status::bad_request("the body is not an object"));
    }

    match kind {
        "selfsubjectaccessreviews" => {
            let forbidden = api.faults.forbids(&reviewed_attributes(call, &body["spec"]));
            body["kind"] = json!("SelfSubjectAccessReview");
            body["apiVersion"] = json!("authorization.k8s.io/v1");
            body["status"] = if forbidden {
                json!({ "allowed": false })
            } else {
                json!({ "allowed": true, "reason": "RBAC: allowed by ClusterRoleBinding \"kubeadm:cluster-admins\" of ClusterRole \"cluster-admin\" to Group \"kubeadm:cluster-admins\"" })
            };
        }
        "selfsubjectrulesreviews" => {
            body["kind"] = json!("SelfSubjectRulesReview");
            body["apiVersion"] = json!("authorization.k8s.io/v1");
            body["status"] = json!({
                "resourceRules": [{ "verbs": ["*"], "apiGroups": ["*"], "resources": ["*"] }],
                "nonResourceRules": [{ "verbs": ["*"], "nonResourceURLs": ["*"] }],
                "incomplete": false,
            });
        }
        "selfsubjectreviews" => {
            body["kind"] = json!("SelfSubjectReview");
            body["apiVersion"] = json!("authentication.k8s.io/v1");
            body["status"] =
                json!({ "userInfo": { "username": call.user.name, "groups": call.user.groups } });
        }
        _ => return Err(Status::no_such_path()),
    }
    Ok(response::json(201, &body))
}

fn reviewed_attributes(call: &Call, spec: &Value) -> Attributes {
    let resource_attributes = &spec["resourceAttributes"];
    let text = |field: &str| resource_attributes[field].text().to_owned();
    let verb = spec["nonResourceAttributes"]["verb"].as_str();
    Attributes {
        verb: verb.map_or_else(|| text("verb"), str::to_owned),
        group: text("group"),
        plural: text("resource"),
        subresource: text("subresource"),
        namespace: text("namespace"),
        name: text("name"),
        user: call.user.name.clone(),
        path: spec["nonResourceAttributes"]["path"].text().to_owned(),
    }
}
