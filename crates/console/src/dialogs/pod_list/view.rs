//! Draws the pod list.

use super::columns::COLUMNS;
use super::{BrowseScope, MAX_PODS, PodBrowser};
use crate::input::mouse::MouseTarget;
use crate::model::Model;
use crate::model::list::visible_range;
use crate::pages::summary_facts;
use crate::panes::layout::{inset, rows, split_bottom, split_top};
use crate::panes::{Column, listing, parse_filter};
use crate::widgets::cell::Tone;
use crate::widgets::fact_list;
use crate::widgets::field;
use crate::widgets::sheet::draw_frame;
use crate::widgets::style::FrameStyle;
use crate::widgets::table::{self, ColumnHeader, TableRow};
use crate::widgets::text::saturating_u16;
use pitstop_domain::{PodRow, TableKind};
use ratatui::buffer::Buffer;
use ratatui::layout::Rect;
use ratatui::text::Line;

/// Draws the pod list over the panes, below a summary of the node if the list is for one.
pub fn draw(style: &FrameStyle, model: &Model, buf: &mut Buffer, area: Rect, browse: &PodBrowser) {
    style.add_click_target(area, MouseTarget::Dialog);
    draw_frame(style, buf, area, &title(model, browse), Tone::Accent);

    let inner = Rect {
        x: area.x + 1,
        y: area.y + 1,
        width: area.width.saturating_sub(2),
        height: area.height.saturating_sub(2),
    };
    let (inner, keys) = split_bottom(inner, 1);
    draw_footer(style, buf, inset(keys, 1), browse);

    let summary = match &browse.scope {
        BrowseScope::Node(node) => model.known.cluster.nodes.get(node).map(|row| summary_facts(model, row)),
        _ => None,
    };
    let summary =
        fact_list::render(style, &summary.unwrap_or_default(), usize::from(inner.width.saturating_sub(2)));
    let summary_height = saturating_u16(summary.len()).min(inner.height / 3);
    let (rect, below) = split_top(inner, summary_height);
    style.draw_lines(buf, inset(rect, 1), summary);
    draw_table(style, model, buf, below, browse);
}

fn title(model: &Model, browse: &PodBrowser) -> String {
    let scope = match &browse.scope {
        BrowseScope::Node(node) => format!("{node}: "),
        BrowseScope::Run(op) => match model.run(*op) {
            Some(run) => {
                format!("{}: evicted pods and replacements: ", pitstop_domain::run::notice::headline(run))
            }
            None => String::new(),
        },
        BrowseScope::Namespace(namespace) => format!("namespace {namespace}: "),
        BrowseScope::Affected => "unhealthy applications: ".to_owned(),
        BrowseScope::All => String::new(),
    };

    let number = if browse.keys.len() == browse.all {
        pitstop_domain::base::text::pluralize(browse.all, "pod")
    } else {
        format!("{} of {} pods", browse.keys.len(), browse.all)
    };
    let truncated = if browse.is_cut { format!(", limited to the first {MAX_PODS}") } else { String::new() };
    format!("{scope}{number}{truncated}")
}

fn draw_footer(style: &FrameStyle, buf: &mut Buffer, rect: Rect, browse: &PodBrowser) {
    let filter = &browse.list.query.filter;
    if browse.is_typing {
        let line = field::line(style, "/", filter, "  Enter apply   Esc clear", rect.width.into());
        return style.draw_line(buf, rect, line);
    }

    let mut spans = Vec::new();
    if !filter.is_empty() {
        spans.push(style.span(Tone::Accent, format!("/{filter}  ")));
    }

    let keys = "d describe  y YAML  l log  n node  B PDB  / filter  s sort  c copy  Esc back";
    spans.push(style.span(Tone::Muted, keys));
    style.draw_line(buf, rect, Line::from(spans));
}

fn draw_table(style: &FrameStyle, model: &Model, buf: &mut Buffer, area: Rect, browse: &PodBrowser) {
    if browse.keys.is_empty() {
        let error = parse_filter(COLUMNS, &browse.list.query.filter).error();
        let message = match () {
            () if !model.known.cluster.was_listed(TableKind::Pods) => "not loaded yet",
            () if !browse.list.query.filter.is_empty() => error.as_deref().unwrap_or(listing::NO_MATCH),
            () => "no pods found",
        };
        return style.draw_line(buf, inset(area, 2), style.line(Tone::Muted, message));
    }

    let selected = browse.list.position(&browse.keys);
    let range = visible_range(selected, browse.keys.len(), usize::from(area.height.saturating_sub(1)));

    // The NODE column is redundant when listing the pods of one node.
    let is_visible =
        |column: &&Column<PodRow>| column.title != "NODE" || !matches!(browse.scope, BrowseScope::Node(_));
    let columns: Vec<&Column<PodRow>> = COLUMNS.iter().filter(is_visible).collect();
    let visible = range.clone().filter_map(|index| Some((index, browse.keys.get(index)?)));
    let visible: Vec<TableRow<'_>> = visible
        .map(|(index, key)| {
            let pod = model.known.cluster.pods().rows().get(key);
            let mut cells: Vec<Line<'_>> = match pod {
                Some(pod) => {
                    columns.iter().map(|column| style.cell_line((column.cell)(model, pod))).collect()
                }
                None => vec![style.line(Tone::Text, key.to_string()), style.line(Tone::Muted, "deleted")],
            };
            cells.resize(columns.len(), Line::default());
            if let (BrowseScope::Namespace(_), Some(first)) = (&browse.scope, cells.first_mut()) {
                *first = style.line(Tone::Text, key.name.to_string());
            }
            TableRow { cells, selected: selected == Some(index), marked: false }
        })
        .collect();

    for (rect, index) in rows(area).skip(1).zip(range) {
        style.add_click_target(rect, MouseTarget::Item(index));
    }

    let query = &browse.list.query;
    let sort_column = columns.iter().find(|column| column.name() == query.sort);
    let headers: Vec<ColumnHeader> = columns.iter().map(|column| (column.title, column.width)).collect();
    table::draw(
        style,
        buf,
        area,
        &headers,
        &visible,
        true,
        sort_column.map(|column| (column.title, query.descending)),
    );
}
