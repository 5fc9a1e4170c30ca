//! The keys of the dialog that confirms a command for a run.

use super::StepDialog;
use crate::dialogs::prompt::{accept_confirm_key, scroll_text};
use crate::dialogs::{Dialog, Reply};
use crate::input::keymap::{Code, Command, Key, Preset, command_for_key, rejection_reason};
use crate::model::{Model, Pane};
use crate::update::flash;
use crate::update::msg::Effect;
use crate::update::runs::send;
use pitstop_domain::{Level, RunCommand, Stamp};

pub(crate) enum Action {
    Submit,
    /// Closes the dialog and executes another command.
    Leave(Command),
}

impl StepDialog {
    pub(crate) fn on_key(&mut self, key: Key, now: Stamp, preset: Preset) -> Reply<Action> {
        // The user may believe that a list has the focus, and be about to press one of its keys.
        let command =
            command_for_key(preset, Pane::Run, key).or_else(|| command_for_key(preset, Pane::Nodes, key));
        if let Some(movement @ (Command::Up | Command::Down)) = command
            && self.command == Command::Confirm
            && !self.prompt.is_expanded
        {
            return Reply::Act(Action::Leave(movement));
        }
        if scroll_text(&mut self.scroll, key, !key.ctrl) || key.ctrl {
            self.prompt.shown = now;
            return Reply::Stay;
        }

        let is_own_key = key.code == Code::Char(self.key());
        let is_usual_key = matches!(key.code, Code::Char('y' | 'Y')) || command == Some(Command::Confirm);
        if self.is_withdrawn && (is_own_key || is_usual_key) {
            return Reply::Stay;
        }

        if is_own_key {
            if accept_confirm_key(&mut self.prompt, &mut self.notice, key, now) {
                return Reply::Act(Action::Submit);
            }
        } else if is_usual_key {
            // The usual keys do not confirm an action that has a key of its own.
            self.notice = Some(format!("Press {} to {}, or Esc to cancel", self.key(), self.verb));
        } else if key.code == Code::Tab {
            self.prompt.is_expanded ^= true;
            self.prompt.shown = now;
        } else if matches!(key.code, Code::Esc | Code::Enter | Code::Char('n' | 'q')) {
            return Reply::Close;
        } else if let Some(command) = command
            && (redirects_keys(command) || self.command == Command::Confirm && decides_otherwise(command))
        {
            return Reply::Act(Action::Leave(command));
        } else if matches!(key.code, Code::Char(_)) {
            // The user is typing something else, so the arming delay starts again.
            self.prompt.shown = now;
        }
        Reply::Stay
    }
}

pub(crate) fn act(model: &mut Model, action: Action) -> Vec<Effect> {
    match action {
        Action::Submit => submit(model),
        Action::Leave(command) => {
            model.dialogs.pop();
            if command == Command::Filter && model.focus == Pane::Run {
                model.focus = Pane::Nodes;
            }
            // The question returns once the page is closed.
            if matches!(command, Command::Help | Command::Problem | Command::Cause) {
                model.prompted = None;
            }
            crate::update::keys::execute(model, command, None)
        }
    }
}

/// The keys after such a command are meant for another pane or a text field, so they must not reach the prompt.
fn redirects_keys(command: Command) -> bool {
    use Command as C;

    matches!(command, C::Focus(_) | C::PriorPane | C::Filter | C::Palette | C::Help | C::Problem | C::Cause)
}

fn decides_otherwise(command: Command) -> bool {
    command.is_run_command() || command == Command::Block
}

/// Sends the command that the user confirmed, provided that the run is still at the step the dialog was
/// about.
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
