//! The phases and roles of nodes in a rolling update.

use serde::{Deserialize, Serialize};
use std::fmt;

/// The phase of a node's update, in chronological order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TurnPhase {
    /// The node has not been seen to be updated.
    Waiting,
    /// The node is cordoned, but no pod has been evicted yet.
    Cordoned,
    Draining,
    /// The node is not Ready or unreachable, or its Node object was deleted.
    Away,
    /// The node has returned with a new boot ID, version or UID, but is not Ready.
    Back,
    Ready,
    /// The node has reached the target and is Ready and schedulable.
    Done,
    /// The node did not return in time, or the driver marked it as failed.
    Failed,
}

impl TurnPhase {
    /// All phases, in order.
    pub const ALL: [Self; 8] = [
        Self::Waiting,
        Self::Cordoned,
        Self::Draining,
        Self::Away,
        Self::Back,
        Self::Ready,
        Self::Done,
        Self::Failed,
    ];

    /// Returns the phase's display name.
    pub fn word(self) -> &'static str {
        match self {
            Self::Waiting => "waiting",
            Self::Cordoned => "cordoned",
            Self::Draining => "draining",
            Self::Away => "away",
            Self::Back => "back",
            Self::Ready => "ready",
            Self::Done => "done",
            Self::Failed => "failed",
        }
    }

    /// Returns whether the node is being updated and has not failed.
    pub fn is_at_work(self) -> bool {
        matches!(self, Self::Cordoned | Self::Draining | Self::Away | Self::Back | Self::Ready)
    }

    /// Returns whether the node's update has started but not completed, including if it failed.
    pub fn is_in_turn(self) -> bool {
        self.is_at_work() || self == Self::Failed
    }
}

impl fmt::Display for TurnPhase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.word())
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
        } else if row.is_labelled_etcd() {
            Self::Etcd
        } else {
            Self::Worker
        }
    }

    /// Returns the group name for display, as in `control plane 2/3, workers 4/9`.
    pub fn word(self) -> &'static str {
        match self {
            Self::ControlPlane => "control plane",
            Self::Etcd => "etcd",
            Self::Worker => "workers",
        }
    }
}
