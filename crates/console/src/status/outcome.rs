//! Summarizes a finished run from the current cluster state: whether its nodes are healthy and which problems
//! remain.

use crate::model::{Model, Pane};
use pitstop_domain::base::text::pluralize;
use pitstop_domain::health::checklist::regressions;
use pitstop_domain::run::kinds::Kind;
use pitstop_domain::run::result::{RunResult, WarningSource};
use pitstop_domain::{NodeName, NodeScope, PodRow, Readiness, RunState, RunView, StepKind, TableKind};
use std::time::Duration;

const MAX_LISTED_PODS: usize = 3;

/// The outcome of a finished run.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RunOutcome {
    pub success_message: String,
    /// The remaining problems, most serious first. Empty if there are none.
    pub problems: Vec<String>,
}

impl RunOutcome {
    /// Returns the problems on one line, or the success message if there are none.
    pub fn summary(&self) -> String {
        if self.problems.is_empty() { self.success_message.clone() } else { self.problems.join(", ") }
    }
}

/// Evaluates the outcome of `run` against the current cluster state.
pub fn summarize_run(model: &Model, run: &RunView) -> RunOutcome {
    let result = RunResult::of(run);
    let mut problems: Vec<String> =
        run.nodes.iter().filter_map(|node| node_problem(model, run, node)).collect();
    problems.splice(..0, run.goal_failure().map(|failure| failure.message.clone()));
    let node_problems = problems.len();
    if run.state == RunState::Done {
        problems.extend(missing_replacements(model, run));
        problems.extend(remaining_pods(model, run));
        let is_drain_known = model.evicted_pods.contains_key(&run.op);
        problems.extend(step_warnings(run, &result, is_drain_known));
        problems.extend(other_warnings(&result, is_drain_known));
    }

    // The banner is cut at its width, so nothing but the state of the nodes precedes lost data.
    let is_routine = problems.is_empty() && result.warnings.is_empty() && run.state == RunState::Done;
    if let Some(data) = result.lost.data.as_ref().filter(|_| !is_routine) {
        problems.insert(node_problems, format!("the run {data}"));
    }

    let readings = run.watched.ended.iter().filter(|reading| reading.verdict.is_worse());
    problems.extend(readings.map(|reading| format!("probe {}: {}", reading.name, reading.headline())));
    problems.extend(
        regressions(&run.watched.components)
            .into_iter()
            .map(|text| format!("fewer pods than before: {text}")),
    );
    problems.extend(run.left.iter().cloned());
    RunOutcome { success_message: success_message(model, run, &result), problems }
}

fn node_problem(model: &Model, run: &RunView, node: &NodeName) -> Option<String> {
    let targets_nodes = !matches!(run.kind.rules().nodes, NodeScope::None | NodeScope::FromPods);
    // What happens to the node later is not the run's result.
    let row = model.known.cluster.nodes.get(node);
    let is_later =
        row.map_or(run.state == RunState::Done, |row| run.ended.is_some() && row.ready_since > run.ended);
    if is_later || !targets_nodes || !model.known.cluster.was_listed(TableKind::Nodes) {
        return None;
    }

    match row.map(|row| row.readiness) {
        Some(Readiness::Ready) => None,
        Some(Readiness::NotReady) => Some(format!("{node} is NotReady")),
        Some(Readiness::Unknown) => Some(format!("{node} is not reporting status")),
        None => Some(format!("{node} is not in the cluster")),
    }
}

fn missing_replacements(model: &Model, run: &RunView) -> Option<String> {
    let missing = model.evicted_pods.get(&run.op)?.lacking;
    let has = if missing == 1 { "has" } else { "have" };
    (missing > 0).then(|| format!("{} {has} no Ready replacement yet", pluralize(missing, "pod")))
}

fn remaining_pods(model: &Model, run: &RunView) -> Option<String> {
    if run.kind != Kind::Drain {
        return None;
    }
    if !model.known.cluster.was_listed(TableKind::Pods) {
        return Some("pod status is unknown".to_owned());
    }

    let pods = run.nodes.iter().flat_map(|node| model.known.cluster.pods().on_node(node));
    let is_later = |pod: &PodRow| {
        pod.created.map(|at| at.plus(Duration::from_secs(pod.unscheduled_secs.unwrap_or(0).into())))
            > run.ended
    };
    let remaining: Vec<String> =
        pods.filter(|pod| pod.needs_eviction() && !is_later(pod)).map(|pod| pod.key.to_string()).collect();
    let is = if remaining.len() == 1 { "is" } else { "are" };

    let place = if run.nodes.len() == 1 { "the node" } else { "the nodes" };
    let more = if remaining.len() > MAX_LISTED_PODS { ", …" } else { "" };
    let names = remaining.iter().take(MAX_LISTED_PODS).map(String::as_str).collect::<Vec<_>>().join(", ");
    (!remaining.is_empty())
        .then(|| format!("{} {is} still on {place} ({names}{more})", pluralize(remaining.len(), "pod")))
}

/// Quotes the warnings of the steps, including those that the user has passed. A forecast or a diagnosis is
/// obsolete by now, and drain warnings are skipped if the evicted pods are known, because those are
/// re-evaluated.
fn step_warnings(run: &RunView, result: &RunResult, is_drain_known: bool) -> Option<String> {
    let is_relevant = |kind: StepKind| match kind {
        _ if result.warnings.iter().any(|warning| warning.source == WarningSource::Step(kind)) => true,
        StepKind::Predict | StepKind::Diagnose => false,
        StepKind::Drain | StepKind::Residual => !is_drain_known,
        _ => true,
    };
    let relevant = run.steps.iter().filter(|view| is_relevant(view.step.kind));
    let mut warnings = relevant.filter_map(|view| Some((view.step.kind.label(), view.warning()?)));
    let (step, first) = warnings.next()?;
    Some(format!("{first} ({step}){}", pitstop_domain::base::text::and_more(warnings.count())))
}

/// Returns the warnings that are about neither a step nor data. Watching the evicted pods supersedes the caveat of
/// their drain.
fn other_warnings(result: &RunResult, is_drain_known: bool) -> impl Iterator<Item = String> {
    let warnings = result.warnings.iter().filter(move |warning| match warning.source {
        WarningSource::Step(_) | WarningSource::DataLoss => false,
        WarningSource::Caveat(StepKind::Drain) => !is_drain_known,
        WarningSource::Caveat(_)
        | WarningSource::Hold
        | WarningSource::SkippedNode
        | WarningSource::LaterChange
        | WarningSource::Outage => true,
    });
    warnings.map(|warning| warning.text.clone())
}

fn success_message(model: &Model, run: &RunView, result: &RunResult) -> String {
    if run.state != RunState::Done {
        return pitstop_domain::run::undo::describe_no_leftovers(run).to_owned();
    }
    let text = result.summary().to_owned();
    let runs_elsewhere = run.kind == Kind::Drain
        && model.evicted_pods.get(&run.op).is_some_and(|pods| !pods.has_other_failures);
    if runs_elsewhere { format!("{text}; pods rescheduled") } else { text }
}

/// Returns the node of the open run, if that has ended and its own cordon remains. Another user or tool may still
/// need any other cordon.
pub fn left_cordoned(model: &Model) -> Option<&NodeName> {
    let run = model.open_run().filter(|run| run.state.is_terminal())?;
    let node = run.single_node()?;
    model.known.cluster.nodes.get(node)?.is_cordoned_by(&run.id).then_some(node)
}

/// Returns whether the open run is a finished remedy for another tool's update, which the user returns to.
pub fn returns_to_update(model: &Model) -> bool {
    let update = &model.watch.update;
    let is_finished_remedy =
        model.open_run().is_some_and(|run| run.kind == Kind::Resolve && run.state.is_terminal());
    is_finished_remedy
        && model.focus == Pane::Run
        && update.is_rolling()
        && !update.is_incidental()
        && model.live_runs().next().is_none()
}
