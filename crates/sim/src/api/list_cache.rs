//! Keeps the serialized form of listed objects, since most are unchanged from one list to the next.

use crate::Object;
use parking_lot::Mutex;
use serde_json::Value;
use std::collections::HashMap;
use std::sync::{Arc, Weak};

/// The most text that is kept. Further objects are serialized for every list.
const MAX_BYTES: usize = 32 << 20;
/// How many objects are serialized between two searches for those that the store has dropped.
const PRUNE_INTERVAL: usize = 2000;

#[derive(Debug, Default)]
pub(super) struct ListCache {
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// The entries by the address of their object, which is immutable.
    entries: HashMap<usize, Entry>,
    bytes: usize,
    misses: usize,
}

#[derive(Debug)]
struct Entry {
    /// Keeps the address from being reused.
    object: Weak<Value>,
    text: Arc<str>,
}

impl ListCache {
    /// Returns the text of `object`, and calls `serialize` only if it is not kept.
    pub(super) fn text_of(&self, object: &Object, serialize: fn(&Value) -> String) -> Arc<str> {
        let (mut state, address) = (self.state.lock(), Arc::as_ptr(object).addr());
        if let Some(entry) = state.entries.get(&address) {
            return entry.text.clone();
        }
        state.misses += 1;
        if state.misses.is_multiple_of(PRUNE_INTERVAL) {
            state.entries.retain(|_, entry| entry.object.strong_count() > 0);
            state.bytes = state.entries.values().map(|entry| entry.text.len()).sum();
        }
        let text: Arc<str> = serialize(object).into();
        if state.bytes + text.len() <= MAX_BYTES {
            state.bytes += text.len();
            state.entries.insert(address, Entry { object: Arc::downgrade(object), text: text.clone() });
        }
        text
    }
}
