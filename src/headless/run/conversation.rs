//! Drives a headless run: prints its events and responds when it waits for input.

use super::RunOptions;
use crate::backend::clock::now;
use crate::domain::finding::Weight;
use crate::domain::ids::NodeName;
use crate::domain::plan::{Kind, Step, StepKind};
use crate::domain::report::Report;
use crate::domain::run::text::name;
use crate::domain::run::{Outcome, RunChange, RunCommand, RunEvent, RunState, RunView, StepState};
use crate::domain::undo::{left_unsaid, words};
use crate::headless::notices::RunNotices;
use crate::headless::prompt::{self, LinePrompt};
use crate::headless::story::Story;
use crate::headless::takeover::advise;
use crate::headless::{Exit, Format, is_unread, json, line, notice, unwritten};
use std::collections::BTreeSet;
use std::io::ErrorKind;
use tokio::sync::mpsc::Sender;

/// The response to a run that is waiting for input.
pub(super) enum Reply {
    Order(RunCommand),
    /// No user is available to decide, so the run ends in its current state.
    Nobody,
    Quit,
}

/// Tracks a run's state, prints its events and prompts the user for commands.
pub(super) struct Conversation {
    pub(super) commands: Option<Sender<RunCommand>>,
    /// The terminal prompt, or `None` if the run is unattended.
    prompt: Option<LinePrompt>,
    story: Story,
    view: Option<RunView>,
    format: Format,
    end: Option<RunState>,
    /// The step name and message of the first warning that stops an unattended run.
    warning: Option<(String, String)>,
    /// The reason why the run does not advance automatically despite `--yes`.
    held: Option<String>,
    notices: RunNotices,
}

impl Conversation {
    pub(super) fn new(
        commands: Sender<RunCommand>,
        options: &RunOptions,
        context: String,
        prompt: LinePrompt,
    ) -> Self {
        Self {
            commands: Some(commands),
            prompt: (!options.is_confirmed && prompt::is_possible()).then_some(prompt),
            story: Story::default(),
            view: None,
            format: options.format,
            end: None,
            warning: None,
            held: None,
            notices: RunNotices::new(options.notifier.clone(), context),
        }
    }

    /// Prints why the run stopped and how to continue, flushes notifications and returns the exit status.
    pub(super) async fn close(self, was_interrupted: bool) -> Exit {
        self.explain_warning();
        self.explain_pending();
        if let Some(view) = &self.view {
            advise(view);
        }
        let exit = self.exit(was_interrupted);
        self.notices.finish().await;
        exit
    }

    /// Prints the known leftover changes and how to resume or abort, when exiting before the run has ended.
    pub(super) fn leave(&self) {
        let Some(view) = self.view.as_ref().filter(|view| view.ended.is_none()) else { return };
        let left = words(left_unsaid(view, RunState::Interrupted));
        notice(&format!("run {} is not finished", view.id));
        for words in &left {
            notice(&format!("left: {words}"));
        }
        if !left.is_empty() {
            let id = &view.id;
            notice(&format!(
                "resume with {}, or undo with {}",
                crate::cmd!("pitstop runs resume {}", id),
                crate::cmd!("pitstop runs abort {}", id)
            ));
        }
    }

    /// Updates the tracked state from `event` and triggers notifications.
    fn keep(&mut self, event: &RunEvent) {
        match &mut self.view {
            Some(view) => view.apply(event),
            None => self.view = RunView::begin(event),
        }
        if let RunChange::Finished { state, .. } = &event.change {
            self.end = Some(*state);
        }
        if let RunChange::Held { why, .. } = &event.change {
            self.held.clone_from(&Some(why.clone()));
        }
        self.keep_warning(event);
        if let Some(view) = &self.view {
            self.notices.hear(view, &event.change);
        }
    }

    /// Records the first warning that stops a `--yes` run. A warning accepted by a flag such as `--adopt-lock` does not
    /// count.
    fn keep_warning(&mut self, event: &RunEvent) {
        let RunChange::StepEnded { step, outcome: Outcome::Warned(words), .. } = &event.change else {
            return;
        };
        let Some(view) = &self.view else { return };
        let Some(step) = view.steps.get(*step) else { return };
        let kind = step.step.kind;
        let is_turn = kind == StepKind::Turn && !step.is_undo;
        // Warnings about a single node are reported by that node's run.
        let is_told = view.kind != Kind::Roll
            || is_turn
            || matches!(kind, StepKind::Preflight | StepKind::Backup | StepKind::Components);
        let is_of_drain = view.kind == Kind::Drain && matches!(kind, StepKind::Predict | StepKind::Aftermath);
        let counts = view.kind.rules().goes_in_steps && is_told || is_of_drain;
        if counts && self.prompt.is_none() && self.warning.is_none() && kind != StepKind::Lock {
            self.warning = Some((name(&step.step), words.clone()));
        }
    }

    /// Prints why the run stopped and how to continue.
    fn explain_warning(&self) {
        if let Some(why) = self.held.as_ref().filter(|_| !self.is_in_window()) {
            notice(&format!("{why}: --yes changes nothing outside of the maintenance window"));
        }
        // Prefer the warning: the hold reason derives from it and refers to console keys.
        let warning =
            self.warning.as_ref().map(|(step, words)| format!("{step} ended with a warning: {words}"));
        let held = self.held.clone().filter(|_| self.is_in_window());
        let Some(why) = warning.or(held) else { return };
        notice(&why);
        let is_held = self.held.is_some() && self.end != Some(RunState::Failed);
        if is_held || self.end == Some(RunState::Interrupted) {
            notice("--yes stops at the first warning. Without it you confirm each step");
            self.explain_findings();
        }
    }

    fn explain_findings(&self) {
        let Some(view) = &self.view else { return };
        let run = view.at_stake().0;
        let warned =
            run.steps.iter().filter(|step| matches!(step.state, StepState::Ended(Outcome::Warned(_), _)));
        let current = run.findings().into_iter().flat_map(|(_, gates)| gates);
        let failed =
            warned.flat_map(|step| &step.gates).chain(current).filter(|gate| !gate.verdict.is_open());
        let acceptable = failed.filter(|gate| gate.name.weight() == Weight::StopsYes);
        let acceptable: BTreeSet<&str> = acceptable.map(|gate| gate.name.as_str()).collect();
        let flags: Vec<String> =
            acceptable.iter().map(|name| format!("--accept {name}=\"the reason\"")).collect();
        if flags.is_empty() {
            return;
        }
        let resume = if view.state == RunState::Done {
            String::new()
        } else {
            crate::cmd!("pitstop runs resume {} --yes", view.id) + " "
        };
        notice(&format!("to continue anyway: {resume}{}", flags.join(" ")));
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
                    && step.step.node.as_ref().is_none_or(|on| on == node)
                    && step.state.is_done()
            })
        };
        let pending: Vec<&str> =
            view.nodes.iter().filter(|node| !is_drained(node)).map(NodeName::as_str).collect();
        if self.end != Some(RunState::Done) && !pending.is_empty() {
            notice(&format!("There are pending nodes to be drained:\n {}", pending.join("\n ")));
        }
    }

    /// Waits for the canceled run to stop, prints its leftover changes to stderr and returns `error`.
    ///
    /// Used when output or prompting has failed.
    pub(super) async fn give_up(
        mut self,
        error: Report,
        mut events: tokio::sync::mpsc::Receiver<RunEvent>,
    ) -> Report {
        self.commands = None;
        while let Some(event) = events.recv().await {
            self.keep(&event);
        }
        if let Some(view) = &self.view {
            notice(&format!("run {} {}", view.id, view.state.verb()));
            for left in &view.left {
                notice(&format!("left: {left}"));
            }
        }
        error
    }

    /// Records `event` and prints it. Fails if stdout is closed.
    pub(super) fn tell(&mut self, event: &RunEvent) -> Result<(), Report> {
        self.keep(event);
        match self.format {
            Format::Json if !self.story.is_due(event) => {}
            Format::Json => json(event)?,
            Format::Text => self.story.lines(event).iter().try_for_each(|text| line(text))?,
        }
        // A run changes the cluster, so it must not continue unobserved.
        if is_unread() { Err(unwritten(ErrorKind::BrokenPipe.into())) } else { Ok(()) }
    }

    /// Prints progress lines that have become due since the last event.
    pub(super) fn tell_late(&mut self) -> Result<(), Report> {
        match self.format {
            Format::Json => Ok(()),
            Format::Text => self.story.late(now()).iter().try_for_each(|text| line(text)),
        }
    }

    /// Sends a command to the run.
    pub(super) async fn order(&mut self, order: RunCommand) {
        if let Some(commands) = &self.commands {
            // The send fails only if the run has already ended.
            let _ = commands.send(order).await;
        }
    }

    /// Decides how to respond to `event`, prompting if possible. Returns `None` if the run is not waiting for input.
    pub(super) async fn answer(&mut self, event: &RunEvent) -> Result<Option<Reply>, Report> {
        let RunChange::State { state, .. } = &event.change else { return Ok(None) };
        let Some(index) = self.view.as_ref().and_then(RunView::current) else { return Ok(None) };
        let ends =
            self.step(index).is_some_and(|step| matches!(step.kind, StepKind::Settle | StepKind::Unlock));
        let is_held = self.held.is_some() && !(ends && self.is_in_window());
        match (state, &mut self.prompt) {
            (RunState::Waiting | RunState::Paused, None) if is_held => Ok(Some(Reply::Nobody)),
            // The closing steps always run, because they release the lock.
            (RunState::Waiting | RunState::Paused, None) if self.warning.is_some() && !ends => {
                Ok(Some(Reply::Nobody))
            }
            (RunState::Waiting | RunState::Paused, None) => {
                Ok(Some(Reply::Order(RunCommand::Confirm(index))))
            }
            (RunState::Failed, None) => Ok(Some(Reply::Nobody)),
            (RunState::Waiting | RunState::Paused, Some(_)) => self.ask_before(index).await.map(Some),
            (RunState::Failed, Some(_)) => self.ask_after(index).await.map(Some),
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

    fn skip(&self, index: usize) -> &'static str {
        if self.step(index).is_some_and(|step| step.may_skip) { "k skip, " } else { "" }
    }

    fn last(&self, index: usize) -> &'static str {
        if self.is_turn(index) { "l last, " } else { "" }
    }

    fn is_turn(&self, index: usize) -> bool {
        self.step(index).is_some_and(|step| step.kind == StepKind::Turn)
    }

    fn describe(&self, index: usize) -> String {
        let Some(step) = self.step(index) else { return String::new() };
        let total = self.view.as_ref().map_or(0, |view| view.steps.len());
        format!("[{:>2}/{total}] {}: {}\n        {}", index + 1, step.kind.label(), step.what, step.command)
    }

    async fn ask_before(&mut self, index: usize) -> Result<Reply, Report> {
        let name = self.step(index).and_then(|step| step.typed.clone());
        let question = format!(
            "{}\n  {}, {}{}x abort, q quit:",
            self.describe(index),
            name.map_or("y run, a run all".to_owned(), |name| format!("{name} (typed) go on")),
            self.skip(index),
            self.last(index)
        );
        self.ask(&question, index, false).await
    }

    async fn ask_after(&mut self, index: usize) -> Result<Reply, Report> {
        let question = format!(
            "{} failed\n  t retry, {}{}x abort, q quit:",
            self.describe(index),
            self.skip(index),
            self.last(index)
        );
        self.ask(&question, index, true).await
    }

    async fn ask(&mut self, question: &str, index: usize, has_failed: bool) -> Result<Reply, Report> {
        let may_skip = self.step(index).is_some_and(|step| step.may_skip);
        let is_turn = self.is_turn(index);
        let name = self.step(index).and_then(|step| step.typed.clone());
        let Some(prompt) = &mut self.prompt else { return Ok(Reply::Nobody) };
        loop {
            let Some(typed) = prompt.ask(question).await? else { return Ok(Reply::Quit) };
            let order = match (typed.as_str(), has_failed) {
                (typed, false) if name.as_deref() == Some(typed) => {
                    RunCommand::Named { step: index, name: typed.to_owned() }
                }
                ("y", false) => RunCommand::Confirm(index),
                ("a", false) => RunCommand::Automatic,
                ("t", true) => RunCommand::Retry,
                ("k", _) if may_skip => RunCommand::Skip,
                ("l", _) if is_turn => RunCommand::Postpone(index),
                ("x", _) => RunCommand::Abort,
                ("q", _) => return Ok(Reply::Quit),
                _ => continue,
            };
            return Ok(Reply::Order(order));
        }
    }

    fn exit(&self, was_interrupted: bool) -> Exit {
        match self.end {
            Some(RunState::Done | RunState::Interrupted)
                if (self.warning.is_some() || self.held.is_some() || self.has_left_alone())
                    && !was_interrupted =>
            {
                Exit::Findings
            }
            Some(RunState::Done) => Exit::Done,
            Some(RunState::Aborted) if self.has_undo_failed() => Exit::Error,
            Some(RunState::Aborted) => Exit::Stopped,
            Some(RunState::Failed) => self.failure(),
            _ if was_interrupted => Exit::Interrupted,
            Some(_) => Exit::Stopped,
            None => Exit::Error,
        }
    }

    fn has_left_alone(&self) -> bool {
        let roll = self.view.as_ref().and_then(|view| view.roll.as_ref());
        roll.is_some_and(|roll| !roll.left_alone.is_empty())
    }

    fn has_undo_failed(&self) -> bool {
        let steps = self.view.iter().flat_map(|view| &view.steps);
        steps
            .filter(|view| view.is_undo)
            .any(|view| matches!(view.state, StepState::Ended(Outcome::Failed(_), _)))
    }

    fn failure(&self) -> Exit {
        let failed = self.view.iter().flat_map(|view| &view.steps).find_map(|view| match &view.state {
            StepState::Ended(Outcome::Failed(report), _) => Some(report.kind),
            _ => None,
        });
        failed.map_or(Exit::Error, Exit::of)
    }
}
