//! Formats the state of a run in the Prometheus text format.

use super::tracker::Tracker;
use crate::domain::base::text::join;
use crate::domain::run::attention::{Obstacle, active_runs};
use crate::domain::run::roll::NodeRunView;
use crate::domain::{Kind, NodeName, Outcome, RunState, RunView, StepKind, StepState};
use std::fmt::Display;

const NODE_STATES: [&str; 5] = ["pending", "running", "done", "failed", "skipped"];

type Labels<'a> = Vec<(&'static str, &'a str)>;

/// Returns the body of a response to `GET /metrics`. Before a run has started, it has only the version.
pub fn render_metrics(tracker: &Tracker) -> String {
    let version = vec![("version", env!("CARGO_PKG_VERSION"))];
    let mut text = gauge("build_info", "The version of the runner.", [(version, 1)]);
    let Some(run) = tracker.run() else { return text };
    let id = ("run", run.id.as_str());
    let operation = run.operation_name();
    let labels = vec![id, ("operation", operation.as_str()), ("state", run.state.label())];
    text += &gauge("run_info", "The run, its operation and its state.", [(labels, 1)]);

    let states = node_states(run);
    let count = |state| (vec![id, ("state", state)], states.iter().filter(|other| **other == state).count());
    text += &gauge("run_nodes", "The number of the run's nodes in each state.", NODE_STATES.map(count));

    let steps = current_steps(run);
    let steps = steps.iter().map(|(node, step)| (vec![id, ("node", *node), ("step", step.as_str())], 1));
    text += &gauge("run_current_step", "The current step on each node that is being serviced.", steps);

    let is_stop =
        |stops: &[Obstacle]| i64::from(tracker.attention().is_some_and(|at| stops.contains(&at.obstacle)));
    for (name, help, value) in [
        ("run_blocked", "Whether a drain is blocked.", is_stop(&[Obstacle::Blocked, Obstacle::Postponed])),
        (
            "run_waiting",
            "Whether the run awaits a decision.",
            is_stop(&[Obstacle::Waiting, Obstacle::Failed]),
        ),
        ("run_paused", "Whether the run is paused.", is_stop(&[Obstacle::Paused])),
        ("run_start_timestamp_seconds", "When the run started.", run.started.0 / 1000),
        (
            "run_last_progress_timestamp_seconds",
            "When a step last started, ended or made progress.",
            tracker.last_progress().0 / 1000,
        ),
    ] {
        text += &gauge(name, help, [(vec![id], value)]);
    }

    let selected = run.roll.iter().filter(|roll| roll.options.if_needed).flat_map(|roll| &roll.node_runs);
    let required = selected.filter_map(|node_run| {
        Some((vec![("node", node_run.node.as_str())], u8::from(is_reboot_required(run, node_run)?)))
    });
    text + gauge("node_reboot_required", "Whether a node that --if-needed selected needs a reboot.", required)
        .as_str()
}

/// Formats one metric family, or nothing if it has no samples.
fn gauge<'a>(
    name: &str,
    help: &str,
    samples: impl IntoIterator<Item = (Labels<'a>, impl Display)>,
) -> String {
    let mut lines = String::new();
    for (labels, value) in samples {
        let labels = join(labels.iter().map(|(label, value)| format!("{label}=\"{}\"", escape(value))), ",");
        lines += &format!("pitstop_{name}{{{labels}}} {value}\n");
    }
    if lines.is_empty() {
        return lines;
    }
    format!("# HELP pitstop_{name} {help}\n# TYPE pitstop_{name} gauge\n{lines}")
}

fn escape(value: &str) -> String {
    value.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n")
}

/// Returns one of [`NODE_STATES`] for each node of the run.
fn node_states(run: &RunView) -> Vec<&'static str> {
    let Some(roll) = &run.roll else {
        let state = match run.state {
            _ if run.kind == Kind::Roll => "pending",
            RunState::Done => "done",
            RunState::Failed => "failed",
            RunState::Aborted => "skipped",
            _ => "running",
        };
        return vec![state; run.nodes.len()];
    };

    let state = |node_run: &NodeRunView| match run.steps.get(node_run.step).map(|step| &step.state) {
        _ if node_run.left_out => "skipped",
        _ if node_run.child.as_ref().is_some_and(|child| child.state == RunState::Failed) => "failed",
        None | Some(StepState::Pending) => "pending",
        Some(StepState::Running(_)) => "running",
        Some(StepState::Ended(Outcome::Done(_) | Outcome::Warned(_), _)) => "done",
        Some(StepState::Ended(Outcome::Failed(_), _)) => "failed",
        Some(StepState::Ended(Outcome::Skipped(_) | Outcome::Aborted, _)) => "skipped",
    };
    roll.node_runs.iter().map(state).chain(roll.left_alone.iter().map(|_| "skipped")).collect()
}

/// Returns the node and the ID of each current step. The node is empty for a step that concerns the whole
/// roll.
fn current_steps(run: &RunView) -> Vec<(&str, String)> {
    let unfinished = active_runs(run).into_iter().filter(|run| run.ended.is_none());
    unfinished
        .filter_map(|run| {
            // Between nodes, the next one is current although it has not started.
            let step =
                &run.steps.get(run.current()?).filter(|view| view.step.kind != StepKind::NodeRun)?.step;
            let node = step.node.as_ref().or(run.single_node().filter(|_| run.kind != Kind::Roll));
            let id = serde_json::to_value(step.kind).ok()?.as_str()?.to_owned();
            Some((node.map_or("", NodeName::as_str), id))
        })
        .collect()
}

/// Returns `None` after a warning or a skip, unless it is known that the node still needs a reboot.
fn is_reboot_required(run: &RunView, node_run: &NodeRunView) -> Option<bool> {
    match &run.steps.get(node_run.step)?.state {
        _ if node_run.left_out || node_run.still_needs_reboot => Some(true),
        StepState::Ended(Outcome::Done(_), _) => Some(false),
        StepState::Ended(Outcome::Warned(_) | Outcome::Skipped(_), _) => None,
        _ => Some(true),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn label_values_cannot_end_their_sample() {
        let text = gauge("x", "Help.", [(vec![("node", "a\"} 1\nb\\")], 1)]);
        assert_eq!(text.lines().last(), Some(r#"pitstop_x{node="a\"} 1\nb\\"} 1"#));
    }
}
