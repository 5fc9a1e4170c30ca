//! Steps that replace a lost node: remove its etcd member, delete its Node object, provision a new machine
//! and wait for it to join.
//!
//! Each step first checks whether its work is already done, so a resumed run does not repeat a removal.

pub(crate) mod join;
pub(crate) mod machine;
pub(crate) mod member;
pub(crate) mod object;

pub(crate) use join::wait_for_join;
pub(crate) use machine::provision;
pub(crate) use member::remove_members;
pub(crate) use object::delete_node_object;

use crate::check::gate::{GatePhase, gate_names};
use crate::context::StepContext;
use crate::setup::settings::Settings;
use crate::step::checks::gates::POST_CHANGE_GRACE;
use crate::store::checkpoint::LostNode;
use pitstop_domain::{Failure, FailureKind, NodeName, NodeRow, Step, StepKind, cmd};
use std::time::Duration;

/// Plans the checks that `node` is really lost and that the cluster can tolerate its removal.
pub(crate) fn plan_preflight(node: &NodeName, is_control_plane: bool, settings: &Settings) -> Step {
    let mut unchecked = Vec::new();
    if !settings.service.bmc.contains_key(node) {
        unchecked.push(format!(
            "whether {node} is powered off (no BMC is configured); make sure that it stays off"
        ));
    }

    let what = format!("verify that {node} is lost and that the cluster can tolerate its removal");
    let command =
        cmd!("kubectl get node {}; ssh {} true; etcdctl endpoint status --cluster -w table", node, node);
    Step {
        gates: gate_names(GatePhase::Loss, is_control_plane),
        timeout: loss_checks_timeout(settings),
        unchecked,
        ..Step::for_node(StepKind::Preflight, node, what, command)
    }
}

/// Plans a repeat of the preflight checks before anything is removed.
pub(crate) fn plan_recheck(node: &NodeName, is_control_plane: bool, settings: &Settings) -> Step {
    Step {
        kind: StepKind::Recheck,
        what: format!("rerun all checks before removing {node}"),
        unchecked: Vec::new(),
        ..plan_preflight(node, is_control_plane, settings)
    }
}

const NO_UNDO: &str = "cannot be undone; a new machine must replace it";

/// Returns the time allowed for the node loss checks, including the provisioner's check command.
fn loss_checks_timeout(settings: &Settings) -> Duration {
    let check = settings.service.replace.check.as_ref();
    settings.timing.checks_timeout() + POST_CHANGE_GRACE + check.map_or(Duration::ZERO, |check| check.timeout)
}

/// Returns the lost node as recorded by the preflight step.
fn lost_node(ctx: &StepContext) -> Result<LostNode, Failure> {
    ctx.checkpoint().lost.ok_or_else(|| {
        failure!(Unexpected, "cannot determine what to remove: the preflight checks did not run")
            .with_hint("abort, then start a new run")
    })
}

/// Fetches the Node object that currently has the lost node's name, if any.
async fn current_node(ctx: &StepContext) -> Result<Option<NodeRow>, Failure> {
    let node = ctx.node()?;
    match ctx.retry("reading the node", || ctx.cluster().fetch_node_object(node)).await {
        Ok(row) => Ok(Some(row)),
        Err(failure) if failure.kind == FailureKind::NotFound => Ok(None),
        Err(failure) => Err(failure),
    }
}
