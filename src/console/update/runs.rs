//! Applies run events to the model and handles the commands for the open run.

use super::{away, flash, notices, story};
use crate::console::blocks;
use crate::console::dialog::{Dialog, StepQuestion, ask};
use crate::console::held;
use crate::console::keymap::{Command, obstacle};
use crate::console::model::{Model, Pane};
use crate::console::moved::Moved;
use crate::console::msg::Effect;
use crate::domain::ids::OpId;
use crate::domain::log::{Level, LogLine, Origin};
use crate::domain::plan::{Kind, StepKind};
use crate::domain::report::Report;
use crate::domain::run::text::name;
use crate::domain::run::{Outcome, RunChange, RunCommand, RunEvent, RunState, RunView};
use crate::domain::undo::{left_unsaid, words};

/// Returns `true` if `run` is still active and `remedy_run` works on one of its nodes.
fn is_helped_by(run: &RunView, way: &RunView) -> bool {
    run.kind != Kind::Resolve && !run.state.is_over() && run.nodes.iter().any(|node| way.nodes.contains(node))
}

/// Applies a run event to the model.
///
/// A new run is opened, because the user has just started it, unless it is a remedy for the open run. Step-by-step runs
/// and remedies also take the focus.
pub(super) fn event(model: &mut Model, event: &RunEvent) -> Vec<Effect> {
    if let Some(effects) = away::event(model, event) {
        return effects;
    }
    if let Some(run) = RunView::begin(event) {
        model.starting.remove(&event.op);
        // A resumed run is reported only by its new process.
        model.known.unfinished.retain(|earlier_run| earlier_run.run != run.id);
        model.unfinished_at = 0;
        model.runs.retain(|known| known.id != run.id);
        let is_for_open =
            run.kind == Kind::Resolve && model.open_run().is_some_and(|open| is_helped_by(open, &run));
        if !is_for_open {
            (model.open, model.closed) = (Some(event.op), None);
            model.lists.run.selected = None;
        }
        if (run.kind.rules().goes_in_steps || run.kind == Kind::Resolve) && model.dialogs.is_empty() {
            model.focus = Pane::Run;
        }
        model.runs.push(run);
    } else if let Some(run) = model.runs.iter_mut().find(|run| run.op == event.op) {
        run.apply(event);
        follow_pods(model, event);
        look_at_what_waits(model, event);
        say_result(model, event);
        back_to_the_blocked(model, event);
    }
    story::tell(model, event);
    notices::hear(model, event)
}

fn follow_pods(model: &mut Model, event: &RunEvent) {
    let Some(run) = model.run(event.op) else { return };
    match &event.change {
        RunChange::StepStarted { step, .. } if !model.moved.contains_key(&event.op) => {
            let Some(view) = run.steps.get(*step).filter(|view| view.step.kind == StepKind::Drain) else {
                return;
            };
            let nodes = view.step.node.as_ref().map_or(run.nodes.as_slice(), std::slice::from_ref);
            let moved = Moved::begin(model, run, nodes);
            model.moved.insert(event.op, moved);
        }
        RunChange::Finished { .. } => count_places(model),
        _ => {}
    }
}

fn count_places(model: &mut Model) {
    let Model { runs, moved, known, .. } = model;
    for run in runs.iter().filter(|run| run.state.is_over()) {
        if let Some(moved) = moved.get_mut(&run.op) {
            moved.look(&known.cluster);
        }
    }
}

/// Updates the state of evicted pods and blocked runs, and notifies about runs that need the user.
pub(super) fn look(model: &mut Model) -> Vec<Effect> {
    count_places(model);
    model.held = held::look(model);
    model.in_the_way = blocks::in_the_way(model);
    notices::held(model)
}

fn look_at_what_waits(model: &mut Model, event: &RunEvent) {
    let waits = matches!(
        event.change,
        RunChange::State { state: RunState::Waiting | RunState::Failed | RunState::Paused, .. }
            | RunChange::Finished { .. }
    );
    let asks = matches!(event.change, RunChange::State { state: RunState::Waiting | RunState::Failed, .. });
    if asks && model.run(event.op).is_some_and(|run| run.kind == Kind::Resolve) {
        model.open = Some(event.op);
    }
    if waits && model.open == Some(event.op) {
        model.lists.run.selected = None;
    }
}

/// Flashes the result of a step, because its row may be too narrow to show it.
fn say_result(model: &mut Model, event: &RunEvent) {
    let RunChange::StepEnded { step, outcome, .. } = &event.change else { return };
    let (level, words) = match outcome {
        Outcome::Done(words) => (Level::Info, words),
        Outcome::Warned(words) => (Level::Warn, words),
        _ => return,
    };
    let view =
        model.run(event.op).filter(|run| model.open == Some(run.op)).and_then(|run| run.steps.get(*step));
    if let Some(text) = view.map(|view| format!("{}: {words}", name(&view.step))) {
        flash(model, level, text);
    }
}

/// Once a remedy finishes, reopens the run it was for, even if that run has also ended.
fn back_to_the_blocked(model: &mut Model, event: &RunEvent) {
    let is_over = matches!(event.change, RunChange::Finished { .. });
    let way = model.run(event.op).filter(|run| run.kind == Kind::Resolve);
    let Some(way) = way.filter(|_| is_over && model.open == Some(event.op)) else { return };
    let is_for =
        |run: &&RunView| run.kind != Kind::Resolve && run.nodes.iter().any(|node| way.nodes.contains(node));
    let live = model.live_runs().map(|run| run.op).last();
    if let Some(op) = model.runs.iter().rfind(is_for).map(|run| run.op).or(live) {
        model.open = Some(op);
        model.lists.run.selected = None;
    }
}

/// Handles a run that failed to start or ended without a final event.
pub(super) fn lost(model: &mut Model, op: OpId, report: &Report) -> Vec<Effect> {
    let was_starting = model.starting.remove(&op).is_some();
    let Model { runs, away, .. } = model;
    let context = away.iter().find(|away| away.run.op == op).map(|away| &away.context);
    let _target =
        context.map(|context| crate::domain::command::CommandTarget::current().for_context(context).enter());
    let mut all = runs.iter_mut().chain(away.iter_mut().map(|away| &mut away.run));
    if let Some(run) = all.find(|run| run.op == op && !run.state.is_over()) {
        run.state = RunState::Interrupted;
        run.ended = Some(model.now);
        run.left = words(left_unsaid(run, RunState::Interrupted));
    } else if !was_starting {
        return Vec::new();
    }
    let words = if was_starting { "did not start" } else { "stopped unexpectedly" };
    let text = format!("{op} {words}: {}", report.line());
    flash(model, Level::Error, text.clone());
    let at = model.now;
    model.log.push(LogLine {
        at,
        level: Level::Error,
        origin: Origin::Operation,
        op: Some(op),
        node: None,
        text,
    });
    Vec::new()
}

/// Executes a command on the open run, which the caller has checked to be applicable.
///
/// Pausing, handing over and starting a read-only step need no confirmation.
pub(super) fn command(model: &mut Model, command: Command) -> Vec<Effect> {
    // The command acts on the current step, so show that one.
    model.lists.run.selected = None;
    let Some(run) = model.open_run() else { return Vec::new() };
    let step = run.current();
    let changes = step.and_then(|step| run.steps.get(step)).is_some_and(|view| view.step.kind.changes());
    match command {
        Command::Pause => send(run.op, RunCommand::Pause),
        Command::HandOver => send(run.op, RunCommand::HandOver),
        Command::Confirm if !changes => match step {
            Some(step) => send(run.op, RunCommand::Confirm(step)),
            None => Vec::new(),
        },
        Command::Retry if !changes => send(run.op, RunCommand::Retry),
        _ => {
            let ask = ask::build(model, run, command);
            model.dialogs.push(Dialog::Ask(Box::new(ask)));
            Vec::new()
        }
    }
}

/// Sends the command that the user confirmed, provided that the run is still at the step the dialog was about.
pub(super) fn submit(model: &mut Model) -> Vec<Effect> {
    let Some(Dialog::Ask(ask)) = model.dialogs.pop() else { return Vec::new() };
    let StepQuestion { op, step, command, .. } = *ask;
    let is_open = model.open == Some(op);
    let moved_on = model.run(op).is_none_or(|run| run.current() != step && command != Command::Abort);
    let refused = if is_open { obstacle(model, command) } else { Some("another run is open".to_owned()) };
    if let Some(reason) = refused.or_else(|| moved_on.then(|| "the run is further on".to_owned())) {
        flash(model, Level::Warn, format!("not done: {reason}"));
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

fn send(op: OpId, command: RunCommand) -> Vec<Effect> {
    vec![Effect::Command { op, command }]
}
