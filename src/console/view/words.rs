//! The glyph, label and tone for each state of a step, check or run. An uncertain state is never shown as good.

use super::look::FrameStyle;
use super::theme::Tone;
pub use crate::console::cell::Shown;
use crate::console::model::Model;
use crate::domain::gate::Verdict;
use crate::domain::run::{Outcome, RunState, RunView, StepState, StepView};
use crate::domain::time::{Stamp, clock};

fn is_undoing(run: &RunView) -> bool {
    run.steps.iter().any(|view| view.is_undo)
}

/// Returns the badge for step `index` of `run`.
pub fn step(look: &FrameStyle, run: &RunView, at: usize, view: &StepView) -> Shown {
    let glyphs = look.glyphs;
    let is_current = run.current() == Some(at);
    // A roll's step shows the state of its node run if that is stuck.
    let stuck = run.roll.as_ref().and_then(|roll| roll.turn(at)).filter(|turn| turn.is_stuck());
    if let Some(child) = stuck.and_then(|turn| turn.child.as_deref()) {
        return match child.state {
            RunState::Failed => Shown::new(glyphs.bad, "failed", Tone::Bad),
            _ => Shown::new(glyphs.waiting, "waits", Tone::Call),
        };
    }
    match (&view.state, run.state) {
        (StepState::Pending, RunState::Waiting) if is_current => {
            Shown::new(glyphs.waiting, "waits", Tone::Call)
        }
        (StepState::Pending, RunState::Paused) if is_current => {
            Shown::new(glyphs.waiting, "paused", Tone::Warn)
        }
        // A process started the step and was killed, and the run was never resumed.
        (StepState::Pending, state) if state.is_over() && view.attempts > 0 => {
            Shown::new(glyphs.stopped, "stopped", Tone::Warn)
        }
        // Once an abort is undoing changes, the remaining planned steps will not run.
        (StepState::Pending, state) if state.is_over() || (!view.is_undo && is_undoing(run)) => {
            Shown::new(glyphs.none, "not run", Tone::Muted)
        }
        (StepState::Pending, _) => Shown::new(glyphs.pending, "pending", Tone::Muted),
        (StepState::Running(_), state) if state.is_over() => {
            Shown::new(glyphs.unknown, "unknown", Tone::Unknown)
        }
        (StepState::Running(_), _) => Shown::new(glyphs.running, "running", Tone::Busy),
        (StepState::Ended(outcome, _), _) => self::outcome(look, outcome),
    }
}

/// Returns the badge for a finished step.
pub fn outcome(look: &FrameStyle, outcome: &Outcome) -> Shown {
    let glyphs = look.glyphs;
    match outcome {
        Outcome::Done(_) => Shown::new(glyphs.good, "done", Tone::Good),
        Outcome::Warned(_) => Shown::new(glyphs.warn, "warned", Tone::Warn),
        Outcome::Skipped(_) => Shown::new(glyphs.skipped, "skipped", Tone::Muted),
        Outcome::Failed(_) => Shown::new(glyphs.bad, "failed", Tone::Bad),
        Outcome::Aborted => Shown::new(glyphs.stopped, "stopped", Tone::Warn),
    }
}

/// Returns the badge for a check's verdict.
pub fn verdict(look: &FrameStyle, verdict: &Verdict) -> Shown {
    let glyphs = look.glyphs;
    match verdict {
        Verdict::Passed => Shown::new(glyphs.good, "passed", Tone::Good),
        Verdict::Failed => Shown::new(glyphs.bad, "NOT passed", Tone::Bad),
        Verdict::Unknown => Shown::new(glyphs.unknown, "unknown", Tone::Unknown),
        Verdict::NotApplicable => Shown::new(glyphs.skipped, "n/a", Tone::Muted),
        Verdict::Accepted(_) => Shown::new(glyphs.warn, "accepted", Tone::Warn),
    }
}

/// Returns the badge for a run state.
pub fn run(look: &FrameStyle, state: RunState) -> Shown {
    let glyphs = look.glyphs;
    match state {
        RunState::Waiting => Shown::new(glyphs.waiting, "waits for you", Tone::Warn),
        RunState::Running => Shown::new(glyphs.running, "running", Tone::Busy),
        RunState::Paused => Shown::new(glyphs.waiting, "paused", Tone::Warn),
        RunState::Failed => Shown::new(glyphs.bad, "failed", Tone::Bad),
        RunState::Interrupted => Shown::new(glyphs.unknown, "interrupted", Tone::Unknown),
        RunState::Done => Shown::new(glyphs.good, "done", Tone::Good),
        RunState::Aborted => Shown::new(glyphs.stopped, "aborted", Tone::Warn),
    }
}

/// Returns the badge for a run, marking runs that are blocked or finished with problems.
pub fn run_now(look: &FrameStyle, model: &Model, view: &RunView) -> Shown {
    match view.state {
        RunState::Running if model.held.contains_key(&view.op) => {
            Shown::new(look.glyphs.waiting, "blocked", Tone::Warn)
        }
        RunState::Done if !crate::console::ending::ending(model, view).ills.is_empty() => {
            Shown::new(look.glyphs.warn, "done", Tone::Warn)
        }
        state => run(look, state),
    }
}

/// Formats how long a step took or has been running. Returns `None` if it has not started.
pub fn span_of(view: &StepView, run: &RunView, now: Stamp) -> Option<String> {
    match &view.state {
        StepState::Pending => None,
        StepState::Running(since) => Some(clock(run.ended.unwrap_or(now).since(*since))),
        StepState::Ended(_, took) if took.as_secs() == 0 => Some("<1s".to_owned()),
        StepState::Ended(_, took) => Some(clock(*took)),
    }
}

/// Formats `at` as a time of day in UTC, such as `03:12:44`.
pub fn time_of_day(at: Stamp) -> String {
    at.time_of_day()
}

/// Returns a run's kind and nodes, such as `reboot cp-1`.
pub fn title(run: &RunView) -> String {
    match run.nodes.as_slice() {
        [] => run.doing(),
        [node] => format!("{} {node}", run.doing()),
        [first, others @ ..] => format!("{} {first} +{}", run.doing(), others.len()),
    }
}

/// Returns the current or stopping step and the total, such as `7/16`. Undo steps are counted separately.
pub fn place(run: &RunView) -> String {
    let planned = run.steps.iter().filter(|view| !view.is_undo).count();
    let well = |view: &StepView| view.state.has_passed();
    let stopped = || run.steps.iter().position(|view| !view.is_undo && !well(view));
    match run.current().or_else(stopped) {
        Some(at) if at >= planned => format!("undo {}/{}", at + 1 - planned, run.steps.len() - planned),
        Some(at) => format!("{}/{planned}", at + 1),
        None => format!("{planned}/{planned}"),
    }
}
