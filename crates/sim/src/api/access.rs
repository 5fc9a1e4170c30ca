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
        let (verb, user) = (call.verb.to_owned(), call.user.name.clone());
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
            // The path sets the request apart from a list of Node objects, for fault rules and request counts.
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
        let (mut subject, mut details) = (qualify(plural, group), object_details(group, plural, name));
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
    Attributes {
        verb: text("verb"),
        group: text("group"),
        plural: text("resource"),
        subresource: text("subresource"),
        namespace: text("namespace"),
        name: text("name"),
        user: call.user.name.clone(),
        path: spec["nonResourceAttributes"]["path"].text().to_owned(),
    }
}
