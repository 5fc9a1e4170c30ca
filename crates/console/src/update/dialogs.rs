//! Handles keys in dialogs.
//!
//! Only the key that a dialog names, or the exact name followed by Enter, confirms a dialog, and only if the dialog is armed and the key is not
//! a repeat. Every other key cancels, scrolls, types or is ignored.

use super::{
    actions, dead_nodes, flash, hosts, pages, palette, pods, remedies, step_dialogs, text_prompts, typing,
};
use crate::dialog::confirm::with_option_toggled;
use crate::dialog::{Choice, Page, QuitDialog, Toggle, rehearsal};
use crate::layout::is_large_enough;
use crate::{Code, ConfirmDialog, Dialog, Effect, Key, Model, Prompt, Subject};
use pitstop_domain::{ConfirmLevel, Kind, Level, LockChoice, Stamp};

/// Passes a key to the topmost dialog.
pub(super) fn handle_key(model: &mut Model, key: Key) -> Vec<Effect> {
    let now = model.now;
    if scroll_prompt(model, key) {
        return Vec::new();
    }
    match model.dialogs.last_mut() {
        None => Vec::new(),
        Some(Dialog::Confirm(_)) => handle_confirm_key(model, key),
        Some(Dialog::Step(_)) => step_dialogs::handle_key(model, key),
        Some(Dialog::DeadNode(_)) => dead_nodes::handle_key(model, key),
        Some(Dialog::Quit(dialog)) => {
            match handle_yes_no_key(&mut dialog.prompt, &mut dialog.notice, key, now) {
                YesNo::Yes => quit_now(model),
                answer => close_on_no(model, &answer),
            }
        }
        Some(Dialog::Entry(_)) => text_prompts::handle_key(model, key),
        Some(Dialog::Palette(_)) => palette::handle_key(model, key),
        Some(Dialog::Passphrase(_)) => hosts::handle_passphrase_key(model, key),
        Some(Dialog::Trust(_)) => hosts::handle_trust_key(model, key),
        Some(Dialog::Help(_)) => {
            handle_help_key(model, key);
            Vec::new()
        }
        Some(Dialog::Remedies(_)) => remedies::handle_key(model, key),
        Some(Dialog::Pods(_)) => pods::handle_list_key(model, key),
        Some(Dialog::Tail(_)) => pods::handle_log_key(model, key),
        Some(Dialog::Page(Page { subject: Subject::Unfinished, .. })) if is_unfinished_page_key(key) => {
            match key.code {
                Code::Tab => {
                    model.unfinished_at = (model.unfinished_at + 1) % model.known.unfinished.len().max(1);
                }
                Code::Char('N') => actions::open_takeover_confirm(model, false),
                _ => actions::open_takeover_confirm(model, true),
            }
            Vec::new()
        }
        Some(Dialog::Page(Page { subject: Subject::Lock, .. })) if is_lock_page_key(key) => {
            handle_lock_page_key(model, key)
        }
        Some(Dialog::Page(_)) => pages::handle_key(model, key),
        Some(Dialog::Message(_)) => {
            if matches!(key.code, Code::Esc | Code::Enter | Code::Char('q')) && !key.repeat {
                model.dialogs.pop();
            }
            Vec::new()
        }
    }
}

/// Handles a key in the help. `/` starts a search, which then receives typed characters.
fn handle_help_key(model: &mut Model, key: Key) {
    let Some(Dialog::Help(scroll)) = model.dialogs.last_mut() else { return };
    let was_edited = model.searching.as_mut().is_some_and(|text| typing::edit(text, key));
    match model.searching {
        _ if was_edited => *scroll = 0,
        Some(_) if key.code == Code::Esc => model.searching = None,
        None if key.is_same_key(Key::char('/')) => model.searching = Some(String::new()),
        _ => {
            if scroll_or_close(scroll, key, key.code == Code::Char('?')) {
                model.dialogs.pop();
                model.searching = None;
            }
        }
    }
}

/// Handles a terminal resize.
///
/// The topmost prompt restarts its arming delay because it is redrawn. If the terminal is too small to draw prompts,
/// they are closed so that no key can confirm them unseen.
pub(super) fn handle_resize(model: &mut Model, size: (u16, u16)) {
    model.size = size;
    let now = model.now;
    if !is_large_enough(size) {
        model.dialogs.retain(|dialog| dialog.prompt().is_none());
    }
    if let Some(prompt) = model.dialogs.last_mut().and_then(Dialog::prompt_mut) {
        prompt.shown = now;
    }
}

/// Scrolls the text of the topmost prompt. Returns `true` if the key was consumed.
fn scroll_prompt(model: &mut Model, key: Key) -> bool {
    // Arrows, `j` and `k` also scroll, unless the dialog needs them for typing or choosing.
    let scrolls_by_line = match model.dialogs.last() {
        Some(Dialog::Confirm(confirm)) => {
            confirm.level == ConfirmLevel::Key
                && confirm.choices.is_empty()
                && confirm.prompt.typed.is_empty()
        }
        Some(Dialog::Step(_)) => !key.ctrl,
        _ => false,
    };
    let scroll = match model.dialogs.last_mut() {
        Some(Dialog::Confirm(confirm)) => &mut confirm.scroll,
        Some(Dialog::Step(dialog)) => &mut dialog.scroll,
        Some(Dialog::Entry(entry)) => &mut entry.scroll,
        _ => return false,
    };
    match key.code {
        Code::Down | Code::Char('j') if scrolls_by_line => *scroll = scroll.saturating_add(1),
        Code::Up | Code::Char('k') if scrolls_by_line => *scroll = scroll.saturating_sub(1),
        Code::PageDown => *scroll = scroll.saturating_add(4),
        Code::PageUp => *scroll = scroll.saturating_sub(4),
        _ => return false,
    }
    true
}

/// Returns `true` for the keys of the unfinished runs page: Tab (next), `N` (resume) and `X` (undo).
fn is_unfinished_page_key(key: Key) -> bool {
    !key.ctrl && !key.repeat && matches!(key.code, Code::Tab | Code::Char('N' | 'X'))
}

/// Returns `true` for the keys of the lock page: `N` (resume), `X` (abort), `A` (adopt) and `C` (clear).
fn is_lock_page_key(key: Key) -> bool {
    !key.ctrl && matches!(key.code, Code::Char('N' | 'X' | 'A' | 'C'))
}

/// Toggles adopting an abandoned lock for the next run, or prompts to clear it. A lock that is still being renewed is
/// left alone.
fn handle_lock_page_key(model: &mut Model, key: Key) -> Vec<Effect> {
    if let Code::Char(letter @ ('N' | 'X')) = key.code {
        let run = crate::handover::run_behind_lock(model).map(|run| &run.run);
        if let Some(index) = model.known.unfinished.iter().position(|entry| Some(&entry.run) == run) {
            model.unfinished_at = index;
            actions::open_takeover_confirm(model, letter == 'X');
        }
        return Vec::new();
    }
    let is_abandoned = model.known.cluster.lock.as_ref().is_some_and(|lock| {
        let is_ours = lock.run.as_ref().is_some_and(|id| model.live_runs().any(|run| run.id == *id));
        !is_ours && (lock.failure_note.is_some() || lock.is_stale(model.now))
    });
    if model.setup.policy.read_only {
        flash(model, Level::Warn, "this console is read-only");
    } else if !is_abandoned {
        flash(model, Level::Warn, "No abandoned lock to adopt or clear");
    } else if crate::handover::describe_lock(model).is_some() {
        flash(model, Level::Warn, "the run was handed over; resume or abort it instead");
    } else if key.is_same_key(Key::char('C')) {
        actions::open_confirm(model, Kind::Unlock, None);
    } else if model.lock_choice == LockChoice::Adopt {
        model.lock_choice = LockChoice::Take;
    } else {
        model.lock_choice = LockChoice::Adopt;
        flash(model, Level::Info, "The next drain or reboot will adopt the lock");
    }
    Vec::new()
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

/// The effect of a key on a yes/no prompt.
pub(super) enum YesNo {
    Yes,
    No,
    Undecided,
}

/// Interprets a key in a prompt that is confirmed with `y`.
pub(super) fn handle_yes_no_key(
    prompt: &mut Prompt,
    notice: &mut Option<String>,
    key: Key,
    now: Stamp,
) -> YesNo {
    match key.code {
        Code::Esc | Code::Enter | Code::Char('n' | 'q') if !key.ctrl => YesNo::No,
        Code::Char('y') if !key.ctrl => {
            if accept_confirm_key(prompt, notice, key, now) {
                YesNo::Yes
            } else {
                YesNo::Undecided
            }
        }
        _ => YesNo::Undecided,
    }
}

/// Returns `true` if a confirming key counts.
///
/// A key that comes too early restarts the arming delay, so that a stray or held key cannot confirm just by continuing.
pub(super) fn accept_confirm_key(
    prompt: &mut Prompt,
    notice: &mut Option<String>,
    key: Key,
    now: Stamp,
) -> bool {
    if key.repeat {
        return false;
    }
    if !prompt.is_armed(now) {
        prompt.shown = now;
        *notice = Some("Too fast. Review, then press again".to_owned());
        return false;
    }
    true
}

fn close_on_no(model: &mut Model, answer: &YesNo) -> Vec<Effect> {
    if matches!(answer, YesNo::No) {
        model.dialogs.pop();
    }
    Vec::new()
}

fn handle_confirm_key(model: &mut Model, key: Key) -> Vec<Effect> {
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
                return actions::submit(model);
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
            actions::submit(model)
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
        let rebuilt = remedies::confirm_all(model, !confirm.skips_pods());
        rebuilt.map(|rebuilt| ConfirmDialog { at: confirm.at, ..rebuilt })
    } else {
        with_option_toggled(model, &confirm, toggle)
    };
    match rebuilt {
        Ok(rebuilt) => model.dialogs.push(Dialog::Confirm(Box::new(rebuilt))),
        Err(report) => actions::show_denial(model, &report),
    }
}

/// Quits, or prompts first if a run is active.
pub(super) fn quit(model: &mut Model) -> Vec<Effect> {
    let is_prompting = matches!(model.dialogs.last(), Some(Dialog::Quit(_)));
    if !model.has_active_runs() {
        return quit_now(model);
    }
    if !is_prompting {
        model.dialogs.push(Dialog::Quit(QuitDialog { prompt: Prompt::new(model.now), notice: None }));
    }
    Vec::new()
}

/// Quits without prompting. Does nothing more if the console is already quitting.
pub(super) fn quit_now(model: &mut Model) -> Vec<Effect> {
    model.dialogs.clear();
    if std::mem::replace(&mut model.is_quitting, true) {
        return Vec::new();
    }
    if model.has_active_runs() {
        flash(model, Level::Warn, "Stopping active runs and quitting");
    }
    vec![Effect::Quit]
}
