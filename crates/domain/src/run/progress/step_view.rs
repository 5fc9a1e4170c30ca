//! The state of one step of a run.

use super::{Caveat, Outcome, Progress};
use crate::base::ids::PodKey;
use crate::base::time::Stamp;
use crate::health::gate::Gate;
use crate::run::plan::{Step, StepKind};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::time::Duration;

/// How long the components of a node usually take at most to pass the checks after its return.
pub const USUAL_RECOVERY: Duration = Duration::from_secs(45);

/// The execution state of a step.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StepState {
    Pending,
    Running(Stamp),
    Ended(Outcome, Duration),
}

impl StepState {
    /// Returns whether the step succeeded, with or without a warning.
    pub fn is_done(&self) -> bool {
        matches!(self, Self::Ended(Outcome::Done(_) | Outcome::Warned(_), _))
    }

    /// Returns whether the step succeeded or was skipped.
    pub fn is_done_or_skipped(&self) -> bool {
        self.is_done() || matches!(self, Self::Ended(Outcome::Skipped(_), _))
    }
}

/// A planned step and its execution state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StepView {
    pub step: Step,
    pub state: StepState,
    pub attempts: u32,
    pub progress: Option<Progress>,
    pub gates: Vec<Gate>,
    pub is_undo: bool,
    /// Whether the step's irreversible request may have been sent.
    #[serde(default, rename = "asked")]
    pub request_sent: bool,
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub deleted: BTreeSet<PodKey>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub caveat: Option<Caveat>,
}

impl StepView {
    /// Returns whether this is a drain that has not removed all of its pods. It can end that way if a later
    /// step retries them.
    pub fn has_remaining_pods(&self) -> bool {
        self.step.kind == StepKind::Drain
            && self.progress.as_ref().is_some_and(|progress| progress.done < progress.total)
    }

    /// Returns whether `gate` fails only as checks do while a node starts its components, which needs no advice.
    pub fn awaits_boot(&self, gate: &Gate, now: Stamp) -> bool {
        let StepState::Running(began) = self.state else { return false };
        self.step.kind == StepKind::Verify
            && !gate.verdict.allows_progress()
            && now.since(began) < USUAL_RECOVERY
    }

    pub(super) fn start(&mut self, at: Stamp, attempt: u32) {
        self.state = StepState::Running(at);
        self.attempts = attempt;
        self.progress.take_if(|_| attempt <= 1);
    }

    pub(super) fn record_gate(&mut self, gate: &Gate) {
        match self.gates.iter_mut().find(|existing| existing.name == gate.name) {
            Some(existing) => *existing = gate.clone(),
            None => self.gates.push(gate.clone()),
        }
    }

    pub fn new(step: Step, is_undo: bool) -> Self {
        Self {
            step,
            state: StepState::Pending,
            attempts: 0,
            progress: None,
            gates: Vec::new(),
            is_undo,
            request_sent: false,
            deleted: BTreeSet::new(),
            caveat: None,
        }
    }
}
