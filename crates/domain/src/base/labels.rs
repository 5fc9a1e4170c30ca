//! A compact map for Kubernetes labels.

use super::ids::Text;
use ecow::EcoVec;
use serde::de::{MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::fmt;

/// Labels sorted by key, in one allocation that clones share.
///
/// A `BTreeMap<String, String>` takes at least 600 bytes, which adds up over the objects of a large cluster.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Labels(EcoVec<(Text, Text)>);

impl Labels {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Returns the value of the label `key`.
    pub fn get(&self, key: &str) -> Option<&str> {
        // A scan is faster than a binary search here, because most keys differ in length.
        self.iter().find(|(candidate, _)| *candidate == key).map(|(_, value)| value)
    }

    pub fn contains_key(&self, key: &str) -> bool {
        self.get(key).is_some()
    }

    /// Returns `true` if every label of `required` is present with the same value.
    pub fn contains_all(&self, required: &Self) -> bool {
        required.iter().all(|(key, value)| self.get(key) == Some(value))
    }

    /// Iterates over the keys and values in key order.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> + Clone {
        self.0.iter().map(|(key, value)| (key.as_str(), value.as_str()))
    }

    pub fn keys(&self) -> impl Iterator<Item = &str> {
        self.iter().map(|(key, _)| key)
    }

    pub fn values(&self) -> impl Iterator<Item = &str> {
        self.iter().map(|(_, value)| value)
    }

    /// Adds a label or replaces its value.
    pub fn insert(&mut self, key: String, value: String) {
        self.extend([(key, value)]);
    }

    pub fn remove(&mut self, key: &str) {
        self.0.retain(|(candidate, _)| candidate != key);
    }

    /// Reuses the keys and values that also occur in `other`, so that long ones are stored once.
    pub fn share_with(&mut self, other: &Self) {
        for (key, value) in self.0.make_mut() {
            if let Some((other_key, other_value)) = other.0.iter().find(|(other_key, _)| other_key == key) {
                *key = other_key.clone();
                if value == other_value {
                    *value = other_value.clone();
                }
            }
        }
    }

    /// Sorts `pairs` by key. Of several pairs with the same key, the last one is kept.
    fn from_pairs(mut pairs: Vec<(Text, Text)>) -> Self {
        if !pairs.is_sorted_by(|a, b| a.0 < b.0) {
            pairs.reverse();
            pairs.sort_by(|a, b| a.0.cmp(&b.0));
            pairs.dedup_by(|a, b| a.0 == b.0);
        }
        Self(pairs.into())
    }
}

impl<K: Into<Text>, V: Into<Text>> Extend<(K, V)> for Labels {
    fn extend<I: IntoIterator<Item = (K, V)>>(&mut self, pairs: I) {
        let added = pairs.into_iter().map(|(key, value)| (key.into(), value.into()));
        *self = Self::from_pairs(self.0.iter().cloned().chain(added).collect());
    }
}

impl<K: Into<Text>, V: Into<Text>> FromIterator<(K, V)> for Labels {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(pairs: I) -> Self {
        let mut labels = Self::default();
        labels.extend(pairs);
        labels
    }
}

impl<const N: usize> From<[(&str, &str); N]> for Labels {
    fn from(pairs: [(&str, &str); N]) -> Self {
        pairs.into_iter().collect()
    }
}

impl fmt::Debug for Labels {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

impl Serialize for Labels {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.iter())
    }
}

impl<'de> Deserialize<'de> for Labels {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(LabelsVisitor)
    }
}

struct LabelsVisitor;

impl<'de> Visitor<'de> for LabelsVisitor {
    type Value = Labels;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a map of labels")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Labels, A::Error> {
        let mut pairs = Vec::new();
        while let Some(pair) = map.next_entry()? {
            pairs.push(pair);
        }
        Ok(Labels::from_pairs(pairs))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_sorted_and_the_last_value_wins() {
        let mut labels: Labels = serde_json::from_str(r#"{"b":"1","a":"2","b":"3"}"#).unwrap();
        assert_eq!(serde_json::to_string(&labels).unwrap(), r#"{"a":"2","b":"3"}"#);
        labels.insert("a".into(), "4".into());
        labels.remove("b");
        assert_eq!(labels, Labels::from([("a", "4")]));
    }

    #[test]
    fn sharing_stores_a_long_key_once_and_keeps_the_values() {
        let first = Labels::from([("statefulset.kubernetes.io/pod-name", "db-0")]);
        let mut second = Labels::from([("statefulset.kubernetes.io/pod-name", "db-1")]);
        second.share_with(&first);
        assert_eq!(second.values().collect::<Vec<_>>(), ["db-1"]);
        assert!(std::ptr::eq(first.keys().next().unwrap(), second.keys().next().unwrap()));
    }
}
