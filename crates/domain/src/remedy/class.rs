//! Why an eviction is blocked: the classes, and what waiting does about each.

use serde::{Deserialize, Serialize};
use std::fmt;

/// A class of block. Several may hold at once.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum BlockClass {
    Recovering,
    StructuralZero,
    /// Pods of the application do not get Ready.
    AppUnhealthy,
    NoCapacity,
    Overlap,
    /// The budget's controller cannot compute it, or is away.
    Uncomputed,
    OperatorOwned,
    UsedElsewhere,
    /// It is not the budget that holds the pod.
    NotTheBudget,
    WideSelector,
    PinnedPod,
}

impl BlockClass {
    /// `D2`: the letter and number of the class in the manual.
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

    pub fn name(self) -> &'static str {
        match self {
            Self::Recovering => "pods are recovering",
            Self::StructuralZero => "the budget needs all its pods",
            Self::AppUnhealthy => "the application is not healthy",
            Self::NoCapacity => "no node takes the pod",
            Self::Overlap => "two budgets cover the pod",
            Self::Uncomputed => "the budget is not computed",
            Self::OperatorOwned => "an operator keeps it",
            Self::UsedElsewhere => "another drain uses the free place",
            Self::NotTheBudget => "something else than the budget holds the pod",
            Self::WideSelector => "the selector is too wide",
            Self::PinnedPod => "the pod fits on no other node",
        }
    }
}

/// Whether the block goes away by itself.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Waiting {
    #[default]
    Helps,
    /// Only if something that is not known happens.
    MayHelp,
    Never,
}

impl fmt::Display for Waiting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Helps => "waiting helps",
            Self::MayHelp => "waiting may not help",
            Self::Never => "waiting does not help",
        })
    }
}

/// One class that holds, and how it shows.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BlockFinding {
    pub class: BlockClass,
    pub brief: String,
    /// How it shows, one fact a line; the first says most.
    pub evidence: Vec<String>,
    /// Whether waiting unblocks the PDB. The same in all findings of one PDB.
    pub waiting: Waiting,
}

impl BlockFinding {
    /// `minAvailable 1 needs 1 of 1: never`: for a row of a table.
    pub fn note(&self) -> String {
        let waiting = match self.waiting {
            Waiting::Helps => ": wait",
            Waiting::MayHelp => "",
            Waiting::Never => ": never",
        };
        format!("{}{waiting}", self.brief)
    }

    /// `the budget needs all its pods: minAvailable 1 needs 1 of 1 (D2)`.
    pub fn line(&self) -> String {
        let evidence = self.evidence.first().map_or("", String::as_str);
        format!("{}: {evidence} ({})", self.class.name(), self.class.code())
    }
}
