//! Tracks what a run's patch command has done to its host, which no abort can undo.

use serde::{Deserialize, Serialize};

/// The last known state of one execution of a patch command.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PatchState {
    /// The start is journaled, but the host has not confirmed it.
    Requested,
    /// The request did not take effect, so nothing ran.
    NotStarted,
    /// It started, and its end has not been observed.
    Running,
    Succeeded,
    Failed,
    /// It has ended without a known exit code.
    Unknown,
}

impl PatchState {
    /// Returns whether the command may still be running.
    pub fn is_in_flight(self) -> bool {
        matches!(self, Self::Requested | Self::Running)
    }

    /// Describes the state in a sentence about `nodes`.
    pub fn describe(self, nodes: impl std::fmt::Display) -> String {
        match self {
            Self::NotStarted => format!("the patch command did not start on {nodes}"),
            Self::Requested | Self::Running => {
                format!("the patch command may still be running on {nodes}; outcome unknown")
            }
            Self::Succeeded => format!("the patch command ran on {nodes} and succeeded"),
            Self::Failed => format!("the patch command ran on {nodes} and failed; check the host's packages"),
            Self::Unknown => {
                format!("the patch command ran on {nodes}, outcome unknown; check the host's packages")
            }
        }
    }
}

/// Every execution of a run's patch command, oldest first. Only a retry adds a second one.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PatchHistory {
    /// The command as journaled. It is for display only and is never executed.
    pub command: String,
    executions: Vec<PatchState>,
}

impl PatchHistory {
    /// Returns the state of the latest execution, or `None` if the command never started.
    pub fn state(&self) -> Option<PatchState> {
        self.executions.last().copied()
    }

    /// Returns whether the latest execution may still be running.
    pub fn is_in_flight(&self) -> bool {
        self.state().is_some_and(PatchState::is_in_flight)
    }

    /// Returns the number, counted from 1, of the execution in flight or else of the next one.
    pub fn current_number(&self) -> usize {
        self.executions.len() + usize::from(!self.is_in_flight())
    }

    /// Updates the execution in flight, or begins a new one.
    pub fn update(&mut self, state: PatchState) {
        if self.is_in_flight() {
            self.executions.pop();
        } else if !state.is_in_flight() {
            // the journal records the end both as an event and as the result of the change
            return;
        }
        if state != PatchState::NotStarted {
            self.executions.push(state);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_retry_that_never_starts_keeps_the_earlier_failure() {
        let mut history = PatchHistory::default();
        for (update, state, number) in [
            (PatchState::Requested, PatchState::Requested, 1),
            (PatchState::Running, PatchState::Running, 1),
            (PatchState::Failed, PatchState::Failed, 2),
            (PatchState::Requested, PatchState::Requested, 2),
            (PatchState::NotStarted, PatchState::Failed, 2),
        ] {
            history.update(update);
            assert_eq!((history.state(), history.current_number()), (Some(state), number), "{update:?}");
        }
    }
}
