//! Drives a headless run: prints its events and responds when it waits for input.

use super::RunOptions;
use super::output::RunOutput;
use crate::commands::headless::notifications::RunNotifier;
use crate::commands::headless::prompt::{self, LinePrompt};
use crate::commands::headless::status;
use crate::commands::headless::takeover::print_recovery_hint;
use crate::commands::headless::text::describe_step;
use crate::commands::headless::{Exit, is_stdout_closed, print_notice, stdout_error};
use crate::domain::gate::explain_hint;
use crate::domain::run::prompt::ActionPrompt;
use crate::domain::run::text::step_name;
use crate::domain::undo::{descriptions, unfinished_run_leftovers};
use crate::domain::{
    Failure, Kind, NodeName, Outcome, RunChange, RunCommand, RunEvent, RunState, RunView, Severity, Step,
    StepKind, StepState,
};
use std::collections::BTreeSet;
use std::io::ErrorKind;
use tokio::sync::mpsc::Sender;

/// The response to a run that is waiting for input.
pub(super) enum Reply {
    Command(RunCommand),
    /// No user is available to decide, so the run ends in its current state.
    Unattended,
    Quit,
}

/// Tracks a run's state, prints its events and prompts the user for commands.
pub(super) struct RunDriver {
    pub(super) commands: Option<Sender<RunCommand>>,
    /// The terminal prompt, or `None` if the run is unattended.
    prompt: Option<LinePrompt>,
    output: RunOutput,
    view: Option<RunView>,
    final_state: Option<RunState>,
    /// The step name and message of the first warning that stops an unattended run.
    warning: Option<(String, String)>,
    /// The reason why the run does not advance automatically despite `--yes`.
    hold_reason: Option<String>,
    notifier: RunNotifier,
}

impl RunDriver {
    pub(super) fn new(
        commands: Sender<RunCommand>,
        options: &RunOptions,
        context: String,
        prompt: LinePrompt,
    ) -> Self {
        Self {
            commands: Some(commands),
            prompt: (!options.is_confirmed && prompt::is_interactive()).then_some(prompt),
            output: RunOutput::new(options),
            view: None,
            final_state: None,
            warning: None,
            hold_reason: None,
            notifier: RunNotifier::new(options.notifier.clone(), context),
        }
    }

    /// Prints why the run stopped and how to continue, flushes notifications and returns the exit status.
    pub(super) async fn finish(self, was_interrupted: bool) -> Exit {
        self.explain_warning();
        self.explain_pending();
        if let Some(view) = &self.view {
            if !matches!(self.output, RunOutput::Json(_)) && view.state != RunState::Aborted {
                let steps = view.decision_target().0.steps.iter();
                let stopped = steps.filter(|step| {
                    matches!(step.state, StepState::Ended(Outcome::Warned(_) | Outcome::Failed(_), _))
                });
                explain_hint(stopped.flat_map(|step| &step.gates)).inspect(|hint| print_notice(hint));
            }
            print_recovery_hint(view);
        }
        let exit = self.exit_status(was_interrupted);
        self.notifier.finish().await;
        exit
    }

    /// Prints the known leftover changes and how to resume or abort, when exiting before the run has ended.
    pub(super) fn report_unfinished(&self) {
        let Some(view) = self.view.as_ref().filter(|view| view.ended.is_none()) else { return };
        let leftovers = descriptions(unfinished_run_leftovers(view, RunState::Interrupted));
        print_notice(&format!("run {} did not finish", view.id));
        for leftover in &leftovers {
            print_notice(&format!("not reverted: {leftover}"));
        }
        if !leftovers.is_empty() {
            let id = &view.id;
            print_notice(&format!(
                "resume with {}, or undo with {}",
                crate::cmd!("pitstop runs resume {}", id),
                crate::cmd!("pitstop runs abort {}", id)
            ));
        }
    }

    /// Updates the tracked state from `event` and triggers notifications.
    fn record(&mut self, event: &RunEvent) {
        match &mut self.view {
            Some(view) => view.apply(event),
            None => self.view = RunView::from_first_event(event),
        }
        if let RunChange::Finished { state, .. } = &event.change {
            self.final_state = Some(*state);
        }
        if let RunChange::Held { why: reason, .. } = &event.change {
            self.hold_reason.clone_from(&Some(reason.clone()));
        }
        self.record_warning(event);
        if let Some(view) = &self.view {
            self.notifier.handle_change(view, &event.change);
        }
    }

    /// Records the first warning that stops a `--yes` run. A warning accepted by a flag such as `--adopt-lock` does not
    /// count.
    fn record_warning(&mut self, event: &RunEvent) {
        let RunChange::StepEnded { step, outcome: Outcome::Warned(message), .. } = &event.change else {
            return;
        };
        let Some(view) = &self.view else { return };
        let Some(step) = view.steps.get(*step) else { return };
        let kind = step.step.kind;
        let is_node_run = kind == StepKind::NodeRun && !step.is_undo;
        // Warnings about a single node are reported by that node's run.
        let is_own_step = view.kind != Kind::Roll
            || is_node_run
            || matches!(kind, StepKind::Preflight | StepKind::Backup | StepKind::Components);
        let is_drain_check =
            view.kind == Kind::Drain && matches!(kind, StepKind::Predict | StepKind::WorkloadRecovery);
        let stops_run = view.kind.rules().confirms_each_step && is_own_step || is_drain_check;
        if stops_run && self.prompt.is_none() && self.warning.is_none() && kind != StepKind::Lock {
            self.warning = Some((step_name(&step.step), message.clone()));
        }
    }

    /// Prints why the run stopped and how to continue.
    fn explain_warning(&self) {
        if let Some(reason) = self.hold_reason.as_ref().filter(|_| !self.is_in_window()) {
            print_notice(&format!("{reason}; --yes makes no changes outside the maintenance window"));
        }
        // Prefer the warning: the hold reason derives from it and refers to console keys.
        let warning =
            self.warning.as_ref().map(|(step, message)| format!("{step} finished with a warning: {message}"));
        let held = self.hold_reason.clone().filter(|_| self.is_in_window());
        let Some(reason) = warning.or(held) else { return };
        // On a terminal, the reason is already on the screen.
        if !self.output.is_live() {
            print_notice(&reason);
        }
        let is_held = self.hold_reason.is_some() && self.final_state != Some(RunState::Failed);
        if is_held || self.final_state == Some(RunState::Interrupted) {
            print_notice("--yes stops at the first warning; omit it to confirm each step");
            self.explain_findings();
        }
    }

    fn explain_findings(&self) {
        let Some(view) = &self.view else { return };
        let run = view.decision_target().0;
        let warned =
            run.steps.iter().filter(|step| matches!(step.state, StepState::Ended(Outcome::Warned(_), _)));
        let current = run.failed_checks().into_iter().flat_map(|(_, gates)| gates);
        let failed =
            warned.flat_map(|step| &step.gates).chain(current).filter(|gate| !gate.verdict.allows_progress());
        let acceptable = failed.filter(|gate| gate.name.weight() == Severity::StopsYes);
        let acceptable: BTreeSet<&str> = acceptable.map(|gate| gate.name.as_str()).collect();
        let flags: Vec<String> =
            acceptable.iter().map(|name| format!("--accept {name}=\"REASON\"")).collect();
        if flags.is_empty() {
            return;
        }
        let resume = if view.state == RunState::Done {
            String::new()
        } else {
            crate::cmd!("pitstop runs resume {} --yes", view.id) + " "
        };
        print_notice(&format!("to continue anyway: {resume}{}", flags.join(" ")));
    }

    /// Prints the nodes of a multi-node drain that were not drained.
    fn explain_pending(&self) {
        let Some(view) = self.view.as_ref().filter(|view| view.kind == Kind::Drain && view.nodes.len() > 1)
        else {
            return;
        };
        let is_drained = |node: &NodeName| {
            view.steps.iter().any(|step| {
                step.step.kind == StepKind::Drain
                    && step.step.node.as_ref().is_none_or(|step_node| step_node == node)
                    && step.state.is_done()
                    && !step.has_remaining_pods()
            })
        };
        let pending: Vec<&str> =
            view.nodes.iter().filter(|node| !is_drained(node)).map(NodeName::as_str).collect();
        if self.final_state != Some(RunState::Done) && !pending.is_empty() {
            print_notice(&format!("There are pending nodes to be drained:\n {}", pending.join("\n ")));
        }
    }

    /// Waits for the canceled run to stop, prints its leftover changes to stderr and returns `error`.
    ///
    /// Used when output or prompting has failed.
    pub(super) async fn shut_down(
        mut self,
        error: Failure,
        mut events: tokio::sync::mpsc::Receiver<RunEvent>,
    ) -> Failure {
        self.commands = None;
        while let Some(event) = events.recv().await {
            self.record(&event);
        }
        if let Some(view) = &self.view {
            print_notice(&format!("run {} {}", view.id, view.state.verb_phrase()));
            for leftover in &view.left {
                print_notice(&format!("not reverted: {leftover}"));
            }
        }
        error
    }

    /// Records `event` and prints it. Fails if stdout is closed.
    pub(super) fn print_event(&mut self, event: &RunEvent) -> Result<(), Failure> {
        self.record(event);
        self.output.print_event(self.view.as_ref(), event)?;
        // A run changes the cluster, so it must not continue unobserved.
        if is_stdout_closed() { Err(stdout_error(ErrorKind::BrokenPipe.into())) } else { Ok(()) }
    }

    /// Prints progress lines that have become due since the last event.
    pub(super) fn print_delayed_progress(&mut self) -> Result<(), Failure> {
        self.output.refresh(self.view.as_ref())
    }

    /// Sends a command to the run.
    pub(super) async fn send(&mut self, command: RunCommand) {
        if let Some(commands) = &self.commands {
            // The send fails only if the run has already ended.
            let _ = commands.send(command).await;
        }
    }

    /// Decides how to respond to `event`, prompting if possible. Returns `None` if the run is not waiting for input.
    pub(super) async fn respond(&mut self, event: &RunEvent) -> Result<Option<Reply>, Failure> {
        let RunChange::State { state, .. } = &event.change else { return Ok(None) };
        let Some(index) = self.view.as_ref().and_then(RunView::current) else { return Ok(None) };
        let is_closing_step =
            self.step(index).is_some_and(|step| matches!(step.kind, StepKind::Settle | StepKind::Unlock));
        let is_held = self.hold_reason.is_some() && !(is_closing_step && self.is_in_window());
        let is_braked = self.view.as_ref().and_then(RunView::brake).is_some();
        match (state, &mut self.prompt) {
            (RunState::Waiting | RunState::Paused, None) if is_held => Ok(Some(Reply::Unattended)),
            // The closing steps always run, because they release the lock.
            (RunState::Waiting | RunState::Paused, None) if self.warning.is_some() && !is_closing_step => {
                Ok(Some(Reply::Unattended))
            }
            (RunState::Waiting | RunState::Paused, None) if is_braked => Ok(None),
            (RunState::Waiting | RunState::Paused, None) => {
                Ok(Some(Reply::Command(RunCommand::Confirm(index))))
            }
            (RunState::Failed, None) => Ok(Some(Reply::Unattended)),
            (RunState::Waiting | RunState::Paused, Some(_)) => self.prompt_before_step(index).await.map(Some),
            (RunState::Failed, Some(_)) => self.prompt_after_failure(index).await.map(Some),
            _ => Ok(None),
        }
    }

    /// Returns `true` if the maintenance window is open and therefore not the reason for a hold.
    fn is_in_window(&self) -> bool {
        self.view.as_ref().is_none_or(|view| view.window.is_open())
    }

    fn step(&self, index: usize) -> Option<&Step> {
        Some(&self.view.as_ref()?.steps.get(index)?.step)
    }

    fn skip_hint(&self, index: usize) -> &'static str {
        if self.step(index).is_some_and(|step| step.may_skip) { "k skip, " } else { "" }
    }

    fn postpone_hint(&self, index: usize) -> &'static str {
        if self.is_node_run(index) { "l postpone, " } else { "" }
    }

    fn is_node_run(&self, index: usize) -> bool {
        self.step(index).is_some_and(|step| step.kind == StepKind::NodeRun)
    }

    fn describe_step(&self, index: usize) -> String {
        let Some(step) = self.step(index) else { return String::new() };
        describe_step(step, matches!(self.output, RunOutput::Verbose(_)))
    }

    async fn prompt_before_step(&mut self, index: usize) -> Result<Reply, Failure> {
        let name = self.step(index).and_then(|step| step.typed.clone());
        let action = self.view.as_ref().and_then(ActionPrompt::new);
        let next = self.view.as_ref().and_then(|view| view.unprompted_after(index).next());
        let note = if next == Some(StepKind::MoveLeader) {
            " If it is the etcd leader, leadership moves next."
        } else {
            ""
        };
        let keys = match (name, &action) {
            (Some(name), _) => format!("type {name} to continue"),
            (None, Some(action)) if action.is_irreversible => {
                format!("This cannot be undone. Type {} to confirm, a run all", action.verb)
            }
            (None, _) => "y confirm, a run all".to_owned(),
        };
        let question = format!(
            "{}\n{}{note} {keys}, {}{}x abort, q quit:",
            self.describe_step(index),
            action.as_ref().map(ActionPrompt::question).unwrap_or_default(),
            self.skip_hint(index),
            self.postpone_hint(index)
        );
        self.prompt_for_command(&question, index, false).await
    }

    async fn prompt_after_failure(&mut self, index: usize) -> Result<Reply, Failure> {
        let question = format!(
            "{} failed. t retry, {}{}x abort, q quit:",
            self.step(index).map(step_name).unwrap_or_default(),
            self.skip_hint(index),
            self.postpone_hint(index)
        );
        self.prompt_for_command(&question, index, true).await
    }

    async fn prompt_for_command(
        &mut self,
        question: &str,
        index: usize,
        has_failed: bool,
    ) -> Result<Reply, Failure> {
        let may_skip = self.step(index).is_some_and(|step| step.may_skip);
        let is_node_run = self.is_node_run(index);
        let name = self.step(index).and_then(|step| step.typed.clone());
        let action = self.view.as_ref().and_then(ActionPrompt::new);
        let yes = action.filter(|action| action.is_irreversible).map_or("y", |action| action.verb);
        let Some(prompt) = &mut self.prompt else { return Ok(Reply::Unattended) };
        prompt::discard_pending_input();
        loop {
            let Some(response) = prompt.read_line(question).await? else { return Ok(Reply::Quit) };
            let command = match (response.as_str(), has_failed) {
                (response, false) if name.as_deref() == Some(response) => {
                    RunCommand::Named { step: index, name: response.to_owned() }
                }
                (response, false) if response == yes => RunCommand::Confirm(index),
                ("a", false) => RunCommand::Automatic,
                ("t", true) => RunCommand::Retry,
                ("k", _) if may_skip => RunCommand::Skip,
                ("l", _) if is_node_run => RunCommand::Postpone(index),
                ("x", _) => RunCommand::Abort,
                ("q", _) => return Ok(Reply::Quit),
                _ => continue,
            };
            // The action's own line replaces the prompt.
            if self.output.is_live() {
                status::erase_prompt(&format!("{question} {response}"));
            }
            return Ok(Reply::Command(command));
        }
    }

    fn exit_status(&self, was_interrupted: bool) -> Exit {
        match self.final_state {
            Some(RunState::Done | RunState::Interrupted)
                if (self.warning.is_some() || self.hold_reason.is_some() || self.has_skipped_nodes())
                    && !was_interrupted =>
            {
                Exit::Findings
            }
            Some(RunState::Done) => Exit::Done,
            Some(RunState::Aborted) if self.has_undo_failed() => Exit::Error,
            Some(RunState::Aborted) => Exit::Stopped,
            Some(RunState::Failed) => self.failure_exit_status(),
            _ if was_interrupted => Exit::Interrupted,
            Some(_) => Exit::Stopped,
            None => Exit::Error,
        }
    }

    fn has_skipped_nodes(&self) -> bool {
        let roll = self.view.as_ref().and_then(|view| view.roll.as_ref());
        roll.is_some_and(|roll| {
            roll.left_alone.iter().any(|node| !node.is_by_platform() && !node.is_labeled())
        })
    }

    fn has_undo_failed(&self) -> bool {
        self.view.as_ref().is_some_and(RunView::has_failed_undo)
    }

    fn failure_exit_status(&self) -> Exit {
        let failed = self.view.iter().flat_map(|view| &view.steps).find_map(|view| match &view.state {
            StepState::Ended(Outcome::Failed(failure), _) => Some(failure.kind),
            _ => None,
        });
        failed.map_or(Exit::Error, Exit::from_failure)
    }
}
