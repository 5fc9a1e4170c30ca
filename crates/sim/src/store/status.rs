//! API errors, represented as `meta/v1` Status objects.

use serde_json::{Value, json};

use super::resources::Resource;

/// An error response from the API server. The messages match apimachinery's `pkg/api/errors`.
#[derive(Debug, Clone, PartialEq)]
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
    /// Additional response headers, such as those of API Priority and Fairness.
    pub headers: Vec<(&'static str, String)>,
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
    /// Creates a `FIELD: Invalid value: VALUE: DETAIL` error.
    pub fn invalid(field: &str, value: &Value, detail: &str) -> FieldError {
        let value = match value {
            Value::String(text) => format!("{text:?}"),
            other => other.to_string(),
        };
        FieldError {
            reason: "FieldValueInvalid",
            field: field.to_owned(),
            message: format!("Invalid value: {value}: {detail}"),
        }
    }

    /// Creates a `FIELD: Required value: DETAIL` error.
    pub fn required(field: &str, detail: &str) -> FieldError {
        let message =
            if detail.is_empty() { "Required value".to_owned() } else { format!("Required value: {detail}") };
        FieldError { reason: "FieldValueRequired", field: field.to_owned(), message }
    }

    /// Creates a `FIELD: Forbidden: DETAIL` error.
    pub fn forbidden(field: &str, detail: &str) -> FieldError {
        FieldError {
            reason: "FieldValueForbidden",
            field: field.to_owned(),
            message: format!("Forbidden: {detail}"),
        }
    }

    fn describe(&self) -> String {
        format!("{}: {}", self.field, self.message)
    }
}

fn object_details(resource: &Resource, name: &str) -> Value {
    let mut details = json!({ "name": name, "kind": resource.plural });
    if !resource.group.is_empty() {
        details["group"] = json!(resource.group);
    }
    details
}

impl Status {
    /// Creates an error with only a code, reason and message.
    pub fn new(code: u16, reason: &'static str, message: impl Into<String>) -> Status {
        Status {
            code,
            reason,
            message: message.into(),
            metadata: None,
            details: None,
            retry_after: 0,
            headers: Vec::new(),
        }
    }

    /// Creates a 404 error for a missing object.
    pub fn not_found(resource: &Resource, name: &str) -> Status {
        Status {
            details: Some(object_details(resource, name)),
            ..Status::new(404, "NotFound", format!("{} {name:?} not found", resource.qualified_name()))
        }
    }

    /// Creates a 404 error for a path that matches no resource.
    pub fn no_such_path() -> Status {
        Status {
            details: Some(json!({})),
            ..Status::new(404, "NotFound", "the server could not find the requested resource")
        }
    }

    /// Creates a 409 error for a name that is already in use.
    pub fn already_exists(resource: &Resource, name: &str) -> Status {
        Status {
            details: Some(object_details(resource, name)),
            ..Status::new(
                409,
                "AlreadyExists",
                format!("{} {name:?} already exists", resource.qualified_name()),
            )
        }
    }

    /// Creates a 409 error for a write or precondition that conflicts with the current state.
    pub fn conflict(resource: &Resource, name: &str, detail: &str) -> Status {
        Status {
            details: Some(object_details(resource, name)),
            ..Status::new(
                409,
                "Conflict",
                format!("Operation cannot be fulfilled on {} {name:?}: {detail}", resource.qualified_name()),
            )
        }
    }

    /// Creates a 409 error for a stale `resourceVersion`.
    pub fn modified(resource: &Resource, name: &str) -> Status {
        Status::conflict(
            resource,
            name,
            "the object has been modified; please apply your changes to the latest version and try again",
        )
    }

    /// Creates a 403 error for an object, or for the whole resource if `name` is empty.
    pub fn forbidden(resource: &Resource, name: &str, detail: &str) -> Status {
        let subject = if name.is_empty() {
            resource.qualified_name()
        } else {
            format!("{} {name:?}", resource.qualified_name())
        };
        Status {
            details: Some(object_details(resource, name)),
            ..Status::new(403, "Forbidden", format!("{subject} is forbidden: {detail}"))
        }
    }

    /// Creates a 422 error with one cause per field error.
    pub fn invalid(resource: &Resource, name: &str, errors: &[FieldError]) -> Status {
        let mut details = json!({ "name": name, "kind": resource.kind });
        if !resource.group.is_empty() {
            details["group"] = json!(resource.group);
        }
        details["causes"] = errors
            .iter()
            .map(|e| json!({ "reason": e.reason, "message": e.message, "field": e.field }))
            .collect();
        let lines: Vec<String> = errors.iter().map(FieldError::describe).collect();
        let summary = match lines.as_slice() {
            [only] => only.clone(),
            many => format!("[{}]", many.join(", ")),
        };
        let kind = if resource.group.is_empty() {
            resource.kind.to_owned()
        } else {
            format!("{}.{}", resource.kind, resource.group)
        };
        Status {
            details: Some(details),
            ..Status::new(422, "Invalid", format!("{kind} {name:?} is invalid: {summary}"))
        }
    }

    /// Creates a 400 error.
    pub fn bad_request(message: impl Into<String>) -> Status {
        Status::new(400, "BadRequest", message)
    }

    /// Creates a 500 error, wrapping `message` as the API server does for unexpected errors.
    pub fn internal(message: impl std::fmt::Display) -> Status {
        Status {
            details: Some(json!({ "causes": [{ "message": message.to_string() }] })),
            ..Status::new(500, "InternalError", format!("Internal error occurred: {message}"))
        }
    }

    /// Creates a 410 error for a resource version that is no longer in the history.
    pub fn expired(message: impl Into<String>) -> Status {
        Status::new(410, "Expired", message)
    }

    /// Sets `details.retryAfterSeconds` and the `Retry-After` header. A value of 0 omits both.
    #[must_use]
    pub fn with_retry_after(mut self, seconds: u32) -> Status {
        self.retry_after = seconds;
        self
    }

    /// Appends an entry to `details.causes`.
    #[must_use]
    pub fn with_cause(mut self, reason: &str, message: &str, field: Option<&str>) -> Status {
        let mut cause = json!({ "reason": reason, "message": message });
        if let Some(field) = field {
            cause["field"] = json!(field);
        }
        let details = self.details.get_or_insert_with(|| json!({}));
        match details.get_mut("causes").and_then(Value::as_array_mut) {
            Some(causes) => causes.push(cause),
            None => details["causes"] = json!([cause]),
        }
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
        if self.details.is_some() || self.retry_after > 0 {
            let mut details = self.details.clone().unwrap_or_else(|| json!({}));
            if self.retry_after > 0 {
                details["retryAfterSeconds"] = json!(self.retry_after);
            }
            value["details"] = details;
        }
        value["code"] = json!(self.code);
        value
    }
}

impl std::fmt::Display for Status {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} {}: {}", self.code, self.reason, self.message)
    }
}

impl std::error::Error for Status {}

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
