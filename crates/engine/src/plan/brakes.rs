//! Applies the pause annotation and the exclude label to a run that has not started, and approves a node from
//! outside a run.

use super::prepare::Caller;
use crate::setup::plan_input::PlanInput;
use crate::setup::settings::Backends;
use pitstop_domain::base::text::abbreviate;
use pitstop_domain::cluster::lock::LockStep;
use pitstop_domain::run::roll::brakes::{Pause, include_command, skew_reason};
use pitstop_domain::{
    Failure, FailureKind, Kind, LeaseRow, LockChoice, NodeName, NodeRow, Permit, Plan, Roll, RollGroup, RunId,
};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How long a waiting roll may take to act on an approval.
const APPROVAL_TIMEOUT: Duration = Duration::from_secs(30);

/// Returns the pause annotation if it is set.
pub async fn find_pause(backends: &Backends) -> Result<Option<Pause>, Failure> {
    Ok(Box::pin(backends.cluster.fetch_pause(&backends.settings.lease_namespace)).await?)
}

fn awaited_approval(lock: LeaseRow) -> Option<(RunId, NodeName)> {
    // The lock of a failed run keeps its last step, but nothing reads an approval anymore.
    if lock.failure_note.is_some() {
        return None;
    }
    match lock.step? {
        LockStep::AwaitingApproval(node) => Some((lock.run?, node)),
        LockStep::Other(_) => None,
    }
}

/// Returns the run whose ID starts with `id` and the node that it wants approved, if the lock shows such a
/// wait.
pub async fn find_awaited_approval(backends: &Backends, id: &str) -> Option<(RunId, NodeName)> {
    let lock = backends.cluster.fetch_lease(&backends.settings.lease_namespace).await.ok()??;
    awaited_approval(lock).filter(|(run, _)| run.as_str().starts_with(id))
}

/// Approves `node` through the lock, and returns whether `run` has stopped waiting for it.
pub async fn approve(
    backends: &Backends,
    run: &RunId,
    node: &NodeName,
    permit: &Permit,
) -> Result<bool, Failure> {
    let cluster = &backends.cluster;
    let settings = &backends.settings;
    let is_waiting = || async {
        let awaited = cluster.fetch_lease(&settings.lease_namespace).await?.and_then(awaited_approval);
        Ok::<_, Failure>(awaited.is_some_and(|(own_run, own_node)| own_run == *run && own_node == *node))
    };
    if !is_waiting().await? {
        bail!(Denied, "run {run} no longer awaits approval of {node}");
    }
    cluster.give_approval(&settings.lease_namespace, node, permit).await?;

    let deadline = Instant::now() + APPROVAL_TIMEOUT;
    while is_waiting().await? {
        if Instant::now() >= deadline {
            return Ok(false);
        }
        sleep(settings.timing.poll).await;
    }
    Ok(true)
}

/// Describes a pause annotation that could not be read.
pub(crate) fn describe_unreadable(failure: &Failure) -> String {
    format!("could not check whether rolls are paused: {}", failure.message)
}

/// Fails if a brake keeps `plan` from starting. Otherwise returns what the user should read before
/// confirming.
pub(crate) async fn admit(
    backends: &Backends,
    plan: &Plan,
    facts: &PlanInput,
    caller: &Caller,
) -> Result<Option<String>, Failure> {
    let Some(roll) = plan.roll.as_deref().filter(|_| plan.kind == Kind::Roll) else {
        // Whoever reboots one node by name has decided about that node.
        let mut rows = plan.nodes.iter().filter_map(|node| facts.cluster.nodes.get(node));
        let labeled = rows.find(|row| plan.kind == Kind::Reboot && row.is_excluded());
        return Ok(labeled.map(|row| {
            format!("{} has {}, which excludes it only from rolls", row.name, row.exclusion_mark())
        }));
    };

    check_exclusions(roll, facts)?;
    let has_control_plane = roll.nodes.iter().any(|entry| entry.group == RollGroup::ControlPlane);
    let needs_lease = roll.options.approve_control_plane && has_control_plane && !caller.has_operator();
    if needs_lease && plan.lock == LockChoice::Without {
        let failure =
            failure!(Denied, "--approve-control-plane receives approvals through the maintenance lock");
        return Err(failure.with_hint("omit --unlocked, or omit --yes and confirm each node"));
    }

    // An unattended roll with `--if-needed` has begun by now, and stops before its first node.
    if roll.options.is_selected && matches!(caller, Caller::Unattended) {
        return Ok(None);
    }

    match find_pause(backends).await {
        Ok(None) => Ok(None),
        Ok(Some(pause)) => Err(Failure::new(FailureKind::Denied, pause.summary()).with_hint(pause.hint())),
        // The roll reads the annotation again before each node.
        Err(failure) => Ok(Some(describe_unreadable(&failure))),
    }
}

/// Fails if the label leaves no node, or would make an upgrade put a kubelet ahead of an API server.
fn check_exclusions(roll: &Roll, facts: &PlanInput) -> Result<(), Failure> {
    let labeled = roll.left_alone.iter().filter(|entry| entry.is_labeled());
    let rows: Vec<&NodeRow> = labeled.filter_map(|entry| facts.cluster.nodes.get(&entry.node)).collect();
    let refusal = |message: String, row: &NodeRow| {
        Err(Failure::new(FailureKind::Denied, message)
            .with_hint(format!("to include it, run {}", include_command(row))))
    };
    if let Some(first) = rows.first().filter(|_| roll.nodes.is_empty() && !roll.options.awaits_selection()) {
        let names: Vec<NodeName> = rows.iter().map(|row| row.name.clone()).collect();
        let message = format!(
            "no nodes are left, because {} excludes {}",
            first.exclusion_mark(),
            abbreviate(&names, 5)
        );
        return refusal(message, first);
    }

    let has_workers = roll.nodes.iter().any(|entry| entry.group != RollGroup::ControlPlane);
    let mut control_planes =
        rows.iter().filter(|row| has_workers && facts.cluster.hosts_control_plane_or_etcd(&row.name));
    let blocker = control_planes.find_map(|row| Some((skew_reason(&roll.options.action, row)?, *row)));
    blocker.map_or(Ok(()), |(reason, row)| refusal(reason, row))
}
