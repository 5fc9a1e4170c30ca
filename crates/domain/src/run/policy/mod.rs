//! Decides whether a run continues, waits or ends. Every such decision is a pure function in this module.
//!
//! | Question | Answer |
//! | --- | --- |
//! | May the next step start without a decision? | [`Control`] |
//! | What does a step's warning do? | [`warning_rule`] |
//! | What happens once the run has stopped? | [`next`], and [`Stop`] in a Job |
//! | What happens if no decision comes? | [`Control::when_abandoned`], [`when_node_abandoned`] |
//! | What does a roll do about a node that stops, and when does it end? | [`NodeStop`], [`RollStatus`] |
//! | What does a pod do with the nodes of another Job's run? | [`WrapUp`] |
//! | What will a command do? | [`effect()`] |
//!
//! The exit code follows from [`RunResult`](super::result::RunResult).

mod control;
mod effect;
mod nodes;
mod stop;
#[cfg(test)]
mod tests;
mod wrap_up;

pub use control::{Abandoned, Control, Mode, Trigger};
pub use effect::{Effect, effect};
pub use nodes::{NodeAction, NodeStop, RollEnding, RollPhase, RollStatus, keeps_going, when_node_abandoned};
pub use stop::{Stop, StopCause};
pub use wrap_up::WrapUp;

use super::guard::Confirmation;
use super::kinds::Kind;
use super::plan::StepKind;
use super::progress::{RunState, RunView, StepView};

/// Who makes the decisions of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Attendance {
    /// A user at the console or at a prompt.
    User,
    /// No one. `--yes` confirms each step, and ends the run at the first problem.
    Flag,
    /// No one, but users on other machines can send commands for a while after the run stops.
    Job {
        /// Whether a CronJob created the Job, so that a later one continues the work.
        is_scheduled: bool,
    },
}

impl Attendance {
    /// Returns who attends a run that was confirmed in this way outside a Job.
    pub fn of(confirmation: &Confirmation) -> Self {
        match confirmation {
            Confirmation::Flag { .. } => Self::Flag,
            Confirmation::Key | Confirmation::Typed(_) => Self::User,
        }
    }

    pub fn is_job(self) -> bool {
        matches!(self, Self::Job { .. })
    }

    pub fn is_unattended(self) -> bool {
        self != Self::User
    }
}

/// Whether a run stands alone or belongs to a roll.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    Standalone,
    /// The run of one node of a roll.
    Node,
}

/// What the warning of a step does to its run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WarningRule {
    /// It is shown, and `--yes` continues.
    Shown,
    /// It is a finding, at which `--yes` stops. Automatic mode stays on.
    Finding,
    /// It is a finding, and it ends automatic mode.
    Holds,
}

/// Returns what a warning of `step` does to a run of `kind`. This is the only list of the warnings that
/// count.
pub fn warning_rule(kind: Kind, role: Role, step: StepKind, who: Attendance) -> WarningRule {
    use StepKind as S;

    if kind == Kind::Roll {
        return match step {
            // The run of each node repeats the forecast, and a blocked node is postponed.
            S::Predict if who.is_unattended() => WarningRule::Shown,
            // Taints that remain are reported as changes.
            S::Untaint => WarningRule::Shown,
            // The roll decides about its nodes, and only cleanup follows its last check.
            S::NodeRun | S::Components => WarningRule::Finding,
            _ => WarningRule::Holds,
        };
    }

    if kind.rules().confirms_each_step || role == Role::Node {
        return WarningRule::Holds;
    }

    match step {
        _ if kind != Kind::Drain => WarningRule::Shown,
        // A Job is in automatic mode although no one chose that.
        S::Predict if who.is_job() => WarningRule::Holds,
        S::Predict | S::WorkloadRecovery => WarningRule::Finding,
        _ => WarningRule::Shown,
    }
}

impl RunView {
    pub fn role(&self) -> Role {
        if self.parent.is_some() { Role::Node } else { Role::Standalone }
    }

    /// Returns whether a warning of `step` is a finding if no one decides on it.
    pub(super) fn counts_warning_of(&self, step: &StepView) -> bool {
        let rule = warning_rule(self.kind, self.role(), step.step.kind, Attendance::Flag);
        !step.is_undo && rule != WarningRule::Shown
    }

    /// Returns the steps whose warnings are findings that no one has decided on.
    pub fn unanswered_warnings(&self) -> impl Iterator<Item = &StepView> {
        let steps = self.unanswered.warnings.iter().filter_map(|index| self.steps.get(*index));
        steps.filter(|step| self.counts_warning_of(step))
    }

    /// Returns whether the run has changed nothing in the cluster but its own taints and lock.
    pub fn has_touched_no_node(&self) -> bool {
        let is_harmless = |step: &StepView| match step.step.kind {
            _ if step.attempts == 0 => true,
            StepKind::Lock | StepKind::Unlock | StepKind::Taint | StepKind::Untaint | StepKind::Backup => {
                true
            }
            // A node run is dropped once it has succeeded. Until then, its own steps count.
            StepKind::NodeRun => !step.state.is_done(),
            other => !other.is_mutating(),
        };
        let node_runs = self.roll.iter().flat_map(|roll| &roll.node_runs);
        let mut children = node_runs.filter_map(|node_run| node_run.child.as_deref());
        self.steps.iter().all(is_harmless) && children.all(Self::has_touched_no_node)
    }

    /// Returns whether the run has started a patch, an upgrade or a reboot, so that only completing it
    /// returns its node to service.
    pub fn is_committed(&self) -> bool {
        self.steps
            .iter()
            .any(|step| step.request_sent || step.step.kind == StepKind::Kubeadm && step.attempts > 0)
    }
}

/// What happens to a run that waits for a decision.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Next {
    /// The user is prompted for the step with this index.
    Ask(usize),
    /// The step with this index is confirmed.
    Confirm(usize),
    /// The run waits for a command from elsewhere, or for a brake to be released.
    Wait,
    /// No decision will come, so the run is abandoned.
    Leave,
}

/// Returns what happens next to the run of `view`, or `None` if it is not waiting for a decision.
pub fn next(view: &RunView, who: Attendance) -> Option<Next> {
    if view.ended.is_some() || !matches!(view.state, RunState::Waiting | RunState::Paused | RunState::Failed)
    {
        return None;
    }
    let index = view.current()?;
    Some(match who {
        Attendance::User => Next::Ask(index),
        Attendance::Flag => next_with_flag(view, index),
        Attendance::Job { .. } => Next::Wait,
    })
}

fn next_with_flag(view: &RunView, index: usize) -> Next {
    if view.state == RunState::Failed {
        return Next::Leave;
    }

    let is_held = view.unanswered.hold.is_some();
    let must_stop = if view.steps[index].step.kind.is_closing() {
        // Only the window keeps a run from releasing its lock.
        is_held && !view.window.is_open()
    } else {
        is_held || view.unanswered_warnings().next().is_some()
    };

    if must_stop {
        Next::Leave
    } else if view.brake().is_some() {
        Next::Wait
    } else {
        Next::Confirm(index)
    }
}
