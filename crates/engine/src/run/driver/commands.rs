//! Handles user commands: confirmation before a step, the decision after a failure, and commands at any other
//! time.

use super::Driver;
use pitstop_backend::clock::now;
use pitstop_domain::base::time::format_rounded;
use pitstop_domain::run::policy::Trigger;
use pitstop_domain::{GateId, RunChange, RunCommand, RunState, RunView, Step};
use std::time::Duration;

/// The decision on a step that is waiting or has failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Decision {
    Proceed,
    /// Repeat the checks that stopped the run, then continue.
    Recheck,
    Skip,
    Abort,
    /// No decision will come, because the command channel was closed.
    Abandoned,
    Interrupt,
}

impl Driver {
    /// Applies pending commands, then waits for confirmation of step `index` if it needs one.
    pub(super) async fn await_confirmation(&mut self, index: usize) -> Decision {
        loop {
            let command = match self.commands.try_recv() {
                Ok(command) => Some(command),
                Err(_) => self.wait_for_latency_recovery(index).await,
            };
            let Some(command) = command else { break };

            match command {
                RunCommand::Abort => {
                    return self.record_decision(index, RunCommand::Abort, Decision::Abort).await;
                }
                RunCommand::Pause => self.pause(index).await,
                RunCommand::Automatic => self.enable_automatic(index).await,
                RunCommand::Skip | RunCommand::Accept { .. } => {}
                other => self.handle_side_command(index, other).await,
            }
        }

        let is_held = self.hold_outside_window(index).await || self.hold_for_probes(index).await;
        let needs_confirmation = |view: &RunView| {
            let step = view.steps.get(index)?;
            Some(self.control.needs_confirmation(step.step.kind, view.held.is_some()))
        };
        // A step that cannot be found never starts automatically.
        let waits = is_held || self.shared.events.with_view(needs_confirmation).flatten().unwrap_or(true);

        if self.cancel.is_cancelled() || self.shared.hand_over.is_cancelled() {
            return Decision::Interrupt;
        }
        if !waits {
            return Decision::Proceed;
        }

        self.set_state(if self.control.is_paused() { RunState::Paused } else { RunState::Waiting }).await;
        loop {
            let command = match self.next_valid_command(index).await {
                Err(decision) => return decision,
                Ok(command) => command,
            };

            match command {
                RunCommand::Confirm(step) | RunCommand::Named { step, .. } if step == index => {
                    self.control.apply(Trigger::Confirmed);
                    self.alarm = None;
                    return self.record_decision(index, command, Decision::Proceed).await;
                }
                RunCommand::Automatic => {
                    if let Some(reason) = self.automatic_mode_blocker(index).await {
                        self.reject(index, reason).await;
                    } else {
                        self.enable_automatic(index).await;
                        return Decision::Proceed;
                    }
                }
                RunCommand::Resume { .. } | RunCommand::Unblock { .. } => {
                    if self.resume_stopped(index, command).await {
                        return Decision::Recheck;
                    }
                }
                RunCommand::Skip if self.may_skip(index) => {
                    self.control.apply(Trigger::Skipped);
                    return self.record_decision(index, command, Decision::Skip).await;
                }
                RunCommand::Abort if !self.control.is_undoing() => {
                    return self.record_decision(index, command, Decision::Abort).await;
                }
                RunCommand::Pause => {
                    self.pause(index).await;
                    self.set_state(RunState::Paused).await;
                }
                other => self.handle_side_command(index, other).await,
            }
        }
    }

    /// Turns off automatic mode and waits for the user to retry, skip or abort a failed step.
    pub(super) async fn await_failure_decision(&mut self, index: usize) -> Decision {
        // No node has been changed, so an unattended run has nothing to wait for.
        if self.shared.plan.is_query() && self.shared.attendance.is_unattended() {
            return Decision::Abandoned;
        }

        self.control.apply(Trigger::Stopped);
        self.set_state(RunState::Failed).await;
        loop {
            let command = match self.next_command().await {
                Err(Decision::Abandoned) => return self.decide_alone(true),
                Err(decision) => return decision,
                Ok(command) => command,
            };

            match command {
                RunCommand::Retry => {
                    self.control.apply(Trigger::Decided);
                    return self.record_decision(index, command, Decision::Proceed).await;
                }
                RunCommand::Resume { .. } | RunCommand::Unblock { .. } => {
                    if self.resume_stopped(index, command).await {
                        return Decision::Proceed;
                    }
                }
                RunCommand::Skip if self.may_skip(index) => {
                    self.control.apply(Trigger::Decided);
                    return self.record_decision(index, command, Decision::Skip).await;
                }
                RunCommand::Abort => return self.record_decision(index, command, Decision::Abort).await,
                other => self.handle_side_command(index, other).await,
            }
        }
    }

    /// Handles a command that does not advance the run, ignoring any that do not apply.
    pub(super) async fn handle_side_command(&mut self, index: usize, command: RunCommand) {
        match command {
            RunCommand::Skip => {
                let name = self.step(index).map_or("the step", |step| step.kind.label());
                self.reject(index, format!("{name} cannot be skipped")).await;
            }
            RunCommand::Accept { step, gate, reason } if step == index => {
                self.accept_gate(index, gate, reason).await;
            }
            RunCommand::Settle(duration) => self.set_settle_time(index, duration).await,
            RunCommand::HandOver => self.shared.hand_over.cancel(),
            RunCommand::PauseAfterNode => self.record_decision(index, RunCommand::PauseAfterNode, ()).await,
            command @ (RunCommand::Resume { .. } | RunCommand::Unblock { .. }) => {
                self.resume_running(index, command).await;
            }
            _ => {}
        }
    }

    /// Receives the next command, rejecting confirmations that do not meet the step's requirements.
    async fn next_valid_command(&mut self, index: usize) -> Result<RunCommand, Decision> {
        loop {
            let command = self.next_command().await?;
            match self.confirmation_error(index, &command) {
                Some(reason) => self.reject(index, reason).await,
                None => return Ok(command),
            }
        }
    }

    /// Returns why `command` cannot start the step: it is too early, or the required name was not typed.
    fn confirmation_error(&self, index: usize, command: &RunCommand) -> Option<String> {
        let starts_step =
            matches!(command, RunCommand::Confirm(_) | RunCommand::Named { .. } | RunCommand::Automatic);
        if !starts_step {
            return None;
        }
        let step = self.step(index)?;
        let id = &self.shared.run;
        let now = now();
        if let Some(day) = step.not_before.filter(|day| now < *day) {
            let (day, remaining) = (day.format_date(), format_rounded(day.since(now)));
            return Some(format!(
                "cannot start before {day} (in {remaining}); resume it then with {}",
                crate::cmd!("pitstop runs resume {}", id)
            ));
        }

        let name = step.typed?;
        let is_named = matches!(command, RunCommand::Named { name: typed, .. } if *typed == name);
        (!is_named).then(|| {
            format!(
                "to confirm, type {name} after running this in a terminal: {}",
                crate::cmd!("pitstop runs resume {}", id)
            )
        })
    }

    fn may_skip(&self, index: usize) -> bool {
        self.step(index).is_some_and(|step| step.may_skip)
    }

    fn step(&self, index: usize) -> Option<Step> {
        self.shared.events.with_step(index, |view| Some(view.step.clone()))
    }

    /// Records `command` as a decision and returns `decision`.
    pub(crate) async fn record_decision<T>(&self, step: usize, command: RunCommand, decision: T) -> T {
        self.shared.events.emit(RunChange::Decided { step, command, by: self.commands.author() }).await;
        self.commands.accept(step);
        decision
    }

    /// Overrides a failed check, provided that it can be overridden and `reason` is not blank.
    pub(crate) async fn accept_gate(&mut self, index: usize, gate: GateId, reason: String) {
        let Some(view) = self.shared.events.view() else { return };
        let found = view.failed_checks().filter(|(_, gates)| gates.iter().any(|failed| failed.name == gate));
        let Some((step, _)) = found else {
            return self.reject(index, format!("check {gate} did not fail in this step")).await;
        };
        if reason.trim().is_empty() {
            return self.reject(index, format!("a reason is required to override check {gate}")).await;
        }

        match self.shared.accepted.add(&gate, view.steps[step].step.kind, &reason) {
            Ok(()) => self.record_decision(index, RunCommand::Accept { step, gate, reason }, ()).await,
            Err(error) => {
                self.reject(index, format!("check {gate} cannot be overridden: {}", error.message())).await;
            }
        }
    }

    /// Sets the settle time and records the decision.
    pub(super) async fn set_settle_time(&mut self, index: usize, duration: Duration) {
        self.shared.settle.send_replace(duration);
        self.record_decision(index, RunCommand::Settle(duration), ()).await;
    }

    /// Receives the next command. Fails if the channel is closed or the run is interrupted.
    async fn next_command(&mut self) -> Result<RunCommand, Decision> {
        tokio::select! {
            biased;
            () = self.cancel.cancelled() => Err(Decision::Interrupt),
            () = self.shared.hand_over.cancelled() => Err(Decision::Interrupt),
            command = self.commands.recv() => command.ok_or(Decision::Abandoned),
        }
    }

    /// Rejects a command with a warning and re-emits the current state, so that the front end prompts again.
    pub(crate) async fn reject(&mut self, index: usize, text: String) {
        self.commands.refuse(&text);
        self.shared
            .events
            .emit(RunChange::Noted { step: index, text, warn: true, is_output: false, topic: None })
            .await;
        if let Some((state, _)) = self.state.take() {
            self.set_state(state).await;
        }
    }

    /// Turns off automatic mode and pauses the run before its next step.
    pub(crate) async fn pause(&mut self, index: usize) {
        self.control.apply(Trigger::Paused);
        self.record_decision(index, RunCommand::Pause, ()).await;
    }

    /// Turns on automatic mode, clearing any pause and probe alarm.
    pub(crate) async fn enable_automatic(&mut self, index: usize) {
        self.control.apply(Trigger::Automatic);
        self.alarm = None;
        self.record_decision(index, RunCommand::Automatic, ()).await;
    }
}
