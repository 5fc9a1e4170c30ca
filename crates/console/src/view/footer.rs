//! Draws the last two rows: the flash message, and the filter input or key hints.

use crate::input::keymap::{self, Hint};
use crate::input::mouse::MouseTarget;
use crate::model::Model;
use crate::panes::layout::{inset, split_left};
use crate::widgets::cell::Tone;
use crate::widgets::field;
use crate::widgets::style::FrameStyle;
use crate::widgets::text::{line_width, saturating_u16};
use pitstop_domain::Level;
use ratatui::buffer::Buffer;
use ratatui::layout::Rect;
use ratatui::text::Line;

/// Key hints are omitted below this width.
const MIN_HINTS_WIDTH: u16 = 14;

/// Draws the filter being edited, or else the key hints.
pub fn draw(style: &FrameStyle, model: &Model, buf: &mut Buffer, area: Rect) {
    if let Some(pane) = model.editing {
        let filter = &model.lists.query(pane).filter;
        let line = field::line(style, " /", filter, "  Enter apply   Esc clear", area.width.into());
        style.draw_line(buf, area, line);
        return;
    }

    // An open dialog shows its own key hints.
    if model.step_prompt().is_some() {
        draw_hints(style, buf, area, &keymap::prompt_footer_hints());
    } else if model.dialogs.is_empty() && area.width >= MIN_HINTS_WIDTH {
        draw_hints(style, buf, area, &keymap::footer_hints(model));
    }
}

/// Draws the flash message on its own row, so that the key hints stay in place.
pub fn draw_flash(style: &FrameStyle, model: &Model, buf: &mut Buffer, area: Rect) {
    let Some(flash) = &model.flash else { return };
    let (tone, glyph) = match flash.level {
        Level::Info => (Tone::Text, style.glyphs.good),
        Level::Warn => (Tone::Warn, style.glyphs.warn),
        Level::Error => (Tone::Bad, style.glyphs.bad),
    };
    crate::widgets::sheet::clear_area(buf, area);
    style.draw_sentence(buf, area, style.line(tone, format!(" {glyph} {}", flash.text)));
}

/// Renders a key and its label. Unavailable keys are dimmed.
pub fn hint_line<'a>(style: &FrameStyle, hint: &Hint) -> Line<'a> {
    if hint.disabled_reason.is_some() {
        return style.line(Tone::Faint, format!("{} {}", hint.keys, hint.label));
    }
    Line::from(vec![
        style.span(Tone::Accent, hint.keys.clone()),
        style.span(Tone::Muted, format!(" {}", hint.label)),
    ])
}

fn draw_hints(style: &FrameStyle, buf: &mut Buffer, area: Rect, hints: &[Hint]) {
    // The help hint always gets space, because it leads to all other keys.
    let (pinned, hints): (Vec<&Hint>, Vec<&Hint>) = hints.iter().partition(|hint| hint.label == "help");
    let mut rest = inset(area, 1);
    for hint in pinned {
        let hint_width = saturating_u16(line_width(&self::hint_line(style, hint))).min(rest.width);
        let (before, rect) = split_left(rest, rest.width - hint_width);
        draw_hint(style, buf, rect, hint);
        rest = Rect { width: before.width.saturating_sub(3), ..before };
    }

    for hint in hints {
        let hint_width = saturating_u16(line_width(&self::hint_line(style, hint)));
        if hint_width > rest.width {
            break;
        }
        let (rect, after) = split_left(rest, hint_width);
        draw_hint(style, buf, rect, hint);
        rest = split_left(after, 2).1;
    }
}

fn draw_hint(style: &FrameStyle, buf: &mut Buffer, rect: Rect, hint: &Hint) {
    style.draw_line(buf, rect, self::hint_line(style, hint));
    if let Some(key) = hint.key {
        style.add_click_target(rect, MouseTarget::Key(key));
    }
}
