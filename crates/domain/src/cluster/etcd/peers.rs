//! Decides whether the other etcd members are healthy and stable enough for a node to go down.

use super::EtcdView;
use crate::base::ids::NodeName;
use crate::base::time::{Stamp, format_duration};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// A member that this process has seen failing, and that is healthy again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Recovery {
    pub member: u64,
    /// The time of its first healthy sample since the failure.
    pub since: Stamp,
}

impl EtcdView {
    /// Removes the recoveries of the members that have been healthy for the whole stability window.
    #[must_use]
    pub fn with_recoveries_within(mut self, window: Duration) -> Self {
        self.recoveries.retain(|recovery| self.at.since(recovery.since) < window);
        self
    }

    /// Describes a voter outside `node` that is unhealthy or is listed as recovering, if there is one.
    ///
    /// A member in a crash loop responds between its crashes, so one healthy sample proves nothing.
    pub fn unreliable_peer(&self, node: &NodeName) -> Option<String> {
        let mut peers =
            self.all_members().filter(|member| !member.learner && member.node.as_ref() != Some(node));
        peers.find_map(|member| {
            let name = member.label();
            if !member.health.is_healthy() {
                return Some(format!("etcd member {name} is unhealthy"));
            }
            let recovery = self.recoveries.iter().find(|recovery| recovery.member == member.id)?;
            let healthy_for = format_duration(self.at.since(recovery.since));
            Some(format!("etcd member {name} failed, and has been healthy for only {healthy_for}"))
        })
    }
}
