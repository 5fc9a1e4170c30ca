//! Publishes a run's actions on its nodes, as Events and as the conditions `MaintenanceInProgress` and
//! `Drained`.
//!
//! The requests are sent in the background and never fail a step. The end of the run waits briefly for those
//! in flight.

use crate::check::gate::failed_gates;
use crate::context::{Direction, RunContext, StepContext};
use crate::setup::backoff::backoff_delay;
use futures::FutureExt as _;
use futures::future::{BoxFuture, join_all};
use parking_lot::Mutex;
use pitstop_backend::Error;
use pitstop_backend::kube::{MaintenanceState, NodeEvent};
use pitstop_domain::base::text::{join, prefixed};
use pitstop_domain::{Change, FailureKind, GateId, Kind, NodeName, Outcome, RunState, SkipReason, StepKind};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio_util::task::AbortOnDropHandle;

/// How long the end of a run waits for requests in flight.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(3);
const MAX_IN_FLIGHT: usize = 8;
const MAX_RETRIES: u32 = 3;

/// One of the two ways in which the status is published.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Channel {
    Events,
    Conditions,
}

#[derive(Default)]
struct Problems {
    /// The channels for which the user lacks the RBAC permission.
    forbidden: BTreeSet<Channel>,
    /// The nodes whose conditions have yet to be removed.
    uncleared: BTreeSet<NodeName>,
}

/// The background requests of one run. Those for the same node and channel are sent in order.
pub(super) struct StatusPublisher {
    last: BTreeMap<(NodeName, Channel), AbortOnDropHandle<()>>,
    slots: Arc<Semaphore>,
    problems: Arc<Mutex<Problems>>,
}

impl StatusPublisher {
    pub(super) fn new() -> Self {
        Self {
            last: BTreeMap::new(),
            slots: Arc::new(Semaphore::new(MAX_IN_FLIGHT)),
            problems: Arc::default(),
        }
    }

    fn enqueue(&mut self, node: &NodeName, channel: Channel, request: BoxFuture<'static, Result<(), Error>>) {
        let key = (node.clone(), channel);
        let previous = self.last.remove(&key);
        let slots = self.slots.clone();
        let problems = self.problems.clone();
        let task = tokio::spawn(async move {
            if let Some(previous) = previous {
                let _ = previous.await;
            }

            let _slot = slots.acquire().await;
            if problems.lock().forbidden.contains(&channel) {
                return;
            }

            match request.await {
                Ok(()) => {}
                Err(error) if error.kind == FailureKind::Forbidden => {
                    problems.lock().forbidden.insert(channel);
                }
                Err(error) => tracing::warn!("could not publish the maintenance status: {error}"),
            }
        });
        self.last.insert(key, AbortOnDropHandle::new(task));
    }

    fn event(&mut self, ctx: &StepContext, node: &NodeName, reason: &'static str, text: &str) {
        let message = format!("{text} ({})", describe_run(ctx));
        let event = NodeEvent { reason, message, is_warning: reason == FAILED };
        let ctx = ctx.clone();
        let name = node.clone();
        let request = async move {
            // Only the process that holds the lock may publish the status.
            let has_lock = ctx.ensure_lock().await.is_ok();
            if !has_lock || ctx.shared.renewer().is_some_and(|renewer| renewer.new_owner().is_some()) {
                return Ok(());
            }
            ctx.cluster().create_node_event(&name, &event, ctx.permit()).await
        };
        self.enqueue(node, Channel::Events, request.boxed());
    }

    fn conditions(&mut self, ctx: &StepContext, node: &NodeName, state: MaintenanceState) {
        let ctx = ctx.clone();
        let name = node.clone();
        let problems = self.problems.clone();
        if state == MaintenanceState::Ended {
            problems.lock().uncleared.insert(name.clone());
        }

        let request = async move {
            set_conditions(&ctx, &name, state).await?;
            if state == MaintenanceState::Ended {
                problems.lock().uncleared.remove(&name);
            }
            Ok::<(), Error>(())
        };
        self.enqueue(node, Channel::Conditions, request.boxed());
    }

    /// Publishes the start of a step.
    pub(super) fn step_started(&mut self, ctx: &StepContext) {
        if ctx.step.kind == StepKind::Drain && ctx.shared.plan.kind.rules().drains {
            for node in step_nodes(ctx) {
                self.event(ctx, node, "DrainStarted", "Draining the node");
            }
        }
    }

    /// Publishes the outcome of a step.
    pub(super) fn step_ended(&mut self, ctx: &StepContext, outcome: &Outcome) {
        let plan = &ctx.shared.plan;
        let kind = ctx.step.kind;
        let failed: Vec<GateId> = ctx.shared.events.with_step(ctx.index, |step| {
            failed_gates(&step.gates).into_iter().map(|gate| gate.name.clone()).collect()
        });
        let has_left_pods = !plan.drain.pod_selector.is_empty()
            || ctx
                .shared
                .events
                .with_step(ctx.index, |step| step.gates.iter().any(|gate| gate.name == GateId::PodsLeft));
        // Another tool may power off a node that is published as drained.
        let is_drained = !has_left_pods && !failed.contains(&GateId::VolumesAttached);

        let is_done = matches!(outcome, Outcome::Done(_) | Outcome::Warned(_));
        let is_settled = is_done || matches!(outcome, Outcome::Skipped(SkipReason::NotNeeded(_)));
        let state = match kind {
            StepKind::Cordon if plan.kind.rules().drains => Some(MaintenanceState::InProgress),
            StepKind::Drain if plan.kind.rules().drains && is_drained => Some(MaintenanceState::Drained),
            StepKind::Uncordon => Some(MaintenanceState::Ended),
            _ => None,
        };

        for node in step_nodes(ctx) {
            if let Some(state) = state
                && is_settled
            {
                self.conditions(ctx, node, state);
            }
            if let Some((reason, text)) = completed_action(kind, plan.kind)
                && is_done
            {
                self.event(ctx, node, reason, text);
            } else if matches!(outcome, Outcome::Failed(_)) && has_begun(ctx) {
                // The failure's own text may quote the output of a command, which is not for every reader of
                // Events.
                let checks =
                    prefixed("; failed checks: ", (!failed.is_empty()).then(|| GateId::join(&failed)));
                self.event(ctx, node, FAILED, &format!("Step \"{}\" failed{checks}", kind.label()));
            }
        }
    }
}

const FAILED: &str = "MaintenanceFailed";

/// Returns the reason and text of the Event for a step that succeeded, if it has one.
fn completed_action(step: StepKind, run: Kind) -> Option<(&'static str, &'static str)> {
    Some(match step {
        StepKind::Cordon => ("Cordoned", "Marked the node unschedulable"),
        StepKind::MoveLeader => ("EtcdLeadershipMoved", "Transferred etcd leadership to another member"),
        StepKind::Drain if run.rules().drains => ("DrainCompleted", "Finished the drain"),
        StepKind::Patch => ("Patched", "Ran the patch command"),
        StepKind::Command => ("CommandCompleted", "Ran the maintenance command"),
        StepKind::Kubeadm => ("KubeadmUpgraded", "Ran the kubeadm upgrade"),
        StepKind::Kubelet => ("KubeletUpgraded", "Upgraded the kubelet"),
        StepKind::Reboot => ("RebootRequested", "Requested a reboot"),
        StepKind::Power if run == Kind::PowerOff => ("PoweredOff", "Powered off the machine"),
        StepKind::Power => ("PowerCycled", "Power-cycled the machine"),
        StepKind::RemoveMember => ("EtcdMemberRemoved", "Removed the node's etcd member"),
        StepKind::Join => ("Replaced", "A new machine has joined as this node"),
        StepKind::Verify => ("HealthVerified", "Verified the node's health"),
        StepKind::Uncordon => ("Uncordoned", "Marked the node schedulable"),
        _ => return None,
    })
}

fn step_nodes(ctx: &StepContext) -> &[NodeName] {
    match &ctx.step.node {
        Some(node) => std::slice::from_ref(node),
        None if ctx.step.kind == StepKind::Drain => &ctx.shared.plan.nodes,
        None => &[],
    }
}

/// Returns whether the run has begun a maintenance. A run that is refused before its cordon publishes
/// nothing.
fn has_begun(ctx: &StepContext) -> bool {
    ctx.shared.events.any_step(StepKind::Cordon, |step| step.state.is_done_or_skipped())
}

fn describe_run(ctx: &StepContext) -> String {
    format!("run {} by {}", ctx.shared.run, ctx.settings().holder)
}

/// Journals the update and sends it, retrying transient errors. It proceeds even if the step was cancelled
/// since.
async fn set_conditions(ctx: &StepContext, node: &NodeName, state: MaintenanceState) -> Result<(), Error> {
    let change = Change::Publish(node.clone());
    let message = format!("Set for {}", describe_run(ctx));
    ctx.begin_changes(std::slice::from_ref(&change), Direction::Revert).await?;

    let mut tries = 0;
    let result = loop {
        let attempt = async {
            // After a stall, another process may have ended the run, and nothing would remove the conditions.
            if state != MaintenanceState::Ended {
                ctx.ensure_lock().await?;
            }
            ctx.cluster().set_maintenance_conditions(node, state, &message, ctx.permit()).await
        };

        match attempt.await {
            Err(error) if error.kind == FailureKind::NotFound => break Ok(()),
            Err(error) if error.kind.is_transient() && tries < MAX_RETRIES => {}
            result => break result,
        }
        tokio::time::sleep(backoff_delay(tries)).await;
        tries += 1;
    };
    ctx.record_result_unsynced(&change, &result);
    result
}

impl StatusPublisher {
    /// Publishes an abort, waits briefly for the requests in flight, and reports a missing permission.
    /// Returns the nodes whose conditions could not be removed.
    pub(super) async fn finish(&mut self, shared: &Arc<RunContext>, end: RunState) -> BTreeSet<NodeName> {
        let publishes = |kind| completed_action(kind, shared.plan.kind).is_some();
        let step = shared.plan.steps.iter().position(|step| publishes(step.kind)).unwrap_or(0);
        if let Some(ctx) = shared.step_context(step).filter(|ctx| end == RunState::Aborted && has_begun(ctx))
        {
            for node in &ctx.shared.plan.nodes {
                // An abort has no uncordon step for a node that was already cordoned.
                self.conditions(&ctx, node, MaintenanceState::Ended);
                self.event(&ctx, node, "MaintenanceAborted", "Aborted the run");
            }
        }

        // The process that uncordoned a node may have been killed before it removed the conditions.
        for (index, planned) in shared.plan.steps.iter().enumerate() {
            if end == RunState::Done
                && planned.kind == StepKind::Uncordon
                && let Some(node) = planned.node.clone()
                && !self.last.contains_key(&(node.clone(), Channel::Conditions))
                && let Some(ctx) = shared.step_context(index)
            {
                self.conditions(&ctx, &node, MaintenanceState::Ended);
            }
        }

        let pending = std::mem::take(&mut self.last);
        let _ = tokio::time::timeout(FLUSH_TIMEOUT, join_all(pending.into_values())).await;
        let Problems { forbidden, uncleared } = std::mem::take(&mut *self.problems.lock());
        if !forbidden.is_empty() {
            Self::report_denial(shared, step, &forbidden).await;
        }
        uncleared
    }

    async fn report_denial(shared: &RunContext, step: usize, forbidden: &BTreeSet<Channel>) {
        let roll = shared.roll.as_ref();
        if roll.is_some_and(|roll| roll.has_reported_status_denial.swap(true, Ordering::Relaxed)) {
            return;
        }
        let permissions = forbidden.iter().map(|channel| match channel {
            Channel::Events => "create events",
            Channel::Conditions => "patch nodes/status",
        });
        let text = format!(
            "maintenance status not published on the node: no permission to {}; reapply rbac.yaml",
            join(permissions, " or ")
        );
        shared.events.warn(step, text).await;
    }
}
