//! Handles user commands sent to a roll: confirming, skipping, postponing or aborting nodes, and changing the
//! pauses.

use super::Roll;
use super::state::Disposition;
use pitstop_domain::run::policy::{RollPhase, Trigger};
use pitstop_domain::run::roll::RollGroup;
use pitstop_domain::{Outcome, RunCommand, RunState, RunView};

impl Roll<'_> {
    /// Handles `command`. Commands that do not apply to a roll are ignored.
    pub(super) async fn handle_roll_command(&mut self, command: RunCommand) {
        // Force the state to be published again, even if unchanged, so that the client prompts again.
        self.driver.state = None;

        let stuck = self.runs.first_stuck().map(|(step, _)| step);
        let focus = stuck.or_else(|| self.runs.first_active());
        let decides_node = match command {
            RunCommand::Confirm(_) | RunCommand::Skip => true,
            RunCommand::Retry | RunCommand::Postpone(_) | RunCommand::Unblock { .. } => stuck.is_some(),
            _ => false,
        };

        match command {
            RunCommand::Confirm(step) => self.confirm_node(step).await,
            RunCommand::Automatic => self.enable_automatic_roll().await,
            RunCommand::Pause => {
                self.driver.pause(focus.unwrap_or(0)).await;
                for child in self.runs.active.values() {
                    child.send_command(RunCommand::Pause).await;
                }
            }
            RunCommand::PauseAfterNode => {
                let index = focus.or(self.first_queued()).unwrap_or(0);
                self.driver.record_decision(index, RunCommand::PauseAfterNode, ()).await;
            }
            command @ RunCommand::Resume { .. } => Box::pin(self.resume_roll(focus, command)).await,
            RunCommand::Unblock { node, reason } => self.unblock_node(node, reason).await,
            RunCommand::Retry => {
                if let Some(step) = stuck {
                    self.forward_command(step, RunCommand::Retry).await;
                }
            }
            RunCommand::Skip => {
                if let Some(step) = stuck.or(self.runs.next_step()) {
                    self.exclude_node(step).await;
                }
            }
            RunCommand::Abort => {
                let index = focus.or(self.first_node_step()).unwrap_or(0);
                self.driver.record_decision(index, RunCommand::Abort, ()).await;
                self.runs.phase = RollPhase::Aborting;
                for child in self.runs.active.values_mut() {
                    child.undo(Disposition::Abort).await;
                }
            }
            RunCommand::Interval { role, quiet } => {
                let index = self.first_node_step().unwrap_or(0);
                self.driver.record_decision(index, RunCommand::Interval { role, quiet }, ()).await;
            }
            RunCommand::Postpone(step) => self.postpone_node(step).await,
            RunCommand::HandOver => self.shared.hand_over.cancel(),
            RunCommand::ForNode { step, command } => self.forward_command(step, *command).await,
            RunCommand::Accept { step, gate, reason } => {
                Box::pin(self.accept_finding(step, gate, reason)).await;
            }
            RunCommand::Settle(_)
            | RunCommand::SkipPod(_)
            | RunCommand::Extend { .. }
            | RunCommand::Named { .. } => {}
        }

        if decides_node {
            Box::pin(self.continue_unattended()).await;
        }
    }

    fn first_node_step(&self) -> Option<usize> {
        self.shared.events.with_roll(|roll| Some(roll.node_runs.first()?.step))
    }

    /// Confirms the current step of a waiting node run, or the start of the next node.
    async fn confirm_node(&mut self, step: usize) {
        if let Some(child) = self.runs.active.get(&step) {
            let index = child.view.as_ref().and_then(|view| view.current());
            if let (true, Some(index)) = (child.is_stuck(), index) {
                self.forward_command(step, RunCommand::Confirm(index)).await;
            }
            return;
        }
        if self.runs.next_step() == Some(step) {
            self.note_passed_apps();
            self.driver.control.apply(Trigger::NodeConfirmed);
            self.runs.confirmed = Some(step);
            self.driver.record_decision(step, RunCommand::Confirm(step), ()).await;
        }
    }

    /// Switches the roll and its active node runs to automatic mode, unless that is currently not allowed.
    async fn enable_automatic_roll(&mut self) {
        let next_step = self.runs.next_step();
        let index = self
            .runs
            .first_stuck()
            .map(|(step, _)| step)
            .or(next_step)
            .or(self.first_node_step())
            .unwrap_or(0);

        if let Some(reason) = self.driver.automatic_mode_blocker(index).await {
            self.driver.reject(index, reason).await;
            return;
        }

        // Switching to automatic mode counts as confirming a canary that has ended, or as approving the one
        // node that waits.
        self.approve_waiting_node(&RunCommand::Automatic);
        if next_step.is_some() {
            self.note_passed_apps();
        }
        self.runs.is_past_canary |= next_step.is_some() && self.has_canary_ended();
        self.driver.enable_automatic(index).await;

        for child in self.runs.active.values_mut().filter(|child| child.state() != RunState::Failed) {
            child.send_command(RunCommand::Automatic).await;
            // Assume that it is running until it reports otherwise, so that the user is not prompted twice.
            if let Some(view) = &mut child.view {
                view.state = RunState::Running;
            }
        }
    }

    fn has_canary_ended(&self) -> bool {
        let has_ended = |view: &RunView| {
            let canary =
                view.roll.as_ref()?.node_runs.iter().find(|node_run| node_run.group == RollGroup::Canary)?;
            Some(view.steps.get(canary.step)?.state.is_done())
        };
        self.shared.events.with_view(has_ended).flatten() == Some(true)
    }

    /// Forwards a command to the node run for `step`.
    async fn forward_command(&mut self, step: usize, command: RunCommand) {
        let Some(child) = self.runs.active.get_mut(&step) else { return };
        // Journal the command first so that a resumed roll can see it.
        self.driver
            .record_decision(step, RunCommand::ForNode { step, command: Box::new(command.clone()) }, ())
            .await;
        match command {
            RunCommand::Abort => child.undo(Disposition::Exclude).await,
            command => child.send_command(command).await,
        }
    }

    /// Excludes a node from this roll and undoes whatever its run has done.
    async fn exclude_node(&mut self, step: usize) {
        if !self.runs.active.contains_key(&step) && self.has_interrupted_run(step) {
            let text = "this node cannot be skipped until its interrupted run has been resumed".to_owned();
            return self.driver.reject(step, text).await;
        }
        self.driver.record_decision(step, RunCommand::Skip, ()).await;
        match self.runs.active.get_mut(&step) {
            Some(child) => child.undo(Disposition::Exclude).await,
            None => self.driver.skip_step(step, Outcome::skipped_by_user()).await,
        }
    }

    /// Returns whether an earlier process started the run of a queued node. Only resuming that run can undo
    /// it.
    fn has_interrupted_run(&self, step: usize) -> bool {
        self.shared.events.with_roll(|roll| roll.node_run(step)?.run.clone()).is_some()
    }

    /// Moves a node to the end of the queue, undoing its run if it is active. Refused once an undo would
    /// leave it cordoned, and while the run of an earlier process waits to be resumed, because nothing would
    /// undo that run.
    async fn postpone_node(&mut self, step: usize) {
        let queued = self.shared.events.with_roll(|roll| Some(roll.queue.contains(&step)));
        let name = self.shared.plan.steps.get(step).and_then(|step| step.node.clone());
        let name = name.map_or_else(String::new, |node| node.0.into());
        if let Some(child) = self.runs.active.get_mut(&step) {
            if child.view.as_ref().is_some_and(RunView::is_committed) {
                let text = format!("{name} cannot be postponed: its patch, upgrade or reboot has started");
                self.driver.reject(step, text).await;
                return;
            }
            self.driver.record_decision(step, RunCommand::Postpone(step), ()).await;
            child.undo(Disposition::Postpone("requested by user".to_owned())).await;
        } else if queued == Some(true) {
            if self.has_interrupted_run(step) {
                let text = format!("{name} cannot be postponed until its interrupted run has been resumed");
                return self.driver.reject(step, text).await;
            }
            self.driver.record_decision(step, RunCommand::Postpone(step), ()).await;
            self.requeue_last(step, format!("{name} postponed by user to the end of the queue")).await;
        }
    }
}
