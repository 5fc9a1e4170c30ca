//! Handles prompts that take free text: a settle time, or the reason for accepting a failed check.

use super::{InputDialog, InputPurpose, next_pause_role};
use crate::dialogs::prompt::{Prompt, scroll_text};
use crate::dialogs::{Dialog, Reply};
use crate::input::keymap::{Code, Key};
use crate::model::Model;
use crate::update::msg::Effect;
use crate::update::{detached, flash};
use pitstop_domain::base::time::parse_duration;
use pitstop_domain::{Confirmation, Level, RunCommand, RunState, RunView};
use std::time::Duration;

const MAX_SETTLE_TIME: Duration = Duration::from_hours(24);

pub(crate) enum Action {
    /// Submits a wait time or a reason.
    SubmitValue,
    SubmitContext,
}

impl InputDialog {
    pub(crate) fn on_key(&mut self, key: Key) -> Reply<Action> {
        if scroll_text(&mut self.scroll, key, false) {
            return Reply::Stay;
        }

        match key.code {
            Code::Esc => return Reply::Close,
            Code::Enter if key.repeat => {}
            Code::Enter if matches!(self.purpose, InputPurpose::Context { .. }) => {
                return Reply::Act(Action::SubmitContext);
            }
            Code::Enter => return Reply::Act(Action::SubmitValue),
            Code::Down | Code::Tab => select_gate(&mut self.purpose, 1),
            Code::Up | Code::BackTab => select_gate(&mut self.purpose, -1),
            _ => {
                if self.prompt.typed.edit(key) {
                    self.notice = None;
                }
            }
        }
        Reply::Stay
    }
}

/// Submits only valid text, and only once the prompt is armed.
pub(crate) fn act(model: &mut Model, action: Action) -> Vec<Effect> {
    match action {
        Action::SubmitValue => submit(model),
        Action::SubmitContext => submit_context(model),
    }
}

/// Sends the command behind the topmost dialog if the name of the context has been typed into it.
fn submit_context(model: &mut Model) -> Vec<Effect> {
    let context = model.setup.policy.context.clone();
    let now = model.now;
    let Some(Dialog::TextInput(entry)) = model.dialogs.last_mut() else { return Vec::new() };
    let InputPurpose::Context { position, command } = entry.purpose.clone() else { return Vec::new() };
    if entry.prompt.typed.as_str() != context || !entry.prompt.is_armed(now) {
        entry.notice = Some(format!("Type exactly {context}, or Esc to cancel"));
        return Vec::new();
    }
    let op = entry.op;
    let typed = entry.prompt.typed.to_string();
    model.dialogs.pop();
    model.named_context = Some((op, typed.clone()));
    detached::send(model, op, position, command, Confirmation::Typed(typed)).into_iter().collect()
}

fn select_gate(purpose: &mut InputPurpose, delta: isize) {
    if let InputPurpose::Accept { gates, at } = purpose {
        *at = at.saturating_add_signed(delta).min(gates.len().saturating_sub(1));
    }
}

/// Converts the typed text to a run command, or returns a message explaining why it is invalid.
fn parse_command(entry: &InputDialog) -> Result<RunCommand, String> {
    let text = entry.prompt.typed.trim();
    match &entry.purpose {
        InputPurpose::Settle => match parse_duration(text) {
            Ok(quiet) if quiet <= MAX_SETTLE_TIME => Ok(RunCommand::Settle(quiet)),
            Ok(_) => Err("must be at most 24h".to_owned()),
            Err(message) => Err(message),
        },
        InputPurpose::Context { command, .. } => Ok(command.clone()),
        InputPurpose::Accept { .. } if text.is_empty() => Err("Type a reason, or Esc to cancel".to_owned()),
        InputPurpose::Accept { gates, at } => {
            let gate = gates.get(*at).cloned().ok_or_else(|| "no check selected".to_owned())?;
            Ok(RunCommand::Accept { step: entry.step, gate, reason: text.to_owned() })
        }
    }
}

/// Converts a command to its equivalent for a roll. Commands for other runs are returned unchanged.
fn adapt_for_roll(run: &RunView, step: usize, command: RunCommand) -> RunCommand {
    let node_run = run.roll.as_ref().and_then(|roll| roll.node_run(step));
    match (command, next_pause_role(run), node_run.and_then(|node_run| node_run.child.as_ref()?.current())) {
        (RunCommand::Settle(quiet), Some(role), _) => RunCommand::Interval { role, quiet },
        (RunCommand::Accept { gate, reason, .. }, _, Some(child_step)) => RunCommand::ForNode {
            step,
            command: Box::new(RunCommand::Accept { step: child_step, gate, reason }),
        },
        (command, ..) => command,
    }
}

fn submit(model: &mut Model) -> Vec<Effect> {
    let now = model.now;
    let Some(Dialog::TextInput(entry)) = model.dialogs.last_mut() else { return Vec::new() };
    let command = match parse_command(entry) {
        Err(message) => {
            entry.notice = Some(message);
            return Vec::new();
        }
        Ok(_) if !entry.prompt.is_armed(now) => {
            entry.prompt = Prompt { shown: now, ..entry.prompt.clone() };
            return Vec::new();
        }
        Ok(command) => command,
    };

    let op = entry.op;
    let step = entry.step;
    model.dialogs.pop();

    let command = match model.run(op) {
        Some(run) => adapt_for_roll(run, step, command),
        None => command,
    };
    let still_applies = model.run(op).is_some_and(|run| match &command {
        RunCommand::Accept { .. } => run.current() == Some(step),
        _ => !run.state.is_terminal(),
    });
    if !still_applies {
        flash(model, Level::Warn, "command ignored: the run has advanced");
        return Vec::new();
    }

    let accepted = match &command {
        RunCommand::ForNode { command, .. } => command.as_ref(),
        command => command,
    };

    if let RunCommand::Accept { gate, .. } = accepted {
        let hint = match model.run(op).map(|run| run.check_target().0.state) {
            Some(RunState::Running) => "Rechecking",
            Some(RunState::Failed) => "T retry",
            _ => "N confirm",
        };
        flash(model, Level::Info, format!("{gate} accepted. {hint}"));
    }
    vec![Effect::Command { op, command }]
}
