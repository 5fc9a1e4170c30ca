//! Draws the key reference, which is generated from the keymap.

use super::sheet::{Sheet, room};
use crate::console::keymap::{self, Hint};
use crate::console::model::Model;
use crate::console::view::look::FrameStyle;
use crate::console::view::text::{width, wrap};
use crate::console::view::theme::Tone;
use ratatui::buffer::Buffer;
use ratatui::layout::Rect;
use ratatui::text::{Line, Span};

/// Draws the help dialog, filtered by the current search.
pub fn draw(look: &FrameStyle, model: &Model, buf: &mut Buffer, area: Rect, scroll: usize) {
    let room = room(area, 96);
    let wanted = model.searching.as_deref().unwrap_or_default().to_lowercase();
    let is_wanted = |hint: &Hint| {
        hint.word.to_lowercase().contains(&wanted)
            || hint.keys.split(' ').any(|key| key.to_lowercase() == wanted)
    };
    let mut sections = keymap::help(model);
    for (_, hints) in &mut sections {
        hints.retain(is_wanted);
    }
    sections.retain(|(_, hints)| !hints.is_empty());
    let keys = sections.iter().flat_map(|(_, hints)| hints).map(|hint| width(&hint.keys)).max().unwrap_or(0);
    let mut body = Vec::new();
    for (at, (title, hints)) in sections.iter().enumerate() {
        if at > 0 {
            body.push(Line::default());
        }
        body.push(look.line(Tone::Strong, title.clone()));
        for hint in hints {
            body.extend(lines(look, hint, keys, room));
        }
    }
    if body.is_empty() {
        body.push(look.line(Tone::Muted, "no key does that"));
    }
    let bottom = vec![match &model.searching {
        None => look.line(Tone::Muted, "/ search   j k scroll   Esc close"),
        Some(text) => Line::from(vec![
            look.say(Tone::Accent, "/"),
            Span::raw(text.clone()),
            Span::styled(" ", look.theme.of(Tone::Call)),
            look.say(Tone::Muted, "  Esc show all"),
        ]),
    }];
    Sheet {
        title: "Keys".to_owned(),
        tone: Tone::Accent,
        body,
        asks: false,
        scroll: Some(scroll),
        bottom,
        room,
    }
    .draw(look, buf, area);
}

/// Renders a key and its description, dimmed if the command is currently unavailable.
fn lines<'a>(look: &FrameStyle, hint: &Hint, keys: usize, room: usize) -> Vec<Line<'a>> {
    let (key_tone, tone) =
        if hint.obstacle.is_some() { (Tone::Muted, Tone::Muted) } else { (Tone::Accent, Tone::Text) };
    let mut lines = Vec::new();
    for (at, part) in wrap(&hint.word, room.saturating_sub(keys + 3)).into_iter().enumerate() {
        let key = if at == 0 { hint.keys.as_str() } else { "" };
        let padding = " ".repeat((keys + 2).saturating_sub(width(key)));
        lines.push(Line::from(vec![look.say(key_tone, format!(" {key}{padding}")), look.say(tone, part)]));
    }
    lines
}
