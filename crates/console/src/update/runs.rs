//! Applies run events to the model and handles the commands for the open run.

use super::msg::Effect;
use super::{background_runs, detached, flash, notices, run_log};
use crate::dialogs::message::Message;
use crate::dialogs::{Dialog, step};
use crate::input::keymap::Command;
use crate::model::evicted::EvictedPods;
use crate::model::{Model, Pane};
use crate::status::blocks;
use crate::status::outcome::summarize_run;
use pitstop_domain::run::result::RunResult;
use pitstop_domain::run::undo::{descriptions, summarize_changes, unfinished_run_leftovers};
use pitstop_domain::{
    Failure, Kind, Level, LogLine, OpId, Origin, RunChange, RunCommand, RunEvent, RunState, RunView, StepKind,
};

/// Returns `true` if `run` is still active and `remedy_run` works on one of its nodes.
fn is_unblocked_by(run: &RunView, remedy_run: &RunView) -> bool {
    run.kind != Kind::Resolve
        && !run.state.is_terminal()
        && run.nodes.iter().any(|node| remedy_run.nodes.contains(node))
}

/// Applies a run event to the model.
///
/// A new run is opened, because the user has just started it, unless it is a remedy for the open run.
/// Step-by-step runs and remedies also take the focus.
pub(super) fn handle_event(model: &mut Model, event: &RunEvent) -> Vec<Effect> {
    // The event may open a dialog, whose arming delay must not start at the previous tick.
    super::advance_clock(model, event.at);

    let is_last = matches!(event.change, RunChange::Finished { .. });
    let is_settled =
        matches!(event.change, RunChange::Finished { state: RunState::Done | RunState::Aborted, .. });
    let takeover = is_last.then(|| detached::forget(model, event.op)).flatten().filter(|_| !is_settled);

    if let Some(effects) = background_runs::handle_event(model, event) {
        return effects;
    }
    if detached::show(model, event) {
        return notices::handle_event(model, event);
    }

    if let Some(run) = RunView::from_first_event(event) {
        model.starting.remove(&event.op);
        // A resumed run is reported only by its new process.
        model.known.unfinished.retain(|unfinished| unfinished.run != run.id);
        model.unfinished_at = 0;
        model.runs.retain(|existing| existing.id != run.id);

        let is_remedy_for_open_run =
            run.kind == Kind::Resolve && model.open_run().is_some_and(|open| is_unblocked_by(open, &run));
        let is_aside = model.is_quiet(&run)
            && model.open_run().is_some_and(|open| !open.state.is_terminal() && !model.is_quiet(open));
        if !is_remedy_for_open_run && !is_aside {
            model.open = Some(event.op);
            model.lists.run.selected = None;
        }
        if (run.kind.rules().confirms_each_step || run.kind == Kind::Resolve) && model.dialogs.is_empty() {
            model.focus = Pane::Run;
        }
        model.runs.push(run);
    } else if let Some(run) = model.runs.iter_mut().find(|run| run.op == event.op) {
        run.apply(event);
        track_evicted_pods(model, event);
        show_waiting_step(model, event);
        reopen_blocked_run(model, event);
        announce_handover(model, event);
        if is_last {
            announce_quiet_result(model, event.op);
        }
    }

    super::needs::handle_run_event(model, event);
    super::hosts::handle_run_event(model, event);
    run_log::log_event(model, event);
    notices::handle_event(model, event).into_iter().chain(takeover).collect()
}

fn announce_quiet_result(model: &mut Model, op: OpId) {
    let Some(run) = model.run(op).filter(|run| model.is_quiet(run)) else { return };
    // The run has seen its change succeed, which the watch may not have delivered yet.
    let done = RunResult::with_cordons(run, |_| Some(run.kind == Kind::Cordon)).summary().to_owned();
    let problems = summarize_run(model, run).problems;

    if problems.is_empty() {
        flash(model, Level::Info, done);
    } else {
        flash(model, Level::Warn, format!("{done}, but {}", problems.join(", ")));
    }
}

/// Shows how a colleague resumes a run that has just been handed over.
fn announce_handover(model: &mut Model, event: &RunEvent) {
    let is_last = matches!(event.change, RunChange::Finished { .. });
    let Some(run) =
        model.run(event.op).filter(|run| is_last && run.is_handed_over() && run.contact.is_none())
    else {
        return;
    };

    let mut lines = vec![
        "To resume it from any machine, run:".to_owned(),
        crate::status::handover::resume_command(run),
        String::new(),
        "Or press 5 in any console connected to this cluster.".to_owned(),
    ];
    let changes = summarize_changes(run);
    lines.extend((!changes.is_empty()).then(|| format!("Until it is resumed: {changes}.")));

    let message = Message { level: Level::Info, title: "Run handed over".to_owned(), lines };
    // Keys that are being typed into another dialog must stay there.
    model.dialogs.insert(0, Dialog::Message(message));
}

fn track_evicted_pods(model: &mut Model, event: &RunEvent) {
    let Some(run) = model.run(event.op) else { return };
    match &event.change {
        RunChange::StepStarted { step, .. }
            if !model.evicted_pods.contains_key(&event.op)
                && run.steps.get(*step).is_some_and(|view| view.step.kind == StepKind::Drain) =>
        {
            let moved = EvictedPods::capture(model, run, &run.nodes);
            model.evicted_pods.insert(event.op, moved);
        }
        RunChange::Finished { .. } => refresh_evicted_pods(model),
        _ => {}
    }
}

fn refresh_evicted_pods(model: &mut Model) {
    let Model { runs, evicted_pods, known, now, .. } = model;
    for run in runs {
        if let Some(evicted_pods) = evicted_pods.get_mut(&run.op) {
            evicted_pods.refresh(&known.cluster, run, *now);
        }
    }
}

/// Updates the state of evicted pods and blocked runs.
pub(super) fn refresh(model: &mut Model) {
    refresh_evicted_pods(model);

    let blocked_drain = |op| match model.attention.get(&op) {
        Some(tracker) => tracker.attention()?.drain.clone(),
        // A recording starts in the middle of its runs.
        None => model.stalled_drains.get(&op).cloned(),
    };
    model.stalled_drains =
        model.live_runs().filter_map(|run| Some((run.op, blocked_drain(run.op)?))).collect();
    model.blocking_pdbs = blocks::blocking_pdbs(model);
}

fn show_waiting_step(model: &mut Model, event: &RunEvent) {
    let has_stopped = matches!(
        event.change,
        RunChange::State { state: RunState::Waiting | RunState::Failed | RunState::Paused, .. }
            | RunChange::Finished { .. }
    );
    let needs_input =
        matches!(event.change, RunChange::State { state: RunState::Waiting | RunState::Failed, .. });
    if needs_input && model.run(event.op).is_some_and(|run| run.kind == Kind::Resolve) {
        model.open = Some(event.op);
    }
    if has_stopped && model.open == Some(event.op) {
        model.lists.run.selected = None;
    }
}

/// Once a remedy finishes, reopens the run it was for, even if that run has also ended.
fn reopen_blocked_run(model: &mut Model, event: &RunEvent) {
    let is_over = matches!(event.change, RunChange::Finished { .. });
    let remedy_run = model.run(event.op).filter(|run| run.kind == Kind::Resolve);
    let Some(remedy_run) = remedy_run.filter(|_| is_over && model.open == Some(event.op)) else { return };
    let is_target = |run: &&RunView| {
        run.kind != Kind::Resolve && run.nodes.iter().any(|node| remedy_run.nodes.contains(node))
    };
    let live = model.live_runs().map(|run| run.op).last();
    if let Some(op) = model.runs.iter().rfind(is_target).map(|run| run.op).or(live) {
        model.open = Some(op);
        model.lists.run.selected = None;
    }
}

/// Handles a run that failed to start or ended without a final event.
pub(super) fn handle_lost(model: &mut Model, op: OpId, failure: &Failure) -> Vec<Effect> {
    detached::forget(model, op);
    let was_starting = model.starting.remove(&op).is_some();
    let Model { runs, background_runs, .. } = model;
    let context = background_runs
        .iter()
        .find(|background_runs| background_runs.run.op == op)
        .map(|background_runs| &background_runs.context);
    let _target = context
        .map(|context| pitstop_domain::base::command::CommandTarget::current().for_context(context).enter());

    let mut all =
        runs.iter_mut().chain(background_runs.iter_mut().map(|background_runs| &mut background_runs.run));
    if let Some(run) = all.find(|run| run.op == op && !run.state.is_terminal()) {
        run.state = RunState::Interrupted;
        run.ended = Some(model.now);
        run.left = descriptions(unfinished_run_leftovers(run, RunState::Interrupted));
    } else if !was_starting {
        return Vec::new();
    }

    let message = if was_starting { "failed to start" } else { "stopped unexpectedly" };
    let text = format!("{op} {message}: {}", failure.to_line());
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
pub(super) fn handle_command(model: &mut Model, command: Command) -> Vec<Effect> {
    // The command acts on the current step, so show that one.
    model.lists.run.selected = None;

    let Some(run) = model.open_run() else { return Vec::new() };
    let step = run.current();
    let changes = step.and_then(|step| run.steps.get(step)).is_some_and(|view| view.step.kind.is_mutating());
    match command {
        Command::Pause => send(run.op, RunCommand::Pause),
        Command::HandOver => {
            let effects = send(run.op, RunCommand::HandOver);
            flash(model, Level::Info, "Handing over the run");
            effects
        }
        Command::Confirm if !changes => match step {
            Some(step) => send(run.op, RunCommand::Confirm(step)),
            None => Vec::new(),
        },
        Command::Retry if !changes => send(run.op, RunCommand::Retry),
        _ => {
            let question = step::content::build(model, run, command);
            model.dialogs.push(Dialog::Step(Box::new(question)));
            Vec::new()
        }
    }
}

pub(crate) fn send(op: OpId, command: RunCommand) -> Vec<Effect> {
    vec![Effect::Command { op, command }]
}
