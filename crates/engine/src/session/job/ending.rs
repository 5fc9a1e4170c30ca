//! The exit code and the summary with which a runner ends.

use crate::store::journal::Record;
use pitstop_domain::run::policy::StopCause;
use pitstop_domain::run::result::WarningSource;
use pitstop_domain::run::result::{Conclusion, Departure};
use pitstop_domain::run::roll::ExcludedNode;
use pitstop_domain::{Attendance, Exit, Failure, RunChange, RunCommand, RunResult, RunState, RunView};
use std::fmt::Write as _;

/// How a runner ends.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ending {
    pub exit: Exit,
    /// The result and, if a person has to act, the next command.
    pub summary: String,
}

impl Ending {
    pub fn new(exit: Exit, summary: impl Into<String>) -> Self {
        Self { exit, summary: summary.into() }
    }

    /// Reports a run that has ended. `cause` describes the stop that was not answered, or why the takeover
    /// failed.
    pub(super) fn of_run(view: &RunView, who: Attendance, departure: Departure, cause: &str) -> Self {
        let result = RunResult::of(view);
        let exit = result.exit(who, departure);
        let stopped = |reason: &str| Self::of_stopped_run(exit, view, reason);
        match (result.conclusion, departure) {
            (Conclusion::Completed, _) => Self::of_finished_run(exit, view, &result),
            (_, Departure::Signal) => {
                Self::new(exit, format!("run {} was handed over to the Job's next pod", view.id))
            }
            (
                _,
                Departure::TakeoverFailed | Departure::Unanswered(StopCause::Problem | StopCause::Refusal),
            ) => stopped(cause),
            (_, Departure::Unanswered(_)) => match result.problem() {
                Some(problem) => stopped(&format!("{problem}; also, {cause}")),
                None => stopped(cause),
            },
            (Conclusion::Aborted | Conclusion::AbortFailed, _) => Self::of_finished_run(exit, view, &result),
            (Conclusion::Failed(_), _) => stopped(result.failure.as_deref().unwrap_or_default()),
            (Conclusion::Stopped, _) => stopped("a user requested a handover or took it over"),
        }
    }

    /// Reports a run that is complete or was aborted on request.
    fn of_finished_run(exit: Exit, view: &RunView, result: &RunResult) -> Self {
        let mut ending = Self::new(exit, format!("run {} {}", view.id, view.state.verb_phrase()));
        match result.conclusion {
            Conclusion::Completed => {
                ending.summary += &format!(": {}", result.headline());
                let counted =
                    result.warnings.iter().skip(1).filter(|it| it.source != WarningSource::DataLoss);
                ending.add_lines(counted.map(|warning| warning.text.clone()));
            }
            Conclusion::AbortFailed => ending.add_lines(result.failure.clone()),
            _ => {}
        }
        ending.add_lines(result.lost_lines());
        ending.add_leftovers(view);

        let excluded = view.roll.iter().flat_map(|roll| &roll.left_alone);
        let is_listed =
            |node: &ExcludedNode| result.conclusion == Conclusion::Completed && node.reason.needs_attention();
        let others = excluded.filter(|node| !is_listed(node));
        ending.add_lines(others.map(|excluded| format!("{} was skipped: {}", excluded.node, excluded.why)));
        ending
    }

    /// Reports a run that stopped early for `reason`.
    fn of_stopped_run(exit: Exit, view: &RunView, reason: &str) -> Self {
        let id = &view.id;
        let mut ending = Self::new(exit, format!("run {id} stopped: {reason}"));
        ending.add_lines(RunResult::of(view).lost_lines());
        let has_started = view.roll.iter().flat_map(|roll| &roll.node_runs).any(|node| node.began.is_some());
        ending.add_lines(view.roll.as_ref().filter(|_| has_started).map(|roll| roll.progress_summary(view)));
        if view.state != RunState::Aborted && (has_started || !view.left.is_empty()) {
            let resume = crate::cmd!("pitstop runs resume {}", id);
            let abort = crate::cmd!("pitstop runs abort {}", id);
            ending.add_lines([format!("resume with {resume}, or undo with {abort}")]);
        }
        ending.add_leftovers(view);
        ending
    }

    fn add_leftovers(&mut self, view: &RunView) {
        self.add_lines(view.left.iter().map(|left| format!("not reverted: {left}")));
    }

    pub(super) fn add_lines(&mut self, lines: impl IntoIterator<Item = String>) {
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

/// Returns whether someone has aborted the run, even if its undo has not begun.
pub(super) fn has_abort(record: &Record) -> bool {
    record.is_aborted_on_lock
        || record.events.iter().any(|event| {
            matches!(
                event.change,
                RunChange::Decided { command: RunCommand::Abort, .. }
                    | RunChange::Resumed { aborts: true, .. }
                    | RunChange::Undoing { .. }
            )
        })
}
