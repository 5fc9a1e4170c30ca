//! Per-step simulation results, displayed next to the steps of the real run.

use super::{Played, Rehearsal, RehearsedBlock, Stretch};
use crate::ids::NodeName;
use crate::plan::{Plan, StepKind};
use crate::time::{brief, seconds};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// PDB blocks shorter than this are not reported.
const WORTH_A_WORD: Duration = Duration::from_secs(10);

/// The simulated duration and outcome of one step.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Said {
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
    pub said: Said,
}

impl Said {
    fn is_worth_a_word(&self) -> bool {
        self.took >= Duration::from_secs(1) || !self.failed.is_empty()
    }

    /// Formats the duration, any PDB blocks and the failure message as one line.
    pub fn words(&self) -> String {
        let mut words = vec![brief(self.took)];
        words.extend(self.blocks.iter().cloned());
        if !self.failed.is_empty() {
            words.push(format!("failed: {}", self.failed));
        }
        words.join("; ")
    }
}

impl Rehearsal {
    /// Attaches the simulated results to the steps of `plan`. Steps that succeeded in under a second get none.
    pub fn tell(&self, plan: &mut Plan) {
        for step in &mut plan.steps {
            step.rehearsed = self.said(step.node.as_ref(), step.kind).map(Box::new);
        }
    }

    fn said(&self, node: Option<&NodeName>, kind: StepKind) -> Option<Said> {
        let stretch = self.play.step(node, kind)?;
        let mut said = self.of(stretch);
        if !said.is_worth_a_word() {
            return None;
        }
        if kind == StepKind::Turn {
            let own = self.play.steps.iter().filter(|step| step.node.as_ref() == node && step.step != kind);
            let own = own.map(|own| RehearsedStep { step: own.step, said: self.of(own) });
            said.steps = own.filter(|part| part.said.is_worth_a_word()).collect();
        }
        Some(said)
    }

    fn of(&self, stretch: &Stretch) -> Said {
        let blocks = blocks(&self.play, stretch)
            .map(|block| format!("{} blocks for {}", block.budget, brief(block.lasted)));
        Said {
            taken: self.taken.clone(),
            took: stretch.took,
            failed: if stretch.well { String::new() } else { stretch.words.clone() },
            blocks: blocks.collect(),
            steps: Vec::new(),
        }
    }
}

/// Returns the reportable PDB blocks that began on the step's node while the step was running.
fn blocks<'a>(play: &'a Played, stretch: &'a Stretch) -> impl Iterator<Item = &'a RehearsedBlock> {
    let end = stretch.at + stretch.took;
    play.blocks.iter().filter(move |block| {
        let is_then = block.at >= stretch.at && block.at <= end;
        Some(&block.node) == stretch.node.as_ref() && is_then && block.lasted >= WORTH_A_WORD
    })
}

/// Copies the simulated results for `node` from a roll's plan to the plan of that node's own run.
pub fn pass_on(of: &Plan, node: &NodeName, plan: &mut Plan) {
    let turn = of.steps.iter().find(|step| step.kind == StepKind::Turn && step.node.as_ref() == Some(node));
    let Some(said) = turn.and_then(|turn| turn.rehearsed.as_ref()) else { return };
    for step in &mut plan.steps {
        let part = said.steps.iter().rfind(|part| part.step == step.kind);
        step.rehearsed = part.map(|part| Box::new(part.said.clone()));
    }
}
