//! The `delete` and `deletecollection` verbs.

use axum::response::Response;
use serde::Deserialize;
use serde_json::{Value, json};

use super::webhook;
use crate::api::paging::{self, Page};
use crate::api::request::{Call, Target, unsupported_dry_run};
use crate::api::selector::Selection;
use crate::api::{Api, read, response};
use crate::store::resources::{
    NAMESPACES, PERSISTENT_VOLUME_CLAIMS, PERSISTENT_VOLUMES, PODS, SERVICE_ACCOUNTS,
};
use crate::store::status::object_details;
use crate::store::{DeleteOptions, Propagation, meta};
use crate::{FieldError, Status};

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct DeleteRequest {
    kind: Option<String>,
    grace_period_seconds: Option<i64>,
    preconditions: Option<Preconditions>,
    propagation_policy: Option<String>,
    orphan_dependents: Option<bool>,
    dry_run: Option<Vec<String>>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Preconditions {
    uid: Option<String>,
    resource_version: Option<String>,
}

impl DeleteRequest {
    fn from_call(call: &Call) -> Result<DeleteRequest, Status> {
        if !call.body.is_empty() {
            return DeleteRequest::from_value(call.json()?);
        }
        Ok(DeleteRequest {
            grace_period_seconds: call.number("gracePeriodSeconds")?,
            propagation_policy: call.param("propagationPolicy").map(str::to_owned),
            orphan_dependents: call.has_param("orphanDependents").then(|| call.flag("orphanDependents")),
            dry_run: call.param("dryRun").map(|value| vec![value.to_owned()]),
            ..DeleteRequest::default()
        })
    }

    fn from_value(value: Value) -> Result<DeleteRequest, Status> {
        let options: DeleteRequest =
            serde_json::from_value(value).map_err(|error| Status::bad_request(error.to_string()))?;
        match options.kind.as_deref() {
            None | Some("DeleteOptions") => Ok(options),
            Some(other) => Err(Status::bad_request(format!("expected DeleteOptions, got {other}"))),
        }
    }

    /// Validates and converts the options of a delete request, whose `dryRun` may only be `All`.
    fn into_deletion(self) -> Result<DeleteOptions, Status> {
        if let Some(other) = self.dry_run.iter().flatten().find(|value| *value != "All") {
            return Err(unsupported_dry_run("DeleteOptions", other));
        }
        self.into_deletion_unchecked()
    }

    fn into_deletion_unchecked(self) -> Result<DeleteOptions, Status> {
        let propagation = match (self.propagation_policy.as_deref(), self.orphan_dependents) {
            (None, Some(true)) | (Some("Orphan"), None) => Propagation::Orphan,
            (Some("Foreground"), None) => Propagation::Foreground,
            (None, _) | (Some("Background"), None) => Propagation::Background,
            (Some(other), _) => return Err(invalid_policy_error(other)),
        };

        let Preconditions { uid, resource_version } = self.preconditions.unwrap_or_default();
        Ok(DeleteOptions {
            grace: self.grace_period_seconds,
            uid,
            resource_version,
            propagation,
            dry_run: self.dry_run.is_some_and(|values| !values.is_empty()),
        })
    }
}

fn invalid_policy_error(policy: &str) -> Status {
    let error = FieldError::invalid(
        "propagationPolicy",
        &json!(policy),
        "must be one of Foreground, Background, Orphan, and orphanDependents must not be set with it",
    );
    Status::invalid_options("DeleteOptions", &error)
}

/// Parses an eviction's `deleteOptions`. Also returns the `dryRun` values, which the server does not validate
/// here.
pub(in crate::api) fn from_eviction(options: &Value) -> Result<(DeleteOptions, Vec<String>), Status> {
    if options.is_null() {
        return Ok((DeleteOptions::default(), Vec::new()));
    }
    let options = DeleteRequest::from_value(options.clone())?;
    let dry_run = options.dry_run.clone().unwrap_or_default();
    Ok((options.into_deletion_unchecked()?, dry_run))
}

/// Deletes one object.
pub(in crate::api) fn delete(api: &Api, call: &Call, target: &Target) -> Result<Response, Status> {
    let deletion = DeleteRequest::from_call(call)?.into_deletion()?;
    if *target.stored == NAMESPACES && matches!(target.name(), "default" | "kube-system" | "kube-public") {
        return Err(Status::forbidden(&NAMESPACES, target.name(), "this namespace may not be deleted"));
    }

    webhook::admit(api, call, target, deletion.dry_run)?;
    let (object, is_removed) =
        api.store.delete_with_outcome(target.stored, target.namespace(), target.name(), &deletion)?;
    let resource = target.stored;
    let returns_object =
        [&PODS, &NAMESPACES, &PERSISTENT_VOLUMES, &PERSISTENT_VOLUME_CLAIMS, &SERVICE_ACCOUNTS]
            .contains(&resource);

    if !is_removed && deletion.propagation == Propagation::Foreground {
        return Ok(read::object_response(api, call, target, 202, &object));
    }
    if !is_removed || returns_object {
        return Ok(read::object_response(api, call, target, 200, &object));
    }

    let mut details = object_details(resource.group, resource.plural, target.name());
    details["uid"] = json!(meta::uid(&object));
    Ok(response::success(200, Some(details)))
}

/// Deletes every object that matches the selectors.
pub(in crate::api) fn delete_collection(api: &Api, call: &Call, target: &Target) -> Result<Response, Status> {
    if target.served.namespaced && target.namespace.is_none() {
        return Err(crate::api::method_not_allowed());
    }
    let deletion = DeleteRequest::from_call(call)?.into_deletion()?;
    let selection = Selection::new(call, target)?;
    webhook::admit(api, call, target, deletion.dry_run)?;
    let page = paging::list_page(api, call, target, &selection)?;
    for object in &page.items {
        let _ = api.store.delete(target.stored, meta::namespace(object), meta::name(object), &deletion);
    }
    let page = Page { revision: api.store.revision(), ..page };
    Ok(read::list_response(api, call, target, &page))
}
