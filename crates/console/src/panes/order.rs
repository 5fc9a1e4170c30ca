//! Filters and sorts the rows of a table, and caches the result so that frames and navigation keys do not
//! repeat it.

use super::Column;
use super::filter::Filter;
use crate::model::Model;
use crate::model::list::Query;
use pitstop_domain::base::table::{KeySetId, Row, Table};
use std::cell::OnceCell;
use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// The cached order of one table. It is derived data, so a clone starts empty and all caches compare equal.
#[derive(Debug, Default)]
pub struct OrderCache(Mutex<CachedOrder>);

#[derive(Debug, Default)]
struct CachedOrder {
    /// The keys of the table that the indexes refer to.
    key_set: KeySetId,
    /// The searchable text of each row, built when a filter first needs it.
    texts: Vec<OnceCell<String>>,
    /// The indexes of the visible rows, and the query that selected them.
    order: Option<(Query, Vec<usize>)>,
    counts: BTreeMap<Tally, usize>,
}

/// A kind of row that a pane's title counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Tally {
    Down,
    Cordoned,
    AlwaysBlocking,
}

impl Clone for OrderCache {
    fn clone(&self) -> Self {
        Self::default()
    }
}

impl PartialEq for OrderCache {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl OrderCache {
    /// Discards everything, because the rows have changed.
    pub fn clear(&mut self) {
        *self = Self::default();
    }

    /// Discards a custom order, which can depend on pods. The searchable text is kept until the next `clear`.
    pub fn pods_changed(&mut self) {
        let cached = self.0.get_mut().unwrap_or_else(PoisonError::into_inner);
        cached.order.take_if(|(query, _)| !query.is_default());
    }

    /// Returns the rows that match `query`, in its order. `table` must list all rows, always in the same
    /// order. If that is not the order by name, `by_name` must establish it.
    pub(super) fn visible<'m, R>(
        &self,
        model: &Model,
        columns: &[Column<R>],
        query: &Query,
        table: (KeySetId, Vec<&'m R>),
        by_name: Option<fn(&R, &R) -> Ordering>,
    ) -> Vec<&'m R> {
        let mut cached = self.lock(table.0, table.1.len());
        let rows = table.1;
        let CachedOrder { texts, order, .. } = &mut *cached;
        order.take_if(|(previous, _)| previous != query);
        let (_, indexes) = order.get_or_insert_with(|| {
            (query.clone(), ordered_indexes(model, columns, query, &rows, texts, by_name))
        });
        indexes.iter().map(|index| rows[*index]).collect()
    }

    /// Returns whether the lowercase `term` occurs in the searchable text of any row.
    pub(super) fn contains<R>(
        &self,
        model: &Model,
        columns: &[Column<R>],
        term: &str,
        (key_set, rows): (KeySetId, Vec<&R>),
    ) -> bool {
        let cached = self.lock(key_set, rows.len());
        let mut texts = rows.into_iter().zip(&cached.texts);
        texts.any(|(row, text)| text.get_or_init(|| searchable_text(model, columns, row)).contains(term))
    }

    /// Returns how many of the rows of `table` match. Like the order, this is kept until they change.
    pub(super) fn count<R: Row>(
        &self,
        tally: Tally,
        table: &Table<R>,
        matches: impl Fn(&R) -> bool,
    ) -> usize {
        let mut cached = self.lock(table.key_set_id(), table.len());
        *cached.counts.entry(tally).or_insert_with(|| table.values().filter(|row| matches(row)).count())
    }

    fn lock(&self, key_set: KeySetId, len: usize) -> MutexGuard<'_, CachedOrder> {
        let mut cached = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if cached.key_set != key_set || cached.texts.len() != len {
            *cached = CachedOrder { key_set, texts: vec![OnceCell::new(); len], ..CachedOrder::default() };
        }
        cached
    }
}

/// Filters `rows` and sorts them in the selected order, without caching. The sort is stable.
pub fn filter_and_sort<'m, R>(
    model: &Model,
    columns: &[Column<R>],
    query: &Query,
    rows: Vec<&'m R>,
) -> Vec<&'m R> {
    OrderCache::default().visible(model, columns, query, (KeySetId::default(), rows), None)
}

/// Parses a filter for a table. Label selectors are recognized only if its rows have labels.
pub fn parse_filter<R>(columns: &[Column<R>], text: &str) -> Filter {
    let names: Vec<&str> = columns.iter().flat_map(|column| column.names).copied().collect();
    let has_labels = columns.iter().any(|column| column.labels.is_some());
    if has_labels { Filter::parse_with_selectors(text, &names) } else { Filter::parse(text, &names) }
}

/// Joins the filter values of all columns of `row`, in lowercase.
pub(super) fn searchable_text<R>(model: &Model, columns: &[Column<R>], row: &R) -> String {
    columns.iter().flat_map(|column| (column.values)(model, row)).collect::<Vec<_>>().join(" ").to_lowercase()
}

fn ordered_indexes<R>(
    model: &Model,
    columns: &[Column<R>],
    query: &Query,
    rows: &[&R],
    texts: &[OnceCell<String>],
    by_name: Option<fn(&R, &R) -> Ordering>,
) -> Vec<usize> {
    let filter = parse_filter(columns, &query.filter);
    let labels = columns.iter().find_map(|column| column.labels);
    let is_match = |index: &usize| {
        let row = rows[*index];
        let column_values = |name: &str| {
            let column = columns.iter().find(|column| column.names.contains(&name));
            column.map(|column| (column.values)(model, row)).unwrap_or_default()
        };
        let text = || texts[*index].get_or_init(|| searchable_text(model, columns, row)).as_str();
        filter.is_empty()
            || filter.matches_row(text, column_values, labels.and_then(|labels| labels(model, row)))
    };

    let mut indexes: Vec<usize> = (0..rows.len()).filter(is_match).collect();
    if let Some(compare) = by_name {
        indexes.sort_by(|a, b| compare(rows[*a], rows[*b]));
    }

    match columns.iter().find(|column| column.name() == query.sort).and_then(|column| column.sort_key) {
        // The rows are already sorted by name.
        _ if query.sort == "name" && query.descending => indexes.reverse(),
        Some(key) => {
            // Most keys have no text, and comparing two empty strings is slow with some C libraries.
            let keyed = indexes.iter().map(|index| {
                let (number, text) = key(model, rows[*index]);
                ((number, Some(text).filter(|text| !text.is_empty())), *index)
            });
            let mut keyed: Vec<_> = keyed.collect();
            keyed.sort_by(|(a, _), (b, _)| if query.descending { b.cmp(a) } else { a.cmp(b) });
            indexes = keyed.into_iter().map(|(_, index)| index).collect();
        }
        None => {}
    }
    indexes
}
