//! Field masks, which drop unwanted fields during deserialization so that they are never stored.
//!
//! A mask is written as `metadata(name labels) spec(containers(name image))`. A bare field is kept entirely,
//! and a field with parentheses keeps only the listed children. Masks apply to each element of a list.
//! `annotations` keeps only the keys in `ALLOWED_ANNOTATIONS`.

use serde::de::{DeserializeSeed, Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_json::{Map, Value};
use std::collections::BTreeMap;
use std::fmt;

/// Selects the parts of a JSON value to keep.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FieldMask {
    All,
    Fields(BTreeMap<String, Self>),
    Annotations,
}

impl FieldMask {
    /// Parses a mask from the syntax described in the module documentation.
    pub fn parse(text: &str) -> Self {
        let spaced = text.replace('(', " ( ").replace(')', " ) ");
        Self::parse_fields(&mut spaced.split_whitespace().peekable())
    }

    fn parse_fields<'a>(tokens: &mut std::iter::Peekable<impl Iterator<Item = &'a str>>) -> Self {
        let mut fields = BTreeMap::new();
        while let Some(token) = tokens.next().filter(|token| *token != ")") {
            let mask = if tokens.next_if_eq(&"(").is_some() {
                Self::parse_fields(tokens)
            } else if token == "annotations" {
                Self::Annotations
            } else {
                Self::All
            };
            fields.insert(token.to_owned(), mask);
        }
        Self::Fields(fields)
    }

    /// Wraps an item mask into a mask for a list response, keeping the continue token.
    pub(super) fn into_list_mask(self) -> Self {
        let token = Self::parse("continue");
        Self::Fields([("metadata".to_owned(), token), ("items".to_owned(), self)].into())
    }

    fn child(&self, key: &str) -> Option<&Self> {
        match self {
            Self::All => Some(&Self::All),
            Self::Fields(fields) => fields.get(key),
            Self::Annotations => super::is_allowed_annotation(key).then_some(&Self::All),
        }
    }
}

impl<'de> DeserializeSeed<'de> for &FieldMask {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        match self {
            FieldMask::All => serde::Deserialize::deserialize(deserializer),
            _ => deserializer.deserialize_any(self),
        }
    }
}

/// Scalars are dropped where the mask expects an object.
impl<'de> Visitor<'de> for &FieldMask {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a Kubernetes API object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Value, A::Error> {
        let mut kept = Map::new();
        while let Some(key) = map.next_key::<String>()? {
            match self.child(&key) {
                Some(mask) => {
                    let value = map.next_value_seed(mask)?;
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
    fn keeps_only_masked_fields() {
        let mask = FieldMask::parse("metadata(name annotations) spec(containers(name resources(requests)))");
        let text = json!({
            "metadata": { "name": "a", "managedFields": [{ "x": 1 }],
                          "annotations": { "pitstop.dev/run": "r", "vault/token": "hunter2" } },
            "spec": { "containers": [{ "name": "c", "env": [{ "name": "P", "value": "hunter2" }],
                                       "resources": { "requests": { "cpu": "1" }, "limits": {} } }],
                      "hostname": "h" },
            "data": "hunter2",
        })
        .to_string();

        let kept = mask.deserialize(&mut serde_json::Deserializer::from_str(&text)).unwrap();
        assert_eq!(
            kept,
            json!({
                "metadata": { "name": "a", "annotations": { "pitstop.dev/run": "r" } },
                "spec": { "containers": [{ "name": "c", "resources": { "requests": { "cpu": "1" } } }] },
            })
        );
    }

    #[test]
    fn drops_scalar_where_object_is_expected() {
        let mask = FieldMask::parse("spec(template(name))");
        for scalar in ["\"hunter2\"", "7", "true", "null"] {
            let text = format!("{{\"spec\": {scalar}}}");
            let kept = mask.deserialize(&mut serde_json::Deserializer::from_str(&text)).unwrap();
            assert_eq!(kept, json!({}), "{scalar}");
        }
    }
}
