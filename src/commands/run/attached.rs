//! Prints a run that another process drives, for `pitstop runs attach`.

use super::output::RunOutput;
use super::{RunOptions, TICK};
use crate::commands::runs::takeover::print_recovery_hint;
use crate::domain::run::policy::effect;
use crate::domain::run::progress::phase::describe_activity;
use crate::domain::run::progress::text::step_name;
use crate::domain::run::remote::Contact;
use crate::domain::run::result::Departure;
use crate::domain::run::summary::name_nodes;
use crate::domain::{
    Attendance, Exit, Failure, FailureKind, OpId, Outcome, RunChange, RunCommand, RunEvent, RunId, RunResult,
    RunState, RunView, StepState,
};
use crate::engine::{Backends, attach};
use crate::output::{Format, is_stdout_closed, print_line, print_notice, status};
use crate::signals::Signals;
use std::collections::BTreeMap;
use tokio::time::MissedTickBehavior;

/// Prints the run until it ends, and returns its last view. A signal only detaches, and returns `None`.
pub async fn follow(
    backends: &Backends,
    id: &RunId,
    options: &RunOptions,
) -> Result<Option<RunView>, Failure> {
    let mut events = attach::connect(backends.clone(), id.clone(), OpId(1));
    let mut signals = Signals::new()?;
    let mut printer =
        Printer { output: RunOutput::new(options), format: options.format, view: None, stop: None };
    let mut ticks = tokio::time::interval(TICK);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);

    while !is_stdout_closed() {
        tokio::select! {
            biased;
            () = signals.next() => break,
            event = events.recv() => match event {
                Some(event) => printer.print(&event)?,
                None => return printer.finish(id).map(Some),
            },
            _ = ticks.tick() => printer.refresh()?,
        }
    }

    print_notice(&format!(
        "detached; to follow the run again, run {}",
        crate::cmd!("pitstop runs attach {}", id)
    ));
    Ok(None)
}

/// Returns the exit status for a run that has ended, as `--yes` would have.
pub fn exit_status(view: &RunView) -> Exit {
    RunResult::of(view).exit(Attendance::Flag, Departure::Ended)
}

/// Describes what the run is doing, or what it waits for.
pub fn describe_state(view: &RunView) -> String {
    let (run, index) = view.decision_target();
    let step = index.and_then(|index| run.steps.get(index));
    let node = run.single_node().map(|node| format!(" of {node}")).unwrap_or_default();
    let place = step.map(|step| format!(" at {}{node}", step_name(&step.step))).unwrap_or_default();
    let paced = view.roll.as_ref().map(|roll| &roll.paced).filter(|text| !text.is_empty());
    match (view.state, step.map(|step| &step.state), &view.paused_by) {
        (RunState::Failed, Some(StepState::Ended(Outcome::Failed(failure), _)), _) => {
            format!("failed{place}: {}", failure.message)
        }
        (RunState::Paused, _, Some(by)) => format!("paused by {by}{place}"),
        (RunState::Running, ..) => {
            let running = step.filter(|step| matches!(step.state, StepState::Running(_)));
            let activity = paced.cloned().or_else(|| running.map(|step| describe_activity(&step.step)));
            format!("running{}", crate::domain::base::text::prefixed(": ", activity))
        }
        (state, ..) => {
            let reason = run.held.as_ref().or(view.held.as_ref()).or(paced);
            format!("{}{place}{}", state.label(), crate::domain::base::text::prefixed(": ", reason))
        }
    }
}

/// Lists the commands that continue a run that has stopped, each with what it would do.
fn decisions(view: &RunView) -> Vec<String> {
    let resume = RunCommand::Resume { accept: BTreeMap::new() };
    let current = view.current().unwrap_or(0);
    let mut commands = match view.state {
        RunState::Failed => vec![("retry", RunCommand::Retry)],
        RunState::Paused => vec![("resume", resume)],
        _ => vec![("resume", resume), ("confirm", RunCommand::Confirm(current))],
    };
    if view.steps.get(current).is_some_and(|step| step.step.may_skip) {
        commands.push(("skip", RunCommand::Skip));
    }
    commands.push(("abort", RunCommand::Abort));
    commands.dedup_by_key(|(_, command)| effect(view, command));

    let line = |(name, command): (&str, RunCommand)| {
        let label = format!("{}:", effect(view, &command).verb());
        format!("{label:<11}{}", crate::cmd!("pitstop runs {} {}", name, view.id))
    };
    commands.into_iter().map(line).collect()
}

struct Printer {
    output: RunOutput,
    format: Format,
    view: Option<RunView>,
    /// The description of the stop that was reported last, while it lasts.
    stop: Option<String>,
}

impl Printer {
    fn print(&mut self, event: &RunEvent) -> Result<(), Failure> {
        let is_first = self.view.is_none();
        let Some(view) = RunView::observe(&mut self.view, event) else { return Ok(()) };
        if is_first && self.format == Format::Text {
            print_header(view)?;
        }
        self.output.print_event(Some(view), event)?;
        if matches!(event.change, RunChange::Contact { .. }) {
            status::clear();
        }
        Ok(())
    }

    /// Redraws the progress and reports a new stop. Neither is done from a view that may be out of date.
    fn refresh(&mut self) -> Result<(), Failure> {
        let is_current =
            |view: &&RunView| view.ended.is_none() && !view.contact.as_ref().is_some_and(Contact::is_stale);
        let Some(view) = self.view.as_ref().filter(is_current) else { return Ok(()) };
        let stop = (view.state != RunState::Running).then(|| describe_state(view));
        if let Some(text) = stop.as_ref().filter(|_| stop != self.stop && self.format == Format::Text) {
            print_line(&format!("The run is waiting for a decision ({text})"))?;
            let commands = if view.contact == Some(Contact::Live) { decisions(view) } else { Vec::new() };
            commands.iter().try_for_each(|line| print_line(&format!("  {line}")))?;
        }
        self.stop = stop;
        self.output.refresh(Some(view))
    }

    fn finish(self, id: &RunId) -> Result<RunView, Failure> {
        let missing =
            || Failure::new(FailureKind::NotFound, format!("the cluster has no record of run {id}"));
        let view = self.view.ok_or_else(missing)?;
        if self.format == Format::Text {
            view.held.iter().filter(|_| view.state != RunState::Done).for_each(|reason| print_notice(reason));
        }
        print_recovery_hint(&view);
        Ok(view)
    }
}

fn print_header(view: &RunView) -> Result<(), Failure> {
    print_line(&format!(
        "Attached to run {}, {} of {}",
        view.id,
        view.operation_name(),
        name_nodes(&view.nodes)
    ))?;

    if let Some(roll) = &view.roll {
        print_line(&format!("  {}", roll.progress_summary(view)))?;
    }

    let is_stale = view.contact.as_ref().is_some_and(Contact::is_stale);
    if view.ended.is_none() && (is_stale || view.state == RunState::Running) {
        print_line(&format!("  {}{}", if is_stale { "last seen " } else { "" }, describe_state(view)))?;
    }
    Ok(())
}
