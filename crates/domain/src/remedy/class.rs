//! Classifies the causes of a blocked eviction and whether waiting resolves them.

use serde::{Deserialize, Serialize};

enum_table! {
    /// A cause of a blocked eviction. Several can apply at once.
    #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
    #[serde(rename_all = "kebab-case")]
    pub enum BlockClass {
        /// Pods are still starting, or a rollout is in progress.
        Recovering => ("D1", "pods are recovering"),
        /// The PDB allows no disruptions even when all pods are healthy.
        StructuralZero => ("D2", "the PDB requires all its pods"),
        /// The application's pods do not become Ready.
        AppUnhealthy => ("D3", "the application is unhealthy"),
        /// Replacement pods cannot be scheduled or created.
        NoCapacity => ("D4", "a pod cannot be scheduled or created"),
        /// More than one PDB selects the pod.
        Overlap => ("D5", "multiple PDBs cover the pod"),
        /// The disruption controller cannot compute the PDB's status, or is not running.
        Uncomputed => ("D6", "the PDB status is not computed"),
        /// An operator manages the PDB or its pods.
        OperatorOwned => ("D7", "managed by an operator"),
        /// Another eviction is using the allowed disruptions.
        UsedElsewhere => ("D8", "another pod is using the allowed disruption"),
        /// Something other than the PDB keeps the pod from terminating.
        NotTheBudget => ("D9", "the pod is not blocked by the PDB"),
        /// The PDB selects pods of several workloads.
        WideSelector => ("D10", "the selector is too broad"),
        /// The pod cannot run on any other node.
        PinnedPod => ("D11", "the pod is pinned to this node"),
        /// The PDB lacks a pod that is on a dead node.
        Stranded => ("D12", "a pod is stranded on a dead node"),
        /// The pod runs to completion, and an eviction would discard its work.
        RunningJob => ("D13", "the pod runs until its work is done"),
        /// A dry run of the eviction did not get past admission control.
        Webhook => ("D14", "the eviction is intercepted"),
    }

    /// Returns the columns of the table: code, description.
    fn row(self) -> (&'static str, &'static str);
}

impl BlockClass {
    /// Returns the code that identifies the class in the manual, such as `D2`.
    pub fn code(self) -> &'static str {
        self.row().0
    }

    /// Returns a short description for display.
    pub fn description(self) -> &'static str {
        self.row().1
    }
}

enum_table! {
    /// Whether waiting resolves a block.
    #[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
    #[serde(rename_all = "snake_case")]
    pub enum Waiting {
        #[default]
        Helps => "waiting will help",
        /// The outcome depends on events that cannot be predicted.
        MayHelp => "waiting may not help",
        Never => "waiting will not help",
    }

    /// Returns the display text.
    fn label(self) -> &'static str;
}

impl_display!(Waiting, |waiting| "{}", waiting.label());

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
    /// Formats the finding for a table cell, such as `minAvailable 1 requires 1 of 1 pods; waiting will not help`.
    pub fn short_summary(&self) -> String {
        let waiting = match self.waiting {
            Waiting::Helps => "; waiting helps",
            Waiting::MayHelp => "",
            Waiting::Never => "; waiting will not help",
        };
        format!("{}{waiting}", self.brief)
    }

    /// Formats the class description and the first piece of evidence as one line.
    pub fn summary(&self) -> String {
        let evidence = self.evidence.first().map_or("", String::as_str);
        format!("{}: {evidence}", self.class.description())
    }
}
