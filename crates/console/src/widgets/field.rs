//! Draws a text field with its cursor.

use super::cell::Tone;
use super::style::FrameStyle;
use super::text::width;
use crate::input::typing::TextField;
use ratatui::style::Style;
use ratatui::text::{Line, Span};

/// Returns the text before the cursor, the cursor and the rest, in at most `max_width` columns. The text scrolls so
/// that the cursor stays visible.
pub(crate) fn spans<'a>(
    style: &FrameStyle,
    field: &TextField,
    text_style: Style,
    max_width: usize,
) -> [Span<'a>; 3] {
    let (before, rest) = field.split_at_cursor();
    let mut rest = rest.chars();
    let cursor = rest.next().unwrap_or(' ').to_string();

    let mut free = max_width.saturating_sub(width(&cursor));
    let mut fits = |ch: &char| {
        let needed = width(ch.encode_utf8(&mut [0; 4]));
        free.checked_sub(needed).map(|left| free = left).is_some()
    };
    let before: Vec<char> = before.chars().rev().take_while(&mut fits).collect();
    let after: String = rest.take_while(&mut fits).collect();
    [
        Span::styled(before.into_iter().rev().collect::<String>(), text_style),
        Span::styled(cursor, style.theme.style(Tone::Call)),
        Span::styled(after, text_style),
    ]
}

/// Returns the line of a filter or a command that is being typed.
pub(crate) fn line<'a>(
    style: &FrameStyle,
    prompt: &'a str,
    field: &TextField,
    hint: &'a str,
    max_width: usize,
) -> Line<'a> {
    let mut line = Line::from(style.span(Tone::Accent, prompt));
    line.extend(spans(style, field, Style::default(), max_width.saturating_sub(width(prompt))));
    line.push_span(style.span(Tone::Muted, hint));
    line
}
