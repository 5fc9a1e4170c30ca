//! The keys of the dialog that confirms a run.

use super::content::with_option_toggled;
use super::{Choice, ConfirmDialog, Toggle, bulk, rehearsal, submit};
use crate::dialogs::prompt::accept_confirm_key;
use crate::dialogs::{Dialog, message};
use crate::input::keymap::{Code, Key};
use crate::input::typing;
use crate::model::Model;
use crate::update::msg::Effect;
use pitstop_domain::ConfirmLevel;

pub(crate) fn handle_confirm_key(model: &mut Model, key: Key) -> Vec<Effect> {
    let Some(Dialog::Confirm(confirm)) = model.dialogs.last_mut() else { return Vec::new() };
    if key.repeat && key.code != Code::Backspace {
        return Vec::new();
    }
    match key.code {
        Code::Esc => {
            model.dialogs.pop();
        }
        Code::Tab | Code::Down => {
            // The first arrow press jumps to the first required option.
            let needed = confirm.choices.iter().position(|choice| choice.is_needed);
            let needed = needed.filter(|_| confirm.at.is_none());
            confirm.at = needed.or_else(|| next_choice(confirm.at, confirm.choices.len()));
        }
        Code::BackTab | Code::Up => confirm.at = previous_choice(confirm.at, confirm.choices.len()),
        Code::Char(' ') => {
            // If no option is selected, Space toggles all required options, or the only one.
            let is_only = confirm.choices.len() == 1;
            let is_target = |(index, choice): &(usize, &Choice)| {
                confirm.at.map_or(choice.is_needed || is_only, |selected| selected == *index)
            };
            let targets = confirm.choices.iter().enumerate().filter(is_target);
            let toggles: Vec<Toggle> = targets.map(|(_, choice)| choice.toggle).collect();
            for toggle in toggles {
                toggle_option(model, toggle);
            }
        }
        Code::Enter => return handle_confirm_enter(model),
        _ => return handle_confirm_char(model, key),
    }
    Vec::new()
}

/// Handles a character in a confirmation dialog. `y` confirms if a key is enough. Other characters spell the name,
/// which is always accepted.
fn handle_confirm_char(model: &mut Model, key: Key) -> Vec<Effect> {
    let now = model.now;
    let Some(Dialog::Confirm(confirm)) = model.dialogs.last_mut() else { return Vec::new() };
    let is_first = confirm.level == ConfirmLevel::Key && confirm.prompt.typed.is_empty() && !key.ctrl;
    let begins_name = |ch: char| confirm.confirmation_name().is_some_and(|name| name.starts_with(ch));
    let is_blank = confirm.prompt.typed.is_empty() && !key.ctrl && confirm.earlier.is_none();
    if key.code == Code::Char('r')
        && is_blank
        && !begins_name('r')
        && let Some(args) = rehearsal::rehearse_args(&confirm.request)
    {
        model.simulation = Some((args.clone(), None));
        return vec![Effect::Rehearse(args)];
    }
    match key.code {
        // If the name itself starts with `y`, the key must be followed by Enter.
        Code::Char('y') if is_first && !begins_name('y') => {
            let ConfirmDialog { prompt, notice, .. } = &mut **confirm;
            if accept_confirm_key(prompt, notice, key, now) {
                return submit::submit(model);
            }
        }
        Code::Char(ch) if is_first && !begins_name(ch) => {
            if matches!(ch, 'n' | 'q') {
                model.dialogs.pop();
                model.cancelled_at = Some(now);
            } else {
                confirm.notice = Some("Press y to confirm, Esc to cancel".to_owned());
            }
        }
        _ => {
            if typing::edit(&mut confirm.prompt.typed, key) {
                confirm.notice = None;
            }
        }
    }
    Vec::new()
}

/// Handles Enter in a confirmation dialog.
///
/// Submits if the name was typed exactly, cancels if no name is required and nothing was typed, and otherwise shows a
/// hint.
fn handle_confirm_enter(model: &mut Model) -> Vec<Effect> {
    let now = model.now;
    let Some(Dialog::Confirm(confirm)) = model.dialogs.last_mut() else { return Vec::new() };
    let name = confirm.confirmation_name().unwrap_or_default().to_owned();
    let ConfirmDialog { level, prompt, notice, at, .. } = &mut **confirm;
    let is_yes = *level == ConfirmLevel::Key && prompt.typed == "y";
    if is_yes || !name.is_empty() && prompt.typed == name {
        return if accept_confirm_key(prompt, notice, Key::new(Code::Enter), now) {
            submit::submit(model)
        } else {
            Vec::new()
        };
    }
    let is_no = *level == ConfirmLevel::Key && matches!(prompt.typed.as_str(), "" | "n" | "no");
    match (is_no, at, prompt.typed.is_empty()) {
        (true, None, _) => {
            model.dialogs.pop();
        }
        (true, Some(_), _) => {
            *notice = Some("Press y to confirm, Space to toggle the option".to_owned());
        }
        (false, _, true) => *notice = Some(format!("Type {name}, or Esc to cancel")),
        (false, _, false) => *notice = Some(format!("Type exactly {name}, or Esc to cancel")),
    }
    Vec::new()
}

fn next_choice(selected: Option<usize>, len: usize) -> Option<usize> {
    match selected {
        None if len > 0 => Some(0),
        Some(selected) if selected + 1 < len => Some(selected + 1),
        _ => None,
    }
}

fn previous_choice(selected: Option<usize>, len: usize) -> Option<usize> {
    match selected {
        None => len.checked_sub(1),
        Some(selected) => selected.checked_sub(1),
    }
}

/// Toggles an option and rebuilds the dialog, which updates its figures and may raise the confirmation level.
fn toggle_option(model: &mut Model, toggle: Toggle) {
    let Some(Dialog::Confirm(confirm)) = model.dialogs.pop() else { return };
    let rebuilt = if toggle == Toggle::SkipPods {
        let rebuilt = bulk::confirm_all(model, !confirm.skips_pods());
        rebuilt.map(|rebuilt| ConfirmDialog { at: confirm.at, ..rebuilt })
    } else {
        with_option_toggled(model, &confirm, toggle)
    };
    match rebuilt {
        Ok(rebuilt) => model.dialogs.push(Dialog::Confirm(Box::new(rebuilt))),
        Err(report) => message::show_denial(model, &report),
    }
}
