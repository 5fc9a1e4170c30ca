//! An ordered, copy-on-write collection of rows.
//!
//! A clone shares its rows with the original, and only the parts that are modified later get copied. This
//! lets a forecast work on a cheap snapshot of the cluster.

use super::shared::Shared;
use serde::de::{IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::collections::HashSet;
use std::fmt;
use std::marker::PhantomData;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

const LEAF_CAPACITY: usize = 256;

/// Identifies a table's set of keys. Tables with the same ID have the same keys.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct KeySetId(u64);

impl KeySetId {
    fn new() -> Self {
        static NEXT: AtomicU64 = AtomicU64::new(1);
        Self(NEXT.fetch_add(1, Ordering::Relaxed))
    }
}

/// A collection of rows ordered by key that is cheap to clone.
pub struct Table<R> {
    /// Non-empty chunks of rows, in key order.
    leaves: Vec<Shared<Vec<Shared<R>>>>,
    len: usize,
    key_set: KeySetId,
    /// The leaf and position of the last key found. Lookups in key order try the next position before
    /// searching.
    cursor: [AtomicUsize; 2],
}

impl<R> Table<R> {
    pub fn len(&self) -> usize {
        self.len
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Returns an ID that changes whenever a key is added or removed.
    pub fn key_set_id(&self) -> KeySetId {
        self.key_set
    }

    /// Returns the rows in key order.
    pub fn values(&self) -> impl DoubleEndedIterator<Item = &R> + Clone {
        self.shared_values().map(|row| &**row)
    }

    /// Returns the shared handles of the rows in key order.
    pub fn shared_values(&self) -> impl DoubleEndedIterator<Item = &Shared<R>> + Clone {
        self.leaves.iter().flat_map(|leaf| leaf.iter())
    }
}

impl<R: Row> Table<R> {
    /// Returns the index of the leaf for `key` and the result of a binary search within it.
    fn locate(&self, key: &R::Key) -> (usize, Result<usize, usize>) {
        let [leaf_index, position] = self.cursor.each_ref().map(|index| index.load(Ordering::Relaxed));
        let row_at = |position: &usize| self.leaves.get(leaf_index)?.get(*position);
        let has_key = |position: &usize| row_at(position).is_some_and(|row| row.key() == key);
        let (leaf_index, found) = match [position + 1, position].into_iter().find(has_key) {
            Some(position) => (leaf_index, Ok(position)),
            None => self.search(key),
        };
        let (Ok(position) | Err(position)) = found;
        self.cursor[0].store(leaf_index, Ordering::Relaxed);
        self.cursor[1].store(position, Ordering::Relaxed);
        (leaf_index, found)
    }

    fn search(&self, key: &R::Key) -> (usize, Result<usize, usize>) {
        // Rows mostly arrive in order, so check for an append first.
        if let Some(leaf) = self.leaves.last().filter(|leaf| leaf.last().is_some_and(|last| last.key() < key))
        {
            return (self.leaves.len() - 1, Err(leaf.len()));
        }
        let is_before = |leaf: &Shared<Vec<Shared<R>>>| leaf.first().is_some_and(|first| first.key() <= key);
        let leaf_index = self.leaves.partition_point(is_before).saturating_sub(1);
        let found = self.leaves.get(leaf_index).map(|leaf| leaf.binary_search_by(|row| row.key().cmp(key)));
        (leaf_index, found.unwrap_or(Err(0)))
    }

    /// Returns the row with the given key.
    pub fn get(&self, key: &R::Key) -> Option<&R> {
        self.get_shared(key).map(|row| &**row)
    }

    /// Returns the shared handle of the row with the given key.
    pub fn get_shared(&self, key: &R::Key) -> Option<&Shared<R>> {
        let (leaf, position) = self.locate(key);
        self.leaves.get(leaf)?.get(position.ok()?)
    }

    pub fn contains_key(&self, key: &R::Key) -> bool {
        self.get_shared(key).is_some()
    }

    /// Returns the keys in order.
    pub fn keys(&self) -> impl DoubleEndedIterator<Item = &R::Key> + Clone {
        self.values().map(Row::key)
    }

    /// Returns the rows whose key is greater than or equal to `first`.
    pub fn starting_at<'t>(&'t self, first: &R::Key) -> impl Iterator<Item = &'t Shared<R>> + use<'t, R> {
        let (leaf, Ok(skipped) | Err(skipped)) = self.locate(first);
        let leaves = self.leaves.get(leaf..).unwrap_or_default();
        leaves.iter().flat_map(|leaf| leaf.iter()).skip(skipped)
    }

    /// Inserts a row and returns the one that it replaced, if any.
    pub fn insert(&mut self, row: impl Into<Shared<R>>) -> Option<Shared<R>> {
        let row = row.into();
        let (leaf_index, position) = self.locate(row.key());
        let Some(leaf) = self.leaves.get_mut(leaf_index) else {
            self.leaves.push(Shared::from(vec![row]));
            self.len = 1;
            self.key_set = KeySetId::new();
            return None;
        };

        match position {
            Ok(found) => return Some(std::mem::replace(&mut leaf[found], row)),
            Err(position) => leaf.insert(position, row),
        }
        self.len += 1;
        self.key_set = KeySetId::new();

        if leaf.len() > LEAF_CAPACITY {
            let upper = leaf.split_off(LEAF_CAPACITY / 2);
            leaf.shrink_to_fit();
            self.leaves.insert(leaf_index + 1, Shared::from(upper));
        }
        None
    }

    /// Removes and returns the row with the given key.
    pub fn remove(&mut self, key: &R::Key) -> Option<Shared<R>> {
        let (leaf_index, position) = self.locate(key);
        let found = position.ok()?;
        let leaf = &mut self.leaves[leaf_index];
        let row = leaf.remove(found);
        if leaf.is_empty() {
            self.leaves.remove(leaf_index);
        }
        self.len -= 1;
        self.key_set = KeySetId::new();
        Some(row)
    }

    /// Returns the old and the new version of each row that was added, replaced or removed since `earlier`.
    ///
    /// If `earlier` is a clone of this table, only the leaves that they no longer share are compared.
    pub fn changes_since<'t>(&'t self, earlier: &'t Self) -> Vec<(Option<&'t R>, Option<&'t R>)> {
        let mut changes = Vec::new();
        for old in earlier.rows_not_shared_with(self) {
            let new = self.get_shared(old.key());
            if new.is_none_or(|new| !Shared::ptr_eq(old, new)) {
                changes.push((Some(&**old), new.map(|new| &**new)));
            }
        }

        let added = self.rows_not_shared_with(earlier).filter(|new| !earlier.contains_key(new.key()));
        changes.extend(added.map(|new| (None, Some(&**new))));
        changes
    }

    fn rows_not_shared_with<'t>(&'t self, other: &Self) -> impl Iterator<Item = &'t Shared<R>> + use<'t, R> {
        let shared: HashSet<_> = other.leaves.iter().map(|leaf| leaf.as_ptr()).collect();
        self.leaves.iter().filter(move |leaf| !shared.contains(&leaf.as_ptr())).flat_map(|leaf| leaf.iter())
    }

    /// Keeps only the rows for which `predicate` returns true.
    pub fn retain(&mut self, mut predicate: impl FnMut(&R) -> bool) {
        *self = self.shared_values().filter(|row| predicate(row)).cloned().collect();
    }
}

impl<R: Row + Clone> Table<R> {
    /// Returns a mutable reference to a row, copying it if it is shared. The caller must not change its key.
    pub fn get_mut(&mut self, key: &R::Key) -> Option<&mut R> {
        let (leaf, position) = self.locate(key);
        Some(&mut **self.leaves.get_mut(leaf)?.get_mut(position.ok()?)?)
    }
}

impl<R: Row, T: Into<Shared<R>>> FromIterator<T> for Table<R> {
    fn from_iter<I: IntoIterator<Item = T>>(rows: I) -> Self {
        let mut rows: Vec<Shared<R>> = rows.into_iter().map(Into::into).collect();
        rows.sort_by(|a, b| a.key().cmp(b.key()));
        rows.dedup_by(|later, earlier| {
            let is_same = later.key() == earlier.key();
            if is_same {
                std::mem::swap(later, earlier);
            }
            is_same
        });
        let leaves = rows.chunks(LEAF_CAPACITY / 2).map(|leaf| Shared::from(leaf.to_vec())).collect();
        Self { leaves, len: rows.len(), key_set: KeySetId::new(), ..Self::default() }
    }
}

impl<R> Default for Table<R> {
    fn default() -> Self {
        Self { leaves: Vec::new(), len: 0, key_set: KeySetId::default(), cursor: Default::default() }
    }
}

impl<R> Clone for Table<R> {
    fn clone(&self) -> Self {
        Self { leaves: self.leaves.clone(), len: self.len, key_set: self.key_set, ..Self::default() }
    }
}

impl<R: fmt::Debug> fmt::Debug for Table<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.values()).finish()
    }
}

impl<R: PartialEq> PartialEq for Table<R> {
    fn eq(&self, b: &Self) -> bool {
        self.len == b.len && self.values().eq(b.values())
    }
}

impl<R: Serialize> Serialize for Table<R> {
    /// Serializes the rows as a list, because JSON object keys must be strings.
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.values())
    }
}

impl<'de, R: Row + Deserialize<'de>> Deserialize<'de> for Table<R> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct TableVisitor<R>(PhantomData<R>);

        impl<'de, R: Row + Deserialize<'de>> Visitor<'de> for TableVisitor<R> {
            type Value = Table<R>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a list or a map of rows")
            }

            fn visit_seq<A: SeqAccess<'de>>(self, mut rows: A) -> Result<Self::Value, A::Error> {
                std::iter::from_fn(|| rows.next_element::<R>().transpose()).collect()
            }

            fn visit_map<A: MapAccess<'de>>(self, mut rows: A) -> Result<Self::Value, A::Error> {
                let entries = std::iter::from_fn(|| rows.next_entry::<IgnoredAny, R>().transpose());
                entries.map(|entry| entry.map(|(_, row)| row)).collect()
            }
        }

        deserializer.deserialize_any(TableVisitor(PhantomData))
    }
}

/// A value that is stored in a table under a key.
pub trait Row {
    type Key: Ord + Clone;
    fn key(&self) -> &Self::Key;
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeMap;

    #[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
    struct Pair(u16, u32);

    impl Row for Pair {
        type Key = u16;
        fn key(&self) -> &u16 {
            &self.0
        }
    }

    proptest! {
        #[test]
        fn behaves_like_btree_map(first in proptest::collection::vec((0_u16..900, 0_u32..9), 0..700),
                              then in proptest::collection::vec((0_u16..900, 0_u32..9, any::<bool>()), 0..700)) {
            let mut table: Table<Pair> = first.iter().map(|(key, value)| Pair(*key, *value)).collect();
            let mut map: BTreeMap<u16, u32> = first.into_iter().collect();
            let (copy, before) = (table.clone(), map.clone());
            for (key, value, stays) in then {
                if stays {
                    let old = table.insert(Pair(key, value));
                    prop_assert_eq!(old.map(|row| row.1), map.insert(key, value));
                } else {
                    prop_assert_eq!(table.remove(&key).map(|row| row.1), map.remove(&key));
                }
                prop_assert_eq!(table.get(&value.try_into().unwrap_or(0)).map(|row| row.1), map.get(&u16::try_from(value).unwrap_or(0)).copied());
            }
            let all = |table: &Table<Pair>| table.values().map(|row| (row.0, row.1)).collect::<Vec<_>>();
            prop_assert_eq!(table.len(), map.len());
            let from: Vec<u16> = table.starting_at(&450).map(|row| row.0).collect();
            prop_assert_eq!(from, map.range(450..).map(|(key, _)| *key).collect::<Vec<_>>());
            prop_assert_eq!(all(&table), map.into_iter().collect::<Vec<_>>());
            prop_assert_eq!(all(&copy), before.into_iter().collect::<Vec<_>>());
        }
    }

    #[test]
    fn deserializes_from_list_or_map() {
        let table: Table<Pair> = [Pair(1, 2), Pair(3, 4)].into_iter().collect();
        let text = serde_json::to_string(&table).expect("written");
        assert_eq!(text, "[[1,2],[3,4]]");
        assert_eq!(serde_json::from_str::<Table<Pair>>(&text).expect("read"), table);
        let map = r#"{"1":[1,2],"3":[3,4]}"#;
        assert_eq!(serde_json::from_str::<Table<Pair>>(map).expect("read"), table);
    }
}
