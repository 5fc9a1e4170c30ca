//! Handles `update` and `patch` requests for objects and their status subresource.

use axum::response::Response;
use serde_json::{Value, json};

use super::fields::{self, Writer};
use super::patch::{PatchKind, apply_patch};
use super::{admission, apply, create, typed, validation, webhook};
use crate::api::request::{Call, Target};
use crate::api::{Api, events, read};
use crate::store::meta;
use crate::{FieldError, JsonExt, Object, Status};

/// Replaces the object with the request body.
pub(in crate::api) fn update(api: &Api, call: &Call, target: &Target) -> Result<Response, Status> {
    let resource = target.stored;
    let body = create::decode(call, target, call.json()?)?;
    check_name(target, &body)?;

    let dry_run = call.dry_run("UpdateOptions")?;
    let absent = api.store.get(resource, target.namespace(), target.name()).is_none();
    if absent && target.subresource.is_none() && validation::allows_create_on_update(resource) {
        let writer = Writer::new(api, call, target);
        let created = create::create_object(api, call, target, body, &writer)?;
        return Ok(read::object_response(api, call, target, 201, &created));
    }

    if meta::text(&body, "resourceVersion").is_empty() && validation::requires_resource_version(resource) {
        let message = "Invalid value: 0x0: must be specified for an update";
        let error = FieldError::new("FieldValueInvalid", "metadata.resourceVersion", message);
        return Err(Status::invalid(resource, target.name(), &[error]));
    }

    let written = commit_update(api, call, target, dry_run, |current| prepare_update(target, current, body))?;
    Ok(read::object_response(api, call, target, 200, &written))
}

/// Applies a patch of any supported type.
pub(in crate::api) fn patch(api: &Api, call: &Call, target: &Target) -> Result<Response, Status> {
    let kind = PatchKind::from_call(call)?;
    let dry_run = call.dry_run("PatchOptions")?;
    if kind == PatchKind::Apply {
        return server_side_apply(api, call, target, dry_run);
    }

    let resource = target.stored;
    if kind == PatchKind::Strategic && resource.is_custom() {
        return Err(PatchKind::unsupported());
    }

    let written = commit_update(api, call, target, dry_run, |current| {
        let served = events::to_served(target, current);
        let next = events::to_stored(target, apply_patch(kind, target.served, &served, &call.body)?);
        check_name(target, &next)?;
        typed::check_schema(call, resource, &next)?;
        prepare_update(target, current, next)
    })?;
    Ok(read::object_response(api, call, target, 200, &written))
}

fn server_side_apply(api: &Api, call: &Call, target: &Target, dry_run: bool) -> Result<Response, Status> {
    let resource = target.stored;
    let Some(manager) = call.param("fieldManager") else {
        let error = FieldError::required("fieldManager", "is required for apply patch");
        return Err(Status::invalid_options("PatchOptions", &error));
    };

    let body: Value = serde_json::from_slice(&call.body).map_err(|error| {
        Status::bad_request(format!("error decoding YAML: {error} (this server reads JSON only)"))
    })?;
    let mut body = create::decode(call, target, body)?;
    check_name(target, &body)?;
    if !body["metadata"]["managedFields"].is_null() {
        return Err(Status::bad_request("metadata.managedFields must be nil"));
    }

    let writer = Writer { manager: manager.to_owned(), operation: "Apply", ..Writer::new(api, call, target) };
    if api.store.get(resource, target.namespace(), target.name()).is_none() {
        if target.subresource.is_some() {
            return Err(Status::not_found(target.served, target.name()));
        }

        let uid = meta::uid(&body);
        if !uid.is_empty() {
            let message = format!(
                "uid mismatch: the provided object specified uid {uid}, and no existing object was found"
            );
            return Err(Status::conflict(resource, target.name(), &message));
        }

        crate::api::access::authorize_create_on_apply(api, call)?;
        meta::metadata_mut(&mut body).insert("name".into(), json!(target.name()));
        let created = create::create_object(api, call, target, body, &writer)?;
        return Ok(read::object_response(api, call, target, 201, &created));
    }

    webhook::admit(api, call, target, dry_run)?;
    let force = call.flag("force");
    let written =
        api.store.modify_or_dry_run(resource, target.namespace(), target.name(), dry_run, |object| {
            let next = apply::apply_to_existing(resource, object, &body, &writer, force)?;
            let owners = next["metadata"]["managedFields"].clone();
            *object = prepare_update(target, object, next)?;
            object["metadata"]["managedFields"] = owners;
            Ok(())
        })?;
    Ok(read::object_response(api, call, target, 200, &written))
}

/// Runs admission, then atomically changes the target object and records the writer in its managed fields. A
/// dry run returns the result without storing it.
pub(in crate::api) fn commit_update(
    api: &Api,
    call: &Call,
    target: &Target,
    dry_run: bool,
    change: impl FnOnce(&Value) -> Result<Value, Status>,
) -> Result<Object, Status> {
    webhook::admit(api, call, target, dry_run)?;
    let writer = Writer::new(api, call, target);
    api.store.modify_or_dry_run(target.stored, target.namespace(), target.name(), dry_run, |object| {
        let mut next = change(object)?;
        fields::track_update(target.stored, object, &mut next, &writer);
        *object = next;
        Ok(())
    })
}

/// Fails with 400 if the name or namespace in the body differs from the URL.
fn check_name(target: &Target, body: &Value) -> Result<(), Status> {
    for (field, in_url) in [("name", Some(target.name())), ("namespace", target.namespace.as_deref())] {
        let in_body = meta::text(body, field);
        if let Some(in_url) = in_url.filter(|in_url| !in_body.is_empty() && *in_url != in_body) {
            let message = format!(
                "the {field} of the object ({in_body}) does not match the {field} on the URL ({in_url})"
            );
            return Err(Status::bad_request(message));
        }
    }
    Ok(())
}

/// Returns the object to store for a write. Checks the resource version and UID, and keeps the fields of
/// `current` that the request's path cannot change.
pub(super) fn prepare_update(target: &Target, current: &Value, desired: Value) -> Result<Value, Status> {
    let resource = target.stored;
    Status::check_version(target.served, current, &desired)?;

    let (uid, actual) = (meta::uid(&desired), meta::uid(current));
    if !uid.is_empty() && uid != actual {
        let message =
            format!("Precondition failed: UID in precondition: {uid}, UID in object meta: {actual}");
        return Err(Status::conflict(target.served, meta::name(current), &message));
    }

    let mut next = if target.subresource.as_deref() == Some("status") {
        apply_status_update(current, &desired)
    } else {
        let mut next = desired;
        if resource.status {
            next.copy_field(current, "status");
        }
        next
    };
    admission::omit_empty(&mut next);

    let metadata = &mut next["metadata"];
    metadata.ensure_object();
    for field in ["deletionTimestamp", "deletionGracePeriodSeconds", "selfLink"] {
        metadata.copy_field(&current["metadata"], field);
    }
    if metadata.get("managedFields").is_none() {
        metadata.copy_field(&current["metadata"], "managedFields");
    }
    if target.subresource.is_none() {
        validation::validate_update(resource, current, &next)?;
    }
    Ok(next)
}

/// Applies a write to `/status`, which changes only the status, labels, annotations and managed fields.
fn apply_status_update(current: &Value, desired: &Value) -> Value {
    let mut next = current.clone();
    next.copy_field(desired, "status");
    next["metadata"].copy_field(&desired["metadata"], "labels");
    next["metadata"].copy_field(&desired["metadata"], "annotations");
    if let Some(managed) = desired["metadata"].get("managedFields") {
        next["metadata"]["managedFields"] = managed.clone();
    }
    next
}
