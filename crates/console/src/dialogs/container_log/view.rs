//! Draws the container log viewer.

use super::{LogViewer, TailState};
use crate::input::mouse::MouseTarget;
use crate::model::Model;
use crate::panes::layout::{inset, rows, split_bottom};
use crate::widgets::cell::Tone;
use crate::widgets::field;
use crate::widgets::sheet::draw_frame;
use crate::widgets::style::FrameStyle;
use crate::widgets::text::wrap;
use ratatui::buffer::Buffer;
use ratatui::layout::Rect;
use ratatui::text::Line;
use std::collections::VecDeque;

/// Draws the log viewer over the panes.
pub fn draw(style: &FrameStyle, model: &Model, buf: &mut Buffer, area: Rect, viewer: &LogViewer) {
    style.add_click_target(area, MouseTarget::Dialog);
    let container = viewer.container.as_deref().map(|name| format!(", container {name}")).unwrap_or_default();
    let previous = if viewer.previous { " (previous)" } else { "" };
    draw_frame(style, buf, area, &format!("logs for {}{container}{previous}", viewer.pod), Tone::Accent);

    let inner = Rect {
        x: area.x + 1,
        y: area.y + 1,
        width: area.width.saturating_sub(2),
        height: area.height.saturating_sub(2),
    };
    let (body, keys) = split_bottom(inner, 1);
    draw_footer(style, buf, inset(keys, 1), viewer);

    let body = inset(body, 1);
    let lines = model.tail.visible(&viewer.filter);
    let (tone, state) = stream_status(model, viewer, lines.is_empty());
    let edge = Rect { y: area.bottom().saturating_sub(1), height: 1, ..inner };
    style.draw_line_right(buf, edge, style.line(tone, format!(" {state} ")));

    if lines.is_empty() {
        let message_lines = match &model.tail.state {
            TailState::Failed(report) => wrap(&report.to_line(), usize::from(body.width)),
            _ => vec![state],
        };
        return style.draw_lines(buf, body, message_lines.into_iter().map(|line| style.line(tone, line)));
    }

    let end = viewer.last.map_or(lines.len(), |last| lines.partition_point(|(number, _)| *number <= last));
    let visible = visible_lines(&lines, end, usize::from(body.width), usize::from(body.height));
    for (row, line) in rows(body).zip(visible) {
        style.draw_line(buf, row, style.line(Tone::Text, line));
    }
}

/// Wraps the lines before `end` to fill `height` rows, continuing past `end` if there are too few.
fn visible_lines(lines: &[(u64, &str)], end: usize, max_width: usize, height: usize) -> VecDeque<String> {
    let mut visible = VecDeque::new();
    for (_, line) in lines.iter().take(end).rev() {
        for part in wrap(line, max_width).into_iter().rev() {
            visible.push_front(part);
        }
        if visible.len() >= height {
            break;
        }
    }

    while visible.len() > height {
        visible.pop_front();
    }
    for (_, line) in lines.iter().skip(end) {
        if visible.len() >= height {
            break;
        }
        visible.extend(wrap(line, max_width));
    }
    visible
}

fn stream_status(model: &Model, viewer: &LogViewer, is_empty: bool) -> (Tone, String) {
    let (tone, status) = match &model.tail.state {
        TailState::Opening => (Tone::Busy, "loading logs"),
        TailState::Failed(_) if is_empty => (Tone::Bad, "logs unavailable"),
        TailState::Failed(_) => (Tone::Bad, "stopped; r reload"),
        _ if is_empty && !viewer.filter.is_empty() => (Tone::Muted, crate::panes::listing::NO_MATCH),
        _ if is_empty => (Tone::Muted, "empty"),
        TailState::Ended if viewer.last.is_none() => (Tone::Muted, "end of log"),
        TailState::Open if viewer.last.is_none() => (Tone::Good, "following"),
        _ => (Tone::Muted, "f follow"),
    };
    (tone, status.to_owned())
}

fn draw_footer(style: &FrameStyle, buf: &mut Buffer, area: Rect, viewer: &LogViewer) {
    if viewer.is_typing {
        let line = field::line(style, "/", &viewer.filter, "  Enter apply   Esc clear", area.width.into());
        return style.draw_line(buf, area, line);
    }

    let mut spans = Vec::new();
    if !viewer.filter.is_empty() {
        spans.push(style.span(Tone::Accent, format!("/{}  ", viewer.filter)));
    }

    let previous = if viewer.previous { "p current" } else { "p previous" };
    let keys = format!("{previous}  d describe  c container  f follow  / filter  y copy  Esc close");
    spans.push(style.span(Tone::Muted, keys));
    style.draw_line(buf, area, Line::from(spans));
}
