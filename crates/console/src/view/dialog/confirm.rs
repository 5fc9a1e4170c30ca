//! Draws confirmation dialogs.
//!
//! Cancel has the focus. The confirming key is spelled out, and dimmed until the dialog is armed.

use super::facts;
use super::sheet::{Sheet, SheetLayout, content_width, mark_dangerous};
use crate::alarm::{is_unreachable, with_observations};
use crate::dialog::FactTone::{Attention, Bad};
use crate::dialog::rehearsal::simulation_fact;
use crate::dialog::resolve::risk;
use crate::dialog::{COMMAND, Choice, HINT, IMPACT, QuitDialog, StepDialog};
use crate::keymap::rejection_reason;
use crate::layout::{rows, split_left};
use crate::view::labels;
use crate::view::style::FrameStyle;
use crate::view::text::{saturating_u16, truncate, width, wrap};
use crate::view::theme::Tone;
use crate::{Code, Command, ConfirmDialog, Fact, Key, Model, MouseTarget, Prompt, preflight};
use pitstop_domain::run::kinds::Kind;
use pitstop_domain::run::undo::summarize_changes;
use pitstop_domain::{ConfirmLevel, RollAction};
use ratatui::buffer::Buffer;
use ratatui::layout::Rect;
use ratatui::text::{Line, Span};

/// The maximum text width of a confirmation dialog.
pub(super) const WIDTH: u16 = 78;
/// The width of `[ Cancel ] Esc` and the padding after it.
const CANCEL_WIDTH: u16 = 18;
/// Below this height, options are laid out in two columns.
const COMPACT_HEIGHT: u16 = 22;

/// Returns the reason the nodes cannot or should not be rebooted now, if any.
fn reboot_obstacle(model: &Model, confirm: &ConfirmDialog) -> Option<String> {
    let request = &confirm.request;
    if !request.kind.rules().reboots || confirm.earlier.is_some() {
        return None;
    }
    let unreachable =
        request.nodes.iter().find(|node| request.kind == Kind::Reboot && is_unreachable(model, node));
    let unreachable = unreachable.map(|node| format!("cannot reboot {node} because it is unreachable"));
    unreachable.or_else(|| {
        request.nodes.iter().find_map(|node| with_observations(model, |seen| seen.obstacle_to_starting(node)))
    })
}

fn confirm_verb(confirm: &ConfirmDialog) -> &'static str {
    match &confirm.earlier {
        Some(earlier) if earlier.aborts => "undo",
        Some(_) => "resume",
        None => confirm.request.kind.rules().verb,
    }
}

/// Returns whether the run makes a destructive change without a further prompt.
fn is_irreversible(model: &Model, confirm: &ConfirmDialog) -> bool {
    let request = &confirm.request;
    let offer =
        request.resolve.as_ref().and_then(|chosen| model.analysis(&chosen.budget)?.offer(chosen.remedy));
    confirm.earlier.is_none()
        && (request.kind.rules().cuts_power || offer.is_some_and(|offer| risk(offer) == Bad))
}

/// Draws the dialog that confirms the start of a run.
pub fn draw_confirm(
    style: &FrameStyle,
    model: &Model,
    buf: &mut Buffer,
    area: Rect,
    confirm: &ConfirmDialog,
) {
    let max_width = content_width(area, WIDTH);
    let armed = confirm.prompt.is_armed(model.now);
    let is_compact = area.height < COMPACT_HEIGHT;
    let mut bottom = notice_lines(style, confirm.notice.as_deref(), max_width);
    let first = bottom.len();
    let choices = if is_compact {
        compact_option_lines(style, confirm, max_width)
    } else {
        option_lines(style, confirm, max_width)
    };
    bottom.extend(choices);
    let cancel_focused = confirm.at.is_none();
    let action = confirm_verb(confirm);
    let input_label = match &confirm.level {
        ConfirmLevel::TypeContext(_) => "context name",
        ConfirmLevel::TypeName(text) if confirm.is_bulk_resolve() && text.parse::<usize>().is_ok() => {
            "number of PDBs"
        }
        _ if confirm.request.resolve.is_some() => "name",
        _ if confirm.request.nodes.is_empty() => "word",
        _ => match confirm.request.roll.as_ref().map(|roll| &roll.action) {
            Some(RollAction::Upgrade(_)) => "version",
            Some(_) if confirm.request.nodes.len() > 1 => "number of nodes",
            _ => "node name",
        },
    };
    let requires_name = confirm.level != ConfirmLevel::Key;
    let expected_name =
        confirm.confirmation_name().filter(|_| requires_name || !confirm.prompt.typed.is_empty());
    if preflight::blocks(model, confirm) {
        bottom.push(withdrawn_button_line(style, action));
    } else if let Some(name) = expected_name {
        bottom.extend(name_field_lines(style, &confirm.prompt, input_label, name, max_width));
        if !is_compact {
            bottom.push(Line::default());
        }
        // Once the name is complete, Enter starts the run, so Cancel must not look as if it had the focus.
        bottom.push(button_line(
            style,
            armed,
            cancel_focused && confirm.prompt.typed != name,
            "Enter",
            action,
        ));
    } else {
        let is_ambiguous = confirm.confirmation_name().is_some_and(|name| name.starts_with('y'));
        bottom.push(button_line(
            style,
            armed,
            cancel_focused,
            if is_ambiguous { "y Enter" } else { "y" },
            action,
        ));
    }
    let mut all_facts = confirm.facts.clone();
    preflight::annotate(model, confirm, reboot_obstacle(model, confirm), &mut all_facts);
    let rehearsed = simulation_fact(model, &confirm.request)
        .filter(|_| confirm.earlier.is_none() && confirm.also.is_empty());
    all_facts.splice(0..0, rehearsed);
    let SheetLayout { frame, pinned, .. } =
        draw_prompt(style, buf, area, &confirm.title, &all_facts, bottom, confirm.scroll);
    if is_irreversible(model, confirm) {
        mark_dangerous(style, buf, frame);
    }
    register_buttons(style, pinned, expected_name.is_none());
    // Skip the hint line above the options. The compact layout has no hint, and two options per row.
    let (per_row, skip) = if is_compact { (2, 0) } else { (1, 1) };
    for index in 0..confirm.choices.len() {
        let row = rows(pinned).nth(first + skip + index / per_row);
        let Some(row) = row else { continue };
        let cell_width = row.width / saturating_u16(per_row);
        let target =
            Rect { x: row.x + cell_width * saturating_u16(index % per_row), width: cell_width, ..row };
        style.add_click_target(target, MouseTarget::Choice(index));
    }
}

/// Makes Cancel clickable, and the confirming key too if `has_key` is set.
pub(super) fn register_buttons(style: &FrameStyle, pinned: Rect, has_key: bool) {
    let Some(row) = rows(pinned).last() else { return };
    let (cancel, confirm) = split_left(row, CANCEL_WIDTH);
    style.add_click_target(cancel, MouseTarget::Key(Key::new(Code::Esc)));
    if has_key {
        style.add_click_target(confirm, MouseTarget::Key(Key::char('y')));
    }
}

/// Draws the dialog that confirms a command on a run.
pub fn draw_step_prompt(
    style: &FrameStyle,
    model: &Model,
    buf: &mut Buffer,
    area: Rect,
    question: &StepDialog,
) {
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
    let layout = draw_prompt(style, buf, area, &question.title, &question.facts, bottom, question.scroll);
    // A click on one of the other hints must not confirm.
    let width = layout.pinned.width.min(CANCEL_WIDTH + saturating_u16(question.verb.len() + 2));
    register_buttons(style, Rect { width, ..layout.pinned }, !question.is_irreversible);
    if question.is_irreversible {
        mark_dangerous(style, buf, layout.frame);
    }
}

/// Draws the quit confirmation, which lists the active runs and what they have changed.
pub fn draw_quit(style: &FrameStyle, model: &Model, buf: &mut Buffer, area: Rect, quit: &QuitDialog) {
    let max_width = content_width(area, WIDTH);
    let mut facts = Vec::new();
    let background = model
        .background_runs
        .iter()
        .filter(|background| background.is_live())
        .map(|background| &background.run);
    for run in model.live_runs().chain(background).filter(|run| run.contact.is_none()) {
        let state = labels::run_state_badge(style, run.state);
        let text = format!("{} {}, step {}", state.glyph, state.label, labels::step_counter(run));
        facts.push(Fact::plain(&labels::run_title(run), text));
        let changed = summarize_changes(run);
        facts.push(if changed.is_empty() {
            Fact::plain("changes", "none")
        } else {
            Fact::with_tone(Attention, "changes", changed)
        });
    }
    facts.extend(model.starting.values().map(|request| Fact::plain(&request.kind.to_string(), "starting")));
    let text = if model.setup.demo.is_some() {
        "The simulated cluster is deleted"
    } else {
        "Changes remain. Resume later, or abort first to undo them"
    };
    facts.push(Fact::plain("on quit", text));
    let mut bottom = notice_lines(style, quit.notice.as_deref(), max_width);
    bottom.push(button_line(style, quit.prompt.is_armed(model.now), true, "y", "quit"));
    let pinned = draw_prompt(style, buf, area, "Quit with work in progress?", &facts, bottom, 0).pinned;
    register_buttons(style, pinned, true);
}

/// Draws a prompt with a scrollable list of facts above the `bottom` lines.
pub(super) fn draw_prompt(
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
    let body = facts::render_to_fit(style, &in_reading_order(list), max_width, height);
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
pub(super) fn notice_lines<'a>(style: &FrameStyle, notice: Option<&str>, max_width: usize) -> Vec<Line<'a>> {
    let Some(notice) = notice else { return Vec::new() };
    wrap(&format!("{} {notice}", style.glyphs.warn), max_width)
        .into_iter()
        .map(|line| style.line(Tone::Warn, line))
        .chain([Line::default()])
        .collect()
}

fn option_lines<'a>(style: &FrameStyle, confirm: &ConfirmDialog, max_width: usize) -> Vec<Line<'a>> {
    let flag_width = confirm.choices.iter().map(|choice| width(&choice.flag)).max().unwrap_or(0);
    let line = |(index, choice): (usize, &Choice)| {
        let is_selected = confirm.at == Some(index);
        let cursor = if is_selected { style.glyphs.selected } else { " " };
        let switch = if choice.on { "[x]" } else { "[ ]" };
        let padding = " ".repeat(flag_width - width(&choice.flag));
        let text =
            truncate(&choice.description, max_width.saturating_sub(flag_width + 10), style.glyphs.ellipsis)
                .into_owned();
        Line::from(vec![
            style.span(Tone::Accent, format!("{cursor} ")),
            style.span(if choice.on { Tone::Warn } else { Tone::Text }, format!("{switch} ")),
            style.span(if is_selected { Tone::Strong } else { Tone::Text }, choice.flag.clone()),
            style.span(Tone::Muted, format!("{padding}  {text}")),
        ])
    };
    let mut lines: Vec<Line<'a>> = confirm.choices.iter().enumerate().map(line).collect();
    if !lines.is_empty() {
        let is_needed = confirm.at.is_none() && confirm.choices.iter().any(|choice| choice.is_needed);
        let text = if is_needed {
            "Options (Space enables the required option)"
        } else {
            "Options (arrows select, Space toggles)"
        };
        lines.insert(0, style.line(Tone::Muted, text));
        lines.push(Line::default());
    }
    lines
}

/// Renders the options two per line, without descriptions.
fn compact_option_lines<'a>(style: &FrameStyle, confirm: &ConfirmDialog, max_width: usize) -> Vec<Line<'a>> {
    let pair = |(pair, chunk): (usize, &[Choice])| {
        let mut spans = Vec::new();
        for (index, choice) in chunk.iter().enumerate() {
            let is_selected = confirm.at == Some(pair * 2 + index);
            let cursor = if is_selected { style.glyphs.selected } else { " " };
            let switch = if choice.on { "[x]" } else { "[ ]" };
            let text = format!("{switch} {}", choice.flag);
            let padding = " ".repeat((max_width / 2).saturating_sub(width(&text) + 1));
            spans.push(style.span(Tone::Accent, cursor));
            spans.push(
                style.span(if choice.on { Tone::Warn } else { Tone::Text }, format!("{text}{padding}")),
            );
        }
        Line::from(spans)
    };
    confirm.choices.chunks(2).enumerate().map(pair).collect()
}

/// Renders the instruction to type `name` and the input field, which shows whether the text matches.
pub(super) fn name_field_lines<'a>(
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
fn withdrawn_button_line<'a>(style: &FrameStyle, action: &str) -> Line<'a> {
    let mut line = button_line(style, false, true, "", "");
    line.spans.pop();
    line.push_span(style.span(Tone::Faint, format!("cannot {action} now")));
    line
}

/// Renders the Cancel button and the confirming key, which is dimmed until `armed`.
pub(super) fn button_line<'a>(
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
