//! The `resolve` run, which applies a remedy to a blocked eviction. The remedy determines which changes are
//! permitted.

use super::{DEFAULT_RULES, KindRules, NodeScope};
use crate::base::failure::{Failure, FailureKind};
use crate::cluster::temporary_change::TemporaryChange;
use crate::remedy::{Remedy, Resolution};
use crate::run::change::Change;
use crate::run::guard::{PermitPurpose, Request};

/// The rules for `resolve`.
pub(super) static RULES: KindRules = KindRules {
    name: "resolve",
    about: "Apply a remedy for a PodDisruptionBudget that blocks a drain",
    verb: "apply",
    nodes: NodeScope::FromPods,
    // Each remedy has permissions of its own, in the namespace of its PDB.
    access_rules: &[],
    denies: |request, _, permit_for| {
        if permit_for == PermitPurpose::Undo { Ok(()) } else { validate_remedy(request) }
    },
    lifts_any_cordon: true,
    ..DEFAULT_RULES
};

impl Resolution {
    /// Returns `true` if the chosen remedy may make `change`.
    pub(crate) fn permits(&self, change: &Change) -> bool {
        match change {
            Change::Uncordon(_) => self.remedy == Remedy::SkipNode,
            Change::Evict { .. } | Change::Delete { .. } => self.remedy.moves_pods(),
            Change::Borrow(TemporaryChange::BudgetChanged { budget, .. }) => {
                matches!(self.remedy, Remedy::Relax | Remedy::AllowUnhealthy) && self.budget == *budget
            }
            Change::Borrow(temporary) if temporary.is_surge() => self.remedy == Remedy::Surge,
            Change::Borrow(TemporaryChange::Restarting { .. }) => self.remedy == Remedy::Restart,
            Change::OutOfService(_) => self.remedy == Remedy::OutOfService,
            Change::GuardVolumes(_) => self.remedy.moves_pods() || self.remedy == Remedy::Restart,
            Change::Return(_) => true,
            _ => false,
        }
    }
}

/// Denies a request that has no remedy, or one that pitstop only explains and does not run.
fn validate_remedy(request: &Request) -> Result<(), Failure> {
    let denied = |message: String| Err(Failure::new(FailureKind::Denied, message));
    match &request.resolve {
        None => denied("resolve requires a PDB and a remedy".to_owned()),
        Some(resolution) if !resolution.remedy.is_automated() => {
            denied(format!("pitstop does not run {}; review and apply it manually", resolution.remedy))
        }
        Some(_) => Ok(()),
    }
}
