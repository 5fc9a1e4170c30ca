//! The `scale` subresource, which exposes `spec.replicas` as an `autoscaling/v1` Scale.

use axum::response::Response;
use serde_json::{Value, json};

use crate::api::request::{Call, Target};
use crate::api::writes::patch::{PatchKind, apply_patch};
use crate::api::writes::write;
use crate::api::{Api, response, selector};
use crate::{FieldError, JsonExt, Object, Status};

/// Handles a `get`, `update` or `patch` of a Scale.
pub(in crate::api) fn handle(api: &Api, call: &Call, target: &Target) -> Result<Response, Status> {
    let written = match call.verb {
        "get" => api.get_target(target)?,
        "update" => {
            let body = call.json()?;
            update_scale(api, call, target, |_| Ok(body))?
        }
        _ => {
            let kind = PatchKind::from_call(call)?;
            let patched = |current: &Value| apply_patch(kind, target.served, &to_scale(current), &call.body);
            update_scale(api, call, target, patched)?
        }
    };
    Ok(response::json(200, &to_scale(&written)))
}

fn update_scale(
    api: &Api,
    call: &Call,
    target: &Target,
    next: impl FnOnce(&Value) -> Result<Value, Status>,
) -> Result<Object, Status> {
    let dry_run = call.dry_run("UpdateOptions")?;
    write::commit_update(api, call, target, dry_run, |current| {
        let scale = next(current)?;
        Status::check_version(target.served, current, &scale)?;

        let replicas = &scale["spec"]["replicas"];
        let desired = match replicas {
            Value::Null => 0,
            other => other.as_i64().ok_or_else(|| {
                Status::bad_request(format!(
                    "Scale in version \"v1\" cannot be handled as a Scale: spec.replicas: {other} is not an integer"
                ))
            })?,
        };

        if desired < 0 {
            let error = FieldError::invalid("spec.replicas", replicas, "must be greater than or equal to 0");
            return Err(Status::invalid(target.served, target.name(), &[error]));
        }

        let mut object = current.clone();
        object["spec"]["replicas"] = json!(desired);
        Ok(object)
    })
}

fn to_scale(object: &Value) -> Value {
    let selector = &object["spec"]["selector"];
    // A ReplicationController's selector is a plain label map.
    let selector = if selector["matchLabels"].is_null() && selector["matchExpressions"].is_null() {
        selector::format_label_selector(&json!({ "matchLabels": selector }))
    } else {
        selector::format_label_selector(selector)
    };

    let metadata = &object["metadata"];
    json!({
        "kind": "Scale", "apiVersion": "autoscaling/v1",
        "metadata": {
            "name": metadata["name"], "namespace": metadata["namespace"], "uid": metadata["uid"],
            "resourceVersion": metadata["resourceVersion"], "creationTimestamp": metadata["creationTimestamp"],
        },
        "spec": { "replicas": object["spec"]["replicas"].as_i64().unwrap_or(1) },
        "status": { "replicas": object["status"]["replicas"].int(), "selector": selector },
    })
}
