//! Per-step simulation results, displayed next to the steps of the real run.

use super::{Rehearsal, StepRecord};
use crate::base::ids::NodeName;
use crate::base::time::{format_duration, seconds};
use crate::run::plan::{Plan, StepKind};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// PDB blocks shorter than this are not reported.
const MIN_REPORTED_BLOCK: Duration = Duration::from_secs(10);

/// The simulated duration and outcome of one step.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SimulatedResult {
    /// The time at which the cluster state was captured, in RFC 3339 format.
    pub taken: String,
    #[serde(rename = "took_seconds", with = "seconds")]
    pub took: Duration,
    /// The failure message, or an empty string if the step succeeded.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub failed: String,
    /// One description for each PDB that blocked the step.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub blocks: Vec<String>,
    /// The results of the nested steps, if this step is a node run of a roll.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub steps: Vec<RehearsedStep>,
}

/// The simulated result of one step within a node run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RehearsedStep {
    pub step: StepKind,
    #[serde(rename = "said")]
    pub result: SimulatedResult,
}

impl SimulatedResult {
    fn is_notable(&self) -> bool {
        self.took >= Duration::from_secs(1) || !self.failed.is_empty()
    }

    /// Formats the duration, any PDB blocks and the failure message as one line.
    pub fn describe(&self) -> String {
        let mut parts = vec![format_duration(self.took)];
        parts.extend(self.blocks.iter().cloned());
        if !self.failed.is_empty() {
            parts.push(format!("failed: {}", self.failed));
        }
        parts.join("; ")
    }
}

impl Rehearsal {
    /// Attaches the simulated results to the steps of `plan`. Steps that succeeded in under a second get
    /// none.
    pub fn annotate_plan(&self, plan: &mut Plan) {
        for step in &mut plan.steps {
            step.rehearsed = self.step_result(step.node.as_ref(), step.kind).map(Box::new);
        }
    }

    fn step_result(&self, node: Option<&NodeName>, kind: StepKind) -> Option<SimulatedResult> {
        let span = self.play.step(node, kind)?;
        let mut result = Some(self.summarize(span)).filter(SimulatedResult::is_notable)?;
        if kind == StepKind::NodeRun {
            let node_steps =
                self.play.steps.iter().filter(|step| step.node.as_ref() == node && step.step != kind);
            let node_steps =
                node_steps.map(|one| RehearsedStep { step: one.step, result: self.summarize(one) });
            result.steps = node_steps.filter(|part| part.result.is_notable()).collect();
        }
        Some(result)
    }

    fn summarize(&self, span: &StepRecord) -> SimulatedResult {
        // Only blocks that began on the step's node while the step was running are reported.
        let blocks = self
            .play
            .blocks
            .iter()
            .filter(|block| Some(&block.node) == span.node.as_ref() && block.lasted >= MIN_REPORTED_BLOCK)
            .filter(|block| (span.at..=span.at + span.took).contains(&block.at))
            .map(|block| format!("blocked by {} for {}", block.budget, format_duration(block.lasted)));

        SimulatedResult {
            taken: self.taken.clone(),
            took: span.took,
            failed: if span.well { String::new() } else { span.message.clone() },
            blocks: blocks.collect(),
            steps: Vec::new(),
        }
    }
}

/// Copies the simulated results for `node` from a roll's plan to the plan of that node's own run.
pub fn inherit_results(roll_plan: &Plan, node: &NodeName, plan: &mut Plan) {
    let mut node_steps = roll_plan.steps.iter().filter(|step| step.kind == StepKind::NodeRun);
    let node_step = node_steps.find(|step| step.node.as_ref() == Some(node));
    let Some(result) = node_step.and_then(|node_step| node_step.rehearsed.as_ref()) else { return };
    for step in &mut plan.steps {
        let part = result.steps.iter().rfind(|part| part.step == step.kind);
        step.rehearsed = part.map(|part| Box::new(part.result.clone()));
    }
}
