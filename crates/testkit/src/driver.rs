//! Follows a run in a test, and sends it commands.

use pitstop::domain::run::progress::StepView;
use pitstop::domain::{
    NodeName, Outcome, RunChange, RunCommand, RunEvent, RunState, RunView, StepKind, StepState,
};
use pitstop::engine::Run;
use std::time::Duration;

/// How much virtual time may pass without an event.
const PATIENCE: Duration = Duration::from_hours(12);

/// A run that a [`User`](crate::User) has started, with the events that the test has consumed so far.
#[derive(Debug)]
pub struct RunDriver {
    pub run: Run,
    pub view: Option<RunView>,
    pub events: Vec<RunEvent>,
    /// The warnings among the events.
    pub warnings: Vec<String>,
    confirms_undo: bool,
}

impl RunDriver {
    pub(crate) fn new(run: Run) -> Self {
        Self { run, view: None, events: Vec::new(), warnings: Vec::new(), confirms_undo: false }
    }

    /// Confirms each undo step after an abort.
    #[must_use]
    pub fn confirming_undo(self) -> Self {
        Self { confirms_undo: true, ..self }
    }

    /// Returns the next event, or `None` once the run has ended.
    pub async fn next_event(&mut self) -> Option<RunEvent> {
        let Ok(event) = tokio::time::timeout(PATIENCE, self.run.events.recv()).await else {
            panic!("the run hangs: {}", describe_run(self.view()));
        };

        let event = event?;
        match &mut self.view {
            Some(view) => view.apply(&event),
            None => self.view = RunView::from_first_event(&event),
        }

        match &event.change {
            RunChange::Noted { text, warn: true, .. } => self.warnings.push(text.clone()),
            RunChange::State { state: RunState::Waiting, .. } if self.confirms_undo => {
                if let Some(index) = self.view().current()
                    && self.view().steps[index].is_undo
                {
                    self.send(RunCommand::Confirm(index)).await;
                }
            }
            _ => {}
        }

        self.events.push(event.clone());
        Some(event)
    }

    /// Consumes events until one matches `predicate`, and returns it.
    pub async fn wait_until(&mut self, predicate: impl Fn(&RunChange) -> bool) -> RunEvent {
        while let Some(event) = self.next_event().await {
            if predicate(&event.change) {
                return event;
            }
        }
        panic!("the run ended without the expected event: {}", describe_run(self.view()));
    }

    pub async fn wait_for_state(&mut self, expected: RunState) -> RunEvent {
        self.wait_until(|change| matches!(change, RunChange::State { state, .. } if *state == expected)).await
    }

    /// Consumes events until a step of this kind starts.
    pub async fn wait_for_step(&mut self, kind: StepKind) {
        while let Some(event) = self.next_event().await {
            if let RunChange::StepStarted { step, .. } = event.change
                && self.view().steps[step].step.kind == kind
            {
                return;
            }
        }
        panic!("{kind:?} did not begin: {}", describe_run(self.view()));
    }

    /// Confirms each prompt until that of a step of this kind is open, and returns the step's index.
    pub async fn confirm_until(&mut self, kind: StepKind) -> usize {
        loop {
            self.wait_for_state(RunState::Waiting).await;
            let index = self.view().current().expect("a step");
            if self.current_step() == kind {
                return index;
            }
            self.send(RunCommand::Confirm(index)).await;
        }
    }

    /// Consumes events for this long, or until the run ends.
    pub async fn follow_for(&mut self, duration: Duration) {
        let _ = tokio::time::timeout(duration, self.wait_for_end()).await;
    }

    /// Consumes the remaining events, and returns the final state.
    pub async fn wait_for_end(&mut self) -> RunState {
        while self.next_event().await.is_some() {}
        self.view().state
    }

    /// Closes the command channel, so that the run ends as soon as it needs a decision.
    pub fn abandon(&mut self) {
        self.run.commands = tokio::sync::mpsc::channel(1).0;
    }

    /// Abandons the run, and returns its final view and its warnings.
    pub async fn finish(mut self) -> (RunView, Vec<String>) {
        self.abandon();
        self.wait_for_end().await;
        (self.view.expect("a plan"), self.warnings)
    }

    pub async fn send(&self, command: RunCommand) {
        self.run.commands.send(command).await.expect("the run listens");
    }

    pub fn view(&self) -> &RunView {
        self.view.as_ref().expect("the plan is sent first")
    }

    pub fn current_step(&self) -> StepKind {
        let index = self.view().current().expect("a step");
        self.view().steps[index].step.kind
    }

    /// Returns the outcome of the first step of this kind, which must have ended.
    pub fn outcome(&self, kind: StepKind) -> &Outcome {
        let step = self.view().steps.iter().find(|view| view.step.kind == kind).expect("a step");
        match &step.state {
            StepState::Ended(outcome, _) => outcome,
            other => panic!("{kind:?} is {other:?}"),
        }
    }
}

/// Formats the state of a run and its steps for assertion messages.
pub fn describe_run(view: &RunView) -> String {
    let step = |step: &StepView| {
        let node = step.step.node.as_ref().map_or("", NodeName::as_str);
        let state = match &step.state {
            StepState::Ended(Outcome::Failed(failure), _) => format!("failed {failure}"),
            other => format!("{other:?}"),
        };
        format!("{} {node}: {state}", step.step.kind.name())
    };
    let roll = view.roll.as_ref().map(|roll| (&roll.paced, &roll.queue));
    let steps: Vec<String> = view.steps.iter().map(step).collect();
    format!("{:?} {roll:?} held {:?}\n{}", view.state, view.held, steps.join("\n"))
}
