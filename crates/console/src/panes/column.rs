//! Declarative table columns. One definition holds a column's title, width, cell, filter values and sort key.

use crate::filter::Filter;
use crate::list::ListState;
use crate::{Cell, Model};
use std::cmp::Reverse;

/// The width constraints of a column, and its priority when space runs out.
#[derive(Debug, Clone, Copy)]
pub struct ColumnWidth {
    /// Columns with the highest value are dropped first. A column with 0 is never dropped.
    pub drop_order: u8,
    pub min: u16,
    pub max: u16,
    pub align_right: bool,
    pub truncate_middle: bool,
}

impl ColumnWidth {
    /// Creates a width that shrinks to `min` and grows to `max`.
    pub const fn flexible(drop_order: u8, min: u16, max: u16) -> Self {
        Self { drop_order, min, max, align_right: false, truncate_middle: false }
    }

    /// Creates a width that fits the widest cell. The column is dropped rather than truncated.
    pub const fn fit_content(drop_order: u8) -> Self {
        Self::flexible(drop_order, u16::MAX, u16::MAX)
    }

    /// Creates a right-aligned width that fits the widest cell.
    pub const fn right_aligned(drop_order: u8) -> Self {
        Self { align_right: true, ..Self::fit_content(drop_order) }
    }

    /// Creates a width for names, which are truncated in the middle because they differ at both ends.
    pub const fn name(min: u16, max: u16) -> Self {
        Self { truncate_middle: true, ..Self::flexible(0, min, max) }
    }
}

/// A row's sort key: a number, with text to break ties.
pub type SortKey = (i64, String);

/// A column of a table whose rows have type `R`.
pub struct Column<R: 'static> {
    pub title: &'static str,
    pub width: ColumnWidth,
    pub cell: fn(&Model, &R) -> Cell,
    /// The names that `:sort` and `name:value` filters accept. The first is canonical.
    pub names: &'static [&'static str],
    values: fn(&Model, &R) -> Vec<String>,
    sort_key: Option<fn(&Model, &R) -> SortKey>,
}

impl<R> Column<R> {
    pub const fn new(title: &'static str, width: ColumnWidth, cell: fn(&Model, &R) -> Cell) -> Self {
        Self { title, width, cell, names: &[], values: |_, _| Vec::new(), sort_key: None }
    }

    /// Sets the column's names and the values that filters match.
    #[must_use]
    pub const fn filter_by(
        self,
        names: &'static [&'static str],
        values: fn(&Model, &R) -> Vec<String>,
    ) -> Self {
        Self { names, values, ..self }
    }

    /// Makes the column sortable by `sort_key`.
    #[must_use]
    pub const fn sort_by(self, sort_key: fn(&Model, &R) -> SortKey) -> Self {
        Self { sort_key: Some(sort_key), ..self }
    }

    /// Returns the column's canonical name, or an empty string if it has none.
    pub fn name(&self) -> &'static str {
        self.names.first().copied().unwrap_or_default()
    }
}

/// Returns the names of the sortable columns.
pub fn sortable_names<R>(columns: &[Column<R>]) -> Vec<&'static str> {
    columns.iter().filter(|column| column.sort_key.is_some()).map(Column::name).collect()
}

/// Joins the filter values of all columns of `row`.
pub fn searchable_text<R>(model: &Model, columns: &[Column<R>], row: &R) -> String {
    columns.iter().flat_map(|column| (column.values)(model, row)).collect::<Vec<_>>().join(" ")
}

/// Filters `rows` and sorts them in the selected order. The sort is stable.
pub fn filter_and_sort<'m, R, K: Ord>(
    model: &Model,
    columns: &[Column<R>],
    list: &ListState<K>,
    mut rows: Vec<&'m R>,
) -> Vec<&'m R> {
    let names: Vec<&str> = columns.iter().flat_map(|column| column.names).copied().collect();
    let filter = Filter::parse(&list.query.filter, &names);
    if !filter.is_empty() {
        let column_values = |row: &R, name: &str| {
            let column = columns.iter().find(|column| column.names.contains(&name));
            column.map(|column| (column.values)(model, row)).unwrap_or_default()
        };
        rows.retain(|row| {
            filter.matches(|| searchable_text(model, columns, row), |name| column_values(row, name))
        });
    }
    let order =
        columns.iter().find(|column| column.name() == list.query.sort).and_then(|column| column.sort_key);
    match order {
        // The rows are already sorted by name.
        _ if list.query.sort == "name" && list.query.descending => rows.reverse(),
        Some(sort_key) if list.query.descending => {
            rows.sort_by_cached_key(|row| Reverse(sort_key(model, row)));
        }
        Some(sort_key) => rows.sort_by_cached_key(|row| sort_key(model, row)),
        None => {}
    }
    rows
}
