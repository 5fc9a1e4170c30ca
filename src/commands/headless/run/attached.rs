//! Prints a run that another process drives, for `pitstop runs attach`.

use super::output::RunOutput;
use super::{RunOptions, TICK};
use crate::commands::headless::signals::Signals;
use crate::commands::headless::summary::name_nodes;
use crate::commands::headless::takeover::print_recovery_hint;
use crate::commands::headless::{Exit, Format, is_stdout_closed, print_line, print_notice, status};
use crate::commands::runner::Ending;
use crate::domain::run::Contact;
use crate::domain::run::phase::describe_activity;
use crate::domain::run::text::step_name;
use crate::domain::{
    Failure, FailureKind, OpId, Outcome, RunChange, RunEvent, RunId, RunState, RunView, StepState,
};
use crate::engine::{Backends, attach};
use tokio::time::MissedTickBehavior;

/// Prints the run until it ends, and returns its last view. A signal only detaches, and returns `None`.
pub async fn follow(
    backends: &Backends,
    id: &RunId,
    options: &RunOptions,
) -> Result<Option<RunView>, Failure> {
    let (mut events, mut signals) = (attach::connect(backends.clone(), id.clone(), OpId(1)), Signals::new()?);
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

/// Returns the exit status for a run that has ended, as the command that started it would have.
pub fn exit_status(view: &RunView) -> Exit {
    let failure = |is_undo: bool| {
        view.steps.iter().filter(|step| step.is_undo == is_undo).find_map(|step| match &step.state {
            StepState::Ended(Outcome::Failed(failure), _) => Some(failure.kind),
            _ => None,
        })
    };
    match view.state {
        RunState::Done => Ending::of_finished_run(view).exit,
        RunState::Aborted if failure(true).is_some() => Exit::Error,
        RunState::Failed => failure(false).map_or(Exit::Error, Exit::from_failure),
        RunState::Interrupted if view.held.is_some() => Exit::Findings,
        _ => Exit::Stopped,
    }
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
            format!("running{}", crate::domain::text::prefixed(": ", activity))
        }
        (state, ..) => {
            let reason = run.held.as_ref().or(view.held.as_ref()).or(paced);
            format!("{}{place}{}", state.label(), crate::domain::text::prefixed(": ", reason))
        }
    }
}

/// Lists the commands that continue a run that has stopped.
fn decisions(view: &RunView) -> Vec<String> {
    let id = &view.id;
    let resume = crate::cmd!("pitstop runs resume {}", id);
    let mut lines = match view.state {
        RunState::Failed => vec![format!("retry:     {}", crate::cmd!("pitstop runs retry {}", id))],
        RunState::Paused => vec![format!("resume:    {resume}")],
        _ => vec![
            format!("recheck:   {resume}"),
            format!("confirm:   {}", crate::cmd!("pitstop runs confirm {}", id)),
        ],
    };
    let may_skip =
        view.current().and_then(|index| view.steps.get(index)).is_some_and(|step| step.step.may_skip);
    lines.extend(may_skip.then(|| format!("skip:      {}", crate::cmd!("pitstop runs skip {}", id))));
    lines.push(format!("undo:      {}", crate::cmd!("pitstop runs abort {}", id)));
    lines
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
        match &mut self.view {
            Some(view) => view.apply(event),
            None => self.view = RunView::from_first_event(event),
        }
        let Some(view) = self.view.as_ref() else { return Ok(()) };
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
