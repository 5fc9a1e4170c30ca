//! What a watch has done about one block.

use crate::base::ids::{BudgetKey, NodeName, RunId};
use crate::base::time::Stamp;
use crate::observe::timing::{POD_MOVE, WATCH_LAG};
use serde::{Deserialize, Serialize};
use std::time::Duration;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "state")]
pub enum AttemptState {
    Diagnosing,
    /// The PDB no longer blocked when it was read.
    Unneeded,
    /// Nothing was changed. The block is diagnosed again later.
    Declined {
        text: String,
    },
    Running {
        run: RunId,
        text: String,
    },
    Completed {
        run: RunId,
        text: String,
    },
    /// The remedy has failed or was aborted. `unrestored` describes the edits that are still in effect.
    Failed {
        run: RunId,
        text: String,
        unrestored: Vec<String>,
    },
}

impl AttemptState {
    pub(super) fn is_active(&self) -> bool {
        matches!(self, Self::Diagnosing | Self::Running { .. })
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Attempt {
    pub budget: BudgetKey,
    pub node: NodeName,
    #[serde(flatten)]
    pub state: AttemptState,
    /// Why the block was last left to the user. It stays known while the block is diagnosed again.
    #[serde(skip)]
    pub(super) reason: Option<String>,
    /// Whether its pods could preempt others.
    #[serde(skip)]
    pub(super) runs_alone: bool,
    #[serde(skip)]
    pub(super) retry: Retry,
}

/// A pause that doubles after each attempt, because a diagnosis lists all pods.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Retry {
    at: Stamp,
    pause: Duration,
}

impl Retry {
    pub fn is_due(self, now: Stamp) -> bool {
        now >= self.at
    }

    pub fn postpone(&mut self, now: Stamp) {
        self.pause = (self.pause * 2).clamp(WATCH_LAG, POD_MOVE);
        self.at = now.plus(self.pause);
    }
}
