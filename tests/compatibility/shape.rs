//! Structural comparison of JSON values. Paths are written as in jq: `.steps[].name`.

use serde_json::{Value, json};
use std::collections::BTreeSet;

/// Adds a `PATH TYPE` line for `value` and everything in it.
///
/// Each path also gets `PATH any`, which pins a key whose released value was null, and each string gets
/// `PATH "VALUE"`, which pins an identifier.
pub fn describe(path: &str, value: &Value, shape: &mut BTreeSet<String>) {
    let kind = match value {
        Value::Null => "null",
        Value::Bool(_) => "boolean",
        Value::Number(_) => "number",
        Value::String(_) => {
            shape.insert(format!("{path} {value}"));
            "string"
        }
        Value::Array(items) => {
            for item in items {
                describe(&format!("{path}[]"), item, shape);
            }
            "array"
        }
        Value::Object(fields) => {
            for (key, field) in fields {
                describe(&format!("{path}.{key}"), field, shape);
            }
            "object"
        }
    };
    shape.extend([format!("{path} {kind}"), format!("{path} any")]);
}

/// Returns the paths of `original` that are absent from `rewritten` or have another value there.
pub fn lost(path: &str, original: &Value, rewritten: &Value) -> Vec<String> {
    match (original, rewritten) {
        (Value::Object(old), Value::Object(new)) => old
            .iter()
            .flat_map(|(key, old)| {
                let path = format!("{path}.{key}");
                new.get(key).map_or_else(|| vec![path.clone()], |new| lost(&path, old, new))
            })
            .collect(),
        (Value::Array(old), Value::Array(new)) if old.len() == new.len() => {
            old.iter().zip(new).flat_map(|(old, new)| lost(&format!("{path}[]"), old, new)).collect()
        }
        _ if original == rewritten => Vec::new(),
        _ => vec![path.to_owned()],
    }
}

#[test]
fn a_round_trip_may_only_add_keys() {
    let original = json!({"pods": [{"name": "web", "node": null}]});
    let lost_in = |rewritten: Value| lost("", &original, &rewritten);
    assert!(lost_in(json!({"pods": [{"name": "web", "node": null, "uid": 1}]})).is_empty());
    assert_eq!(lost_in(json!({"pods": [{"name": "web", "host": null}]})), [".pods[].node"]);
    assert_eq!(lost_in(json!({"pods": [{"name": "", "node": null}]})), [".pods[].name"]);
    assert_eq!(lost_in(json!({"pods": []})), [".pods"]);
}

#[test]
fn a_shape_distinguishes_types() {
    let mut shape = BTreeSet::new();
    describe("", &json!({"pods": [{"age": "5"}]}), &mut shape);
    assert!(shape.contains(".pods[].age string") && shape.contains(".pods[].age \"5\""));
    assert!(!shape.contains(".pods[].age number"));
}
