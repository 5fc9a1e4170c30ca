//! Continues a run that has stopped, without ending its process. This is what `runs resume` does to a
//! detached run.

use super::Driver;
use super::stop_reason::warned_steps;
use pitstop_domain::run::policy::Trigger;
use pitstop_domain::run::resume::OnResume;
use pitstop_domain::{GateId, Outcome, RunChange, RunCommand, RunView, StepKind, StepState};
use std::collections::BTreeMap;

/// Returns the findings that a command accepts, as name and reason.
fn accepted_findings(command: &RunCommand) -> BTreeMap<String, String> {
    match command {
        RunCommand::Resume { accept } => accept.clone(),
        RunCommand::Unblock { reason, .. } => {
            [(GateId::DrainBlocked.as_str().to_owned(), reason.clone())].into()
        }
        _ => BTreeMap::new(),
    }
}

/// Returns the steps to repeat before step `index`: those that a new process would, and the check that ran
/// last if it warned.
fn steps_to_repeat(view: &RunView, index: usize) -> Vec<usize> {
    let earlier = view.steps.get(..index).unwrap_or_default();
    let has_warned = |at: &usize| {
        matches!(earlier[*at].state, StepState::Ended(Outcome::Warned(_), _))
            && !earlier[*at].step.kind.is_mutating()
    };
    let mut steps = warned_steps(view);
    steps.extend(earlier.iter().rposition(|step| step.attempts > 0).filter(has_warned));
    // A roll never returns to its nodes.
    let start = earlier.iter().rposition(|step| step.step.kind == StepKind::NodeRun).map_or(0, |at| at + 1);
    steps.retain(|at| (start..index).contains(at));
    steps
}

impl Driver {
    /// Applies `Resume` or `Unblock` to a run that has stopped at step `index`. Returns whether it may
    /// continue.
    pub(crate) async fn resume_stopped(&mut self, index: usize, command: RunCommand) -> bool {
        if matches!(command, RunCommand::Resume { .. })
            && let Some(reason) = self.automatic_mode_blocker(index).await
        {
            self.reject(index, reason).await;
            return false;
        }
        self.control.apply(Trigger::Automatic);
        self.alarm = None;
        self.accept_and_record(index, command).await;
        true
    }

    /// Applies `Resume` or `Unblock` to a run that has not stopped. It cancels a pause, but passes no
    /// warning.
    pub(super) async fn resume_running(&mut self, index: usize, command: RunCommand) {
        self.control.apply(Trigger::Unpaused);
        self.accept_and_record(index, command).await;
    }

    async fn accept_and_record(&self, index: usize, command: RunCommand) {
        let shared = &self.shared;
        let accepted = accepted_findings(&command);
        if !accepted.is_empty()
            && let Err(failure) =
                shared.save(|checkpoint| checkpoint.accepted_on_resume.extend(accepted.clone()))
        {
            shared.events.warn(index, failure.to_line()).await;
        }
        shared.accepted.add_all(&accepted);

        // A roll records the decisions about its nodes, with their author.
        if shared.plan.parent.is_none() {
            for (gate, reason) in accepted {
                let command = RunCommand::Accept { step: 0, gate: gate.as_str().into(), reason };
                shared.events.emit(RunChange::Decided { step: 0, command, by: self.commands.author() }).await;
            }
        }
        self.record_decision(index, command, ()).await;
    }

    /// Arranges for the checks that stopped the run before step `index` to run again. Returns the step to
    /// continue at.
    pub(super) fn rewind(&mut self, index: usize) -> usize {
        let repeated = self.shared.events.with_view(|view| steps_to_repeat(view, index)).unwrap_or_default();
        let first = repeated.iter().copied().min().unwrap_or(index);
        self.resume_actions.resize(self.shared.plan.steps.len(), OnResume::Run);
        for (at, action) in self.resume_actions.iter_mut().enumerate().take(index).skip(first) {
            *action = if repeated.contains(&at) { OnResume::Recheck } else { OnResume::Keep };
        }
        first
    }
}
