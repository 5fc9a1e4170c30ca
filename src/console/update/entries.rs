//! Handles prompts that take free text: a settle time, or the reason for accepting a failed check.

use super::{flash, typing};
use crate::console::dialog::entry::{QuestionPurpose, TextQuestion, accept, role_ahead, settle};
use crate::console::dialog::{Dialog, Prompt};
use crate::console::keymap::{Code, Command, Key};
use crate::console::model::Model;
use crate::console::msg::Effect;
use crate::domain::log::Level;
use crate::domain::run::{RunCommand, RunState, RunView};
use crate::domain::time::parse_span;
use std::time::Duration;

const LONGEST: Duration = Duration::from_hours(24);

/// Opens the text prompt for `command` on the open run, if it applies.
pub(super) fn open(model: &mut Model, command: Command) {
    let Some(run) = model.open_run() else { return };
    let entry = match command {
        Command::Settle => settle(model, run),
        _ => accept(model, run),
    };
    if let Some(entry) = entry {
        model.dialogs.push(Dialog::Entry(Box::new(entry)));
    }
}

/// Handles a key in a text prompt. Enter submits only valid text, and only once the prompt is armed.
pub(super) fn press(model: &mut Model, key: Key) -> Vec<Effect> {
    let Some(Dialog::Entry(entry)) = model.dialogs.last_mut() else { return Vec::new() };
    match key.code {
        Code::Esc => {
            model.dialogs.pop();
        }
        Code::Enter if key.repeat => {}
        Code::Enter => return submit(model),
        Code::Down | Code::Tab => choose(&mut entry.purpose, 1),
        Code::Up | Code::BackTab => choose(&mut entry.purpose, -1),
        _ => {
            if typing::edit(&mut entry.prompt.typed, key) {
                entry.notice = None;
            }
        }
    }
    Vec::new()
}

fn choose(purpose: &mut QuestionPurpose, by: isize) {
    if let QuestionPurpose::Accept { gates, at } = purpose {
        *at = at.saturating_add_signed(by).min(gates.len().saturating_sub(1));
    }
}

/// Converts the typed text to a run command, or returns a message explaining why it is invalid.
fn order(entry: &TextQuestion) -> Result<RunCommand, String> {
    let text = entry.prompt.typed.trim();
    match &entry.purpose {
        QuestionPurpose::Settle => match parse_span(text) {
            Ok(quiet) if quiet <= LONGEST => Ok(RunCommand::Settle(quiet)),
            Ok(_) => Err("one day at most".to_owned()),
            Err(words) => Err(words),
        },
        QuestionPurpose::Accept { .. } if text.is_empty() => Err("Type the reason; Esc cancels".to_owned()),
        QuestionPurpose::Accept { gates, at } => {
            let gate = gates.get(*at).cloned().ok_or_else(|| "no gate is chosen".to_owned())?;
            Ok(RunCommand::Accept { step: entry.step, gate, reason: text.to_owned() })
        }
    }
}

/// Converts a command to its equivalent for a roll. Commands for other runs are returned unchanged.
fn of_roll(run: &RunView, step: usize, order: RunCommand) -> RunCommand {
    let turn = run.roll.as_ref().and_then(|roll| roll.turn(step));
    match (order, role_ahead(run), turn.and_then(|turn| turn.child.as_ref()?.current())) {
        (RunCommand::Settle(quiet), Some(role), _) => RunCommand::Interval { role, quiet },
        (RunCommand::Accept { gate, reason, .. }, _, Some(at)) => {
            RunCommand::Turn { step, order: Box::new(RunCommand::Accept { step: at, gate, reason }) }
        }
        (order, ..) => order,
    }
}

fn submit(model: &mut Model) -> Vec<Effect> {
    let now = model.now;
    let Some(Dialog::Entry(entry)) = model.dialogs.last_mut() else { return Vec::new() };
    let order = match order(entry) {
        Err(words) => {
            entry.notice = Some(words);
            return Vec::new();
        }
        Ok(_) if !entry.prompt.is_armed(now) => {
            entry.prompt = Prompt { shown: now, ..entry.prompt.clone() };
            return Vec::new();
        }
        Ok(order) => order,
    };
    let (op, step) = (entry.op, entry.step);
    model.dialogs.pop();
    let order = match model.run(op) {
        Some(run) => of_roll(run, step, order),
        None => order,
    };
    let stands = model.run(op).is_some_and(|run| match &order {
        RunCommand::Accept { .. } => run.current() == Some(step),
        _ => !run.state.is_over(),
    });
    if !stands {
        flash(model, Level::Warn, "not done: the run is further on");
        return Vec::new();
    }
    let accepted = match &order {
        RunCommand::Turn { order, .. } => order.as_ref(),
        order => order,
    };
    if let RunCommand::Accept { gate, .. } = accepted {
        let next = match model.run(op).map(|run| run.at_gates().0.state) {
            Some(RunState::Running) => "Checking again",
            Some(RunState::Failed) => "T retry",
            _ => "N confirm",
        };
        flash(model, Level::Info, format!("{gate} accepted. {next}"));
    }
    vec![Effect::Command { op, command: order }]
}
