//! Draws a prompt that takes free text.

use super::{InputDialog, InputPurpose};
use crate::dialogs::prompt::body::Detail;
use crate::dialogs::prompt::view::{Question, button_line, notice_lines, register_buttons};
use crate::input::typing::TextField;
use crate::model::Model;
use crate::widgets::cell::Tone;
use crate::widgets::field;
use crate::widgets::sheet::content_width;
use crate::widgets::style::FrameStyle;
use crate::widgets::text::width;
use ratatui::buffer::Buffer;
use ratatui::layout::Rect;
use ratatui::text::{Line, Span};

/// Draws the prompt for a settle time or for the reason to accept a check.
pub fn draw(style: &FrameStyle, model: &Model, buf: &mut Buffer, area: Rect, entry: &InputDialog) {
    let max_width = content_width(area, crate::dialogs::prompt::view::WIDTH);
    let armed = entry.prompt.is_armed(model.now);
    let mut bottom = notice_lines(style, entry.notice.as_deref(), max_width);
    let (label, action) = match &entry.purpose {
        InputPurpose::Settle => ("Wait time: ", "set"),
        InputPurpose::Context { .. } => ("Context: ", "send"),
        InputPurpose::Accept { gates, at: selected } => {
            for (index, gate) in gates.iter().enumerate() {
                let cursor = if index == *selected { style.glyphs.selected } else { " " };
                let tone = if index == *selected { Tone::Strong } else { Tone::Muted };
                bottom.push(style.line(tone, format!("{cursor} {gate}")));
            }
            ("Reason: ", "accept")
        }
    };
    bottom.push(input_line(style, label, &entry.prompt.typed, max_width));
    bottom.push(button_line(style, armed, false, "Enter", action));

    let pinned = Question {
        title: &entry.title,
        facts: &entry.facts,
        detail: Detail::Everything,
        bottom,
        scroll: entry.scroll,
    }
    .draw(style, model, buf, area)
    .pinned;
    register_buttons(style, pinned, false);
}

fn input_line<'a>(style: &FrameStyle, label: &str, typed: &TextField, max_width: usize) -> Line<'a> {
    let field_width = max_width.saturating_sub(width(label)).max(5);
    let field_style = style.theme.field();
    let spans = field::spans(style, typed, style.theme.style(Tone::Strong).patch(field_style), field_width);
    let padding = " ".repeat(field_width.saturating_sub(spans.iter().map(Span::width).sum()));

    let mut line = Line::from(style.span(Tone::Text, label.to_owned()));
    line.extend(spans);
    line.push_span(Span::styled(padding, field_style));
    line
}
