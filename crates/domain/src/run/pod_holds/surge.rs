//! Holds the pods that `--surge` gives a successor.

use super::Facts;
use super::hold::{PodHold, Rule};
use super::view::Target;
use crate::forecast::last_pod::protected_app;
use crate::health::gate::GateId;

/// What the surge of a pod's workload is doing for it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Successor {
    /// It does not serve yet, for this reason.
    Awaited(String),
    /// It will not serve, for this reason, and the user has not accepted that.
    Failed(String),
    /// The pod gets one after its replicas have left. Otherwise several could leave at once, and none would be seen
    /// as the last.
    AfterReplicas,
}

pub(super) fn await_successor(_: &Facts<'_>, target: &Target<'_>) -> Option<PodHold> {
    match target.successor? {
        Successor::Awaited(reason) => Some(Rule::Successor.wait(reason)),
        Successor::Failed(reason) => {
            Some(Rule::Successor.block(reason.clone(), Some(GateId::Successor), "fix the cause and retry"))
        }
        Successor::AfterReplicas => None,
    }
}

pub(super) fn await_other_replicas(facts: &Facts<'_>, target: &Target<'_>) -> Option<PodHold> {
    if target.successor != Some(&Successor::AfterReplicas) {
        return None;
    }

    // If those replicas never leave, neither does this one.
    let app = protected_app(target.row)?;
    let stop = facts.last_pods.stop_of(&app).cloned();
    Some(stop.unwrap_or_else(|| Rule::Pacing.wait(format!("waiting for a Ready replacement in {app}"))))
}
