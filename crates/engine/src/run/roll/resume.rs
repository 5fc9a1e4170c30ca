//! Resumes node runs that an earlier process started, and derives a step outcome from a finished run.

use super::Roll;
use super::state::Disposition;
use crate::run::driver::{Run, take_over_node_run};
use crate::store::journal::{self, Record};
use pitstop_domain::base::text::prefixed;
use pitstop_domain::run::policy::Abandoned;
use pitstop_domain::run::resume::is_upgrading;
use pitstop_domain::{
    Change, Failure, GateId, NodeName, NodeRunView, Outcome, RunState, RunView, StepKind, StepView,
};

/// How the step for a node starts, given the journal of any earlier run.
pub(super) enum NodeRunStart {
    /// Start a new run.
    Fresh,
    /// Continue an interrupted run.
    Resume(Box<Run>),
    /// Finish the undo that an earlier process started, then end the step or requeue the node.
    ResumeUndo(Box<Run>, Disposition),
    /// The earlier run already ended with this outcome.
    Finished(Outcome),
}

/// When to resume a node run that an earlier process started.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ResumePriority {
    /// Nothing irreversible has started, so the node waits in the queue like any other.
    Queued,
    /// A reboot may have been requested or an upgrade is in progress, so the run must be completed.
    Committed,
    /// The run has ended, was being undone or has an unreadable journal, so there is nothing to wait for.
    Immediate,
}

fn has_undo_steps(view: &RunView) -> bool {
    view.steps.iter().any(|step| step.is_undo)
}

fn has_cordon(view: &RunView) -> bool {
    view.single_node().is_some_and(|node| view.changes().contains(&Change::Cordon(node.clone())))
}

impl Roll<'_> {
    /// Loads the journal of the node run recorded for `step`. Returns `None` if there was no run or it did
    /// nothing.
    pub(super) fn load_node_record(&self, step: usize) -> Result<Option<Record>, Failure> {
        let run = self.shared.events.with_roll(|roll| roll.node_run(step)?.run.clone());
        let state_dir = &self.shared.backends.settings.state_dir;
        run.map_or(Ok(None), |run| journal::read_node_run(&journal::directory(state_dir), &run))
    }

    /// Determines from its journal when an earlier node run should be resumed.
    pub(super) fn resume_priority(&self, node_run: &NodeRunView) -> ResumePriority {
        let record = match self.load_node_record(node_run.step) {
            Err(_) => return ResumePriority::Immediate,
            Ok(None) => return ResumePriority::Queued,
            Ok(Some(record)) => record,
        };
        let is_request_sent = record.may_have_sent_request();
        let decision = self.wrap_up_decision(&record);

        match record.state() {
            RunState::Done => ResumePriority::Immediate,
            RunState::Aborted if is_request_sent || node_run.left_out => ResumePriority::Immediate,
            RunState::Aborted => ResumePriority::Queued,
            _ if record.view.as_ref().is_some_and(has_undo_steps) => ResumePriority::Immediate,
            _ if decision == Some(Abandoned::Undo) => ResumePriority::Immediate,
            _ if decision == Some(Abandoned::Complete) => ResumePriority::Committed,
            _ if decision == Some(Abandoned::Leave) => ResumePriority::Queued,
            _ if is_request_sent || record.view.as_ref().is_some_and(is_upgrading) => {
                ResumePriority::Committed
            }
            // A Job may stop before the queue reaches this node, and must not leave it cordoned.
            _ if self.shared.attendance.is_job() && record.view.as_ref().is_some_and(has_cordon) => {
                ResumePriority::Committed
            }
            _ => ResumePriority::Queued,
        }
    }

    /// Decides how to start the step for `node`, taking over an unfinished earlier run if there is one.
    ///
    /// Fails if the earlier run was aborted after it requested a reboot.
    pub(super) fn determine_start(&self, step: usize, node: &NodeName) -> Result<NodeRunStart, Failure> {
        let Some(record) = self.load_node_record(step)? else { return Ok(NodeRunStart::Fresh) };
        let Some(view) = &record.view else { return Ok(NodeRunStart::Fresh) };
        let is_excluded =
            self.shared.events.with_roll(|roll| Some(roll.node_run(step)?.left_out)) == Some(true);
        let run = &record.header.run;

        match record.state() {
            RunState::Done => {
                return Ok(NodeRunStart::Finished(node_run_outcome(view, format!("completed by run {run}"))));
            }
            RunState::Aborted if is_excluded => {
                return Ok(NodeRunStart::Finished(Outcome::skipped_by_user()));
            }
            RunState::Aborted if record.may_have_sent_request() => {
                return Err(failure!(Denied, "run {run} was aborted after requesting a reboot of {node}")
                    .with_hint(format!("inspect {node}; this roll will not service it again")));
            }
            RunState::Aborted => return Ok(NodeRunStart::Fresh),
            _ => {}
        }

        let backends = self.shared.backends.clone();
        let permit = self.shared.node_run_permit(node)?;
        let op = self.shared.events.op();
        if !has_undo_steps(view) && self.wrap_up_decision(&record) != Some(Abandoned::Undo) {
            let run = take_over_node_run(backends, &record, permit, op, self.roll_context(), false)?;
            return Ok(NodeRunStart::Resume(Box::new(run)));
        }

        let disposition = match (is_excluded, record.may_have_sent_request()) {
            (true, _) => Disposition::Exclude,
            (false, true) => Disposition::Complete,
            (false, false) if has_undo_steps(view) => {
                Disposition::Postpone("it was being reverted".to_owned())
            }
            (false, false) => Disposition::Postpone("its runner has stopped".to_owned()),
        };
        let run = take_over_node_run(backends, &record, permit, op, self.roll_context(), true)?;
        Ok(NodeRunStart::ResumeUndo(Box::new(run), disposition))
    }
}

fn step_warning(step: &StepView) -> Option<String> {
    Some(format!("{}: {}", step.step.kind.label(), step.warning()?))
}

/// Returns the first warning from the final checks of a node run, if any.
pub(super) fn final_check_warning(view: &RunView) -> Option<String> {
    view.steps.iter().filter(|step| step.step.kind.is_final_check()).find_map(step_warning)
}

/// Returns the step outcome for a completed node run. It is a warning if the reboot, command or upgrade step,
/// any later step or a final check warned.
pub(super) fn node_run_outcome(view: &RunView, message: String) -> Outcome {
    // A roll shows no step of a node, and must still state what was not tested.
    let verification = view.steps.iter().filter(|step| step.step.kind == StepKind::Verify);
    let network = verification.flat_map(|step| &step.gates).find(|gate| gate.name == GateId::PodNetwork);
    let message = message + &prefixed("; ", network.map(crate::step::checks::pod_network::describe));

    let is_service = |step: &StepView| {
        matches!(step.step.kind, StepKind::Reboot | StepKind::Command | StepKind::Kubeadm) && !step.is_undo
    };
    let from_service = view.steps.iter().skip_while(|step| !is_service(step));
    let mut warnings: Vec<String> = from_service.filter_map(step_warning).collect();
    if warnings.is_empty() {
        warnings.extend(final_check_warning(view));
    }
    if warnings.is_empty() {
        Outcome::Done(message)
    } else {
        Outcome::Warned(format!("{}; {message}", warnings.join("; ")))
    }
}
