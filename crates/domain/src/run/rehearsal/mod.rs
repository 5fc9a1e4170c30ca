//! The results of simulating a run on a copy of its cluster.
//!
//! They are used for the report, for JSON output and for comparison with the real run.

mod listener;
mod step_result;

pub use listener::Listener;
pub use step_result::{RehearsedStep, SimulatedResult, inherit_results};

use super::kinds::Kind;
use super::plan::StepKind;
use super::progress::RunState;
use super::roll::RollAction;
use crate::base::ids::{BudgetKey, NodeName};
use crate::base::time::seconds;
use crate::remedy::Waiting;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The result of one simulation of a run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SimulatedRun {
    pub state: RunState,
    #[serde(rename = "took_seconds", with = "seconds")]
    pub took: Duration,
    /// The steps of all nodes, in the order in which they ended.
    pub steps: Vec<StepRecord>,
    pub blocks: Vec<RehearsedBlock>,
    /// The pods that were unschedulable.
    pub unplaced: Vec<UnschedulablePod>,
    /// The lowest healthy count of each PDB.
    pub budgets: Vec<BudgetLow>,
    /// The points at which the run needed a user.
    pub person: Vec<Intervention>,
}

/// The timing and outcome of one simulated step. Times are relative to the start of the run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StepRecord {
    #[serde(rename = "at_seconds", with = "seconds")]
    pub at: Duration,
    #[serde(rename = "took_seconds", with = "seconds")]
    pub took: Duration,
    /// The node, or `None` for a step of the whole run.
    pub node: Option<NodeName>,
    pub step: StepKind,
    /// Whether the step succeeded or was not needed.
    pub well: bool,
    #[serde(rename = "words")]
    pub message: String,
}

/// A period during which a PDB blocked evictions from a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RehearsedBlock {
    #[serde(rename = "at_seconds", with = "seconds")]
    pub at: Duration,
    #[serde(rename = "lasted_seconds", with = "seconds")]
    pub lasted: Duration,
    pub node: NodeName,
    pub budget: BudgetKey,
    pub pods: Vec<String>,
    pub why: String,
    pub waiting: Waiting,
    /// Whether the block cleared without intervention.
    pub ended: bool,
    /// Measures that would have avoided the block, safest first.
    pub avoid: Vec<String>,
}

/// A pod that was unschedulable during the simulation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnschedulablePod {
    #[serde(rename = "at_seconds", with = "seconds")]
    pub at: Duration,
    #[serde(rename = "lasted_seconds", with = "seconds")]
    pub lasted: Duration,
    /// The pod, as `NAMESPACE/NAME`.
    pub pod: String,
    pub why: String,
    pub ended: bool,
    pub avoid: Vec<String>,
}

/// The lowest number of healthy pods that a PDB had during the simulation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BudgetLow {
    pub budget: BudgetKey,
    #[serde(rename = "at_seconds", with = "seconds")]
    pub at: Duration,
    pub healthy: i64,
    pub desired: i64,
    pub before: i64,
}

/// A point at which the run could not continue without a user.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Intervention {
    #[serde(rename = "at_seconds", with = "seconds")]
    pub at: Duration,
    /// The node, or `None` for the whole run.
    pub node: Option<NodeName>,
    pub step: StepKind,
    pub why: String,
    pub avoid: Vec<String>,
}

/// The results of simulating a run one or more times.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rehearsal {
    pub context: String,
    /// The time at which the cluster was copied, in RFC 3339 format.
    pub taken: String,
    pub kind: Kind,
    /// The action that a rolling update performed on each node.
    #[serde(default)]
    pub action: RollAction,
    pub nodes: Vec<NodeName>,
    /// The number of simulations.
    pub times: usize,
    #[serde(rename = "median_seconds", with = "seconds")]
    pub median: Duration,
    /// The 90th percentile of the simulated durations.
    #[serde(rename = "slow_tenth_seconds", with = "seconds")]
    pub slow: Duration,
    pub play: SimulatedRun,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub also: Vec<RehearsedBlock>,
    /// Aspects of the cluster that the simulation omits or models differently.
    pub unknown: Vec<String>,
}

impl SimulatedRun {
    /// Returns `true` if the run finished without intervention and every pod was eventually scheduled.
    pub fn is_smooth(&self) -> bool {
        self.state == RunState::Done && self.person.is_empty() && self.unplaced.iter().all(|pod| pod.ended)
    }

    /// Returns the last record of `step` on `node`.
    pub fn step(&self, node: Option<&NodeName>, step: StepKind) -> Option<&StepRecord> {
        self.steps.iter().rev().find(|record| record.node.as_ref() == node && record.step == step)
    }
}
