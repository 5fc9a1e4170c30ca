//! What was seen to happen to a finished node.

use super::configs::ConfigState;
use crate::observe::watched_update::{IdentityChange, NodePhase, NodeTracker};
use serde::Serialize;
use std::collections::BTreeMap;

enum_table! {
    /// What was seen to happen to a finished node.
    #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
    #[serde(rename_all = "snake_case")]
    pub enum NodeChange {
        Replaced => "replaced",
        Upgraded => "upgraded",
        Rebooted => "rebooted",
        Reconfigured => "reconfigured",
        Removed => "removed",
        Drained => "drained, not rebooted",
        /// Whatever happened to it preceded the watch.
        Unobserved => "not seen to change",
    }

    pub(crate) fn label(self) -> &'static str;
}

impl NodeTracker {
    pub fn change(&self) -> Option<NodeChange> {
        let changes = self.start.changes(&self.now);
        Some(match changes.first() {
            _ if self.phase != NodePhase::Done => return None,
            _ if self.is_retired => NodeChange::Removed,
            _ if self.replaces.is_some() || changes.contains(&IdentityChange::Node) => NodeChange::Replaced,
            Some(IdentityChange::Version | IdentityChange::Image) => NodeChange::Upgraded,
            Some(_) => NodeChange::Rebooted,
            None if self.config == Some(ConfigState::Applied) => NodeChange::Reconfigured,
            None if self.updates > u32::from(self.midway) && !self.now.boot_id.is_empty() => {
                NodeChange::Drained
            }
            None => NodeChange::Unobserved,
        })
    }
}

pub(crate) fn count_changes<'a>(
    tracks: impl Iterator<Item = &'a NodeTracker>,
) -> BTreeMap<NodeChange, usize> {
    let mut counts = BTreeMap::new();
    for change in tracks.filter_map(NodeTracker::change) {
        *counts.entry(change).or_default() += 1;
    }
    counts
}
