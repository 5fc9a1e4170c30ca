//! Services many nodes, each in its own run, with as many at a time as may be unavailable.
//!
//! The driver executes a roll's plan like any other until it reaches the per-node steps. A [`Roll`] then
//! starts the node runs, handles their events and forwards commands to them. It reads the cluster and carries
//! out decisions, but makes none: the [`Scheduler`](pitstop_domain::run::roll::schedule::Scheduler) picks the
//! next node, and the [policy](pitstop_domain::run::policy) says what happens when one stops.

mod brakes;
mod commands;
mod events;
mod node_run;
mod postponed;
mod recheck;
mod relapse;
mod remaining;
mod rest;
mod resume;
mod schedule;
mod state;
mod unattended;
mod undo;
mod wrap_up;

pub(crate) use remaining::report_remaining_nodes;
pub(crate) use undo::undo_node_run;

use super::driver::{Driver, probe_alarm};
use crate::context::RunContext;
use pitstop_backend::clock::now;
use pitstop_domain::run::policy::{RollEnding, RollStatus, keeps_going};
use pitstop_domain::run::roll::Wait;
use pitstop_domain::{
    NodeRunView, Plan, RollAction, RollGroup, RollView, RunChange, RunState, Stamp, StepKind,
};
use resume::ResumePriority;
use state::{NodeRuns, WaitStatus};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// The per-node phase of a roll. [`RollPhase`](pitstop_domain::run::policy::RollPhase) lists its states.
pub(crate) struct Roll<'a> {
    /// The driver of the roll's own steps, which has its commands, its mode and its probes.
    driver: &'a mut Driver,
    shared: Arc<RunContext>,
    runs: NodeRuns,
}

impl<'a> Roll<'a> {
    pub(crate) fn new(driver: &'a mut Driver) -> Self {
        Self { shared: driver.shared.clone(), driver, runs: NodeRuns::new() }
    }

    /// Drives the node runs until they have all ended or the roll stops.
    pub(crate) async fn run(mut self) -> RollEnding {
        self.requeue_own_worker().await;
        self.resume_node_runs().await;

        let mut wake = None;
        loop {
            if std::mem::take(&mut self.runs.needs_scheduling) {
                wake = self.schedule_node_runs().await;
            }
            self.runs.state.is_queue_empty.store(self.first_queued().is_none(), Ordering::Relaxed);

            if let Some(ending) = self.status().ending() {
                if ending == RollEnding::Completed {
                    *self.shared.first_pass.lock() = self.runs.state.first_pass.lock().take();
                }
                self.publish_wait(Wait::Nodes, None).await;
                return ending;
            }

            self.publish_state().await;
            let pause_end = self.runs.wait_status.as_ref().and_then(|status| status.wait.until());
            let is_resting = pause_end.is_some() && self.runs.active.is_empty();
            tokio::select! {
                biased;
                () = self.shared.stop.cancelled() => return self.interrupt_node_runs().await,
                () = self.shared.hand_over.cancelled(), if !self.runs.has_seen_handover => {
                    self.runs.hand_over();
                    self.driver.acknowledge_handover(self.runs.first_active().unwrap_or(0)).await;
                }
                command = self.driver.commands.recv(), if !self.runs.is_abandoned => {
                    self.runs.needs_scheduling = true;
                    if let Some(command) = command {
                        self.handle_roll_command(command).await;
                    } else {
                        self.runs.is_abandoned = true;
                        self.release_stuck_nodes().await;
                    }
                }
                Some((step, message)) = self.runs.receiver.recv() => self.handle_node_message(step, message).await,
                reason = probe_alarm(&mut self.driver.probes) => {
                    let index = self.runs.first_active().or(self.first_queued()).unwrap_or(0);
                    self.driver.handle_alarm(index, reason).await;
                    self.runs.needs_scheduling = true;
                }
                () = Box::pin(rest::rest(&self.shared, pause_end)), if is_resting => self.runs.needs_scheduling = true,
                () = sleep_until_wake(wake) => self.runs.needs_scheduling = true,
            }
        }
    }

    /// Moves the node of a Job's runner to the end of the queue if it is an untouched worker. A successor can
    /// land on any node, including the canary.
    async fn requeue_own_worker(&self) {
        let Some(own_node) = self.shared.backends.settings.own_node() else { return };
        let reorder = |roll: &RollView| {
            let own = roll.node_runs.iter().find(|node_run| node_run.node == *own_node)?;
            if own.group == RollGroup::ControlPlane || own.run.is_some() {
                return None;
            }
            let position = roll.queue.iter().position(|step| *step == own.step)?;
            let mut queue = roll.queue.clone();
            queue[position..].rotate_left(1);
            if queue == roll.queue { None } else { Some(queue) }
        };

        if let Some(queue) = self.shared.events.with_roll(reorder) {
            self.shared
                .events
                .emit(RunChange::Queued { queue, postponed: None, removed_canary: None, why: String::new() })
                .await;
        }
    }

    /// Resumes the node runs of an earlier process that cannot wait.
    ///
    /// The other runs that it started stay at the head of the queue and pass the usual checks before they
    /// resume.
    async fn resume_node_runs(&mut self) {
        let view = self.shared.events.view();
        let Some(roll) = view.as_ref().and_then(|view| view.roll.as_deref()) else { return };

        self.runs.is_past_canary = roll.is_past_canary();
        self.runs.state.restore(self.shared.checkpoint());
        self.runs.state.add_serviced(view.iter().flat_map(|view| view.serviced_nodes()));

        if self.driver.is_resumed() {
            self.runs.state.may_have_drained.store(true, std::sync::atomic::Ordering::Relaxed);
        }

        if self.driver.is_resumed() && roll.options.action == RollAction::Reboot {
            let nodes = self.shared.checkpoint().found.into_iter().flat_map(|found| found.nodes);
            self.runs.state.set_initial_boots(nodes.map(|(name, node)| (name, node.boot_id)).collect());
        }

        let mut committed: Vec<&NodeRunView> = Vec::new();
        for node_run in
            roll.node_runs.iter().filter(|node| node.run.is_some() && roll.queue.contains(&node.step))
        {
            match self.resume_priority(node_run) {
                ResumePriority::Queued => {}
                ResumePriority::Committed => committed.push(node_run),
                ResumePriority::Immediate => self.start_node_run(node_run.step).await,
            }
        }

        // Resume one group at a time, and one node at a time outside the worker group.
        let group = committed.iter().map(|node_run| node_run.group).min();
        let max_concurrent = if group == Some(RollGroup::Workers) { usize::MAX } else { 1 };
        for node_run in committed.iter().filter(|node_run| Some(node_run.group) == group).take(max_concurrent)
        {
            self.start_node_run(node_run.step).await;
        }
        self.schedule_recheck().await;
    }

    /// Returns the step at the head of the queue.
    fn first_queued(&self) -> Option<usize> {
        self.shared.events.with_roll(|roll| roll.queue.first().copied())
    }

    fn keeps_going(&self) -> bool {
        self.shared.events.with_view(keeps_going).unwrap_or_default()
    }

    fn status(&self) -> RollStatus {
        let is_published_as_waiting =
            matches!(self.driver.state, Some((RunState::Waiting | RunState::Paused, _)));
        RollStatus {
            who: self.shared.attendance,
            phase: self.runs.phase,
            has_active_nodes: !self.runs.active.is_empty(),
            has_queued_nodes: self.first_queued().is_some(),
            has_failed_nodes: self.runs.has_failures,
            keeps_going: self.keeps_going(),
            is_abandoned: self.runs.is_abandoned,
            // The published state lags behind a wait that has just begun, and nothing would wake the loop
            // again.
            awaits_decision: self.runs.next_step().is_some() || is_published_as_waiting,
        }
    }

    /// Derives the roll's state from its node runs and publishes it.
    async fn publish_state(&mut self) {
        let stuck = self.runs.first_stuck().map(|(_, child)| child.state());
        let state = match stuck {
            Some(RunState::Failed) => RunState::Failed,
            None if self.runs.next_step().is_none() => RunState::Running,
            _ if self.driver.control.is_paused() => RunState::Paused,
            _ => RunState::Waiting,
        };
        self.driver.set_state(state).await;
    }

    /// Publishes what the roll is waiting for, unless that is unchanged. `next` is the step that a
    /// confirmation starts.
    async fn publish_wait(&mut self, wait: Wait, next: Option<usize>) {
        let status = WaitStatus { wait, next };
        if self.runs.wait_status.as_ref() == Some(&status) {
            return;
        }
        let WaitStatus { wait, .. } = self.runs.wait_status.insert(status);
        let change =
            RunChange::Paced { text: wait.to_string(), until: wait.until(), next, brake: wait.brake() };
        self.shared.events.emit(change).await;
    }

    /// Cancels the active node runs and waits for them to exit.
    async fn interrupt_node_runs(&mut self) -> RollEnding {
        self.runs.is_abandoned = true;
        for child in self.runs.active.values_mut() {
            child.disposition = state::Disposition::Detach;
            child.cancel.cancel();
        }
        while !self.runs.active.is_empty() {
            let Some((step, message)) = self.runs.receiver.recv().await else { break };
            self.handle_node_message(step, message).await;
        }
        RollEnding::Interrupted
    }
}

/// Returns the index of the first step after the per-node steps that start at `first`.
pub(crate) fn step_after_node_runs(plan: &Plan, first: usize) -> usize {
    first + plan.steps.iter().skip(first).take_while(|step| step.kind == StepKind::NodeRun).count()
}

/// Sleeps until `wake`, or forever if it is `None`.
async fn sleep_until_wake(wake: Option<Stamp>) {
    match wake {
        Some(deadline) => tokio::time::sleep(deadline.since(now()).max(Duration::from_millis(1))).await,
        None => std::future::pending().await,
    }
}
