//! Declarative table columns. One definition holds a column's title, width, cell, filter values and sort key.

use crate::model::Model;
use crate::widgets::cell::Cell;
use pitstop_domain::Labels;

/// The width constraints of a column, and its priority when space runs out.
#[derive(Debug, Clone, Copy)]
pub struct ColumnWidth {
    /// Columns with the highest value are dropped first. A column with 0 is never dropped.
    pub drop_order: u8,
    pub min: u16,
    pub max: u16,
    pub align_right: bool,
    pub holds_names: bool,
    /// Whether names are shortened to keep this column. A minor column is dropped instead.
    pub is_major: bool,
    /// Whether this minor column is placed before any other grows.
    pub is_featured: bool,
    /// Whether it grows to its content before the other minor columns are placed.
    pub grows_first: bool,
    /// Whether a text that is too long continues on the lines that the table has to spare.
    pub wraps: bool,
    /// The width that it keeps during a run whatever its cells hold, so that the columns stay in place.
    pub steady: Option<u16>,
}

impl ColumnWidth {
    /// Creates a width that shrinks to `min` and grows to `max`.
    pub const fn flexible(drop_order: u8, min: u16, max: u16) -> Self {
        Self {
            drop_order,
            min,
            max,
            align_right: false,
            holds_names: false,
            is_major: drop_order <= 1,
            is_featured: false,
            grows_first: false,
            wraps: false,
            steady: None,
        }
    }

    #[must_use]
    pub const fn major(self) -> Self {
        Self { is_major: true, ..self }
    }

    /// Makes the column minor, with this priority.
    #[must_use]
    pub const fn minor(self, drop_order: u8) -> Self {
        Self { drop_order, is_major: false, ..self }
    }

    #[must_use]
    pub const fn featured(self, drop_order: u8) -> Self {
        Self { is_featured: true, ..self.minor(drop_order) }
    }

    #[must_use]
    pub const fn growing_first(self) -> Self {
        Self { grows_first: true, ..self }
    }

    #[must_use]
    pub const fn wrapping(self) -> Self {
        Self { wraps: true, ..self }
    }

    #[must_use]
    pub const fn steady(self, width: u16) -> Self {
        Self { steady: Some(width), ..self }
    }

    /// Creates a width that fits the widest cell. The column is dropped rather than truncated.
    pub const fn fit_content(drop_order: u8) -> Self {
        Self::flexible(drop_order, u16::MAX, u16::MAX)
    }

    /// Creates a right-aligned width that fits the widest cell.
    pub const fn right_aligned(drop_order: u8) -> Self {
        Self { align_right: true, ..Self::fit_content(drop_order) }
    }

    /// Creates a width for names, which are shortened only for the major columns.
    pub const fn name(min: u16, max: u16) -> Self {
        Self { holds_names: true, ..Self::flexible(0, min, max) }
    }
}

/// A row's sort key: a number, with text to break ties.
pub type SortKey = (i64, String);

/// Looks up the Kubernetes labels of a row.
type LabelsFn<R> = for<'m> fn(&'m Model, &'m R) -> Option<&'m Labels>;

/// Shortens the values of the visible rows, as far as they stay distinct.
type ShortenFn = fn(&mut [&mut String]);

/// A column of a table whose rows have type `R`.
pub struct Column<R: 'static> {
    pub title: &'static str,
    pub width: ColumnWidth,
    pub cell: fn(&Model, &R) -> Cell,
    /// The names that `:sort` and `name:value` filters accept. The first is canonical.
    pub names: &'static [&'static str],
    pub(super) values: fn(&Model, &R) -> Vec<String>,
    pub(super) sort_key: Option<fn(&Model, &R) -> SortKey>,
    pub(super) labels: Option<LabelsFn<R>>,
    pub(super) shorten: Option<ShortenFn>,
}

// A derived implementation would require rows that can be copied.
impl<R> Clone for Column<R> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<R> Copy for Column<R> {}

impl<R> Column<R> {
    pub const fn new(title: &'static str, width: ColumnWidth, cell: fn(&Model, &R) -> Cell) -> Self {
        Self {
            title,
            width,
            cell,
            names: &[],
            values: |_, _| Vec::new(),
            sort_key: None,
            labels: None,
            shorten: None,
        }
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

    /// Enables label selectors in the table's filter. One column of a table supplies the labels.
    #[must_use]
    pub const fn with_labels(self, labels: LabelsFn<R>) -> Self {
        Self { labels: Some(labels), ..self }
    }

    #[must_use]
    pub const fn shorten_by(self, shorten: ShortenFn) -> Self {
        Self { shorten: Some(shorten), ..self }
    }

    /// Returns the cells of the visible `rows`.
    pub(super) fn cells(&self, model: &Model, rows: &[&R]) -> Vec<Cell> {
        let mut cells: Vec<Cell> = rows.iter().map(|row| (self.cell)(model, row)).collect();
        if let Some(shorten) = self.shorten {
            let texts = cells.iter_mut().flatten().map(|(_, text)| text);
            shorten(&mut texts.filter(|text| !text.is_empty()).collect::<Vec<_>>());
        }
        cells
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
