//! Classifies why a run in a Job has stopped, and decides how long it waits for a command.

use super::Attendance;
use crate::base::time::Stamp;
use crate::run::plan::StepKind;
use crate::run::progress::{HoldReason, RunState, RunView, StepView};
use crate::run::roll::Brake;
use crate::run::window::WindowState;
use std::time::Duration;

/// Why a run does not advance.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StopCause {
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

impl StopCause {
    fn of(view: &RunView) -> Option<Self> {
        let is_waiting = matches!(view.state, RunState::Waiting | RunState::Paused);
        Some(match (view.state, view.brake()) {
            _ if view.ended.is_some() => return None,
            (RunState::Failed, _) => Self::of_problem(view),
            _ if is_waiting && view.hold_reason() == Some(HoldReason::Window) => Self::Window,
            (_, Some(Brake::Paused)) => Self::Brake,
            (RunState::Paused, _) | (RunState::Waiting, Some(Brake::Approval)) => Self::Person,
            (RunState::Waiting, None) => Self::of_problem(view),
            _ => return None,
        })
    }

    fn of_problem(view: &RunView) -> Self {
        let is_node_step = |step: &StepView| matches!(step.step.kind, StepKind::Cordon | StepKind::NodeRun);
        if view.steps.iter().any(|step| is_node_step(step) && step.attempts > 0) {
            return Self::Problem;
        }
        let current = view.current().map(|index| view.steps[index].step.kind);
        let has_backup_failed = view.state == RunState::Failed && current == Some(StepKind::Backup);
        if has_backup_failed || !view.has_completed(StepKind::Lock) { Self::Refusal } else { Self::Problem }
    }
}

/// A run that waits for a command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stop {
    pub cause: StopCause,
    pub reason: String,
    pub since: Stamp,
}

impl Stop {
    /// Returns why the run of `view` has stopped, or `None` if it is advancing. `previous` is the result for
    /// the last event.
    pub fn detect(view: &RunView, previous: Option<Self>, now: Stamp) -> Option<Self> {
        let cause = StopCause::of(view)?;
        let since = match previous {
            // A closing window does not resolve a problem.
            Some(stop) if stop.cause == StopCause::Problem && cause == StopCause::Window => {
                return Some(stop);
            }
            Some(stop) if stop.cause == cause => stop.since,
            _ => now,
        };

        let paced = view.roll.as_ref().map(|roll| roll.paced.clone()).filter(|text| !text.is_empty());
        let reason = match (cause, &view.paused_by) {
            (StopCause::Person, Some(user)) => Some(format!("paused by {user}")),
            (StopCause::Person | StopCause::Brake, _) => paced,
            _ if view.state == RunState::Failed => view.decision_target().0.describe_failure(),
            _ => view.held.clone().or(paced),
        };
        Some(Self { cause, reason: reason.unwrap_or_else(|| view.state.label().to_owned()), since })
    }

    /// Returns when the run is abandoned. `wait` is the configured limit, and `window` is the state at the
    /// time of the stop.
    pub fn deadline(&self, who: Attendance, wait: Duration, window: &WindowState) -> Stamp {
        let timeout = match self.cause {
            StopCause::Window | StopCause::Refusal => return self.since,
            // The next Job continues the run.
            StopCause::Brake if who == (Attendance::Job { is_scheduled: true }) => return self.since,
            StopCause::Brake | StopCause::Person | StopCause::Problem => self.since.plus(wait),
        };
        match window {
            WindowState::Always => timeout,
            WindowState::Open(closes) => timeout.min(closes.at),
            WindowState::Closed { .. } => self.since,
        }
    }
}
