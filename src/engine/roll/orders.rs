//! Handles user commands sent to a roll: confirming, skipping, postponing or aborting nodes, and changing the pauses.

use super::turns::{TurnAim, Turns};
use crate::domain::run::{Outcome, RunChange, RunCommand, RunState};
use crate::engine::driver::Driver;

impl Driver {
    /// Handles `command`. Commands that do not apply to a roll are ignored.
    pub(super) async fn turn_order(&mut self, turns: &mut Turns, order: RunCommand) {
        // Force the state to be published again, even if unchanged, so that the client prompts again.
        self.state = None;
        let stuck = turns.stuck().map(|(step, _)| step);
        match order {
            RunCommand::Confirm(step) => self.confirm_turn(turns, step).await,
            RunCommand::Automatic => self.automatic_turns(turns).await,
            RunCommand::Pause => {
                let at = stuck.or_else(|| turns.active.keys().next().copied()).unwrap_or(0);
                self.pause(at).await;
                for child in turns.active.values() {
                    child.tell(RunCommand::Pause).await;
                }
            }
            RunCommand::Retry => {
                if let Some(step) = stuck {
                    self.tell_turn(turns, step, RunCommand::Retry).await;
                }
            }
            RunCommand::Skip => {
                let waits = turns.paced.as_ref().and_then(|(.., next)| *next);
                if let Some(step) = stuck.or(waits) {
                    self.leave_out(turns, step).await;
                }
            }
            RunCommand::Abort => {
                let at =
                    stuck.or_else(|| turns.active.keys().next().copied()).or(self.first_turn()).unwrap_or(0);
                self.decided(at, RunCommand::Abort, ()).await;
                turns.is_ending = true;
                for child in turns.active.values_mut() {
                    child.put_back(TurnAim::Abort).await;
                }
            }
            RunCommand::Interval { role, quiet } => {
                let at = self.first_turn().unwrap_or(0);
                self.decided(at, RunCommand::Interval { role, quiet }, ()).await;
            }
            RunCommand::Postpone(step) => self.postpone(turns, step).await,
            RunCommand::HandOver => self.shared.hand_over.cancel(),
            RunCommand::Turn { step, order } => self.tell_turn(turns, step, *order).await,
            RunCommand::Accept { step, gate, reason } => self.accept(step, gate, reason).await,
            RunCommand::Settle(_) | RunCommand::Extend { .. } | RunCommand::Named { .. } => {}
        }
    }

    fn first_turn(&self) -> Option<usize> {
        self.shared.events.look(|view| Some(view.roll.as_ref()?.turns.first()?.step)).flatten()
    }

    /// Confirms the current step of a waiting node run, or the start of the next node.
    async fn confirm_turn(&mut self, turns: &mut Turns, step: usize) {
        if let Some(child) = turns.active.get(&step) {
            let at = child.view.as_ref().and_then(|view| view.current());
            if let (true, Some(at)) = (child.is_stuck(), at) {
                self.tell_turn(turns, step, RunCommand::Confirm(at)).await;
            }
            return;
        }
        let waits = turns.paced.as_ref().and_then(|(.., next)| *next);
        if waits == Some(step) {
            self.is_paused = false;
            turns.confirmed = Some(step);
            self.decided(step, RunCommand::Confirm(step), ()).await;
        }
    }

    /// Switches the roll and its active node runs to automatic mode, unless that is currently not allowed.
    async fn automatic_turns(&mut self, turns: &mut Turns) {
        let waits = turns.paced.as_ref().and_then(|(.., next)| *next);
        let at = turns.stuck().map(|(step, _)| step).or(waits).or(self.first_turn()).unwrap_or(0);
        if let Some(why) = self.closed(at).await {
            self.shared.events.emit(RunChange::Noted { step: at, text: why, warn: true }).await;
            return;
        }
        // Switching to automatic mode counts as confirming the canary.
        turns.is_released |= waits.is_some();
        self.go_on(at).await;
        for child in turns.active.values_mut().filter(|child| child.state() != RunState::Failed) {
            child.tell(RunCommand::Automatic).await;
            // Assume that it is running until it reports otherwise, so that the user is not prompted twice.
            if let Some(view) = &mut child.view {
                view.state = RunState::Running;
            }
        }
    }

    /// Forwards a command to the node run for `step`.
    async fn tell_turn(&mut self, turns: &mut Turns, step: usize, order: RunCommand) {
        let Some(child) = turns.active.get_mut(&step) else { return };
        // Journal the command first so that a resumed roll can see it.
        self.decided(step, RunCommand::Turn { step, order: Box::new(order.clone()) }, ()).await;
        match order {
            RunCommand::Abort => child.put_back(TurnAim::LeaveOut).await,
            order => child.tell(order).await,
        }
    }

    /// Excludes a node from this roll and undoes whatever its run has done.
    async fn leave_out(&mut self, turns: &mut Turns, step: usize) {
        self.decided(step, RunCommand::Skip, ()).await;
        match turns.active.get_mut(&step) {
            Some(child) => child.put_back(TurnAim::LeaveOut).await,
            None => self.pass_over(step, Outcome::left_out()).await,
        }
    }

    /// Moves a node to the end of the queue, undoing its run if it is active. Refused once its reboot was requested.
    async fn postpone(&mut self, turns: &mut Turns, step: usize) {
        let queued =
            self.shared.events.look(|view| view.roll.as_ref().is_some_and(|roll| roll.queue.contains(&step)));
        let name = self.shared.plan.steps.get(step).and_then(|step| step.node.clone());
        let name = name.map_or_else(String::new, |node| node.0.into());
        if let Some(child) = turns.active.get_mut(&step) {
            if child.has_asked() {
                let text = format!("{name} cannot be postponed: its patch or reboot has started");
                self.shared.events.emit(RunChange::Noted { step, text, warn: true }).await;
                return;
            }
            self.decided(step, RunCommand::Postpone(step), ()).await;
            child.put_back(TurnAim::Postpone("as you chose".to_owned())).await;
        } else if queued == Some(true) {
            self.decided(step, RunCommand::Postpone(step), ()).await;
            self.put_last(step, format!("{name} comes last, as you chose")).await;
        }
    }
}
