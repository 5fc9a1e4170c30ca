//! The readings of one kind of subject, including those that failed.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Reading<V> {
    Known(V),
    /// The API server has reported that the subject does not exist.
    Absent,
    /// Holds the cause.
    Unreadable(String),
}

impl<V> Reading<V> {
    pub fn known(&self) -> Option<&V> {
        match self {
            Self::Known(value) => Some(value),
            Self::Absent | Self::Unreadable(_) => None,
        }
    }
}

/// By default, a subject that is not listed was not read, so omitting one never passes it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(bound(serialize = "K: Serialize, V: Serialize"))]
#[serde(bound(deserialize = "K: Ord + Deserialize<'de>, V: Deserialize<'de>"))]
pub struct Readings<K, V> {
    #[serde(with = "pairs")]
    listed: BTreeMap<K, Reading<V>>,
    /// The reading of each subject that is not listed.
    others: Reading<V>,
}

impl<K, V> Default for Readings<K, V> {
    fn default() -> Self {
        Self::unreadable("it was not read")
    }
}

impl<K, V> Readings<K, V> {
    pub fn unreadable(cause: impl Into<String>) -> Self {
        Self { listed: BTreeMap::new(), others: Reading::Unreadable(cause.into()) }
    }

    pub fn keys(&self) -> impl Iterator<Item = &K> {
        self.listed.keys()
    }
}

impl<K: Ord, V> Readings<K, V> {
    /// Creates the readings of a list that has every existing subject.
    pub fn complete(all: impl IntoIterator<Item = (K, V)>) -> Self {
        let listed = all.into_iter().map(|(key, value)| (key, Reading::Known(value))).collect();
        Self { listed, others: Reading::Absent }
    }

    pub fn insert(&mut self, key: K, reading: Reading<V>) {
        self.listed.insert(key, reading);
    }

    pub fn get(&self, key: &K) -> &Reading<V> {
        self.listed.get(key).unwrap_or(&self.others)
    }

    pub(super) fn limited_to(&self, other: &Self) -> Self
    where
        K: Clone,
        V: Clone,
    {
        let listed = other.keys().map(|key| (key.clone(), self.get(key).clone())).collect();
        Self { listed, others: self.others.clone() }
    }

    pub fn lists(&self, key: &K) -> bool {
        self.listed.contains_key(key)
    }
}

/// Stores a map as a list, because JSON allows only strings as keys.
mod pairs {
    use serde::{Deserialize, Deserializer, Serialize, Serializer};
    use std::collections::BTreeMap;

    pub fn serialize<K: Serialize, V: Serialize, S: Serializer>(
        map: &BTreeMap<K, V>,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(map)
    }

    pub fn deserialize<'de, K: Ord + Deserialize<'de>, V: Deserialize<'de>, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<BTreeMap<K, V>, D::Error> {
        Ok(Vec::<(K, V)>::deserialize(deserializer)?.into_iter().collect())
    }
}
