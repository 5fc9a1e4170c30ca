//! Drawing shared by all panes: the title row, the empty state and dimming.

use super::style::FrameStyle;
use super::text::{line_width, saturating_u16, truncate_line, wrap};
use super::theme::Tone;
use crate::layout::{first_row, inset};
use crate::{Model, MouseTarget, Pane};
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
        Pane::Etcd => "etcd",
        Pane::Budgets => "PDBs",
        Pane::Log => "Log",
        Pane::Run => "Run",
        Pane::RollingUpdate => "Rolling update",
    }
}

/// Returns the digit that focuses `pane`.
pub fn number(pane: Pane) -> usize {
    Pane::ALL.iter().position(|other| *other == pane).map_or(0, |index| index + 1)
}

/// Draws the title row and returns the remaining area for the body.
pub fn draw_title(style: &FrameStyle, model: &Model, buf: &mut Buffer, area: Rect, title: Title<'_>) -> Rect {
    style.add_click_target(area, MouseTarget::Pane(title.pane));
    let (row, body) = first_row(area);
    let focused = model.focus == title.pane && model.dialogs.is_empty();
    let row_width = usize::from(row.width);
    let number = format!(" {} ", number(title.pane));
    let (number, tone) = if focused {
        let number_style = style.theme.style(Tone::Accent).add_modifier(Modifier::REVERSED);
        (Span::styled(number, number_style), Tone::Accent)
    } else {
        (style.span(Tone::Muted, number), Tone::Strong)
    };
    let mut left = vec![number, style.span(tone, format!(" {} ", name(title.pane)))];
    for (index, span) in title.after.into_iter().enumerate() {
        if index > 0 {
            left.push(style.span(Tone::Faint, format!("{} ", style.glyphs.dot)));
        }
        left.push(span);
        left.push(Span::raw(" "));
    }
    let left = truncate_line(Line::from(left), row_width, style.glyphs.ellipsis);
    let used = saturating_u16(line_width(&left));
    style.draw_line(buf, row, left);
    draw_right_items(style, buf, row, used, title.right);
    body
}

fn draw_right_items(style: &FrameStyle, buf: &mut Buffer, row: Rect, used: u16, facts: Vec<Span<'_>>) {
    let mut available = usize::from(row.width.saturating_sub(used));
    let mut kept = Vec::new();
    for fact in facts {
        let item_width = super::text::width(&fact.content) + 2;
        if item_width > available {
            break;
        }
        available -= item_width;
        kept.push(Span::raw("  "));
        kept.push(fact);
    }
    if !kept.is_empty() {
        style.draw_line_right(buf, row, Line::from(kept));
    }
}

/// Draws `text` as the placeholder of an empty pane.
pub fn draw_empty(style: &FrameStyle, buf: &mut Buffer, body: Rect, tone: Tone, text: &str) {
    let area = inset(body, 2);
    let lines = wrap(text, usize::from(area.width));
    style.draw_lines(buf, area, lines.into_iter().map(|line| style.line(tone, line)));
}

/// Dims an area whose content is stale or covered by a dialog.
pub fn dim(style: &FrameStyle, buf: &mut Buffer, body: Rect) {
    let body = body.intersection(buf.area);
    for y in body.top()..body.bottom() {
        for x in body.left()..body.right() {
            if let Some(cell) = buf.cell_mut((x, y)) {
                let bg = cell.style().bg;
                cell.set_style(ratatui::style::Style::reset());
                cell.set_style(style.theme.stale());
                if let Some(bg) = bg {
                    cell.set_bg(bg);
                }
            }
        }
    }
}
