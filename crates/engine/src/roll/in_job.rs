//! What a roll does differently in a Job: it services the runner's node last, and leaves no node waiting when the runner
//! stops.

use super::schedule::NextNode;
use super::state::{Disposition, NodeRuns};
use crate::Driver;
use crate::runner::is_committed;
use pitstop_domain::{NodeRunView, RollGroup, RollView, RunChange, RunCommand, RunState, RunView};

impl Driver {
    fn is_own_node(&self, node_run: &NodeRunView) -> bool {
        self.shared.backends.settings.runner.as_ref().is_some_and(|runner| runner.node == node_run.node)
    }

    /// Moves the runner's node to the end of the queue if it is an untouched worker. A successor can land on any node,
    /// including the canary.
    pub(super) async fn requeue_own_worker(&self) {
        let reorder = |roll: &RollView| {
            let own = roll.node_runs.iter().find(|node_run| self.is_own_node(node_run))?;
            let position = roll.queue.iter().position(|step| *step == own.step)?;
            let mut queue = roll.queue.clone();
            queue[position..].rotate_left(1);
            (own.group != RollGroup::ControlPlane && own.run.is_none() && queue != roll.queue)
                .then_some(queue)
        };
        if let Some(queue) = self.shared.events.with_roll(reorder) {
            self.shared.events.emit(RunChange::Queued { queue, postponed: None, why: String::new() }).await;
        }
    }

    /// Removes the runner's node from `candidates` if there are others. If there are none, waits for the active nodes, so that
    /// the handover interrupts nothing.
    pub(super) fn defer_own_node(
        &self,
        candidates: &mut Vec<&NodeRunView>,
        runs: &NodeRuns,
    ) -> Option<NextNode> {
        if candidates.iter().any(|node_run| !self.is_own_node(node_run)) {
            candidates.retain(|node_run| !self.is_own_node(node_run));
            return None;
        }
        (!candidates.is_empty() && !runs.active.is_empty())
            .then(|| NextNode::Wait(String::new(), None, false))
    }

    /// Returns whether the runner has stopped waiting for commands. No further node starts then.
    pub(super) fn is_winding_down(&self, runs: &NodeRuns) -> bool {
        self.is_in_job() && !runs.accepts_commands
    }

    /// Ends the node runs that wait for a decision that can no longer arrive.
    ///
    /// A Job returns the node to service if it can: it undoes the run or, if that is too late, completes a run that was
    /// merely paused. In all other cases the run is left as it is.
    pub(super) async fn release_stuck_nodes(&self, runs: &mut NodeRuns) {
        for child in runs.active.values_mut().filter(|child| child.is_stuck()) {
            if self.is_in_job() && !child.view.as_ref().is_some_and(is_committed) {
                child.undo(Disposition::Postpone(child.stop_reason())).await;
                continue;
            }
            let is_only_paused = |view: &&RunView| view.state == RunState::Paused && view.held.is_none();
            let paused_at = child.view.as_ref().filter(is_only_paused).and_then(RunView::current);
            if let Some(index) = paused_at.filter(|_| self.is_in_job()) {
                child.send_command(RunCommand::Confirm(index)).await;
            }
            child.disposition = Disposition::Detach;
            child.commands = None;
        }
    }
}
