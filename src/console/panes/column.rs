//! Declarative table columns. One definition holds a column's title, width, cell, filter values and sort key.

use crate::console::cell::Cell;
use crate::console::filter::Filter;
use crate::console::list::ListState;
use crate::console::model::Model;
use std::cmp::Reverse;

/// The width constraints of a column, and its priority when space runs out.
#[derive(Debug, Clone, Copy)]
pub struct Fit {
    /// Columns with the highest value are dropped first. A column with 0 is never dropped.
    pub rank: u8,
    pub min: u16,
    pub max: u16,
    pub right: bool,
    pub middle: bool,
}

impl Fit {
    /// Creates a width that shrinks to `min` and grows to `max`.
    pub const fn cut(rank: u8, min: u16, max: u16) -> Self {
        Self { rank, min, max, right: false, middle: false }
    }

    /// Creates a width that fits the widest cell. The column is dropped rather than truncated.
    pub const fn whole(rank: u8) -> Self {
        Self::cut(rank, u16::MAX, u16::MAX)
    }

    /// Creates a right-aligned width that fits the widest cell.
    pub const fn right(rank: u8) -> Self {
        Self { right: true, ..Self::whole(rank) }
    }

    /// Creates a width for names, which are truncated in the middle because they differ at both ends.
    pub const fn name(min: u16, max: u16) -> Self {
        Self { middle: true, ..Self::cut(0, min, max) }
    }
}

/// A row's sort key: a number, with text to break ties.
pub type Rank = (i64, String);

/// A column of a table whose rows have type `R`.
pub struct Column<R: 'static> {
    pub title: &'static str,
    pub fit: Fit,
    pub cell: fn(&Model, &R) -> Cell,
    /// The names that `:sort` and `name:value` filters accept. The first is canonical.
    pub words: &'static [&'static str],
    values: fn(&Model, &R) -> Vec<String>,
    rank: Option<fn(&Model, &R) -> Rank>,
}

impl<R> Column<R> {
    pub const fn new(title: &'static str, fit: Fit, cell: fn(&Model, &R) -> Cell) -> Self {
        Self { title, fit, cell, words: &[], values: |_, _| Vec::new(), rank: None }
    }

    /// Sets the column's names and the values that filters match.
    #[must_use]
    pub const fn found(self, words: &'static [&'static str], values: fn(&Model, &R) -> Vec<String>) -> Self {
        Self { words, values, ..self }
    }

    /// Makes the column sortable by `sort_key`.
    #[must_use]
    pub const fn sorted(self, rank: fn(&Model, &R) -> Rank) -> Self {
        Self { rank: Some(rank), ..self }
    }

    /// Returns the column's canonical name, or an empty string if it has none.
    pub fn word(&self) -> &'static str {
        self.words.first().copied().unwrap_or_default()
    }
}

/// Returns the names of the sortable columns.
pub fn orders<R>(columns: &[Column<R>]) -> Vec<&'static str> {
    columns.iter().filter(|column| column.rank.is_some()).map(Column::word).collect()
}

/// Joins the filter values of all columns of `row`.
pub fn text<R>(model: &Model, columns: &[Column<R>], row: &R) -> String {
    columns.iter().flat_map(|column| (column.values)(model, row)).collect::<Vec<_>>().join(" ")
}

/// Filters `rows` and sorts them in the selected order. The sort is stable.
pub fn visible<'m, R, K: Ord>(
    model: &Model,
    columns: &[Column<R>],
    list: &ListState<K>,
    mut rows: Vec<&'m R>,
) -> Vec<&'m R> {
    let words: Vec<&str> = columns.iter().flat_map(|column| column.words).copied().collect();
    let filter = Filter::parse(&list.query.filter, &words);
    if !filter.is_empty() {
        let named = |row: &R, word: &str| {
            let column = columns.iter().find(|column| column.words.contains(&word));
            column.map(|column| (column.values)(model, row)).unwrap_or_default()
        };
        rows.retain(|row| filter.passes(|| text(model, columns, row), |word| named(row, word)));
    }
    let order = columns.iter().find(|column| column.word() == list.query.sort).and_then(|column| column.rank);
    match order {
        // The rows are already sorted by name.
        _ if list.query.sort == "name" && list.query.descending => rows.reverse(),
        Some(rank) if list.query.descending => rows.sort_by_cached_key(|row| Reverse(rank(model, row))),
        Some(rank) => rows.sort_by_cached_key(|row| rank(model, row)),
        None => {}
    }
    rows
}
