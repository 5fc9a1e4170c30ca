//! Draws detail pages and message boxes.

use super::facts;
use super::sheet::{Sheet, content_width};
use crate::dialog::{Message, Page};
use crate::page;
use crate::view::style::FrameStyle;
use crate::view::text::wrap;
use crate::view::theme::Tone;
use crate::{Model, Subject};
use pitstop_domain::Level;
use ratatui::buffer::Buffer;
use ratatui::layout::Rect;

/// Draws a detail page from the current state of the model.
pub fn draw_page(style: &FrameStyle, model: &Model, buf: &mut Buffer, area: Rect, dialog: &Page) {
    let max_width = content_width(area, 100);
    let body = facts::render(style, &page::facts(model, &dialog.subject), max_width);
    let keys = match &dialog.subject {
        Subject::Pod(_) => "l logs   B PDB   j k scroll   y copy   Esc close",
        _ => "j k scroll   y copy   Esc close",
    };
    let bottom = vec![style.line(Tone::Muted, keys)];
    let title = page::title(&dialog.subject);
    Sheet {
        title,
        tone: Tone::Accent,
        body,
        is_prompt: false,
        scroll: Some(dialog.scroll),
        bottom,
        max_width,
    }
    .draw(style, buf, area);
}

/// Draws a message that the user must dismiss.
pub fn draw_message(style: &FrameStyle, buf: &mut Buffer, area: Rect, message: &Message) {
    let max_width = content_width(area, 78);
    let (tone, glyph) = match message.level {
        Level::Info => (Tone::Accent, style.glyphs.good),
        Level::Warn => (Tone::Warn, style.glyphs.warn),
        Level::Error => (Tone::Bad, style.glyphs.bad),
    };
    let lines = message.lines.iter().flat_map(|line| wrap(line, max_width));
    let body = lines.map(|line| style.line(Tone::Text, line)).collect();
    let bottom = vec![style.line(Tone::Muted, "Esc or Enter close")];
    let title = format!("{glyph} {}", message.title);
    Sheet { title, tone, body, is_prompt: false, scroll: None, bottom, max_width }.draw(style, buf, area);
}
