//! Services many nodes, each in its own run, with as many at a time as may be unavailable.
//!
//! The driver executes a roll's plan like any other until it reaches the per-node steps. This module then starts the
//! node runs, handles their events and forwards commands to them. Cluster health is checked before each node starts,
//! and again by the checks of the node's own run.

mod child;
mod earlier;
mod estimate;
mod forecast;
mod heard;
mod open;
mod orders;
mod put_off;
mod recheck;
mod remaining;
mod turns;
mod undo;

pub use estimate::{RollEstimate, estimate};
pub use forecast::{RollForecast, roll_forecast};
pub(super) use forecast::{predict, without_skipped};
pub(super) use undo::put_back_turn;

use super::driver::{Driver, probe_alarm};
use crate::backend::clock::now;
use crate::domain::plan::StepKind;
use crate::domain::roll::{RollAction, RollGroup, TurnView};
use crate::domain::run::{RunChange, RunState, RunView, StepState};
use crate::domain::time::Stamp;
use earlier::HowLeft;
use std::time::Duration;
use turns::Turns;

/// How the per-node phase of a roll ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RollStep {
    /// Every node run has ended. The flag is set if any of them failed.
    Over(bool),
    /// The roll must be undone. The active node runs have already undone their changes.
    Aborted,
    /// A node run failed and no user is available to decide how to continue.
    Failed,
    Interrupted,
}

impl Driver {
    /// Drives the node runs until they have all ended or the roll stops.
    pub(super) async fn turns(&mut self) -> RollStep {
        let mut turns = self.begin_turns().await;
        let mut is_listening = true;
        let mut wake = None;
        loop {
            if std::mem::take(&mut turns.is_due) {
                wake = self.open(&mut turns).await;
            }
            if let Some(end) = self.end_of_turns(&turns, is_listening) {
                self.pace(&mut turns, String::new(), None, None).await;
                return end;
            }
            self.show_state(&turns).await;
            tokio::select! {
                biased;
                () = self.cancel.cancelled() => return self.interrupt_turns(turns).await,
                () = self.shared.hand_over.cancelled(), if !turns.is_handing => turns.hand_over(),
                order = self.orders.recv(), if is_listening => {
                    turns.is_due = true;
                    if let Some(order) = order {
                        self.turn_order(&mut turns, order).await;
                    } else {
                        is_listening = false;
                        // No more commands can arrive, so leave the waiting runs in their current state.
                        for child in turns.active.values_mut().filter(|child| child.is_stuck()) {
                            child.aim = turns::TurnAim::Leave;
                            child.commands = None;
                        }
                    }
                }
                Some((step, word)) = turns.heard.recv() => {
                    self.heard(&mut turns, step, word, is_listening).await;
                }
                why = probe_alarm(&mut self.beside) => {
                    let at = turns.active.keys().next().copied().or(self.first_queued()).unwrap_or(0);
                    self.alarmed(at, why).await;
                    turns.is_due = true;
                }
                () = until(wake) => turns.is_due = true,
            }
        }
    }

    /// Resumes the node runs of an earlier process that cannot wait.
    ///
    /// The other runs that it started stay at the head of the queue and pass the usual checks before they resume.
    async fn begin_turns(&mut self) -> Turns {
        let mut turns = Turns::new();
        let view = self.shared.events.view();
        let Some(roll) = view.as_ref().and_then(|view| view.roll.as_deref()) else { return turns };
        // If another worker had started, the earlier process was already past the canary.
        turns.is_released =
            roll.turns.iter().any(|turn| turn.group == RollGroup::Workers && turn.began.is_some());
        turns.siblings.restore(self.shared.checkpoint());
        let mut asked: Vec<&TurnView> = Vec::new();
        for turn in roll.turns.iter().filter(|turn| turn.run.is_some() && roll.queue.contains(&turn.step)) {
            match self.how_left(turn) {
                HowLeft::Queued => {}
                HowLeft::Asked => asked.push(turn),
                HowLeft::AtOnce => self.begin_turn(&mut turns, turn.step).await,
            }
        }
        // Resume one group at a time, and one node at a time outside the worker group.
        let group = asked.iter().map(|turn| turn.group).min();
        let most = if group == Some(RollGroup::Workers) { usize::MAX } else { 1 };
        for turn in asked.iter().filter(|turn| Some(turn.group) == group).take(most) {
            self.begin_turn(&mut turns, turn.step).await;
        }
        self.schedule_recheck(&mut turns).await;
        turns
    }

    /// Returns the outcome of the per-node phase, or `None` if it has not ended.
    fn end_of_turns(&self, turns: &Turns, is_listening: bool) -> Option<RollStep> {
        if !turns.active.is_empty() {
            return None;
        }
        if turns.is_ending {
            return Some(RollStep::Aborted);
        }
        let is_flawed = !turns.failed.is_empty();
        if is_flawed && !self.keeps_going() {
            return Some(RollStep::Failed);
        }
        let is_empty =
            self.shared.events.look(|view| view.roll.as_ref().is_none_or(|roll| roll.queue.is_empty()));
        if is_empty.unwrap_or(true) {
            return Some(RollStep::Over(is_flawed));
        }
        if turns.is_handing {
            return Some(RollStep::Interrupted);
        }
        let waits = matches!(self.state, Some((RunState::Waiting | RunState::Paused, _)));
        (!is_listening && waits).then_some(RollStep::Interrupted)
    }

    /// Returns whether the remaining nodes continue after a failure.
    ///
    /// In an upgrade they do so only once the control plane is done, because a kubelet must never be newer than an API
    /// server.
    fn keeps_going(&self) -> bool {
        let Some(roll) = &self.shared.plan.roll else { return false };
        let is_upgrade = matches!(roll.options.action, RollAction::Upgrade(_));
        roll.options.keep_going && !(is_upgrade && self.has_planes_left())
    }

    fn has_planes_left(&self) -> bool {
        let is_left = |view: &RunView, turn: &TurnView| {
            let state = view.steps.get(turn.step).map(|step| &step.state);
            turn.group == RollGroup::ControlPlane && !state.is_some_and(StepState::is_done)
        };
        let look =
            |view: &RunView| view.roll.iter().flat_map(|roll| &roll.turns).any(|turn| is_left(view, turn));
        self.shared.events.look(look).unwrap_or(true)
    }

    /// Derives the roll's state from its node runs and publishes it.
    async fn show_state(&mut self, turns: &Turns) {
        let next = turns.paced.as_ref().and_then(|(.., next)| *next);
        let state = match turns.stuck().map(|(_, child)| child.state()) {
            Some(RunState::Failed) => RunState::Failed,
            Some(_) if self.is_paused => RunState::Paused,
            Some(_) => RunState::Waiting,
            None if next.is_some() && self.is_paused => RunState::Paused,
            None if next.is_some() => RunState::Waiting,
            None => RunState::Running,
        };
        self.enter(state).await;
    }

    /// Publishes what the roll is waiting for, unless that is unchanged.
    async fn pace(&mut self, turns: &mut Turns, text: String, until: Option<Stamp>, next: Option<usize>) {
        let told = (text, until, next);
        if turns.paced.as_ref() == Some(&told) {
            return;
        }
        let (text, until, next) = told.clone();
        turns.paced = Some(told);
        self.shared.events.emit(RunChange::Paced { text, until, next }).await;
    }

    /// Cancels the active node runs and waits for them to exit.
    async fn interrupt_turns(&mut self, mut turns: Turns) -> RollStep {
        for child in turns.active.values_mut() {
            child.aim = turns::TurnAim::Leave;
            child.cancel.cancel();
        }
        while !turns.active.is_empty() {
            let Some((step, word)) = turns.heard.recv().await else { break };
            self.heard(&mut turns, step, word, false).await;
        }
        RollStep::Interrupted
    }

    /// Returns the index of the first step after the per-node steps that start at `first`.
    pub(super) fn behind_turns(&self, first: usize) -> usize {
        let steps = self.shared.plan.steps.iter().skip(first);
        first + steps.take_while(|step| step.kind == StepKind::Turn).count()
    }
}

/// Sleeps until `wake`, or forever if it is `None`.
async fn until(wake: Option<Stamp>) {
    match wake {
        Some(at) => tokio::time::sleep(at.since(now()).max(Duration::from_millis(1))).await,
        None => std::future::pending().await,
    }
}
