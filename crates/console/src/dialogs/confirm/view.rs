//! Draws the dialog that confirms a run.

use super::rehearsal::simulation_fact;
use super::resolve::risk;
use super::{Choice, ConfirmDialog, decisions, preflight};
use crate::dialogs::prompt::body::Detail;
use crate::dialogs::prompt::view::{
    COMPACT_HEIGHT, Question, WIDTH, button_line, name_field_lines, notice_lines, register_buttons,
    withdrawn_button_line,
};
use crate::input::mouse::MouseTarget;
use crate::model::Model;
use crate::panes::layout::{inset, rows, split_bottom};
use crate::status::alarm::{is_unreachable, with_observations};
use crate::widgets::cell::Tone;
use crate::widgets::fact::FactTone::Bad;
use crate::widgets::sheet::{SheetLayout, content_width, mark_dangerous};
use crate::widgets::style::FrameStyle;
use crate::widgets::text::{saturating_u16, truncate, width};
use pitstop_domain::run::kinds::Kind;
use pitstop_domain::{ConfirmLevel, RollAction};
use ratatui::buffer::Buffer;
use ratatui::layout::Rect;
use ratatui::text::Line;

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

/// Describes `name`, which the user has to type.
fn input_label(confirm: &ConfirmDialog, name: &str) -> &'static str {
    if confirm.short_name.as_deref() == Some(name) {
        return "short name";
    }

    match &confirm.level {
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
    }
}

/// Draws the dialog that confirms the start of a run.
pub fn draw(style: &FrameStyle, model: &Model, buf: &mut Buffer, area: Rect, confirm: &ConfirmDialog) {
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
    let requires_name = confirm.level != ConfirmLevel::Key;
    let expected_name = confirm
        .name_starting_with(&confirm.prompt.typed)
        .or_else(|| confirm.name_starting_with(""))
        .filter(|_| requires_name || !confirm.prompt.typed.is_empty());

    if preflight::blocks(model, confirm) {
        bottom.push(withdrawn_button_line(style, action));
    } else if let Some(name) = expected_name {
        let input_label = input_label(confirm, name);
        bottom.extend(name_field_lines(style, &confirm.prompt, input_label, name, max_width));
        // Once the name is complete, Enter starts the run, so Cancel must not look as if it had the focus.
        let cancel_focused = cancel_focused && confirm.prompt.typed.as_str() != name;
        bottom.push(button_line(style, armed, cancel_focused, "Enter", action));
    } else {
        let is_ambiguous = confirm.confirmation_name().is_some_and(|name| name.starts_with('y'));
        let key = if is_ambiguous { "y Enter" } else { "y" };
        bottom.push(button_line(style, armed, cancel_focused, key, action));
    }

    let mut all_facts = confirm.facts.clone();
    preflight::annotate(model, confirm, reboot_obstacle(model, confirm), &mut all_facts);
    let rehearsed = simulation_fact(model, &confirm.request)
        .filter(|_| confirm.earlier.is_none() && confirm.also.is_empty());
    all_facts.splice(0..0, rehearsed);

    let (owners, decisions): (Vec<usize>, Vec<Line<'_>>) =
        decisions::lines(style, confirm, max_width).into_iter().unzip();
    let (SheetLayout { frame, pinned, body, first_line }, first_decision) = Question {
        title: &confirm.title,
        facts: &all_facts,
        detail: Detail::expanded_if(confirm.is_expanded()),
        bottom,
        scroll: confirm.scroll,
    }
    .draw_with(decisions, style, model, buf, area);
    for (row, line) in rows(body).zip(first_line..) {
        if let Some(choice) = line.checked_sub(first_decision).and_then(|index| owners.get(index)) {
            style.add_click_target(row, MouseTarget::Choice(*choice));
        }
    }

    if super::reboot::node_of(confirm).is_some() && !confirm.is_expanded() {
        let edge = split_bottom(inset(frame, 2), 1).1;
        style.draw_line_right(buf, edge, style.line(Tone::Muted, " Tab checks and options "));
    }
    if is_irreversible(model, confirm) {
        mark_dangerous(style, buf, frame);
    }
    register_buttons(style, pinned, expected_name.is_none());
    register_options(style, confirm, pinned, first, is_compact);
}

/// Makes the options clickable. They start in row `first` of `pinned`.
fn register_options(
    style: &FrameStyle,
    confirm: &ConfirmDialog,
    pinned: Rect,
    first: usize,
    is_compact: bool,
) {
    // Skip the hint line above the options. The compact layout has no hint, and two options per row.
    let (per_row, skip) = if is_compact { (2, 0) } else { (1, 1) };
    for (index, (choice, _)) in confirm.shown_choices().into_iter().enumerate() {
        let row = rows(pinned).nth(first + skip + index / per_row);
        let Some(row) = row else { continue };
        let cell_width = row.width / saturating_u16(per_row);
        let target =
            Rect { x: row.x + cell_width * saturating_u16(index % per_row), width: cell_width, ..row };
        style.add_click_target(target, MouseTarget::Choice(choice));
    }
}

fn option_lines<'a>(style: &FrameStyle, confirm: &ConfirmDialog, max_width: usize) -> Vec<Line<'a>> {
    let flag_width = confirm.shown_choices().iter().map(|(_, choice)| width(&choice.flag)).max().unwrap_or(0);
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

    let mut lines: Vec<Line<'a>> = confirm.shown_choices().into_iter().map(line).collect();
    if !lines.is_empty() {
        let next = confirm.choices.iter().find(|choice| choice.is_needed);
        let is_needed = confirm.at.is_none() && next.is_some_and(|choice| !choice.is_decision());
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
    let pair = |chunk: &[(usize, &Choice)]| {
        let mut spans = Vec::new();
        for (index, choice) in chunk {
            let is_selected = confirm.at == Some(*index);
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
    confirm.shown_choices().chunks(2).map(pair).collect()
}
