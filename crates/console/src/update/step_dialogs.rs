//! Opens the dialog for a run's next action, keeps it current and handles its keys.
//!
//! A dialog that opens without a key press must not be confirmed by a key that was meant for something else. It
//! therefore opens only while the run pane has the focus, and needs a pause in typing that is longer than a keyboard's
//! auto-repeat delay. An irreversible action has a key of its own.

use std::time::Duration;

use pitstop_domain::run::RunState;

use super::dialogs::accept_confirm_key;
use super::{keys, runs};
use crate::dialog::{Dialog, StepDialog, step};
use crate::keymap::{Code, Command, Key, command_for_key, rejection_reason};
use crate::layout::is_large_enough;
use crate::model::{Model, Pane};
use crate::msg::Effect;

/// The arming delay of a dialog that opens automatically. A held key starts to repeat after at most 660ms by default.
const AUTOMATIC_ARMING_DELAY: Duration = Duration::from_millis(750);

/// Updates the dialog for the open run's next step, closes it if the run has moved on, and opens it once per step.
pub(super) fn refresh(model: &mut Model) {
    if let Some(Dialog::Step(shown)) = model.dialog()
        && matches!(shown.command, Command::Confirm | Command::Retry)
    {
        let run = model.run(shown.op).filter(|_| rejection_reason(model, shown.command).is_none());
        let fresh = run.map(|run| step::build(model, run, shown.command));
        match fresh.filter(|fresh| (fresh.step, &fresh.verb) == (shown.step, &shown.verb)) {
            Some(fresh) => {
                if let Some(Dialog::Step(shown)) = model.dialogs.last_mut() {
                    (shown.title, shown.facts) = (fresh.title, fresh.facts);
                }
            }
            None => drop(model.dialogs.pop()),
        }
    }
    let run = model.open_run().filter(|run| run.state == RunState::Waiting);
    let waiting = run.and_then(|run| Some((run.op, run.current()?)));
    let is_watching = model.focus == Pane::Run && model.dialogs.is_empty() && model.editing.is_none();
    let may_open = model.setup.confirms_actions && is_watching && is_large_enough(model.size);
    match run.filter(|_| rejection_reason(model, Command::Confirm).is_none()) {
        Some(run) if may_open && model.prompted != waiting => {
            let mut dialog = step::build(model, run, Command::Confirm);
            dialog.prompt.delay = Some(AUTOMATIC_ARMING_DELAY);
            model.dialogs.push(Dialog::Step(Box::new(dialog)));
            // The result of the previous step would cover a tall dialog.
            (model.prompted, model.flash) = (waiting, None);
        }
        Some(_) if matches!(model.dialog(), Some(Dialog::Step(_))) => model.prompted = waiting,
        Some(_) => {}
        None => model.prompted = None,
    }
}

/// Handles a key in a step dialog.
pub(super) fn handle_key(model: &mut Model, key: Key) -> Vec<Effect> {
    let (now, command) = (model.now, command_for_key(model.setup.preset, Pane::Run, key));
    let Some(Dialog::Step(dialog)) = model.dialogs.last_mut() else { return Vec::new() };
    let (confirm_key, is_next_step) = (dialog.key(), dialog.command == Command::Confirm);
    let StepDialog { prompt, notice, verb, .. } = &mut **dialog;
    match (key.code, command) {
        _ if key.ctrl => {}
        (Code::Char(ch), _) if ch == confirm_key => {
            return if accept_confirm_key(prompt, notice, key, now) {
                runs::submit(model)
            } else {
                Vec::new()
            };
        }
        (Code::Char('y' | 'Y'), _) | (_, Some(Command::Confirm)) => {
            *notice = Some(format!("Press {confirm_key} to {verb}, or Esc to cancel"));
        }
        (Code::Esc | Code::Enter | Code::Char('n' | 'q'), _) => drop(model.dialogs.pop()),
        (_, Some(command)) if is_next_step && leaves_dialog(command) => {
            model.dialogs.pop();
            return keys::execute(model, command, None);
        }
        // The user is typing something else.
        (Code::Char(_), _) => prompt.shown = now,
        _ => {}
    }
    Vec::new()
}

/// Returns whether `command` closes the dialog for the next step and then takes effect.
fn leaves_dialog(command: Command) -> bool {
    command.is_run_command()
        || matches!(command, Command::Block | Command::Palette | Command::Help | Command::Focus(_))
}
