//! Writes the significant events of a run to the log.

use crate::model::Model;
use crate::status::outcome::summarize_run;
use pitstop_domain::run::progress::note::NoteTopic;
use pitstop_domain::run::progress::text::{self, LogEntry};
use pitstop_domain::{Level, LogLine, Origin, RunChange, RunEvent, RunState, RunView};

/// Appends the log lines for `event`, if it is significant.
pub(super) fn log_event(model: &mut Model, event: &RunEvent) {
    let Some(run) = model.run(event.op) else { return };
    let (source_run, inner) = unwrap_node_event(run, event).unwrap_or((run, event));
    let entries = text::log_entries(source_run, inner).into_iter();
    let mut lines: Vec<LogLine> = entries
        .filter(|entries| should_log(event, entries))
        .map(|entries| to_log_line(source_run, &entries, event))
        .collect();

    if let (RunChange::Finished { state, .. }, [line]) = (&event.change, lines.as_mut_slice()) {
        let ending = summarize_run(model, run);
        let is_healthy = *state == RunState::Done && ending.problems.is_empty();
        line.level = if is_healthy { Level::Info } else { Level::Warn };
        line.text = format!("run {}: {}", state.label(), ending.summary());
    }
    // The line that reports the pod's departure is enough.
    let is_detail = matches!(inner.change, RunChange::Noted { topic: Some(NoteTopic::Request), .. });
    for line in lines {
        if is_detail {
            model.log.push_detail(line);
        } else {
            model.log.push(line);
        }
    }
}

/// Returns the node run and its own event if `event` wraps one for a roll.
pub(super) fn unwrap_node_event<'a>(
    run: &'a RunView,
    event: &'a RunEvent,
) -> Option<(&'a RunView, &'a RunEvent)> {
    let RunChange::Child { step, child } = &event.change else { return None };
    Some((run.roll.as_ref()?.node_run(*step)?.child.as_deref()?, child))
}

fn should_log(event: &RunEvent, entry: &LogEntry) -> bool {
    !entry.is_detail
        && match &event.change {
            // Each step gets one line, when it ends. The header shows what is waiting.
            RunChange::StepStarted { .. }
            | RunChange::State { .. }
            | RunChange::Progressed { .. }
            | RunChange::TemporaryChanges { .. }
            | RunChange::Paced { .. }
            | RunChange::GateRead { .. }
            | RunChange::Probed { .. } => false,
            RunChange::Child { child, .. } => {
                entry.level != Level::Info && !matches!(child.change, RunChange::State { .. })
            }
            _ => true,
        }
}

fn to_log_line(run: &RunView, entry: &LogEntry, outer: &RunEvent) -> LogLine {
    let step = entry.step.and_then(|step| run.steps.get(step));
    let name = step.map(|view| format!("{}: ", text::step_name(&view.step))).unwrap_or_default();
    // The line's icon already shows the outcome.
    let message =
        LogEntry { text: entry.unlabeled.as_ref().unwrap_or(&entry.text).clone(), ..entry.clone() }.to_line();
    LogLine {
        at: outer.at,
        level: entry.level,
        origin: Origin::Operation,
        op: Some(outer.op),
        node: step.and_then(|view| view.step.node.clone()).or_else(|| run.single_node().cloned()),
        text: format!("{name}{message}"),
    }
}
