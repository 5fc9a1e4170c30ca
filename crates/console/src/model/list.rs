//! The selection, filter, sort order and marks of a list. The selection is stored by key, so it follows a row
//! that moves.

use crate::input::typing::TextField;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::ops::Range;

/// The filter and sort order of a list.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Query {
    /// The filter text. If empty, all rows are shown.
    pub filter: TextField,
    pub sort: String,
    pub descending: bool,
}

impl Default for Query {
    /// Sorts by state, with the least healthy rows first.
    fn default() -> Self {
        Self { filter: TextField::default(), sort: "state".to_owned(), descending: false }
    }
}

impl Query {
    /// Returns whether the default sort order is in use.
    pub fn is_default(&self) -> bool {
        self.sort == "state" && !self.descending
    }

    /// Switches to the next of `columns`, wrapping around.
    pub fn cycle_sort(&mut self, columns: &[&str]) {
        let index = columns.iter().position(|column| *column == self.sort).map_or(0, |index| index + 1);
        self.sort_by(columns.get(index).or(columns.first()).copied().unwrap_or("name"));
    }

    /// Sorts by `column` in ascending order.
    pub fn sort_by(&mut self, column: &str) {
        column.clone_into(&mut self.sort);
        self.descending = false;
    }
}

/// The state of one list, whose rows are identified by keys of type `K`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListState<K: Ord> {
    /// The selected row. In the log, `None` follows the end.
    ///
    /// Only user input changes the selection. If the row disappears, its neighbor is not selected, because
    /// the next key press would then act on the wrong row.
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
        self.position_by(keys, |key| key)
    }

    /// Returns the index of the selected one of `rows`, without a search unless it has moved.
    pub fn position_by<R>(&self, rows: &[R], key: impl Fn(&R) -> &K) -> Option<usize> {
        let selected = self.selected.as_ref()?;
        if rows.get(self.place).is_some_and(|row| key(row) == selected) {
            return Some(self.place);
        }
        rows.iter().position(|row| key(row) == selected)
    }

    /// Returns the selected key, if it is in `keys`.
    pub fn current<'k>(&self, keys: &'k [K]) -> Option<&'k K> {
        keys.get(self.position(keys)?)
    }

    /// Selects the row at `index`, clamped to the last row.
    pub fn select(&mut self, keys: &[K], index: usize) {
        if let Some(last) = keys.len().checked_sub(1) {
            self.place = index.min(last);
            self.selected = keys.get(self.place).cloned();
        }
    }

    /// Moves the selection by `delta` rows, or reselects its last position if the row is gone.
    pub fn move_selection(&mut self, keys: &[K], delta: isize) {
        match self.position(keys) {
            Some(index) => self.select(keys, index.saturating_add_signed(delta)),
            None => self.select(keys, self.place),
        }
    }

    /// Selects the first row unless a visible row is selected.
    pub fn ensure_selection(&mut self, keys: &[K]) {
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

/// Returns which of `len` rows to draw in `height` lines. The selected row is centered as far as possible.
/// Without a selection, the last rows are shown, as when following a log.
pub fn visible_range(selected: Option<usize>, len: usize, height: usize) -> Range<usize> {
    let max_start = len.saturating_sub(height);
    let start = selected.map_or(max_start, |index| index.saturating_sub(height / 2).min(max_start));
    start..len.min(start + height)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn visible_range_contains_selection_and_stays_full() {
        assert_eq!(visible_range(Some(0), 100, 10), 0..10);
        assert_eq!(visible_range(Some(50), 100, 10), 45..55);
        assert_eq!(visible_range(Some(99), 100, 10), 90..100);
        assert_eq!(visible_range(None, 100, 10), 90..100);
        assert_eq!(visible_range(Some(2), 3, 10), 0..3);
        assert_eq!(visible_range(Some(0), 0, 10), 0..0);
        assert_eq!(visible_range(Some(5), 10, 0), 5..5);
    }

    #[test]
    fn selection_does_not_move_when_row_disappears() {
        let mut list = ListState::default();
        list.select(&["a", "b", "c"], 1);
        assert_eq!(list.current(&["x", "a", "b", "c"]), Some(&"b"), "it follows its key");
        assert_eq!(list.current(&["a", "c"]), None);
        list.move_selection(&["a", "c"], 1);
        assert_eq!(list.current(&["a", "c"]), Some(&"c"), "the cursor keeps its position");
        list.ensure_selection(&["x"]);
        assert_eq!(list.current(&["x"]), Some(&"x"));
    }

    #[test]
    fn selection_stops_at_list_ends() {
        let mut list = ListState::default();
        list.move_selection(&[1, 2, 3], -5);
        assert_eq!(list.selected, Some(1));
        list.move_selection(&[1, 2, 3], 50);
        assert_eq!(list.selected, Some(3));
    }
}
