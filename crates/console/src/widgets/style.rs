//! The theme and glyphs of a frame, with the text and drawing helpers that every pane uses.

use super::cell::{Cell, StatusBadge, Tone};
use super::glyph::Glyphs;
use super::names::Names;
use super::text;
use super::theme::Palette;
use crate::input::mouse::MouseTarget;
use crate::panes::layout::rows;
use ratatui::buffer::Buffer;
use ratatui::layout::Rect;
use ratatui::style::{Color, Style};
use ratatui::text::{Line, Span};
use std::borrow::Cow;
use std::cell::RefCell;

/// The theme and glyphs used to draw one frame.
#[derive(Debug)]
pub struct FrameStyle {
    pub theme: Palette,
    pub glyphs: &'static Glyphs,
    pub names: Names,
    /// The clickable areas in drawing order, or `None` if they are not being collected.
    pub click_targets: Option<RefCell<Vec<(Rect, MouseTarget)>>>,
}

impl FrameStyle {
    /// Registers `area` as clickable, if click targets are being collected.
    pub fn add_click_target(&self, area: Rect, target: MouseTarget) {
        if let Some(targets) = &self.click_targets {
            targets.borrow_mut().push((area, target));
        }
    }

    /// Discards the click targets registered so far, because a dialog covers them.
    pub fn clear_click_targets(&self) {
        if let Some(targets) = &self.click_targets {
            targets.borrow_mut().clear();
        }
    }

    /// Returns `text` as a span styled with `tone`.
    pub fn span<'a>(&self, tone: Tone, text: impl Into<Cow<'a, str>>) -> Span<'a> {
        Span::styled(text, self.theme.style(tone))
    }

    /// Returns `text` as a line styled with `tone`.
    pub fn line<'a>(&self, tone: Tone, text: impl Into<Cow<'a, str>>) -> Line<'a> {
        Line::from(self.span(tone, text))
    }

    /// Returns a glyph followed by its label, such as `● Ready`.
    pub fn state_span<'a>(&self, tone: Tone, glyph: &str, label: &str) -> Span<'a> {
        self.span(tone, format!("{glyph} {label}"))
    }

    /// Converts a table cell to a styled line.
    pub fn cell_line<'a>(&self, cell: Cell) -> Line<'a> {
        Line::from(cell.into_iter().map(|(tone, text)| self.span(tone, text)).collect::<Vec<_>>())
    }

    /// Renders a state badge. Good states use the plain text tone so that problems stand out.
    pub fn badge_span<'a>(&self, badge: &StatusBadge) -> Span<'a> {
        let tone = if badge.tone == Tone::Good { Tone::Text } else { badge.tone };
        self.state_span(tone, badge.glyph, &badge.label)
    }

    /// Draws `line` on the first row of `area`.
    pub fn draw_line(&self, buf: &mut Buffer, area: Rect, line: Line<'_>) {
        text::draw_line(buf, area, line, self.glyphs.ellipsis);
    }

    /// Shortens the names in `line` if it is wider than `columns`.
    pub fn shorten_names<'a>(&self, mut line: Line<'a>, columns: usize) -> Line<'a> {
        if text::line_width(&line) > columns {
            for span in &mut line.spans {
                span.content = self.names.shorten_in(&span.content).into();
            }
        }
        line
    }

    /// Like `draw_line`, but shortens names before it truncates.
    pub fn draw_sentence(&self, buf: &mut Buffer, area: Rect, line: Line<'_>) {
        self.draw_line(buf, area, self.shorten_names(line, area.width.into()));
    }

    /// Shortens a sentence so that it wraps to at most `rows` lines.
    pub fn fit_rows(&self, sentence: &str, columns: usize, rows: usize) -> String {
        let mut lines = self.wrap_sentence(sentence, columns);
        if rows <= 1 {
            return self.names.fit_sentence(sentence, columns);
        }
        if lines.len() > rows {
            let rest = lines.split_off(rows - 1).join(" ");
            lines.push(self.names.fit_sentence(&rest, columns));
        }
        lines.join(" ")
    }

    /// Wraps a sentence, with short names if it needs more than one line.
    pub fn wrap_sentence(&self, sentence: &str, columns: usize) -> Vec<String> {
        text::wrap(&self.names.shorten_to(sentence, columns), columns)
    }

    /// Draws `line` right-aligned on the first row of `area` and returns its width.
    pub fn draw_line_right(&self, buf: &mut Buffer, area: Rect, line: Line<'_>) -> u16 {
        text::draw_line_right(buf, area, line, self.glyphs.ellipsis)
    }

    /// Draws as many of `lines` as fit, from the top of `area`.
    pub fn draw_lines<'a>(&self, buf: &mut Buffer, area: Rect, lines: impl IntoIterator<Item = Line<'a>>) {
        for (row, line) in rows(area).zip(lines) {
            self.draw_line(buf, row, line);
        }
    }

    /// Applies the selection style to `row`, except for cells that have their own background.
    pub fn highlight_row(&self, buf: &mut Buffer, row: Rect) {
        let style = self.theme.selection();
        let row = row.intersection(buf.area);
        for x in row.left()..row.right() {
            if let Some(cell) = buf.cell_mut((x, row.y))
                && cell.bg == Color::Reset
            {
                // The terminal's default foreground may match the selection background.
                let fg = if cell.fg == Color::Reset { style.fg } else { None };
                cell.set_style(Style { fg, ..style });
            }
        }
    }

    /// Renders a progress bar that is `columns` wide.
    pub fn gauge<'a>(&self, done: u64, total: u64, columns: usize) -> Vec<Span<'a>> {
        let share = u128::from(done.min(total)) * columns as u128 / u128::from(total.max(1));
        let filled = usize::try_from(share).unwrap_or(columns);
        vec![
            self.span(Tone::Accent, self.glyphs.full.repeat(filled)),
            self.span(Tone::Faint, self.glyphs.empty.repeat(columns - filled)),
        ]
    }
}
