//! Changes that a run makes to a cluster, a host or a disk.
//!
//! Permits, the journal, undo and leftover reporting all share the `Change` type.

mod patch;
mod recorded;

pub use patch::{PatchHistory, PatchState};
pub use recorded::RecordedChanges;

use crate::base::ids::{NodeName, PodKey};
use crate::cluster::temporary_change::{ObjectKey, TemporaryChange};
use serde::{Deserialize, Serialize};

/// A single change, which is written to the journal before it is requested.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Change {
    Cordon(NodeName),
    Uncordon(NodeName),
    /// Sets the label that excludes the node from external load balancers. An uncordon also removes it.
    Exclude(NodeName),
    /// Removes that label from a node that stays cordoned.
    Include(NodeName),
    /// Sets the annotations that keep autoscalers from removing the node. An uncordon also removes them.
    Guard(NodeName),
    /// Removes those annotations from a node that stays cordoned.
    Unguard(NodeName),
    /// Like `Guard`, for the local volumes of a cordoned node. It lasts as long as the cordon, whoever has set
    /// that, so the uncordon is its only inverse.
    GuardVolumes(NodeName),
    /// Updates the conditions that show the node's maintenance, or records an Event about it.
    Publish(NodeName),
    /// Sets or removes the annotation which records that a reboot did not clear the node's need for one, or
    /// removes the record of a reboot request.
    Annotate(NodeName),
    /// Removes pitstop's label, annotations and conditions from a node that pitstop no longer has cordoned.
    Tidy(NodeName),
    Mark(NodeName),
    Unmark(NodeName),
    Evict {
        /// The pod's node, or `None` in older journals, which did not record it.
        node: Option<NodeName>,
        pod: PodKey,
    },
    Delete {
        /// The pod's node, or `None` in older journals, which did not record it.
        node: Option<NodeName>,
        pod: PodKey,
        /// The reason for bypassing the PDB. Empty if the drain was configured to delete pods.
        #[serde(default, skip_serializing_if = "String::is_empty")]
        why: String,
    },
    /// Moves etcd leadership off the node.
    MoveLeader(NodeName),
    Defragment(String),
    /// Runs a command on the node's host.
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
    /// Marks a dead node as out of service, which abandons its pods.
    OutOfService(NodeName),
    DeleteNode(NodeName),
    Provision {
        node: NodeName,
        program: String,
    },
    /// Runs a hook command.
    Around(String),
    /// Silences the alerts of a node in Alertmanager.
    Silence(NodeName),
    Unsilence(NodeName),
    TakeLock,
    ReturnLock,
    ClearLock,
    /// Applies a temporary change.
    Borrow(TemporaryChange),
    /// Reverts a temporary change.
    Return(TemporaryChange),
    /// Returns the field of a temporary change to its earlier field managers.
    ReturnField(TemporaryChange),
    /// A restart that an older version recorded without its inverse.
    Restart(ObjectKey),
    /// Writes or removes a file. Holds a description of the operation.
    File(String),
    /// A change that an older version recorded only as text.
    Earlier(String),
}

/// The action that undoes a change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Inverse {
    Uncordon(NodeName),
    ReleaseLock,
    Unsilence(NodeName),
    /// Restores the value that a temporary change replaced.
    Restore(Box<TemporaryChange>),
}

impl From<Inverse> for Change {
    fn from(inverse: Inverse) -> Self {
        match inverse {
            Inverse::Uncordon(node) => Self::Uncordon(node),
            Inverse::ReleaseLock => Self::ReturnLock,
            Inverse::Unsilence(node) => Self::Unsilence(node),
            Inverse::Restore(temporary) => Self::Return(*temporary),
        }
    }
}

impl Change {
    /// Describes the change for users, such as `cordon worker-1`.
    pub fn describe(&self) -> String {
        match self {
            Self::Mark(node) => format!("taint {node}"),
            Self::Unmark(node) => format!("untaint {node}"),
            Self::MoveLeader(node) => format!("transfer etcd leadership from {node}"),
            Self::Patch { node, command } => format!("run on {node}: {command}"),
            Self::Provision { node, program } => format!("provision a new machine for {node}: {program}"),
            Self::TakeLock => "acquire the maintenance lock".to_owned(),
            Self::ReturnLock => "release the maintenance lock".to_owned(),
            Self::Borrow(temporary) | Self::Return(temporary)
                if temporary.is_host_pod() || matches!(temporary, TemporaryChange::Restarting { .. }) =>
            {
                self.journal_key()
            }
            Self::Borrow(temporary) => {
                format!("set {} to {}", temporary.title(), temporary.applied_value().describe())
            }
            Self::Return(temporary) => {
                format!("restore {} to {}", temporary.title(), temporary.describe_original())
            }
            _ if *self == crate::run::undo::defrag::disarm() => "disarm the etcd NOSPACE alarm".to_owned(),
            _ => self.journal_key(),
        }
    }

    /// Returns the text that identifies the change in journals and JSON reports. It must never change.
    pub fn journal_key(&self) -> String {
        match self {
            Self::Cordon(node) => format!("cordon {node}"),
            Self::Uncordon(node) => format!("uncordon {node}"),
            Self::Exclude(node) => format!("exclude {node} from load balancers"),
            Self::Include(node) => format!("return {node} to load balancers"),
            Self::Guard(node) => format!("protect {node} from autoscalers"),
            Self::GuardVolumes(node) => format!("protect the volumes of {node} from autoscalers"),
            Self::Unguard(node) => format!("return {node} to autoscalers"),
            Self::Publish(node) => format!("update the maintenance conditions of {node}"),
            Self::Annotate(node) => format!("record whether {node} still needs a reboot"),
            Self::Tidy(node) => format!("remove leftover marks from {node}"),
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
            Self::Silence(node) => format!("silence the alerts of {node}"),
            Self::Unsilence(node) => format!("end the silences of {node}"),
            Self::TakeLock => "take the maintenance lock".to_owned(),
            Self::ReturnLock => "give the maintenance lock back".to_owned(),
            Self::ClearLock => "clear the maintenance lock".to_owned(),
            Self::Borrow(temporary) => temporary.describe_apply(),
            Self::Return(temporary) => temporary.describe_revert(),
            Self::ReturnField(temporary) => {
                format!("return {} to its field manager", temporary.describe_field())
            }
            Self::Restart(owner) => format!("restart the rollout of {owner}"),
            Self::Defragment(description) | Self::File(description) | Self::Earlier(description) => {
                description.clone()
            }
        }
    }

    /// Returns how an abort undoes the change, if it can.
    pub fn inverse(&self) -> Option<Inverse> {
        match self {
            Self::Cordon(node) | Self::Exclude(node) | Self::Guard(node) => {
                Some(Inverse::Uncordon(node.clone()))
            }
            Self::TakeLock => Some(Inverse::ReleaseLock),
            Self::Silence(node) => Some(Inverse::Unsilence(node.clone())),
            Self::Borrow(temporary) => Some(Inverse::Restore(Box::new(temporary.clone()))),
            // A roll records all of its taints as one temporary change before it sets the first.
            Self::Mark(_)
            | Self::Uncordon(_)
            | Self::Include(_)
            | Self::Unguard(_)
            | Self::GuardVolumes(_)
            | Self::Publish(_)
            | Self::Annotate(_)
            | Self::Tidy(_)
            | Self::Unmark(_)
            | Self::ReturnLock
            | Self::Return(_)
            | Self::ReturnField(_)
            | Self::Evict { .. }
            | Self::Delete { .. }
            | Self::MoveLeader(_)
            | Self::Defragment(_)
            | Self::Patch { .. }
            | Self::Command { .. }
            | Self::Reboot(_)
            | Self::PowerCycle(_)
            | Self::PowerOff(_)
            | Self::RemoveMember { .. }
            | Self::OutOfService(_)
            | Self::DeleteNode(_)
            | Self::Provision { .. }
            | Self::Around(_)
            | Self::Unsilence(_)
            | Self::ClearLock
            | Self::Restart(_)
            | Self::File(_)
            | Self::Earlier(_) => None,
        }
    }

    /// Returns whether `other` undoes this change.
    pub fn is_undone_by(&self, other: &Self) -> bool {
        self.inverse().is_some_and(|inverse| Self::from(inverse) == *other)
    }

    /// Returns whether the run's view tracks the change: a cordon, the marks that go with it, the lock, their
    /// inverses, or a patch that an abort must wait for.
    ///
    /// Temporary changes are tracked in the checkpoint, with their original values.
    pub fn is_recorded(&self) -> bool {
        matches!(
            self,
            Self::Cordon(_)
                | Self::Exclude(_)
                | Self::Guard(_)
                | Self::Uncordon(_)
                | Self::TakeLock
                | Self::ReturnLock
                | Self::Patch { .. }
        )
    }

    /// Returns `true` if the change targets one of `nodes` or is not specific to a node.
    pub fn is_within(&self, nodes: &[NodeName]) -> bool {
        match self {
            Self::Cordon(node)
            | Self::Uncordon(node)
            | Self::Exclude(node)
            | Self::Include(node)
            | Self::Guard(node)
            | Self::Unguard(node)
            | Self::GuardVolumes(node)
            | Self::Publish(node)
            | Self::Annotate(node)
            | Self::Mark(node)
            | Self::Unmark(node)
            | Self::MoveLeader(node)
            | Self::Patch { node, .. }
            | Self::Command { node, .. }
            | Self::Reboot(node)
            | Self::PowerCycle(node)
            | Self::PowerOff(node)
            | Self::Silence(node)
            | Self::Unsilence(node)
            | Self::RemoveMember { node, .. }
            | Self::OutOfService(node)
            | Self::DeleteNode(node)
            | Self::Provision { node, .. } => nodes.contains(node),
            Self::Evict { node, .. } | Self::Delete { node, .. } => {
                node.as_ref().is_some_and(|node| nodes.contains(node))
            }
            // A tidy-up may concern any node, because it removes only marks that no run needs. The rules of
            // the run's kind limit the others, which target no single node.
            Self::Tidy(_)
            | Self::Defragment(_)
            | Self::Around(_)
            | Self::TakeLock
            | Self::ReturnLock
            | Self::ClearLock
            | Self::Borrow(_)
            | Self::Return(_)
            | Self::ReturnField(_)
            | Self::Restart(_)
            | Self::File(_)
            | Self::Earlier(_) => true,
        }
    }

    /// Returns `true` if the change cannot be undone, so that a resumed run must know that it was requested.
    ///
    /// Evictions are excluded. They rely on fresh node state and must not be delayed, and the pod's UID
    /// prevents them from being repeated.
    pub fn is_irreversible(&self) -> bool {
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

    /// Returns the pod that the change evicts or deletes.
    pub fn pod(&self) -> Option<&PodKey> {
        match self {
            Self::Evict { pod, .. } | Self::Delete { pod, .. } => Some(pod),
            _ => None,
        }
    }
}
