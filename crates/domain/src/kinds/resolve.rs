//! The `resolve` run, which applies a remedy to a blocked eviction. The remedy determines which changes are permitted.

use super::{KindRules, OnNodes, PLAIN};
use crate::access;
use crate::change::{Change, TemporaryChange};
use crate::guard::{PermitFor, Request};
use crate::remedy::{Remedy, Resolution};
use crate::report::{FailureKind, Report};

/// The rules for `resolve`.
pub(super) static RULES: KindRules = KindRules {
    name: "resolve",
    about: "A way out of a disruption budget that blocks a drain",
    does: "apply",
    nodes: OnNodes::OfPods,
    rights: &[access::DRAIN],
    denies: |request, _, permit_for| if permit_for == PermitFor::PutBack { Ok(()) } else { deny(request) },
    lifts_any_cordon: true,
    ..PLAIN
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
            Change::Borrow(TemporaryChange::OwnerScaled { .. } | TemporaryChange::HpaRaised { .. }) => {
                self.remedy == Remedy::Surge
            }
            Change::Restart(_) => self.remedy == Remedy::Restart,
            Change::OutOfService(_) => self.remedy == Remedy::OutOfService,
            Change::Return(_) => true,
            _ => false,
        }
    }
}

/// Denies a request that has no remedy, or one that pitstop only explains and does not run.
fn deny(request: &Request) -> Result<(), Report> {
    let denied = |words: String| Err(Report::new(FailureKind::Denied, words));
    match &request.resolve {
        None => denied("resolve needs a budget and a remedy".to_owned()),
        Some(chosen) if !chosen.remedy.is_carried_out() => {
            denied(format!("pitstop does not run {}: decide and do it yourself", chosen.remedy))
        }
        Some(_) => Ok(()),
    }
}
