//! The phases and roles of nodes in a rolling update.

use serde::{Deserialize, Serialize};

enum_table! {
    /// The phase of a node's update, in chronological order.
    #[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
    #[serde(rename_all = "snake_case")]
    pub enum NodePhase {
        /// The node has not been seen to be updated.
        #[default]
        Waiting => "waiting",
        /// The node is cordoned, but no pod has been evicted yet.
        Cordoned => "cordoned",
        Draining => "draining",
        /// The node is not Ready or unreachable, or its Node object was deleted.
        #[serde(rename = "away")]
        Down => "down",
        /// The node has returned with a new boot ID, version or UID, but is not Ready.
        Back => "back",
        Ready => "ready",
        /// The node has reached the target and is Ready and schedulable.
        Done => "done",
        /// The node did not return in time, or the driver marked it as failed.
        Failed => "failed",
    }

    /// Returns the phase's display name.
    pub fn label(self) -> &'static str;
}

impl NodePhase {
    /// Returns whether the node is being updated and has not failed.
    pub fn is_active(self) -> bool {
        matches!(self, Self::Cordoned | Self::Draining | Self::Down | Self::Back | Self::Ready)
    }

    /// Returns whether the node's update has started but not completed, including if it failed.
    pub fn is_unfinished(self) -> bool {
        self.is_active() || self == Self::Failed
    }
}

impl_display!(NodePhase, |phase| "{}", phase.label());

enum_table! {
    /// The node role by which progress is counted, in the order in which tools update them.
    #[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
    #[serde(rename_all = "snake_case")]
    pub enum Role {
        ControlPlane => "control plane",
        Etcd => "etcd",
        #[default]
        Worker => "workers",
    }

    /// Returns the group name for display, as in `control plane 2/3, workers 4/9`.
    pub fn label(self) -> &'static str;
}

impl Role {
    /// Returns the role of a node.
    pub fn of(row: &crate::cluster::node::NodeRow) -> Self {
        if row.is_control_plane() {
            Self::ControlPlane
        } else if row.has_etcd_role() {
            Self::Etcd
        } else {
            Self::Worker
        }
    }
}
