//! Decides what a roll does about a node run that stops, and when the roll stops starting nodes.

use super::{Abandoned, Attendance};
use crate::health::gate::GateId;
use crate::run::plan::StepKind;
use crate::run::progress::{RunState, RunView};
use crate::run::roll::{NodeRunView, RollAction, RollGroup, RollView};

/// Returns whether the remaining nodes of a roll continue after one has failed.
///
/// In an upgrade they do so only once the control plane is done, because a kubelet must never be newer than
/// an API server.
pub fn keeps_going(view: &RunView) -> bool {
    let Some(roll) = &view.roll else { return false };
    let mut control_plane = roll.node_runs.iter().filter(|node| node.group == RollGroup::ControlPlane);
    let is_upgrade = matches!(roll.options.action, RollAction::Upgrade(_));
    roll.options.keep_going
        && (!is_upgrade || control_plane.all(|node| view.steps[node.step].state.is_done()))
}

/// The circumstances in which the run of a node has stopped for a decision.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NodeStop {
    pub who: Attendance,
    pub has_failed: bool,
    /// See [`RollView::may_postpone`].
    pub may_postpone: bool,
    /// See [`RunView::can_be_postponed`].
    pub can_be_postponed: bool,
    /// Whether a pause, the probes or the window would stop any other node as well.
    pub affects_all_nodes: bool,
    pub keeps_going: bool,
    pub is_abandoned: bool,
}

/// What a roll does about a node run that has stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NodeAction {
    /// Undoes the run, and moves the node to the end of the queue.
    Postpone,
    /// Lets the run end as it is.
    Leave,
    /// Waits for a decision.
    Hold,
}

impl NodeStop {
    pub fn action(self) -> NodeAction {
        let may_succeed_later = self.may_postpone && self.can_be_postponed && !self.affects_all_nodes;
        if self.who.is_unattended() && may_succeed_later {
            NodeAction::Postpone
        } else if self.is_abandoned || self.has_failed && self.keeps_going {
            NodeAction::Leave
        } else {
            NodeAction::Hold
        }
    }
}

impl RollView {
    /// Returns whether the other nodes go before a postponed one, whatever their roles. A scheduled Job would
    /// otherwise stop at the same node every night. Only reboots can do that, because an upgrade depends on
    /// its order.
    pub fn passes_postponed_nodes(&self, who: Attendance) -> bool {
        who == (Attendance::Job { is_scheduled: true }) && self.options.action == RollAction::Reboot
    }

    /// Returns whether the roll postpones the node if its run stops and no user is there. It does so once.
    pub fn may_postpone(&self, node_run: &NodeRunView, run: Option<&RunView>, who: Attendance) -> bool {
        // A failing data system needs a person. Only a schedule continues without one.
        let is_scheduled = who == Attendance::Job { is_scheduled: true };
        if !is_scheduled && run.is_some_and(RunView::is_stopped_by_owner) {
            return false;
        }
        node_run.postponed == 0
            && (node_run.group != RollGroup::ControlPlane || self.passes_postponed_nodes(who))
    }
}

impl RunView {
    fn is_stopped_by_owner(&self) -> bool {
        let mut gates = self.steps.iter().flat_map(|step| &step.gates);
        !self.has_completed(StepKind::Cordon)
            && gates.any(|gate| gate.name == GateId::OperatorHealth && !gate.verdict.allows_progress())
    }

    /// Returns whether an undo would return the node of this run to service, and the run has not started to
    /// check the cluster. A failure of that check concerns all nodes.
    pub fn can_be_postponed(&self) -> bool {
        // A node that is down when its run resumes may have received a request that an outdated journal
        // lacks.
        let preflight = self.steps.iter().filter(|step| step.step.kind == StepKind::Preflight);
        let mut gates = preflight.flat_map(|step| &step.gates);
        let is_down = gates.any(|gate| gate.name == GateId::Node && !gate.verdict.allows_progress());
        if is_down && self.has_completed(StepKind::Cordon) {
            return false;
        }
        !self.is_committed()
            && !self.steps.iter().any(|step| step.step.kind == StepKind::Components && step.attempts > 0)
    }
}

/// Decides what becomes of a node run that is waiting when its roll is abandoned.
///
/// A Job returns the node to service if it can: it undoes the run or, if that is too late, completes a run
/// that was merely paused.
pub fn when_node_abandoned(node_run: &RunView, who: Attendance) -> Abandoned {
    if !who.is_job() {
        Abandoned::Leave
    } else if !node_run.is_committed() {
        Abandoned::Undo
    } else if node_run.state == RunState::Paused && node_run.held.is_none() {
        Abandoned::Complete
    } else {
        Abandoned::Leave
    }
}

/// What a roll is doing with its nodes. Only `Servicing` starts any.
///
/// | From | Event | To |
/// | --- | --- | --- |
/// | `Servicing` | A handover is requested, or a wrap-up leaves the rest to another process | `HandingOver` |
/// | `Servicing` | A wrap-up that ends the run has returned its nodes | `Aborting` |
/// | any | A user aborts the roll | `Aborting` |
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RollPhase {
    Servicing,
    /// Each active run stops after its current step.
    HandingOver,
    /// Each active run undoes its changes.
    Aborting,
}

/// How the per-node phase of a roll ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RollEnding {
    Completed,
    /// Every node run has ended, and some have failed. The roll's remaining steps still run.
    CompletedWithFailures,
    /// The roll must be undone. Its node runs have already undone their changes.
    Aborted,
    /// A node run has failed, and no decision will come.
    Failed,
    Interrupted,
}

/// The facts that decide whether a roll starts more nodes, and whether it ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RollStatus {
    pub who: Attendance,
    pub phase: RollPhase,
    pub has_active_nodes: bool,
    pub has_queued_nodes: bool,
    pub has_failed_nodes: bool,
    pub keeps_going: bool,
    /// Whether no more decisions will come.
    pub is_abandoned: bool,
    pub awaits_decision: bool,
}

impl RollStatus {
    /// Returns whether a Job has stopped waiting for a command. With `--yes`, the nodes that need no decision
    /// continue.
    pub fn is_winding_down(self) -> bool {
        self.who.is_job() && self.is_abandoned
    }

    fn is_stopped_by_failure(self) -> bool {
        self.has_failed_nodes && !self.keeps_going
    }

    pub fn may_start_nodes(self) -> bool {
        self.phase == RollPhase::Servicing && !self.is_winding_down() && !self.is_stopped_by_failure()
    }

    /// Returns how the per-node phase ends, or `None` if it continues.
    pub fn ending(self) -> Option<RollEnding> {
        if self.has_active_nodes {
            None
        } else if self.phase == RollPhase::Aborting {
            Some(RollEnding::Aborted)
        } else if self.is_stopped_by_failure() {
            Some(RollEnding::Failed)
        } else if !self.has_queued_nodes {
            Some(if self.has_failed_nodes {
                RollEnding::CompletedWithFailures
            } else {
                RollEnding::Completed
            })
        } else if !self.may_start_nodes() || self.is_abandoned && self.awaits_decision {
            Some(RollEnding::Interrupted)
        } else {
            None
        }
    }
}
