//! Draws the table panes, including their title, visible rows, empty state and stale state.

use super::look::FrameStyle;
use super::pane::{self, Title};
use super::source;
use super::table::{self, Head, TableRow};
use super::theme::Tone;
use crate::console::layout::split_bottom;
use crate::console::list::window;
use crate::console::model::{Model, Pane};
use crate::console::mouse::Spot;
use crate::console::panes::{self, About, Column, Fit};
use crate::domain::roll::{RollAction, RollView};
use ratatui::buffer::Buffer;
use ratatui::layout::Rect;
use ratatui::text::Span;
use std::ops::Range;

/// The message shown when a filter matches no rows.
pub const NO_MATCH: &str = "No match. Esc clears the filter";

/// Draws the node, etcd or PDB pane.
pub fn draw(look: &FrameStyle, model: &Model, buf: &mut Buffer, area: Rect, pane: Pane) {
    let Some(about) = panes::about(model, pane) else { return };
    let marked = &model.lists.nodes.marked;
    match pane {
        Pane::Nodes => {
            let rows = panes::visible_nodes(model);
            let list = List {
                pane,
                columns: panes::NODES,
                rows: &rows,
                is_marked: &|row| marked.contains(&row.name),
            };
            list.draw(look, model, buf, area, about);
        }
        Pane::Etcd => {
            let rows = panes::visible_members(model);
            let list = List { pane, columns: panes::MEMBERS, rows: &rows, is_marked: &|_| false };
            list.draw(look, model, buf, area, about);
        }
        _ => {
            let rows = panes::visible_budgets(model);
            let list = List { pane, columns: panes::BUDGETS, rows: &rows, is_marked: &|_| false };
            list.draw(look, model, buf, area, about);
        }
    }
}

struct List<'l, R: 'static> {
    pane: Pane,
    columns: &'static [Column<R>],
    rows: &'l [&'l R],
    is_marked: &'l dyn Fn(&R) -> bool,
}

impl<R> List<'_, R> {
    fn draw(self, look: &FrameStyle, model: &Model, buf: &mut Buffer, area: Rect, about: About<'_>) {
        let (pane, len) = (self.pane, self.rows.len());
        let old = source::as_of(model, about.source).filter(|_| len > 0);
        let selected = panes::selected(model, pane);
        let height = usize::from(area.height.saturating_sub(2));
        let title = title(look, model, pane, &about, old.as_ref(), (selected, len, height));
        let body = pane::open(look, model, buf, area, title);
        if len == 0 {
            let (tone, words) = why_empty(model, pane, &about);
            return pane::say_empty(look, buf, body, tone, &words);
        }
        let mut body = body;
        // A cluster-wide warning takes the last row.
        if let Some(words) = about.below.filter(|_| body.height > 3) {
            let (upper, bottom) = split_bottom(body, 1);
            body = upper;
            look.put(buf, bottom, look.line(Tone::Bad, format!("   {} {words}", look.glyphs.warn)));
        }
        let is_focused = model.focus == pane && model.dialogs.is_empty();
        let columns: Vec<&Column<R>> = self.columns.iter().collect();
        let shown =
            rows(look, model, buf, body, &columns, self.rows, (selected, self.is_marked, is_focused), pane);
        for (place, at) in crate::console::layout::rows(body).skip(1).zip(shown) {
            look.spot(place, Spot::Row(pane, at));
        }
        if old.is_some() {
            pane::veil(look, buf, body);
        }
    }
}

/// The selected index, a predicate for marked rows, and whether the pane has focus.
type RowMarks<'a, R> = (Option<usize>, &'a dyn Fn(&R) -> bool, bool);

/// Draws the header and the rows that fit, and returns their index range.
#[expect(clippy::too_many_arguments, reason = "what is drawn, where, and how it stands out")]
pub fn rows<R>(
    look: &FrameStyle,
    model: &Model,
    buf: &mut Buffer,
    area: Rect,
    columns: &[&Column<R>],
    rows: &[&R],
    (selected, is_marked, is_focused): RowMarks<'_, R>,
    pane: Pane,
) -> Range<usize> {
    let range = window(selected.or(Some(0)), rows.len(), usize::from(area.height.saturating_sub(1)));
    // During an upgrade, the VERSION column takes priority.
    let is_upgrade = |roll: &&RollView| matches!(roll.options.action, RollAction::Upgrade(_));
    let upgrade = model.open_run().and_then(|run| run.roll.as_deref()).filter(is_upgrade);
    let head = |column: &&Column<R>| {
        let rank = match (upgrade, column.fit.rank) {
            (Some(_), _) if column.title == "VERSION" => 1,
            (Some(_), rank @ 1..) => rank + 1,
            (_, rank) => rank,
        };
        (column.title, Fit { rank, ..column.fit })
    };
    let heads: Vec<Head> = columns.iter().map(head).collect();
    let drawn = range.clone().map(|at| TableRow {
        cells: columns.iter().map(|column| look.cell((column.cell)(model, rows[at]))).collect(),
        selected: selected == Some(at),
        marked: is_marked(rows[at]),
    });
    let drawn: Vec<TableRow<'_>> = drawn.collect();
    let query = model.lists.query(pane);
    let order = columns.iter().find(|column| column.word() == query.sort).filter(|_| !query.is_default());
    let order = order.map(|column| (column.title, query.descending));
    table::draw(look, buf, area, &heads, &drawn, is_focused, order);
    range
}

fn title<'a>(
    look: &FrameStyle,
    model: &Model,
    pane: Pane,
    about: &About<'_>,
    old: Option<&String>,
    (selected, len, height): (Option<usize>, usize, usize),
) -> Title<'a> {
    let mut after = Vec::new();
    if let Some((kept, all)) = about.table {
        after.push(match (model.known.cluster.has(kept), len == all) {
            (false, _) => look.say(Tone::Unknown, look.glyphs.unknown),
            (true, true) => look.say(Tone::Text, all.to_string()),
            (true, false) => look.say(Tone::Accent, format!("{len} of {all}")),
        });
    }
    after.extend(old.map(|old| look.say(Tone::Unknown, format!("{} {old}", look.glyphs.unknown))));
    after.extend(about.counts.iter().map(|(tone, words)| look.say(*tone, words.clone())));
    let mut right: Vec<Span<'a>> = Vec::new();
    let query = model.lists.query(pane);
    if !query.filter.is_empty() {
        right.push(look.say(Tone::Accent, format!("/{}", query.filter)));
    }
    if !query.is_default() {
        let turned = if query.descending { ", reversed" } else { "" };
        right.push(look.say(Tone::Muted, format!("by {}{turned}", query.sort)));
    }
    let range = window(selected.or(Some(0)), len, height);
    if range.len() < len && !range.is_empty() {
        right.push(look.say(Tone::Muted, format!("{}-{} of {len}", range.start + 1, range.end)));
    }
    Title { pane, after, right }
}

fn why_empty(model: &Model, pane: Pane, about: &About<'_>) -> (Tone, String) {
    let kept = about.table.map(|(kept, _)| kept);
    let trouble =
        || kept.and_then(|kept| model.known.cluster.trouble(kept)).map(|why| (Tone::Bad, why.line()));
    if let Some(why) = source::why_empty(model, about.source).or_else(trouble) {
        return why;
    }
    let words = match kept {
        _ if !model.lists.query(pane).filter.is_empty() => NO_MATCH,
        Some(kept) if !model.known.cluster.has(kept) => "not loaded yet",
        _ => about.empty,
    };
    (Tone::Muted, words.to_owned())
}
