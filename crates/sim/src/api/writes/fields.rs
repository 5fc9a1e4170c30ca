//! Tracks `managedFields`, which record the manager that last set each field. Field sets use the `FieldsV1`
//! tree format.

use serde_json::{Map, Value, json};

use super::strategic::{ListKind, list_kind};
use crate::api::Api;
use crate::api::request::{Call, Target};
use crate::store::meta;
use crate::{JsonExt, Resource};

/// Metadata fields that no manager owns.
const SYSTEM_FIELDS: &[&str] = &[
    "name",
    "namespace",
    "uid",
    "resourceVersion",
    "creationTimestamp",
    "deletionTimestamp",
    "deletionGracePeriodSeconds",
    "generation",
    "managedFields",
    "selfLink",
];

/// The field manager of a write, corresponding to one `managedFields` entry.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Writer {
    pub(in crate::api) manager: String,
    /// `Update` or `Apply`.
    pub(in crate::api) operation: &'static str,
    pub(in crate::api) subresource: String,
    pub(in crate::api) time: String,
}

impl Writer {
    /// Creates the writer for a request other than an apply.
    pub(in crate::api) fn new(api: &Api, call: &Call, target: &Target) -> Writer {
        let subresource = target.subresource.clone().unwrap_or_default();
        let time = api.store.now();
        Writer { manager: call.field_manager(), operation: "Update", subresource, time }
    }

    /// Returns `true` if the `managedFields` entry belongs to this writer.
    pub(super) fn owns(&self, entry: &Value) -> bool {
        entry["manager"] == self.manager.as_str()
            && entry["operation"] == self.operation
            && entry["subresource"].text() == self.subresource
    }

    fn entry(&self, resource: &Resource, fields: &Value) -> Value {
        let mut entry = json!({
            "manager": self.manager, "operation": self.operation, "apiVersion": resource.api_version(), "time": self.time,
            "fieldsType": "FieldsV1", "fieldsV1": fields,
        });
        if !self.subresource.is_empty() {
            entry["subresource"] = json!(self.subresource);
        }
        entry
    }
}

fn is_system(depth: usize, parent: &str, field: &str) -> bool {
    (depth == 0 && matches!(field, "apiVersion" | "kind"))
        || (depth == 1 && parent == "metadata" && SYSTEM_FIELDS.contains(&field))
}

fn element_name(key: &str, element: &Value) -> String {
    format!("k:{}", json!({ key: element.get(key).cloned().unwrap_or_default() }))
}

/// Returns the set of all fields in `value`, which is `depth` levels below the object's root.
fn field_set_at(value: &Value, depth: usize, parent: &str, name: &str) -> Value {
    match value {
        Value::Object(map) => map
            .iter()
            .filter(|(field, _)| !is_system(depth, name, field))
            .map(|(field, inner)| (format!("f:{field}"), field_set_at(inner, depth + 1, name, field)))
            .collect(),
        Value::Array(list) => match list_kind(parent, name) {
            ListKind::Keyed(key) => list
                .iter()
                .map(|element| {
                    let mut fields = field_set_at(element, depth + 1, name, name);
                    fields["."] = json!({});
                    (element_name(key, element), fields)
                })
                .collect(),
            ListKind::Set => list.iter().map(|element| (format!("v:{element}"), json!({}))).collect(),
            ListKind::Atomic => json!({}),
        },
        _ => json!({}),
    }
}

/// Returns the set of all fields in `object`, except system fields.
pub(super) fn field_set(object: &Value) -> Value {
    let mut set = field_set_at(object, 0, "", "");
    if is_leaf(&set["f:metadata"]) {
        set.remove_field("f:metadata");
    }
    set
}

/// Returns the fields of `new` that are absent from `old` or have a different value.
fn changed_at(old: &Value, new: &Value, depth: usize, parent: &str, name: &str) -> Map<String, Value> {
    let mut set = Map::new();
    let mut compare = |label: String, before: Option<&Value>, after: &Value, parent: &str, field: &str| {
        let Some(before) = before.filter(|before| !before.is_null()) else {
            set.insert(label, field_set_at(after, depth + 1, parent, field));
            return;
        };
        if before == after {
            return;
        }
        let inner = changed_at(before, after, depth + 1, parent, field);
        let leaf = !is_granular(before, after, parent, field);
        if leaf || !inner.is_empty() {
            set.insert(label, Value::Object(inner));
        }
    };

    match (old, new) {
        (Value::Object(before), Value::Object(after)) => {
            for (field, value) in after.iter().filter(|(field, _)| !is_system(depth, name, field)) {
                compare(format!("f:{field}"), before.get(field), value, name, field);
            }
        }
        (Value::Array(before), Value::Array(after)) => match list_kind(parent, name) {
            ListKind::Keyed(key) => {
                for element in after {
                    let counterpart = before.iter().find(|b| b.get(key) == element.get(key));
                    compare(element_name(key, element), counterpart, element, name, name);
                }
            }
            ListKind::Set => {
                for element in after.iter().filter(|element| !before.contains(element)) {
                    set.insert(format!("v:{element}"), json!({}));
                }
            }
            ListKind::Atomic => {}
        },
        _ => {}
    }
    set
}

/// Returns `true` if the values are compared field by field rather than as a whole.
fn is_granular(before: &Value, after: &Value, parent: &str, field: &str) -> bool {
    match (before, after) {
        (Value::Object(_), Value::Object(_)) => true,
        (Value::Array(_), Value::Array(_)) => list_kind(parent, field) != ListKind::Atomic,
        _ => false,
    }
}

/// Returns the set of fields that were added or changed between `old` and `new`.
pub(in crate::api) fn changed(old: &Value, new: &Value) -> Value {
    Value::Object(changed_at(old, new, 0, "", ""))
}

/// Returns the union of two field sets.
pub(super) fn union(a: &Value, b: &Value) -> Value {
    let (Some(left), Some(right)) = (a.as_object(), b.as_object()) else { return json!({}) };
    let mut result = left.clone();
    for (name, inner) in right {
        let merged = result.get(name).map_or_else(|| inner.clone(), |existing| union(existing, inner));
        result.insert(name.clone(), merged);
    }
    Value::Object(result)
}

/// Returns the fields of `a` that are not in `b`. A shared parent keeps its remaining children.
pub(super) fn difference(a: &Value, b: &Value) -> Value {
    let (Some(left), Some(right)) = (a.as_object(), b.as_object()) else { return a.clone() };
    left.iter()
        .filter_map(|(name, inner)| {
            let Some(other) = right.get(name) else { return Some((name.clone(), inner.clone())) };
            let rest = difference(inner, other);
            (!is_leaf(&rest)).then(|| (name.clone(), rest))
        })
        .collect()
}

/// Returns the intersection of two field sets.
pub(super) fn intersection(a: &Value, b: &Value) -> Value {
    let (Some(left), Some(right)) = (a.as_object(), b.as_object()) else { return json!({}) };
    left.iter()
        .filter_map(|(name, inner)| {
            let other = right.get(name)?;
            let shared = intersection(inner, other);
            (is_leaf(inner) || is_leaf(other) || !is_leaf(&shared)).then(|| (name.clone(), shared))
        })
        .collect()
}

fn is_leaf(set: &Value) -> bool {
    set.as_object().is_none_or(Map::is_empty)
}

/// Updates the `managedFields` of `new` after a write other than an apply. The writer takes ownership of the
/// fields it changed.
pub(super) fn track_update(resource: &Resource, old: &Value, new: &mut Value, writer: &Writer) {
    let previous = &old["metadata"]["managedFields"];
    let submitted = new["metadata"]["managedFields"].as_array();
    let reset =
        !previous.is_null() && submitted.is_some_and(|all| all.iter().all(|entry| *entry == json!({})));
    // A client may rewrite the entries, except through a subresource.
    let mut entries = match submitted {
        _ if reset => Vec::new(),
        Some(submitted) if writer.subresource.is_empty() => submitted.clone(),
        _ => previous.items().to_vec(),
    };

    // A Scale carries only the owners of the count, and an object without owners is not tracked.
    let owns_count = |entry: &Value| entry["fieldsV1"]["f:spec"]["f:replicas"].is_object();
    if writer.subresource == "scale" && !entries.iter().any(owns_count) {
        return set_managed_fields(new, entries);
    }

    let mut written = changed(old, new);
    if resource.status && writer.subresource.is_empty() {
        // The status belongs to whoever writes `/status`, even if the server set its initial value.
        written.remove_field("f:status");
    }

    if !is_leaf(&written) && !reset {
        let before = entries.iter().find(|entry| writer.owns(entry)).map(|entry| entry["fieldsV1"].clone());
        let owned = before.map_or_else(|| written.clone(), |before| union(&before, &written));
        entries.retain(|entry| !writer.owns(entry));
        for entry in &mut entries {
            entry["fieldsV1"] = difference(&entry["fieldsV1"], &written);
        }
        entries.push(writer.entry(resource, &owned));
    }
    set_managed_fields(new, entries);
}

/// Sets `managedFields`, dropping removed fields and empty entries.
fn set_managed_fields(object: &mut Value, mut entries: Vec<Value>) {
    let existing = field_set(object);
    for entry in &mut entries {
        entry["fieldsV1"] = intersection(&entry["fieldsV1"], &existing);
    }
    entries.retain(|entry| !is_leaf(&entry["fieldsV1"]));
    let metadata = meta::metadata_mut(object);
    if entries.is_empty() {
        metadata.remove("managedFields");
    } else {
        metadata.insert("managedFields".to_owned(), Value::Array(entries));
    }
}

/// Updates `managedFields` after an apply. The writer owns exactly `applied`, and other managers lose the
/// `forced` fields.
pub(super) fn track_apply(
    resource: &Resource,
    old: &Value,
    new: &mut Value,
    writer: &Writer,
    applied: &Value,
    forced: &Value,
) {
    let mut entries = old["metadata"]["managedFields"].items().to_vec();
    let same = entries.iter().any(|entry| writer.owns(entry) && entry["fieldsV1"] == *applied);
    for entry in entries.iter_mut().filter(|entry| !writer.owns(entry)) {
        entry["fieldsV1"] = difference(&entry["fieldsV1"], forced);
    }
    if !same || changed(old, new) != json!({}) {
        entries.retain(|entry| !writer.owns(entry));
        entries.push(writer.entry(resource, applied));
    }
    set_managed_fields(new, entries);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::resources::NODES;

    fn writer(manager: &str) -> Writer {
        Writer {
            manager: manager.into(),
            operation: "Update",
            subresource: String::new(),
            time: "2026-01-01T00:00:00Z".into(),
        }
    }

    #[test]
    fn writer_takes_ownership_of_changed_fields() {
        let old = json!({ "metadata": { "name": "n" }, "spec": { "podCIDR": "x" } });
        let mut new = old.clone();
        new["spec"]["unschedulable"] = json!(true);
        track_update(&NODES, &old, &mut new, &writer("kubectl"));
        let entry = &new["metadata"]["managedFields"][0];
        assert_eq!(entry["manager"], "kubectl");
        assert_eq!(entry["fieldsV1"], json!({ "f:spec": { "f:unschedulable": {} } }));

        let mut again = new.clone();
        again["spec"]["unschedulable"] = json!(false);
        track_update(&NODES, &new, &mut again, &writer("pitstop"));
        let entries = again["metadata"]["managedFields"].as_array().unwrap();
        assert_eq!(entries.len(), 1);
        assert_eq!(entries[0]["manager"], "pitstop");
    }

    #[test]
    fn keyed_lists_are_owned_by_element() {
        let old = json!({ "status": { "conditions": [{ "type": "A", "status": "x" }, { "type": "B", "status": "x" }] } });
        let mut new = old.clone();
        new["status"]["conditions"][1]["status"] = json!("y");
        let set = changed(&old, &new);
        assert_eq!(
            set,
            json!({ "f:status": { "f:conditions": { "k:{\"type\":\"B\"}": { "f:status": {} } } } })
        );
    }

    #[test]
    fn field_set_operations() {
        let a = json!({ "f:x": {}, "f:y": { "f:z": {}, "f:w": {} } });
        let b = json!({ "f:y": { "f:z": {} } });
        assert_eq!(difference(&a, &b), json!({ "f:x": {}, "f:y": { "f:w": {} } }));
        assert_eq!(intersection(&a, &b), b);
        assert_eq!(union(&b, &json!({ "f:x": {}, "f:y": { "f:w": {} } })), a);
    }
}
