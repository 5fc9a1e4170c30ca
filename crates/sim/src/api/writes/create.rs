//! The `create` verb.

use axum::response::Response;
use serde_json::{Value, json};

use super::fields::{self, Writer};
use super::{admission, apply, pod_admission, typed, validation, webhook};
use crate::api::request::{Call, Target};
use crate::api::{Api, events, read};
use crate::store::kinds::established_status;
use crate::store::meta;
use crate::store::resources::{NODES, PODS};
use crate::{JsonExt, Object, Status};

/// Creates an object from the request body.
pub(in crate::api) fn create(api: &Api, call: &Call, target: &Target) -> Result<Response, Status> {
    if target.served.namespaced && target.namespace.is_none() {
        return Err(crate::api::method_not_allowed());
    }
    let object = decode(call, target, call.json()?)?;
    let writer = Writer::new(api, call, target);
    let created = create_object(api, call, target, object, &writer)?;
    Ok(read::object_response(api, call, target, 201, &created))
}

/// Checks that `body` has the kind named in the URL and converts it to its storage form.
pub(in crate::api) fn decode(call: &Call, target: &Target, body: Value) -> Result<Value, Status> {
    let resource = target.served;
    if !body.is_object() {
        return Err(Status::bad_request(format!(
            "the object provided is unrecognized (must be of type {}): couldn't get version/kind; json parse error",
            resource.kind
        )));
    }

    let kind = body["kind"].as_str().unwrap_or(resource.kind);
    let version = body["apiVersion"].as_str().map_or_else(|| resource.api_version(), str::to_owned);
    if kind != resource.kind || version != resource.api_version() {
        let (group, v) = version.split_once('/').unwrap_or(("", &version));
        let group_version = if group.is_empty() { "v1".to_owned() } else { format!("{group}/{v}") };
        return Err(Status::bad_request(format!(
            "{kind} in version {v:?} cannot be handled as a {}: no kind {kind:?} is registered for version {group_version:?} \
             here",
            resource.kind
        )));
    }

    let object = events::to_stored(target, body);
    typed::check_schema(call, target.stored, &object)?;
    Ok(object)
}

/// Defaults, validates and stores a new object, recording `writer` in its `managedFields`.
pub(super) fn create_object(
    api: &Api,
    call: &Call,
    target: &Target,
    mut object: Value,
    writer: &Writer,
) -> Result<Object, Status> {
    let resource = target.stored;
    set_namespace(target, &mut object)?;
    if !meta::text(&object, "resourceVersion").is_empty() {
        return Err(Status::new(500, "", "resourceVersion should not be set on objects to be created"));
    }

    if resource.namespaced {
        admission::check_namespace(api, target, meta::namespace(&object), meta::name(&object))?;
    }
    clear_system_fields(&mut object);

    // The server sets the initial status, except for a Node, whose status comes from its kubelet.
    if resource.status && *resource != NODES {
        object.remove_field("status");
    }

    let dry_run = call.dry_run("CreateOptions")?;
    admission::apply_defaults(&api.store, resource, &mut object)?;
    admission::omit_empty(&mut object);
    if *resource == PODS {
        pod_admission::admit(&api.store, &object)?;
    }
    webhook::admit(api, call, target, dry_run)?;
    validation::validate_create(resource, &object)?;

    let mut tracked = if writer.operation == "Apply" {
        apply::apply_to_new(resource, &object, writer)
    } else {
        let mut tracked = object.clone();
        meta::metadata_mut(&mut tracked).remove("managedFields");
        fields::track_update(resource, &json!({}), &mut tracked, writer);
        tracked
    };

    if tracked["status"].is_null() && resource.status && !resource.is_custom() {
        tracked["status"] = initial_status(resource.kind, &tracked);
    }
    if dry_run {
        api.store.dry_run_create(resource, tracked).map(Object::new)
    } else {
        api.store.create(resource, tracked)
    }
}

fn initial_status(kind: &str, object: &Value) -> Value {
    match kind {
        "PodDisruptionBudget" => {
            json!({ "currentHealthy": 0, "desiredHealthy": 0, "disruptionsAllowed": 0, "expectedPods": 0 })
        }
        "CustomResourceDefinition" => established_status(
            object["spec"]["names"]["plural"].text(),
            object["spec"]["names"]["kind"].text(),
        ),
        "DaemonSet" => json!({
            "currentNumberScheduled": 0, "desiredNumberScheduled": 0, "numberMisscheduled": 0, "numberReady": 0,
        }),
        "ReplicaSet" | "StatefulSet" => json!({ "replicas": 0 }),
        _ => json!({}),
    }
}

/// Sets the object's namespace from the URL. Fails with a 400 if the body names a different one.
fn set_namespace(target: &Target, object: &mut Value) -> Result<(), Status> {
    let Some(namespace) = &target.namespace else {
        meta::metadata_mut(object).remove("namespace");
        return Ok(());
    };
    check_body_namespace(object, namespace)?;
    meta::metadata_mut(object).insert("namespace".into(), json!(namespace));
    Ok(())
}

/// Fails with a 400 if `body` names a namespace other than the one in the URL.
pub(in crate::api) fn check_body_namespace(body: &Value, namespace: &str) -> Result<(), Status> {
    let message = "the namespace of the provided object does not match the namespace sent on the request";
    if ["", namespace].contains(&meta::namespace(body)) { Ok(()) } else { Err(Status::bad_request(message)) }
}

fn clear_system_fields(object: &mut Value) {
    let metadata = meta::metadata_mut(object);
    for field in
        ["creationTimestamp", "deletionTimestamp", "deletionGracePeriodSeconds", "generation", "selfLink"]
    {
        metadata.remove(field);
    }
    metadata.insert("uid".into(), json!(meta::new_uid()));
}
