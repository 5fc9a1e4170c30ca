//! Draws the log pane, which lists operations, events and errors with the newest last.

use super::look::FrameStyle;
use super::pane::{self, Title};
use super::text::{cut_middle, width};
use super::theme::Tone;
use super::words::time_of_day;
use crate::console::layout::rows;
use crate::console::list::window;
use crate::console::model::{Model, Pane};
use crate::console::mouse::Spot;
use crate::console::panes::{self, visible_log};
use crate::domain::log::{Level, LogLine};
use crate::domain::text::count;
use ratatui::buffer::Buffer;
use ratatui::layout::Rect;
use ratatui::text::Line;

const ROOM_FOR_NODE: u16 = 60;
/// Below this width, the seconds and the level name are omitted.
const ROOM_FOR_WORDS: u16 = 44;
const NODE: usize = 18;

/// The column widths of a log line. A width of 0 hides the column.
#[derive(Debug, Clone, Copy)]
struct Widths {
    all: u16,
    op: usize,
    node: usize,
}

impl Widths {
    fn of<'l>(lines: impl Iterator<Item = &'l LogLine> + Clone, all: u16) -> Self {
        if all < ROOM_FOR_NODE {
            return Self { all, op: 0, node: 0 };
        }
        let op = lines.clone().filter_map(|line| Some(width(&line.op?.to_string()))).max().unwrap_or(0);
        let node = lines.filter_map(|line| Some(width(line.node.as_ref()?.as_str()))).max().unwrap_or(0);
        Self { all, op, node: node.min(NODE) }
    }
}

/// Draws the log pane.
pub fn draw(look: &FrameStyle, model: &Model, buf: &mut Buffer, area: Rect) {
    let lines = visible_log(model);
    let filter = &model.lists.log.query.filter;
    let total = model.log.iter().count();
    let selected = panes::selected(model, Pane::Log);
    let height = usize::from(area.height.saturating_sub(1));
    let range = window(selected, lines.len(), height);
    let body = pane::open(look, model, buf, area, title(look, model, lines.len(), total, selected));
    if lines.is_empty() {
        let words = if filter.is_empty() { "nothing yet" } else { super::listing::NO_MATCH };
        pane::say_empty(look, buf, body, Tone::Muted, words);
        return;
    }
    let focused = model.focus == Pane::Log && model.dialogs.is_empty();
    let widths = Widths::of(range.clone().filter_map(|at| Some(lines.get(at)?.1)), body.width);
    for (row, at) in rows(body).zip(range) {
        let Some((_, line)) = lines.get(at) else { continue };
        look.spot(row, Spot::Row(Pane::Log, at));
        look.put(buf, row, self::line(look, line, widths, selected == Some(at)));
        if selected == Some(at) {
            look.select(buf, row, focused);
        }
    }
}

fn title<'a>(
    look: &FrameStyle,
    model: &Model,
    shown: usize,
    total: usize,
    selected: Option<usize>,
) -> Title<'a> {
    let mut after = Vec::new();
    if shown != total && !model.lists.log.query.filter.is_empty() {
        after.push(look.say(Tone::Accent, format!("{shown} of {total}")));
    }
    let mut right = Vec::new();
    let filter = &model.lists.log.query.filter;
    if !filter.is_empty() {
        right.push(look.say(Tone::Accent, format!("/{filter}")));
    }
    if model.log.dropped > 0 {
        let words = format!(
            "{} more in the log file",
            count(usize::try_from(model.log.dropped).unwrap_or(usize::MAX), "line")
        );
        right.push(look.say(Tone::Warn, words));
    }
    right.extend(selected.map(|at| look.say(Tone::Accent, format!("{} of {shown}, G follows", at + 1))));
    Title { pane: Pane::Log, after, right }
}

fn line<'a>(look: &FrameStyle, line: &'a LogLine, widths: Widths, selected: bool) -> Line<'a> {
    let (tone, glyph, word) = match line.level {
        Level::Info => (Tone::Muted, " ", "info "),
        Level::Warn => (Tone::Warn, look.glyphs.warn, "warn "),
        Level::Error => (Tone::Bad, look.glyphs.bad, "error"),
    };
    let cursor = if selected { look.glyphs.selected } else { " " };
    let mut spans = vec![look.say(Tone::Accent, format!("{cursor} "))];
    let time = time_of_day(line.at);
    let node = line.node.as_ref().map_or("", |node| node.as_str());
    if widths.all < ROOM_FOR_WORDS {
        spans.push(look.say(Tone::Muted, time.get(..5).unwrap_or_default().to_owned()));
        spans.push(look.say(tone, format!(" {glyph} ")));
        spans.push(look.say(Tone::Text, line.text.as_str()));
        return Line::from(spans);
    }
    spans.push(look.say(Tone::Muted, time));
    spans.push(look.say(tone, format!("  {glyph} {word}")));
    if widths.op > 0 {
        let op = line.op.map(|op| op.to_string()).unwrap_or_default();
        spans.push(look.say(Tone::Muted, format!("  {op:wide$}", wide = widths.op)));
    }
    if widths.node > 0 {
        let name = cut_middle(node, widths.node, look.glyphs.ellipsis);
        let padding = " ".repeat(widths.node.saturating_sub(width(&name)));
        spans.push(look.say(Tone::Accent, format!("  {name}{padding}")));
    }
    spans.push(look.say(Tone::Text, format!("  {}", line.text)));
    Line::from(spans)
}
