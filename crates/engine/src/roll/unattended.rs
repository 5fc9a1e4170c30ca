//! Pauses, resumes and unblocks a roll that a Job drives.

use super::state::NodeRuns;
use crate::Driver;
use pitstop_domain::{NodeName, NodeRunView, RunChange, RunCommand, RunState, RunView};

/// Returns who paused the roll and the step that comes next, unless a node that an earlier process started has yet to
/// be finished.
fn effective_pause(view: &RunView) -> Option<(String, usize)> {
    let (by, roll) = (view.paused_by.clone()?, view.roll.as_ref()?);
    let is_open = |node_run: &NodeRunView| node_run.run.is_some() && roll.queue.contains(&node_run.step);
    Some((by, *roll.queue.first().filter(|_| !roll.node_runs.iter().any(is_open))?))
}

impl Driver {
    /// Holds back the next node if the roll was paused after its current one, and returns whether it did.
    pub(super) async fn hold_for_pause(&mut self, runs: &mut NodeRuns) -> bool {
        let Some((by, next)) = self.shared.events.with_view(effective_pause).flatten() else { return false };
        runs.confirmed = None;
        runs.brakes.end_request();
        if runs.active.is_empty() {
            (self.is_paused, self.is_automatic) = (true, false);
            self.publish_wait_status(runs, format!("paused by {by}"), None, Some(next)).await;
        } else {
            self.publish_wait_status(runs, format!("pausing after this node, as {by} requested"), None, None)
                .await;
        }
        true
    }

    /// Continues the roll and its node runs, each of which first checks again what stopped it.
    pub(super) async fn resume_roll(
        &mut self,
        runs: &mut NodeRuns,
        focus: Option<usize>,
        command: RunCommand,
    ) {
        let index = focus.or(self.first_queued()).unwrap_or(0);
        if !self.resume_stopped(index, command.clone()).await {
            return;
        }
        runs.siblings.set_accepted(self.shared.checkpoint().accepted_on_resume);
        runs.idle_since = None;
        self.approve_waiting_node(runs);
        for step in runs.active.keys().copied().collect::<Vec<_>>() {
            runs.continue_node_run(step, command.clone()).await;
        }
        self.schedule_recheck(runs).await;
    }

    /// Lets the run of `node` cordon and drain it although a PDB blocks. A postponed node goes next.
    pub(super) async fn unblock_node(&mut self, runs: &mut NodeRuns, node: NodeName, reason: String) {
        let found = self.shared.events.with_roll(|roll| {
            Some((roll.node_runs.iter().find(|node_run| node_run.node == node)?.step, roll.queue.clone()))
        });
        let Some((step, mut queue)) = found else { return };
        let command = RunCommand::Unblock { node, reason };
        self.record_decision(step, command.clone(), ()).await;
        if runs.active.get(&step).is_some_and(|child| child.is_spawned) {
            runs.continue_node_run(step, command.clone()).await;
        }
        // The node run may still be undoing itself in order to be postponed.
        runs.unblocked.insert(step, command);
        if queue.contains(&step) {
            queue.sort_by_key(|queued| *queued != step);
            self.shared.events.emit(RunChange::Queued { queue, postponed: None, why: String::new() }).await;
        }
    }

    /// Returns a roll in a Job to automatic mode after a decision about one node.
    ///
    /// The decision says nothing about the warnings of other nodes, so those are checked again unless the user has
    /// confirmed the next node in spite of them.
    pub(super) async fn continue_unattended(&mut self, runs: &mut NodeRuns) {
        if self.is_in_job() && !self.is_automatic && !self.is_paused {
            self.is_automatic = true;
            if runs.confirmed.is_none() {
                self.schedule_recheck(runs).await;
            }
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
