//! Forwards events from node runs and handles the cases that the roll can decide without the user.

use super::state::{Disposition, NodeRunMessage, NodeRuns};
use crate::Driver;
use pitstop_domain::{Confirmation, RunChange, RunEvent, RunState, RunView};

impl Driver {
    /// Dispatches a message from the node run for `step`.
    pub(super) async fn handle_node_message(
        &mut self,
        runs: &mut NodeRuns,
        step: usize,
        message: NodeRunMessage,
        accepts_commands: bool,
    ) {
        self.save_baseline(runs, step).await;
        match message {
            NodeRunMessage::Prepared(facts) => self.handle_plan_input(runs, step, *facts).await,
            NodeRunMessage::Event(event) => self.handle_node_event(runs, step, event, accepts_commands).await,
            NodeRunMessage::Exited => {
                self.copy_findings(runs, step).await;
                self.handle_node_run_exit(runs, step).await;
            }
        }
    }

    /// Applies `event` to the node run's view and forwards it to the roll's subscribers.
    async fn handle_node_event(
        &mut self,
        runs: &mut NodeRuns,
        step: usize,
        event: Box<RunEvent>,
        accepts_commands: bool,
    ) {
        let Some(child) = runs.active.get_mut(&step) else { return };
        match &mut child.view {
            Some(view) => view.apply(&event),
            None => child.view = RunView::from_first_event(&event),
        }
        let state = match &event.change {
            RunChange::State { state, .. } => Some(*state),
            _ => None,
        };
        let child = event;
        match &child.change {
            RunChange::Progressed { .. } | RunChange::Probed { .. } => {
                self.shared.events.try_emit(RunChange::Child { step, child });
            }
            _ => self.shared.events.emit(RunChange::Child { step, child }).await,
        }
        let Some(state) = state else { return };
        runs.needs_scheduling = true;
        if matches!(state, RunState::Failed | RunState::Waiting | RunState::Paused) {
            self.handle_stuck_node_run(runs, step, accepts_commands).await;
        }
    }

    /// Handles a node run that is waiting for a decision.
    ///
    /// With `--yes`, a worker is postponed once if nothing irreversible has started. With `--keep-going`, a failed run
    /// is left as it is. In all other cases the roll stops for confirmation.
    async fn handle_stuck_node_run(&mut self, runs: &mut NodeRuns, step: usize, accepts_commands: bool) {
        let keep_going = self.continues_after_failure();
        let is_preconfirmed = matches!(self.shared.permit.confirmation(), Confirmation::Flag { .. });
        let (is_worker, postponed) = self
            .shared
            .events
            .with_view(|view| {
                let node_run = view.roll.as_ref()?.node_run(step)?;
                let is_worker = node_run.group != pitstop_domain::roll::RollGroup::ControlPlane;
                Some((is_worker, node_run.postponed))
            })
            .flatten()
            .unwrap_or((false, 0));
        let is_paused = self.is_paused;
        let Some(child) = runs.active.get_mut(&step) else { return };
        if !child.is_stuck() {
            return;
        }
        let has_failed = child.state() == RunState::Failed;
        let can_postpone = is_preconfirmed
            && is_worker
            && postponed == 0
            && !child.has_sent_request()
            && !child.has_started_validation()
            && !is_paused;
        let reason = child.stop_reason();
        let is_window_closed = self.window_blocker(step).await.is_some();
        // Failing probes affect all nodes, so reordering them would not help.
        if can_postpone && !self.is_alarmed() && !is_window_closed {
            let Some(child) = runs.active.get_mut(&step) else { return };
            child.undo(Disposition::Postpone(reason)).await;
            return;
        }
        let Some(child) = runs.active.get_mut(&step) else { return };
        if has_failed && keep_going || !accepts_commands {
            child.disposition = Disposition::Detach;
            child.commands = None;
            return;
        }
        let text = format!("{}: {reason}", child.node);
        self.hold_roll(step, text, has_failed).await;
    }

    /// Leaves automatic mode, and emits the reason if the roll was automatic or confirmed with a flag.
    /// `is_repeat` is whether the reason only repeats the outcome of a step.
    pub(super) async fn hold_roll(&mut self, step: usize, reason: String, is_repeat: bool) {
        let is_preconfirmed = matches!(self.shared.permit.confirmation(), Confirmation::Flag { .. });
        if std::mem::replace(&mut self.is_automatic, false) || is_preconfirmed {
            self.shared.events.emit(RunChange::Held { step, why: reason, is_repeat }).await;
        }
    }
}
