//! Draws the pod list.

use super::facts;
use super::sheet::frame;
use crate::console::browse::{Browse, BrowseScope, MOST};
use crate::console::layout::{inset, rows, split_bottom, split_top};
use crate::console::list::window;
use crate::console::model::Model;
use crate::console::mouse::Spot;
use crate::console::page::node_head;
use crate::console::panes::{Column, pods::COLUMNS};
use crate::console::view::listing;
use crate::console::view::look::FrameStyle;
use crate::console::view::table::{self, Head, TableRow};
use crate::console::view::text::columns;
use crate::console::view::theme::Tone;
use crate::domain::feed::KeptTable;
use crate::domain::pod::PodRow;
use ratatui::buffer::Buffer;
use ratatui::layout::Rect;
use ratatui::text::{Line, Span};

/// Draws the pod list over the panes, below a summary of the node if the list is for one.
pub fn draw(look: &FrameStyle, model: &Model, buf: &mut Buffer, area: Rect, browse: &Browse) {
    look.spot(area, Spot::Dialog);
    frame(look, buf, area, &title(model, browse), Tone::Accent);
    let inner = Rect {
        x: area.x + 1,
        y: area.y + 1,
        width: area.width.saturating_sub(2),
        height: area.height.saturating_sub(2),
    };
    let (inner, keys) = split_bottom(inner, 1);
    bottom(look, buf, inset(keys, 1), browse);
    let head = match &browse.scope {
        BrowseScope::Node(node) => model.known.cluster.nodes.get(node).map(|row| node_head(model, row)),
        _ => None,
    };
    let head = facts::lines(look, &head.unwrap_or_default(), usize::from(inner.width.saturating_sub(2)));
    let tall = columns(head.len()).min(inner.height / 3);
    let (place, below) = split_top(inner, tall);
    look.put_all(buf, inset(place, 1), head);
    list(look, model, buf, below, browse);
}

fn title(model: &Model, browse: &Browse) -> String {
    let of = match &browse.scope {
        BrowseScope::Node(node) => format!("{node}: "),
        BrowseScope::Run(op) => match model.run(*op) {
            Some(run) => {
                format!("{}: moved pods and those in their place: ", crate::domain::notice::headline(run))
            }
            None => String::new(),
        },
        BrowseScope::Namespace(namespace) => format!("namespace {namespace}: "),
        BrowseScope::All => String::new(),
    };
    let number = if browse.keys.len() == browse.all {
        crate::domain::text::count(browse.all, "pod")
    } else {
        format!("{} of {} pods", browse.keys.len(), browse.all)
    };
    let cut = if browse.is_cut { format!(", only the first {MOST} were looked at") } else { String::new() };
    format!("{of}{number}{cut}")
}

fn bottom(look: &FrameStyle, buf: &mut Buffer, place: Rect, browse: &Browse) {
    let filter = &browse.list.query.filter;
    if browse.is_typing {
        let line = Line::from(vec![
            look.say(Tone::Accent, "/"),
            Span::raw(filter.as_str()),
            Span::styled(" ", look.theme.of(Tone::Call)),
            look.say(Tone::Muted, "  Enter keep   Esc clear"),
        ]);
        return look.put(buf, place, line);
    }
    let mut spans = Vec::new();
    if !filter.is_empty() {
        spans.push(look.say(Tone::Accent, format!("/{filter}  ")));
    }
    let node = if matches!(browse.scope, BrowseScope::Node(_)) { "  d node" } else { "" };
    let keys = format!("Enter opens  l log{node}  B budget  / filter  s sort  y copies  Esc closes");
    spans.push(look.say(Tone::Muted, keys));
    look.put(buf, place, Line::from(spans));
}

fn list(look: &FrameStyle, model: &Model, buf: &mut Buffer, area: Rect, browse: &Browse) {
    if browse.keys.is_empty() {
        let words = match () {
            () if !model.known.cluster.has(KeptTable::Pods) => "not loaded yet",
            () if !browse.list.query.filter.is_empty() => listing::NO_MATCH,
            () => "no pods",
        };
        return look.put(buf, inset(area, 2), look.line(Tone::Muted, words));
    }
    let selected = browse.list.position(&browse.keys);
    let range = window(selected, browse.keys.len(), usize::from(area.height.saturating_sub(1)));
    // The NODE column is redundant when listing the pods of one node.
    let is_wanted =
        |column: &&Column<PodRow>| column.title != "NODE" || !matches!(browse.scope, BrowseScope::Node(_));
    let columns: Vec<&Column<PodRow>> = COLUMNS.iter().filter(is_wanted).collect();
    let shown = range.clone().filter_map(|at| Some((at, browse.keys.get(at)?)));
    let shown: Vec<TableRow<'_>> = shown
        .map(|(at, key)| {
            let pod = model.known.cluster.pods().rows().get(key);
            let mut cells: Vec<Line<'_>> = match pod {
                Some(pod) => columns.iter().map(|column| look.cell((column.cell)(model, pod))).collect(),
                None => vec![look.line(Tone::Text, key.to_string()), look.line(Tone::Muted, "gone")],
            };
            cells.resize(columns.len(), Line::default());
            if let (BrowseScope::Namespace(_), Some(first)) = (&browse.scope, cells.first_mut()) {
                *first = look.line(Tone::Text, key.name.to_string());
            }
            TableRow { cells, selected: selected == Some(at), marked: false }
        })
        .collect();
    for (place, at) in rows(area).skip(1).zip(range) {
        look.spot(place, Spot::Item(at));
    }
    let query = &browse.list.query;
    let order = columns.iter().find(|column| column.word() == query.sort);
    let heads: Vec<Head> = columns.iter().map(|column| (column.title, column.fit)).collect();
    table::draw(look, buf, area, &heads, &shown, true, order.map(|column| (column.title, query.descending)));
}
