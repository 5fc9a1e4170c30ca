//! Describes the actions that are in progress.

use crate::domain::run::progress::phase::{RunPhase, describe_activity, group_steps};
use crate::domain::run::progress::text::step_name;
use crate::domain::{RunView, Stamp, StepKind, StepState, StepView};
use crate::output::status::{Line, Mark};
use std::time::Duration;

const MAX_ITEMS: usize = 3;

/// Returns the label of a step's lines: its phase, unless the step is better known by its own purpose.
pub(super) fn step_label(run: &RunView, index: usize) -> String {
    let Some(view) = run.steps.get(index) else { return String::new() };
    let label = match view.step.kind {
        _ if view.is_undo => RunPhase::Undo.label(),
        StepKind::NodeRun => return step_name(&view.step),
        StepKind::Predict | StepKind::Recheck => RunPhase::Checks.label(),
        StepKind::Verify | StepKind::QueryAfter | StepKind::Settle => RunPhase::Verify.label(),
        StepKind::Lock | StepKind::Unlock => "Lock",
        StepKind::Before | StepKind::After | StepKind::BeforeNode | StepKind::AfterNode => "Hook",
        StepKind::Health | StepKind::HealthAfter => "Health",
        StepKind::WaitForPods => "Wait",
        StepKind::MoveLeader => "etcd",
        StepKind::WorkloadRecovery => "Workloads",
        kind => {
            let enclosing = || {
                let spans = group_steps(run.steps.iter().map(|view| &view.step));
                spans.iter().find(|span| span.steps.contains(&index)).map(|span| span.phase)
            };
            RunPhase::of_action(kind).or_else(enclosing).map_or(kind.label(), RunPhase::label)
        }
    };
    label.to_owned()
}

/// Returns how long a step has taken. The waits for a rebooting node count from the reboot request.
pub(super) fn elapsed(run: &RunView, index: usize, now: Stamp) -> Duration {
    let mut total = Duration::ZERO;
    for view in run.steps.iter().take(index + 1).rev() {
        total += view.elapsed(now);
        if !matches!(view.step.kind, StepKind::Down | StepKind::Back) {
            break;
        }
    }
    total
}

/// Iterates over the running steps and their indices.
pub(super) fn running_steps(run: &RunView) -> impl Iterator<Item = (usize, &StepView)> {
    run.steps.iter().enumerate().filter(|(_, view)| matches!(view.state, StepState::Running(_)))
}

/// Returns the run of the node at step `index` of a roll, while it is available.
pub(super) fn node_run(run: &RunView, index: usize) -> Option<&RunView> {
    run.roll.as_ref()?.node_run(index)?.child.as_deref()
}

/// Returns a line for each running step, and one for the pause of a roll. Returns none once the run has
/// ended.
pub(super) fn running_lines(run: &RunView, now: Stamp) -> Vec<Line> {
    if run.ended.is_some() {
        return Vec::new();
    }
    let mut lines: Vec<Line> =
        running_steps(run).map(|(index, view)| running_line(run, index, view, now)).collect();
    if let Some(roll) = run.roll.as_ref().filter(|roll| !roll.paced.is_empty()) {
        let remaining = roll.until.map(|until| until.since(now));
        lines.push(Line { took: remaining, ..Line::new(Mark::Running, "Waiting", &roll.paced) });
    }
    lines
}

fn running_line(run: &RunView, index: usize, view: &StepView, now: Stamp) -> Line {
    let inner = node_run(run, index).and_then(|child| running_lines(child, now).into_iter().next());
    let (text, details) = match (inner, &view.progress) {
        (Some(inner), _) => (format!("{}: {}", inner.label, inner.text), inner.details),
        (None, Some(progress)) if !progress.text.is_empty() => {
            let failed = view
                .gates
                .iter()
                .filter(|gate| !gate.offenders.is_empty() && !gate.verdict.allows_progress());
            let items = progress.items.iter().cloned().chain(failed.map(|gate| gate.evidence.clone()));
            (progress.text.clone(), items.take(MAX_ITEMS).collect())
        }
        (None, _) => (describe_activity(&view.step), Vec::new()),
    };

    Line {
        details,
        took: Some(elapsed(run, index, now)),
        ..Line::new(Mark::Running, &step_label(run, index), text)
    }
}
