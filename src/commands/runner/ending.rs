//! The exit code and the summary with which a runner ends.

use super::stop::describe_failure;
use crate::commands::headless::Exit;
use crate::domain::roll::Exclusion;
use crate::domain::run::summarize_recorded_result;
use crate::domain::{
    Failure, GateId, Outcome, RunChange, RunCommand, RunState, RunView, StepKind, StepState, StepView,
};
use crate::engine::Record;
use std::fmt::Write as _;

/// How a runner ends.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ending {
    pub exit: Exit,
    /// The result and, if a person has to act, the next command.
    pub summary: String,
}

impl Ending {
    pub(super) fn new(exit: Exit, summary: impl Into<String>) -> Self {
        Self { exit, summary: summary.into() }
    }

    /// Reports a run that is complete or was aborted on request.
    pub(crate) fn of_finished_run(view: &RunView) -> Self {
        let (problem, result) = if view.state == RunState::Done {
            (open_warning(view), format!(": {}", summarize_recorded_result(view)))
        } else {
            let mut undo = view.steps.iter().filter(|step| step.is_undo);
            let has_failed = undo.any(|step| matches!(step.state, StepState::Ended(Outcome::Failed(_), _)));
            (describe_failure(view).filter(|_| has_failed), String::new())
        };
        let skipped = view.roll.iter().flat_map(|roll| &roll.left_alone);
        let is_incomplete = view.state == RunState::Done
            && skipped
                .clone()
                .any(|node| matches!(node.reason, Exclusion::UnknownNeed | Exclusion::NoSnapshot));
        let exit = if problem.is_some() || is_incomplete { Exit::Findings } else { Exit::Done };
        let mut ending = Self::new(exit, format!("run {} {}{result}", view.id, view.state.verb_phrase()));
        ending.add_lines(problem);
        ending.add_leftovers(view);
        ending.add_lines(skipped.map(|excluded| format!("{} was skipped: {}", excluded.node, excluded.why)));
        ending
    }

    /// Reports a run that stopped early for `reason`.
    pub(super) fn of_stopped_run(exit: Exit, view: &RunView, reason: &str) -> Self {
        let id = &view.id;
        let mut ending = Self::new(exit, format!("run {id} stopped: {reason}"));
        let has_started = view.roll.iter().flat_map(|roll| &roll.node_runs).any(|node| node.began.is_some());
        ending.add_lines(view.roll.as_ref().filter(|_| has_started).map(|roll| roll.progress_summary(view)));
        if view.state != RunState::Aborted && (has_started || !view.left.is_empty()) {
            let (resume, abort) =
                (crate::cmd!("pitstop runs resume {}", id), crate::cmd!("pitstop runs abort {}", id));
            ending.add_lines([format!("resume with {resume}, or undo with {abort}")]);
        }
        ending.add_leftovers(view);
        ending
    }

    fn add_leftovers(&mut self, view: &RunView) {
        self.add_lines(view.left.iter().map(|left| format!("not reverted: {left}")));
    }

    fn add_lines(&mut self, lines: impl IntoIterator<Item = String>) {
        for line in lines {
            let _ = write!(self.summary, "\n{line}");
        }
    }
}

impl From<Failure> for Ending {
    fn from(failure: Failure) -> Self {
        Self::new(Exit::from_failure(failure.kind), failure.to_line())
    }
}

/// Returns a warning from the checks after a node that no one has decided on, and that has not been seen to clear.
pub(super) fn open_warning(view: &RunView) -> Option<String> {
    view.steps.iter().enumerate().find_map(|(index, step)| {
        let StepState::Ended(Outcome::Warned(message), _) = &step.state else { return None };
        let is_open = match step.step.kind {
            StepKind::NodeRun => !is_warning_settled(view, index),
            kind => matches!(kind, StepKind::Settle | StepKind::WorkloadRecovery | StepKind::Components),
        };
        let subject = step.step.node.as_ref().map_or(step.step.kind.label(), |node| node.as_str());
        is_open.then(|| format!("{subject} finished with a warning: {message}"))
    })
}

/// Returns whether a roll has passed the warning of the node at `index`: it has started another node since, or has repeated
/// the checks successfully. With `--keep-going` it does not stop for warnings, so neither counts.
fn is_warning_settled(view: &RunView, index: usize) -> bool {
    let Some(roll) = view.roll.as_ref().filter(|roll| !roll.options.keep_going) else { return false };
    let ended = roll.node_run(index).and_then(|node_run| node_run.ended);
    let is_rechecked = |step: &StepView| {
        [GateId::Applications, GateId::LastCheck]
            .iter()
            .all(|name| step.gates.iter().any(|gate| gate.name == *name && gate.verdict.allows_progress()))
    };
    // The repeated checks cover all nodes, and are recorded on the last one that warned.
    roll.node_runs.iter().any(|other| {
        other.step != index && other.began >= ended
            || other.ended >= ended && view.steps.get(other.step).is_some_and(is_rechecked)
    })
}

/// Returns whether someone has aborted the run, even if its undo has not begun.
pub(super) fn has_abort(record: &Record) -> bool {
    record.events.iter().any(|event| {
        matches!(
            event.change,
            RunChange::Decided { command: RunCommand::Abort, .. }
                | RunChange::Resumed { aborts: true, .. }
                | RunChange::Undoing { .. }
        )
    })
}
