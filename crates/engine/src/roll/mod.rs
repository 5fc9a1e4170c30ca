//! Services many nodes, each in its own run, with as many at a time as may be unavailable.
//!
//! The driver executes a roll's plan like any other until it reaches the per-node steps. This module then starts the
//! node runs, handles their events and forwards commands to them. Cluster health is checked before each node starts,
//! and again by the checks of the node's own run.

mod brakes;
mod commands;
mod estimate;
mod events;
mod forecast;
mod in_job;
mod node_cost;
mod node_run;
mod postponed;
mod recheck;
mod remaining;
mod resume;
mod schedule;
mod state;
mod unattended;
mod undo;

pub use estimate::{RollEstimate, estimate_roll};
pub use forecast::{RollForecast, forecast_roll};
pub(super) use forecast::{estimate_plan, predict};
pub(super) use undo::undo_node_run;

use super::driver::probe_alarm;
use crate::Driver;
use pitstop_backend::clock::now;
use pitstop_domain::{
    Brake, NodeRunView, RollAction, RollGroup, RunChange, RunState, RunView, Stamp, StepKind, StepState,
};
use resume::ResumePriority;
use state::NodeRuns;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// How the per-node phase of a roll ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RollOutcome {
    /// Every node run has ended. The flag is set if any of them failed.
    Finished(bool),
    /// The roll must be undone. The active node runs have already undone their changes.
    Aborted,
    /// A node run failed and no user is available to decide how to continue.
    Failed,
    Interrupted,
}

impl Driver {
    /// Drives the node runs until they have all ended or the roll stops.
    pub(super) async fn run_nodes(&mut self) -> RollOutcome {
        self.requeue_own_worker().await;
        let mut runs = self.resume_node_runs().await;

        let mut wake = None;
        loop {
            if std::mem::take(&mut runs.needs_scheduling) {
                wake = self.schedule_node_runs(&mut runs).await;
            }
            runs.siblings.is_queue_empty.store(self.first_queued().is_none(), Ordering::Relaxed);
            if let Some(outcome) = self.roll_outcome(&runs) {
                if outcome == RollOutcome::Finished(false) {
                    *self.shared.first_pass.lock() = runs.siblings.first_pass.lock().take();
                }
                self.publish_wait_status(&mut runs, String::new(), None, None).await;
                return outcome;
            }
            self.publish_state(&runs).await;
            tokio::select! {
                biased;
                () = self.cancel.cancelled() => return self.interrupt_node_runs(runs).await,
                () = self.shared.hand_over.cancelled(), if !runs.is_handing_over => {
                    runs.hand_over();
                    self.acknowledge_handover(runs.active.keys().next().copied().unwrap_or(0)).await;
                }
                command = self.commands.recv(), if runs.accepts_commands => {
                    runs.needs_scheduling = true;
                    if let Some(command) = command {
                        self.handle_roll_command(&mut runs, command).await;
                    } else {
                        runs.accepts_commands = false;
                        self.release_stuck_nodes(&mut runs).await;
                    }
                }
                Some((step, message)) = runs.receiver.recv() => {
                    self.handle_node_message(&mut runs, step, message).await;
                }
                reason = probe_alarm(&mut self.probes) => {
                    let index = runs.active.keys().next().copied().or(self.first_queued()).unwrap_or(0);
                    self.handle_alarm(index, reason).await;
                    runs.needs_scheduling = true;
                }
                () = sleep_until_wake(wake) => runs.needs_scheduling = true,
            }
        }
    }

    /// Resumes the node runs of an earlier process that cannot wait.
    ///
    /// The other runs that it started stay at the head of the queue and pass the usual checks before they resume.
    async fn resume_node_runs(&mut self) -> NodeRuns {
        let mut runs = NodeRuns::new();
        let view = self.shared.events.view();
        let Some(roll) = view.as_ref().and_then(|view| view.roll.as_deref()) else { return runs };
        // If another worker had started, the earlier process was already past the canary.
        let mut begun = roll.node_runs.iter().filter(|node_run| node_run.began.is_some());
        runs.is_past_canary = begun.any(|node_run| node_run.group == RollGroup::Workers);
        runs.siblings.restore(self.shared.checkpoint());
        if self.is_resumed() && roll.options.action == RollAction::Reboot {
            let nodes = self.shared.checkpoint().found.into_iter().flat_map(|found| found.nodes);
            runs.siblings.set_initial_boots(nodes.map(|(name, node)| (name, node.boot_id)).collect());
        }
        let mut committed: Vec<&NodeRunView> = Vec::new();
        for node_run in
            roll.node_runs.iter().filter(|node| node.run.is_some() && roll.queue.contains(&node.step))
        {
            match self.resume_priority(node_run) {
                ResumePriority::Queued => {}
                ResumePriority::Committed => committed.push(node_run),
                ResumePriority::Immediate => self.start_node_run(&mut runs, node_run.step).await,
            }
        }
        // Resume one group at a time, and one node at a time outside the worker group.
        let group = committed.iter().map(|node_run| node_run.group).min();
        let max_concurrent = if group == Some(RollGroup::Workers) { usize::MAX } else { 1 };
        for node_run in committed.iter().filter(|node_run| Some(node_run.group) == group).take(max_concurrent)
        {
            self.start_node_run(&mut runs, node_run.step).await;
        }
        self.schedule_recheck(&mut runs).await;
        runs
    }

    /// Returns the outcome of the per-node phase, or `None` if it has not ended.
    fn roll_outcome(&self, runs: &NodeRuns) -> Option<RollOutcome> {
        if !runs.active.is_empty() {
            return None;
        }
        if runs.is_aborting {
            return Some(RollOutcome::Aborted);
        }
        let has_failures = !runs.failed.is_empty();
        if has_failures && !self.continues_after_failure() {
            return Some(RollOutcome::Failed);
        }
        if self.first_queued().is_none() {
            return Some(RollOutcome::Finished(has_failures));
        }
        if runs.is_handing_over || self.is_winding_down(runs) {
            return Some(RollOutcome::Interrupted);
        }
        // The published state lags behind a wait that has just begun, and nothing would wake the loop again.
        let is_waiting = runs.next_step().is_some()
            || matches!(self.state, Some((RunState::Waiting | RunState::Paused, _)));
        (!runs.accepts_commands && is_waiting).then_some(RollOutcome::Interrupted)
    }

    /// Returns whether the remaining nodes continue after a failure.
    ///
    /// In an upgrade they do so only once the control plane is done, because a kubelet must never be newer than an API
    /// server.
    fn continues_after_failure(&self) -> bool {
        let Some(roll) = &self.shared.plan.roll else { return false };
        let is_upgrade = matches!(roll.options.action, RollAction::Upgrade(_));
        roll.options.keep_going && !(is_upgrade && self.has_pending_control_planes())
    }

    fn has_pending_control_planes(&self) -> bool {
        let is_pending = |view: &RunView, node_run: &NodeRunView| {
            let state = view.steps.get(node_run.step).map(|step| &step.state);
            node_run.group == RollGroup::ControlPlane && !state.is_some_and(StepState::is_done)
        };
        let any_pending = |view: &RunView| {
            view.roll.iter().flat_map(|roll| &roll.node_runs).any(|node_run| is_pending(view, node_run))
        };
        self.shared.events.with_view(any_pending).unwrap_or(true)
    }

    /// Derives the roll's state from its node runs and publishes it.
    async fn publish_state(&mut self, runs: &NodeRuns) {
        let stuck = runs.first_stuck().map(|(_, child)| child.state());
        let state = match stuck {
            Some(RunState::Failed) => RunState::Failed,
            None if runs.next_step().is_none() => RunState::Running,
            _ if self.is_paused => RunState::Paused,
            _ => RunState::Waiting,
        };
        self.set_state(state).await;
    }

    /// Publishes what the roll is waiting for, unless that is unchanged.
    async fn publish_wait_status(
        &mut self,
        runs: &mut NodeRuns,
        text: String,
        until: Option<Stamp>,
        next: Option<usize>,
    ) {
        self.publish_status(runs, (text, until, next), None).await;
    }

    /// Like [`Self::publish_wait_status`], and names the brake that causes the wait.
    async fn publish_status(
        &mut self,
        runs: &mut NodeRuns,
        status: (String, Option<Stamp>, Option<usize>),
        brake: Option<Brake>,
    ) {
        if runs.wait_status.as_ref() == Some(&status) {
            return;
        }
        let (text, until, next) = status.clone();
        runs.wait_status = Some(status);
        self.shared.events.emit(RunChange::Paced { text, until, next, brake }).await;
    }

    /// Cancels the active node runs and waits for them to exit.
    async fn interrupt_node_runs(&mut self, mut runs: NodeRuns) -> RollOutcome {
        runs.accepts_commands = false;
        for child in runs.active.values_mut() {
            child.disposition = state::Disposition::Detach;
            child.cancel.cancel();
        }
        while !runs.active.is_empty() {
            let Some((step, message)) = runs.receiver.recv().await else { break };
            self.handle_node_message(&mut runs, step, message).await;
        }
        RollOutcome::Interrupted
    }

    /// Returns the index of the first step after the per-node steps that start at `first`.
    pub(super) fn step_after_node_runs(&self, first: usize) -> usize {
        let steps = self.shared.plan.steps.iter().skip(first);
        first + steps.take_while(|step| step.kind == StepKind::NodeRun).count()
    }
}

/// Sleeps until `wake`, or forever if it is `None`.
async fn sleep_until_wake(wake: Option<Stamp>) {
    match wake {
        Some(deadline) => tokio::time::sleep(deadline.since(now()).max(Duration::from_millis(1))).await,
        None => std::future::pending().await,
    }
}
