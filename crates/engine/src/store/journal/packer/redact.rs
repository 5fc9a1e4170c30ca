//! Removes secrets from a journal line before it leaves this machine.

use pitstop_domain::base::secret::{REDACTED, is_secret_name, redact};
use serde_json::Value;
use std::collections::BTreeSet;

/// The fields that name an object or a run. A resume needs them, however much they look like a secret.
const NAME_FIELDS: [&str; 5] = ["name", "namespace", "run", "child_run", "parent"];

/// Redacts values whose key or content suggests a secret, and returns whether anything changed.
pub(super) fn remove_secrets(value: &mut Value, key: &str, node_names: &BTreeSet<String>) -> bool {
    let mut is_changed = false;
    match value {
        Value::String(text) if !NAME_FIELDS.contains(&key) && !node_names.contains(text) => {
            let clean = if is_secret_name(key) { REDACTED.to_owned() } else { redact(text) };
            is_changed = clean != *text;
            *text = clean;
        }
        Value::Array(items) => {
            for item in items {
                is_changed |= remove_secrets(item, key, node_names);
            }
        }
        // A specification is redacted when it is captured.
        Value::Object(fields) if key != "spec" => {
            for (key, field) in fields {
                is_changed |= remove_secrets(field, key, node_names);
            }
        }
        _ => {}
    }
    is_changed
}
