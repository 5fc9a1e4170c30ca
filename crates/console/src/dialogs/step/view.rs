//! Draws the dialog that confirms a command for a run.

use super::StepDialog;
use crate::dialogs::prompt::body::Detail;
use crate::dialogs::prompt::view::{
    CANCEL_WIDTH, COMPACT_HEIGHT, Question, WIDTH, button_line, notice_lines, register_buttons,
    withdrawn_button_line,
};
use crate::input::keymap::{Command, rejection_reason};
use crate::model::Model;
use crate::widgets::cell::Tone;
use crate::widgets::sheet::{content_width, mark_dangerous};
use crate::widgets::style::FrameStyle;
use crate::widgets::text::saturating_u16;
use ratatui::buffer::Buffer;
use ratatui::layout::Rect;
use ratatui::text::Span;

/// Draws the dialog that confirms a command on a run.
pub fn draw(style: &FrameStyle, model: &Model, buf: &mut Buffer, area: Rect, question: &StepDialog) {
    let max_width = content_width(area, WIDTH);
    let armed = question.prompt.is_armed(model.now);
    let mut bottom = notice_lines(style, question.notice.as_deref(), max_width);
    let mut buttons = button_line(style, armed, true, &question.key().to_string(), &question.verb);
    if question.is_withdrawn {
        buttons = withdrawn_button_line(style, &question.verb);
    } else if question.is_irreversible && armed {
        buttons.spans.truncate(2);
        buttons.push_span(Span::styled(
            format!(" {} {} now ", question.key(), question.verb),
            style.theme.danger(),
        ));
    }

    if question.command == Command::Confirm {
        let others =
            [(Command::Automatic, "A run all"), (Command::Skip, "K skip"), (Command::Abort, "X abort")];
        let available = others.into_iter().filter(|(command, _)| rejection_reason(model, *command).is_none());
        buttons.extend(available.map(|(_, hint)| style.span(Tone::Muted, format!("   {hint}"))));
    }
    bottom.push(buttons);

    // Leave the header, the banner and the message line visible.
    let margin = if area.height < COMPACT_HEIGHT { 0 } else { 2 };
    let area = Rect { y: area.y + margin, height: area.height - 2 * margin, ..area };
    let detail = Detail::expanded_if(question.prompt.is_expanded);
    let layout =
        Question { title: &question.title, facts: &question.facts, detail, bottom, scroll: question.scroll }
            .draw(style, model, buf, area);

    // A click on one of the other hints must not confirm.
    let width = layout.pinned.width.min(CANCEL_WIDTH + saturating_u16(question.verb.len() + 2));
    register_buttons(style, Rect { width, ..layout.pinned }, !question.is_irreversible);
    if question.is_irreversible {
        mark_dangerous(style, buf, layout.frame);
    }
}
