//! What the user sees before a watch may resolve blocks, and what the confirmation then covers.

use crate::base::ids::{BudgetKey, NodeName};
use crate::base::text::{abbreviate, join};
use crate::remedy::{Remedy, SuccessorRemedy};
use serde::{Deserialize, Serialize};

pub const KARPENTER_LIMIT: &str = "Karpenter starts no voluntary drain while a PDB blocks";
const MAX_NAMED: usize = 3;

/// The PDBs that would block a drain now.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AssistanceOffer {
    pub covered: Vec<SuccessorRemedy>,
    pub left: Vec<LeftBlock>,
    /// The blocked nodes that Karpenter manages.
    pub karpenter_nodes: Vec<NodeName>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeftBlock {
    pub budget: BudgetKey,
    pub why: String,
}

impl AssistanceOffer {
    /// Returns the labeled rows of the prompt.
    pub fn rows(&self) -> Vec<(&'static str, String)> {
        let mut rows = Vec::new();
        for (label, remedy) in [("Surge", Remedy::Surge), ("Restart", Remedy::Restart)] {
            let workloads = self.covered.iter().filter(|it| it.remedy == remedy).map(SuccessorRemedy::path);
            let names = join(workloads, ", ");
            rows.extend((!names.is_empty()).then_some((label, names)));
        }
        if self.covered.is_empty() {
            rows.push(("Covers", "no workload at present".to_owned()));
        }

        rows.extend(self.left.iter().map(|block| ("Not helped", format!("{}: {}", block.budget, block.why))));
        if !self.karpenter_nodes.is_empty() {
            let nodes = abbreviate(&self.karpenter_nodes, MAX_NAMED);
            rows.push(("Not helped", format!("{nodes}, unless a drain begins: {KARPENTER_LIMIT}")));
        }

        rows.extend(self.warnings().into_iter().map(|warning| ("Warning", warning)));
        rows.push(("Warning", "the other tool may evict a pod sooner than pitstop would".to_owned()));
        rows
    }

    /// Returns each warning once, with the workloads that it concerns unless those are all.
    fn warnings(&self) -> Vec<String> {
        let mut distinct: Vec<&String> = Vec::new();
        for warning in self.covered.iter().flat_map(|it| &it.warnings) {
            if !distinct.contains(&warning) {
                distinct.push(warning);
            }
        }

        let describe = |warning: &String| {
            let concerned: Vec<_> = self.covered.iter().filter(|it| it.warnings.contains(warning)).collect();
            if concerned.len() == self.covered.len() {
                return warning.clone();
            }
            format!("{}: {warning}", join(concerned.into_iter().map(SuccessorRemedy::path), ", "))
        };
        distinct.into_iter().map(describe).collect()
    }
}

/// A confirmed [`AssistanceOffer`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Mandate {
    pub listed: Vec<SuccessorRemedy>,
    /// Whether `--yes` has confirmed it, so that no one has chosen from the list.
    pub covers_unlisted: bool,
}

impl Mandate {
    /// A restart has warnings that a surge lacks, so the confirmation of a surge does not cover it.
    pub fn covers(&self, chosen: &SuccessorRemedy) -> bool {
        let is_listed = |listed: &SuccessorRemedy| {
            listed.workload == chosen.workload
                && (listed.remedy == chosen.remedy || chosen.remedy == Remedy::Surge)
        };
        self.covers_unlisted || self.listed.iter().any(is_listed)
    }

    pub fn lists(&self, budget: &BudgetKey) -> bool {
        self.listed.iter().any(|listed| listed.budget == *budget)
    }
}
