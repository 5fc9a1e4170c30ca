//! How long a rebooted node was gone.

use super::{Outcome, RunChange, RunEvent, StepView};
use crate::base::time::Stamp;
use crate::run::plan::StepKind;
use std::time::Duration;

/// The time from the start of a node's reboot until it was Ready, or until the run last waited for that.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Absence {
    pub duration: Duration,
    pub is_over: bool,
}

/// Derives the [`Absence`] from a run's events.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct AbsenceTracker {
    from: Option<Stamp>,
    /// When the run stopped waiting, unless it has begun to wait again.
    until: Option<Stamp>,
    is_over: bool,
}

impl AbsenceTracker {
    pub(super) fn apply(&mut self, event: &RunEvent, steps: &[StepView]) {
        if self.is_over {
            return;
        }

        let kind = |step: &usize| steps.get(*step).map(|view| view.step.kind);
        match &event.change {
            RunChange::RequestSent { step, is_withdrawn } if kind(step) == Some(StepKind::Reboot) => {
                self.from = (!is_withdrawn).then_some(event.at);
            }
            RunChange::StepStarted { step, .. }
                if matches!(kind(step), Some(StepKind::Down | StepKind::Back | StepKind::Join)) =>
            {
                self.from.get_or_insert(event.at);
                self.until = None;
            }
            RunChange::StepEnded { step, outcome, .. }
                if matches!(kind(step), Some(StepKind::Back | StepKind::Join)) =>
            {
                self.is_over = matches!(outcome, Outcome::Done(_) | Outcome::Warned(_));
                self.until = Some(event.at);
            }
            _ => {}
        }
    }

    /// Returns `None` if no reboot has begun. `end` is the end of a wait that has not finished.
    pub(super) fn absence(self, end: Stamp) -> Option<Absence> {
        Some(Absence { duration: self.until.unwrap_or(end).since(self.from?), is_over: self.is_over })
    }
}
