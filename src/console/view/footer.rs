//! Draws the last two rows: the flash message, and the filter input or key hints.

use super::look::FrameStyle;
use super::text::{columns, line_width};
use super::theme::Tone;
use crate::console::keymap::{self, Hint};
use crate::console::layout::{inset, split_left};
use crate::console::model::Model;
use crate::console::mouse::Spot;
use crate::domain::log::Level;
use ratatui::buffer::Buffer;
use ratatui::layout::Rect;
use ratatui::text::{Line, Span};

/// Key hints are omitted below this width.
const LEAST: u16 = 14;

/// Draws the filter being edited, or else the key hints.
pub fn draw(look: &FrameStyle, model: &Model, buf: &mut Buffer, area: Rect) {
    if let Some(pane) = model.editing {
        let filter = model.lists.query(pane).filter.as_str();
        let line = Line::from(vec![
            look.say(Tone::Accent, " /"),
            Span::raw(filter),
            Span::styled(" ", look.theme.of(Tone::Call)),
            look.say(Tone::Muted, "  Enter keep   Esc clear"),
        ]);
        look.put(buf, area, line);
        return;
    }
    // An open dialog shows its own key hints.
    if model.dialogs.is_empty() && area.width >= LEAST {
        draw_hints(look, buf, area, &keymap::footer(model));
    }
}

/// Draws the flash message on its own row, so that the key hints stay in place.
pub fn message(look: &FrameStyle, model: &Model, buf: &mut Buffer, area: Rect) {
    let Some(flash) = &model.flash else { return };
    let (tone, glyph) = match flash.level {
        Level::Info => (Tone::Text, look.glyphs.good),
        Level::Warn => (Tone::Warn, look.glyphs.warn),
        Level::Error => (Tone::Bad, look.glyphs.bad),
    };
    super::dialog::wipe(buf, area);
    look.put(buf, area, look.line(tone, format!(" {glyph} {}", flash.text)));
}

/// Renders a key and its label. Unavailable keys are dimmed.
pub fn hint<'a>(look: &FrameStyle, hint: &Hint) -> Line<'a> {
    if hint.obstacle.is_some() {
        return look.line(Tone::Faint, format!("{} {}", hint.keys, hint.word));
    }
    Line::from(vec![
        look.say(Tone::Accent, hint.keys.clone()),
        look.say(Tone::Muted, format!(" {}", hint.word)),
    ])
}

fn draw_hints(look: &FrameStyle, buf: &mut Buffer, area: Rect, hints: &[Hint]) {
    // The help hint always gets space, because it leads to all other keys.
    let (last, hints): (Vec<&Hint>, Vec<&Hint>) = hints.iter().partition(|hint| hint.word == "help");
    let mut rest = inset(area, 1);
    for hint in last {
        let wide = columns(line_width(&self::hint(look, hint))).min(rest.width);
        let (before, place) = split_left(rest, rest.width - wide);
        put_hint(look, buf, place, hint);
        rest = Rect { width: before.width.saturating_sub(3), ..before };
    }
    for hint in hints {
        let wide = columns(line_width(&self::hint(look, hint)));
        if wide > rest.width {
            break;
        }
        let (place, after) = split_left(rest, wide);
        put_hint(look, buf, place, hint);
        rest = split_left(after, 2).1;
    }
}

fn put_hint(look: &FrameStyle, buf: &mut Buffer, place: Rect, hint: &Hint) {
    look.put(buf, place, self::hint(look, hint));
    if let Some(key) = hint.key {
        look.spot(place, Spot::Key(key));
    }
}
