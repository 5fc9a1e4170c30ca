//! Draws the log pane, which lists operations, events and errors with the newest last.

use super::labels::time_of_day;
use super::pane::{self, Title};
use super::style::FrameStyle;
use super::text::{truncate_middle, width};
use super::theme::Tone;
use crate::layout::rows;
use crate::list::visible_range;
use crate::panes::{self, visible_log};
use crate::{Model, MouseTarget, Pane};
use pitstop_domain::text::pluralize;
use pitstop_domain::{Level, LogLine};
use ratatui::buffer::Buffer;
use ratatui::layout::Rect;
use ratatui::text::Line;

const MIN_WIDTH_FOR_NODE: u16 = 60;
/// Below this width, the seconds and the level name are omitted.
const MIN_WIDTH_FOR_DETAILS: u16 = 44;
const MAX_NODE_WIDTH: usize = 18;

/// The column widths of a log line. A width of 0 hides the column.
#[derive(Debug, Clone, Copy)]
struct Widths {
    total: u16,
    op: usize,
    node: usize,
}

impl Widths {
    fn measure<'l>(lines: impl Iterator<Item = &'l LogLine> + Clone, total: u16) -> Self {
        if total < MIN_WIDTH_FOR_NODE {
            return Self { total, op: 0, node: 0 };
        }
        let op = lines.clone().filter_map(|line| Some(width(&line.op?.to_string()))).max().unwrap_or(0);
        let node = lines.filter_map(|line| Some(width(line.node.as_ref()?.as_str()))).max().unwrap_or(0);
        Self { total, op, node: node.min(MAX_NODE_WIDTH) }
    }
}

/// Draws the log pane.
pub fn draw(style: &FrameStyle, model: &Model, buf: &mut Buffer, area: Rect) {
    let lines = visible_log(model);
    let filter = &model.lists.log.query.filter;
    let total = model.log.iter().count();
    let selected = panes::selected_index(model, Pane::Log);
    let height = usize::from(area.height.saturating_sub(1));
    let range = visible_range(selected, lines.len(), height);
    let body = pane::draw_title(style, model, buf, area, title(style, model, lines.len(), total, selected));
    if lines.is_empty() {
        let message = if filter.is_empty() { "no entries yet" } else { super::listing::NO_MATCH };
        pane::draw_empty(style, buf, body, Tone::Muted, message);
        return;
    }
    let focused = model.focus == Pane::Log && model.dialogs.is_empty();
    let widths = Widths::measure(range.clone().filter_map(|index| Some(lines.get(index)?.1)), body.width);
    for (row, index) in rows(body).zip(range) {
        let Some((_, line)) = lines.get(index) else { continue };
        style.add_click_target(row, MouseTarget::Row(Pane::Log, index));
        style.draw_line(buf, row, self::render_line(style, line, widths, selected == Some(index)));
        if selected == Some(index) {
            style.highlight_row(buf, row, focused);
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
    Title { pane: Pane::Log, after, right }
}

fn render_line<'a>(style: &FrameStyle, line: &'a LogLine, widths: Widths, selected: bool) -> Line<'a> {
    let (tone, glyph, level_name) = match line.level {
        Level::Info => (Tone::Muted, " ", "info "),
        Level::Warn => (Tone::Warn, style.glyphs.warn, "warn "),
        Level::Error => (Tone::Bad, style.glyphs.bad, "error"),
    };
    let cursor = if selected { style.glyphs.selected } else { " " };
    let mut spans = vec![style.span(Tone::Accent, format!("{cursor} "))];
    let time = time_of_day(line.at);
    let node = line.node.as_ref().map_or("", |node| node.as_str());
    if widths.total < MIN_WIDTH_FOR_DETAILS {
        spans.push(style.span(Tone::Muted, time.get(..5).unwrap_or_default().to_owned()));
        spans.push(style.span(tone, format!(" {glyph} ")));
        spans.push(style.span(Tone::Text, line.text.as_str()));
        return Line::from(spans);
    }
    spans.push(style.span(Tone::Muted, time));
    spans.push(style.span(tone, format!("  {glyph} {level_name}")));
    if widths.op > 0 {
        let op = line.op.map(|op| op.to_string()).unwrap_or_default();
        spans.push(style.span(Tone::Muted, format!("  {op:wide$}", wide = widths.op)));
    }
    if widths.node > 0 {
        let name = truncate_middle(node, widths.node, style.glyphs.ellipsis);
        let padding = " ".repeat(widths.node.saturating_sub(width(&name)));
        spans.push(style.span(Tone::Accent, format!("  {name}{padding}")));
    }
    spans.push(style.span(Tone::Text, format!("  {}", line.text)));
    Line::from(spans)
}
