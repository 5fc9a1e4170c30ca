//! Draws the command line and its suggestions.

use super::sheet::frame;
use crate::console::dialog::PaletteDialog;
use crate::console::layout::{inset, rows, split_bottom};
use crate::console::list::window;
use crate::console::model::Model;
use crate::console::palette::suggestions;
use crate::console::view::look::FrameStyle;
use crate::console::view::text::columns;
use crate::console::view::theme::Tone;
use ratatui::buffer::Buffer;
use ratatui::layout::Rect;
use ratatui::text::{Line, Span};

const MOST: usize = 8;

/// Draws the command line at the bottom of `area`.
pub fn draw(look: &FrameStyle, model: &Model, buf: &mut Buffer, area: Rect, palette: &PaletteDialog) {
    let offers = suggestions(model, &palette.text);
    let shown = offers.len().min(MOST).min(usize::from(area.height.saturating_sub(4)));
    let range = window(Some(palette.at.unwrap_or(0)), offers.len(), shown);
    let tall = columns(shown) + 3 + u16::from(palette.notice.is_some());
    let (_, place) = split_bottom(area, tall);
    let title = match offers.len() {
        many if many > shown => format!("Command ({}-{} of {many}, PgDn)", range.start + 1, range.end),
        _ => "Command".to_owned(),
    };
    frame(look, buf, place, &title, Tone::Accent);
    let inner = Rect { y: place.y + 1, height: place.height.saturating_sub(2), ..place };
    let wide = offers.iter().map(|offer| super::super::text::width(&offer.text)).max().unwrap_or(0);
    let mut lines = Vec::new();
    for (at, offer) in offers.iter().enumerate().skip(range.start).take(shown) {
        let chosen = palette.at == Some(at);
        let cursor = if chosen { look.glyphs.selected } else { " " };
        let tone = if chosen { Tone::Strong } else { Tone::Text };
        lines.push(Line::from(vec![
            look.say(Tone::Accent, format!("{cursor} ")),
            look.say(tone, format!("{:wide$}", offer.text)),
            look.say(Tone::Muted, format!("  {}", offer.help)),
        ]));
    }
    if let Some(notice) = &palette.notice {
        lines.push(look.line(Tone::Warn, format!("{} {notice}", look.glyphs.warn)));
    }
    lines.push(Line::from(vec![
        look.say(Tone::Accent, ":"),
        Span::raw(palette.text.clone()),
        Span::styled(" ", look.theme.of(Tone::Call)),
        look.say(Tone::Muted, "   Tab completes, Enter runs, Esc closes"),
    ]));
    for (row, line) in rows(inset(inner, 2)).zip(lines) {
        look.put(buf, row, line);
    }
    for (row, at) in rows(inset(inner, 1)).zip(range) {
        if palette.at == Some(at) {
            look.select(buf, row, true);
        }
    }
}
