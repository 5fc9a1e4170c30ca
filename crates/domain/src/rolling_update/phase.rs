//! The phases and roles of nodes in a rolling update.

use serde::{Deserialize, Serialize};
use std::fmt;

/// The phase of a node's update, in chronological order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NodePhase {
    /// The node has not been seen to be updated.
    Waiting,
    /// The node is cordoned, but no pod has been evicted yet.
    Cordoned,
    Draining,
    /// The node is not Ready or unreachable, or its Node object was deleted.
    #[serde(rename = "away")]
    Down,
    /// The node has returned with a new boot ID, version or UID, but is not Ready.
    Back,
    Ready,
    /// The node has reached the target and is Ready and schedulable.
    Done,
    /// The node did not return in time, or the driver marked it as failed.
    Failed,
}

impl NodePhase {
    /// All phases, in order.
    pub const ALL: [Self; 8] = [
        Self::Waiting,
        Self::Cordoned,
        Self::Draining,
        Self::Down,
        Self::Back,
        Self::Ready,
        Self::Done,
        Self::Failed,
    ];

    /// Returns the phase's display name.
    pub fn label(self) -> &'static str {
        match self {
            Self::Waiting => "waiting",
            Self::Cordoned => "cordoned",
            Self::Draining => "draining",
            Self::Down => "down",
            Self::Back => "back",
            Self::Ready => "ready",
            Self::Done => "done",
            Self::Failed => "failed",
        }
    }

    /// Returns whether the node is being updated and has not failed.
    pub fn is_active(self) -> bool {
        matches!(self, Self::Cordoned | Self::Draining | Self::Down | Self::Back | Self::Ready)
    }

    /// Returns whether the node's update has started but not completed, including if it failed.
    pub fn is_unfinished(self) -> bool {
        self.is_active() || self == Self::Failed
    }
}

impl fmt::Display for NodePhase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.label())
    }
}

/// The node role by which progress is counted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Role {
    ControlPlane,
    Etcd,
    Worker,
}

impl Role {
    /// All roles, in the order in which tools update them.
    pub const ALL: [Self; 3] = [Self::ControlPlane, Self::Etcd, Self::Worker];

    /// Returns the role of a node.
    pub fn of(row: &crate::node::NodeRow) -> Self {
        if row.is_control_plane() {
            Self::ControlPlane
        } else if row.has_etcd_role() {
            Self::Etcd
        } else {
            Self::Worker
        }
    }

    /// Returns the group name for display, as in `control plane 2/3, workers 4/9`.
    pub fn label(self) -> &'static str {
        match self {
            Self::ControlPlane => "control plane",
            Self::Etcd => "etcd",
            Self::Worker => "workers",
        }
    }
}
