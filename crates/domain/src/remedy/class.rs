//! Classifies the causes of a blocked eviction and whether waiting resolves them.

use serde::{Deserialize, Serialize};
use std::fmt;

/// A cause of a blocked eviction. Several can apply at once.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum BlockClass {
    /// Pods are still starting, or a rollout is in progress.
    Recovering,
    /// The PDB allows no disruptions even when all pods are healthy.
    StructuralZero,
    /// The application's pods do not become Ready.
    AppUnhealthy,
    /// Replacement pods cannot be scheduled or created.
    NoCapacity,
    /// More than one PDB selects the pod.
    Overlap,
    /// The disruption controller cannot compute the PDB's status, or is not running.
    Uncomputed,
    /// An operator manages the PDB or its pods.
    OperatorOwned,
    /// Another eviction is using the allowed disruptions.
    UsedElsewhere,
    /// Something other than the PDB keeps the pod from terminating.
    NotTheBudget,
    /// The PDB selects pods of several workloads.
    WideSelector,
    /// The pod cannot run on any other node.
    PinnedPod,
}

impl BlockClass {
    /// Returns the code that identifies the class in the manual, such as `D2`.
    pub fn code(self) -> &'static str {
        match self {
            Self::Recovering => "D1",
            Self::StructuralZero => "D2",
            Self::AppUnhealthy => "D3",
            Self::NoCapacity => "D4",
            Self::Overlap => "D5",
            Self::Uncomputed => "D6",
            Self::OperatorOwned => "D7",
            Self::UsedElsewhere => "D8",
            Self::NotTheBudget => "D9",
            Self::WideSelector => "D10",
            Self::PinnedPod => "D11",
        }
    }

    /// Returns a short description for display.
    pub fn description(self) -> &'static str {
        match self {
            Self::Recovering => "pods are recovering",
            Self::StructuralZero => "the PDB requires all its pods",
            Self::AppUnhealthy => "the application is unhealthy",
            Self::NoCapacity => "the replacement pod is unschedulable",
            Self::Overlap => "multiple PDBs cover the pod",
            Self::Uncomputed => "the PDB status is not computed",
            Self::OperatorOwned => "managed by an operator",
            Self::UsedElsewhere => "another drain used the allowed disruption",
            Self::NotTheBudget => "the pod is not blocked by the PDB",
            Self::WideSelector => "the selector is too broad",
            Self::PinnedPod => "the pod is pinned to this node",
        }
    }
}

/// Whether waiting resolves a block.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Waiting {
    #[default]
    Helps,
    /// The outcome depends on events that cannot be predicted.
    MayHelp,
    Never,
}

impl fmt::Display for Waiting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Helps => "waiting will help",
            Self::MayHelp => "waiting may not help",
            Self::Never => "waiting will not help",
        })
    }
}

/// A block class that applies to a PDB, with the supporting evidence.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BlockFinding {
    pub class: BlockClass,
    /// A short description for table cells.
    pub brief: String,
    /// The supporting facts, one per entry, most significant first.
    pub evidence: Vec<String>,
    /// Whether waiting unblocks the PDB. The same in all findings of one PDB.
    pub waiting: Waiting,
}

impl BlockFinding {
    /// Formats the finding for a table cell, such as `minAvailable 1 needs 1 of 1: never`.
    pub fn short_summary(&self) -> String {
        let waiting = match self.waiting {
            Waiting::Helps => ": wait",
            Waiting::MayHelp => "",
            Waiting::Never => ": never",
        };
        format!("{}{waiting}", self.brief)
    }

    /// Formats the class description and the first piece of evidence as one line.
    pub fn summary(&self) -> String {
        let evidence = self.evidence.first().map_or("", String::as_str);
        format!("{}: {evidence}", self.class.description())
    }
}
