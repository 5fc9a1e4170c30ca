//! Opens the dialog for a run's next action, keeps it current and handles its keys.
//!
//! A dialog that opens without a key press must not be confirmed by a key that was meant for something else. It
//! therefore opens only while the run pane has the focus, and needs a pause in typing that is longer than a keyboard's
//! auto-repeat delay. An irreversible action has a key of its own.

use super::dialogs::accept_confirm_key;
use super::{keys, runs};
use crate::dialog::{Dialog, StepDialog, step};
use crate::keymap::{Code, Command, Key, command_for_key, rejection_reason};
use crate::layout::is_large_enough;
use crate::model::{Model, Pane};
use crate::msg::Effect;
use pitstop_domain::run::progress::RunState;
use std::time::Duration;

/// The arming delay of a dialog that opens automatically. A held key starts to repeat after at most 660ms by default.
const AUTOMATIC_ARMING_DELAY: Duration = Duration::from_millis(750);

/// Updates the dialog for the open run's next step, closes it if the run has moved on, and opens it once per step.
pub(super) fn refresh(model: &mut Model) {
    update_open_dialog(model);
    open_once_per_step(model);
}

/// Shows the latest facts in a dialog that confirms or retries a step. Closes it if its key would now do something else.
fn update_open_dialog(model: &mut Model) {
    let Some(Dialog::Step(shown)) = model.dialog() else { return };
    if !matches!(shown.command, Command::Confirm | Command::Retry) {
        return;
    }
    let Some(fresh) = rebuild(model, shown) else {
        model.dialogs.pop();
        return;
    };
    // The prompt is kept, because it holds the time at which the dialog is armed.
    if let Some(Dialog::Step(shown)) = model.dialogs.last_mut() {
        shown.title = fresh.title;
        shown.facts = fresh.facts;
        if shown.is_withdrawn != fresh.is_withdrawn {
            // A key that was pressed for the previous state must not confirm the new one.
            shown.is_withdrawn = fresh.is_withdrawn;
            shown.prompt.shown = fresh.prompt.shown;
            shown.notice = None;
        }
    }
}

/// Builds `shown` again from the run's current state. Returns `None` if the run has moved on.
fn rebuild(model: &Model, shown: &StepDialog) -> Option<StepDialog> {
    if rejection_reason(model, shown.command).is_some() {
        return None;
    }
    let fresh = step::build(model, model.run(shown.op)?, shown.command);
    if fresh.step == shown.step && fresh.verb == shown.verb { Some(fresh) } else { None }
}

/// Opens the dialog for the step that awaits confirmation, unless the user has already seen it.
fn open_once_per_step(model: &mut Model) {
    let can_confirm = rejection_reason(model, Command::Confirm).is_none();
    let Some(run) = model.open_run().filter(|run| can_confirm && run.state == RunState::Waiting) else {
        model.prompted = None;
        return;
    };
    let waiting = run.current().map(|step| (run.op, step));
    let is_watching = model.focus == Pane::Run && model.dialogs.is_empty() && model.editing.is_none();
    let may_open = model.setup.confirms_actions && is_watching && is_large_enough(model.size);
    if may_open && model.prompted != waiting {
        let mut dialog = step::build(model, run, Command::Confirm);
        dialog.prompt.delay = Some(AUTOMATIC_ARMING_DELAY);
        model.dialogs.push(Dialog::Step(Box::new(dialog)));
        // The result of the previous step would cover a tall dialog.
        model.flash = None;
    }
    // A dialog that the user opened counts too.
    if matches!(model.dialog(), Some(Dialog::Step(_))) {
        model.prompted = waiting;
    }
}

/// Handles a key in a step dialog.
pub(super) fn handle_key(model: &mut Model, key: Key) -> Vec<Effect> {
    if key.ctrl {
        return Vec::new();
    }
    let now = model.now;
    let command = command_for_key(model.setup.preset, Pane::Run, key);
    let Some(Dialog::Step(dialog)) = model.dialogs.last_mut() else { return Vec::new() };
    let confirm_key = dialog.key();
    let is_usual_key = matches!(key.code, Code::Char('y' | 'Y')) || command == Some(Command::Confirm);
    if dialog.is_withdrawn && (is_usual_key || key.code == Code::Char(confirm_key)) {
        return Vec::new();
    }
    if key.code == Code::Char(confirm_key) {
        let is_accepted = accept_confirm_key(&mut dialog.prompt, &mut dialog.notice, key, now);
        return if is_accepted { runs::submit(model) } else { Vec::new() };
    }
    if is_usual_key {
        // The usual keys do not confirm an action that has a key of its own.
        dialog.notice = Some(format!("Press {confirm_key} to {}, or Esc to cancel", dialog.verb));
    } else if matches!(key.code, Code::Esc | Code::Enter | Code::Char('n' | 'q')) {
        model.dialogs.pop();
    } else if let Some(command) = command
        && dialog.command == Command::Confirm
        && leaves_dialog(command)
    {
        model.dialogs.pop();
        return keys::execute(model, command, None);
    } else if matches!(key.code, Code::Char(_)) {
        // The user is typing something else, so the arming delay starts again.
        dialog.prompt.shown = now;
    }
    Vec::new()
}

/// Returns whether `command` closes the dialog for the next step and then takes effect.
fn leaves_dialog(command: Command) -> bool {
    command.is_run_command()
        || matches!(command, Command::Block | Command::Palette | Command::Help | Command::Focus(_))
}
