//! Gives a run access to hosts. SSH needs no preparation; otherwise the run holds a host pod on each node
//! that it needs.
//!
//! A host pod is a temporary change: it is journaled before it is created, and the run deletes its pods
//! however it ends. A resumed run replaces the pods that it needs. To query a host outside the steps that
//! service it, use [`with_host`].

mod commands;
mod pods;
pub mod preview;
mod steps;

pub(crate) use commands::adapt_commands;
pub use pods::with_host;
pub(crate) use pods::{
    hold, hold_within, is_held, list_all, release, release_all, release_briefly, release_inherited,
};
pub(crate) use steps::{hold_if_ready, prepare_step, reach_etcd};

use pitstop_domain::{Failure, NodeName, Plan, StepKind};

fn read_only_failure(node: &NodeName) -> Failure {
    failure!(Denied, "cannot create a host pod on {node} in read-only mode")
        .with_hint("omit --read-only, or set etcd.ca, etcd.cert and etcd.key in the configuration")
}

/// Returns whether a run with this plan reads or changes etcd.
fn uses_etcd(plan: &Plan) -> bool {
    plan.applicable_steps().any(|step| matches!(step.kind, StepKind::Backup | StepKind::Components))
}
