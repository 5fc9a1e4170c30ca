//! Writes the significant events of a run to the log.

use crate::console::ending::ending;
use crate::console::model::Model;
use crate::domain::log::{Level, LogLine, Origin};
use crate::domain::run::text::{self, LogEntry};
use crate::domain::run::{RunChange, RunEvent, RunState, RunView};

/// Appends the log lines for `event`, if it is significant.
pub(super) fn tell(model: &mut Model, event: &RunEvent) {
    let Some(run) = model.run(event.op) else { return };
    let (of, inner) = of_node(run, event).unwrap_or((run, event));
    let told = text::tell(of, inner).into_iter();
    let mut lines: Vec<LogLine> =
        told.filter(|told| is_worth_a_line(event, told)).map(|told| line(of, &told, event)).collect();
    if let (RunChange::Finished { state, .. }, [line]) = (&event.change, lines.as_mut_slice()) {
        let ending = ending(model, run);
        let is_well = *state == RunState::Done && ending.ills.is_empty();
        line.level = if is_well { Level::Info } else { Level::Warn };
        line.text = format!("run {}: {}", state.word(), ending.line());
    }
    for line in lines {
        model.log.push(line);
    }
}

/// Returns the node run and its own event if `event` wraps one for a roll.
fn of_node<'a>(run: &'a RunView, event: &'a RunEvent) -> Option<(&'a RunView, &'a RunEvent)> {
    let RunChange::Child { step, child } = &event.change else { return None };
    Some((run.roll.as_ref()?.turn(*step)?.child.as_deref()?, child))
}

fn is_worth_a_line(event: &RunEvent, told: &LogEntry) -> bool {
    !told.is_detail
        && match &event.change {
            // Each step gets one line, when it ends. The header shows what is waiting.
            RunChange::StepStarted { .. }
            | RunChange::State { .. }
            | RunChange::Progressed { .. }
            | RunChange::Borrowed { .. }
            | RunChange::Paced { .. }
            | RunChange::GateRead { .. }
            | RunChange::Probed { .. } => false,
            RunChange::Child { child, .. } => {
                told.level != Level::Info && !matches!(child.change, RunChange::State { .. })
            }
            _ => true,
        }
}

fn line(run: &RunView, told: &LogEntry, outer: &RunEvent) -> LogLine {
    let step = told.step.and_then(|step| run.steps.get(step));
    let name = step.map(|view| format!("{}: ", text::name(&view.step))).unwrap_or_default();
    // The line's icon already shows the outcome.
    let words =
        LogEntry { text: told.unlabeled.as_ref().unwrap_or(&told.text).clone(), ..told.clone() }.line();
    LogLine {
        at: outer.at,
        level: told.level,
        origin: Origin::Operation,
        op: Some(outer.op),
        node: step.and_then(|view| view.step.node.clone()).or_else(|| run.only_node().cloned()),
        text: format!("{name}{words}"),
    }
}
