//! Draws the log pane, which lists operations, events and errors with the newest last.

use crate::input::mouse::MouseTarget;
use crate::model::list::visible_range;
use crate::model::{Model, Pane};
use crate::panes::frame::{self, Title};
use crate::panes::layout::{PaneArea, rows};
use crate::panes::{self, visible_log};
use crate::widgets::cell::Tone;
use crate::widgets::labels::time_of_day;
use crate::widgets::style::FrameStyle;
use crate::widgets::text::{shorten_uuids, width};
use pitstop_domain::base::text::pluralize;
use pitstop_domain::{Level, LogLine};
use ratatui::buffer::Buffer;
use ratatui::text::Line;

/// Below this width, lines do not show the run that they belong to.
const MIN_WIDTH_FOR_RUN: u16 = 100;

/// The column widths of a log line. A width of 0 hides the column.
#[derive(Debug, Clone, Copy)]
struct Widths {
    op: usize,
    node: usize,
}

impl Widths {
    fn measure<'l>(style: &FrameStyle, lines: impl Iterator<Item = &'l LogLine> + Clone, total: u16) -> Self {
        let op = lines.clone().filter_map(|line| Some(width(&line.op?.to_string()))).max().unwrap_or(0);
        let node = lines
            .filter_map(|line| Some(width(&style.names.short(line.node.as_ref()?.as_str()))))
            .max()
            .unwrap_or(0);
        Self { op: if total < MIN_WIDTH_FOR_RUN { 0 } else { op }, node }
    }
}

/// Draws the log pane.
pub fn draw(style: &FrameStyle, model: &Model, buf: &mut Buffer, area: PaneArea) {
    let lines = visible_log(model);
    let filter = &model.lists.log.query.filter;
    let total = model.log.iter().count();
    let selected = panes::selected_index(model, Pane::Log);
    let height = usize::from(area.body().height);
    let range = visible_range(selected, lines.len(), height);

    let body = frame::draw_title(style, model, buf, area, title(style, model, lines.len(), total, selected));
    if lines.is_empty() {
        let message = if filter.is_empty() { "no entries yet" } else { crate::panes::listing::NO_MATCH };
        frame::draw_empty(style, buf, body, Tone::Muted, message);
        return;
    }

    let cursor = selected.filter(|_| frame::is_focused(model, Pane::Log));
    let widths =
        Widths::measure(style, range.clone().filter_map(|index| Some(lines.get(index)?.1)), body.width);
    for (row, index) in rows(body).zip(range) {
        let Some((_, line)) = lines.get(index) else { continue };
        style.add_click_target(row, MouseTarget::Row(Pane::Log, index));
        style.draw_sentence(buf, row, render_line(style, line, widths, cursor == Some(index)));
        if cursor == Some(index) {
            style.highlight_row(buf, row);
        }
    }
}

fn title<'a>(
    style: &FrameStyle,
    model: &Model,
    visible: usize,
    total: usize,
    selected: Option<usize>,
) -> Title<'a> {
    let mut after = Vec::new();
    if visible != total && !model.lists.log.query.filter.is_empty() {
        after.push(style.span(Tone::Accent, format!("{visible} of {total}")));
    }

    let mut right = Vec::new();
    let filter = &model.lists.log.query.filter;
    if !filter.is_empty() {
        right.push(style.span(Tone::Accent, format!("/{filter}")));
    }

    if model.log.dropped > 0 {
        let message = format!(
            "{} more in the log file",
            pluralize(usize::try_from(model.log.dropped).unwrap_or(usize::MAX), "line")
        );
        right.push(style.span(Tone::Warn, message));
    }

    right.extend(
        selected.map(|index| style.span(Tone::Accent, format!("{} of {visible}, G follow", index + 1))),
    );
    Title { name: None, after, right }
}

fn render_line<'a>(style: &FrameStyle, line: &'a LogLine, widths: Widths, selected: bool) -> Line<'a> {
    let (tone, glyph) = match line.level {
        Level::Info => (Tone::Text, " "),
        Level::Warn => (Tone::Warn, style.glyphs.warn),
        Level::Error => (Tone::Bad, style.glyphs.bad),
    };

    let cursor = if selected { style.glyphs.selected } else { " " };
    let mut spans = vec![style.span(Tone::Accent, cursor), style.span(Tone::Muted, time_of_day(line.at))];
    let node = line.node.as_ref().map_or("", |node| node.as_str());
    if widths.op > 0 {
        let op = line.op.map(|op| op.to_string()).unwrap_or_default();
        spans.push(style.span(Tone::Muted, format!(" {op:wide$}", wide = widths.op)));
    }
    if widths.node > 0 {
        let name = style.names.short(node);
        let padding = " ".repeat(widths.node.saturating_sub(width(&name)));
        spans.push(style.span(Tone::Muted, format!(" {name}{padding}")));
    }

    spans.push(style.span(tone, format!(" {glyph} ")));
    spans.push(style.span(Tone::Text, shorten_uuids(&line.text)));
    Line::from(spans)
}
