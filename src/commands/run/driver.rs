//! Shows a headless run: prints its events, asks the user when it waits, and explains why it has stopped.

use super::RunOptions;
use super::host_log::HostLogPrinter;
use super::output::RunOutput;
use super::refusal::{Refusal, has_stopped_at_finding};
use crate::commands::runs::takeover::print_recovery_hint;
use crate::domain::health::gate::explain_hint;
use crate::domain::run::progress::prompt::ActionPrompt;
use crate::domain::run::progress::text::step_name;
use crate::domain::run::undo::{descriptions, unfinished_run_leftovers};
use crate::domain::{
    Attendance, Exit, Failure, Gate, HoldReason, Kind, NodeName, Outcome, RunCommand, RunEvent, RunState,
    RunView, Severity, Step, StepKind, StepState,
};
use crate::engine::Run;
use crate::engine::session::Attendant;
use crate::output::notifications::RunNotifier;
use crate::output::prompt::{self, LinePrompt};
use crate::output::text::describe_step;
use crate::output::{is_stdout_closed, print_notice, status, stdout_error};
use std::collections::BTreeSet;
use std::io::ErrorKind;

/// Returns the checks of the steps that have stopped the run. A warning counts only if no step has failed.
fn stopping_checks(view: &RunView) -> Vec<&Gate> {
    let node_runs = view.roll.iter().flat_map(|roll| &roll.node_runs);
    let runs = node_runs.filter_map(|node_run| node_run.child.as_deref()).chain([view]);
    let steps = runs.flat_map(|run| &run.steps);
    let mut stopped: Vec<_> =
        steps.filter(|step| matches!(step.state, StepState::Ended(Outcome::Failed(_), _))).collect();

    if stopped.is_empty() {
        let steps = view.decision_target().0.steps.iter();
        stopped.extend(steps.filter(|step| matches!(step.state, StepState::Ended(Outcome::Warned(_), _))));
    }
    stopped.into_iter().flat_map(|step| &step.gates).collect()
}

/// Prints a run's events and prompts the user for commands.
pub(super) struct RunFollower {
    pub(super) attendant: Attendant,
    who: Attendance,
    prompt: LinePrompt,
    output: RunOutput,
    host_log: HostLogPrinter,
    notifier: RunNotifier,
    /// Set if the run is new, and its refusal gets a summary.
    refusal: Option<Refusal>,
}

impl RunFollower {
    pub(super) fn new(run: Run, options: &RunOptions, context: String, prompt: LinePrompt) -> Self {
        let who = if options.is_confirmed || !prompt::is_interactive() {
            Attendance::Flag
        } else {
            Attendance::User
        };

        let notifier =
            RunNotifier::new(options.notifier.clone(), context).with_warnings(run.warnings.clone());
        Self {
            attendant: Attendant::new(run, who),
            who,
            prompt,
            output: RunOutput::new(options),
            host_log: HostLogPrinter::default(),
            notifier,
            refusal: None,
        }
    }

    /// Makes a stop of `--yes` before the first change end with all that the request lacks.
    pub(super) fn explaining(mut self, refusal: Refusal) -> Self {
        if self.who == Attendance::Flag && !matches!(self.output, RunOutput::Json(_)) {
            self.output.shorten_forecast_failure();
            self.refusal = Some(refusal);
        }
        self
    }

    /// Prints the summary of a refused run. Returns whether there was one.
    async fn explain_refusal(&self, view: &RunView) -> bool {
        let Some(refusal) = &self.refusal else { return false };
        let is_refused = has_stopped_at_finding(view) && !self.attendant.is_leaving();
        let summary = if is_refused { Box::pin(refusal.evaluate()).await } else { None };
        let is_explained = summary.is_some();
        summary.unwrap_or_else(|| self.output.omitted_lines()).iter().for_each(|line| print_notice(line));
        is_explained
    }

    fn view(&self) -> Option<&RunView> {
        self.attendant.view()
    }

    /// Prints why the run stopped and how to continue, flushes notifications and returns the exit status.
    pub(super) async fn finish(self) -> Exit {
        if let Some(view) = self.view()
            && !self.explain_refusal(view).await
        {
            if self.who == Attendance::Flag {
                self.explain_stop(view);
            }
            explain_pending(view);
            if !matches!(self.output, RunOutput::Json(_)) && view.state != RunState::Aborted {
                explain_hint(stopping_checks(view)).inspect(|hint| print_notice(hint));
            }
            print_recovery_hint(view);
        }

        self.notifier.finish().await;
        self.attendant.exit()
    }

    /// Prints the known leftover changes and how to resume or abort, when exiting before the run has ended.
    pub(super) fn report_unfinished(&self) {
        let Some(view) = self.view().filter(|view| view.ended.is_none()) else { return };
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

    /// Prints why `--yes` has stopped the run, and how to continue.
    fn explain_stop(&self, view: &RunView) {
        let mut hold = view.unanswered.hold.as_ref();
        if let Some(window) = hold.take_if(|hold| hold.reason == HoldReason::Window && !view.window.is_open())
        {
            print_notice(&format!("{}; --yes makes no changes outside the maintenance window", window.why));
        }

        // Prefer the warning: the hold derives from it and refers to console keys.
        let warning = view.unanswered_warnings().find_map(|step| {
            Some(format!("{} finished with a warning: {}", step_name(&step.step), step.warning()?))
        });
        let Some(reason) = warning.or_else(|| Some(hold?.why.clone())) else { return };

        // On a terminal, the reason is already on the screen. Elsewhere, standard output has its details.
        match &self.output {
            RunOutput::Json(_) => print_notice(&reason),
            output if output.is_live() => {}
            _ => print_notice(reason.split("; ").next().unwrap_or(&reason)),
        }

        let is_held = view.unanswered.hold.is_some() && view.state != RunState::Failed;
        if is_held || view.state == RunState::Interrupted {
            print_notice("--yes stops at the first warning; omit it to confirm each step");
            explain_findings(view);
        }
    }

    /// Stops the run, prints its leftover changes to stderr and returns `error`.
    ///
    /// Used when output or prompting has failed.
    pub(super) async fn shut_down(mut self, error: Failure) -> Failure {
        self.attendant.quit();
        while let Some(event) = self.attendant.next_event().await {
            self.notify(&event);
        }
        if let Some(view) = self.view() {
            print_notice(&format!("run {} {}", view.id, view.state.verb_phrase()));
            for leftover in &view.left {
                print_notice(&format!("not reverted: {leftover}"));
            }
        }
        error
    }

    fn notify(&mut self, event: &RunEvent) {
        if let Some(view) = self.attendant.view() {
            self.notifier.handle_event(view, event, self.who);
        }
    }

    /// Prints the run's latest event. Fails if stdout is closed.
    pub(super) fn print_event(&mut self, event: &RunEvent) -> Result<(), Failure> {
        self.notify(event);
        self.output.print_event(self.attendant.view(), event)?;
        self.host_log.print_event(event);
        // A run changes the cluster, so it must not continue unobserved.
        if is_stdout_closed() { Err(stdout_error(ErrorKind::BrokenPipe.into())) } else { Ok(()) }
    }

    /// Prints progress lines that have become due since the last event.
    pub(super) fn print_delayed_progress(&mut self) -> Result<(), Failure> {
        self.output.refresh(self.attendant.view())
    }

    /// Asks the user about step `index`. Returns `None` if the user quits.
    pub(super) async fn prompt_for(&mut self, index: usize) -> Result<Option<RunCommand>, Failure> {
        if self.view().is_some_and(|view| view.state == RunState::Failed) {
            self.prompt_after_failure(index).await
        } else {
            self.prompt_before_step(index).await
        }
    }

    fn step(&self, index: usize) -> Option<&Step> {
        Some(&self.view()?.steps.get(index)?.step)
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

    async fn prompt_before_step(&mut self, index: usize) -> Result<Option<RunCommand>, Failure> {
        let name = self.step(index).and_then(|step| step.typed.clone());
        let action = self.view().and_then(ActionPrompt::new);
        let next = self.view().and_then(|view| view.unprompted_after(index).next());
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

        let is_irreversible = action.as_ref().is_some_and(|action| action.is_irreversible);
        let target = self.view().filter(|_| is_irreversible).map(|view| view.decision_target());
        let mut risks = target.and_then(|(run, index)| Some(run.known_risks(index?))).unwrap_or_default();
        // The last question names them itself.
        if self.step(index).is_some_and(|step| step.kind != StepKind::Unlock) {
            risks.extend(self.view().and_then(|view| view.decision_target().0.describe_down()));
        }
        let risks: String = risks.iter().flat_map(|risk| ["warning: ", risk, "\n"]).collect();

        let question = format!(
            "{}\n{risks}{}{note} {keys}, {}{}x abort, q quit:",
            self.describe_step(index),
            action.as_ref().map(ActionPrompt::question).unwrap_or_default(),
            self.skip_hint(index),
            self.postpone_hint(index)
        );
        self.prompt_for_command(&question, index, false).await
    }

    async fn prompt_after_failure(&mut self, index: usize) -> Result<Option<RunCommand>, Failure> {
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
    ) -> Result<Option<RunCommand>, Failure> {
        let may_skip = self.step(index).is_some_and(|step| step.may_skip);
        let is_node_run = self.is_node_run(index);
        let name = self.step(index).and_then(|step| step.typed.clone());
        let action = self.view().and_then(ActionPrompt::new);
        let yes = action.filter(|action| action.is_irreversible).map_or("y", |action| action.verb);
        prompt::discard_pending_input();

        loop {
            let Some(response) = self.prompt.read_line(question).await? else { return Ok(None) };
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
                ("q", _) => return Ok(None),
                _ => continue,
            };

            // The action's own line replaces the prompt.
            if self.output.is_live() {
                status::erase_prompt(&format!("{question} {response}"));
            }
            return Ok(Some(command));
        }
    }
}

/// Prints the flags that accept the findings at which the run has stopped.
fn explain_findings(view: &RunView) {
    let run = view.decision_target().0;
    let warned =
        run.steps.iter().filter(|step| matches!(step.state, StepState::Ended(Outcome::Warned(_), _)));
    let current = run.failed_checks().into_iter().flat_map(|(_, gates)| gates);
    let failed =
        warned.flat_map(|step| &step.gates).chain(current).filter(|gate| !gate.verdict.allows_progress());
    let acceptable = failed.filter(|gate| gate.name.weight() == Severity::StopsUnlessAccepted);
    let acceptable: BTreeSet<&str> = acceptable.map(|gate| gate.name.as_str()).collect();
    let flags: Vec<String> = acceptable.iter().map(|name| format!("--accept {name}=\"REASON\"")).collect();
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
fn explain_pending(view: &RunView) {
    if view.kind != Kind::Drain || view.nodes.len() < 2 {
        return;
    }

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
    if view.state != RunState::Done && !pending.is_empty() {
        print_notice(&format!("There are pending nodes to be drained:\n {}", pending.join("\n ")));
    }
}
