//! Drawing shared by all panes: the border with the title, the empty state and dimming.

use super::layout::{Border, PaneArea, first_row, inset, rows, split_bottom};
use crate::input::mouse::MouseTarget;
use crate::model::{Model, Pane};
use crate::widgets::cell::Tone;
use crate::widgets::style::FrameStyle;
use crate::widgets::text::{line_width, saturating_u16, truncate_line, width, wrap};
use ratatui::buffer::Buffer;
use ratatui::layout::Rect;
use ratatui::style::Modifier;
use ratatui::text::{Line, Span};

/// The contents of a pane's title row.
#[derive(Debug, Clone, Default)]
pub struct Title<'a> {
    /// The text that replaces the pane's name.
    pub name: Option<String>,
    /// Items after the name, such as counts.
    pub after: Vec<Span<'a>>,
    /// Right-aligned items, such as the filter and sort order. Later items are dropped if they do not fit.
    pub right: Vec<Span<'a>>,
}

impl Title<'_> {
    /// Drops the last counts if they do not fit in a pane of this width, because half a count says nothing.
    pub(super) fn drop_overflow(&mut self, pane: Pane, columns: u16) {
        // The corners, the pane's number and their spaces, less the separator that the first item lacks.
        const FIXED_WIDTH: usize = 4;
        const SEPARATOR_WIDTH: usize = 3;

        let needed = |items: &[Span<'_>]| {
            let counts: usize = items.iter().map(|item| width(&item.content) + SEPARATOR_WIDTH).sum();
            FIXED_WIDTH + name(pane).len() + counts
        };
        while self.after.len() > 2 && needed(&self.after) > usize::from(columns) {
            self.after.pop();
        }
    }
}

fn name(pane: Pane) -> &'static str {
    match pane {
        Pane::Nodes => "Nodes",
        Pane::Etcd => "etcd",
        Pane::Budgets => "PDBs",
        Pane::Log => "Log",
        Pane::Run => "Run",
        Pane::WatchedUpdate => "Rolling update",
    }
}

/// Returns the digit that focuses `pane`.
pub fn number(pane: Pane) -> usize {
    Pane::ALL.iter().position(|other| *other == pane).map_or(0, |index| index + 1)
}

/// Returns whether `pane` receives keys, and therefore shows a cursor.
pub fn is_focused(model: &Model, pane: Pane) -> bool {
    if model.step_prompt().is_some() {
        return pane == Pane::Run;
    }
    model.focus == pane && model.dialogs.is_empty()
}

/// Draws the pane's border and title, and returns the area inside.
pub fn draw_title(
    style: &FrameStyle,
    model: &Model,
    buf: &mut Buffer,
    area: PaneArea,
    title: Title<'_>,
) -> Rect {
    style.add_click_target(area.rect, MouseTarget::Pane(area.pane));
    let focused = is_focused(model, area.pane);
    draw_border(style, buf, area, if focused { Tone::Accent } else { Tone::Faint });

    let row = inset(first_row(area.rect).0, 1);
    let number = format!(" {} ", number(area.pane));
    let name = title.name.unwrap_or_else(|| name(area.pane).to_owned());
    let mut left = if focused {
        let accent = style.theme.style(Tone::Accent).add_modifier(Modifier::BOLD);
        vec![
            Span::styled(format!("{number}{name} "), accent.add_modifier(Modifier::REVERSED)),
            Span::raw(" "),
        ]
    } else {
        vec![style.span(Tone::Muted, number), style.span(Tone::Strong, format!("{name} "))]
    };

    for (index, span) in title.after.into_iter().enumerate() {
        left.extend((index > 0).then(|| style.span(Tone::Faint, format!("{} ", style.glyphs.dot))));
        left.extend([span, Span::raw(" ")]);
    }

    let left = truncate_line(
        style.shorten_names(Line::from(left), row.width.into()),
        row.width.into(),
        style.glyphs.ellipsis,
    );
    let mut available = usize::from(row.width.saturating_sub(saturating_u16(line_width(&left))));
    style.draw_line(buf, row, left);

    let fitting = title.right.into_iter().map_while(|item| {
        available = available.checked_sub(width(&item.content) + 2)?;
        Some([Span::raw(" "), item, Span::raw(" ")])
    });
    style.draw_line_right(buf, row, fitting.flatten().collect());
    area.body()
}

fn draw_border(style: &FrameStyle, buf: &mut Buffer, area: PaneArea, tone: Tone) {
    if area.border == Border::Line {
        return;
    }

    let glyphs = style.glyphs;
    let rect = area.rect;
    let rule = glyphs.rule.repeat(usize::from(rect.width.saturating_sub(2)));
    if area.border != Border::Frame {
        return style.draw_line(buf, inset(rect, 1), style.line(tone, rule));
    }

    for row in rows(rect) {
        style.draw_line(buf, row, style.line(tone, glyphs.bar));
        style.draw_line_right(buf, row, style.line(tone, glyphs.bar));
    }

    let [top_left, top_right, bottom_left, bottom_right] = glyphs.corners;
    style.draw_line(
        buf,
        split_bottom(rect, 1).1,
        style.line(tone, format!("{bottom_left}{rule}{bottom_right}")),
    );
    style.draw_line(buf, rect, style.line(tone, format!("{top_left}{rule}{top_right}")));
}

/// Draws a key hint into the bottom of the pane's frame, if it has one.
pub fn draw_hint(style: &FrameStyle, buf: &mut Buffer, area: PaneArea, hint: &str) {
    if area.border == Border::Frame {
        let row = inset(split_bottom(area.rect, 1).1, 1);
        style.draw_line_right(buf, row, style.line(Tone::Muted, format!(" {hint} ")));
    }
}

/// Draws `text` as the placeholder of an empty pane.
pub fn draw_empty(style: &FrameStyle, buf: &mut Buffer, body: Rect, tone: Tone, text: &str) {
    let area = inset(body, 1);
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
