//! Drawing shared by all panes: the title row, the empty state and dimming.

use super::look::FrameStyle;
use super::text::{columns, cut_line, line_width, wrap};
use super::theme::Tone;
use crate::console::layout::{first_row, inset};
use crate::console::model::{Model, Pane};
use crate::console::mouse::Spot;
use ratatui::buffer::Buffer;
use ratatui::layout::Rect;
use ratatui::style::Modifier;
use ratatui::text::{Line, Span};

/// The contents of a pane's title row.
#[derive(Debug, Clone)]
pub struct Title<'a> {
    /// The pane, which determines the number and name shown.
    pub pane: Pane,
    /// Items after the name, such as counts.
    pub after: Vec<Span<'a>>,
    /// Right-aligned items, such as the filter and sort order. Later items are dropped if they do not fit.
    pub right: Vec<Span<'a>>,
}

fn name(pane: Pane) -> &'static str {
    match pane {
        Pane::Nodes => "Nodes",
        Pane::Etcd => "Etcd",
        Pane::Budgets => "Budgets",
        Pane::Log => "Log",
        Pane::Run => "Run",
        Pane::RollingUpdate => "Rolling update",
    }
}

/// Returns the digit that focuses `pane`.
pub fn number(pane: Pane) -> usize {
    Pane::ALL.iter().position(|known| *known == pane).map_or(0, |at| at + 1)
}

/// Draws the title row and returns the remaining area for the body.
pub fn open(look: &FrameStyle, model: &Model, buf: &mut Buffer, area: Rect, title: Title<'_>) -> Rect {
    look.spot(area, Spot::Pane(title.pane));
    let (row, body) = first_row(area);
    let focused = model.focus == title.pane && model.dialogs.is_empty();
    let wide = usize::from(row.width);
    let number = format!(" {} ", number(title.pane));
    let (number, tone) = if focused {
        let style = look.theme.of(Tone::Accent).add_modifier(Modifier::REVERSED);
        (Span::styled(number, style), Tone::Accent)
    } else {
        (look.say(Tone::Muted, number), Tone::Strong)
    };
    let mut left = vec![number, look.say(tone, format!(" {} ", name(title.pane)))];
    for (at, span) in title.after.into_iter().enumerate() {
        if at > 0 {
            left.push(look.say(Tone::Faint, format!("{} ", look.glyphs.dot)));
        }
        left.push(span);
        left.push(Span::raw(" "));
    }
    let left = cut_line(Line::from(left), wide, look.glyphs.ellipsis);
    let taken = columns(line_width(&left));
    look.put(buf, row, left);
    right(look, buf, row, taken, title.right);
    body
}

fn right(look: &FrameStyle, buf: &mut Buffer, row: Rect, taken: u16, facts: Vec<Span<'_>>) {
    let mut room = usize::from(row.width.saturating_sub(taken));
    let mut kept = Vec::new();
    for fact in facts {
        let wide = super::text::width(&fact.content) + 2;
        if wide > room {
            break;
        }
        room -= wide;
        kept.push(Span::raw("  "));
        kept.push(fact);
    }
    if !kept.is_empty() {
        look.put_right(buf, row, Line::from(kept));
    }
}

/// Draws `text` as the placeholder of an empty pane.
pub fn say_empty(look: &FrameStyle, buf: &mut Buffer, body: Rect, tone: Tone, text: &str) {
    let place = inset(body, 2);
    let lines = wrap(text, usize::from(place.width));
    look.put_all(buf, place, lines.into_iter().map(|line| look.line(tone, line)));
}

/// Dims an area whose content is stale or covered by a dialog.
pub fn veil(look: &FrameStyle, buf: &mut Buffer, body: Rect) {
    let body = body.intersection(buf.area);
    for y in body.top()..body.bottom() {
        for x in body.left()..body.right() {
            if let Some(cell) = buf.cell_mut((x, y)) {
                let bg = cell.style().bg;
                cell.set_style(ratatui::style::Style::reset());
                cell.set_style(look.theme.stale());
                if let Some(bg) = bg {
                    cell.set_bg(bg);
                }
            }
        }
    }
}
