//! Finds the PDBs that currently block a run of this console or, failing that, any rolling update.

use super::obstacles;
use super::service::with_node_runs;
use crate::dialogs::Dialog;
use crate::model::{Model, Pane};
use crate::panes;
use pitstop_domain::StepKind;
use pitstop_domain::observe::watched_update::ExpectedBlock;
use pitstop_domain::remedy::{PendingNodes, budgets_blocking, budgets_on_dead_nodes};
use pitstop_domain::{BudgetKey, NodeName, RunView};
use std::collections::BTreeSet;

/// Returns the PDBs that block this console's run or, if there are none, a rolling update.
pub fn blocking_pdbs(model: &Model) -> Vec<BudgetKey> {
    let run_pdbs = pdbs_blocking_run(model);
    if !run_pdbs.is_empty() {
        return run_pdbs;
    }
    // Only the run knows which pods it waits for.
    let is_own =
        |node: &NodeName| model.live_runs().any(|run| run.kind.rules().drains && run.nodes.contains(node));

    let roll = &model.watch.update;
    let stalls = roll.stalls(model.now).into_iter().filter(|stall| !stall.node.as_ref().is_some_and(is_own));
    let stalls = stalls.filter_map(|stall| stall.budget);
    let mut tracks = roll.active_nodes();
    tracks.retain(|track| !is_own(&track.name));
    let active = tracks.iter().filter_map(|track| Some(track.load.block.as_ref()?.budget.clone()));

    // A watched update records only the main block of each node.
    let blocked = tracks.iter().filter(|track| track.load.block.is_some());
    let others = blocked.flat_map(|track| budgets_blocking(&model.known.cluster, &track.name));
    let mut pdbs: Vec<BudgetKey> = Vec::new();
    for budget in stalls.chain(active).chain(others) {
        if !pdbs.contains(&budget) && !has_only_skipped_pods(model, &budget) {
            pdbs.push(budget);
        }
    }
    pdbs
}

/// Returns whether the user has chosen to leave all pods of `budget` that are on cordoned nodes.
fn has_only_skipped_pods(model: &Model, budget: &BudgetKey) -> bool {
    let cluster = &model.known.cluster;
    let is_cordoned = |node: &NodeName| cluster.nodes.get(node).is_some_and(|row| row.cordoned);
    let mut waiting = cluster
        .pods()
        .covered_by(budget)
        .iter()
        .filter(|pod| pod.node.as_ref().is_some_and(is_cordoned))
        .peekable();
    waiting.peek().is_some() && waiting.all(|pod| skipped_pods(model).any(|skipped| skipped.pod == pod.key))
}

/// Returns the PDBs to resolve: those that block now, and then those that will block a rolling update.
pub fn pdbs_to_resolve(model: &Model) -> Vec<BudgetKey> {
    let mut pdbs = blocking_pdbs(model);
    for block in expected_blocks(model) {
        if !pdbs.contains(&block.budget) {
            pdbs.push(block.budget.clone());
        }
    }
    if pdbs.is_empty() { pdbs_of_old_cordon(model) } else { pdbs }
}

/// A drain that has been stuck since before the console opened looks like a forgotten cordon. It raises no
/// alarm, but its PDBs can be resolved.
fn pdbs_of_old_cordon(model: &Model) -> Vec<BudgetKey> {
    // This is evaluated for every frame.
    const MAX_NODES: usize = 8;
    if panes::count_cordoned(model) == 0 || model.live_runs().any(|run| run.kind.rules().drains) {
        return Vec::new();
    }

    let cluster = &model.known.cluster;
    let cordoned = cluster.nodes.values().filter(|node| node.cordoned && node.is_ready()).take(MAX_NODES);
    let pdbs: BTreeSet<BudgetKey> = cordoned.flat_map(|node| budgets_blocking(cluster, &node.name)).collect();
    pdbs.into_iter().filter(|budget| !has_only_skipped_pods(model, budget)).collect()
}

/// Returns the blocks ahead of a rolling update. A run of this console forecasts and postpones its own nodes.
fn expected_blocks(model: &Model) -> &[ExpectedBlock] {
    if model.live_runs().any(|run| run.kind.rules().drains) {
        &[]
    } else {
        model.watch.update.expected_blocks()
    }
}

/// Returns the nodes that a rolling update has yet to finish if `budget` will block one of them.
pub fn nodes_ahead_of(model: &Model, budget: &BudgetKey) -> PendingNodes {
    if expected_blocks(model).is_empty() {
        return PendingNodes::default();
    }
    model.watch.update.nodes_ahead_of(budget)
}

/// Returns the PDBs that would block a drain of `node`. A dead node has a menu of its own.
pub fn pdbs_in_way_of(model: &Model, node: &NodeName) -> Vec<BudgetKey> {
    if !model.known.cluster.nodes.get(node).is_some_and(|row| row.is_ready()) {
        return Vec::new();
    }
    obstacles::of_drain(model, node).iter().flat_map(|drain| drain.budgets.iter().cloned()).collect()
}

/// Returns the PDB that the remedy key opens: that of the selected row, or else the one in the banner.
pub fn pdb_to_open(model: &Model) -> Option<BudgetKey> {
    let lists = &model.lists;
    let first_blocking = pdbs_to_resolve(model).into_iter().next();
    match model.focus {
        Pane::WatchedUpdate => {
            let is_visible = |node: &NodeName| {
                lists.rolling_update.query.filter.is_empty()
                    || panes::visible_tracks(model).iter().any(|track| track.name == *node)
            };
            let node = lists.rolling_update.selected.clone().filter(is_visible);
            let update = &model.watch.update;
            let of_node = node.and_then(|node| match &update.track(&node)?.load.block {
                Some(block) => Some(block.budget.clone()),
                None => Some(update.expected_block_at(&node)?.budget.clone()),
            });
            of_node.or(first_blocking)
        }
        Pane::Budgets => lists.budgets.current(&panes::budget_keys(model)).cloned().or(first_blocking),
        Pane::Nodes => match node_to_preview(model) {
            Some(node) => pdbs_in_way_of(model, node).into_iter().next(),
            None => first_blocking,
        },
        Pane::Etcd | Pane::Log | Pane::Run => first_blocking,
    }
}

/// Returns the selected node if the remedy key opens the PDBs that would block its drain. Whatever a banner
/// offers that key for comes first.
pub fn node_to_preview(model: &Model) -> Option<&NodeName> {
    if model.focus != Pane::Nodes {
        return None;
    }
    let node = model.lists.nodes.selected.as_ref()?;
    let pdbs = pdbs_in_way_of(model, node);
    if pdbs.is_empty() {
        return None;
    }

    // The PDBs of a cordoned node can be resolved now.
    let is_cordoned = model.known.cluster.nodes.get(node).is_some_and(|row| row.cordoned);
    if is_cordoned && pdbs_to_resolve(model).contains(&pdbs[0]) {
        return None;
    }
    let has_urgent_use = !blocking_pdbs(model).is_empty()
        || !expected_blocks(model).is_empty()
        || crate::dialogs::dead_node::to_resolve(model).is_some();
    if has_urgent_use { None } else { Some(node) }
}

/// Returns the PDBs that are in the way of a run of this console.
/// Uses the open run or, failing that, a blocked one.
fn pdbs_blocking_run(model: &Model) -> Vec<BudgetKey> {
    let run = current_run(model);
    let nodes = run.map(nodes_in_progress).unwrap_or_default();
    let cluster = &model.known.cluster;
    if let Some(blocked) = run.and_then(|run| model.stalled_drains.get(&run.op)) {
        return if blocked.budgets.is_empty() {
            budgets_on_dead_nodes(cluster, nodes)
        } else {
            blocked.budgets.clone()
        };
    }
    let blocking: BTreeSet<BudgetKey> = run
        .into_iter()
        .flat_map(|run| nodes.iter().flat_map(move |node| pdbs_in_way_of_run(model, run, node)))
        .collect();
    blocking.into_iter().filter(|budget| !has_only_skipped_pods(model, budget)).collect()
}

/// Returns the PDBs that the drain of `node` waits for or, before it, those that the run's forecast has named.
fn pdbs_in_way_of_run(model: &Model, run: &RunView, node: &NodeName) -> BTreeSet<BudgetKey> {
    let cluster = &model.known.cluster;
    let own = with_node_runs(run).filter(|run| run.nodes.contains(node)).last().unwrap_or(run);
    let drains = own.steps.iter().filter(|view| view.step.kind == StepKind::Drain);
    let mut begun = drains.filter(|view| view.step.node.as_ref().is_none_or(|it| it == node));
    if let Some(progress) = begun.find_map(|view| view.progress.as_ref().filter(|it| !it.pods.is_empty())) {
        return progress
            .waits
            .iter()
            .filter(|wait| wait.node == *node)
            .map(|wait| wait.budget.clone())
            .collect();
    }

    // A PDB may have been resolved since the forecast.
    let blocking_now = budgets_blocking(cluster, node);
    match own.blocks.get(node).or(run.blocks.get(node)) {
        Some(blocks) => {
            let open = blocks.iter().filter(|block| block.is_later || blocking_now.contains(&block.budget));
            open.map(|block| block.budget.clone()).collect()
        }
        // Only a forecast shows which of them a surge gets past.
        None if run.drain.surge && run.contact.is_none() => BTreeSet::new(),
        None => blocking_now,
    }
}

/// Returns the pods that the user chose to leave on their node.
fn skipped_pods(model: &Model) -> impl Iterator<Item = &pitstop_domain::remedy::PodToMove> {
    let done = model.runs.iter().filter(|run| run.state == pitstop_domain::RunState::Done);
    let skips =
        done.filter_map(|run| run.resolve.as_ref()).filter(|it| it.remedy == pitstop_domain::Remedy::SkipPod);
    skips.flat_map(|resolution| &resolution.targets)
}

fn current_run(model: &Model) -> Option<&RunView> {
    let blocked = || model.stalled_drains.keys().next().and_then(|op| model.run(*op));
    model.open_run().filter(|run| !run.state.is_terminal()).or_else(blocked)
}

/// Returns the node for which to diagnose `budget`, or `None` if the console shows no drain of its pods.
pub fn blocked_node(model: &Model, budget: &BudgetKey) -> Option<NodeName> {
    if let Some(Dialog::DeadNode(menu)) = model.dialog() {
        return Some(menu.node.clone());
    }
    for dialog in &model.dialogs {
        if let Dialog::Remedies(menu) = dialog
            && menu.budget == *budget
            && menu.node.is_some()
        {
            return menu.node.clone();
        }
    }

    let drains =
        current_run(model).into_iter().chain(model.live_runs()).filter(|run| run.kind.rules().drains);
    let own: Vec<&NodeName> = drains.flat_map(nodes_in_progress).collect();

    // Unless the user has selected one, the latest drain of another tool is the least likely to be a
    // forgotten cordon.
    let selected =
        model.lists.rolling_update.selected.as_ref().filter(|_| model.focus == Pane::WatchedUpdate);
    let tracks = model.watch.update.active_nodes().into_iter().rev();
    let mut watched: Vec<&NodeName> =
        tracks.filter(|track| track.load.block.is_some()).map(|track| &track.name).collect();
    let cluster = &model.known.cluster;
    watched.sort_by_key(|node| {
        (Some(*node) != selected, !cluster.nodes.get(*node).is_some_and(|row| row.is_ready()))
    });

    let pods = cluster.pods().covered_by(budget);
    let has_pods =
        |node: &&NodeName| pods.iter().any(|pod| pod.node.as_ref() == Some(*node) && pod.needs_eviction());
    own.into_iter().chain(watched).find(has_pods).cloned()
}

/// Returns the nodes that `run` is working on. For a roll, these are only the nodes that have started. A
/// detached roll can also be unblocked at the nodes that it has postponed.
fn nodes_in_progress(run: &RunView) -> Vec<&NodeName> {
    match &run.roll {
        Some(_) if run.contact.is_some() => run.nodes_awaiting_drain(),
        Some(roll) => roll.running(run).map(|node_run| &node_run.node).collect(),
        None => run.nodes.iter().collect(),
    }
}
