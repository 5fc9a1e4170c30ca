//! Attaches to runs that a Job drives, and turns the commands for them into messages to that Job.

use super::flash;
use super::msg::Effect;
use crate::dialogs::prompt::Prompt;
use crate::dialogs::text_input::{InputDialog, InputPurpose};
use crate::dialogs::{Dialog, message};
use crate::model::{Model, Pane};
use crate::widgets::fact::{Fact, FactTone};
use pitstop_domain::run::guard::{grant_control, required_control_level};
use pitstop_domain::run::progress::text::describe_command;
use pitstop_domain::run::remote::{RunPosition, job_of_holder};
use pitstop_domain::{
    ConfirmLevel, Confirmation, Failure, Level, LogLine, OpId, Origin, RunChange, RunCommand, RunEvent,
    RunId, RunView,
};

/// Attaches to `run`, unless the console already follows it.
pub(super) fn attach(model: &mut Model, run: RunId) -> Option<Effect> {
    if model.attached.contains_key(&run) {
        return None;
    }
    let op = OpId(model.next_op);
    model.next_op += 1;
    model.attached.insert(run.clone(), op);
    Some(Effect::Attach { op, run })
}

/// Returns the run that holds the maintenance lock, if a Job is driving it.
pub(super) fn run_with_lock(model: &Model) -> Option<RunId> {
    let lock = model.known.cluster.lock.as_ref().filter(|lock| lock.failure_note.is_none())?;
    job_of_holder(&lock.holder).and(lock.run.clone())
}

/// Adds the run of an `Attached` event or replaces its view. Returns `false` for any other event.
///
/// A run that the user did not ask for neither displaces an active one nor takes the focus.
pub(super) fn show(model: &mut Model, event: &RunEvent) -> bool {
    let is_snapshot = matches!(event.change, RunChange::Attached { .. });
    let Some(run) = is_snapshot.then(|| RunView::from_first_event(event)).flatten() else { return false };
    if let Some(shown) = model.runs.iter_mut().find(|shown| shown.op == run.op) {
        *shown = run;
        return true;
    }

    let is_requested = model.setup.attach.take_if(|id| *id == run.id).is_some();
    model.known.unfinished.retain(|unfinished| unfinished.run != run.id);
    model.shows_unfinished_banner &= !model.known.unfinished.is_empty();
    model.unfinished_at = 0;
    model.runs.retain(|earlier| earlier.id != run.id);

    if is_requested || model.open_run().is_none_or(|open| open.state.is_terminal()) {
        model.open = Some(run.op);
        model.lists.run.selected = None;
    }
    if is_requested && model.dialogs.is_empty() {
        model.focus = Pane::Run;
    }
    log(model, Level::Info, run.op, format!("attached to run {}; quitting does not stop it", run.id));
    model.runs.push(run);
    true
}

/// Stops following the run of `op`. Returns the effect that offers it for a takeover if it is unfinished.
pub(super) fn forget(model: &mut Model, op: OpId) -> Option<Effect> {
    let (run, _) = model.attached.iter().find(|(_, attached)| **attached == op)?;
    let run = run.clone();
    model.attached.remove(&run);
    Some(Effect::Follow(run))
}

/// Replaces a command for a detached run with the effect that sends it, or with a prompt if it needs one.
pub(super) fn route(model: &mut Model, effect: Effect) -> Option<Effect> {
    let Effect::Command { op, command } = &effect else { return Some(effect) };
    let Some(run) = model.run(*op).filter(|run| run.contact.is_some()) else { return Some(effect) };
    let op = *op;
    let position = run.position();
    let given = match required_control_level(&model.setup.policy, command) {
        Ok(ConfirmLevel::TypeContext(context)) => match model.named_context.clone() {
            Some((named, typed)) if named == op => Confirmation::Typed(typed),
            _ => {
                let dialog = context_dialog(model, op, &context, position, command.clone());
                model.dialogs.push(Dialog::TextInput(Box::new(dialog)));
                return None;
            }
        },
        _ => Confirmation::Key,
    };
    send(model, op, position, command.clone(), given)
}

fn context_dialog(
    model: &Model,
    op: OpId,
    context: &str,
    position: RunPosition,
    command: RunCommand,
) -> InputDialog {
    InputDialog {
        op,
        step: position.step.unwrap_or(0),
        title: format!("Control the detached run in {context}?"),
        facts: vec![
            Fact::with_tone(FactTone::Attention, "protected", format!("Type {context} to send the command")),
            Fact::plain("scope", "Applies to your later commands for this run too"),
        ],
        purpose: InputPurpose::Context { position, command },
        notice: None,
        prompt: Prompt::new(model.now),
        scroll: 0,
    }
}

pub(crate) fn send(
    model: &mut Model,
    op: OpId,
    position: RunPosition,
    command: RunCommand,
    given: Confirmation,
) -> Option<Effect> {
    let run = model.run(op)?.id.clone();
    match grant_control(&model.setup.policy, &command, given) {
        Ok(permit) => {
            flash(model, Level::Info, "Sent; waiting for the runner to respond");
            Some(Effect::Send { op, run, position, command, permit })
        }
        Err(failure) => {
            message::show_denial(model, &failure);
            None
        }
    }
}

/// Shows the runner's answer to a command.
pub(super) fn handle_answer(model: &mut Model, op: OpId, answer: Result<RunCommand, Failure>) -> Vec<Effect> {
    let is_roll = model.run(op).is_some_and(|run| run.roll.is_some());
    match answer {
        Ok(RunCommand::Pause) if is_roll => {
            flash(model, Level::Info, "Accepted: pausing after the current node");
        }
        Ok(command) => flash(model, Level::Info, format!("Accepted: {}", describe_command(&command))),
        Err(failure) => {
            flash(model, Level::Error, failure.to_line());
            log(model, Level::Error, op, failure.to_line());
        }
    }
    Vec::new()
}

fn log(model: &mut Model, level: Level, op: OpId, text: String) {
    model.log.push(LogLine {
        at: model.now,
        level,
        origin: Origin::Operation,
        op: Some(op),
        node: None,
        text,
    });
}
