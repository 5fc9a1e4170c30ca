//! The changes of a run that have an inverse and still stand. An undo is these, reverted, the last one first.
//!
//! A change stands from the moment at which it is announced: a request that was cut off may have arrived.

use super::Change;
use crate::report::FailureKind;
use crate::run::{Outcome, Skip, StepState, StepView};
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct RecordedChange {
    change: Change,
    /// The attempt of its step that asked for it first.
    attempt: u32,
    /// An answer says that it was made, and nothing has put that in doubt since.
    is_sure: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct RecordedChanges(Vec<RecordedChange>);

impl RecordedChanges {
    /// For a view that an earlier version stored: each step that was begun may have asked for its change.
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

    /// In the order in which they are put back.
    pub fn last_first(&self) -> impl Iterator<Item = &Change> {
        self.0.iter().rev().map(|known| &known.change)
    }

    /// It was made, or may have been.
    pub fn stands(&self, change: &Change) -> bool {
        self.0.iter().any(|known| known.change == *change)
    }

    pub fn is_sure(&self, change: &Change) -> bool {
        self.0.iter().any(|known| known.change == *change && known.is_sure)
    }

    pub fn announced(&mut self, change: &Change, attempt: u32) {
        self.mark(|known| known.inverse().as_ref() == Some(change), false);
        if change.inverse().is_some() && !self.stands(change) {
            self.0.push(RecordedChange { change: change.clone(), attempt, is_sure: false });
        }
    }

    pub fn made(&mut self, change: &Change) {
        self.announced(change, 0);
        self.0.retain(|known| known.change.inverse().as_ref() != Some(change));
        self.mark(|known| known == change, true);
    }

    /// What the end of a step tells of its change, whether it had to ask for it or not.
    pub fn ended(&mut self, view: &StepView) {
        let (Some(change), StepState::Ended(outcome, _)) = (view.step.change(), &view.state) else { return };
        match outcome {
            Outcome::Done(_) | Outcome::Warned(_) => self.made(&change),
            // there was nothing to put back, or what is there is somebody else's
            Outcome::Skipped(Skip::Needless(_)) => self
                .0
                .retain(|known| known.change != change && known.change.inverse().as_ref() != Some(&change)),
            Outcome::Failed(report) => match report.kind {
                FailureKind::Denied | FailureKind::Forbidden | FailureKind::Refused => {
                    // what an attempt before this one asked for may have arrived; who has the lock is read each time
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
