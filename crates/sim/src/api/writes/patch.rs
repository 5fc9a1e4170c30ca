//! Applies JSON, merge and strategic merge patches, selected by content type.

use serde_json::{Value, json};

use super::strategic;
use crate::api::request::Call;
use crate::store::resources::POD_DISRUPTION_BUDGETS;
use crate::{Resource, Status};

/// The patch format of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::api) enum PatchKind {
    Json,
    Merge,
    Strategic,
    Apply,
}

impl PatchKind {
    /// Determines the format from the request's content type. Fails with a 415 if it is unsupported.
    pub(in crate::api) fn from_call(call: &Call) -> Result<PatchKind, Status> {
        match call.content_type() {
            "application/json-patch+json" => Ok(PatchKind::Json),
            "application/merge-patch+json" => Ok(PatchKind::Merge),
            "application/strategic-merge-patch+json" => Ok(PatchKind::Strategic),
            "application/apply-patch+yaml" => Ok(PatchKind::Apply),
            _ => Err(PatchKind::unsupported()),
        }
    }

    /// Builds the 415 error for an unsupported patch format.
    pub(in crate::api) fn unsupported() -> Status {
        Status::new(
            415,
            "UnsupportedMediaType",
            "the body of the request was in an unknown format - accepted media types include: \
             application/json-patch+json, application/merge-patch+json, application/strategic-merge-patch+json, \
             application/apply-patch+yaml",
        )
    }
}

/// Returns `current` with the patch in `body` applied. Server-side apply is handled separately.
pub(in crate::api) fn apply_patch(
    kind: PatchKind,
    resource: &Resource,
    current: &Value,
    body: &[u8],
) -> Result<Value, Status> {
    let bad = |error: &dyn std::fmt::Display| Status::bad_request(format!("error decoding patch: {error}"));
    let patch: Value = serde_json::from_slice(body).map_err(|error| bad(&error))?;
    let mut next = current.clone();
    match kind {
        PatchKind::Json => {
            let operations: json_patch::Patch = serde_json::from_value(patch).map_err(|error| bad(&error))?;
            json_patch::patch(&mut next, &operations)
                .map_err(|error| rejected(resource, current, &error.to_string()))?;
        }
        PatchKind::Merge | PatchKind::Apply if !patch.is_object() => return Err(bad(&"not an object")),
        PatchKind::Merge | PatchKind::Apply => json_patch::merge(&mut next, &patch),
        PatchKind::Strategic => {
            strategic::merge(&mut next, &patch).map_err(Status::bad_request)?;
            // This is the only map with `patchStrategy: replace`.
            if *resource == POD_DISRUPTION_BUDGETS && patch["spec"]["selector"].is_object() {
                next["spec"]["selector"] = strategic::strip_directives(&patch["spec"]["selector"]);
            }
        }
    }
    if next.is_object() { Ok(next) } else { Err(Status::bad_request("the patched object is not an object")) }
}

/// Builds the 422 error for a JSON patch that cannot be applied, including a failed `test`
/// (`NewGenericServerResponse` in `patch.go`).
fn rejected(resource: &Resource, current: &Value, message: &str) -> Status {
    let details = json!({
        "group": resource.group, "kind": resource.plural, "name": current["metadata"]["name"],
        "causes": [{ "reason": "UnexpectedServerResponse", "message": message }],
    });
    Status::new(422, "Invalid", "the server rejected our request due to an error in our request")
        .with_details(details)
}
