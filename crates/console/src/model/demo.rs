//! The jobs that the demo can set up in its cluster, and when each is offered.

use super::Model;
use pitstop_domain::{BudgetKey, Stamp};
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum DemoJob {
    /// Another tool rolls the nodes.
    Update,
    /// An application appears whose PDB, [`blocking_budget`], allows no eviction.
    BlockedDrain,
}

pub fn blocking_budget() -> BudgetKey {
    BudgetKey { namespace: "demo".into(), name: "payments".into() }
}

/// What the console shows of the demo's scenario.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DemoScenario {
    /// Empty for the default scenario.
    pub description: String,
    /// Whether it has a rolling update of its own.
    pub has_update: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DemoState {
    /// When the last job was requested.
    pub requested: Option<Stamp>,
    /// Whether the blocked drain waits for its application.
    pub awaits_block: bool,
}

impl DemoJob {
    pub fn key(self) -> char {
        match self {
            Self::Update => '7',
            Self::BlockedDrain => '8',
        }
    }

    /// Returns why the job cannot start now.
    pub fn obstacle(self, model: &Model) -> Option<&'static str> {
        let update = &model.watch.update;
        let has_own_update = model.setup.scenario.has_update;
        let workers = model.known.cluster.nodes.values().filter(|row| !row.is_control_plane());

        if model.has_active_runs() {
            Some("finish or abort the current run first")
        } else if update.is_rolling() && update.is_recognized() && !update.active_nodes().is_empty() {
            Some("a rolling update is in progress; press 6")
        } else if has_own_update {
            (self == Self::BlockedDrain || update.is_recognized())
                .then_some("this scenario has its own update")
        } else if workers.filter(|row| row.is_ready() && !row.cordoned).count() < 2 {
            Some("this needs two schedulable workers; U uncordons one")
        } else {
            None
        }
    }
}
