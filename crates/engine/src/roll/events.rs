//! Forwards events from node runs and handles the cases that the roll can decide without the user.

use super::state::{Disposition, NodeRunMessage, NodeRuns};
use crate::Driver;
use pitstop_domain::{Hold, RollGroup, RunChange, RunEvent, RunState, RunView};

impl Driver {
    /// Dispatches a message from the node run for `step`.
    pub(super) async fn handle_node_message(
        &mut self,
        runs: &mut NodeRuns,
        step: usize,
        message: NodeRunMessage,
    ) {
        self.save_baseline(runs, step).await;
        match message {
            NodeRunMessage::Prepared(facts) => self.handle_plan_input(runs, step, *facts).await,
            NodeRunMessage::Event(event) => self.handle_node_event(runs, step, event).await,
            NodeRunMessage::Exited => {
                self.copy_findings(runs, step).await;
                self.handle_node_run_exit(runs, step).await;
            }
        }
    }

    /// Applies `event` to the node run's view and forwards it to the roll's subscribers.
    async fn handle_node_event(&mut self, runs: &mut NodeRuns, step: usize, event: Box<RunEvent>) {
        let Some(child) = runs.active.get_mut(&step) else { return };
        match &mut child.view {
            Some(view) => view.apply(&event),
            None => child.view = RunView::from_first_event(&event),
        }
        let state = match &event.change {
            RunChange::State { state, .. } => Some(*state),
            _ => None,
        };

        let is_transient = matches!(event.change, RunChange::Progressed { .. } | RunChange::Probed { .. });
        let change = RunChange::Child { step, child: event };
        if is_transient {
            self.shared.events.try_emit(change);
        } else {
            self.shared.events.emit(change).await;
        }
        let Some(state) = state else { return };
        runs.needs_scheduling = true;
        if matches!(state, RunState::Failed | RunState::Waiting | RunState::Paused) {
            self.handle_stuck_node_run(runs, step).await;
        }
    }

    /// Handles a node run that is waiting for a decision.
    ///
    /// With `--yes`, a worker is postponed once if nothing irreversible has started. With `--keep-going`, a failed run
    /// is left as it is. In all other cases the roll stops for confirmation.
    async fn handle_stuck_node_run(&mut self, runs: &mut NodeRuns, step: usize) {
        if self.is_winding_down(runs) {
            return self.release_stuck_nodes(runs).await;
        }
        let keep_going = self.continues_after_failure();
        let is_new_worker = self.shared.events.with_roll(|roll| {
            roll.node_run(step).map(|node| node.group != RollGroup::ControlPlane && node.postponed == 0)
        });
        let Some(child) = runs.active.get_mut(&step) else { return };
        if !child.is_stuck() {
            return;
        }
        let has_failed = child.state() == RunState::Failed;
        let can_postpone = self.shared.is_confirmed_by_flag()
            && is_new_worker == Some(true)
            && !child.has_sent_request()
            && !child.has_started_validation()
            && !self.is_paused;
        let reason = child.stop_reason();
        let is_window_closed = self.window_blocker(step).await.is_some();
        let Some(child) = runs.active.get_mut(&step) else { return };
        // Failing probes affect all nodes, so reordering them would not help.
        if can_postpone && !self.is_alarmed() && !is_window_closed {
            return child.undo(Disposition::Postpone(reason)).await;
        }
        if has_failed && keep_going || !runs.accepts_commands {
            child.disposition = Disposition::Detach;
            child.commands = None;
            return;
        }
        let (node, own_reason) = (child.node.clone(), child.view.as_ref().and_then(RunView::hold_reason));
        self.hold_roll(step, Hold::NodeStopped { node, cause: reason, reason: own_reason, has_failed }).await;
    }

    /// Leaves automatic mode, and emits the reason if the roll was automatic or confirmed with a flag.
    pub(super) async fn hold_roll(&mut self, step: usize, hold: Hold) {
        if std::mem::replace(&mut self.is_automatic, false) || self.shared.is_confirmed_by_flag() {
            self.shared.events.emit(hold.at(step)).await;
        }
    }
}
