//! The state machine that decides whether the next step of a run starts automatically.

use super::{Attendance, Role, WarningRule, warning_rule};
use crate::run::config::ConfirmMode;
use crate::run::kinds::Kind;
use crate::run::plan::StepKind;
use crate::run::progress::RunView;

/// How a run advances. [`Control::apply`] makes every transition.
///
/// | From | Trigger | To |
/// | --- | --- | --- |
/// | any | `Automatic`, `Abandoned` | `Automatic` |
/// | any | `Paused` | `Paused` |
/// | any | `Aborted` | `Stepwise` |
/// | `Automatic` | `Stopped` | `Stepwise` |
/// | `Automatic`, `Stepwise` | `Held` | `Stepwise`, or `Paused` if steps have no confirmations of their own |
/// | `Stepwise` | `Confirmed`, `Decided`, or `Skipped` without a warning | `Automatic` in a Job |
/// | `Paused` | `Confirmed` | `Automatic` in a Job, otherwise `Stepwise` |
/// | `Paused` | `NodeConfirmed` | `Stepwise` |
/// | `Paused` | `Unpaused` | `Automatic`, or `Stepwise` after a warning |
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// Steps start without a confirmation.
    Automatic,
    /// Actions, or all steps, wait for a confirmation.
    Stepwise,
    /// Every step waits, except those that only await the effect of an earlier one.
    Paused,
}

impl Mode {
    /// Returns the mode in which a run of `kind` starts or resumes.
    pub fn initial(who: Attendance, kind: Kind) -> Self {
        match who {
            Attendance::Job { .. } => Self::Automatic,
            // Other runs are confirmed step by step, which their JSON events show.
            Attendance::Flag if kind == Kind::Roll => Self::Automatic,
            Attendance::Flag | Attendance::User => Self::Stepwise,
        }
    }

    /// Returns the mode in which the undo of a run that another process left starts.
    pub fn of_abort(who: Attendance) -> Self {
        if who.is_unattended() { Self::Automatic } else { Self::Stepwise }
    }
}

/// Something that can change the [`Mode`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Trigger {
    /// A user chose automatic mode, or resumed a run that had stopped.
    Automatic,
    /// A user confirmed the waiting step, and with it the warnings before it.
    Confirmed,
    /// A user confirmed the next node of a roll.
    NodeConfirmed,
    /// A user skipped the waiting step.
    Skipped,
    /// A user retried or skipped a failed step, or decided about one node of a roll.
    Decided,
    Paused,
    /// A user resumed a run that had not reached its pause yet.
    Unpaused,
    /// A step or a node failed, or a hold arose while one was running.
    Stopped,
    /// A hold keeps the next step from starting.
    Held,
    Aborted,
    /// No decision came, and completing the run is what returns its node to service.
    Abandoned,
}

/// What becomes of a run for which no decision will come.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Abandoned {
    Undo,
    Complete,
    /// It ends as it is, and can be resumed.
    Leave,
}

/// Everything that decides whether a step of one run waits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Control {
    who: Attendance,
    kind: Kind,
    role: Role,
    confirm: ConfirmMode,
    mode: Mode,
    /// Whether a step has ended with a warning that no one has passed.
    has_warning: bool,
    is_undoing: bool,
}

impl Control {
    pub fn new(who: Attendance, kind: Kind, role: Role, confirm: ConfirmMode, mode: Mode) -> Self {
        Self { who, kind, role, confirm, mode, has_warning: false, is_undoing: false }
    }

    pub fn mode(&self) -> Mode {
        self.mode
    }

    pub fn is_automatic(&self) -> bool {
        self.mode == Mode::Automatic
    }

    pub fn is_paused(&self) -> bool {
        self.mode == Mode::Paused
    }

    /// Returns whether the run is undoing its changes, in which case further aborts are ignored.
    pub fn is_undoing(&self) -> bool {
        self.is_undoing
    }

    pub fn begin_undo(&mut self) {
        self.is_undoing = true;
    }

    /// Restores the pause of a run that this process has taken over. A user who resumes a run ends its pause,
    /// but the next pod of a Job does not. A roll keeps its pause in its view.
    pub fn restore_pause(&mut self, view: &RunView) {
        if self.who.is_job() && view.roll.is_none() && view.paused_by.is_some() {
            self.mode = Mode::Paused;
        }
    }

    /// Makes the transition for `trigger`.
    pub fn apply(&mut self, trigger: Trigger) {
        // No one stays to confirm the later steps of a Job.
        let after_decision = if self.who.is_job() { Mode::Automatic } else { Mode::Stepwise };
        self.mode = match (trigger, self.mode) {
            // Neither an end of the pause nor a skip passes the warning that stopped the run.
            (Trigger::Unpaused, Mode::Paused) if self.has_warning => Mode::Stepwise,
            (Trigger::Skipped, Mode::Stepwise) if !self.has_warning => after_decision,
            (Trigger::Automatic | Trigger::Abandoned, _) | (Trigger::Unpaused, Mode::Paused) => {
                Mode::Automatic
            }
            (Trigger::Paused, _) => Mode::Paused,
            (Trigger::Held, _) if !self.confirms_each_step() => Mode::Paused,
            (Trigger::Aborted, _)
            | (Trigger::Stopped | Trigger::Held, Mode::Automatic)
            | (Trigger::NodeConfirmed, Mode::Paused) => Mode::Stepwise,
            (Trigger::Confirmed, Mode::Stepwise | Mode::Paused) | (Trigger::Decided, Mode::Stepwise) => {
                after_decision
            }
            (_, unchanged) => unchanged,
        };

        if matches!(trigger, Trigger::Automatic | Trigger::Confirmed) {
            self.has_warning = false;
        }
    }

    /// Records that a step of this kind has ended with a warning. Returns whether that has ended automatic
    /// mode.
    pub fn warn(&mut self, step: StepKind) -> bool {
        self.has_warning = true;
        let holds =
            self.is_automatic() && warning_rule(self.kind, self.role, step, self.who) == WarningRule::Holds;
        if holds {
            self.apply(Trigger::Stopped);
        }
        holds
    }

    /// Returns whether a step must be confirmed before it starts. `is_held` is whether a hold has been
    /// reported for it.
    pub fn needs_confirmation(&self, step: StepKind, is_held: bool) -> bool {
        // Only the user can confirm that a manual step is done.
        if step == StepKind::ByHand {
            return true;
        }
        if step.follows_automatically() {
            return false;
        }
        match self.mode {
            Mode::Automatic => false,
            Mode::Paused => true,
            Mode::Stepwise => self.has_prompt(step, is_held),
        }
    }

    fn has_prompt(self, step: StepKind, is_held: bool) -> bool {
        // With `--yes`, even checks wait, so that the JSON events show a confirmation for each step.
        let prompts_at_every_step = match self.who {
            Attendance::User => self.confirm == ConfirmMode::Steps,
            Attendance::Flag => true,
            Attendance::Job { .. } => false,
        };
        if self.is_undoing {
            // Undoing a node run is part of the roll's undo, which is already confirmed.
            return prompts_at_every_step && self.role == Role::Standalone;
        }

        let follows_warning = self.has_warning && step.is_mutating();
        if !self.confirms_each_step() {
            return follows_warning;
        }
        // The lock alone affects nothing, so the prompt for the next action can show the warning.
        prompts_at_every_step || step.is_action() || is_held || follows_warning && step != StepKind::Lock
    }

    /// Returns whether steps have confirmations of their own. Otherwise the initial one covers the whole run.
    pub fn confirms_each_step(&self) -> bool {
        self.kind.rules().confirms_each_step || self.role == Role::Node
    }

    /// Returns whether steps start without a user looking at each of them.
    pub fn is_unprompted(&self) -> bool {
        self.is_automatic() || self.who.is_unattended()
    }

    /// Returns whether a user has confirmed all steps at once. Doing so outside the window exempts the run
    /// from it.
    pub fn is_confirmed_as_a_whole(&self) -> bool {
        self.who == Attendance::User && (!self.kind.rules().confirms_each_step || self.role == Role::Node)
    }

    /// Returns whether the maintenance window can hold the run before `step`.
    pub fn obeys_window(&self, step: StepKind, is_committed: bool) -> bool {
        if self.is_undoing || !self.kind.rules().respects_windows || !self.is_unprompted() {
            return false;
        }
        // A Job that stopped here would leave a node out of service all day.
        let returns_node = step.is_cleanup() || is_committed && self.kind != Kind::Roll;
        !(self.who.is_job() && returns_node)
    }

    /// Returns whether the probes can delay `step`. They do not delay the wait for a requested reboot, or the
    /// final steps.
    pub fn obeys_probes(&self, step: StepKind) -> bool {
        if self.is_undoing || step.follows_automatically() || step.is_closing() {
            return false;
        }
        self.confirms_each_step() || step.is_mutating()
    }

    /// Decides what becomes of this run if no decision comes. `has_failed` is whether its current step has
    /// failed.
    ///
    /// A reboot in a Job is undone if that is possible, or else completed if its node is not in doubt.
    pub fn when_abandoned(&self, view: &RunView, has_failed: bool) -> Abandoned {
        if !self.who.is_job() || self.kind != Kind::Reboot || self.role == Role::Node {
            return Abandoned::Leave;
        }
        let steps = |kind: StepKind| view.steps.iter().filter(move |step| step.step.kind == kind);
        if !view.is_committed() {
            let has_cordoned = steps(StepKind::Cordon).any(|step| step.attempts > 0);
            return if has_cordoned { Abandoned::Undo } else { Abandoned::Leave };
        }
        let is_back = steps(StepKind::Uncordon).any(|step| step.state.is_done_or_skipped());
        let is_only_paused = self.is_paused() && !self.has_warning;
        if !has_failed && (is_back || is_only_paused) { Abandoned::Complete } else { Abandoned::Leave }
    }
}
