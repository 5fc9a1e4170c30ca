//! Draws the parts that all confirmations share.
//!
//! Cancel has the focus. The confirming key is spelled out, and dimmed until the dialog is armed.

use super::Prompt;
use crate::input::keymap::{Code, Key};
use crate::input::mouse::MouseTarget;
use crate::panes::layout::{rows, split_left};
use crate::widgets::cell::Tone;
use crate::widgets::fact::{COMMAND, Fact, HINT, IMPACT};
use crate::widgets::fact_list;
use crate::widgets::sheet::{Sheet, SheetLayout, content_width};
use crate::widgets::style::FrameStyle;
use crate::widgets::text::{truncate, width, wrap};
use ratatui::buffer::Buffer;
use ratatui::layout::Rect;
use ratatui::text::{Line, Span};

/// The maximum text width of a confirmation dialog.
pub(crate) const WIDTH: u16 = 78;

/// The width of `[ Cancel ] Esc` and the padding after it.
pub(crate) const CANCEL_WIDTH: u16 = 18;

/// Below this height, options are laid out in two columns.
pub(crate) const COMPACT_HEIGHT: u16 = 22;

/// Makes Cancel clickable, and the confirming key too if `has_key` is set.
pub(crate) fn register_buttons(style: &FrameStyle, pinned: Rect, has_key: bool) {
    let Some(row) = rows(pinned).last() else { return };
    let (cancel, confirm) = split_left(row, CANCEL_WIDTH);
    style.add_click_target(cancel, MouseTarget::Key(Key::new(Code::Esc)));
    if has_key {
        style.add_click_target(confirm, MouseTarget::Key(Key::char('y')));
    }
}

/// Draws a prompt with a scrollable list of facts above the `bottom` lines.
pub(crate) fn draw_prompt(
    style: &FrameStyle,
    buf: &mut Buffer,
    area: Rect,
    title: &str,
    list: &[Fact],
    bottom: Vec<Line<'_>>,
    scroll: usize,
) -> SheetLayout {
    let max_width = content_width(area, WIDTH);
    let height = usize::from(area.height).saturating_sub(bottom.len() + 3);
    let body = fact_list::render_to_fit(style, &in_reading_order(list), max_width, height);
    Sheet {
        title: title.to_owned(),
        tone: Tone::Accent,
        body,
        scroll: Some(scroll),
        is_prompt: true,
        bottom,
        max_width,
    }
    .draw(style, buf, area)
}

/// Moves the impact to the top and the command to the end, each with the unlabeled lines that continue it.
fn in_reading_order(facts: &[Fact]) -> Vec<Fact> {
    let mut groups: Vec<&[Fact]> = facts.chunk_by(|_, next| next.label.is_empty()).collect();
    groups.sort_by_key(|group| match group[0].label.as_str() {
        HINT => 0,
        IMPACT => 1,
        COMMAND => 3,
        _ => 2,
    });
    groups.concat()
}

/// Renders a warning followed by a blank line, or nothing if there is no notice.
pub(crate) fn notice_lines<'a>(style: &FrameStyle, notice: Option<&str>, max_width: usize) -> Vec<Line<'a>> {
    let Some(notice) = notice else { return Vec::new() };
    wrap(&format!("{} {notice}", style.glyphs.warn), max_width)
        .into_iter()
        .map(|line| style.line(Tone::Warn, line))
        .chain([Line::default()])
        .collect()
}

/// Renders the instruction to type `name` and the input field, which shows whether the text matches.
pub(crate) fn name_field_lines<'a>(
    style: &FrameStyle,
    prompt: &Prompt,
    input_label: &str,
    name: &str,
    max_width: usize,
) -> Vec<Line<'a>> {
    let field_width = (width(name) + 4).max(24).min(max_width);
    let typed = truncate(&prompt.typed, field_width.saturating_sub(2), style.glyphs.ellipsis).into_owned();
    let padding = " ".repeat(field_width.saturating_sub(width(&typed) + 1));
    let tone = if name.starts_with(&prompt.typed) { Tone::Strong } else { Tone::Bad };
    let field = style.theme.field();
    let mut spans = vec![
        Span::styled(typed, style.theme.style(tone).patch(field)),
        Span::styled(" ", style.theme.style(Tone::Call)),
        Span::styled(padding, field),
    ];
    if !name.starts_with(&prompt.typed) {
        spans.push(style.span(Tone::Bad, format!("  {} does not match", style.glyphs.bad)));
    } else if name == prompt.typed {
        spans.push(style.span(Tone::Good, format!("  {} matches", style.glyphs.good)));
    }
    vec![
        Line::from(vec![
            style.span(Tone::Text, format!("Type the {input_label}: ")),
            style.span(Tone::Strong, name.to_owned()),
        ]),
        Line::from(spans),
    ]
}

/// Renders the Cancel button without a confirming key, because a check fails.
pub(crate) fn withdrawn_button_line<'a>(style: &FrameStyle, action: &str) -> Line<'a> {
    let mut line = button_line(style, false, true, "", "");
    line.spans.pop();
    line.push_span(style.span(Tone::Faint, format!("cannot {action} now")));
    line
}

/// Renders the Cancel button and the confirming key, which is dimmed until `armed`.
pub(crate) fn button_line<'a>(
    style: &FrameStyle,
    armed: bool,
    cancel_focused: bool,
    key: &str,
    action: &str,
) -> Line<'a> {
    let cancel = if cancel_focused {
        Span::styled("[ Cancel ]", style.theme.style(Tone::Strong).patch(style.theme.selection()))
    } else {
        style.span(Tone::Text, "  Cancel  ")
    };
    let mut spans = vec![cancel, style.span(Tone::Muted, " Esc    ")];
    if armed {
        spans.push(style.span(Tone::Accent, key.to_owned()));
        spans.push(style.span(Tone::Text, format!(" {action}")));
    } else {
        spans.push(style.span(Tone::Faint, format!("{key} {action} (wait)")));
    }
    Line::from(spans)
}
