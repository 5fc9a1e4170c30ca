//! The box shared by dialogs: a titled frame, a scrollable body and a footer that is always visible.

use super::cell::Tone;
use super::style::FrameStyle;
use super::text::{line_width, saturating_u16, truncate_line};
use crate::input::keymap::{Code, Key};
use crate::input::mouse::MouseTarget;
use crate::panes::layout::{inset, split_bottom, split_top};
use ratatui::buffer::Buffer;
use ratatui::layout::Rect;
use ratatui::style::Style;
use ratatui::text::{Line, Span};

/// The contents of a dialog box.
#[derive(Debug)]
pub struct Sheet<'a> {
    pub title: String,
    pub tone: Tone,
    pub body: Vec<Line<'a>>,
    /// The first visible line of the body, or `None` if it cannot be scrolled.
    pub scroll: Option<usize>,
    /// Whether the dialog needs an answer. Prompts show their scroll hint on the body's last row.
    pub is_prompt: bool,
    /// Lines pinned to the bottom, such as input fields and key hints.
    pub bottom: Vec<Line<'a>>,
    /// The text width that the body was wrapped to.
    pub max_width: usize,
}

/// The number of blank columns between the frame and the text.
const MARGIN: u16 = 2;

/// Returns the width available for a sheet's text in `area`, capped at `max`.
pub fn content_width(area: Rect, max: u16) -> usize {
    usize::from(area.width.min(max + 2 * (MARGIN + 1)).saturating_sub(2 * (MARGIN + 1)))
}

impl Sheet<'_> {
    /// Draws the sheet centered in `area` and returns its layout.
    pub fn draw(self, style: &FrameStyle, buf: &mut Buffer, area: Rect) -> SheetLayout {
        let bottom = saturating_u16(self.bottom.len());
        let gap = u16::from(bottom > 0);
        let outer_width = (saturating_u16(self.max_width) + 2 * (MARGIN + 1)).min(area.width);
        let height = saturating_u16(self.body.len()).saturating_add(bottom + gap + 4).min(area.height);
        let rect = Rect {
            x: area.x + (area.width - outer_width) / 2,
            y: area.y + (area.height - height) / 2,
            width: outer_width,
            height,
        };
        style.add_click_target(rect, MouseTarget::Dialog);
        draw_frame(style, buf, rect, &self.title, self.tone);

        let inner = Rect {
            x: rect.x + 1.min(rect.width),
            y: rect.y + 1.min(rect.height),
            width: rect.width.saturating_sub(2),
            height: rect.height.saturating_sub(2),
        };

        // When space is short, the blank rows at the top and bottom are dropped first.
        let needed = saturating_u16(self.body.len()).saturating_add(bottom + gap);
        let padding = u16::from(inner.height >= needed.saturating_add(2));
        let (_, inner) = split_top(inner, padding);
        let (inner, _) = split_bottom(inner, padding);
        let inner = inset(inner, MARGIN);
        let (body, pinned) = split_bottom(inner, bottom);
        let (body, _) = split_bottom(body, gap.min(body.height.saturating_sub(1)));
        let first_line = draw_body(style, buf, body, self.body, self.scroll, self.is_prompt);

        style.draw_lines(buf, pinned, self.bottom);
        if !self.is_prompt && bottom > 0 {
            style.add_click_target(
                Rect { y: pinned.bottom() - 1, height: 1, ..pinned },
                MouseTarget::Key(Key::new(Code::Esc)),
            );
        }
        SheetLayout { frame: rect, body, first_line, pinned }
    }
}

/// The areas of a sheet after it has been drawn.
#[derive(Debug, Clone, Copy)]
pub struct SheetLayout {
    /// The whole sheet, including its border.
    pub frame: Rect,
    pub body: Rect,
    /// The first visible line of the body.
    pub first_line: usize,
    pub pinned: Rect,
}

/// Draws the lines that fit, with an indicator if some are hidden. Returns the index of the first visible
/// line.
pub(crate) fn draw_body(
    style: &FrameStyle,
    buf: &mut Buffer,
    area: Rect,
    lines: Vec<Line<'_>>,
    scroll: Option<usize>,
    is_prompt: bool,
) -> usize {
    let height = usize::from(area.height);
    let total = lines.len();
    // In a prompt, the scroll indicator takes up the last row.
    let indicator = usize::from(is_prompt && total > height);
    let first_line = scroll.unwrap_or(0).min((total + indicator).saturating_sub(height));
    let below = total.saturating_sub(first_line + height);
    style.draw_lines(buf, area, lines.into_iter().skip(first_line));
    if height == 0 || (below == 0 && first_line == 0) {
        return first_line;
    }

    let last = Rect { y: area.bottom() - 1, height: 1, ..area };
    if scroll.is_some() && !is_prompt {
        // Draw the position above the body so that it hides no text.
        let indicator = format!(" {}-{} of {total} ", first_line + 1, first_line + height);
        let above = Rect { y: area.y.saturating_sub(1), height: 1, ..area };
        style.draw_line_right(buf, above, style.line(Tone::Muted, indicator));
        return first_line;
    }

    clear_area(buf, last);
    let hidden = total.saturating_sub((first_line + height).saturating_sub(1));
    let indicator = match (is_prompt, hidden) {
        (true, 0) => "end   PgUp back".to_owned(),
        (true, _) => format!("{} {hidden} more: PgDn", style.glyphs.down),
        (false, _) => format!("{} {hidden} more (enlarge the terminal)", style.glyphs.down),
    };
    style.draw_line(buf, last, style.line(Tone::Warn, indicator));
    first_line
}

/// Clears `rect` and draws a titled border around it.
pub fn draw_frame(style: &FrameStyle, buf: &mut Buffer, rect: Rect, title: &str, tone: Tone) {
    clear_area(buf, rect);
    if rect.width < 4 || rect.height < 2 {
        return;
    }

    let [top_left, top_right, bottom_left, bottom_right] = style.glyphs.corners;
    let horizontal = style.glyphs.rule.repeat(usize::from(rect.width - 2));
    let edge = |left: &str, right: &str| style.line(tone, format!("{left}{horizontal}{right}"));
    style.draw_line(buf, rect, edge(top_left, top_right));
    style.draw_line(buf, Rect { y: rect.bottom() - 1, ..rect }, edge(bottom_left, bottom_right));

    for y in rect.y + 1..rect.bottom() - 1 {
        for x in [rect.x, rect.right() - 1] {
            style.draw_line(buf, Rect { x, y, width: 1, height: 1 }, style.line(tone, style.glyphs.bar));
        }
    }

    let title = Line::from(vec![
        Span::raw(" "),
        style.span(tone, style.names.fit_sentence(title, usize::from(rect.width).saturating_sub(6))),
        Span::raw(" "),
    ]);
    let title = truncate_line(title, usize::from(rect.width - 4), style.glyphs.ellipsis);
    let title_width = saturating_u16(line_width(&title));
    style.draw_line(buf, Rect { x: rect.x + 2, width: title_width, ..rect }, title);
}

/// Fills the border around `frame` with red, which only the dialog for an irreversible action uses.
pub fn mark_dangerous(style: &FrameStyle, buf: &mut Buffer, frame: Rect) {
    let right = frame.right().saturating_sub(1);
    let bottom = frame.bottom().saturating_sub(1);
    let row = Rect { height: 1, ..frame };
    let column = Rect { width: 1, ..frame };
    for edge in [row, Rect { y: bottom, ..row }, column, Rect { x: right, ..column }] {
        buf.set_style(edge, style.theme.danger());
    }
}

/// Resets the content and style of every cell in `rect`.
pub fn clear_area(buf: &mut Buffer, rect: Rect) {
    let rect = rect.intersection(buf.area);
    for y in rect.top()..rect.bottom() {
        for x in rect.left()..rect.right() {
            if let Some(cell) = buf.cell_mut((x, y)) {
                cell.reset();
            }
        }
    }
    buf.set_style(rect, Style::reset());
}
