//! The reasons for which a roll does not start its next node.

use super::Brake;
use crate::base::ids::NodeName;
use crate::base::time::Stamp;
use crate::run::progress::Hold;
use std::fmt;

/// What a roll is waiting for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Wait {
    /// Only the nodes in progress, or nothing.
    Nodes,
    /// The run of this node needs a decision.
    NodeStopped(NodeName),
    /// A user has to confirm this node.
    Confirmation(NodeName),
    /// A hold applies, or will if its cause lasts.
    Held(Hold),
    /// A user has paused the roll. It may still be finishing nodes.
    Paused {
        by: String,
        is_finishing: bool,
    },
    /// An annotation pauses all rolls. Holds its description.
    AllPaused {
        pause: String,
        is_finishing: bool,
    },
    /// A control-plane node needs an approval. `command` gives it, if the roll reads approvals.
    Approval {
        node: NodeName,
        command: Option<String>,
    },
    /// An application that the roll has touched fails, and may still recover. Holds the evidence.
    Recovery(String),
    /// The probes show a slow application.
    Slowdown(String),
    /// The pause after a control-plane node.
    AfterControlPlane(Stamp),
    AfterCanary {
        node: NodeName,
        until: Stamp,
    },
    /// The pause after a worker.
    BetweenNodes(Stamp),
    /// A postponed node is retried at `until`, or earlier once `blocked_by` no longer applies.
    Postponed {
        node: NodeName,
        until: Stamp,
        blocked_by: Option<String>,
    },
    /// No slot is free, and one of the roll's own nodes will free one, by `until` if that is known.
    Slot {
        cause: String,
        until: Option<Stamp>,
    },
    /// Something outside the roll makes the next node unsafe, or cannot be read. It has to be polled.
    External(String),
}

impl Wait {
    /// Returns when the wait ends, if that is known.
    pub fn until(&self) -> Option<Stamp> {
        match self {
            Self::AfterControlPlane(until)
            | Self::AfterCanary { until, .. }
            | Self::BetweenNodes(until)
            | Self::Postponed { until, .. } => Some(*until),
            Self::Slot { until, .. } => *until,
            _ => None,
        }
    }

    /// Returns the brake that causes the wait, which only a person may release.
    pub fn brake(&self) -> Option<Brake> {
        match self {
            Self::AllPaused { is_finishing: false, .. } => Some(Brake::Paused),
            Self::Approval { .. } => Some(Brake::Approval),
            _ => None,
        }
    }
}

impl fmt::Display for Wait {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Nodes => Ok(()),
            Self::NodeStopped(node) => write!(f, "{node} failed. The remaining nodes await your decision"),
            Self::Confirmation(node) => write!(f, "{node} is next"),
            Self::Held(hold) => hold.fmt(f),
            Self::Paused { by, is_finishing: false } => write!(f, "paused by {by}"),
            Self::Paused { by, is_finishing: true } => {
                write!(f, "pausing after this node, as {by} requested")
            }
            Self::AllPaused { pause, is_finishing: true } => {
                write!(f, "{pause}; finishing the nodes in progress")
            }
            Self::Approval { node, command: None } => write!(f, "control-plane node {node} awaits approval"),
            Self::Approval { node, command: Some(command) } => {
                write!(f, "control-plane node {node} awaits approval; to approve it, run {command}")
            }
            Self::Recovery(evidence) => write!(f, "waiting because {evidence}"),
            Self::Slowdown(cause) => write!(f, "{cause}. No other node starts until this clears"),
            Self::AfterControlPlane(_) => f.write_str("pausing after the control-plane node"),
            Self::AfterCanary { node, .. } => write!(f, "pausing after canary {node}"),
            Self::BetweenNodes(_) => f.write_str("pausing between nodes"),
            Self::Postponed { node, blocked_by: None, .. } => write!(f, "waiting to retry {node}"),
            Self::Postponed { node, blocked_by: Some(cause), .. } => {
                write!(f, "{node} is postponed until it can be drained or the timeout expires: {cause}")
            }
            Self::AllPaused { pause: cause, .. } | Self::Slot { cause, .. } | Self::External(cause) => {
                f.write_str(cause)
            }
        }
    }
}
