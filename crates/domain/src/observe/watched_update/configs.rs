//! Takes the progress from the nodes if they state their current and desired configuration.

use super::{NodeTracker, UpdateEnd, UpdateStage, WatchedUpdate};
use crate::cluster::state::ClusterState;
use serde::{Deserialize, Serialize};

/// What a node's stated configuration means during an update.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum ConfigState {
    Outdated,
    /// It was seen to be outdated, and is no longer.
    Applied,
    Current,
}

impl NodeTracker {
    /// Returns whether the node itself shows that it awaits the update.
    pub(super) fn is_marked(&self) -> bool {
        self.marks.to_come.is_some() || self.config == Some(ConfigState::Outdated)
    }
}

impl WatchedUpdate {
    /// A node gets its new desired configuration only when updated. Before, it has one that another is leaving.
    pub(super) fn read_configs(&mut self, cluster: &ClusterState) {
        let was_in_use = !self.outdated_configs.is_empty();
        let stated = || cluster.nodes.values().filter_map(|row| Some((&row.name, row.config.as_ref()?)));
        if matches!(self.stage, UpdateStage::Idle | UpdateStage::Ended { how: UpdateEnd::Complete, .. }) {
            self.outdated_configs.clear();
        }
        for (_, config) in stated().filter(|(_, config)| config.is_changing()) {
            // A rollback returns to an outdated one.
            self.outdated_configs.remove(&config.desired);
            self.outdated_configs.insert(config.current.clone());
        }
        if self.outdated_configs.is_empty() && !was_in_use {
            return;
        }

        for (name, config) in stated() {
            let Some(track) = self.tracks.get_mut(name) else { continue };
            track.config = Some(match track.config {
                _ if config.is_changing() || self.outdated_configs.contains(&config.current) => {
                    ConfigState::Outdated
                }
                Some(ConfigState::Outdated | ConfigState::Applied) => ConfigState::Applied,
                Some(ConfigState::Current) | None => ConfigState::Current,
            });
        }
    }
}
