//! Draws the table panes, including their title, visible rows, empty state and stale state.

use super::frame::{self, Title};
use super::layout::{Border, PaneArea, split_bottom};
use super::{Column, PaneSummary};
use crate::input::mouse::MouseTarget;
use crate::model::list::visible_range;
use crate::model::{Model, Pane};
use crate::panes;
use crate::widgets::cell::Tone;
use crate::widgets::source;
use crate::widgets::style::FrameStyle;
use crate::widgets::table::{self, ColumnHeader, TableRow};
use crate::widgets::text::saturating_u16;
use pitstop_domain::{NodeRow, RollAction, RollView};
use ratatui::buffer::Buffer;
use ratatui::layout::Rect;
use ratatui::text::Span;
use std::ops::Range;

/// During a run, the first column fits this many rows in addition to the visible ones.
const MEASURED_ROWS: usize = 20;

/// The message shown when a filter matches no rows.
pub const NO_MATCH: &str = "No matches. Press Esc to clear the filter";

/// Draws the node, etcd or PDB pane.
pub fn draw(style: &FrameStyle, model: &Model, buf: &mut Buffer, area: PaneArea) {
    let pane = area.pane;
    let Some(info) = panes::summarize(model, pane) else { return };
    let marked = &model.lists.nodes.marked;
    match pane {
        Pane::Nodes => {
            let rows = panes::visible_nodes(model);
            let is_marked = |row: &NodeRow| marked.contains(&row.name);
            let mut list = TablePane::new(model, pane, &[], &rows);
            list.is_marked = &is_marked;
            // Without the focus, keep the node that the open run works on in view.
            if let Some(run) =
                model.open_run().filter(|_| model.focus != pane || model.step_prompt().is_some())
            {
                let node = super::run::roll::featured_node(run);
                let index = node.and_then(|node| rows.iter().position(|row| row.name == *node));
                list.anchor = index.filter(|index| *index >= area.list_height());
            }

            let visible = list.visible_range(area.body(), area.border != Border::Compact);
            let columns = super::node_layout::columns(model, &rows[visible], area);
            list.columns = &columns;
            list.draw(style, model, buf, area, info);
        }
        Pane::Etcd => {
            let rows = panes::visible_members(model);
            TablePane::new(model, pane, panes::MEMBERS, &rows).draw(style, model, buf, area, info);
        }
        _ => {
            let rows = panes::visible_budgets(model);
            let mut list = TablePane::new(model, pane, panes::BUDGETS, &rows);
            // Without the focus, show the top of the list, where the blocking PDBs are.
            list.anchor = list.anchor.filter(|_| model.focus == pane);
            list.draw(style, model, buf, area, info);
        }
    }
}

/// The rows of a list pane and the state that decides how they are drawn.
pub struct TablePane<'l, R: 'static> {
    pane: Pane,
    columns: &'l [Column<R>],
    rows: &'l [&'l R],
    is_marked: &'l dyn Fn(&R) -> bool,
    /// The index of the row to keep in view. It has the cursor if the pane has the focus.
    anchor: Option<usize>,
}

impl<'l, R> TablePane<'l, R> {
    /// Creates a table that scrolls to its selected row.
    pub fn new(model: &Model, pane: Pane, columns: &'l [Column<R>], rows: &'l [&'l R]) -> Self {
        Self { pane, columns, rows, is_marked: &|_| false, anchor: panes::selected_index(model, pane) }
    }

    fn visible_range(&self, body: Rect, has_headers: bool) -> Range<usize> {
        let height = body.height.saturating_sub(has_headers.into());
        visible_range(self.anchor.or(Some(0)), self.rows.len(), height.into())
    }

    fn draw(
        self,
        style: &FrameStyle,
        model: &Model,
        buf: &mut Buffer,
        area: PaneArea,
        info: PaneSummary<'_>,
    ) {
        let pane = self.pane;
        let len = self.rows.len();
        let has_headers = area.border != Border::Compact;
        let stale_label = source::stale_label(model, info.source).filter(|_| len > 0);

        // A cluster-wide warning takes the last row.
        let (body, bottom) = split_bottom(area.body(), u16::from(info.footnote.is_some() && len > 0));
        let mut title = title(
            style,
            model,
            pane,
            &info,
            stale_label.as_ref(),
            (self.visible_range(body, has_headers), len),
        );

        title.drop_overflow(pane, area.rect.width);
        frame::draw_title(style, model, buf, area, title);
        if len == 0 {
            let (tone, text) = empty_message(model, pane, &info);
            return frame::draw_empty(style, buf, body, tone, &text);
        }

        if let Some(hint) = info.hint
            && frame::is_focused(model, pane)
            && self.visible_range(body, has_headers).len() < len
        {
            frame::draw_hint(style, buf, area, hint);
        }
        if let Some(text) = info.footnote {
            style.draw_line(buf, bottom, style.line(Tone::Bad, format!("  {} {text}", style.glyphs.warn)));
        }
        self.draw_rows(style, model, buf, body, has_headers);
        if stale_label.is_some() {
            frame::dim(style, buf, body);
        }
    }

    /// Draws the rows that fit. Without headers, only the columns that explain themselves are shown.
    pub fn draw_rows(
        &self,
        style: &FrameStyle,
        model: &Model,
        buf: &mut Buffer,
        area: Rect,
        has_headers: bool,
    ) {
        let range = self.visible_range(area, has_headers);
        // During an upgrade, the VERSION column takes priority.
        let is_upgrade = |roll: &RollView| matches!(roll.options.action, RollAction::Upgrade(_));
        let is_upgrading = model.open_run().and_then(|run| run.roll.as_deref()).is_some_and(is_upgrade);
        let is_version =
            |column: &Column<R>| is_upgrading && self.pane != Pane::Etcd && column.title == "VERSION";
        let is_shown = |column: &&Column<R>| {
            has_headers
                || column.width.drop_order == 0
                || self.pane != Pane::Nodes && ["ROLE", "LAST 5m", "NOTES"].contains(&column.title)
                || is_version(column)
        };

        let columns: Vec<&Column<R>> = self.columns.iter().filter(is_shown).collect();
        let has_run = model.open_run().is_some_and(|run| !model.is_quiet(run));
        let to_header = |column: &&Column<R>| {
            let mut width = column.width;
            if is_version(column) {
                width.drop_order = 1;
                width.is_major = true;
            } else if width.drop_order > 0 {
                width.drop_order += 1;
            }

            if !has_run {
                width.steady = None;
            }
            (column.title, width)
        };

        let mut headers: Vec<ColumnHeader> = columns.iter().map(to_header).collect();
        if has_run && let Some((_, width)) = headers.first_mut() {
            // A prompt changes how many rows are visible, which must not move the columns after the names.
            let rows = self.rows.iter().take(MEASURED_ROWS).chain(&self.rows[range.clone()]);
            let names =
                rows.map(|row| table::name_width(style, &style.cell_line((columns[0].cell)(model, row))));
            width.steady = names.max().map(saturating_u16);
        }

        let cursor = self.anchor.filter(|_| frame::is_focused(model, self.pane));
        let empty_row = |index: usize| TableRow {
            cells: Vec::with_capacity(columns.len()),
            selected: cursor == Some(index),
            marked: (self.is_marked)(self.rows[index]),
        };
        let mut table_rows: Vec<TableRow<'_>> = range.clone().map(empty_row).collect();
        for column in &columns {
            let cells = column.cells(model, &self.rows[range.clone()]);
            for (row, cell) in table_rows.iter_mut().zip(cells) {
                row.cells.push(style.cell_line(cell));
            }
        }

        let query = model.lists.query(self.pane);
        let sort_column =
            columns.iter().find(|column| column.name() == query.sort).filter(|_| !query.is_default());
        let sort_column = sort_column.map(|column| (column.title, query.descending));
        let areas = table::draw(style, buf, area, &headers, &table_rows, has_headers, sort_column);

        for (rect, index) in areas.into_iter().zip(range) {
            style.add_click_target(rect, MouseTarget::Row(self.pane, index));
        }
    }
}

fn title<'a>(
    style: &FrameStyle,
    model: &Model,
    pane: Pane,
    info: &PaneSummary<'_>,
    stale_label: Option<&String>,
    (range, len): (Range<usize>, usize),
) -> Title<'a> {
    let mut after = Vec::new();
    if let Some((table_kind, total)) = info.table {
        after.push(match (model.known.cluster.was_listed(table_kind), len == total) {
            (false, _) => style.span(Tone::Unknown, style.glyphs.unknown),
            (true, true) => style.span(Tone::Text, total.to_string()),
            (true, false) => style.span(Tone::Accent, format!("{len} of {total}")),
        });
    }

    after.extend(
        stale_label
            .map(|stale_label| style.span(Tone::Unknown, format!("{} {stale_label}", style.glyphs.unknown))),
    );
    after.extend(info.counts.iter().map(|(tone, text)| style.span(*tone, text.clone())));

    let mut right: Vec<Span<'a>> = Vec::new();
    let query = model.lists.query(pane);
    if !query.filter.is_empty() {
        right.push(style.span(Tone::Accent, format!("/{}", query.filter)));
    }

    if !query.is_default() {
        let direction = if query.descending { ", reversed" } else { "" };
        right.push(style.span(Tone::Muted, format!("by {}{direction}", query.sort)));
    }
    if range.len() < len && !range.is_empty() {
        right.push(style.span(Tone::Muted, format!("{}-{} of {len}", range.start + 1, range.end)));
    }
    Title { name: None, after, right }
}

fn empty_message(model: &Model, pane: Pane, info: &PaneSummary<'_>) -> (Tone, String) {
    let table_kind = info.table.map(|(table_kind, _)| table_kind);
    let table_error = || {
        table_kind
            .and_then(|table_kind| model.known.cluster.failure(table_kind))
            .map(|reason| (Tone::Bad, reason.to_line()))
    };
    if let Some(reason) = source::unavailable_message(model, info.source).or_else(table_error) {
        return reason;
    }
    if let Some(error) = panes::filter_error(model, pane) {
        return (Tone::Warn, error);
    }

    let text = match table_kind {
        _ if !model.lists.query(pane).filter.is_empty() => NO_MATCH,
        Some(table_kind) if !model.known.cluster.was_listed(table_kind) => "not loaded yet",
        _ => info.empty_message,
    };
    (Tone::Muted, text.to_owned())
}
