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
    last_event: Stamp,
    /// Since when nothing has been waiting for the node, after an interruption or a failure.
    idle_since: Option<Stamp>,
    /// The total of the earlier such periods.
    idle: Duration,
}

impl AbsenceTracker {
    pub(super) fn apply(&mut self, event: &RunEvent, steps: &[StepView]) {
        if self.is_over {
            return;
        }

        let kind = |step: &usize| steps.get(*step).map(|view| view.step.kind);
        let previous_event = std::mem::replace(&mut self.last_event, event.at);
        match &event.change {
            RunChange::Resumed { .. } if self.from.is_some() => {
                self.idle_since.get_or_insert(previous_event);
            }
            RunChange::RequestSent { step, is_withdrawn } if kind(step) == Some(StepKind::Reboot) => {
                self.from = (!is_withdrawn).then_some(event.at);
                self.idle_since = None;
                self.idle = Duration::ZERO;
            }
            RunChange::StepStarted { step, .. }
                if matches!(kind(step), Some(StepKind::Down | StepKind::Back | StepKind::Join)) =>
            {
                self.from.get_or_insert(event.at);
                self.until = None;
                self.idle += self.idle_since.take().map_or(Duration::ZERO, |since| event.at.since(since));
            }
            RunChange::StepEnded { step, outcome, .. }
                if matches!(kind(step), Some(StepKind::Back | StepKind::Join)) =>
            {
                self.is_over = matches!(outcome, Outcome::Done(_) | Outcome::Warned(_));
                self.until = Some(event.at);
                self.idle_since = self.until;
            }
            _ => {}
        }
    }

    /// Returns `None` if no reboot has begun. `end` is the end of a wait that has not finished, and
    /// `returned` is when the node became Ready, by its own account.
    pub(super) fn absence(self, end: Stamp, returned: Option<Stamp>) -> Option<Absence> {
        let from = self.from?;
        let total = self.until.unwrap_or(end).since(from);
        if !self.is_over {
            return Some(Absence { duration: total, is_over: false });
        }

        // The node may have returned while nothing waited. Its clock decides only within that margin.
        let reported = returned.map_or(Duration::ZERO, |returned| returned.since(from));
        Some(Absence { duration: reported.clamp(total.saturating_sub(self.idle), total), is_over: true })
    }
}
