//! Finds the PDBs that currently block a run of this console or, failing that, any rolling update.

use super::model::{Model, Pane};
use super::panes;
use crate::domain::budget::BudgetRow;
use crate::domain::ids::{BudgetKey, NodeName};
use crate::domain::remedy::on_dead_nodes;
use std::collections::BTreeMap;

/// Returns the PDBs that block this console's run or, if there are none, a rolling update.
pub fn in_the_way(model: &Model) -> Vec<BudgetKey> {
    let of_run = of_run(model);
    if !of_run.is_empty() {
        return of_run;
    }
    let roll = &model.watch.rolling_update;
    let stalls = roll.stalls(model.now).into_iter().filter_map(|stall| stall.budget);
    let busy = roll.at_work().into_iter().filter_map(|track| Some(track.load.block.as_ref()?.budget.clone()));
    let mut all: Vec<BudgetKey> = Vec::new();
    for budget in stalls.chain(busy) {
        if !all.contains(&budget) {
            all.push(budget);
        }
    }
    all
}

/// Returns the PDB that the remedy key opens: the one in the banner, unless the selected row has a blocking PDB of its
/// own.
pub fn to_open(model: &Model) -> Option<BudgetKey> {
    let lists = &model.lists;
    let known = in_the_way(model).into_iter().next();
    match model.focus {
        Pane::RollingUpdate => {
            let node = lists.rolling_update.current(&panes::track_keys(model)).cloned();
            let track = node.and_then(|node| model.watch.rolling_update.track(&node));
            track.and_then(|track| Some(track.load.block.as_ref()?.budget.clone())).or(known)
        }
        Pane::Budgets => {
            let selected = lists.budgets.current(&panes::budget_keys(model)).cloned();
            let row = selected.as_ref().and_then(|key| model.known.cluster.budgets().get(key));
            let blocks = row.is_some_and(|row| panes::block_note(model, row).is_some());
            selected.clone().filter(|_| blocks).or(known).or(selected)
        }
        _ => known,
    }
}

/// Returns the PDBs that allow no disruptions and cover a pod that a run of this console still has to evict. Uses the
/// open run or, failing that, a blocked one.
fn of_run(model: &Model) -> Vec<BudgetKey> {
    let held = || model.held.keys().next().and_then(|op| model.run(*op));
    let run = model.open_run().filter(|run| !run.state.is_over()).or_else(held);
    let nodes: Vec<&NodeName> = run.map(|run| run.nodes.iter().collect()).unwrap_or_default();
    let cluster = &model.known.cluster;
    if let Some(held) = run.and_then(|run| model.held.get(&run.op)) {
        return if held.budgets.is_empty() { on_dead_nodes(cluster, nodes) } else { held.budgets.clone() };
    }
    let pods = nodes.iter().flat_map(|node| cluster.pods().on(node));
    let waiting = pods.filter(|pod| pod.deleting.is_none() && pod.has_to_move());
    let covering: BTreeMap<_, _> =
        waiting.flat_map(|pod| cluster.budgets_of(pod)).map(|budget| (&budget.key, budget)).collect();
    let blocks = |budget: &&BudgetRow| !budget.has_room() || panes::block_note(model, budget).is_some();
    covering.into_values().filter(blocks).map(|budget| budget.key.clone()).collect()
}
