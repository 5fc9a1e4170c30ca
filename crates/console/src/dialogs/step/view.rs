//! Draws the confirmation of a run's command inside the run pane, so that the cluster stays in view.

use super::StepDialog;
use crate::dialogs::prompt::body::{self, Detail};
use crate::input::keymap::{Code, Command, Key, rejection_reason};
use crate::input::mouse::MouseTarget;
use crate::model::Model;
use crate::panes::layout::{split_bottom, split_left, split_top};
use crate::widgets::cell::Tone;
use crate::widgets::fact::{CONTEXT, Fact};
use crate::widgets::sheet::draw_body;
use crate::widgets::style::FrameStyle;
use crate::widgets::text::{saturating_u16, width};
use ratatui::buffer::Buffer;
use ratatui::layout::Rect;
use ratatui::text::{Line, Span};

const KEY_GAP: u16 = 3;

/// Draws the question, its facts and the keys. `has_context` is whether the pane's title shows the context.
pub fn draw(
    style: &FrameStyle,
    model: &Model,
    buf: &mut Buffer,
    area: Rect,
    prompt: &StepDialog,
    has_context: bool,
) {
    let max_width = usize::from(area.width);
    let tone = if prompt.is_withdrawn { Tone::Strong } else { Tone::Call };
    let question = style.wrap_sentence(&prompt.title, max_width);
    let (top, rest) = split_top(area, saturating_u16(question.len()));
    style.draw_lines(buf, top, question.into_iter().map(|line| style.line(tone, line)));

    let (rest, keys) = split_bottom(rest, 1);
    draw_keys(style, model, buf, keys, prompt);

    let (rest, notice) = split_bottom(rest, prompt.notice.is_some().into());
    let warning = |text| style.line(Tone::Warn, format!("{} {text}", style.glyphs.warn));
    style.draw_lines(buf, notice, prompt.notice.as_ref().map(warning));

    // Many clusters have nodes of the same names.
    let mut facts = prompt.facts.clone();
    if !has_context {
        facts.insert(0, Fact::plain(CONTEXT, &model.setup.policy.context));
    }

    // The blank line below a verdict is dropped, which leaves room for one more.
    let detail = Detail::expanded_if(prompt.prompt.is_expanded);
    let mut lines = body::render(style, &facts, detail, max_width, usize::from(rest.height) + 1);
    lines.retain(|line| !line.spans.is_empty());
    draw_body(style, buf, rest, lines, Some(prompt.scroll), true);
}

fn draw_keys(style: &FrameStyle, model: &Model, buf: &mut Buffer, mut row: Rect, prompt: &StepDialog) {
    // A click never confirms what cannot be undone.
    let mut keys =
        vec![(confirming_key(style, model, prompt), (!prompt.is_irreversible).then_some(Key::char('y')))];
    let mut add =
        |key: Key, label: &str| keys.push((style.span(Tone::Muted, format!("{key} {label}")), Some(key)));

    if prompt.command == Command::Confirm {
        if crate::status::harm::current(model).iter().any(|harm| harm.is_alarm()) {
            add(Key::char('v'), "log");
        }
        let others = [
            (Command::Automatic, 'A', "run all"),
            (Command::Skip, 'K', "skip"),
            (Command::Abort, 'X', "abort"),
        ];
        for (command, key, label) in others {
            if rejection_reason(model, command).is_none() {
                add(Key::char(key), label);
            }
        }
        add(Key::new(Code::Esc), "later");
    } else {
        add(Key::new(Code::Esc), "cancel");
    }
    add(Key::new(Code::Tab), if prompt.prompt.is_expanded { "less" } else { "details" });

    for (span, key) in keys {
        let columns = saturating_u16(width(&span.content));
        if columns > row.width {
            break;
        }
        let (rect, rest) = split_left(row, columns);
        style.draw_line(buf, rect, Line::from(span));
        if let Some(key) = key {
            style.add_click_target(rect, MouseTarget::Key(key));
        }
        row = split_left(rest, KEY_GAP).1;
    }
}

fn confirming_key<'a>(style: &FrameStyle, model: &Model, prompt: &StepDialog) -> Span<'a> {
    let label = format!("{} {}", prompt.key(), prompt.verb);
    if prompt.is_withdrawn {
        style.span(Tone::Faint, format!("cannot {} now", prompt.verb))
    } else if !prompt.prompt.is_armed(model.now) {
        style.span(Tone::Faint, label)
    } else if prompt.is_irreversible {
        Span::styled(format!(" {label} now "), style.theme.danger())
    } else {
        style.span(Tone::Accent, label)
    }
}
