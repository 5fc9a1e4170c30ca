//! Server-side apply: merges the client's object into the live one, tracking field ownership and conflicts.
//!
//! Lists merge as in a strategic merge patch. Composite keys of the real schema, such as `containerPort` with
//! `protocol`, are reduced to their first field.

use serde_json::{Value, json};

use super::fields::{self, Writer};
use super::strategic;
use crate::store::meta;
use crate::{JsonExt, Resource, Status};

/// Returns `live` with `intent` applied by `writer`, including the updated `managedFields`.
///
/// Fails with a 409 if another manager owns a changed field, unless `force` is set.
pub(super) fn apply_to_existing(
    resource: &Resource,
    live: &Value,
    intent: &Value,
    writer: &Writer,
    force: bool,
) -> Result<Value, Status> {
    let applied_fields = fields::field_set(intent);
    let entries = live["metadata"]["managedFields"].items();
    let previous_fields =
        entries.iter().find(|e| writer.owns(e)).map_or(json!({}), |e| e["fieldsV1"].clone());

    let mut next = live.clone();
    strategic::merge(&mut next, intent).map_err(Status::bad_request)?;
    let touched = fields::changed(live, &next);

    let mut contested = json!({});
    let mut causes = Vec::new();
    for entry in entries.iter().filter(|entry| !writer.owns(entry)) {
        let clash = fields::intersection(&touched, &entry["fieldsV1"]);
        for path in leaf_paths(&clash, "") {
            let message = format!("conflict with {}", describe_manager(entry));
            causes.push(json!({ "reason": "FieldManagerConflict", "message": message, "field": path }));
        }
        contested = fields::union(&contested, &clash);
    }
    if !causes.is_empty() && !force {
        return Err(conflict_error(&causes));
    }

    // Remove the fields that this manager no longer applies, unless another manager owns them.
    let mut dropped = fields::difference(&previous_fields, &applied_fields);
    for entry in entries.iter().filter(|entry| !writer.owns(entry)) {
        dropped = fields::difference(&dropped, &entry["fieldsV1"]);
    }
    remove_fields(&mut next, &dropped);
    fields::track_apply(resource, live, &mut next, writer, &applied_fields, &contested);
    Ok(next)
}

/// Returns the object that an apply creates if none exists.
pub(super) fn apply_to_new(resource: &Resource, intent: &Value, writer: &Writer) -> Value {
    let mut object = intent.clone();
    meta::metadata_mut(&mut object).remove("managedFields");
    let applied_fields = fields::field_set(&object);
    fields::track_apply(resource, &json!({}), &mut object, writer, &applied_fields, &json!({}));
    object
}

fn describe_manager(entry: &Value) -> String {
    let manager = entry["manager"].text();
    let version = entry["apiVersion"].text();
    let sub = entry["subresource"].as_str().map(|s| format!(" with subresource {s:?}")).unwrap_or_default();
    if entry["operation"] == "Update" {
        format!("{manager:?}{sub} using {version}")
    } else {
        format!("{manager:?}{sub}")
    }
}

fn conflict_error(causes: &[Value]) -> Status {
    let first = causes[0]["message"].text();
    let count = causes.len();
    let list = |line: fn(&Value) -> String| causes.iter().map(line).collect::<Vec<_>>().join("\n");
    let summary = if count == 1 {
        format!("1 conflict: {first}: {}", causes[0]["field"].text())
    } else if causes.iter().all(|cause| cause["message"] == first) {
        let fields = list(|cause| format!("- {}", cause["field"].text()));
        format!("{count} conflicts: {}:\n{fields}", first.replacen("conflict", "conflicts", 1))
    } else {
        let conflicts = list(|cause| format!("{}:\n- {}", cause["message"].text(), cause["field"].text()));
        format!("{count} conflicts: {conflicts}")
    };
    Status::new(409, "Conflict", format!("Apply failed with {summary}"))
        .with_details(json!({ "causes": causes }))
}

/// Returns the paths of a field set's leaves, such as `.spec.replicas` or `.spec.containers[name="a"].image`.
fn leaf_paths(set: &Value, path: &str) -> Vec<String> {
    let Some(map) = set.as_object() else { return Vec::new() };
    if map.is_empty() {
        return if path.is_empty() { Vec::new() } else { vec![path.to_owned()] };
    }

    map.iter()
        .filter(|(name, _)| *name != ".")
        .flat_map(|(name, inner)| {
            let step = match name.split_once(':') {
                Some(("f", field)) => format!("{path}.{field}"),
                Some(("k", key)) => format!("{path}{}", format_list_key(key)),
                Some((_, value)) => format!("{path}[={value}]"),
                None => path.to_owned(),
            };
            leaf_paths(inner, &step)
        })
        .collect()
}

fn format_list_key(key: &str) -> String {
    let key: Value = serde_json::from_str(key).unwrap_or_default();
    let parts: Vec<String> = key.fields().map(|(field, value)| format!("{field}={value}")).collect();
    format!("[{}]", parts.join(","))
}

/// Removes the leaves of the field set `set` from `value`.
fn remove_fields(value: &mut Value, set: &Value) {
    for (name, inner) in set.fields() {
        let is_leaf = inner.as_object().is_none_or(|map| map.is_empty() || map.contains_key("."));
        match name.split_once(':') {
            Some(("f", field)) => {
                let Some(map) = value.as_object_mut() else { continue };
                if is_leaf {
                    map.remove(field);
                } else if let Some(child) = map.get_mut(field) {
                    remove_fields(child, inner);
                    if child.as_object().is_some_and(serde_json::Map::is_empty) {
                        map.remove(field);
                    }
                }
            }
            Some(("k", key)) => {
                let key: Value = serde_json::from_str(key).unwrap_or_default();
                let matches_key =
                    |element: &Value| key.fields().all(|(field, id)| element.get(field) == Some(id));
                let Some(list) = value.as_array_mut() else { continue };
                if is_leaf {
                    list.retain(|element| !matches_key(element));
                } else if let Some(element) = list.iter_mut().find(|element| matches_key(element)) {
                    remove_fields(element, inner);
                }
            }
            Some((_, text)) => {
                let removed: Value = serde_json::from_str(text).unwrap_or_default();
                if let Some(list) = value.as_array_mut() {
                    list.retain(|element| *element != removed);
                }
            }
            None => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::resources::DEPLOYMENTS;

    fn writer(manager: &str) -> Writer {
        Writer { manager: manager.into(), operation: "Apply", subresource: String::new(), time: "t".into() }
    }

    #[test]
    fn tracks_ownership_conflicts_and_removals() {
        let first = json!({ "metadata": { "name": "d", "labels": { "a": "1" } }, "spec": { "replicas": 1 } });
        let live = apply_to_new(&DEPLOYMENTS, &first, &writer("one"));
        let other = json!({ "metadata": { "name": "d" }, "spec": { "replicas": 2 } });
        let refused = apply_to_existing(&DEPLOYMENTS, &live, &other, &writer("two"), false).unwrap_err();
        assert_eq!((refused.code, refused.reason), (409, "Conflict"));
        assert_eq!(refused.message, "Apply failed with 1 conflict: conflict with \"one\": .spec.replicas");
        let forced = apply_to_existing(&DEPLOYMENTS, &live, &other, &writer("two"), true).unwrap();
        assert_eq!(forced["spec"]["replicas"], 2);
        let without = json!({ "metadata": { "name": "d" }, "spec": {} });
        let dropped = apply_to_existing(&DEPLOYMENTS, &forced, &without, &writer("one"), false).unwrap();
        assert!(dropped["metadata"].get("labels").is_none());
        assert_eq!(dropped["spec"]["replicas"], 2);
    }

    #[test]
    fn apply_is_idempotent() {
        let intent = json!({ "metadata": { "name": "d" }, "spec": { "replicas": 1 } });
        let live = apply_to_new(&DEPLOYMENTS, &intent, &writer("one"));
        let later = Writer { time: "later".into(), ..writer("one") };
        assert_eq!(apply_to_existing(&DEPLOYMENTS, &live, &intent, &later, false).unwrap(), live);
    }
}
