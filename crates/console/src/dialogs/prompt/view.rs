//! Draws the parts that all confirmations share.
//!
//! Cancel has the focus. The confirming key is spelled out, and dimmed until the dialog is armed.

use super::Prompt;
use super::body::{self, Detail};
use crate::input::keymap::{Code, Key};
use crate::input::mouse::MouseTarget;
use crate::model::Model;
use crate::panes::layout::{inset, rows, split_bottom, split_left};
use crate::widgets::cell::Tone;
use crate::widgets::fact::{CONTEXT, Fact};
use crate::widgets::field;
use crate::widgets::sheet::{Sheet, SheetLayout, content_width};
use crate::widgets::style::FrameStyle;
use crate::widgets::text::{line_width, width, wrap};
use ratatui::buffer::Buffer;
use ratatui::layout::Rect;
use ratatui::text::{Line, Span};

/// The maximum text width of a confirmation dialog.
pub(crate) const WIDTH: u16 = 78;

/// The width of `[ Cancel ] Esc` and the padding after it.
pub(crate) const CANCEL_WIDTH: u16 = 18;

/// The room for `does not match` and the gaps around the field.
const MATCH_WIDTH: usize = 20;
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

/// The shape of every confirmation: the question and the context, the facts, and the keys.
pub(crate) struct Question<'a> {
    pub title: &'a str,
    pub facts: &'a [Fact],
    pub detail: Detail,
    pub bottom: Vec<Line<'a>>,
    pub scroll: usize,
}

impl Question<'_> {
    pub(crate) fn draw(self, style: &FrameStyle, model: &Model, buf: &mut Buffer, area: Rect) -> SheetLayout {
        self.draw_with(Vec::new(), style, model, buf, area).0
    }

    /// Draws `decisions` between the verdicts and the other facts. Also returns the line of the body at which
    /// they start.
    pub(crate) fn draw_with(
        self,
        mut decisions: Vec<Line<'_>>,
        style: &FrameStyle,
        model: &Model,
        buf: &mut Buffer,
        area: Rect,
    ) -> (SheetLayout, usize) {
        // If they fill half of the screen, a warning needs the row more than a gap does.
        if (1..usize::from(area.height / 2)).contains(&decisions.len()) {
            decisions.push(Line::default());
        }
        let Self { title, detail, bottom, scroll, .. } = self;
        let max_width = content_width(area, WIDTH);
        let height = usize::from(area.height).saturating_sub(bottom.len() + decisions.len() + 3);

        // The dialog may cover the header, and many clusters have nodes of the same names.
        let context = &model.setup.policy.context;
        let place = format!(" in {context} ");
        let title_width = max_width.saturating_sub(width(&place) + 1);
        let title = style.names.shorten_to(title, title_width);
        let is_in_frame = width(&title) <= title_width;
        let mut facts = self.facts.to_vec();
        if !is_in_frame {
            facts.insert(0, Fact::plain(CONTEXT, context));
        }

        let mut body = body::render(style, &facts, detail, max_width, height);
        // A blank line follows the verdicts. The decisions belong to them, and bring their own.
        let gap = body.iter().position(|line| line.spans.is_empty()).filter(|_| !decisions.is_empty());
        let first = gap.unwrap_or(0);
        body.splice(first..gap.map_or(0, |gap| gap + 1), decisions);

        let sheet = Sheet {
            title,
            tone: Tone::Accent,
            body,
            scroll: Some(scroll),
            is_prompt: true,
            bottom,
            max_width,
        };
        let layout = sheet.draw(style, buf, area);

        let edges = inset(layout.frame, 2);
        if is_in_frame && !context.is_empty() {
            style.draw_line_right(buf, edges, style.line(Tone::Strong, place));
        }
        if detail == Detail::Essentials {
            let hint = split_bottom(edges, 1).1;
            style.draw_line_right(buf, hint, style.line(Tone::Muted, " Tab more "));
            style.add_click_target(hint, MouseTarget::Key(Key::new(Code::Tab)));
        }
        (layout, first)
    }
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
    let field_width = (width(name) + 4).max(16).min(max_width);
    let typed = prompt.typed.as_str();
    let tone = if name.starts_with(typed) { Tone::Strong } else { Tone::Bad };
    let field_style = style.theme.field();
    let text_style = style.theme.style(tone).patch(field_style);
    let mut spans = Vec::from(field::spans(style, &prompt.typed, text_style, field_width.saturating_sub(1)));
    let padding = " ".repeat(field_width.saturating_sub(spans.iter().map(Span::width).sum()));
    spans.push(Span::styled(padding, field_style));
    if !name.starts_with(typed) {
        spans.push(style.span(Tone::Bad, format!("  {} does not match", style.glyphs.bad)));
    } else if name == typed {
        spans.push(style.span(Tone::Good, format!("  {} matches", style.glyphs.good)));
    }

    let mut instruction = Line::from(vec![
        style.span(Tone::Text, format!("Type the {input_label}: ")),
        style.span(Tone::Strong, name.to_owned()),
    ]);
    if line_width(&instruction) + field_width + MATCH_WIDTH > max_width {
        return vec![instruction, Line::from(spans)];
    }
    instruction.push_span("  ");
    instruction.extend(spans);
    vec![instruction]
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
        spans.push(style.span(Tone::Faint, format!("{key} {action}")));
    }
    Line::from(spans)
}
