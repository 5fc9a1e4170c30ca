//! Tracks the reversible changes of a run that are still in effect. An undo reverts them in reverse order.
//!
//! A change counts as in effect once it is announced, because an interrupted request may still have reached
//! the server.

use super::Change;
use crate::base::failure::FailureKind;
use crate::run::progress::{Outcome, SkipReason, StepState, StepView};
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
    /// Derives the list from steps alone, assuming that every started step may have requested its change.
    pub fn from_steps(steps: &[StepView]) -> Self {
        let mut changes = Self::default();
        for view in steps {
            if let Some(change) = view.step.change()
                && view.attempts > 0
            {
                changes.record_announced(&change, 1);
            }
            changes.record_step_outcome(view);
        }
        changes
    }

    /// Iterates over the changes, newest first.
    pub fn in_undo_order(&self) -> impl Iterator<Item = &Change> {
        self.0.iter().rev().map(|recorded| &recorded.change)
    }

    /// Returns `true` if `change` was made, or may have been.
    pub fn contains(&self, change: &Change) -> bool {
        self.0.iter().any(|recorded| recorded.change == *change)
    }

    /// Returns `true` if `change` is known to be in effect.
    pub fn is_confirmed(&self, change: &Change) -> bool {
        self.0.iter().any(|recorded| recorded.change == *change && recorded.is_sure)
    }

    /// Returns `true` if a node is known to be cordoned.
    pub fn has_cordon(&self) -> bool {
        self.0.iter().any(|recorded| recorded.is_sure && matches!(recorded.change, Change::Cordon(_)))
    }

    /// Records that `change` is about to be requested. Any change that it would undo is no longer confirmed.
    pub fn record_announced(&mut self, change: &Change, attempt: u32) {
        self.set_confirmed(|recorded| recorded.is_undone_by(change), false);
        if change.inverse().is_some() && !self.contains(change) {
            self.0.push(RecordedChange { change: change.clone(), attempt, is_sure: false });
        }
    }

    /// Records that `change` succeeded, and removes any change that it undoes.
    pub fn record_applied(&mut self, change: &Change) {
        self.record_announced(change, 0);
        self.0.retain(|recorded| !recorded.change.is_undone_by(change));
        self.set_confirmed(|recorded| recorded == change, true);
    }

    /// Updates the list from the outcome of a finished step, whether or not the step had to send a request.
    pub fn record_step_outcome(&mut self, view: &StepView) {
        let (Some(change), StepState::Ended(outcome, _)) = (view.step.change(), &view.state) else { return };
        match outcome {
            Outcome::Done(_) | Outcome::Warned(_) => self.record_applied(&change),
            // There was nothing to undo, or the current state was set by someone else.
            Outcome::Skipped(SkipReason::NotNeeded(_)) => {
                self.0.retain(|recorded| recorded.change != change && !recorded.change.is_undone_by(&change));
            }
            Outcome::Failed(failure) => match failure.kind {
                FailureKind::Denied | FailureKind::Forbidden | FailureKind::Refused => {
                    // A request from an earlier attempt may have succeeded. The lock is exempt because its
                    // holder is read on every attempt.
                    let is_earlier =
                        |recorded: &RecordedChange| recorded.is_sure || recorded.attempt != view.attempts;
                    self.0.retain(|recorded| {
                        recorded.change != change || is_earlier(recorded) && change != Change::TakeLock
                    });
                }
                FailureKind::Conflict => self.set_confirmed(|recorded| *recorded == change, false),
                _ => {}
            },
            Outcome::Skipped(SkipReason::LeftOut) | Outcome::Aborted => {}
        }
    }

    fn set_confirmed(&mut self, predicate: impl Fn(&Change) -> bool, is_sure: bool) {
        for recorded in self.0.iter_mut().filter(|recorded| predicate(&recorded.change)) {
            recorded.is_sure = is_sure;
        }
    }
}
