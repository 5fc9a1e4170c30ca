//! Decides what a command will do to a run. The engine acts on the same answer that front ends show.

use crate::run::progress::prompt::ActionPrompt;
use crate::run::progress::text::step_name;
use crate::run::progress::{RunCommand, RunState, RunView};
use crate::run::roll::Brake;

/// What a command does to a run in its present state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effect {
    /// Approves the control-plane node of the step with this index, which then starts.
    Approve(usize),
    Confirm,
    /// Ends or cancels a pause.
    Continue,
    /// Repeats the checks that stopped the run.
    Recheck,
    Retry,
    Skip,
    Pause,
    Abort,
    /// Changes a setting or a detail of the run, without advancing it.
    Adjust,
}

/// Returns what `command` does to the run of `view`.
pub fn effect(view: &RunView, command: &RunCommand) -> Effect {
    use RunCommand as C;

    let unapproved =
        view.roll.as_ref().filter(|roll| roll.brake == Some(Brake::Approval)).and_then(|roll| roll.next);
    match (command, unapproved) {
        (C::Confirm(_) | C::Resume { .. } | C::Automatic, Some(step)) => Effect::Approve(step),
        (C::Confirm(_) | C::Named { .. } | C::Automatic, _) => Effect::Confirm,
        (C::Retry, _) => Effect::Retry,
        (C::Resume { .. }, _) if view.state == RunState::Failed => Effect::Retry,
        (C::Resume { .. }, _) if view.paused_by.is_some() || view.state == RunState::Running => {
            Effect::Continue
        }
        (C::Resume { .. } | C::Unblock { .. }, _) => Effect::Recheck,
        (C::Skip, _) => Effect::Skip,
        (C::Pause | C::PauseAfterNode | C::HandOver, _) => Effect::Pause,
        (C::Abort, _) => Effect::Abort,
        (
            C::SkipPod(_)
            | C::Accept { .. }
            | C::Settle(_)
            | C::Interval { .. }
            | C::Postpone(_)
            | C::ForNode { .. }
            | C::Extend { .. },
            _,
        ) => Effect::Adjust,
    }
}

impl Effect {
    /// Returns one word for a list of commands.
    pub fn verb(self) -> &'static str {
        match self {
            Self::Approve(_) => "approve",
            Self::Confirm => "confirm",
            Self::Continue => "resume",
            Self::Recheck => "recheck",
            Self::Retry => "retry",
            Self::Skip => "skip",
            Self::Pause => "pause",
            Self::Abort => "undo",
            Self::Adjust => "adjust",
        }
    }

    /// Describes the effect on the run of `view` in one clause.
    pub fn describe(self, view: &RunView) -> String {
        let action = ActionPrompt::new(view).map_or_else(|| "the step".to_owned(), |prompt| prompt.action);
        let name = |index: Option<usize>| {
            index
                .and_then(|index| view.steps.get(index))
                .map_or("the step".to_owned(), |it| step_name(&it.step))
        };

        match self {
            Self::Approve(step) => {
                format!(
                    "control-plane node {} is approved, and the run continues with \"{action}\"",
                    name(Some(step))
                )
            }
            Self::Confirm => format!("the run continues with \"{action}\""),
            Self::Continue => "the run continues".to_owned(),
            Self::Recheck => "the run rechecks what stopped it, and continues if that is resolved".to_owned(),
            Self::Retry => format!("the run retries \"{action}\" and continues"),
            Self::Skip => format!("the run skips {} and continues", name(view.current())),
            Self::Pause if view.roll.is_some() => "the roll pauses after the current node".to_owned(),
            Self::Pause => "the run pauses after the current step".to_owned(),
            Self::Abort => "the run stops and undoes its changes".to_owned(),
            Self::Adjust => "the run applies the change".to_owned(),
        }
    }
}
