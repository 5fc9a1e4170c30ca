//! Handles user commands: confirmation before a step, the decision after a failure, and commands at any other time.

use super::Driver;
use crate::backend::clock::now;
use crate::domain::gate::GateId;
use crate::domain::plan::{Step, StepKind};
use crate::domain::run::{RunChange, RunCommand, RunState};
use crate::domain::time::spoken;
use std::time::Duration;

/// The decision on a step that is waiting or has failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Decision {
    Go,
    LeaveOut,
    Abort,
    /// The command channel was closed, so the run ends as it is.
    Leave,
    Interrupt,
}

impl Driver {
    /// Returns whether a step must be confirmed before it starts.
    fn waits_for_a_word(&self, kind: Option<StepKind>) -> bool {
        let is_doubtful = self.is_doubtful && kind.is_some_and(StepKind::changes);
        // Undoing a node run is part of the roll's undo, which is already confirmed.
        let asks =
            if self.is_undoing { self.shared.plan.parent.is_none() } else { self.asks() || is_doubtful };
        // Only the user can confirm that a manual step is done.
        kind == Some(StepKind::ByHand)
            || !kind.is_some_and(StepKind::follows) && (self.is_paused || (asks && !self.is_automatic))
    }

    /// Applies pending commands, then waits for confirmation of step `index` if it needs one.
    pub(super) async fn before(&mut self, index: usize) -> Decision {
        loop {
            let order = match self.orders.try_recv() {
                Ok(order) => Some(order),
                Err(_) => self.outwait(index).await,
            };
            let Some(order) = order else { break };
            match order {
                RunCommand::Abort => return self.decided(index, RunCommand::Abort, Decision::Abort).await,
                RunCommand::Pause => self.pause(index).await,
                RunCommand::Automatic => self.go_on(index).await,
                RunCommand::Settle(quiet) => self.settle(index, quiet).await,
                RunCommand::HandOver => self.shared.hand_over.cancel(),
                _ => {}
            }
        }
        let is_held = self.hold(index).await || self.hold_by_probes(index).await;
        let kind = self.step(index).map(|step| step.kind);
        let waits = is_held || self.waits_for_a_word(kind);
        if self.cancel.is_cancelled() || self.shared.hand_over.is_cancelled() {
            return Decision::Interrupt;
        }
        if !waits {
            return Decision::Go;
        }
        self.enter(if self.is_paused { RunState::Paused } else { RunState::Waiting }).await;
        loop {
            let order = match self.enough(index).await {
                Err(decision) => return decision,
                Ok(order) => order,
            };
            match order {
                RunCommand::Confirm(step) | RunCommand::Named { step, .. } if step == index => {
                    self.is_paused = false;
                    self.is_doubtful = false;
                    self.alarm = None;
                    return self.decided(index, order, Decision::Go).await;
                }
                RunCommand::Automatic => {
                    if let Some(why) = self.closed(index).await {
                        self.refuse(index, why).await;
                    } else {
                        self.go_on(index).await;
                        return Decision::Go;
                    }
                }
                RunCommand::Skip if self.may_skip(index) => {
                    return self.decided(index, order, Decision::LeaveOut).await;
                }
                RunCommand::Abort if !self.is_undoing => {
                    return self.decided(index, order, Decision::Abort).await;
                }
                RunCommand::Pause => {
                    self.pause(index).await;
                    self.enter(RunState::Paused).await;
                }
                other => self.aside(index, other).await,
            }
        }
    }

    /// Turns off automatic mode and waits for the user to retry, skip or abort a failed step.
    pub(super) async fn after_failure(&mut self, index: usize) -> Decision {
        self.is_automatic = false;
        self.enter(RunState::Failed).await;
        loop {
            let order = match self.order().await {
                Err(decision) => return decision,
                Ok(order) => order,
            };
            match order {
                RunCommand::Retry => return self.decided(index, order, Decision::Go).await,
                RunCommand::Skip if self.may_skip(index) => {
                    return self.decided(index, order, Decision::LeaveOut).await;
                }
                RunCommand::Abort => return self.decided(index, order, Decision::Abort).await,
                other => self.aside(index, other).await,
            }
        }
    }

    /// Handles a command that does not advance the run, ignoring any that do not apply.
    pub(super) async fn aside(&mut self, index: usize, order: RunCommand) {
        match order {
            RunCommand::Skip => {
                let name = self.step(index).map_or("the step", |step| step.kind.label());
                self.refuse(index, format!("{name} cannot be skipped")).await;
            }
            RunCommand::Accept { step, gate, reason } if step == index => {
                self.accept(index, gate, reason).await;
            }
            RunCommand::Settle(quiet) => self.settle(index, quiet).await,
            RunCommand::HandOver => self.shared.hand_over.cancel(),
            _ => {}
        }
    }

    /// Receives the next command, rejecting confirmations that do not meet the step's requirements.
    async fn enough(&mut self, index: usize) -> Result<RunCommand, Decision> {
        loop {
            let order = self.order().await?;
            match self.too_little(index, &order) {
                Some(why) => self.refuse(index, why).await,
                None => return Ok(order),
            }
        }
    }

    /// Returns why `command` cannot start the step: it is too early, or the required name was not typed.
    fn too_little(&self, index: usize, order: &RunCommand) -> Option<String> {
        let begins =
            matches!(order, RunCommand::Confirm(_) | RunCommand::Named { .. } | RunCommand::Automatic);
        let step = self.step(index).filter(|_| begins)?;
        let id = &self.shared.run;
        let now = now();
        if let Some(day) = step.not_before.filter(|day| now < *day) {
            let (day, left) = (day.day(), spoken(day.since(now)));
            return Some(format!(
                "not before {day}, {left} from now; then resume it: {}",
                crate::cmd!("pitstop runs resume {}", id)
            ));
        }
        let name = step.typed?;
        let is_named = matches!(order, RunCommand::Named { name: typed, .. } if *typed == name);
        (!is_named).then(|| {
            format!("type {name} to confirm it, in a terminal: {}", crate::cmd!("pitstop runs resume {}", id))
        })
    }

    fn may_skip(&self, index: usize) -> bool {
        self.step(index).is_some_and(|step| step.may_skip)
    }

    fn step(&self, index: usize) -> Option<Step> {
        Some(self.shared.events.view()?.steps.get(index)?.step.clone())
    }

    /// Records `command` as a decision and returns `decision`.
    pub(in crate::engine) async fn decided<T>(&self, step: usize, order: RunCommand, decision: T) -> T {
        let by = self.shared.backends.settings.holder.clone();
        self.shared.events.emit(RunChange::Decided { step, order, by }).await;
        decision
    }

    /// Overrides a failed check, provided that it can be overridden and `reason` is not blank.
    pub(in crate::engine) async fn accept(&mut self, index: usize, gate: GateId, reason: String) {
        let Some(view) = self.shared.events.view() else { return };
        let found = view.findings().filter(|(_, gates)| gates.iter().any(|read| read.name == gate));
        let Some((step, _)) = found else {
            return self.refuse(index, format!("gate {gate} did not fail in this step")).await;
        };
        if reason.trim().is_empty() {
            return self.refuse(index, format!("gate {gate} is accepted only with a reason")).await;
        }
        match self.shared.accepted.add(&gate, view.steps[step].step.kind, &reason) {
            Ok(()) => self.decided(index, RunCommand::Accept { step, gate, reason }, ()).await,
            Err(why) => self.refuse(index, format!("gate {gate} cannot be accepted: {}", why.words())).await,
        }
    }

    /// Sets the settle time and records the decision.
    pub(super) async fn settle(&mut self, index: usize, quiet: Duration) {
        self.shared.settle.send_replace(quiet);
        self.decided(index, RunCommand::Settle(quiet), ()).await;
    }

    /// Receives the next command. Fails if the channel is closed or the run is interrupted.
    async fn order(&mut self) -> Result<RunCommand, Decision> {
        tokio::select! {
            biased;
            () = self.cancel.cancelled() => Err(Decision::Interrupt),
            () = self.shared.hand_over.cancelled() => Err(Decision::Interrupt),
            order = self.orders.recv() => order.ok_or(Decision::Leave),
        }
    }

    /// Rejects a command with a warning and re-emits the current state, so that the front end prompts again.
    async fn refuse(&mut self, index: usize, text: String) {
        self.shared.events.emit(RunChange::Noted { step: index, text, warn: true }).await;
        if let Some((state, _)) = self.state.take() {
            self.enter(state).await;
        }
    }

    /// Turns off automatic mode and pauses the run before its next step.
    pub(in crate::engine) async fn pause(&mut self, index: usize) {
        self.is_automatic = false;
        self.is_paused = true;
        self.decided(index, RunCommand::Pause, ()).await;
    }

    /// Turns on automatic mode, clearing any pause and probe alarm.
    pub(in crate::engine) async fn go_on(&mut self, index: usize) {
        self.is_automatic = true;
        self.is_paused = false;
        self.alarm = None;
        self.decided(index, RunCommand::Automatic, ()).await;
    }
}
