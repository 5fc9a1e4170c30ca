//! What a Ready node can report as wrong with it. `check` and `watch` share this rule and its wording.

use super::NodeRow;
use super::condition::NodeCondition;
use std::collections::BTreeMap;
use std::fmt;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NodeProblem<'a> {
    NoNetwork,
    /// Holds `Memory`, `Disk` or `PID`.
    Pressure(&'a str),
    Condition(&'a NodeCondition),
}

impl<'a> NodeProblem<'a> {
    /// Returns a name that stays the same while the condition's reason changes.
    pub fn name(self) -> &'a str {
        match self {
            Self::NoNetwork => "Network",
            Self::Pressure(kind) => kind,
            Self::Condition(condition) => &condition.kind,
        }
    }
}

/// Formats the words that follow the node's name.
impl fmt::Display for NodeProblem<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoNetwork => f.write_str("has no network (NetworkUnavailable)"),
            Self::Pressure(kind) => write!(f, "has {kind}Pressure"),
            Self::Condition(condition) => write!(f, "reports {condition}"),
        }
    }
}

/// Finds the problems of many nodes. Judging a type of condition is slow, and thousands of nodes share a few.
#[derive(Debug, Default)]
pub struct ProblemFinder<'a> {
    verdicts: BTreeMap<(&'a str, Option<bool>), bool>,
}

impl<'a> ProblemFinder<'a> {
    pub fn problems(&mut self, row: &'a NodeRow) -> Vec<NodeProblem<'a>> {
        let of_kubelet = row.pressure.iter().map(|kind| match kind.as_str() {
            "Network" => NodeProblem::NoNetwork,
            kind => NodeProblem::Pressure(kind),
        });
        of_kubelet.chain(self.conditions(row).into_iter().map(NodeProblem::Condition)).collect()
    }

    /// Returns the conditions that report a problem, such as those of a node problem detector.
    pub fn conditions(&mut self, row: &'a NodeRow) -> Vec<&'a NodeCondition> {
        let is_problem = |condition: &&'a NodeCondition| {
            let verdict = self.verdicts.entry((&condition.kind, condition.status));
            *verdict.or_insert_with(|| condition.is_problem())
        };
        row.conditions.iter().filter(is_problem).collect()
    }
}
