//! Runs that continue in a cluster after the console has switched to another.
//!
//! A run's checks depend on the state of its own cluster, so its steps can be confirmed only there. The
//! header shows its status, and `:ctx` switches back to it.

use pitstop_domain::{RunState, RunView};
use serde::{Deserialize, Serialize};

/// A run in a context other than the current one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackgroundRun {
    pub context: String,
    pub run: RunView,
}

impl BackgroundRun {
    /// Returns whether the run has not finished yet.
    pub fn is_live(&self) -> bool {
        !self.run.state.is_terminal()
    }

    /// Returns whether the run cannot continue without user input.
    pub fn needs_input(&self) -> bool {
        matches!(self.run.state, RunState::Waiting | RunState::Failed | RunState::Paused)
    }
}
