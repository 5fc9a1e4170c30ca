//! Finds the objects that a field selector asks for without visiting every object of their kind.

use super::resources::{EVENTS, PODS};
use super::{GroupResource, Key, Object, Resource, State, Store, group_resource};
use crate::JsonExt;
use serde_json::Value;
use std::collections::{BTreeSet, HashMap};

/// Returns the one field by which a kind is indexed, if any. Both kinds grow far beyond what such a list
/// returns.
pub fn indexed_field(resource: &Resource) -> Option<&'static str> {
    let kind = group_resource(resource);
    if kind == group_resource(&PODS) {
        Some("spec.nodeName")
    } else if kind == group_resource(&EVENTS) {
        Some("reason")
    } else {
        None
    }
}

/// The keys of the objects, by kind and by the value of its indexed field.
#[derive(Default)]
pub(super) struct FieldIndex {
    keys: HashMap<(GroupResource, String), BTreeSet<Key>>,
}

impl FieldIndex {
    pub(super) fn insert(&mut self, resource: &Resource, key: &Key, object: &Value) {
        if let Some(entry) = entry_of(resource, object) {
            self.keys.entry(entry).or_default().insert(key.clone());
        }
    }

    pub(super) fn remove(&mut self, resource: &Resource, key: &Key, object: &Value) {
        if let Some(keys) = entry_of(resource, object).and_then(|entry| self.keys.get_mut(&entry)) {
            keys.remove(key);
        }
    }
}

fn entry_of(resource: &Resource, object: &Value) -> Option<(GroupResource, String)> {
    let value = indexed_field(resource)?.split('.').fold(object, |value, part| &value[part]);
    Some((group_resource(resource), value.text().to_owned()))
}

impl Store {
    /// Lists objects like `list_with_revision`, but only those whose `indexed_field` has this value.
    pub fn list_by_field(
        &self,
        resource: &'static Resource,
        namespace: Option<&str>,
        value: &str,
    ) -> (u64, Vec<Object>) {
        let state: &State = &self.state();
        let keys = state.fields.keys.get(&(group_resource(resource), value.to_owned())).into_iter().flatten();
        let keys = keys.filter(|key| namespace.is_none_or(|namespace| key.0 == namespace));
        (state.current_revision(), keys.filter_map(|key| state.get(resource, key).cloned()).collect())
    }
}
