//! Why a drain does not evict a pod yet.

use crate::base::failure::{Failure, FailureKind};
use crate::health::gate::GateId;
use crate::remedy::class::Waiting;

/// The rule that holds a pod.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rule {
    /// The pod waits for its successor.
    Successor,
    /// Its PDB waits for a pod that gets no node.
    Pdb,
    /// It cannot move.
    Pinned,
    /// Its eviction would destroy data, or its replacement would not start.
    Hazard,
    Autoscaler,
    /// The replicas of its application leave one after another.
    Pacing,
    /// Another member of its system is unavailable.
    Member,
    /// Another run is draining the nodes of its application's other replicas.
    Turn,
    /// It is the last Ready pod of its application.
    LastPod,
    /// The replacements of other pods get capacity first.
    Capacity,
}

/// What the engine must read before a hold can end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reading {
    Inspection,
    Forecast,
    Both,
    OtherRuns,
}

/// The reason why a pod cannot be evicted until someone intervenes.
#[derive(Debug, Clone)]
pub struct Obstacle {
    pub failure: Failure,
    /// The finding that the user can accept to evict the pod anyway.
    pub finding: Option<GateId>,
}

/// Keeps a pod from being evicted even if its PDB allows it.
#[derive(Debug, Clone)]
pub struct PodHold {
    pub rule: Rule,
    pub reason: String,
    pub waiting: Waiting,
    /// Set if waiting does not help. The drain ends once no other pod can leave.
    pub obstacle: Option<Obstacle>,
    pub awaits: Option<Reading>,
}

impl Rule {
    pub(super) fn wait(self, reason: impl Into<String>) -> PodHold {
        PodHold { rule: self, reason: reason.into(), waiting: Waiting::Helps, obstacle: None, awaits: None }
    }

    /// The drain's failure adds to `advice` how to accept `finding`.
    pub(super) fn block(self, reason: String, finding: Option<GateId>, advice: impl Into<String>) -> PodHold {
        let hold = self.wait(format!("blocked: {reason}"));
        let failure = Failure::new(FailureKind::Denied, reason).with_hint(advice.into());
        PodHold { waiting: Waiting::Never, obstacle: Some(Obstacle { failure, finding }), ..hold }
    }
}

impl PodHold {
    #[must_use]
    pub(super) fn until(self, reading: Reading) -> Self {
        Self { awaits: Some(reading), ..self }
    }

    pub fn awaits_inspection(&self) -> bool {
        matches!(self.awaits, Some(Reading::Inspection | Reading::Both))
    }

    pub fn awaits_forecast(&self) -> bool {
        matches!(self.awaits, Some(Reading::Forecast | Reading::Both))
    }

    pub fn awaits_other_runs(&self) -> bool {
        self.awaits == Some(Reading::OtherRuns)
    }

    /// Returns whether it is the reason to show even while the pod's PDB refuses the eviction.
    pub fn precedes_pdb(&self) -> bool {
        matches!(self.rule, Rule::Successor | Rule::Pdb)
    }

    /// Returns whether it lasts until another pod has started, which can take any time.
    pub fn awaits_other_pod(&self) -> bool {
        matches!(
            self.rule,
            Rule::Successor | Rule::Pdb | Rule::Pinned | Rule::Member | Rule::Turn | Rule::LastPod
        )
    }
}
