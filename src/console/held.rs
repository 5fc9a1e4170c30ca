//! Detects runs that need user intervention while a step is still running: none of the drain's remaining pods can be
//! evicted, and waiting will not unblock all of them.

use super::model::Model;
use super::panes;
use crate::domain::drain::{PodClass, classify};
use crate::domain::ids::{BudgetKey, NodeName, OpId};
use crate::domain::plan::StepKind;
use crate::domain::pod::PodRow;
use crate::domain::remedy::{PodToMove, Remedy, Waiting};
use crate::domain::run::{RunState, RunView, StepState};
use crate::domain::time::Stamp;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// How long after its grace period a terminating pod is considered stuck.
const OVERDUE: Duration = Duration::from_secs(10);

/// A drain that cannot progress without user intervention.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Held {
    /// The number of pods that remain.
    pub pods: usize,
    /// The PDBs that block the pods. Empty if the pods are stuck terminating instead.
    pub budgets: Vec<BudgetKey>,
    pub since: Stamp,
    /// Whether the stall has been reported to the user.
    pub is_told: bool,
}

impl Held {
    /// Describes the stall, as in `8 pods blocked by budgets`.
    pub fn words(&self) -> String {
        let pods = crate::domain::text::count(self.pods, "pod");
        if self.budgets.is_empty() {
            return format!("{pods} stuck in Terminating");
        }
        let budgets = if self.budgets.len() == 1 { "a budget" } else { "budgets" };
        format!("{pods} blocked by {budgets}")
    }
}

/// Returns the runs that are currently stalled. Runs that were already stalled keep their start time.
pub fn look(model: &Model) -> BTreeMap<OpId, Held> {
    let mut found = BTreeMap::new();
    for run in model.live_runs() {
        let Some((pods, budgets)) = of_run(model, run) else { continue };
        let before = model.held.get(&run.op);
        let since = before.map_or(model.now, |before| before.since);
        let is_told = before.is_some_and(|before| before.is_told);
        found.insert(run.op, Held { pods, budgets, since, is_told });
    }
    found
}

/// Returns the number of pods that stall a run and their PDBs, or `None` if the drain can still progress.
fn of_run(model: &Model, run: &RunView) -> Option<(usize, Vec<BudgetKey>)> {
    // For each PDB that currently blocks eviction, whether waiting helps.
    let mut budgets: BTreeMap<&BudgetKey, Option<Waiting>> = BTreeMap::new();
    let (mut pods, mut needs_person) = (0, false);
    for pod in drained(run).into_iter().flat_map(|node| left(model, run, node)) {
        pods += 1;
        if let Some(end) = pod.deleting {
            // Without a connection the pod may be long gone.
            if model.now.since(end) < OVERDUE || !model.known.cluster.is_live() {
                return None;
            }
            needs_person = true;
            continue;
        }
        let covering = model.known.cluster.budgets_of(pod);
        let mut is_held = false;
        for budget in covering {
            let waiting = *budgets.entry(&budget.key).or_insert_with(|| {
                let waiting = panes::waiting(model, budget)?;
                (waiting != Waiting::Helps || !budget.has_room()).then_some(waiting)
            });
            is_held |= waiting.is_some();
            needs_person |= waiting.is_some_and(|waiting| waiting != Waiting::Helps);
        }
        if !is_held {
            return None;
        }
    }
    // PDBs for which waiting helps come last.
    let holds = |helps: bool| {
        let is_it =
            move |waiting: &Option<Waiting>| waiting.is_some_and(|one| (one == Waiting::Helps) == helps);
        budgets.iter().filter(move |(_, waiting)| is_it(waiting)).map(|(key, _)| (*key).clone())
    };
    needs_person.then(|| (pods, holds(false).chain(holds(true)).collect()))
}

/// Returns the nodes that a run is currently draining, including those in a roll's child runs.
fn drained(run: &RunView) -> Vec<&NodeName> {
    let is_drain =
        |kind: StepKind, state: &StepState| kind == StepKind::Drain && matches!(state, StepState::Running(_));
    let children =
        run.roll.iter().flat_map(|roll| roll.under_way(run)).filter_map(|turn| turn.child.as_deref());
    let own = run.steps.iter().filter(|view| is_drain(view.step.kind, &view.state));
    let own = own.flat_map(|view| match &view.step.node {
        Some(node) => std::slice::from_ref(node),
        None => run.nodes.as_slice(),
    });
    own.chain(children.flat_map(drained)).collect()
}

/// Returns the pods that the user chose to leave on their node.
fn skipped(model: &Model) -> impl Iterator<Item = &PodToMove> {
    let done = model.runs.iter().filter(|run| run.state == RunState::Done);
    let chosen =
        done.filter_map(|run| run.resolve.as_ref()).filter(|chosen| chosen.remedy == Remedy::SkipPod);
    chosen.flat_map(|chosen| &chosen.targets)
}

fn left<'m>(model: &'m Model, run: &'m RunView, node: &'m NodeName) -> impl Iterator<Item = &'m PodRow> {
    let pods = model.known.cluster.pods().on(node).iter().map(|pod| &**pod);
    let is_left = |pod: &PodRow| skipped(model).any(|target| target.pod == pod.key);
    pods.filter(move |pod| {
        !matches!(classify(pod, &run.drain, true, model.now), PodClass::Skip(_)) && !is_left(pod)
    })
}
