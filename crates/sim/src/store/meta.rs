//! Accessors for an object's `metadata`.

use crate::JsonExt;
use std::collections::BTreeSet;

use serde_json::{Map, Value};

/// Returns a string field of `metadata`, or an empty string if it is absent.
pub fn text<'a>(object: &'a Value, field: &str) -> &'a str {
    object["metadata"][field].text()
}

/// Returns `metadata.name`.
pub fn name(object: &Value) -> &str {
    text(object, "name")
}

/// Returns `metadata.namespace`, which is empty for a cluster-scoped object.
pub fn namespace(object: &Value) -> &str {
    text(object, "namespace")
}

/// Returns `metadata.uid`.
pub fn uid(object: &Value) -> &str {
    text(object, "uid")
}

/// Returns `true` if the object has a deletion timestamp.
pub fn is_deleting(object: &Value) -> bool {
    !object["metadata"]["deletionTimestamp"].is_null()
}

/// Returns `metadata` as a mutable map, resetting it if it is absent or not a map.
pub fn metadata_mut(object: &mut Value) -> &mut Map<String, Value> {
    object.ensure_object().entry("metadata").or_insert(Value::Null).ensure_object()
}

/// Returns `metadata.finalizers`.
pub fn finalizers(object: &Value) -> Vec<&str> {
    object["metadata"]["finalizers"].items().iter().filter_map(Value::as_str).collect()
}

/// Appends a finalizer.
pub fn add_finalizer(object: &mut Value, finalizer: &str) {
    object["metadata"]["finalizers"].push_item(finalizer.into());
}

/// Removes a finalizer, and the field if that was the last one.
pub fn remove_finalizer(object: &mut Value, finalizer: &str) {
    let remaining: Vec<&str> = finalizers(object).into_iter().filter(|other| *other != finalizer).collect();
    object["metadata"]["finalizers"] = remaining.into();
    if finalizers(object).is_empty() {
        object["metadata"].remove_field("finalizers");
    }
}

/// Returns the UIDs in `metadata.ownerReferences`.
pub fn owner_uids(object: &Value) -> BTreeSet<String> {
    let owners = object["metadata"]["ownerReferences"].items().iter();
    owners.filter_map(|owner| owner["uid"].as_str()).map(str::to_owned).collect()
}

/// Generates a random version 4 UUID.
pub fn new_uid() -> String {
    format_uuid(crate::entropy::random())
}

/// Formats `bytes` as a version 4 UUID, overwriting the version and variant bits.
pub fn format_uuid(mut bytes: [u8; 16]) -> String {
    bytes[6] = bytes[6] & 0x0f | 0x40;
    bytes[8] = bytes[8] & 0x3f | 0x80;
    let hex = format!("{:032x}", u128::from_be_bytes(bytes));
    format!("{}-{}-{}-{}-{}", &hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..])
}

/// Appends five random characters to `base`, as the API server does for `generateName`.
pub fn generate_name(base: &str) -> String {
    const ALPHABET: &[u8] = b"bcdfghjklmnpqrstvwxz2456789";
    let letter = |_| char::from(ALPHABET[usize::from(crate::entropy::random::<u16>()) % ALPHABET.len()]);
    let suffix: String = (0..5).map(letter).collect();
    let prefix: String = base.chars().take(58).collect();
    format!("{prefix}{suffix}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn generates_uids_and_names() {
        let uid = new_uid();
        assert_eq!(uid.len(), 36);
        assert_eq!(&uid[14..15], "4");
        assert_ne!(uid, new_uid());
        let name = generate_name("web-");
        assert_eq!(name.len(), 9);
        assert!(name.starts_with("web-"));
    }
}
