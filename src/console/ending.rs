//! Summarizes a finished run from the current cluster state: whether its nodes are healthy and which problems remain.

use super::model::Model;
use crate::domain::checklist::worse;
use crate::domain::feed::KeptTable;
use crate::domain::ids::NodeName;
use crate::domain::kinds::{Kind, OnNodes};
use crate::domain::node::Readiness;
use crate::domain::plan::StepKind;
use crate::domain::run::{Outcome, RunState, RunView, StepState, result};
use crate::domain::text::count;

const NAMED: usize = 3;

/// The outcome of a finished run.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Ending {
    pub well: String,
    /// The remaining problems, most serious first. Empty if there are none.
    pub ills: Vec<String>,
}

impl Ending {
    /// Returns the problems on one line, or the success message if there are none.
    pub fn line(&self) -> String {
        if self.ills.is_empty() { self.well.clone() } else { self.ills.join(", ") }
    }
}

/// Evaluates the outcome of `run` against the current cluster state.
pub fn ending(model: &Model, run: &RunView) -> Ending {
    let mut ills: Vec<String> = run.nodes.iter().filter_map(|node| condition(model, run, node)).collect();
    if run.state == RunState::Done {
        ills.extend(places(model, run));
        ills.extend(still_there(model, run));
        ills.extend(doubts(run, model.moved.contains_key(&run.op)));
    }
    let readings = run.watched.ended.iter().filter(|reading| reading.verdict.is_worse());
    ills.extend(readings.map(|reading| format!("probe {}: {}", reading.name, reading.judgement())));
    ills.extend(
        worse(&run.watched.components).into_iter().map(|words| format!("fewer than before: {words}")),
    );
    ills.extend(run.left.iter().cloned());
    Ending { well: well(model, run), ills }
}

fn condition(model: &Model, run: &RunView, node: &NodeName) -> Option<String> {
    let is_about_it = !matches!(run.kind.rules().nodes, OnNodes::None | OnNodes::OfPods);
    if !is_about_it || !model.known.cluster.has(KeptTable::Nodes) {
        return None;
    }
    match model.known.cluster.nodes.get(node).map(|row| row.readiness) {
        Some(Readiness::Ready) => None,
        Some(Readiness::NotReady) => Some(format!("{node} is NotReady")),
        Some(Readiness::Unknown) => Some(format!("{node} does not report")),
        None => Some(format!("{node} is not in the cluster")),
    }
}

fn places(model: &Model, run: &RunView) -> Option<String> {
    let lacking = model.moved.get(&run.op)?.lacking;
    let has = if lacking == 1 { "has" } else { "have" };
    (lacking > 0).then(|| format!("{} {has} no Ready replacement", count(lacking, "pod")))
}

fn still_there(model: &Model, run: &RunView) -> Option<String> {
    if run.kind != Kind::Drain {
        return None;
    }
    if !model.known.cluster.has(KeptTable::Pods) {
        return Some("its pods are unknown".to_owned());
    }
    let pods = run.nodes.iter().flat_map(|node| model.known.cluster.pods().on(node));
    let left: Vec<String> = pods.filter(|pod| pod.has_to_move()).map(|pod| pod.key.to_string()).collect();
    let is = if left.len() == 1 { "is" } else { "are" };
    let place = if run.nodes.len() == 1 { "it" } else { "the nodes" };
    let more = if left.len() > NAMED { ", …" } else { "" };
    let names = left.iter().take(NAMED).map(String::as_str).collect::<Vec<_>>().join(", ");
    (!left.is_empty()).then(|| format!("{} {is} still on {place} ({names}{more})", count(left.len(), "pod")))
}

/// Lists the steps that ended with a warning. Forecast warnings are obsolete by now, and drain warnings are skipped if
/// the evicted pods are known, because those are re-evaluated.
fn doubts(run: &RunView, is_drain_known: bool) -> Option<String> {
    let is_open = |kind: StepKind| match kind {
        StepKind::Predict => false,
        StepKind::Drain | StepKind::Residual => !is_drain_known,
        _ => true,
    };
    let warned = run.steps.iter().filter(|view| is_open(view.step.kind));
    let names: Vec<&str> = warned
        .filter(|view| matches!(view.state, StepState::Ended(Outcome::Warned(_), _)))
        .map(|view| view.step.kind.label())
        .collect();
    (!names.is_empty()).then(|| format!("look at {}", names.join(", ")))
}

fn well(model: &Model, run: &RunView) -> String {
    if run.state != RunState::Done {
        return "nothing is left changed".to_owned();
    }
    let words = result(run, |node| model.known.cluster.nodes.get(node).map(|row| row.cordoned));
    let runs_elsewhere = run.kind == Kind::Drain && model.moved.contains_key(&run.op);
    if runs_elsewhere { format!("{words}; the pods run elsewhere") } else { words }
}
