//! Tracks the warnings and the hold of a run that no one has decided on.

use super::{HoldReason, Outcome, RunChange, RunCommand, StepView};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// A hold as its event reported it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReportedHold {
    pub reason: HoldReason,
    pub why: String,
}

/// What has happened since the last decision. Unlike `RunView::held`, it outlasts the steps that still run
/// after a stop.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Unanswered {
    /// The indices of the steps that ended with a warning.
    pub warnings: BTreeSet<usize>,
    pub hold: Option<ReportedHold>,
}

impl Unanswered {
    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    pub(super) fn apply(&mut self, change: &RunChange, steps: &[StepView]) {
        match change {
            RunChange::StepEnded { step, outcome: Outcome::Warned(_), .. } => {
                self.warnings.insert(*step);
            }
            RunChange::Held { why, reason, .. } => {
                self.hold = Some(ReportedHold { reason: *reason, why: why.clone() });
            }
            RunChange::Decided { command, .. } => self.apply_command(command, steps),
            _ => {}
        }
    }

    fn apply_command(&mut self, command: &RunCommand, steps: &[StepView]) {
        use RunCommand as C;
        match command {
            // `--yes` confirms these steps after any warning, so that the lock is released.
            C::Confirm(step) if steps.get(*step).is_some_and(|view| view.step.kind.is_closing()) => {}
            C::Confirm(_) | C::Named { .. } | C::Automatic | C::Resume { .. } | C::Unblock { .. } => {
                *self = Self::default();
            }
            // These decide about one step or node, and pass no warning.
            C::Retry | C::Skip | C::Postpone(_) | C::ForNode { .. } => self.hold = None,
            _ => {}
        }
    }
}
