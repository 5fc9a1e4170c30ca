//! The theme and glyphs of a frame, with the text and drawing helpers that every pane uses.

use super::text;
use super::theme::{Palette, Tone};
use crate::console::cell::{Cell, Shown};
use crate::console::glyph::Glyphs;
use crate::console::layout::rows;
use crate::console::mouse::Spot;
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
    /// The clickable areas in drawing order, or `None` if they are not being collected.
    pub spots: Option<RefCell<Vec<(Rect, Spot)>>>,
}

impl FrameStyle {
    /// Registers `area` as clickable, if click targets are being collected.
    pub fn spot(&self, place: Rect, spot: Spot) {
        if let Some(spots) = &self.spots {
            spots.borrow_mut().push((place, spot));
        }
    }

    /// Discards the click targets registered so far, because a dialog covers them.
    pub fn cover(&self) {
        if let Some(spots) = &self.spots {
            spots.borrow_mut().clear();
        }
    }

    /// Returns `text` as a span styled with `tone`.
    pub fn say<'a>(&self, tone: Tone, text: impl Into<Cow<'a, str>>) -> Span<'a> {
        Span::styled(text, self.theme.of(tone))
    }

    /// Returns `text` as a line styled with `tone`.
    pub fn line<'a>(&self, tone: Tone, text: impl Into<Cow<'a, str>>) -> Line<'a> {
        Line::from(self.say(tone, text))
    }

    /// Returns a glyph followed by its label, such as `● Ready`.
    pub fn state<'a>(&self, tone: Tone, glyph: &str, word: &str) -> Span<'a> {
        self.say(tone, format!("{glyph} {word}"))
    }

    /// Converts a table cell to a styled line.
    pub fn cell<'a>(&self, cell: Cell) -> Line<'a> {
        Line::from(cell.into_iter().map(|(tone, text)| self.say(tone, text)).collect::<Vec<_>>())
    }

    /// Renders a state badge. Good states use the plain text tone so that problems stand out.
    pub fn shown<'a>(&self, shown: &Shown) -> Span<'a> {
        let tone = if shown.tone == Tone::Good { Tone::Text } else { shown.tone };
        self.state(tone, shown.glyph, &shown.word)
    }

    /// Draws `line` on the first row of `area`.
    pub fn put(&self, buf: &mut Buffer, area: Rect, line: Line<'_>) {
        text::put(buf, area, line, self.glyphs.ellipsis);
    }

    /// Draws `line` right-aligned on the first row of `area` and returns its width.
    pub fn put_right(&self, buf: &mut Buffer, area: Rect, line: Line<'_>) -> u16 {
        text::put_right(buf, area, line, self.glyphs.ellipsis)
    }

    /// Draws as many of `lines` as fit, from the top of `area`.
    pub fn put_all<'a>(&self, buf: &mut Buffer, area: Rect, lines: impl IntoIterator<Item = Line<'a>>) {
        for (row, line) in rows(area).zip(lines) {
            self.put(buf, row, line);
        }
    }

    /// Applies the selection style to `row`, except for cells that have their own background.
    pub fn select(&self, buf: &mut Buffer, row: Rect, focused: bool) {
        let style = self.theme.selection(focused);
        let row = row.intersection(buf.area);
        for x in row.left()..row.right() {
            if let Some(cell) = buf.cell_mut((x, row.y))
                && cell.bg == Color::Reset
            {
                // The terminal's default foreground may match the selection background.
                let ink = if cell.fg == Color::Reset { style.fg } else { None };
                cell.set_style(Style { fg: ink, ..style });
            }
        }
    }

    /// Renders a progress bar that is `columns` wide.
    pub fn gauge<'a>(&self, done: u64, total: u64, columns: usize) -> Vec<Span<'a>> {
        let share = u128::from(done.min(total)) * columns as u128 / u128::from(total.max(1));
        let full = usize::try_from(share).unwrap_or(columns);
        vec![
            self.say(Tone::Accent, self.glyphs.full.repeat(full)),
            self.say(Tone::Faint, self.glyphs.empty.repeat(columns - full)),
        ]
    }
}
