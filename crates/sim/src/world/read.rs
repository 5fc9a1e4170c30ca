//! Accessors and helpers for Kubernetes objects stored as plain JSON.

use crate::JsonExt;
use std::fmt;

use serde_json::Value;

pub use crate::store::meta::{finalizers, is_deleting, name, namespace, uid};

/// The namespace and name of an object. The namespace is empty for cluster-scoped resources.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Key {
    pub namespace: String,
    pub name: String,
}

impl Key {
    pub fn new(namespace: &str, name: &str) -> Self {
        Self { namespace: namespace.to_owned(), name: name.to_owned() }
    }

    /// Returns the key of `object`.
    pub fn of(object: &Value) -> Self {
        Self::new(namespace(object), name(object))
    }

    /// Returns the key of a cluster-scoped object.
    pub fn cluster(name: &str) -> Self {
        Self::new("", name)
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.namespace.is_empty() {
            f.write_str(&self.name)
        } else {
            write!(f, "{}/{}", self.namespace, self.name)
        }
    }
}

/// Looks up a JSON pointer. Avoids `Value::pointer` when possible, because its allocation per segment is
/// costly on large clusters.
fn lookup<'a>(object: &'a Value, pointer: &str) -> Option<&'a Value> {
    if pointer.contains('~') {
        return object.pointer(pointer);
    }
    pointer.split('/').skip(1).try_fold(object, |value, part| match value {
        Value::Object(map) => map.get(part),
        Value::Array(list) => list.get(part.parse::<usize>().ok()?),
        _ => None,
    })
}

/// Returns the string at a JSON pointer, or an empty string if there is none.
pub fn text<'a>(object: &'a Value, pointer: &str) -> &'a str {
    lookup(object, pointer).and_then(Value::as_str).unwrap_or_default()
}

/// Returns the integer at a JSON pointer.
pub fn int(object: &Value, pointer: &str) -> Option<i64> {
    lookup(object, pointer).and_then(Value::as_i64)
}

/// Returns the array at a JSON pointer, or an empty slice if there is none.
pub fn items<'a>(object: &'a Value, pointer: &str) -> &'a [Value] {
    lookup(object, pointer).and_then(Value::as_array).map_or(&[], Vec::as_slice)
}

/// Returns the value of an annotation, or an empty string if it is not set.
pub fn annotation<'a>(object: &'a Value, key: &str) -> &'a str {
    object["metadata"]["annotations"][key].text()
}

/// Returns the owner reference of the object's controller.
pub fn controller_of(object: &Value) -> Option<&Value> {
    items(object, "/metadata/ownerReferences").iter().find(|owner| owner["controller"] == Value::Bool(true))
}

/// Returns the UID of the object's controller, or an empty string if it has none.
pub fn controller_uid(object: &Value) -> &str {
    controller_of(object).map_or("", |owner| text(owner, "/uid"))
}

/// Returns the status condition of type `kind`.
pub fn condition<'a>(object: &'a Value, kind: &str) -> Option<&'a Value> {
    items(object, "/status/conditions").iter().find(|condition| condition["type"] == kind)
}

/// Returns whether the condition of type `kind` has the status `True`.
pub fn has_condition(object: &Value, kind: &str) -> bool {
    condition(object, kind).is_some_and(|condition| condition["status"] == "True")
}

/// Returns whether a pod or node is Ready.
pub fn is_ready(object: &Value) -> bool {
    has_condition(object, "Ready")
}

pub fn phase(pod: &Value) -> &str {
    text(pod, "/status/phase")
}

/// Returns whether the pod's phase is Succeeded or Failed.
pub fn is_terminal(pod: &Value) -> bool {
    matches!(phase(pod), "Succeeded" | "Failed")
}

/// Returns whether the pod is neither terminal nor being deleted.
pub fn is_active(pod: &Value) -> bool {
    !is_terminal(pod) && !is_deleting(pod)
}

/// Returns the name of the pod's node, or an empty string if it is unscheduled.
pub fn node_of(pod: &Value) -> &str {
    text(pod, "/spec/nodeName")
}

/// Returns whether the pod is the mirror of a static pod.
pub fn is_mirror(pod: &Value) -> bool {
    !annotation(pod, "kubernetes.io/config.mirror").is_empty()
}

/// Returns `spec.replicas`, which defaults to 1.
pub fn replicas(object: &Value) -> i64 {
    int(object, "/spec/replicas").unwrap_or(1)
}

/// Returns `metadata.generation`, or 0 if it is not set.
pub fn generation(object: &Value) -> i64 {
    int(object, "/metadata/generation").unwrap_or_default()
}

/// Sets a status condition like `meta.SetStatusCondition`, updating `lastTransitionTime` only if the status
/// changes.
pub fn set_condition(object: &mut Value, mut condition: Value, now: &str) {
    object["status"].ensure_object();
    let conditions = &mut object["status"]["conditions"];
    condition["lastTransitionTime"] = now.into();
    let Some(existing) = conditions.items_mut().iter_mut().find(|other| other["type"] == condition["type"])
    else {
        return conditions.push_item(condition);
    };
    if existing["status"] == condition["status"] {
        condition["lastTransitionTime"] = existing["lastTransitionTime"].clone();
    }
    existing.ensure_object().append(condition.ensure_object());
}

/// Resolves an integer or a percentage of `total`, like `intstr.GetScaledValueFromIntOrPercent`. Fails if
/// `amount` is neither.
pub fn resolve_int_or_percent(amount: &Value, total: i64, round_up: bool) -> Result<i64, String> {
    if let Some(count) = amount.as_i64() {
        return Ok(count);
    }
    let invalid = || format!("invalid value for IntOrString: {amount}");
    let percent: i64 =
        amount.as_str().and_then(|t| t.strip_suffix('%')).and_then(|t| t.parse().ok()).ok_or_else(invalid)?;
    let product = percent * total;
    Ok(if round_up { (product + 99).div_euclid(100) } else { product.div_euclid(100) })
}

/// Returns the 32-bit FNV-1a hash of `text`, for choices that should appear random but be reproducible.
pub fn fingerprint(text: &str) -> u32 {
    text.bytes().fold(0x811c_9dc5, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193))
}

/// Returns a hash of `text` with `count` characters, in the style of the suffixes that controllers add to
/// names.
pub fn name_hash(text: &str, count: usize) -> String {
    const ALPHABET: &[u8] = b"bcdfghjklmnpqrstvwxz2456789";
    let mut number = (u64::from(fingerprint(text)) << 32) | u64::from(fingerprint(&format!("{text}.")));
    let next_letter = || {
        let letter = ALPHABET[usize::try_from(number % 27).unwrap_or_default()];
        number /= 27;
        char::from(letter)
    };
    std::iter::repeat_with(next_letter).take(count).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn rounds_percentages_up_or_down() {
        assert_eq!(resolve_int_or_percent(&json!("30%"), 7, true), Ok(3));
        assert_eq!(resolve_int_or_percent(&json!("30%"), 7, false), Ok(2));
        assert_eq!(resolve_int_or_percent(&json!(4), 7, true), Ok(4));
        assert!(resolve_int_or_percent(&json!("x"), 7, true).is_err());
    }

    #[test]
    fn updates_transition_time_only_when_status_changes() {
        let mut pod = json!({});
        set_condition(&mut pod, json!({"type": "Ready", "status": "False"}), "t1");
        set_condition(&mut pod, json!({"type": "Ready", "status": "False", "reason": "x"}), "t2");
        assert_eq!(condition(&pod, "Ready").unwrap()["lastTransitionTime"], "t1");
        assert_eq!(condition(&pod, "Ready").unwrap()["reason"], "x");
        set_condition(&mut pod, json!({"type": "Ready", "status": "True"}), "t3");
        assert_eq!(condition(&pod, "Ready").unwrap()["lastTransitionTime"], "t3");
    }
}
