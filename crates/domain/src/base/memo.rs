//! A cache for values that are costly to compute and never change.

use std::cell::RefCell;
use std::hash::Hash;

/// Remembers one value for each key. Values should be cheap to clone.
#[derive(Debug)]
pub(crate) struct Memo<K, V>(RefCell<foldhash::HashMap<K, V>>);

impl<K, V> Default for Memo<K, V> {
    fn default() -> Self {
        Self(RefCell::default())
    }
}

impl<K: Hash + Eq, V: Clone> Memo<K, V> {
    pub(crate) fn get(&self, key: K, compute: impl FnOnce() -> V) -> V {
        if let Some(known) = self.0.borrow().get(&key) {
            return known.clone();
        }
        let value = compute();
        self.0.borrow_mut().insert(key, value.clone());
        value
    }
}

/// Returns a key that stands for `value` itself, and is valid for as long as `value` is borrowed.
pub(crate) fn address<T>(value: &T) -> usize {
    std::ptr::from_ref(value).addr()
}
