//! Handles `update` and `patch` requests for objects and their status subresource.

use axum::response::Response;
use serde_json::{Value, json};

use super::fields::{self, Writer};
use super::patch::{PatchKind, apply_patch};
use super::request::{Call, Target};
use super::{Api, admission, apply, create, events, read, typed, validation, webhook};
use crate::store::meta;
use crate::{FieldError, Object, Resource, Status};

/// Replaces the object with the request body.
pub(super) fn update(api: &Api, call: &Call, target: &Target) -> Result<Response, Status> {
    let resource = target.stored;
    let body = create::decode(call, target, call.json()?)?;
    check_name(target, &body)?;
    let dry_run = call.dry_run("UpdateOptions")?;
    let absent = api.store.get(resource, target.namespace(), target.name()).is_none();
    if absent && target.subresource.is_none() && validation::allows_create_on_update(resource) {
        let writer = Writer::from_call(call, None, api.store.now());
        let created = create::create_object(api, call, target, body, &writer)?;
        return Ok(read::object_response(api, call, target, 201, &created));
    }
    if meta::text(&body, "resourceVersion").is_empty() && validation::requires_resource_version(resource) {
        let error = FieldError {
            reason: "FieldValueInvalid",
            field: "metadata.resourceVersion".to_owned(),
            message: "Invalid value: 0x0: must be specified for an update".to_owned(),
        };
        return Err(Status::invalid(resource, target.name(), &[error]));
    }
    webhook::admit(api, call, target, dry_run)?;
    let writer = Writer::from_call(call, target.subresource.as_deref(), api.store.now());
    let written = commit(api, target, dry_run, |current| {
        let next = prepare_update(target, current, body)?;
        Ok(with_managed_fields(resource, current, next, &writer))
    })?;
    Ok(read::object_response(api, call, target, 200, &written))
}

/// Applies a patch of any supported type.
pub(super) fn patch(api: &Api, call: &Call, target: &Target) -> Result<Response, Status> {
    let kind = PatchKind::from_call(call)?;
    let dry_run = call.dry_run("PatchOptions")?;
    if kind == PatchKind::Apply {
        return server_side_apply(api, call, target, dry_run);
    }
    let resource = target.stored;
    if kind == PatchKind::Strategic && resource.is_custom() {
        return Err(PatchKind::unsupported());
    }
    webhook::admit(api, call, target, dry_run)?;
    let writer = Writer::from_call(call, target.subresource.as_deref(), api.store.now());
    let written = commit(api, target, dry_run, |current| {
        let served = events::to_served(target, current);
        let next = events::to_stored(target, apply_patch(kind, target.served, &served, &call.body)?);
        check_name(target, &next)?;
        typed::check_schema(call, resource, &next)?;
        let next = prepare_update(target, current, next)?;
        Ok(with_managed_fields(resource, current, next, &writer))
    })?;
    Ok(read::object_response(api, call, target, 200, &written))
}

fn server_side_apply(api: &Api, call: &Call, target: &Target, dry_run: bool) -> Result<Response, Status> {
    let resource = target.stored;
    let Some(manager) = call.param("fieldManager") else {
        let error = FieldError::required("fieldManager", "is required for apply patch");
        return Err(Status {
            details: Some(json!({ "group": "meta.k8s.io", "kind": "PatchOptions",
                "causes": [{ "reason": error.reason, "message": error.message, "field": error.field }] })),
            ..Status::new(
                422,
                "Invalid",
                "PatchOptions.meta.k8s.io \"\" is invalid: fieldManager: Required value: is required for apply patch",
            )
        });
    };
    let body: Value = serde_json::from_slice(&call.body).map_err(|error| {
        Status::bad_request(format!("error decoding YAML: {error} (this server reads JSON only)"))
    })?;
    let body = create::decode(call, target, body)?;
    check_name(target, &body)?;
    if !body["metadata"]["managedFields"].is_null() {
        return Err(Status::bad_request("metadata.managedFields must be nil"));
    }
    let subresource = target.subresource.clone().unwrap_or_default();
    let writer =
        Writer { manager: manager.to_owned(), operation: "Apply", subresource, time: api.store.now() };
    if api.store.get(resource, target.namespace(), target.name()).is_none() {
        if target.subresource.is_some() {
            return Err(Status::not_found(target.served, target.name()));
        }
        if !meta::uid(&body).is_empty() {
            let message = format!(
                "uid mismatch: the provided object specified uid {}, and no existing object was found",
                meta::uid(&body)
            );
            return Err(Status::conflict(resource, target.name(), &message));
        }
        let mut body = body;
        meta::metadata_mut(&mut body).insert("name".into(), json!(target.name()));
        let created = create::create_object(api, call, target, body, &writer)?;
        return Ok(read::object_response(api, call, target, 201, &created));
    }
    webhook::admit(api, call, target, dry_run)?;
    let force = call.flag("force");
    let written = commit(api, target, dry_run, |current| {
        let next = apply::apply_to_existing(resource, current, &body, &writer, force)?;
        let owners = next["metadata"]["managedFields"].clone();
        let mut next = prepare_update(target, current, next)?;
        meta::metadata_mut(&mut next).insert("managedFields".into(), owners);
        Ok(next)
    })?;
    Ok(read::object_response(api, call, target, 200, &written))
}

/// Atomically reads, changes and writes the target object. A dry run returns the result without storing it.
pub(super) fn commit(
    api: &Api,
    target: &Target,
    dry_run: bool,
    change: impl FnOnce(&Value) -> Result<Value, Status>,
) -> Result<Object, Status> {
    let apply_change = |object: &mut Value| {
        *object = change(object)?;
        Ok(())
    };
    let (resource, namespace, name) = (target.stored, target.namespace(), target.name());
    if dry_run {
        api.store.dry_run_modify(resource, namespace, name, apply_change).map(Object::new)
    } else {
        api.store.try_modify(resource, namespace, name, apply_change)
    }
}

/// Returns `next` with its managed fields updated to record the changes that `writer` made.
pub(super) fn with_managed_fields(
    resource: &Resource,
    current: &Value,
    mut next: Value,
    writer: &Writer,
) -> Value {
    fields::track_update(resource, current, &mut next, writer);
    next
}

/// Fails with 400 if the name or namespace in the body differs from the URL.
fn check_name(target: &Target, body: &Value) -> Result<(), Status> {
    let (name, namespace) = (meta::name(body), meta::namespace(body));
    if !name.is_empty() && name != target.name() {
        return Err(Status::bad_request(format!(
            "the name of the object ({name}) does not match the name on the URL ({})",
            target.name()
        )));
    }
    if !namespace.is_empty() && target.namespace.as_deref().is_some_and(|ns| ns != namespace) {
        return Err(Status::bad_request(format!(
            "the namespace of the object ({namespace}) does not match the namespace on the URL ({})",
            target.namespace()
        )));
    }
    Ok(())
}

/// Returns the object to store for a write. Checks the resource version and UID, and keeps the fields of `current` that
/// the request's path cannot change.
pub(super) fn prepare_update(target: &Target, current: &Value, desired: Value) -> Result<Value, Status> {
    let resource = target.stored;
    let (name, version) = (meta::name(current), meta::text(&desired, "resourceVersion"));
    if !version.is_empty() && version != meta::text(current, "resourceVersion") {
        return Err(Status::modified(target.served, name));
    }
    let uid = meta::uid(&desired);
    if !uid.is_empty() && uid != meta::uid(current) {
        let message = format!(
            "Precondition failed: UID in precondition: {uid}, UID in object meta: {}",
            meta::uid(current)
        );
        return Err(Status::conflict(target.served, name, &message));
    }
    let mut next = if target.subresource.as_deref() == Some("status") {
        apply_status_update(current, &desired)
    } else {
        let mut next = desired;
        if resource.status {
            copy_field(&mut next, current, "status");
        }
        next
    };
    admission::omit_empty(&mut next);
    let metadata = meta::metadata_mut(&mut next);
    for field in ["deletionTimestamp", "deletionGracePeriodSeconds", "selfLink"] {
        match current["metadata"].get(field) {
            Some(value) => metadata.insert(field.to_owned(), value.clone()),
            None => metadata.remove(field),
        };
    }
    if metadata.get("managedFields").is_none()
        && let Some(managed) = current["metadata"].get("managedFields")
    {
        metadata.insert("managedFields".into(), managed.clone());
    }
    if target.subresource.is_none() {
        validation::validate_update(resource, current, &next)?;
    }
    Ok(next)
}

/// Copies `field` from `source` to `next`, or removes it if `source` lacks it.
fn copy_field(next: &mut Value, source: &Value, field: &str) {
    let Some(map) = next.as_object_mut() else { return };
    match source.get(field) {
        Some(value) => map.insert(field.to_owned(), value.clone()),
        None => map.remove(field),
    };
}

/// Applies a write to `/status`, which changes only the status, labels, annotations and managed fields.
fn apply_status_update(current: &Value, desired: &Value) -> Value {
    let mut next = current.clone();
    copy_field(&mut next, desired, "status");
    let metadata = meta::metadata_mut(&mut next);
    for field in ["labels", "annotations", "managedFields"] {
        match desired["metadata"].get(field) {
            Some(value) => metadata.insert(field.to_owned(), value.clone()),
            None if field == "managedFields" => None,
            None => metadata.remove(field),
        };
    }
    next
}
