//! Strategic merge patch. Maps are merged, and lists are merged by the key that their type declares.
//!
//! Supports the directives `$patch`, `$retainKeys`, `$setElementOrder` and `$deleteFromPrimitiveList`.

use crate::JsonExt;
use serde_json::{Map, Value};

/// The merge strategy of a list.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::api) enum ListKind {
    /// The list is replaced as a whole.
    Atomic,
    /// Elements are matched by this field and merged.
    Keyed(&'static str),
    /// The list is merged as a set of primitive values.
    Set,
}

/// Returns the merge strategy of the list `field` in `parent`, following the API types' `patchStrategy` and
/// `patchMergeKey` tags.
///
/// Tolerations and taints have no such tags and are replaced as a whole.
pub(in crate::api) fn list_kind(parent: &str, field: &str) -> ListKind {
    match (parent, field) {
        (
            _,
            "containers"
            | "initContainers"
            | "ephemeralContainers"
            | "env"
            | "volumes"
            | "imagePullSecrets"
            | "resourceClaims"
            | "drivers",
        )
        | ("", "secrets") => ListKind::Keyed("name"),
        (_, "volumeMounts") => ListKind::Keyed("mountPath"),
        (_, "volumeDevices") => ListKind::Keyed("devicePath"),
        ("containers" | "initContainers" | "ephemeralContainers", "ports") => {
            ListKind::Keyed("containerPort")
        }
        ("spec", "ports") => ListKind::Keyed("port"),
        (_, "hostAliases" | "podIPs" | "hostIPs") => ListKind::Keyed("ip"),
        (_, "topologySpreadConstraints") => ListKind::Keyed("topologyKey"),
        (_, "conditions") | ("status", "addresses") => ListKind::Keyed("type"),
        (_, "ownerReferences") => ListKind::Keyed("uid"),
        ("metadata", "finalizers") | (_, "podCIDRs") => ListKind::Set,
        _ => ListKind::Atomic,
    }
}

const PATCH_DIRECTIVE: &str = "$patch";
const RETAIN_KEYS_DIRECTIVE: &str = "$retainKeys";
const ORDER_PREFIX: &str = "$setElementOrder/";
const DELETE_FROM_PREFIX: &str = "$deleteFromPrimitiveList/";

/// Applies `patch` to `target`. Errors use the API server's messages.
pub(in crate::api) fn merge(target: &mut Value, patch: &Value) -> Result<(), String> {
    let patch = patch.as_object().ok_or("cannot unmarshal patch: not an object")?;
    merge_map(target.ensure_object(), patch, "")
}

fn merge_map(target: &mut Map<String, Value>, patch: &Map<String, Value>, name: &str) -> Result<(), String> {
    match patch.get(PATCH_DIRECTIVE).and_then(Value::as_str) {
        None | Some("merge") => {}
        Some("replace") => {
            let fields = patch.iter().filter(|(key, _)| *key != PATCH_DIRECTIVE);
            *target = fields.map(|(key, value)| (key.clone(), strip_directives(value))).collect();
            return Ok(());
        }
        Some("delete") => {
            target.clear();
            return Ok(());
        }
        Some(other) => return Err(format!("Unknown patch type found: {other}")),
    }

    if let Some(retained) = patch.get(RETAIN_KEYS_DIRECTIVE).and_then(Value::as_array) {
        target.retain(|key, _| retained.iter().any(|k| k == key));
    }

    for (key, value) in patch {
        if key == PATCH_DIRECTIVE || key == RETAIN_KEYS_DIRECTIVE || key.starts_with(ORDER_PREFIX) {
            continue;
        }

        if let Some(field) = key.strip_prefix(DELETE_FROM_PREFIX) {
            let removed = value.items();
            if let Some(list) = target.get_mut(field).and_then(Value::as_array_mut) {
                list.retain(|element| !removed.contains(element));
            }
            continue;
        }

        match value {
            Value::Null => {
                target.remove(key);
            }
            Value::Object(inner) => {
                merge_map(target.entry(key).or_insert(Value::Null).ensure_object(), inner, key)?;
            }
            Value::Array(inner) => {
                let old = target.get(key).map_or(&[][..], Value::items);
                let merged = merge_list(old, inner, name, key, patch.get(&format!("{ORDER_PREFIX}{key}")))?;
                target.insert(key.clone(), Value::Array(merged));
            }
            other => {
                target.insert(key.clone(), other.clone());
            }
        }
    }

    reorder(target, patch, name);
    Ok(())
}

/// Applies `$setElementOrder` to the lists that the patch does not otherwise change.
fn reorder(target: &mut Map<String, Value>, patch: &Map<String, Value>, name: &str) {
    for (key, order) in patch {
        let Some(field) = key.strip_prefix(ORDER_PREFIX).filter(|field| !patch.contains_key(*field)) else {
            continue;
        };
        if let (Some(Value::Array(list)), Value::Array(order)) = (target.get_mut(field), order) {
            *list = apply_order(list.clone(), list, order, list_kind(name, field));
        }
    }
}

fn merge_list(
    old: &[Value],
    patch: &[Value],
    parent: &str,
    field: &str,
    order: Option<&Value>,
) -> Result<Vec<Value>, String> {
    let kind = list_kind(parent, field);
    let replaces = |element: &&Value| element.get(PATCH_DIRECTIVE).is_some_and(|d| d == "replace");
    if patch.iter().any(|element| replaces(&element)) {
        return Ok(patch.iter().filter(|element| !replaces(element)).map(strip_directives).collect());
    }

    let mut list = old.to_vec();
    match kind {
        ListKind::Atomic => return Ok(patch.iter().map(strip_directives).collect()),
        ListKind::Set => {
            for element in patch {
                if !list.contains(element) {
                    list.push(element.clone());
                }
            }
        }
        ListKind::Keyed(key) => {
            for element in patch {
                merge_element(&mut list, element, key, field)?;
            }
        }
    }

    Ok(match order.and_then(Value::as_array) {
        Some(order) => apply_order(list, old, order, kind),
        None => list,
    })
}

fn merge_element(list: &mut Vec<Value>, element: &Value, key: &str, field: &str) -> Result<(), String> {
    let map = element.as_object().ok_or_else(|| format!("expected a map in list {field}, got {element}"))?;
    let id =
        map.get(key).ok_or_else(|| format!("map: {element} does not contain declared merge key: {key}"))?;
    if map.get(PATCH_DIRECTIVE).is_some_and(|d| d == "delete") {
        list.retain(|existing| existing.get(key) != Some(id));
        return Ok(());
    }
    if let Some(existing) = list.iter_mut().find(|existing| existing.get(key) == Some(id)) {
        return merge_map(existing.ensure_object(), map, field);
    }

    let mut fresh = Map::new();
    merge_map(&mut fresh, map, field)?;
    list.push(Value::Object(fresh));
    Ok(())
}

/// Sorts the elements named in `order`. The others keep their position relative to their previous neighbors.
fn apply_order(list: Vec<Value>, before: &[Value], order: &[Value], kind: ListKind) -> Vec<Value> {
    let id = |element: &Value| match kind {
        ListKind::Keyed(key) => element.get(key).cloned().unwrap_or_default(),
        ListKind::Atomic | ListKind::Set => element.clone(),
    };
    let ordered_ids: Vec<Value> = order.iter().map(id).collect();
    let rank = |element: &Value| ordered_ids.iter().position(|w| *w == id(element));
    let old_index = |element: &Value| before.iter().position(|b| id(b) == id(element));
    let (mut named, others): (Vec<Value>, Vec<Value>) = list.into_iter().partition(|e| rank(e).is_some());
    named.sort_by_key(|element| rank(element));

    let mut result = Vec::with_capacity(named.len() + others.len());
    let mut others = others.into_iter().peekable();
    for element in named {
        if let Some(index) = old_index(&element) {
            while let Some(other) = others.next_if(|o| old_index(o).is_some_and(|p| p < index)) {
                result.push(other);
            }
        }
        result.push(element);
    }

    result.extend(others);
    result
}

/// Returns `value` without directives and nulls.
pub(super) fn strip_directives(value: &Value) -> Value {
    match value {
        Value::Object(map) => map
            .iter()
            .filter(|(key, value)| !key.starts_with('$') && !value.is_null())
            .map(|(key, value)| (key.clone(), strip_directives(value)))
            .collect(),
        Value::Array(list) => list.iter().map(strip_directives).collect(),
        other => other.clone(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn merged(mut target: Value, patch: &Value) -> Value {
        merge(&mut target, patch).unwrap();
        target
    }

    #[test]
    fn maps_merge_and_nulls_delete() {
        let node = json!({ "spec": { "unschedulable": true, "podCIDR": "x" }, "metadata": { "labels": { "a": "1" } } });
        let patch = json!({ "spec": { "unschedulable": null }, "metadata": { "labels": { "b": "2" } } });
        assert_eq!(
            merged(node, &patch),
            json!({ "spec": { "podCIDR": "x" }, "metadata": { "labels": { "a": "1", "b": "2" } } })
        );
    }

    #[test]
    fn merges_keyed_lists_and_replaces_atomic_lists() {
        let pod = json!({ "spec": {
            "containers": [{ "name": "a", "image": "1", "env": [{ "name": "X", "value": "1" }] }, { "name": "b" }],
            "tolerations": [{ "key": "old" }],
        } });
        let patch = json!({ "spec": {
            "containers": [{ "name": "a", "image": "2", "env": [{ "name": "Y", "value": "2" }] }, { "name": "c" }],
            "tolerations": [{ "key": "new" }],
        } });
        let spec = &merged(pod, &patch)["spec"];
        assert_eq!(spec["containers"][0]["image"], "2");
        assert_eq!(spec["containers"][0]["env"].as_array().unwrap().len(), 2);
        assert_eq!(spec["containers"][2]["name"], "c");
        assert_eq!(spec["tolerations"], json!([{ "key": "new" }]));
    }

    #[test]
    fn merges_conditions_and_owner_references() {
        let node = json!({ "status": { "conditions": [{ "type": "Ready", "status": "True" }, { "type": "Disk" }] } });
        let patch = json!({ "status": { "conditions": [{ "type": "Ready", "status": "False" }] } });
        let conditions = merged(node, &patch)["status"]["conditions"].clone();
        assert_eq!(conditions, json!([{ "type": "Ready", "status": "False" }, { "type": "Disk" }]));
        let pod = json!({ "metadata": { "ownerReferences": [{ "uid": "1" }], "finalizers": ["x"] } });
        let patch = json!({ "metadata": { "ownerReferences": [{ "uid": "2" }], "finalizers": ["y"] } });
        let metadata = merged(pod, &patch)["metadata"].clone();
        assert_eq!(
            metadata,
            json!({ "ownerReferences": [{ "uid": "1" }, { "uid": "2" }], "finalizers": ["x", "y"] })
        );
    }

    #[test]
    fn applies_directives() {
        let base = json!({ "spec": {
            "containers": [{ "name": "a" }, { "name": "b" }, { "name": "c" }], "strategy": { "type": "R", "rolling": 1 },
        }, "metadata": { "finalizers": ["x", "y"] } });
        let delete = json!({ "spec": { "containers": [{ "name": "a", "$patch": "delete" }] } });
        assert_eq!(merged(base.clone(), &delete)["spec"]["containers"].as_array().unwrap().len(), 2);

        let replace = json!({ "spec": { "containers": [{ "$patch": "replace" }, { "name": "z" }] } });
        assert_eq!(merged(base.clone(), &replace)["spec"]["containers"], json!([{ "name": "z" }]));
        let retain = json!({ "spec": { "strategy": { "$retainKeys": ["type"], "type": "Recreate" } } });
        assert_eq!(merged(base.clone(), &retain)["spec"]["strategy"], json!({ "type": "Recreate" }));

        let map = json!({ "spec": { "strategy": { "$patch": "replace", "type": "Q" } } });
        assert_eq!(merged(base.clone(), &map)["spec"]["strategy"], json!({ "type": "Q" }));
        let primitive = json!({ "metadata": { "$deleteFromPrimitiveList/finalizers": ["x"] } });
        assert_eq!(merged(base.clone(), &primitive)["metadata"]["finalizers"], json!(["y"]));

        let order = json!({ "spec": {
            "$setElementOrder/containers": [{ "name": "c" }, { "name": "n" }, { "name": "a" }],
            "containers": [{ "name": "n" }],
        } });
        let names: Vec<Value> = merged(base, &order)["spec"]["containers"]
            .as_array()
            .unwrap()
            .iter()
            .map(|c| c["name"].clone())
            .collect();
        assert_eq!(names, ["b", "c", "n", "a"]);
    }

    #[test]
    fn rejects_missing_merge_key() {
        let mut pod = json!({ "spec": { "containers": [] } });
        let patch = json!({ "spec": { "containers": [{ "image": "x" }] } });
        assert!(merge(&mut pod, &patch).unwrap_err().contains("does not contain declared merge key: name"));
    }
}
