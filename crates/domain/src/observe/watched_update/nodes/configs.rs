//! Takes the progress from the nodes if they state their current and desired configuration.

use super::trackers::Trackers;
use crate::base::ids::Text;
use crate::cluster::state::ClusterState;
use crate::observe::watched_update::{NodeTracker, UpdateEnd, UpdateStage};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// What a node's stated configuration means during an update.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum ConfigState {
    Outdated,
    /// It was seen to be outdated, and is no longer.
    Applied,
    Current,
}

impl NodeTracker {
    /// Returns whether the node itself shows that it awaits the update.
    pub(crate) fn is_marked(&self) -> bool {
        self.marks.to_come.is_some() || self.config == Some(ConfigState::Outdated)
    }
}

/// The stated configurations that a node was seen to leave.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct OutdatedConfigs(BTreeSet<Text>);

impl OutdatedConfigs {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// A node gets its new desired configuration only when updated. Before, it has one that another is leaving.
    pub fn read(&mut self, tracks: &mut Trackers, stage: UpdateStage, cluster: &ClusterState) {
        let was_in_use = !self.0.is_empty();
        let stated = || cluster.nodes.values().filter_map(|row| Some((&row.name, row.config.as_ref()?)));
        if matches!(stage, UpdateStage::Idle | UpdateStage::Ended { how: UpdateEnd::Complete, .. }) {
            self.0.clear();
        }
        for (_, config) in stated().filter(|(_, config)| config.is_changing()) {
            // A rollback returns to an outdated one.
            self.0.remove(&config.desired);
            self.0.insert(config.current.clone());
        }
        if self.0.is_empty() && !was_in_use {
            return;
        }

        for (name, config) in stated() {
            let Some(track) = tracks.get_mut(name) else { continue };
            track.config = Some(match track.config {
                _ if config.is_changing() || self.0.contains(&config.current) => ConfigState::Outdated,
                Some(ConfigState::Outdated | ConfigState::Applied) => ConfigState::Applied,
                Some(ConfigState::Current) | None => ConfigState::Current,
            });
        }
    }
}
