//! Draws the container log viewer.

use super::sheet::frame;
use crate::console::layout::{inset, rows, split_bottom};
use crate::console::model::Model;
use crate::console::mouse::Spot;
use crate::console::tail::{Tail, TailState};
use crate::console::view::look::FrameStyle;
use crate::console::view::text::wrap;
use crate::console::view::theme::Tone;
use ratatui::buffer::Buffer;
use ratatui::layout::Rect;
use ratatui::text::{Line, Span};
use std::collections::VecDeque;

/// Draws the log viewer over the panes.
pub fn draw(look: &FrameStyle, model: &Model, buf: &mut Buffer, area: Rect, tail: &Tail) {
    look.spot(area, Spot::Dialog);
    let container = tail.container.as_deref().map(|name| format!(", container {name}")).unwrap_or_default();
    let before = if tail.previous { ", before its last restart" } else { "" };
    frame(look, buf, area, &format!("log of {}{container}{before}", tail.pod), Tone::Accent);
    let inner = Rect {
        x: area.x + 1,
        y: area.y + 1,
        width: area.width.saturating_sub(2),
        height: area.height.saturating_sub(2),
    };
    let (body, keys) = split_bottom(inner, 1);
    bottom(look, buf, inset(keys, 1), tail);
    let body = inset(body, 1);
    let lines = model.tail.visible(&tail.filter);
    let (tone, state) = words(model, tail, lines.is_empty());
    let edge = Rect { y: area.bottom().saturating_sub(1), height: 1, ..inner };
    look.put_right(buf, edge, look.line(tone, format!(" {state} ")));
    if lines.is_empty() {
        let said = match &model.tail.state {
            TailState::Failed(report) => wrap(&report.line(), usize::from(body.width)),
            _ => vec![state],
        };
        return look.put_all(buf, body, said.into_iter().map(|line| look.line(tone, line)));
    }
    let end = tail.last.map_or(lines.len(), |last| lines.partition_point(|(number, _)| *number <= last));
    let shown = fill(&lines, end, usize::from(body.width), usize::from(body.height));
    for (row, line) in rows(body).zip(shown) {
        look.put(buf, row, look.line(Tone::Text, line));
    }
}

/// Wraps the lines before `end` to fill `height` rows, continuing past `end` if there are too few.
fn fill(lines: &[(u64, &str)], end: usize, wide: usize, tall: usize) -> VecDeque<String> {
    let mut shown = VecDeque::new();
    for (_, line) in lines.iter().take(end).rev() {
        for part in wrap(line, wide).into_iter().rev() {
            shown.push_front(part);
        }
        if shown.len() >= tall {
            break;
        }
    }
    while shown.len() > tall {
        shown.pop_front();
    }
    for (_, line) in lines.iter().skip(end) {
        if shown.len() >= tall {
            break;
        }
        shown.extend(wrap(line, wide));
    }
    shown
}

fn words(model: &Model, tail: &Tail, is_empty: bool) -> (Tone, String) {
    let (tone, words) = match &model.tail.state {
        TailState::Opening => (Tone::Busy, "asking for the log"),
        TailState::Failed(_) if is_empty => (Tone::Bad, "no log"),
        TailState::Failed(_) => (Tone::Bad, "stopped. r read again"),
        _ if is_empty && !tail.filter.is_empty() => (Tone::Muted, crate::console::view::listing::NO_MATCH),
        _ if is_empty => (Tone::Muted, "empty"),
        TailState::Ended if tail.last.is_none() => (Tone::Muted, "the end"),
        TailState::Open if tail.last.is_none() => (Tone::Good, "follows"),
        _ => (Tone::Muted, "f follows"),
    };
    (tone, words.to_owned())
}

fn bottom(look: &FrameStyle, buf: &mut Buffer, place: Rect, tail: &Tail) {
    if tail.is_typing {
        let line = Line::from(vec![
            look.say(Tone::Accent, "/"),
            Span::raw(tail.filter.as_str()),
            Span::styled(" ", look.theme.of(Tone::Call)),
            look.say(Tone::Muted, "  Enter keep   Esc clear"),
        ]);
        return look.put(buf, place, line);
    }
    let mut spans = Vec::new();
    if !tail.filter.is_empty() {
        spans.push(look.say(Tone::Accent, format!("/{}  ", tail.filter)));
    }
    let before = if tail.previous { "p now" } else { "p previous" };
    let keys = format!("j k scroll  f follow  c container  {before}  / filter  y copy  Esc close");
    spans.push(look.say(Tone::Muted, keys));
    look.put(buf, place, Line::from(spans));
}
