//! A minimal `/openapi/v3` that lets kubectl detect support for `dryRun` and `fieldValidation`. It has no
//! schemas, and `/openapi/v2` is not served.

use axum::response::Response;
use serde_json::{Map, Value, json};

use super::request::Call;
use super::response;
use crate::store::Kinds;
use crate::{Resource, Status};

/// Handles a path under `/openapi/`.
pub(super) fn handle(kinds: &Kinds, rest: &str, call: &Call) -> Result<Response, Status> {
    let accept = call.header("accept").unwrap_or_default();
    // A client that accepts only protobuf gets the real server's error for an unsupported media type.
    if accept.contains("protobuf") && !accept.contains("json") && !accept.contains("*/*") {
        let message = "only the following media types are accepted: application/json";
        return Err(Status::new(406, "NotAcceptable", message));
    }

    match rest.trim_end_matches('/') {
        "v3" => {
            let entry = |name: String| {
                (name.clone(), json!({ "serverRelativeURL": format!("/openapi/v3/{name}?hash=0") }))
            };
            let paths: Map<String, Value> = kinds.all().map(Resource::group_path).map(entry).collect();
            Ok(response::json(200, &json!({ "paths": paths })))
        }
        other => {
            let name = other.strip_prefix("v3/").ok_or_else(Status::no_such_path)?;
            build_document(kinds, name).map(|document| response::json(200, &document))
        }
    }
}

fn build_document(kinds: &Kinds, name: &str) -> Result<Value, Status> {
    let mut paths = Map::new();
    for resource in kinds.all().filter(|resource| resource.group_path() == name) {
        let parameter = |name: &str| json!({ "name": name, "in": "query", "schema": { "type": "string", "uniqueItems": true } });
        let operation = |verb: &str| {
            json!({
                "operationId": format!("{verb}{}", resource.kind),
                "parameters": [parameter("dryRun"), parameter("fieldManager"), parameter("fieldValidation")],
                "responses": { "200": { "description": "OK" } },
                "x-kubernetes-action": verb,
                "x-kubernetes-group-version-kind": { "group": resource.group, "version": resource.version, "kind": resource.kind },
            })
        };
        let operations = json!({ "patch": operation("patch"), "put": operation("put") });
        paths.insert(resource.path("{namespace}", "{name}"), operations);
    }

    if paths.is_empty() {
        return Err(Status::no_such_path());
    }

    Ok(json!({
        "openapi": "3.0.0", "info": { "title": "Kubernetes", "version": "unversioned" }, "paths": paths,
        "components": { "schemas": {} },
    }))
}
