//! What a run asks of a cluster, a host or a disk. One type for permits, the journal, the undo, and what is left changed.

mod borrowed;
mod patch;
mod recorded;

pub use borrowed::{BudgetSpec, MARK, ObjectKey, TemporaryChange};
pub use patch::{PatchHistory, PatchState};
pub use recorded::RecordedChanges;

pub const OUT_OF_SERVICE: &str = "node.kubernetes.io/out-of-service";

use super::ids::{NodeName, PodKey};
use serde::{Deserialize, Serialize};

/// One change, as it is announced in the journal before it is asked for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Change {
    Cordon(NodeName),
    Uncordon(NodeName),
    Mark(NodeName),
    Unmark(NodeName),
    Evict {
        /// Its node; `None` = an earlier version did not write it down.
        node: Option<NodeName>,
        pod: PodKey,
    },
    Delete {
        /// Its node; `None` = an earlier version did not write it down.
        node: Option<NodeName>,
        pod: PodKey,
        /// Why past its budget, in words; empty = it is a drain that was told to.
        #[serde(default, skip_serializing_if = "String::is_empty")]
        why: String,
    },
    MoveLeader(NodeName),
    Defragment(String),
    Patch {
        node: NodeName,
        command: String,
    },
    Command {
        node: NodeName,
        name: String,
    },
    Reboot(NodeName),
    PowerCycle(NodeName),
    PowerOff(NodeName),
    RemoveMember {
        node: NodeName,
        member: u64,
    },
    /// Declare this node, which is dead, out of service: its pods are given up.
    OutOfService(NodeName),
    DeleteNode(NodeName),
    Provision {
        node: NodeName,
        program: String,
    },
    Around(String),
    TakeLock,
    ReturnLock,
    ClearLock,
    Borrow(TemporaryChange),
    Return(TemporaryChange),
    Restart(ObjectKey),
    File(String),
    /// What an earlier version wrote down in words only.
    Earlier(String),
}

impl Change {
    /// What is asked for, in words: `cordon worker-1`.
    pub fn words(&self) -> String {
        match self {
            Self::Cordon(node) => format!("cordon {node}"),
            Self::Uncordon(node) => format!("uncordon {node}"),
            Self::Mark(node) => format!("mark {node}"),
            Self::Unmark(node) => format!("unmark {node}"),
            Self::Evict { pod, .. } => format!("evict {pod} ({})", pod.uid),
            Self::Delete { pod, why, .. } => format!("delete {pod} ({}){why}", pod.uid),
            Self::MoveLeader(node) => format!("move the etcd leadership away from {node}"),
            Self::Patch { node, command } => format!("run on the host of {node}: {command}"),
            Self::Command { node, name } => format!("run {name} for {node}"),
            Self::Reboot(node) => format!("reboot {node}"),
            Self::PowerCycle(node) => format!("power-cycle {node}"),
            Self::PowerOff(node) => format!("power off {node}"),
            Self::RemoveMember { node, member } => format!("remove the etcd member of {node}, {member:x}"),
            Self::OutOfService(node) => format!("declare {node} out of service"),
            Self::DeleteNode(node) => format!("delete the Node object of {node}"),
            Self::Provision { node, program } => format!("make a new machine for {node}: {program}"),
            Self::Around(command) => format!("run {command}"),
            Self::TakeLock => "take the maintenance lock".to_owned(),
            Self::ReturnLock => "give the maintenance lock back".to_owned(),
            Self::ClearLock => "clear the maintenance lock".to_owned(),
            Self::Borrow(what) => what.asks(),
            Self::Return(what) => what.asks_back(),
            Self::Restart(owner) => format!("restart the rollout of {owner}"),
            Self::Defragment(words) | Self::File(words) | Self::Earlier(words) => words.clone(),
        }
    }

    /// What takes it back. A [`TemporaryChange`] is kept with what was there before it, and has its own.
    pub fn inverse(&self) -> Option<Self> {
        match self {
            Self::Cordon(node) => Some(Self::Uncordon(node.clone())),
            Self::TakeLock => Some(Self::ReturnLock),
            _ => None,
        }
    }

    /// Whether it is recorded for an undo: it has an inverse, is one, or is a patch that an abort must wait for.
    pub fn is_recorded(&self) -> bool {
        self.inverse().is_some() || matches!(self, Self::Uncordon(_) | Self::ReturnLock | Self::Patch { .. })
    }

    /// Whether it is on one of these nodes, or on none at all.
    pub fn is_on(&self, nodes: &[NodeName]) -> bool {
        match self {
            Self::Cordon(node)
            | Self::Uncordon(node)
            | Self::Mark(node)
            | Self::Unmark(node)
            | Self::MoveLeader(node)
            | Self::Patch { node, .. }
            | Self::Command { node, .. }
            | Self::Reboot(node)
            | Self::PowerCycle(node)
            | Self::PowerOff(node)
            | Self::RemoveMember { node, .. }
            | Self::OutOfService(node)
            | Self::DeleteNode(node)
            | Self::Provision { node, .. } => nodes.contains(node),
            Self::Evict { node, .. } | Self::Delete { node, .. } => {
                node.as_ref().is_some_and(|node| nodes.contains(node))
            }
            _ => true,
        }
    }

    /// Whether nothing takes it back, and whoever goes on with the run has to know that it was asked for. Evictions are not of these:
    /// what is known of the node is of this moment, so they do not wait, and the pod's uid keeps them from being repeated.
    pub fn is_for_good(&self) -> bool {
        matches!(
            self,
            Self::Patch { .. }
                | Self::Command { .. }
                | Self::Reboot(_)
                | Self::PowerCycle(_)
                | Self::PowerOff(_)
                | Self::RemoveMember { .. }
                | Self::OutOfService(_)
                | Self::DeleteNode(_)
                | Self::Provision { .. }
                | Self::Around(_)
        )
    }

    pub fn pod(&self) -> Option<&PodKey> {
        match self {
            Self::Evict { pod, .. } | Self::Delete { pod, .. } => Some(pod),
            _ => None,
        }
    }
}
