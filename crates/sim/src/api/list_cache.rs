//! Keeps the serialized form of listed objects, since most are unchanged from one list to the next.

use crate::Object;
use crate::store::meta::uid;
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
    /// The address of the version that is kept of each object, by UID.
    versions: HashMap<String, usize>,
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
        let mut state = self.state.lock();
        let address = Arc::as_ptr(object).addr();
        if let Some(entry) = state.entries.get(&address) {
            return entry.text.clone();
        }

        state.misses += 1;
        if state.misses.is_multiple_of(PRUNE_INTERVAL) {
            state.prune();
        }

        // The watch history keeps old versions alive, so they would fill the cache before they could be
        // pruned.
        if let Some(old) = state.versions.remove(uid(object)).and_then(|old| state.entries.remove(&old)) {
            state.bytes -= old.text.len();
        }

        let text: Arc<str> = serialize(object).into();
        if state.bytes + text.len() <= MAX_BYTES {
            state.bytes += text.len();
            state.versions.insert(uid(object).to_owned(), address);
            state.entries.insert(address, Entry { object: Arc::downgrade(object), text: text.clone() });
        }
        text
    }
}

impl State {
    /// Removes the entries of objects that the store has dropped.
    fn prune(&mut self) {
        self.entries.retain(|_, entry| entry.object.strong_count() > 0);
        self.versions.retain(|_, address| self.entries.contains_key(address));
        self.bytes = self.entries.values().map(|entry| entry.text.len()).sum();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn old_versions_do_not_fill_the_cache() {
        let cache = ListCache::default();
        let object = |uid: &str| Arc::new(json!({ "metadata": { "uid": uid } }));
        let history: Vec<Object> = (0..4).map(|_| object("journal")).collect();
        for version in &history {
            cache.text_of(version, |_| " ".repeat(MAX_BYTES / 4));
        }

        let pod = object("pod");
        cache.text_of(&pod, |_| "kept".to_owned());
        assert_eq!(&*cache.text_of(&pod, |_| "serialized again".to_owned()), "kept");
    }
}
