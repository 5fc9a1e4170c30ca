//! Pauses, resumes and unblocks a roll that a Job drives.

use super::Roll;
use super::schedule::Scheduling;
use super::state::NodeRuns;
use pitstop_domain::run::policy::Trigger;
use pitstop_domain::run::roll::Wait;
use pitstop_domain::{NodeName, NodeRunView, RunChange, RunCommand, RunState, RunView};
use std::ops::ControlFlow;

/// Returns who paused the roll and the step that comes next, unless a node that an earlier process started
/// has yet to be finished.
fn effective_pause(view: &RunView) -> Option<(String, usize)> {
    let by = view.paused_by.clone()?;
    let roll = view.roll.as_ref()?;
    let is_open = |node_run: &NodeRunView| node_run.run.is_some() && roll.queue.contains(&node_run.step);
    if roll.node_runs.iter().any(is_open) {
        return None;
    }
    Some((by, *roll.queue.first()?))
}

impl Roll<'_> {
    /// Holds back the next node if the roll was paused after its current one.
    pub(super) async fn hold_for_pause(&mut self) -> Scheduling {
        let Some((by, next)) = self.shared.events.with_view(effective_pause).flatten() else {
            return ControlFlow::Continue(());
        };
        self.runs.confirmed = None;
        self.runs.brakes.end_request();
        if !self.runs.active.is_empty() {
            return self.wait_for(Wait::Paused { by, is_finishing: true }, None).await;
        }
        self.driver.control.apply(Trigger::Paused);
        self.wait_for(Wait::Paused { by, is_finishing: false }, Some(next)).await
    }

    /// Continues the roll and its node runs, each of which first checks again what stopped it.
    pub(super) async fn resume_roll(&mut self, focus: Option<usize>, command: RunCommand) {
        // The leader goes last, so the node that awaits approval may not be the first in the queue.
        let index = focus.or(self.runs.next_step()).or(self.first_queued()).unwrap_or(0);
        if !self.driver.resume_stopped(index, command.clone()).await {
            return;
        }
        self.runs.state.set_accepted(self.shared.checkpoint().accepted_on_resume);
        self.runs.idle_since = None;
        self.approve_waiting_node(&command);
        for step in self.runs.active.keys().copied().collect::<Vec<_>>() {
            self.runs.continue_node_run(step, command.clone()).await;
        }
        self.schedule_recheck().await;
    }

    /// Lets the run of `node` cordon and drain it although a PDB blocks. A postponed node goes next.
    pub(super) async fn unblock_node(&mut self, node: NodeName, reason: String) {
        let found = self.shared.events.with_roll(|roll| {
            Some((roll.node_runs.iter().find(|node_run| node_run.node == node)?.step, roll.queue.clone()))
        });
        let Some((step, mut queue)) = found else { return };

        let command = RunCommand::Unblock { node, reason };
        self.driver.record_decision(step, command.clone(), ()).await;
        if self.runs.active.get(&step).is_some_and(|child| child.is_spawned) {
            self.runs.continue_node_run(step, command.clone()).await;
        }

        // The node run may still be undoing itself in order to be postponed.
        self.runs.unblocked.insert(step, command);
        if queue.contains(&step) {
            queue.sort_by_key(|queued| *queued != step);
            self.shared
                .events
                .emit(RunChange::Queued { queue, postponed: None, removed_canary: None, why: String::new() })
                .await;
        }
    }

    /// Returns a roll in a Job to automatic mode after a decision about one node.
    ///
    /// The decision says nothing about the warnings of other nodes, so those are checked again unless the
    /// user has confirmed the next node in spite of them.
    pub(super) async fn continue_unattended(&mut self) {
        let was_automatic = self.driver.control.is_automatic();
        self.driver.control.apply(Trigger::Decided);
        if !was_automatic && self.driver.control.is_automatic() && self.runs.confirmed.is_none() {
            self.schedule_recheck().await;
        }
    }
}

impl NodeRuns {
    /// Forwards `Resume` or `Unblock` to the run of `step`.
    async fn continue_node_run(&mut self, step: usize, command: RunCommand) {
        let Some(child) = self.active.get_mut(&step) else { return };
        child.send_command(command).await;
        // Assume that it is running until it reports otherwise, so that the stop is not reported twice.
        if let Some(view) = child.view.as_mut().filter(|view| view.ended.is_none()) {
            view.state = RunState::Running;
        }
    }
}
