//! Classifies why a run has stopped, and decides how long the runner waits for a command.

use super::Runner;
use crate::backend::clock::now;
use crate::domain::roll::Brake;
use crate::domain::{
    HoldReason, Outcome, RunState, RunView, Stamp, StepKind, StepState, StepView, WindowState,
};

/// Why a run does not advance.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum StopCause {
    /// The maintenance window has closed or is too short for the next node.
    Window,
    /// The cluster is annotated as paused.
    Brake,
    /// A person paused the run or has to approve the next node.
    Person,
    /// A finding, a failure or a blocked drain.
    Problem,
    /// A problem that arose before the run held the lock and its snapshot. Nothing is gained by waiting.
    Refusal,
}

/// A run that waits for a command.
#[derive(Debug, Clone)]
pub(super) struct Stop {
    pub cause: StopCause,
    pub reason: String,
    pub since: Stamp,
}

impl Stop {
    /// Returns why the run of `view` has stopped, or `None` if it is advancing. `previous` is the result for the last event.
    pub(super) fn detect(view: &RunView, previous: Option<&Self>) -> Option<Self> {
        let brake = view.roll.as_ref().and_then(|roll| roll.brake);
        let cause = match view.state {
            _ if view.ended.is_some() => return None,
            RunState::Failed => problem_cause(view),
            RunState::Waiting | RunState::Paused if view.hold_reason() == Some(HoldReason::Window) => {
                StopCause::Window
            }
            _ if brake == Some(Brake::Paused) => StopCause::Brake,
            RunState::Paused => StopCause::Person,
            RunState::Waiting if brake == Some(Brake::Approval) => StopCause::Person,
            RunState::Waiting => problem_cause(view),
            _ => return None,
        };
        // A closing window does not resolve a problem.
        if cause == StopCause::Window && previous.is_some_and(|stop| stop.cause == StopCause::Problem) {
            return previous.cloned();
        }
        let since = previous.filter(|stop| stop.cause == cause).map_or_else(now, |stop| stop.since);
        let paced = view.roll.as_ref().map(|roll| roll.paced.clone()).filter(|text| !text.is_empty());
        let reason = match (cause, &view.paused_by) {
            (StopCause::Person, Some(user)) => Some(format!("paused by {user}")),
            (StopCause::Person | StopCause::Brake, _) => paced,
            _ if view.state == RunState::Failed => describe_failure(view.decision_target().0),
            _ => view.held.clone().or(paced),
        };
        Some(Self { cause, reason: reason.unwrap_or_else(|| view.state.label().to_owned()), since })
    }
}

fn problem_cause(view: &RunView) -> StopCause {
    let is_node_step = |step: &StepView| matches!(step.step.kind, StepKind::Cordon | StepKind::NodeRun);
    let has_touched_node = view.steps.iter().any(|step| is_node_step(step) && step.attempts > 0);
    let current = view.current().and_then(|index| view.steps.get(index));
    let has_backup_failed =
        view.state == RunState::Failed && current.is_some_and(|step| step.step.kind == StepKind::Backup);
    if !has_touched_node && (has_backup_failed || !view.has_completed(StepKind::Lock)) {
        StopCause::Refusal
    } else {
        StopCause::Problem
    }
}

/// Describes the last step that failed, if any.
pub(super) fn describe_failure(view: &RunView) -> Option<String> {
    view.steps.iter().rev().find_map(|step| match &step.state {
        StepState::Ended(Outcome::Failed(failure), _) if step.step.kind == StepKind::NodeRun => {
            Some(failure.to_line())
        }
        StepState::Ended(Outcome::Failed(failure), _) => {
            let on = step.step.node.as_ref().map(|node| format!(" of {node}")).unwrap_or_default();
            Some(format!("{}{on} failed: {failure}", step.step.kind.label()))
        }
        _ => None,
    })
}

impl Runner {
    /// Returns when the runner stops waiting for a command.
    pub(super) fn deadline(&self, stop: &Stop) -> Stamp {
        let timeout = match stop.cause {
            StopCause::Window | StopCause::Refusal => return stop.since,
            // The next Job continues the run.
            StopCause::Brake if self.job.is_scheduled() => return stop.since,
            StopCause::Brake | StopCause::Person | StopCause::Problem => stop.since.plus(self.wait),
        };
        match self.backends.settings.timing.windows.state_at(stop.since) {
            WindowState::Always => timeout,
            WindowState::Open(closes) => timeout.min(closes.at),
            WindowState::Closed { .. } => stop.since,
        }
    }
}
