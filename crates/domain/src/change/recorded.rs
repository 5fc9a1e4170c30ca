//! Tracks the reversible changes of a run that are still in effect. An undo reverts them in reverse order.
//!
//! A change counts as in effect once it is announced, because an interrupted request may still have reached the server.

use super::Change;
use crate::report::FailureKind;
use crate::run::{Outcome, Skip, StepState, StepView};
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct RecordedChange {
    change: Change,
    /// The attempt of the step that first requested the change.
    attempt: u32,
    /// Whether a response confirmed the change and nothing has cast doubt on it since.
    is_sure: bool,
}

/// The reversible changes of a run that may still be in effect, oldest first.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct RecordedChanges(Vec<RecordedChange>);

impl RecordedChanges {
    /// Reconstructs the list for a view stored by an older version, assuming that every started step may have requested
    /// its change.
    pub fn of_steps(steps: &[StepView]) -> Self {
        let mut changes = Self::default();
        for view in steps {
            if let Some(change) = view.step.change().filter(|_| view.attempts > 0) {
                changes.announced(&change, 1);
            }
            changes.ended(view);
        }
        changes
    }

    /// Iterates over the changes, newest first.
    pub fn last_first(&self) -> impl Iterator<Item = &Change> {
        self.0.iter().rev().map(|known| &known.change)
    }

    /// Returns `true` if `change` was made, or may have been.
    pub fn stands(&self, change: &Change) -> bool {
        self.0.iter().any(|known| known.change == *change)
    }

    /// Returns `true` if `change` is known to be in effect.
    pub fn is_sure(&self, change: &Change) -> bool {
        self.0.iter().any(|known| known.change == *change && known.is_sure)
    }

    /// Records that `change` is about to be requested. Any change that it would undo is no longer confirmed.
    pub fn announced(&mut self, change: &Change, attempt: u32) {
        self.mark(|known| known.inverse().as_ref() == Some(change), false);
        if change.inverse().is_some() && !self.stands(change) {
            self.0.push(RecordedChange { change: change.clone(), attempt, is_sure: false });
        }
    }

    /// Records that `change` succeeded, and removes any change that it undoes.
    pub fn made(&mut self, change: &Change) {
        self.announced(change, 0);
        self.0.retain(|known| known.change.inverse().as_ref() != Some(change));
        self.mark(|known| known == change, true);
    }

    /// Updates the list from the outcome of a finished step, whether or not the step had to send a request.
    pub fn ended(&mut self, view: &StepView) {
        let (Some(change), StepState::Ended(outcome, _)) = (view.step.change(), &view.state) else { return };
        match outcome {
            Outcome::Done(_) | Outcome::Warned(_) => self.made(&change),
            // There was nothing to undo, or the current state was set by someone else.
            Outcome::Skipped(Skip::Needless(_)) => self
                .0
                .retain(|known| known.change != change && known.change.inverse().as_ref() != Some(&change)),
            Outcome::Failed(report) => match report.kind {
                FailureKind::Denied | FailureKind::Forbidden | FailureKind::Refused => {
                    // A request from an earlier attempt may have succeeded. The lock is exempt because its holder is
                    // read on every attempt.
                    let is_earlier = |known: &RecordedChange| known.is_sure || known.attempt != view.attempts;
                    self.0.retain(|known| {
                        known.change != change || is_earlier(known) && change != Change::TakeLock
                    });
                }
                FailureKind::Conflict => self.mark(|known| *known == change, false),
                _ => {}
            },
            Outcome::Skipped(Skip::LeftOut) | Outcome::Aborted => {}
        }
    }

    fn mark(&mut self, is_meant: impl Fn(&Change) -> bool, is_sure: bool) {
        for known in self.0.iter_mut().filter(|known| is_meant(&known.change)) {
            known.is_sure = is_sure;
        }
    }
}
