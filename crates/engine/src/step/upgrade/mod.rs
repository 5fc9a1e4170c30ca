//! Upgrades kubeadm clusters: checks the version rules and the hosts, fetches the new version and then upgrades each
//! node.
//!
//! Each step inspects the current state to find out what is already done, so it can be retried by this or another
//! process.

mod fetch;
mod node;
mod offers;
mod pending;
mod unit;
mod versions;

pub(crate) use fetch::{plan as plan_fetch, prefetch};
pub(crate) use node::{plan_kubeadm, plan_kubelet, run_kubeadm, upgrade_kubelet};
pub use offers::fetch_available_upgrades;
pub(crate) use pending::pending_nodes;
pub use versions::{UpgradePlan, check_version_skew, plan_upgrade};
pub(crate) use versions::{check_upgrade, check_versions, plan as plan_versions};

use crate::StepContext;
use pitstop_domain::{Failure, FailureKind, RollAction, StepKind, StepView, Upgrade};

/// Returns whether the run's kubeadm step has been attempted.
pub(super) fn has_kubeadm_started(ctx: &StepContext) -> bool {
    let is_started = |step: &StepView| step.step.kind == StepKind::Kubeadm && step.attempts > 0;
    ctx.shared.events.with_view(|view| view.steps.iter().any(is_started)).unwrap_or_default()
}

fn planned_upgrade(ctx: &StepContext) -> Result<Upgrade, Failure> {
    match ctx.shared.plan.roll.as_ref().map(|roll| &roll.options.action) {
        Some(RollAction::Upgrade(upgrade)) => Ok(*upgrade),
        _ => Err(Failure::new(FailureKind::Unexpected, "this plan has no target version")),
    }
}
