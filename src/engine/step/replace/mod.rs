//! Steps that replace a lost node: remove its etcd member, delete its Node object, provision a new machine and wait for
//! it to join.
//!
//! Each step first checks whether its work is already done, so a resumed run does not repeat a removal.

pub(in crate::engine) mod join;
pub(in crate::engine) mod machine;
pub(in crate::engine) mod member;
pub(in crate::engine) mod object;

pub(super) use join::join;
pub(super) use machine::provision;
pub(super) use member::remove;
pub(super) use object::delete;

use super::gates::PATIENCE_AFTER;
use crate::domain::ids::NodeName;
use crate::domain::node::NodeRow;
use crate::domain::plan::{Step, StepKind};
use crate::domain::report::{FailureKind, Report};
use crate::engine::checkpoint::LostNode;
use crate::engine::gate::{GatePhase, read_at};
use crate::engine::job::Job;
use crate::engine::settings::Settings;
use std::time::Duration;

/// Plans the checks that `node` is really lost and that the cluster can tolerate its removal.
pub(in crate::engine) fn plan_preflight(node: &NodeName, is_master: bool, settings: &Settings) -> Step {
    let mut unchecked = Vec::new();
    if !settings.service.bmc.contains_key(node) {
        unchecked.push(format!(
            "whether the machine of {node} has power: no management controller (BMC) is configured. Make sure that it stays off"
        ));
    }
    Step {
        gates: read_at(GatePhase::Loss, is_master),
        timeout: reading(settings),
        unchecked,
        ..Step::on(
            StepKind::Preflight,
            node,
            format!("read every gate: {node} is lost, and the others can do without it"),
            crate::cmd!(
                "kubectl get node {}; ssh {} true; etcdctl endpoint status --cluster -w table",
                node,
                node
            ),
        )
    }
}

/// Plans a repeat of the preflight checks before anything is removed.
pub(in crate::engine) fn plan_recheck(node: &NodeName, is_master: bool, settings: &Settings) -> Step {
    Step {
        kind: StepKind::Recheck,
        what: format!("check every gate again before anything of {node} is removed"),
        unchecked: Vec::new(),
        ..plan_preflight(node, is_master, settings)
    }
}

const NO_UNDO: &str = "cannot be undone: only a new machine takes its place";

/// Returns the time allowed for the node loss checks, including the provisioner's check command.
fn reading(settings: &Settings) -> Duration {
    let check = settings.service.replace.check.as_ref();
    settings.timing.gates() + PATIENCE_AFTER + check.map_or(Duration::ZERO, |check| check.limit)
}

/// Returns the lost node as recorded by the preflight step.
fn lost(job: &Job) -> Result<LostNode, Report> {
    job.checkpoint().lost.ok_or_else(|| {
        Report::new(FailureKind::Unexpected, "the gates were not read: what is to be removed is unknown")
            .hint("abort, then start again")
    })
}

/// Fetches the Node object that currently has the lost node's name, if any.
async fn present(job: &Job) -> Result<Option<NodeRow>, Report> {
    let node = job.node()?;
    match job.patiently("reading the node", || job.backends().cluster.node_object(node)).await {
        Ok(row) => Ok(Some(row)),
        Err(report) if report.kind == FailureKind::NotFound => Ok(None),
        Err(report) => Err(report),
    }
}
