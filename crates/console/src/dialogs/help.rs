//! The key reference, which is generated from the keymap.

use super::Reply;
use crate::input::keymap::{self, Code, Hint, Key};
use crate::input::typing::TextField;
use crate::model::Model;
use crate::widgets::cell::Tone;
use crate::widgets::field;
use crate::widgets::sheet::{Sheet, content_width};
use crate::widgets::style::FrameStyle;
use crate::widgets::text::{width, wrap};
use ratatui::buffer::Buffer;
use ratatui::layout::Rect;
use ratatui::text::Line;

const COLUMN_WIDTH: usize = 22;

/// Draws the keys that apply now or, after scrolling or a search, all keys.
pub fn draw(style: &FrameStyle, model: &Model, buf: &mut Buffer, area: Rect, scroll: usize) {
    if scroll == 0 && model.searching.is_none() {
        draw_current(style, model, buf, area);
    } else {
        draw_all(style, model, buf, area, scroll.saturating_sub(1));
    }
}

fn draw_current(style: &FrameStyle, model: &Model, buf: &mut Buffer, area: Rect) {
    let max_width = content_width(area, 68);
    let keys = keymap::current_keys(model);
    let height = keys.len().div_ceil((max_width / COLUMN_WIDTH).max(1));

    let mut body = vec![Line::default(); height];
    for (index, (key, label)) in keys.into_iter().enumerate() {
        let label = format!("{label:0$}", COLUMN_WIDTH - 7);
        body[index % height]
            .extend([style.span(Tone::Accent, format!("{key:>6} ")), style.span(Tone::Text, label)]);
    }

    let bottom = vec![style.line(Tone::Muted, "j all keys, explained   / search   Esc close")];
    let title = "Keys that apply now".to_owned();
    Sheet { title, tone: Tone::Accent, body, is_prompt: false, scroll: Some(0), bottom, max_width }
        .draw(style, buf, area);
}

fn draw_all(style: &FrameStyle, model: &Model, buf: &mut Buffer, area: Rect, scroll: usize) {
    let max_width = content_width(area, 96);
    let query = model.searching.as_deref().unwrap_or_default().to_lowercase();
    let matches_query = |hint: &Hint| {
        hint.label.to_lowercase().contains(&query)
            || hint.keys.split(' ').any(|key| key.to_lowercase() == query)
    };

    let mut sections = keymap::help_sections(model);
    for (_, hints) in &mut sections {
        hints.retain(matches_query);
    }
    sections.retain(|(_, hints)| !hints.is_empty());

    let key_width =
        sections.iter().flat_map(|(_, hints)| hints).map(|hint| width(&hint.keys)).max().unwrap_or(0);
    let mut body = Vec::new();
    for (index, (title, hints)) in sections.iter().enumerate() {
        if index > 0 {
            body.push(Line::default());
        }
        body.push(style.line(Tone::Strong, title.clone()));
        for hint in hints {
            body.extend(hint_lines(style, hint, key_width, max_width));
        }
    }

    if body.is_empty() {
        body.push(style.line(Tone::Muted, "no matching keys"));
    }

    let bottom = vec![match &model.searching {
        None => style.line(Tone::Muted, "/ search   j k scroll   Esc close"),
        Some(text) => field::line(style, "/", text, "  Esc show all", max_width),
    }];

    Sheet {
        title: "Keys".to_owned(),
        tone: Tone::Accent,
        body,
        is_prompt: false,
        scroll: Some(scroll),
        bottom,
        max_width,
    }
    .draw(style, buf, area);
}

/// Renders a key and its description, dimmed if the command is currently unavailable.
fn hint_lines<'a>(style: &FrameStyle, hint: &Hint, key_width: usize, max_width: usize) -> Vec<Line<'a>> {
    let (key_tone, tone) =
        if hint.disabled_reason.is_some() { (Tone::Muted, Tone::Muted) } else { (Tone::Accent, Tone::Text) };
    let mut lines = Vec::new();
    for (index, part) in wrap(&hint.label, max_width.saturating_sub(key_width + 3)).into_iter().enumerate() {
        let key = if index == 0 { hint.keys.as_str() } else { "" };
        let padding = " ".repeat((key_width + 2).saturating_sub(width(key)));
        lines
            .push(Line::from(vec![style.span(key_tone, format!(" {key}{padding}")), style.span(tone, part)]));
    }
    lines
}

/// Handles a key in the help. `/` starts a search, which then receives typed characters.
pub(super) fn on_key(scroll: &mut usize, search: &mut Option<TextField>, key: Key) -> Reply {
    if let Some(text) = search
        && text.edit(key)
    {
        *scroll = 0;
    } else if search.is_some() && key.code == Code::Esc {
        *search = None;
    } else if search.is_none() && key.is_same_key(Key::char('/')) {
        *search = Some(TextField::default());
    } else if scroll_or_close(scroll, key, key.code == Code::Char('?')) {
        *search = None;
        return Reply::Close;
    }
    Reply::Stay
}

/// Applies a scroll key. Returns `true` if the key closes the dialog instead.
fn scroll_or_close(scroll: &mut usize, key: Key, is_close: bool) -> bool {
    match key.code {
        Code::Esc | Code::Enter | Code::Char('q') if !key.ctrl => return true,
        Code::Down | Code::Char('j') => *scroll = scroll.saturating_add(1),
        Code::Up | Code::Char('k') => *scroll = scroll.saturating_sub(1),
        Code::PageDown | Code::Char('d' | 'f' | ' ') => *scroll = scroll.saturating_add(10),
        Code::PageUp | Code::Char('u' | 'b') => *scroll = scroll.saturating_sub(10),
        Code::Home | Code::Char('g') => *scroll = 0,
        Code::End | Code::Char('G') => *scroll = usize::MAX / 2,
        _ => return is_close,
    }
    false
}
