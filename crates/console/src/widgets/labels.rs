//! The glyph, label and tone for each state of a step or run. An uncertain state is never shown as good.

use super::cell::{StatusBadge, Tone};
use super::style::FrameStyle;
use crate::model::Model;
use pitstop_domain::base::time::format_timer;
use pitstop_domain::{Outcome, RunState, RunView, Stamp, StepState, StepView};

fn is_undoing(run: &RunView) -> bool {
    run.steps.iter().any(|view| view.is_undo)
}

/// Returns the badge for step `index` of `run`.
pub fn step_badge(style: &FrameStyle, run: &RunView, index: usize, view: &StepView) -> StatusBadge {
    let glyphs = style.glyphs;
    let is_current = run.current() == Some(index);

    // A roll's step shows the state of its node run if that is stuck.
    let stuck =
        run.roll.as_ref().and_then(|roll| roll.node_run(index)).filter(|node_run| node_run.is_stuck());
    if let Some(child) = stuck.and_then(|node_run| node_run.child.as_deref()) {
        return match child.state {
            RunState::Failed => StatusBadge::new(glyphs.bad, "failed", Tone::Bad),
            _ => StatusBadge::new(glyphs.waiting, "waiting", Tone::Call),
        };
    }

    match (&view.state, run.state) {
        (StepState::Pending, RunState::Waiting) if is_current => {
            StatusBadge::new(glyphs.waiting, "waiting", Tone::Call)
        }
        (StepState::Pending, RunState::Paused) if is_current => {
            StatusBadge::new(glyphs.waiting, "paused", Tone::Warn)
        }
        // A process started the step and was killed, and the run was never resumed.
        (StepState::Pending, state) if state.is_terminal() && view.attempts > 0 => {
            StatusBadge::new(glyphs.stopped, "stopped", Tone::Warn)
        }
        // Once an abort is undoing changes, the remaining planned steps will not run.
        (StepState::Pending, state) if state.is_terminal() || (!view.is_undo && is_undoing(run)) => {
            StatusBadge::new(glyphs.none, "not run", Tone::Muted)
        }
        (StepState::Pending, _) => StatusBadge::new(glyphs.pending, "pending", Tone::Muted),
        (StepState::Running(_), state) if state.is_terminal() => {
            StatusBadge::new(glyphs.unknown, "unknown", Tone::Unknown)
        }
        (StepState::Running(_), _) => StatusBadge::new(glyphs.running, "running", Tone::Busy),
        (StepState::Ended(outcome, _), _) => outcome_badge(style, outcome),
    }
}

/// Returns the badge for a finished step.
pub fn outcome_badge(style: &FrameStyle, outcome: &Outcome) -> StatusBadge {
    let glyphs = style.glyphs;
    match outcome {
        Outcome::Done(_) => StatusBadge::new(glyphs.done, "done", Tone::Good),
        Outcome::Warned(_) => StatusBadge::new(glyphs.warn, "warning", Tone::Warn),
        Outcome::Skipped(_) => StatusBadge::new(glyphs.skipped, "skipped", Tone::Muted),
        Outcome::Failed(_) => StatusBadge::new(glyphs.bad, "failed", Tone::Bad),
        Outcome::Aborted => StatusBadge::new(glyphs.stopped, "stopped", Tone::Warn),
    }
}

/// Returns the badge for a run state.
pub fn run_state_badge(style: &FrameStyle, state: RunState) -> StatusBadge {
    let glyphs = style.glyphs;
    match state {
        RunState::Waiting => StatusBadge::new(glyphs.waiting, "awaiting confirmation", Tone::Warn),
        RunState::Running => StatusBadge::new(glyphs.running, "running", Tone::Busy),
        RunState::Paused => StatusBadge::new(glyphs.waiting, "paused", Tone::Warn),
        RunState::Failed => StatusBadge::new(glyphs.bad, "failed", Tone::Bad),
        RunState::Interrupted => StatusBadge::new(glyphs.unknown, "interrupted", Tone::Unknown),
        RunState::Done => StatusBadge::new(glyphs.done, "done", Tone::Good),
        RunState::Aborted => StatusBadge::new(glyphs.stopped, "aborted", Tone::Warn),
    }
}

/// Returns the badge for a run, marking runs that are blocked or finished with problems.
pub fn run_badge(style: &FrameStyle, model: &Model, view: &RunView) -> StatusBadge {
    if let Some(contact) = view.degraded_contact().filter(|contact| contact.is_stale()) {
        return StatusBadge::new(style.glyphs.unknown, contact.label(), Tone::Unknown);
    }
    match view.state {
        RunState::Running if model.stalled_drains.contains_key(&view.op) => {
            StatusBadge::new(style.glyphs.waiting, "blocked", Tone::Warn)
        }
        RunState::Done if !crate::status::outcome::summarize_run(model, view).problems.is_empty() => {
            StatusBadge::new(style.glyphs.warn, "done", Tone::Warn)
        }
        state => run_state_badge(style, state),
    }
}

/// Formats how long a step took or has been running. Returns `None` if it has not started.
pub fn step_duration(view: &StepView, run: &RunView, now: Stamp) -> Option<String> {
    match &view.state {
        StepState::Pending => None,
        StepState::Running(since) => Some(format_timer(run.ended.unwrap_or(now).since(*since))),
        StepState::Ended(_, duration) => Some(format_timer(*duration)),
    }
}

/// Formats `at` as a time of day in UTC, such as `03:12:44`.
pub fn time_of_day(index: Stamp) -> String {
    index.time_of_day()
}

/// Returns a run's kind and nodes, such as `reboot cp-1`.
pub fn run_title(run: &RunView) -> String {
    match run.nodes.as_slice() {
        [] => run.operation_name(),
        [node] => format!("{} {node}", run.operation_name()),
        [first, others @ ..] => format!("{} {first} +{}", run.operation_name(), others.len()),
    }
}

/// Returns the current or stopping step and the total, such as `7/16`. Undo steps are counted separately.
pub fn step_counter(run: &RunView) -> String {
    let planned = run.steps.iter().filter(|view| !view.is_undo).count();
    let has_passed = |view: &StepView| view.state.is_done_or_skipped();
    let stopped = || run.steps.iter().position(|view| !view.is_undo && !has_passed(view));
    match run.current().or_else(stopped) {
        Some(index) if index >= planned => {
            format!("undo {}/{}", index + 1 - planned, run.steps.len() - planned)
        }
        Some(index) => format!("{}/{planned}", index + 1),
        None => format!("{planned}/{planned}"),
    }
}
