//! Draws the table panes, including their title, visible rows, empty state and stale state.

use super::pane::{self, Title};
use super::source;
use super::style::FrameStyle;
use super::table::{self, ColumnHeader, TableRow};
use super::theme::Tone;
use crate::layout::split_bottom;
use crate::list::visible_range;
use crate::panes::{self, PaneSummary};
use crate::{Column, ColumnWidth, Model, MouseTarget, Pane};
use pitstop_domain::{RollAction, RollView};
use ratatui::buffer::Buffer;
use ratatui::layout::Rect;
use ratatui::text::Span;
use std::ops::Range;

/// The message shown when a filter matches no rows.
pub const NO_MATCH: &str = "No matches. Press Esc to clear the filter";

/// Draws the node, etcd or PDB pane.
pub fn draw(style: &FrameStyle, model: &Model, buf: &mut Buffer, area: Rect, pane: Pane) {
    let Some(info) = panes::summarize(model, pane) else { return };
    let marked = &model.lists.nodes.marked;
    match pane {
        Pane::Nodes => {
            let rows = panes::visible_nodes(model);
            let list = TablePane {
                pane,
                columns: panes::node_columns(model),
                rows: &rows,
                is_marked: &|row| marked.contains(&row.name),
            };
            list.draw(style, model, buf, area, info);
        }
        Pane::Etcd => {
            let rows = panes::visible_members(model);
            let list = TablePane { pane, columns: panes::MEMBERS, rows: &rows, is_marked: &|_| false };
            list.draw(style, model, buf, area, info);
        }
        _ => {
            let rows = panes::visible_budgets(model);
            let list = TablePane { pane, columns: panes::BUDGETS, rows: &rows, is_marked: &|_| false };
            list.draw(style, model, buf, area, info);
        }
    }
}

struct TablePane<'l, R: 'static> {
    pane: Pane,
    columns: &'static [Column<R>],
    rows: &'l [&'l R],
    is_marked: &'l dyn Fn(&R) -> bool,
}

impl<R> TablePane<'_, R> {
    fn draw(self, style: &FrameStyle, model: &Model, buf: &mut Buffer, area: Rect, info: PaneSummary<'_>) {
        let (pane, len) = (self.pane, self.rows.len());
        let stale_label = source::stale_label(model, info.source).filter(|_| len > 0);
        let selected = panes::selected_index(model, pane);
        let height = usize::from(area.height.saturating_sub(2));
        let title = title(style, model, pane, &info, stale_label.as_ref(), (selected, len, height));
        let body = pane::draw_title(style, model, buf, area, title);
        if len == 0 {
            let (tone, text) = empty_message(model, pane, &info);
            return pane::draw_empty(style, buf, body, tone, &text);
        }
        let mut body = body;
        // A cluster-wide warning takes the last row.
        if let Some(text) = info.footnote.filter(|_| body.height > 3) {
            let (upper, bottom) = split_bottom(body, 1);
            body = upper;
            style.draw_line(buf, bottom, style.line(Tone::Bad, format!("   {} {text}", style.glyphs.warn)));
        }
        let is_focused = model.focus == pane && model.dialogs.is_empty();
        let columns: Vec<&Column<R>> = self.columns.iter().collect();
        let visible = draw_rows(
            style,
            model,
            buf,
            body,
            &columns,
            self.rows,
            (selected, self.is_marked, is_focused),
            pane,
        );
        for (rect, index) in crate::layout::rows(body).skip(1).zip(visible) {
            style.add_click_target(rect, MouseTarget::Row(pane, index));
        }
        if stale_label.is_some() {
            pane::dim(style, buf, body);
        }
    }
}

/// The selected index, a predicate for marked rows, and whether the pane has focus.
type RowMarks<'a, R> = (Option<usize>, &'a dyn Fn(&R) -> bool, bool);

/// Draws the header and the rows that fit, and returns their index range.
#[expect(clippy::too_many_arguments, reason = "what is drawn, where, and how it stands out")]
pub fn draw_rows<R>(
    style: &FrameStyle,
    model: &Model,
    buf: &mut Buffer,
    area: Rect,
    columns: &[&Column<R>],
    rows: &[&R],
    (selected, is_marked, is_focused): RowMarks<'_, R>,
    pane: Pane,
) -> Range<usize> {
    let range = visible_range(selected.or(Some(0)), rows.len(), usize::from(area.height.saturating_sub(1)));
    // During an upgrade, the VERSION column takes priority.
    let is_upgrade = |roll: &&RollView| matches!(roll.options.action, RollAction::Upgrade(_));
    let upgrade = model.open_run().and_then(|run| run.roll.as_deref()).filter(is_upgrade);
    let to_header = |column: &&Column<R>| {
        let rank = match (upgrade, column.width.drop_order) {
            (Some(_), _) if column.title == "VERSION" => 1,
            (Some(_), rank @ 1..) => rank + 1,
            (_, rank) => rank,
        };
        (column.title, ColumnWidth { drop_order: rank, ..column.width })
    };
    let headers: Vec<ColumnHeader> = columns.iter().map(to_header).collect();
    let table_rows = range.clone().map(|index| TableRow {
        cells: columns.iter().map(|column| style.cell_line((column.cell)(model, rows[index]))).collect(),
        selected: selected == Some(index),
        marked: is_marked(rows[index]),
    });
    let table_rows: Vec<TableRow<'_>> = table_rows.collect();
    let query = model.lists.query(pane);
    let sort_column =
        columns.iter().find(|column| column.name() == query.sort).filter(|_| !query.is_default());
    let sort_column = sort_column.map(|column| (column.title, query.descending));
    table::draw(style, buf, area, &headers, &table_rows, is_focused, sort_column);
    range
}

fn title<'a>(
    style: &FrameStyle,
    model: &Model,
    pane: Pane,
    info: &PaneSummary<'_>,
    stale_label: Option<&String>,
    (selected, len, height): (Option<usize>, usize, usize),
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
    let range = visible_range(selected.or(Some(0)), len, height);
    if range.len() < len && !range.is_empty() {
        right.push(style.span(Tone::Muted, format!("{}-{} of {len}", range.start + 1, range.end)));
    }
    Title { pane, after, right }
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
