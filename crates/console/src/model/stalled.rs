//! Detects runs that need user intervention while a step is still running: none of the drain's remaining pods can be
//! evicted, and waiting will not unblock all of them.

use super::Model;
use crate::panes;
use pitstop_domain::base::text::pluralize;
use pitstop_domain::forecast::pod_class::classify;
use pitstop_domain::remedy::PodToMove;
use pitstop_domain::{
    BudgetKey, NodeName, OpId, PodClass, PodRow, Remedy, RunState, RunView, Stamp, StepKind, StepState,
    Waiting,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// How long after its grace period a terminating pod is considered stuck.
const STUCK_TERMINATING_AFTER: Duration = Duration::from_secs(10);

/// A drain that cannot progress without user intervention.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StalledDrain {
    /// The number of pods that remain.
    pub pods: usize,
    /// How many of them are stuck terminating, which no PDB causes.
    #[serde(default)]
    pub terminating: usize,
    /// The PDBs that block the pods. Empty if the pods are stuck terminating instead.
    pub budgets: Vec<BudgetKey>,
    pub since: Stamp,
    /// Whether the stall has been reported to the user.
    #[serde(rename = "is_told")]
    pub is_reported: bool,
}

impl StalledDrain {
    /// Describes the stall, as in `8 pods blocked by PDBs`.
    pub fn describe(&self) -> String {
        let blocked = pluralize(self.pods - self.terminating, "pod");
        let blocked = match self.budgets.as_slice() {
            [] => return format!("{} stuck in Terminating", pluralize(self.pods, "pod")),
            [budget] => format!("{blocked} blocked by PDB {budget}"),
            _ => format!("{blocked} blocked by PDBs"),
        };
        match self.terminating {
            0 => blocked,
            count => format!("{blocked}, {count} stuck in Terminating"),
        }
    }
}

/// Returns the runs that are currently stalled. Runs that were already stalled keep their start time.
pub fn find_stalled_runs(model: &Model) -> BTreeMap<OpId, StalledDrain> {
    let mut stalled = BTreeMap::new();
    for run in model.live_runs() {
        let Some(mut stall) = detect_stall(model, run) else { continue };
        if let Some(previous) = model.stalled_drains.get(&run.op) {
            (stall.since, stall.is_reported) = (previous.since, previous.is_reported);
        }
        stalled.insert(run.op, stall);
    }
    stalled
}

/// Returns what stalls a run, or `None` if the drain can still progress.
fn detect_stall(model: &Model, run: &RunView) -> Option<StalledDrain> {
    // For each PDB that currently blocks eviction, whether waiting helps.
    let mut budgets: BTreeMap<&BudgetKey, Option<Waiting>> = BTreeMap::new();
    let (mut pods, mut terminating, mut needs_intervention) = (0, 0, false);
    for pod in draining_nodes(run).into_iter().flat_map(|node| remaining_pods(model, run, node)) {
        pods += 1;
        if let Some(end) = pod.deleting {
            // Without a connection the pod may be long gone.
            if model.now.since(end) < STUCK_TERMINATING_AFTER || !model.known.cluster.is_live() {
                return None;
            }
            terminating += 1;
            needs_intervention = true;
            continue;
        }
        let covering = model.known.cluster.budgets_covering(pod);
        let mut is_blocked = false;
        for budget in covering {
            let waiting = *budgets.entry(&budget.key).or_insert_with(|| {
                let waiting = panes::waiting_effect(model, budget)?;
                (waiting != Waiting::Helps || !budget.allows_disruption()).then_some(waiting)
            });
            is_blocked |= waiting.is_some();
            needs_intervention |= waiting.is_some_and(|waiting| waiting != Waiting::Helps);
        }
        if !is_blocked {
            return None;
        }
    }
    // PDBs for which waiting helps come last.
    let blocking_pdbs = |helps: bool| {
        let is_match = move |waiting: &Option<Waiting>| {
            waiting.is_some_and(|effect| (effect == Waiting::Helps) == helps)
        };
        budgets.iter().filter(move |(_, waiting)| is_match(waiting)).map(|(key, _)| (*key).clone())
    };
    let budgets = blocking_pdbs(false).chain(blocking_pdbs(true)).collect();
    needs_intervention.then_some(StalledDrain {
        pods,
        terminating,
        budgets,
        since: model.now,
        is_reported: false,
    })
}

/// Returns the nodes that a run is currently draining, including those in a roll's child runs.
fn draining_nodes(run: &RunView) -> Vec<&NodeName> {
    let is_drain =
        |kind: StepKind, state: &StepState| kind == StepKind::Drain && matches!(state, StepState::Running(_));
    let children =
        run.roll.iter().flat_map(|roll| roll.running(run)).filter_map(|turn| turn.child.as_deref());
    let draining = run.steps.iter().filter(|view| is_drain(view.step.kind, &view.state));
    let draining = draining.flat_map(|view| match &view.step.node {
        Some(node) => std::slice::from_ref(node),
        None => run.nodes.as_slice(),
    });
    draining.chain(children.flat_map(draining_nodes)).collect()
}

/// Returns the pods that the user chose to leave on their node.
pub(crate) fn skipped_pods(model: &Model) -> impl Iterator<Item = &PodToMove> {
    let done = model.runs.iter().filter(|run| run.state == RunState::Done);
    let resolution =
        done.filter_map(|run| run.resolve.as_ref()).filter(|resolution| resolution.remedy == Remedy::SkipPod);
    resolution.flat_map(|resolution| &resolution.targets)
}

fn remaining_pods<'m>(
    model: &'m Model,
    run: &'m RunView,
    node: &'m NodeName,
) -> impl Iterator<Item = &'m PodRow> {
    let pods = model.known.cluster.pods().on_node(node).iter().map(|pod| &**pod);
    let is_skipped = |pod: &PodRow| skipped_pods(model).any(|target| target.pod == pod.key);
    pods.filter(move |pod| {
        !matches!(classify(pod, &run.drain, true, model.now), PodClass::Skip(_)) && !is_skipped(pod)
    })
}
