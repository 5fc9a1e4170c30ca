//! The keys of the dialog that confirms a command for a run.

use super::StepDialog;
use crate::dialogs::Dialog;
use crate::dialogs::prompt::accept_confirm_key;
use crate::input::keymap::{Code, Command, Key, command_for_key, rejection_reason};
use crate::model::{Model, Pane};
use crate::update::msg::Effect;
use crate::update::runs::send;
use crate::update::{flash, keys};
use pitstop_domain::{Level, RunCommand};

/// Handles a key in a step dialog.
pub(crate) fn handle_key(model: &mut Model, key: Key) -> Vec<Effect> {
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
        return if is_accepted { submit(model) } else { Vec::new() };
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

/// Sends the command that the user confirmed, provided that the run is still at the step the dialog was about.
pub(super) fn submit(model: &mut Model) -> Vec<Effect> {
    let Some(Dialog::Step(question)) = model.dialogs.pop() else { return Vec::new() };
    let StepDialog { op, step, command, .. } = *question;
    let is_open = model.open == Some(op);
    let has_advanced = model.run(op).is_none_or(|run| run.current() != step && command != Command::Abort);
    let refusal =
        if is_open { rejection_reason(model, command) } else { Some("another run is open".to_owned()) };
    if let Some(reason) = refusal.or_else(|| has_advanced.then(|| "the run has advanced".to_owned())) {
        flash(model, Level::Warn, format!("command ignored: {reason}"));
        return Vec::new();
    }
    match (command, step) {
        (Command::Confirm, Some(step)) => send(op, RunCommand::Confirm(step)),
        (Command::Automatic, _) => send(op, RunCommand::Automatic),
        (Command::Retry, _) => send(op, RunCommand::Retry),
        (Command::Skip, _) => send(op, RunCommand::Skip),
        (Command::Last, Some(step)) => send(op, RunCommand::Postpone(step)),
        (Command::Abort, _) => send(op, RunCommand::Abort),
        _ => Vec::new(),
    }
}
