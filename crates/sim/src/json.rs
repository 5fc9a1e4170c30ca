//! Lenient accessors for JSON values, which treat a missing value or one of another type as empty.

use serde_json::{Map, Value};

/// Extension methods for reading and editing the fields of an untyped Kubernetes object.
pub trait JsonExt {
    /// Returns the string, or an empty one.
    fn text(&self) -> &str;
    /// Returns the integer, or 0.
    fn int(&self) -> i64;
    /// Returns the elements of an array.
    fn items(&self) -> &[Value];
    /// Returns the elements of an array for editing.
    fn items_mut(&mut self) -> &mut [Value];
    /// Iterates over the fields of an object.
    fn fields(&self) -> impl Iterator<Item = (&String, &Value)>;
    /// Returns `true` for null, an empty object and an empty array.
    fn is_blank(&self) -> bool;
    /// Returns the object for editing, after replacing any other value with an empty object.
    fn ensure_object(&mut self) -> &mut Map<String, Value>;
    /// Removes a field from an object.
    fn remove_field(&mut self, field: &str);
    /// Copies a field from `source`, or removes it if `source` lacks it.
    fn copy_field(&mut self, source: &Value, field: &str);
    /// Appends to an array, after replacing any other value with an empty array.
    fn push_item(&mut self, item: Value);
}

impl JsonExt for Value {
    fn text(&self) -> &str {
        self.as_str().unwrap_or("")
    }

    fn int(&self) -> i64 {
        self.as_i64().unwrap_or(0)
    }

    fn items(&self) -> &[Value] {
        self.as_array().map_or(&[], Vec::as_slice)
    }

    fn items_mut(&mut self) -> &mut [Value] {
        self.as_array_mut().map_or(&mut [], Vec::as_mut_slice)
    }

    fn fields(&self) -> impl Iterator<Item = (&String, &Value)> {
        self.as_object().into_iter().flatten()
    }

    fn is_blank(&self) -> bool {
        self.is_null()
            || self.as_object().is_some_and(Map::is_empty)
            || self.as_array().is_some_and(Vec::is_empty)
    }

    fn ensure_object(&mut self) -> &mut Map<String, Value> {
        if !self.is_object() {
            *self = Value::Object(Map::new());
        }
        let Value::Object(map) = self else { unreachable!("replaced with an object above") };
        map
    }

    fn remove_field(&mut self, field: &str) {
        if let Value::Object(map) = self {
            map.remove(field);
        }
    }

    fn copy_field(&mut self, source: &Value, field: &str) {
        match source.get(field) {
            Some(value) => self[field] = value.clone(),
            None => self.remove_field(field),
        }
    }

    fn push_item(&mut self, item: Value) {
        match self {
            Value::Array(items) => items.push(item),
            other => *other = Value::Array(vec![item]),
        }
    }
}
