//! Helpers to drive a run to completion without user input and to describe its step outcomes.

use pitstop::domain::run::plan::StepKind;
use pitstop::domain::run::progress::{Outcome, RunView, StepState};
use pitstop::engine::Run;
use std::time::Duration;

/// Closes the run's command channel, consumes its events and returns the final view.
pub async fn run_to_completion(run: Run) -> RunView {
    let Run { commands, mut events, .. } = run;
    drop(commands);
    let mut view: Option<RunView> = None;
    let timeout = Duration::from_mins(2);
    while let Some(event) = tokio::time::timeout(timeout, events.recv()).await.expect("the run hangs") {
        match &mut view {
            Some(view) => view.apply(&event),
            None => view = RunView::from_first_event(&event),
        }
    }
    view.expect("a run")
}

/// Describes the outcome of a step as `done: MESSAGE` or `failed: MESSAGE`.
pub fn describe_step(view: &RunView, kind: StepKind) -> String {
    let step = view.steps.iter().find(|step| step.step.kind == kind).expect("a step");
    match &step.state {
        StepState::Ended(Outcome::Done(message), _) => format!("done: {message}"),
        StepState::Ended(Outcome::Failed(failure), _) => format!("failed: {failure}"),
        other => format!("{other:?}"),
    }
}

/// Describes the outcome of every step, one per line.
pub fn describe_steps(view: &RunView) -> String {
    let lines = view
        .steps
        .iter()
        .map(|step| format!("{:?} {}\n", step.step.kind, describe_step(view, step.step.kind)));
    lines.collect()
}
