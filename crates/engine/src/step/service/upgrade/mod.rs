//! Upgrades kubeadm clusters: checks the version rules and the hosts, fetches the new version and then
//! upgrades each node.
//!
//! Each step inspects the current state to find out what is already done, so it can be retried by this or
//! another process.

mod feature_gates;
mod fetch;
mod node;
mod offers;
mod unit;
mod versions;

pub(crate) use fetch::{plan as plan_fetch, prefetch};
pub(crate) use node::{plan_kubeadm, plan_kubelet, run_kubeadm, upgrade_kubelet};
pub use offers::fetch_available_upgrades;
pub use versions::{UpgradePlan, check_version_skew, plan_upgrade};
pub(crate) use versions::{check_upgrade, check_versions, plan as plan_versions};

use crate::context::StepContext;
use pitstop_domain::{Failure, RollAction, Upgrade};

fn planned_upgrade(ctx: &StepContext) -> Result<Upgrade, Failure> {
    match ctx.shared.plan.roll_action() {
        Some(RollAction::Upgrade(upgrade)) => Ok(*upgrade),
        _ => Err(failure!(Unexpected, "this plan has no target version")),
    }
}
