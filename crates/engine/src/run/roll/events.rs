//! Forwards events from node runs and handles the cases that the roll can decide without the user.

use super::Roll;
use super::relapse::RelapseCheck;
use super::state::{Disposition, NodeRun, NodeRunMessage};
use pitstop_domain::run::policy::{Abandoned, NodeAction, NodeStop, Trigger, when_node_abandoned};
use pitstop_domain::{Hold, RunChange, RunCommand, RunEvent, RunState, RunView, StepKind};

impl Roll<'_> {
    /// Dispatches a message from the node run for `step`.
    pub(super) async fn handle_node_message(&mut self, step: usize, message: NodeRunMessage) {
        self.save_baseline(step).await;
        match message {
            NodeRunMessage::Prepared(facts) => self.handle_plan_input(step, *facts).await,
            NodeRunMessage::Event(event) => self.handle_node_event(step, event).await,
            NodeRunMessage::Exited => {
                self.copy_findings(step).await;
                self.handle_node_run_exit(step).await;
            }
        }
    }

    /// Applies `event` to the node run's view and forwards it to the roll's subscribers.
    async fn handle_node_event(&mut self, step: usize, event: Box<RunEvent>) {
        let Some(child) = self.runs.active.get_mut(&step) else { return };
        RunView::observe(&mut child.view, &event);
        // The node receives pods before its run ends.
        if matches!(event.change, RunChange::StepEnded { .. })
            && child.view.as_ref().is_some_and(|view| view.has_completed(StepKind::Verify))
        {
            self.runs.state.add_serviced([child.node.clone()]);
        }
        if let (RunChange::Finished { .. }, Some(view)) = (&event.change, &child.view) {
            self.driver.impact.add_node_run(&self.shared, view);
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
        self.runs.needs_scheduling = true;
        if matches!(state, RunState::Failed | RunState::Waiting | RunState::Paused) {
            self.handle_stuck_node_run(step).await;
        }
    }

    /// Handles a node run that is waiting for a decision.
    async fn handle_stuck_node_run(&mut self, step: usize) {
        if self.withhold_for_relapse(step).await {
            return;
        }
        if self.status().is_winding_down() {
            return self.release_stuck_nodes().await;
        }
        if !self.runs.active.get(&step).is_some_and(NodeRun::is_stuck) {
            return;
        }

        let is_window_closed = self.driver.window_blocker(step).await.is_some();
        let affects_all_nodes =
            is_window_closed || self.driver.is_alarmed() || self.driver.control.is_paused();
        let keeps_going = self.keeps_going();
        let who = self.shared.attendance;
        let Some(child) = self.runs.active.get_mut(&step) else { return };
        let may_postpone = self
            .shared
            .events
            .with_roll(|roll| Some(roll.may_postpone(roll.node_run(step)?, child.view.as_ref(), who)));

        let stop = NodeStop {
            who,
            has_failed: child.state() == RunState::Failed,
            may_postpone: may_postpone == Some(true),
            can_be_postponed: child.view.as_ref().is_none_or(RunView::can_be_postponed),
            affects_all_nodes,
            keeps_going,
            is_abandoned: self.runs.is_abandoned,
        };

        let cause = child.stop_reason();
        match stop.action() {
            NodeAction::Postpone => child.undo(Disposition::Postpone(cause)).await,
            NodeAction::Leave => child.detach(),
            NodeAction::Hold => {
                let node = child.node.clone();
                let reason = child.view.as_ref().and_then(RunView::hold_reason);
                self.hold_roll(step, Hold::NodeStopped { node, cause, reason, has_failed: stop.has_failed })
                    .await;
            }
        }
    }

    /// Returns a node to service if the failure of an application has stopped its run, and then stops the roll. Any
    /// other node would meet the same failure.
    async fn withhold_for_relapse(&mut self, step: usize) -> bool {
        let Some(child) = self.runs.active.get_mut(&step).filter(|child| child.is_stuck()) else {
            return false;
        };
        let uncommitted = child.view.as_ref().filter(|view| !view.is_committed());
        let Some(gate) = uncommitted.and_then(RunView::relapse).cloned() else { return false };

        child.undo(Disposition::Postpone(gate.evidence.clone())).await;
        self.runs.relapse = RelapseCheck::Withheld { step, gate: Box::new(gate) };
        true
    }

    /// Ends the node runs that wait for a decision that can no longer arrive.
    pub(super) async fn release_stuck_nodes(&mut self) {
        for child in self.runs.active.values_mut().filter(|child| child.is_stuck()) {
            let Some(view) = &child.view else { continue };
            match when_node_abandoned(view, self.shared.attendance) {
                Abandoned::Undo => child.undo(Disposition::Postpone(child.stop_reason())).await,
                Abandoned::Complete => {
                    if let Some(index) = view.current() {
                        child.send_command(RunCommand::Confirm(index)).await;
                    }
                    child.detach();
                }
                Abandoned::Leave => child.detach(),
            }
        }
    }

    /// Leaves automatic mode. The hold is reported unless a user is confirming each node anyway.
    pub(super) async fn hold_roll(&mut self, step: usize, hold: Hold) {
        let is_reported = self.driver.control.is_unprompted();
        self.driver.control.apply(Trigger::Stopped);
        if is_reported {
            self.shared.events.emit(hold.at(step)).await;
        }
    }
}
