//! What a user must know about a step that succeeded. Unlike a warning, a caveat does not stop the run.

use crate::base::ids::NodeName;
use crate::cluster::node::NodeRow;
use serde::{Deserialize, Serialize};
use std::fmt;

/// A limit on the success of a step.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum Caveat {
    /// A drain ended before the replacements of `count` pods were Ready. `first` describes one of them.
    ReplacementsNotReady { count: usize, first: String },
    /// Taints keep pods off a node after its uncordon step.
    Tainted { node: NodeName, taints: Vec<String> },
}

impl Caveat {
    /// Returns the caveat for a node that keeps someone else's cordon. A cordon keeps pods away with a taint.
    pub fn for_cordoned(node: &NodeName) -> Self {
        Self::Tainted { node: node.clone(), taints: vec!["node.kubernetes.io/unschedulable".to_owned()] }
    }

    /// Returns the caveat for a node that has just been uncordoned, if its taints block scheduling.
    pub fn for_uncordoned(row: &NodeRow) -> Option<Self> {
        let taints: Vec<String> = row.blocking_taints().map(str::to_owned).collect();
        if taints.is_empty() { None } else { Some(Self::Tainted { node: row.name.clone(), taints }) }
    }
}

impl fmt::Display for Caveat {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::ReplacementsNotReady { count: 0 | 1, first } => {
                write!(f, "no Ready replacement yet for {first}")
            }
            Self::ReplacementsNotReady { count, first } => {
                write!(f, "no Ready replacement yet for {count} pods ({first} and {} more)", count - 1)
            }
            Self::Tainted { node, taints } => match &taints[..] {
                [taint] => write!(f, "taint {taint} still blocks scheduling on {node}"),
                _ => write!(f, "taints {} still block scheduling on {node}", taints.join(", ")),
            },
        }
    }
}
