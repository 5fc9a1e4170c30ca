//! Resumes node runs that an earlier process started, and derives a step outcome from a finished run.

use super::turns::{TurnAim, Turns};
use crate::domain::ids::NodeName;
use crate::domain::plan::StepKind;
use crate::domain::report::{FailureKind, Report};
use crate::domain::resume::is_upgrading;
use crate::domain::roll::TurnView;
use crate::domain::run::{Outcome, RunState, RunView, StepState, StepView};
use crate::engine::driver::{Driver, Run, take_over_within};
use crate::engine::journal::{self, Record};

/// How the step for a node starts, given the journal of any earlier run.
pub(super) enum TurnStart {
    /// Start a new run.
    Anew,
    /// Continue an interrupted run.
    GoOn(Box<Run>),
    /// Finish the undo that an earlier process started, then end the step or requeue the node.
    PutBack(Box<Run>, TurnAim),
    /// The earlier run already ended with this outcome.
    Over(Outcome),
}

/// When to resume a node run that an earlier process started.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum HowLeft {
    /// Nothing irreversible has started, so the node waits in the queue like any other.
    Queued,
    /// A reboot may have been requested or an upgrade is in progress, so the run must be completed.
    Asked,
    /// The run has ended, was being undone or has an unreadable journal, so there is nothing to wait for.
    AtOnce,
}

fn is_undone(view: &RunView) -> bool {
    view.steps.iter().any(|step| step.is_undo)
}

impl Driver {
    /// Loads the journal of the node run recorded for `step`. Returns `None` if there was no run or it did nothing.
    pub(super) fn earlier(&self, step: usize) -> Result<Option<Record>, Report> {
        let run = self.shared.events.look(|view| view.roll.as_ref()?.turn(step)?.run.clone()).flatten();
        let state_dir = &self.shared.backends.settings.state_dir;
        run.map_or(Ok(None), |run| journal::turn(&journal::directory(state_dir), &run))
    }

    /// Determines from its journal when an earlier node run should be resumed.
    pub(super) fn how_left(&self, turn: &TurnView) -> HowLeft {
        let record = match self.earlier(turn.step) {
            Err(_) => return HowLeft::AtOnce,
            Ok(None) => return HowLeft::Queued,
            Ok(Some(record)) => record,
        };
        let is_asked = record.has_asked();
        match record.state() {
            RunState::Done => HowLeft::AtOnce,
            RunState::Aborted if is_asked || turn.left_out => HowLeft::AtOnce,
            RunState::Aborted => HowLeft::Queued,
            _ if record.view.as_ref().is_some_and(is_undone) => HowLeft::AtOnce,
            _ if is_asked || record.view.as_ref().is_some_and(is_upgrading) => HowLeft::Asked,
            _ => HowLeft::Queued,
        }
    }

    /// Decides how to start the step for `node`, taking over an unfinished earlier run if there is one.
    ///
    /// Fails if the earlier run was aborted after it requested a reboot.
    pub(super) fn beginning(&self, turns: &Turns, step: usize, node: &NodeName) -> Result<TurnStart, Report> {
        let Some(record) = self.earlier(step)? else { return Ok(TurnStart::Anew) };
        let Some(view) = &record.view else { return Ok(TurnStart::Anew) };
        let is_left_out =
            self.shared.events.look(|view| view.roll.as_ref()?.turn(step).map(|turn| turn.left_out));
        let is_left_out = is_left_out.flatten().unwrap_or_default();
        let run = &record.header.run;
        match record.state() {
            RunState::Done => return Ok(TurnStart::Over(judged(view, format!("done by run {run}")))),
            RunState::Aborted if is_left_out => {
                return Ok(TurnStart::Over(Outcome::left_out()));
            }
            RunState::Aborted if record.has_asked() => {
                let words = format!("run {run} was aborted after {node} was asked to reboot");
                return Err(Report::new(FailureKind::Denied, words)
                    .hint(format!("look at {node}; it is not serviced a second time in this roll")));
            }
            RunState::Aborted => return Ok(TurnStart::Anew),
            _ => {}
        }
        let backends = self.shared.backends.clone();
        let (permit, op) = (self.shared.turn_permit(node)?, self.shared.events.op());
        if !is_undone(view) {
            let run = take_over_within(backends, &record, permit, op, self.of_roll(turns), false)?;
            return Ok(TurnStart::GoOn(Box::new(run)));
        }
        let aim = match (is_left_out, record.has_asked()) {
            (true, _) => TurnAim::LeaveOut,
            (false, true) => TurnAim::Carry,
            (false, false) => TurnAim::Postpone("it was being undone".to_owned()),
        };
        let run = take_over_within(backends, &record, permit, op, self.of_roll(turns), true)?;
        Ok(TurnStart::PutBack(Box::new(run), aim))
    }
}

fn warned(step: &StepView) -> Option<String> {
    match &step.state {
        StepState::Ended(Outcome::Warned(words), _) => Some(format!("{}: {words}", step.step.kind.label())),
        _ => None,
    }
}

fn is_last_look(step: &StepView) -> bool {
    matches!(step.step.kind, StepKind::Aftermath | StepKind::Settle | StepKind::Components)
}

/// Returns the first warning from the final checks of a node run, if any.
pub(super) fn unsettled(view: &RunView) -> Option<String> {
    view.steps.iter().filter(|step| is_last_look(step)).find_map(warned)
}

/// Returns the step outcome for a completed node run. It is a warning if the reboot, command or upgrade step, any later
/// step or a final check warned.
pub(super) fn judged(view: &RunView, words: String) -> Outcome {
    let is_service = |step: &StepView| {
        matches!(step.step.kind, StepKind::Reboot | StepKind::Command | StepKind::Kubeadm) && !step.is_undo
    };
    let behind = view.steps.iter().skip_while(|step| !is_service(step));
    let mut flaws: Vec<String> = behind.filter_map(warned).collect();
    if flaws.is_empty() {
        flaws.extend(unsettled(view));
    }
    if flaws.is_empty() {
        Outcome::Done(words)
    } else {
        Outcome::Warned(format!("{}; {words}", flaws.join("; ")))
    }
}
