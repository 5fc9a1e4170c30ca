//! API errors, represented as `meta/v1` Status objects.

use serde_json::{Value, json};

use super::meta;
use super::resources::Resource;
use crate::JsonExt;

/// The explanation of a conflict on a stale `resourceVersion`.
pub(crate) const MODIFIED: &str =
    "the object has been modified; please apply your changes to the latest version and try again";

/// An error response from the API server. The messages match apimachinery's `pkg/api/errors`.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
#[error("{code} {reason}: {message}")]
pub struct Status {
    pub code: u16,
    /// The reason, such as `NotFound`, or empty if there is none.
    pub reason: &'static str,
    pub message: String,
    /// The response's `metadata`, which can carry a new continue token.
    pub metadata: Option<Value>,
    /// The response's `details`: name, group, kind and causes.
    pub details: Option<Value>,
    /// The seconds for `details.retryAfterSeconds` and the `Retry-After` header. Both are omitted if 0.
    pub retry_after: u32,
}

/// One invalid field in a 422 response.
#[derive(Debug, Clone)]
pub struct FieldError {
    /// The cause type, such as `FieldValueInvalid`.
    pub reason: &'static str,
    /// The field's path, such as `metadata.name`.
    pub field: String,
    /// The message, without the field's path.
    pub message: String,
}

impl FieldError {
    pub fn new(reason: &'static str, field: &str, message: impl Into<String>) -> FieldError {
        FieldError { reason, field: field.to_owned(), message: message.into() }
    }

    /// Creates a `FIELD: Invalid value: VALUE: DETAIL` error.
    pub fn invalid(field: &str, value: &Value, detail: &str) -> FieldError {
        let value = value.as_str().map_or_else(|| value.to_string(), |text| format!("{text:?}"));
        FieldError::new("FieldValueInvalid", field, format!("Invalid value: {value}: {detail}"))
    }

    /// Creates a `FIELD: Unsupported value: VALUE: supported values: SUPPORTED` error.
    pub fn unsupported(field: &str, value: &str, supported: &str) -> FieldError {
        let message = format!("Unsupported value: {value:?}: supported values: {supported}");
        FieldError::new("FieldValueNotSupported", field, message)
    }

    /// Creates a `FIELD: Required value: DETAIL` error.
    pub fn required(field: &str, detail: &str) -> FieldError {
        let separator = if detail.is_empty() { "" } else { ": " };
        FieldError::new("FieldValueRequired", field, format!("Required value{separator}{detail}"))
    }

    /// Creates a `FIELD: Forbidden: DETAIL` error.
    pub fn forbidden(field: &str, detail: &str) -> FieldError {
        FieldError::new("FieldValueForbidden", field, format!("Forbidden: {detail}"))
    }

    fn to_cause(&self) -> Value {
        json!({ "reason": self.reason, "message": self.message, "field": self.field })
    }

    fn describe(&self) -> String {
        format!("{}: {}", self.field, self.message)
    }
}

/// Builds the `details` that identify an object, omitting the core group.
pub(crate) fn object_details(group: &str, kind: &str, name: &str) -> Value {
    let mut details = json!({ "name": name, "kind": kind });
    if !group.is_empty() {
        details["group"] = json!(group);
    }
    details
}

/// Returns `NAME.GROUP`, or only `name` in the core group.
pub(crate) fn qualify(name: &str, group: &str) -> String {
    if group.is_empty() { name.to_owned() } else { format!("{name}.{group}") }
}

impl Status {
    /// Creates an error with only a code, reason and message.
    pub fn new(code: u16, reason: &'static str, message: impl Into<String>) -> Status {
        Status { code, reason, message: message.into(), metadata: None, details: None, retry_after: 0 }
    }

    /// Sets the response's `details`.
    #[must_use]
    pub fn with_details(self, details: Value) -> Status {
        Status { details: Some(details), ..self }
    }

    fn with_object(self, resource: &Resource, name: &str) -> Status {
        self.with_details(object_details(resource.group, resource.plural, name))
    }

    /// Creates a 404 error for a missing object.
    pub fn not_found(resource: &Resource, name: &str) -> Status {
        let message = format!("{} {name:?} not found", resource.qualified_name());
        Status::new(404, "NotFound", message).with_object(resource, name)
    }

    /// Creates a 404 error for a path that matches no resource.
    pub fn no_such_path() -> Status {
        Status::new(404, "NotFound", "the server could not find the requested resource")
            .with_details(json!({}))
    }

    /// Creates a 409 error for a name that is already in use.
    pub fn already_exists(resource: &Resource, name: &str) -> Status {
        let message = format!("{} {name:?} already exists", resource.qualified_name());
        Status::new(409, "AlreadyExists", message).with_object(resource, name)
    }

    /// Creates a 409 error for a write or precondition that conflicts with the current state.
    pub fn conflict(resource: &Resource, name: &str, detail: &str) -> Status {
        let message =
            format!("Operation cannot be fulfilled on {} {name:?}: {detail}", resource.qualified_name());
        Status::new(409, "Conflict", message).with_object(resource, name)
    }

    /// Fails with 409 if `desired` has a `resourceVersion` other than that of `current`.
    pub fn check_version(resource: &Resource, current: &Value, desired: &Value) -> Result<(), Status> {
        let version = meta::text(desired, "resourceVersion");
        if version.is_empty() || version == meta::text(current, "resourceVersion") {
            return Ok(());
        }
        Err(Status::conflict(resource, meta::name(current), MODIFIED))
    }

    /// Creates a 403 error for an object, or for the whole resource if `name` is empty.
    pub fn forbidden(resource: &Resource, name: &str, detail: &str) -> Status {
        let kind = resource.qualified_name();
        let subject = if name.is_empty() { kind } else { format!("{kind} {name:?}") };
        Status::new(403, "Forbidden", format!("{subject} is forbidden: {detail}")).with_object(resource, name)
    }

    /// Creates a 422 error with one cause per field error.
    pub fn invalid(resource: &Resource, name: &str, errors: &[FieldError]) -> Status {
        let mut details = object_details(resource.group, resource.kind, name);
        details["causes"] = errors.iter().map(FieldError::to_cause).collect();
        let lines: Vec<String> = errors.iter().map(FieldError::describe).collect();
        let summary = match lines.as_slice() {
            [only] => only.clone(),
            many => format!("[{}]", many.join(", ")),
        };
        let kind = qualify(resource.kind, resource.group);
        Status::new(422, "Invalid", format!("{kind} {name:?} is invalid: {summary}")).with_details(details)
    }

    /// Creates a 422 error for invalid request options of the given `kind`, such as `ListOptions`.
    pub fn invalid_options(kind: &str, error: &FieldError) -> Status {
        Status::new(422, "Invalid", format!("{kind}.meta.k8s.io \"\" is invalid: {}", error.describe()))
            .with_details(json!({ "group": "meta.k8s.io", "kind": kind, "causes": [error.to_cause()] }))
    }

    /// Creates a 400 error.
    pub fn bad_request(message: impl Into<String>) -> Status {
        Status::new(400, "BadRequest", message)
    }

    /// Creates a 500 error, wrapping `message` as the API server does for unexpected errors.
    pub fn internal(message: impl std::fmt::Display) -> Status {
        Status::new(500, "InternalError", format!("Internal error occurred: {message}"))
            .with_details(json!({ "causes": [{ "message": message.to_string() }] }))
    }

    /// Creates a 410 error for a resource version that is no longer in the history.
    pub fn expired(message: impl Into<String>) -> Status {
        Status::new(410, "Expired", message)
    }

    /// Sets `details.retryAfterSeconds` and the `Retry-After` header. A value of 0 omits both.
    #[must_use]
    pub fn with_retry_after(self, seconds: u32) -> Status {
        Status { retry_after: seconds, ..self }
    }

    /// Appends an entry to `details.causes`.
    #[must_use]
    pub fn with_cause(mut self, reason: &str, message: &str, field: Option<&str>) -> Status {
        let mut cause = json!({ "reason": reason, "message": message });
        if let Some(field) = field {
            cause["field"] = json!(field);
        }
        self.details.get_or_insert_default()["causes"].push_item(cause);
        self
    }

    /// Serializes the error as a Status object.
    pub fn to_value(&self) -> Value {
        let mut value = json!({
            "kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Failure", "message": self.message,
        });
        if let Some(metadata) = &self.metadata {
            value["metadata"] = metadata.clone();
        }
        if !self.reason.is_empty() {
            value["reason"] = json!(self.reason);
        }

        if let Some(details) = &self.details {
            value["details"] = details.clone();
        }
        if self.retry_after > 0 {
            value["details"]["retryAfterSeconds"] = json!(self.retry_after);
        }
        value["code"] = json!(self.code);
        value
    }
}

#[cfg(test)]
mod tests {
    use super::super::resources::{DEPLOYMENTS, PODS};
    use super::*;

    #[test]
    fn messages_match_api_server() {
        let not_found = Status::not_found(&DEPLOYMENTS, "web");
        assert_eq!(not_found.message, "deployments.apps \"web\" not found");
        assert_eq!(
            not_found.to_value()["details"],
            json!({ "name": "web", "kind": "deployments", "group": "apps" })
        );
        let name = FieldError::invalid("metadata.name", &json!("X"), "no");
        let invalid = Status::invalid(&PODS, "X", &[name]);
        assert_eq!(invalid.message, "Pod \"X\" is invalid: metadata.name: Invalid value: \"X\": no");
        assert_eq!(invalid.code, 422);
    }

    #[test]
    fn omits_zero_retry_after() {
        let throttled = Status::new(429, "TooManyRequests", "x").with_cause("DisruptionBudget", "y", None);
        assert_eq!(throttled.to_value()["details"].get("retryAfterSeconds"), None);
        assert_eq!(throttled.with_retry_after(10).to_value()["details"]["retryAfterSeconds"], 10);
    }
}
