//! Draws detail pages and message boxes.

use super::facts;
use super::sheet::{Sheet, room};
use crate::console::dialog::{Message, Page, Subject};
use crate::console::model::Model;
use crate::console::page;
use crate::console::view::look::FrameStyle;
use crate::console::view::text::wrap;
use crate::console::view::theme::Tone;
use crate::domain::log::Level;
use ratatui::buffer::Buffer;
use ratatui::layout::Rect;

/// Draws a detail page from the current state of the model.
pub fn page(look: &FrameStyle, model: &Model, buf: &mut Buffer, area: Rect, shown: &Page) {
    let room = room(area, 100);
    let body = facts::lines(look, &page::facts(model, &shown.subject), room);
    let keys = match &shown.subject {
        Subject::Pod(_) => "l log   B budget   j k scroll   y copy   Esc close",
        _ => "j k scroll   y copy   Esc close",
    };
    let bottom = vec![look.line(Tone::Muted, keys)];
    let title = page::title(&shown.subject);
    Sheet { title, tone: Tone::Accent, body, asks: false, scroll: Some(shown.scroll), bottom, room }
        .draw(look, buf, area);
}

/// Draws a message that the user must dismiss.
pub fn message(look: &FrameStyle, buf: &mut Buffer, area: Rect, message: &Message) {
    let room = room(area, 78);
    let (tone, glyph) = match message.level {
        Level::Info => (Tone::Accent, look.glyphs.good),
        Level::Warn => (Tone::Warn, look.glyphs.warn),
        Level::Error => (Tone::Bad, look.glyphs.bad),
    };
    let lines = message.lines.iter().flat_map(|line| wrap(line, room));
    let body = lines.map(|line| look.line(Tone::Text, line)).collect();
    let bottom = vec![look.line(Tone::Muted, "Esc or Enter closes")];
    let title = format!("{glyph} {}", message.title);
    Sheet { title, tone, body, asks: false, scroll: None, bottom, room }.draw(look, buf, area);
}
