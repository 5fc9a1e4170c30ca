//! The update tools whose behavior a watch has to allow for.

use super::node::CordonNote;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum UpdateTool {
    Kured,
    Kops,
    ClusterApi,
    Karpenter,
    UpgradeController,
}

impl UpdateTool {
    /// Parses the ID that a mark or an actor stores, which never changes.
    pub fn from_id(id: &str) -> Option<Self> {
        Some(match id {
            "kured" => Self::Kured,
            "kops" => Self::Kops,
            "Cluster API" => Self::ClusterApi,
            "Karpenter" => Self::Karpenter,
            "system-upgrade-controller" => Self::UpgradeController,
            _ => return None,
        })
    }

    /// Returns the tool whose field manager has set a cordon. One that pitstop has set names a user instead.
    pub fn of_cordon(note: &CordonNote) -> Option<Self> {
        if note.run.is_some() { None } else { Self::from_id(&note.holder) }
    }

    /// Returns whether its objects show that it goes through the nodes, as opposed to servicing one on request.
    pub fn is_rolling(self) -> bool {
        matches!(self, Self::Kured | Self::UpgradeController | Self::ClusterApi)
    }

    /// Returns whether it never reuses a machine.
    pub fn replaces_machines(self) -> bool {
        matches!(self, Self::Kops | Self::ClusterApi | Self::Karpenter)
    }
}
