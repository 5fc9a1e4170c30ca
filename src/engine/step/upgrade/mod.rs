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

pub(in crate::engine) use fetch::{fetch, plan as plan_fetch};
pub(in crate::engine) use node::{kubeadm, kubelet, plan_kubeadm, plan_kubelet};
pub use offers::upgrade_offers;
pub(in crate::engine) use pending::pending_nodes;
pub use versions::{UpgradePlan, upgrade_plan, version_skew};
pub(in crate::engine) use versions::{check_upgrade, look, plan as plan_versions};

use crate::domain::plan::StepKind;
use crate::domain::report::{FailureKind, Report};
use crate::domain::roll::RollAction;
use crate::domain::run::StepView;
use crate::domain::upgrade::Upgrade;
use crate::engine::job::Job;

/// Returns whether the run's kubeadm step has been attempted.
pub(super) fn has_begun(job: &Job) -> bool {
    let is_begun = |step: &StepView| step.step.kind == StepKind::Kubeadm && step.attempts > 0;
    job.shared.events.look(|view| view.steps.iter().any(is_begun)).unwrap_or_default()
}

fn goal(job: &Job) -> Result<Upgrade, Report> {
    match job.shared.plan.roll.as_ref().map(|roll| &roll.options.action) {
        Some(RollAction::Upgrade(upgrade)) => Ok(*upgrade),
        _ => Err(Report::new(FailureKind::Unexpected, "this plan names no version to upgrade to")),
    }
}
