//! The selection, filter, sort order and marks of a list. The selection is stored by key, so it follows a row that
//! moves.

use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::ops::Range;

/// The filter and sort order of a list.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Query {
    /// The filter text. If empty, all rows are shown.
    pub filter: String,
    pub sort: String,
    pub descending: bool,
}

impl Default for Query {
    /// Sorts by state, with the least healthy rows first.
    fn default() -> Self {
        Self { filter: String::new(), sort: "state".to_owned(), descending: false }
    }
}

impl Query {
    /// Returns whether the default sort order is in use.
    pub fn is_default(&self) -> bool {
        self.sort == "state" && !self.descending
    }

    /// Switches to the next of `columns`, wrapping around.
    pub fn next(&mut self, orders: &[&str]) {
        let at = orders.iter().position(|word| *word == self.sort).map_or(0, |at| at + 1);
        self.sort_by(orders.get(at).or(orders.first()).copied().unwrap_or("name"));
    }

    /// Sorts by `column` in ascending order.
    pub fn sort_by(&mut self, word: &str) {
        word.clone_into(&mut self.sort);
        self.descending = false;
    }
}

/// The state of one list, whose rows are identified by keys of type `K`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListState<K: Ord> {
    /// The selected row. In the log, `None` follows the end.
    ///
    /// Only user input changes the selection. If the row disappears, its neighbor is not selected, because the next key
    /// press would then act on the wrong row.
    pub selected: Option<K>,
    /// The index of the row when it was last selected. Navigation resumes there if the row disappears.
    pub place: usize,
    #[serde(flatten)]
    pub query: Query,
    pub marked: BTreeSet<K>,
}

impl<K: Ord> Default for ListState<K> {
    fn default() -> Self {
        Self { selected: None, place: 0, query: Query::default(), marked: BTreeSet::new() }
    }
}

impl<K: Ord + Clone> ListState<K> {
    /// Returns the index of the selected row in `keys`.
    pub fn position(&self, keys: &[K]) -> Option<usize> {
        let selected = self.selected.as_ref()?;
        keys.iter().position(|key| key == selected)
    }

    /// Returns the selected key, if it is in `keys`.
    pub fn current<'k>(&self, keys: &'k [K]) -> Option<&'k K> {
        keys.get(self.position(keys)?)
    }

    /// Selects the row at `index`, clamped to the last row.
    pub fn select(&mut self, keys: &[K], place: usize) {
        if let Some(last) = keys.len().checked_sub(1) {
            self.place = place.min(last);
            self.selected = keys.get(self.place).cloned();
        }
    }

    /// Moves the selection by `delta` rows, or reselects its last position if the row is gone.
    pub fn step(&mut self, keys: &[K], by: isize) {
        match self.position(keys) {
            Some(place) => self.select(keys, place.saturating_add_signed(by)),
            None => self.select(keys, self.place),
        }
    }

    /// Selects the first row unless a visible row is selected.
    pub fn settle(&mut self, keys: &[K]) {
        if self.position(keys).is_none() {
            self.select(keys, 0);
        }
    }

    /// Marks or unmarks the row `key`.
    pub fn toggle_mark(&mut self, key: K) {
        if !self.marked.remove(&key) {
            self.marked.insert(key);
        }
    }
}

/// Returns which of `len` rows to draw in `height` lines. The selected row is centered as far as possible. Without a
/// selection, the last rows are shown, as when following a log.
pub fn window(selected: Option<usize>, len: usize, height: usize) -> Range<usize> {
    let spare = len.saturating_sub(height);
    let start = selected.map_or(spare, |place| place.saturating_sub(height / 2).min(spare));
    start..len.min(start + height)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_window_keeps_the_selected_row_inside_and_stays_full() {
        assert_eq!(window(Some(0), 100, 10), 0..10);
        assert_eq!(window(Some(50), 100, 10), 45..55);
        assert_eq!(window(Some(99), 100, 10), 90..100);
        assert_eq!(window(None, 100, 10), 90..100);
        assert_eq!(window(Some(2), 3, 10), 0..3);
        assert_eq!(window(Some(0), 0, 10), 0..0);
        assert_eq!(window(Some(5), 10, 0), 5..5);
    }

    #[test]
    fn a_vanished_row_does_not_hand_its_selection_to_another() {
        let mut list = ListState::default();
        list.select(&["a", "b", "c"], 1);
        assert_eq!(list.current(&["x", "a", "b", "c"]), Some(&"b"), "it follows its key");
        assert_eq!(list.current(&["a", "c"]), None);
        list.step(&["a", "c"], 1);
        assert_eq!(list.current(&["a", "c"]), Some(&"c"), "a key goes on from its place");
        list.settle(&["x"]);
        assert_eq!(list.current(&["x"]), Some(&"x"));
    }

    #[test]
    fn steps_stop_at_the_ends() {
        let mut list = ListState::default();
        list.step(&[1, 2, 3], -5);
        assert_eq!(list.selected, Some(1));
        list.step(&[1, 2, 3], 50);
        assert_eq!(list.selected, Some(3));
    }
}
