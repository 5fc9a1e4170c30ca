//! API discovery: `/version`, `/api`, `/apis` and the resource lists under them, including aggregated
//! discovery.

use axum::body::Body;
use axum::response::Response;
use http::header;
use serde_json::{Value, json};

use super::request::Call;
use super::{Api, response};
use crate::store::Kinds;
use crate::store::resources::PODS;
use crate::{JsonExt, Resource, Status};

const VERBS: &[&str] = &["create", "delete", "deletecollection", "get", "list", "patch", "update", "watch"];
const AGGREGATED_CONTENT_TYPE: &str = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList";

/// The group, plural and kind of the review resources, which are served but not stored.
const REVIEWS: &[(&str, &str, &str)] = &[
    ("authentication.k8s.io", "selfsubjectreviews", "SelfSubjectReview"),
    ("authorization.k8s.io", "selfsubjectaccessreviews", "SelfSubjectAccessReview"),
    ("authorization.k8s.io", "selfsubjectrulesreviews", "SelfSubjectRulesReview"),
];

/// The discovery information for a subresource.
struct Subresource {
    name: &'static str,
    kind: &'static str,
    /// The group and version, if they differ from the parent resource's.
    group_version: Option<(&'static str, &'static str)>,
    verbs: &'static [&'static str],
}

fn subresources(resource: &'static Resource) -> Vec<Subresource> {
    let is_pod = *resource == PODS;
    let verbs = &["get", "patch", "update"][..];
    let all = [
        (is_pod, "eviction", "Eviction", Some(("policy", "v1")), &["create"][..]),
        (is_pod, "log", "Pod", None, &["get"]),
        (resource.scale, "scale", "Scale", Some(("autoscaling", "v1")), verbs),
        (resource.status, "status", resource.kind, None, verbs),
    ];
    let served = all.into_iter().filter(|(is_served, ..)| *is_served);
    served
        .map(|(_, name, kind, group_version, verbs)| Subresource { name, kind, group_version, verbs })
        .collect()
}

/// Handles a discovery request.
pub(super) fn handle(api: &Api, call: &Call) -> Result<Response, Status> {
    let accept = call.header(header::ACCEPT.as_str()).unwrap_or_default();
    let aggregated = accept.split(',').any(|choice| {
        choice.contains("g=apidiscovery.k8s.io")
            && choice.contains("as=APIGroupDiscoveryList")
            && choice.split(';').any(|p| p.trim() == "v=v2")
    });

    let segments: Vec<&str> = call.path.trim_matches('/').split('/').collect();
    let kinds = &*api.store.kinds();
    let body = match segments.as_slice() {
        ["version"] => version_info(&server_version(api)),
        ["api"] if aggregated => return Ok(aggregated_discovery(kinds, &[""])),
        ["apis"] if aggregated => return Ok(aggregated_discovery(kinds, &groups(kinds))),
        ["api"] => json!({
            "kind": "APIVersions", "versions": ["v1"],
            "serverAddressByClientCIDRs": [{ "clientCIDR": "0.0.0.0/0", "serverAddress": "127.0.0.1:6443" }],
        }),
        ["apis"] => {
            let groups: Vec<Value> = groups(kinds).into_iter().map(|name| group(kinds, name)).collect();
            json!({ "kind": "APIGroupList", "apiVersion": "v1", "groups": groups })
        }
        ["apis", name] if groups(kinds).contains(name) => {
            let mut api_group = group(kinds, name);
            api_group["kind"] = json!("APIGroup");
            api_group["apiVersion"] = json!("v1");
            api_group
        }
        ["api", version] => resource_list(kinds, "", version)?,
        ["apis", name, version] => resource_list(kinds, name, version)?,
        _ => return Ok(response::text(404, "404 page not found\n")),
    };
    Ok(response::json(200, &body))
}

/// Returns the oldest API server version, based on the static pods' images, which differ during an upgrade.
fn server_version(api: &Api) -> String {
    let parse_version = |tag: &str| -> Option<Vec<u32>> {
        tag.strip_prefix('v')?.split('.').map(|part| part.parse().ok()).collect()
    };
    let pods = api.store.list(&PODS, Some("kube-system"));
    let images = pods.iter().filter_map(|pod| pod["spec"]["containers"][0]["image"].as_str());
    let tags = images.filter_map(|image| image.split_once("/kube-apiserver:")).map(|(_, tag)| tag);
    let oldest = tags.filter_map(|tag| Some((parse_version(tag)?, tag))).min();
    oldest.map_or_else(|| api.options.version.clone(), |(_, tag)| tag.to_owned())
}

fn version_info(git_version: &str) -> Value {
    let mut parts = git_version.trim_start_matches('v').split('.');
    json!({
        "major": parts.next().unwrap_or_default(), "minor": parts.next().unwrap_or_default(), "gitVersion": git_version,
        "gitCommit": "0000000000000000000000000000000000000000", "gitTreeState": "clean",
        "buildDate": "2026-01-01T00:00:00Z", "goVersion": "go1.24", "compiler": "gc", "platform": "linux/amd64",
    })
}

/// Returns the named API groups, in the order of their kinds.
fn groups(kinds: &Kinds) -> Vec<&'static str> {
    let stored = kinds.all().map(|resource| resource.group).filter(|group| !group.is_empty());
    let mut entries: Vec<&str> = Vec::new();
    for group in stored.chain(REVIEWS.iter().map(|review| review.0)) {
        if !entries.contains(&group) {
            entries.push(group);
        }
    }
    entries
}

fn version_of(kinds: &Kinds, group: &str) -> &'static str {
    kinds.all().find(|resource| resource.group == group).map_or("v1", |resource| resource.version)
}

fn group(kinds: &Kinds, name: &str) -> Value {
    let version = version_of(kinds, name);
    let entry = json!({ "groupVersion": format!("{name}/{version}"), "version": version });
    json!({ "name": name, "versions": [entry], "preferredVersion": entry })
}

fn add_aliases(entry: &mut Value, resource: &Resource) {
    for (field, names) in [("shortNames", resource.short_names), ("categories", resource.categories)] {
        if !names.is_empty() {
            entry[field] = json!(names);
        }
    }
}

fn resource_list(kinds: &Kinds, group: &str, version: &str) -> Result<Value, Status> {
    let mut resources = Vec::new();
    for resource in kinds.all().filter(|resource| resource.group == group && resource.version == version) {
        let mut entry = json!({
            "name": resource.plural, "singularName": resource.singular, "namespaced": resource.namespaced, "kind": resource.kind, "verbs": VERBS,
        });
        add_aliases(&mut entry, resource);
        resources.push(entry);

        for sub in subresources(resource) {
            let mut entry = json!({
                "name": format!("{}/{}", resource.plural, sub.name), "singularName": "", "namespaced": resource.namespaced,
                "kind": sub.kind, "verbs": sub.verbs,
            });
            if let Some((group, version)) = sub.group_version {
                entry["group"] = json!(group);
                entry["version"] = json!(version);
            }
            resources.push(entry);
        }
    }

    if version == "v1" {
        for (_, plural, kind) in REVIEWS.iter().filter(|review| review.0 == group) {
            resources.push(json!({
                "name": plural, "singularName": kind.to_lowercase(), "namespaced": false, "kind": kind,
                "verbs": ["create"],
            }));
        }
    }

    if resources.is_empty() {
        return Err(Status::no_such_path());
    }

    let group_version = if group.is_empty() { version.to_owned() } else { format!("{group}/{version}") };
    Ok(json!({
        "kind": "APIResourceList", "apiVersion": "v1", "groupVersion": group_version, "resources": resources,
    }))
}

fn aggregated_discovery(kinds: &Kinds, groups: &[&str]) -> Response {
    let item = |group: &&str| {
        let version = version_of(kinds, group);
        let resources = aggregated_resources(kinds, group);
        json!({
            "metadata": { "name": group, "creationTimestamp": null },
            "versions": [{ "version": version, "freshness": "Current", "resources": resources }],
        })
    };
    let items: Vec<Value> = groups.iter().map(item).collect();
    let body = json!({
        "kind": "APIGroupDiscoveryList", "apiVersion": "apidiscovery.k8s.io/v2", "metadata": {}, "items": items,
    });
    response::build(200, AGGREGATED_CONTENT_TYPE, Body::from(body.to_string()))
}

fn aggregated_resources(kinds: &Kinds, group: &str) -> Vec<Value> {
    let scope = |namespaced: bool| if namespaced { "Namespaced" } else { "Cluster" };
    let mut entries = Vec::new();
    for resource in kinds.all().filter(|resource| resource.group == group) {
        let mut entry = json!({
            "resource": resource.plural, "scope": scope(resource.namespaced), "singularResource": resource.singular, "verbs": VERBS,
            "responseKind": { "group": resource.group, "version": resource.version, "kind": resource.kind },
        });
        add_aliases(&mut entry, resource);
        for sub in subresources(resource) {
            let (group, version) = sub.group_version.unwrap_or((resource.group, resource.version));
            let kind = json!({ "group": group, "version": version, "kind": sub.kind });
            entry["subresources"]
                .push_item(json!({ "subresource": sub.name, "verbs": sub.verbs, "responseKind": kind }));
        }
        entries.push(entry);
    }

    for (_, plural, kind) in REVIEWS.iter().filter(|review| review.0 == group) {
        entries.push(json!({
            "resource": plural, "scope": "Cluster", "singularResource": kind.to_lowercase(), "verbs": ["create"],
            "responseKind": { "group": group, "version": "v1", "kind": kind },
        }));
    }
    entries
}
