//! What the events of a roll show about the applications that it has touched.

use crate::base::ids::NodeName;
use crate::cluster::workload::apps::Application;
use crate::health::gate::{Gate, GateId};
use crate::run::plan::StepKind;
use crate::run::progress::{Outcome, RunView, StepState, StepView};
use std::collections::BTreeSet;

impl StepView {
    fn open_applications_check(&self) -> Option<&Gate> {
        self.gates.iter().find(|gate| gate.name == GateId::Applications && !gate.verdict.allows_progress())
    }

    /// Returns the finding for which a roll withholds this node.
    pub fn withheld_for(&self) -> Option<&Gate> {
        let is_queued = self.step.kind == StepKind::NodeRun && !matches!(self.state, StepState::Ended(..));
        self.open_applications_check().filter(|_| is_queued)
    }

    /// Returns the applications that the step has reported, unless that was accepted.
    pub fn unrecovered_apps(&self) -> BTreeSet<Application> {
        let offenders = self.open_applications_check().into_iter().flat_map(|gate| &gate.offenders);
        offenders.map(Application::of_offender).collect()
    }
}

impl RunView {
    /// Returns the nodes of a roll that are done, or at least verified after their update.
    pub fn serviced_nodes(&self) -> BTreeSet<NodeName> {
        let node_runs = self.roll.iter().flat_map(|roll| &roll.node_runs);
        let serviced = node_runs.filter(|node_run| {
            self.steps.get(node_run.step).is_some_and(|step| step.state.is_done())
                || node_run.child.as_ref().is_some_and(|run| run.has_completed(StepKind::Verify))
        });
        serviced.map(|node_run| node_run.node.clone()).collect()
    }

    /// Returns the applications for which a finished node of a roll has waited in vain.
    pub fn unrecovered_apps(&self) -> BTreeSet<Application> {
        let warned =
            self.steps.iter().filter(|step| step.step.kind == StepKind::NodeRun && step.warning().is_some());
        warned.flat_map(StepView::unrecovered_apps).collect()
    }

    /// Returns the finding for which the run of a roll's node has failed, if an earlier node is its cause.
    pub fn relapse(&self) -> Option<&Gate> {
        let step = self.steps.get(self.current()?)?;
        let has_failed = matches!(step.state, StepState::Ended(Outcome::Failed(_), _));
        // This step reports the applications of the run's own node.
        let is_own = step.step.kind == StepKind::WorkloadRecovery;
        if has_failed && !is_own { step.open_applications_check() } else { None }
    }
}
