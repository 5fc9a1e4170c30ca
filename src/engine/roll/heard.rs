//! Forwards events from node runs and handles the cases that the roll can decide without the user.

use super::turns::{TurnAim, TurnResult, Turns};
use crate::domain::guard::Confirmation;
use crate::domain::run::{RunChange, RunEvent, RunState, RunView};
use crate::engine::driver::Driver;

impl Driver {
    /// Dispatches a message from the node run for `step`.
    pub(super) async fn heard(
        &mut self,
        turns: &mut Turns,
        step: usize,
        word: TurnResult,
        is_listening: bool,
    ) {
        self.save_baseline(turns, step).await;
        match word {
            TurnResult::Facts(facts) => self.turn_prepared(turns, step, *facts).await,
            TurnResult::Told(event) => self.heard_of_turn(turns, step, event, is_listening).await,
            TurnResult::Over => {
                self.copy_findings(turns, step).await;
                self.turn_ended(turns, step).await;
            }
        }
    }

    /// Applies `event` to the node run's view and forwards it to the roll's subscribers.
    async fn heard_of_turn(
        &mut self,
        turns: &mut Turns,
        step: usize,
        event: Box<RunEvent>,
        is_listening: bool,
    ) {
        let Some(child) = turns.active.get_mut(&step) else { return };
        match &mut child.view {
            Some(view) => view.apply(&event),
            None => child.view = RunView::begin(&event),
        }
        let state = match &event.change {
            RunChange::State { state, .. } => Some(*state),
            _ => None,
        };
        let child = event;
        match &child.change {
            RunChange::Progressed { .. } | RunChange::Probed { .. } => {
                self.shared.events.pass(RunChange::Child { step, child });
            }
            _ => self.shared.events.emit(RunChange::Child { step, child }).await,
        }
        let Some(state) = state else { return };
        turns.is_due = true;
        if matches!(state, RunState::Failed | RunState::Waiting | RunState::Paused) {
            self.turn_is_stuck(turns, step, is_listening).await;
        }
    }

    /// Handles a node run that is waiting for a decision.
    ///
    /// With `--yes`, a worker is postponed once if nothing irreversible has started. With `--keep-going`, a failed run
    /// is left as it is. In all other cases the roll stops for confirmation.
    async fn turn_is_stuck(&mut self, turns: &mut Turns, step: usize, is_listening: bool) {
        let keeps_going = self.keeps_going();
        let is_by_flag = matches!(self.shared.permit.confirmation(), Confirmation::Flag { .. });
        let (is_worker, postponed) = self
            .shared
            .events
            .look(|view| {
                let turn = view.roll.as_ref()?.turn(step)?;
                let is_worker = turn.group != crate::domain::roll::RollGroup::ControlPlane;
                Some((is_worker, turn.postponed))
            })
            .flatten()
            .unwrap_or((false, 0));
        let is_paused = self.is_paused;
        let Some(child) = turns.active.get_mut(&step) else { return };
        if !child.is_stuck() {
            return;
        }
        let has_failed = child.state() == RunState::Failed;
        let may_come_last = is_by_flag
            && is_worker
            && postponed == 0
            && !child.has_asked()
            && !child.is_validated()
            && !is_paused;
        let why = child.trouble();
        let is_shut = self.shut(step).await.is_some();
        // Failing probes affect all nodes, so reordering them would not help.
        if may_come_last && !self.is_alarmed() && !is_shut {
            let Some(child) = turns.active.get_mut(&step) else { return };
            child.put_back(TurnAim::Postpone(why)).await;
            return;
        }
        let Some(child) = turns.active.get_mut(&step) else { return };
        if has_failed && keeps_going || !is_listening {
            child.aim = TurnAim::Leave;
            child.commands = None;
            return;
        }
        let text = format!("{}: {why}", child.node);
        self.hold_turns(step, text).await;
    }

    /// Leaves automatic mode, and emits the reason if the roll was automatic or confirmed with a flag.
    pub(super) async fn hold_turns(&mut self, step: usize, why: String) {
        let is_by_flag = matches!(self.shared.permit.confirmation(), Confirmation::Flag { .. });
        if std::mem::replace(&mut self.is_automatic, false) || is_by_flag {
            self.shared.events.emit(RunChange::Held { step, why }).await;
        }
    }
}
