//! Draws a table from its visible rows, dropping columns by rank when space is short.

use super::cell::Tone;
use super::style::FrameStyle;
use super::text::{line_width, saturating_u16, width, wrap};
use crate::panes::ColumnWidth;
use crate::panes::layout::{rows, split_top};
use ratatui::buffer::Buffer;
use ratatui::layout::Rect;
use ratatui::text::{Line, Span};

/// The number of blank cells between columns.
const GAP: u16 = 2;
const GUTTER_WIDTH: u16 = 2;

/// A column's title and sizing rules.
pub type ColumnHeader = (&'static str, ColumnWidth);

/// One visible row of a table.
#[derive(Debug, Clone)]
pub struct TableRow<'a> {
    pub cells: Vec<Line<'a>>,
    pub selected: bool,
    pub marked: bool,
}

/// Distributes `max_width` among the columns by rank. Returns each column's width, or `None` if it is
/// dropped.
pub fn fit_columns(headers: &[ColumnHeader], natural: &[u16], max_width: u16) -> Vec<Option<u16>> {
    let mut order: Vec<usize> = (0..headers.len()).collect();
    order.sort_by_key(|&index| {
        let fit = headers[index].1;
        (!fit.is_major, !fit.is_featured, fit.drop_order)
    });

    let mut layout =
        ColumnLayout { headers, natural, widths: vec![None; headers.len()], remaining: max_width };
    let (leading, minor): (Vec<usize>, Vec<usize>) =
        order.iter().partition(|&&index| headers[index].1.is_major || headers[index].1.is_featured);
    for &index in &leading {
        layout.place(index);
    }
    for &index in leading.iter().filter(|&&index| headers[index].1.grows_first) {
        layout.grow(index);
    }

    for index in minor {
        layout.place(index);
    }
    for index in order {
        layout.grow(index);
    }
    layout.widths
}

/// The widths that have been assigned so far.
struct ColumnLayout<'a> {
    headers: &'a [ColumnHeader],
    natural: &'a [u16],
    widths: Vec<Option<u16>>,
    remaining: u16,
}

impl ColumnLayout<'_> {
    fn preferred(&self, index: usize) -> u16 {
        self.natural[index].min(self.headers[index].1.max)
    }

    /// Gives a column its minimum width, unless it is dropped.
    fn place(&mut self, index: usize) {
        let fit = self.headers[index].1;
        // Drop optional columns that are empty.
        if self.natural[index] == 0 && fit.drop_order > 0 {
            return;
        }

        let gap = if self.widths.iter().any(Option::is_some) { GAP } else { 0 };
        let min_width = self.preferred(index).min(fit.min);
        if min_width + gap <= self.remaining {
            self.widths[index] = Some(min_width);
            self.remaining -= min_width + gap;
        } else if fit.drop_order == 0 && self.remaining > gap {
            self.widths[index] = Some(self.remaining - gap);
            self.remaining = 0;
        }
    }

    fn grow(&mut self, index: usize) {
        let preferred = self.preferred(index);
        if let Some(assigned) = &mut self.widths[index] {
            let more = preferred.saturating_sub(*assigned).min(self.remaining);
            *assigned += more;
            self.remaining -= more;
        }
    }
}

/// Draws the visible rows, below the column headers if `has_headers` is set.
/// `sorted` holds the title of the sort column and whether the order is
/// descending. Returns the area of each row.
pub fn draw(
    style: &FrameStyle,
    buf: &mut Buffer,
    area: Rect,
    headers: &[ColumnHeader],
    body: &[TableRow<'_>],
    has_headers: bool,
    sorted: Option<(&str, bool)>,
) -> Vec<Rect> {
    let title = |(name, _): &ColumnHeader| match sorted {
        Some((title, false)) if title == *name => format!("{title}{}", style.glyphs.down),
        Some((title, true)) if title == *name => format!("{title}{}", style.glyphs.up),
        _ => (*name).to_owned(),
    };
    let natural: Vec<u16> = headers
        .iter()
        .enumerate()
        .map(|(index, column)| {
            let cells = content_width(style, body, index, column.1);
            let title = saturating_u16(width(&title(column)));
            match column.1.steady {
                // A column that cannot be truncated still grows for an unusually long cell.
                Some(steady) if column.1.min == u16::MAX => steady.max(saturating_u16(cells)).max(title),
                Some(steady) => steady.max(title),
                None if cells == 0 => 0,
                None => saturating_u16(cells).max(title),
            }
        })
        .collect();
    let available = area.width.saturating_sub(GUTTER_WIDTH);
    let sized = widen_name_columns(style, headers, body, &natural, available);
    let widths = fit_columns(&sized, &natural, available);
    let body = &with_fitted_names(style, headers, body, &widths);

    let (heading, below) = split_top(area, has_headers.into());
    let titles: Vec<Line<'_>> = headers.iter().map(|column| style.line(Tone::Muted, title(column))).collect();
    draw_cells(style, buf, heading, headers, &widths, &titles);
    let notes = headers.iter().position(|(_, fit)| fit.wraps).and_then(|index| Some((index, widths[index]?)));
    let mut spare_lines = usize::from(below.height).saturating_sub(body.len());
    let mut rest = below;
    let mut areas = Vec::new();
    for row in body {
        let lines = lines_of(style, row, notes, spare_lines);
        spare_lines -= lines.len() - 1;
        let row_area;
        (row_area, rest) = split_top(rest, saturating_u16(lines.len()));
        areas.push(row_area);

        for (rect, cells) in rows(row_area).zip(&lines) {
            draw_cells(style, buf, rect, headers, &widths, cells);
        }
        let cursor = if row.selected { style.glyphs.selected } else { " " };
        let mark = if row.marked { style.glyphs.marked } else { " " };
        let gutter = Line::from(vec![style.span(Tone::Accent, cursor), style.span(Tone::Warn, mark)]);
        for rect in rows(row_area).take(1) {
            style.draw_line(buf, Rect { width: GUTTER_WIDTH.min(rect.width), ..rect }, gutter.clone());
        }
        if row.selected {
            rows(row_area).for_each(|rect| style.highlight_row(buf, rect));
        }
    }
    areas
}

/// Returns the cells of each line of `row`. `notes` is the index and width of the column whose text may continue on
/// up to `spare` more lines.
fn lines_of<'a>(
    style: &FrameStyle,
    row: &TableRow<'a>,
    notes: Option<(usize, u16)>,
    spare: usize,
) -> Vec<Vec<Line<'a>>> {
    let mut lines = vec![row.cells.clone()];
    let Some((index, column_width)) = notes.filter(|_| spare > 0) else { return lines };
    let Some(cell) = row.cells.get(index) else { return lines };
    let cell = style.shorten_names(cell.clone(), column_width.into());
    let Some(first) = cell.spans.first().filter(|_| line_width(&cell) > column_width.into()) else {
        return lines;
    };

    let mut parts = wrap(&cell.to_string(), column_width.into());
    // The last line has the rest, so that it ends with an ellipsis if that is still too long.
    let last = parts.split_off(parts.len().saturating_sub(1).min(spare)).join(" ");
    parts.push(last);
    lines.resize(parts.len(), vec![Line::default(); row.cells.len()]);
    for (cells, text) in lines.iter_mut().zip(parts) {
        cells[index] = Line::from(Span::styled(text, first.style));
    }
    lines
}

/// Returns the width of the widest cell of a column, or 0 if an optional column has only placeholders.
fn content_width(style: &FrameStyle, body: &[TableRow<'_>], column: usize, fit: ColumnWidth) -> usize {
    let cells = || body.iter().filter_map(|row| row.cells.get(column));
    let is_placeholder = |cell: &Line<'_>| cell.spans.iter().all(|span| span.content == style.glyphs.none);
    if fit.drop_order > 0 && cells().all(is_placeholder) {
        return 0;
    }

    let widths = cells().map(|cell| if fit.holds_names { name_width(style, cell) } else { line_width(cell) });
    widths.max().unwrap_or(0)
}

/// Returns the width of a cell that starts with a name, which a table shows without the nodes' shared domain.
pub fn name_width(style: &FrameStyle, cell: &Line<'_>) -> usize {
    let name = cell.spans.first().map_or("", |span| &*span.content);
    line_width(cell).saturating_sub(name.len() - style.names.without_domain(name).len())
}

fn names_in<'a>(body: &'a [TableRow<'_>], column: usize) -> Vec<&'a str> {
    let spans = body.iter().map(|row| row.cells.get(column).and_then(|cell| cell.spans.first()));
    spans.map(|span| span.map_or("", |span| &*span.content)).collect()
}

/// Widens the columns of names as far as the major columns allow: for the whole names, or else for the short
/// ones.
fn widen_name_columns(
    style: &FrameStyle,
    headers: &[ColumnHeader],
    body: &[TableRow<'_>],
    natural: &[u16],
    available: u16,
) -> Vec<ColumnHeader> {
    let major = headers.iter().zip(natural).filter(|((_, fit), natural)| fit.is_major && **natural > 0);
    let needed = major.fold(0_u16, |sum, ((_, fit), natural)| {
        sum.saturating_add(fit.min.min(*natural)).saturating_add(GAP)
    });
    let mut spare = (available + GAP).saturating_sub(needed);

    let mut sized = headers.to_vec();
    for (index, (_, fit)) in
        sized.iter_mut().enumerate().filter(|(_, (_, fit))| fit.holds_names && fit.is_major)
    {
        if natural[index] > (fit.min + spare).min(fit.max) {
            let short = names_in(body, index).into_iter().map(|name| width(&style.names.shortest(name)));
            fit.max = saturating_u16(short.max().unwrap_or(0)).clamp(fit.min, fit.max);
        }
        let more = natural[index].min(fit.max).saturating_sub(fit.min).min(spare);
        fit.min += more;
        spare -= more;
    }
    sized
}

fn with_fitted_names<'a>(
    style: &FrameStyle,
    headers: &[ColumnHeader],
    body: &[TableRow<'a>],
    widths: &[Option<u16>],
) -> Vec<TableRow<'a>> {
    let mut fitted = body.to_vec();
    for (index, ((_, fit), columns)) in headers.iter().zip(widths).enumerate() {
        let Some(columns) = columns.filter(|_| fit.holds_names) else { continue };
        let names = style.names.fit_column(&names_in(body, index), columns.into());
        for (row, name) in fitted.iter_mut().zip(names) {
            if let Some(span) = row.cells.get_mut(index).and_then(|cell| cell.spans.first_mut()) {
                span.content = name.into();
            }
        }
    }
    fitted
}

fn draw_cells(
    style: &FrameStyle,
    buf: &mut Buffer,
    rect: Rect,
    headers: &[ColumnHeader],
    widths: &[Option<u16>],
    cells: &[Line<'_>],
) {
    let mut x = rect.x.saturating_add(GUTTER_WIDTH);
    for (((_, fit), column_width), cell) in headers.iter().zip(widths).zip(cells) {
        let Some(column_width) = *column_width else { continue };
        let cell_area = Rect { x, width: column_width, ..rect }.intersection(rect);
        let cell = style.shorten_names(cell.clone(), column_width.into());
        if fit.align_right {
            style.draw_line_right(buf, cell_area, cell);
        } else {
            style.draw_line(buf, cell_area, cell);
        }
        x = x.saturating_add(column_width + GAP);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const COLUMNS: [ColumnHeader; 4] = [
        ("NAME", ColumnWidth::flexible(0, 8, 40)),
        ("STATE", ColumnWidth::fit_content(0)),
        ("VERSION", ColumnWidth::flexible(2, 7, 12)),
        ("KERNEL", ColumnWidth::flexible(3, 10, 30)),
    ];

    #[test]
    fn drops_columns_by_rank() {
        let natural = [20, 15, 8, 30];
        assert_eq!(fit_columns(&COLUMNS, &natural, 100), [Some(20), Some(15), Some(8), Some(30)]);
        assert_eq!(fit_columns(&COLUMNS, &natural, 50), [Some(12), Some(15), Some(7), Some(10)]);
        assert_eq!(fit_columns(&COLUMNS, &natural, 45), [Some(19), Some(15), Some(7), None]);
        assert_eq!(fit_columns(&COLUMNS, &natural, 30), [Some(13), Some(15), None, None]);
        assert_eq!(fit_columns(&COLUMNS, &natural, 12), [Some(8), Some(2), None, None]);
    }

    #[test]
    fn widths_never_exceed_available_space() {
        for max_width in 0..120 {
            let widths = fit_columns(&COLUMNS, &[33, 15, 8, 30], max_width);
            let visible = widths.iter().flatten().count();
            let gaps = GAP * saturating_u16(visible.saturating_sub(1));
            assert!(widths.iter().flatten().sum::<u16>() + gaps <= max_width, "{max_width}: {widths:?}");
        }
    }
}
