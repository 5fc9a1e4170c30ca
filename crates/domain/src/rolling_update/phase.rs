//! Where a node is on its way through a rolling update, and which role it has.

use serde::{Deserialize, Serialize};
use std::fmt;

/// Where a node is in its turn, in the order of a turn.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TurnPhase {
    /// Has not had its turn, as far as can be told.
    Waiting,
    /// Out of scheduling; no pod has left yet.
    Cordoned,
    Draining,
    /// Not Ready, silent, or its Node object is removed.
    Away,
    /// Here again with something new (boot id, version, uid), but not Ready.
    Back,
    Ready,
    /// Had its turn: it is as the roll wants it, Ready and schedulable.
    Done,
    /// Did not come back in time, or its driver says that it failed.
    Failed,
}

impl TurnPhase {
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

    pub fn is_at_work(self) -> bool {
        matches!(self, Self::Cordoned | Self::Draining | Self::Away | Self::Back | Self::Ready)
    }

    /// Whether a turn is open: at work, or failed on the way.
    pub fn is_in_turn(self) -> bool {
        self.is_at_work() || self == Self::Failed
    }
}

impl fmt::Display for TurnPhase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.word())
    }
}

/// The role by which progress is counted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Role {
    ControlPlane,
    Etcd,
    Worker,
}

impl Role {
    /// All, in the order in which tools take them.
    pub const ALL: [Self; 3] = [Self::ControlPlane, Self::Etcd, Self::Worker];

    pub fn of(row: &crate::node::NodeRow) -> Self {
        if row.is_control_plane() {
            Self::ControlPlane
        } else if row.is_labelled_etcd() {
            Self::Etcd
        } else {
            Self::Worker
        }
    }

    /// The word for several: `control plane 2/3, workers 4/9`.
    pub fn word(self) -> &'static str {
        match self {
            Self::ControlPlane => "control plane",
            Self::Etcd => "etcd",
            Self::Worker => "workers",
        }
    }
}
