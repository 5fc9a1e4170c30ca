//! Field masks, which drop unwanted fields during deserialization so that they are never stored.
//!
//! A mask is written as `metadata(name labels) spec(containers(name image))`. A bare field is kept entirely, and a
//! field with parentheses keeps only the listed children. Masks apply to each element of a list. `annotations` keeps
//! only the keys in `ALLOWED_ANNOTATIONS`.

use serde::de::{DeserializeSeed, Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_json::{Map, Value};
use std::collections::BTreeMap;
use std::fmt;

/// Selects the parts of a JSON value to keep.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum KeptShape {
    Whole,
    Fields(BTreeMap<String, Self>),
    Annotations,
}

impl KeptShape {
    /// Parses a mask from the syntax described in the module documentation.
    pub fn of(text: &str) -> Self {
        let spaced = text.replace('(', " ( ").replace(')', " ) ");
        Self::fields(&mut spaced.split_whitespace().peekable())
    }

    fn fields<'a>(words: &mut std::iter::Peekable<impl Iterator<Item = &'a str>>) -> Self {
        let mut fields = BTreeMap::new();
        while let Some(word) = words.next().filter(|word| *word != ")") {
            let shape = if words.next_if_eq(&"(").is_some() {
                Self::fields(words)
            } else if word == "annotations" {
                Self::Annotations
            } else {
                Self::Whole
            };
            fields.insert(word.to_owned(), shape);
        }
        Self::Fields(fields)
    }

    /// Wraps an item mask into a mask for a list response, keeping the continue token.
    pub(super) fn page(self) -> Self {
        let token = Self::of("continue");
        Self::Fields([("metadata".to_owned(), token), ("items".to_owned(), self)].into())
    }

    fn keeps(&self, key: &str) -> Option<&Self> {
        match self {
            Self::Whole => Some(&Self::Whole),
            Self::Fields(fields) => fields.get(key),
            Self::Annotations => super::is_kept(key).then_some(&Self::Whole),
        }
    }
}

impl<'de> DeserializeSeed<'de> for &KeptShape {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<Value, D::Error> {
        match self {
            KeptShape::Whole => serde::Deserialize::deserialize(from),
            _ => from.deserialize_any(self),
        }
    }
}

/// Scalars are dropped where the mask expects an object.
impl<'de> Visitor<'de> for &KeptShape {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object of the Kubernetes API")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Value, A::Error> {
        let mut kept = Map::new();
        while let Some(key) = map.next_key::<String>()? {
            match self.keeps(&key) {
                Some(shape) => {
                    let value = map.next_value_seed(shape)?;
                    if !value.is_null() {
                        kept.insert(key, value);
                    }
                }
                None => drop(map.next_value::<IgnoredAny>()?),
            }
        }
        Ok(Value::Object(kept))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Value, A::Error> {
        let mut kept = Vec::new();
        while let Some(value) = list.next_element_seed(self)? {
            kept.push(value);
        }
        Ok(Value::Array(kept))
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_bool<E>(self, _: bool) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_i64<E>(self, _: i64) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_u64<E>(self, _: u64) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_f64<E>(self, _: f64) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_str<E>(self, _: &str) -> Result<Value, E> {
        Ok(Value::Null)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn only_what_is_named_is_kept() {
        let shape = KeptShape::of("metadata(name annotations) spec(containers(name resources(requests)))");
        let text = json!({
            "metadata": { "name": "a", "managedFields": [{ "x": 1 }],
                          "annotations": { "pitstop.dev/run": "r", "vault/token": "hunter2" } },
            "spec": { "containers": [{ "name": "c", "env": [{ "name": "P", "value": "hunter2" }],
                                       "resources": { "requests": { "cpu": "1" }, "limits": {} } }],
                      "hostname": "h" },
            "data": "hunter2",
        })
        .to_string();
        let kept = shape.deserialize(&mut serde_json::Deserializer::from_str(&text)).unwrap();
        assert_eq!(
            kept,
            json!({
                "metadata": { "name": "a", "annotations": { "pitstop.dev/run": "r" } },
                "spec": { "containers": [{ "name": "c", "resources": { "requests": { "cpu": "1" } } }] },
            })
        );
    }

    #[test]
    fn a_plain_value_in_the_place_of_fields_is_left_out() {
        let shape = KeptShape::of("spec(template(name))");
        for odd in ["\"hunter2\"", "7", "true", "null"] {
            let text = format!("{{\"spec\": {odd}}}");
            let kept = shape.deserialize(&mut serde_json::Deserializer::from_str(&text)).unwrap();
            assert_eq!(kept, json!({}), "{odd}");
        }
    }
}
