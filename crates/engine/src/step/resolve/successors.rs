//! Diagnoses the blocks that a watch could end by starting a successor. Read-only.

use super::access::analyze_for_user;
use super::{load_facts, note_recent_failures, read};
use crate::setup::settings::Backends;
use futures::{FutureExt as _, StreamExt as _};
use pitstop_backend::clock::now;
use pitstop_domain::base::selector::Selector;
use pitstop_domain::cluster::autoscaler::NodeAutoscaler;
use pitstop_domain::forecast::drain::permanent_block;
use pitstop_domain::observe::watched_update::assistance::{AssistanceOffer, LeftBlock};
use pitstop_domain::remedy::facts::Workload;
use pitstop_domain::remedy::{BudgetFacts, SuccessorRemedy, Targets};
use pitstop_domain::{Analysis, BudgetKey, ClusterState, Failure, NodeName, NodeRow, Resolution};
use std::collections::BTreeMap;

const PARALLEL_DIAGNOSES: usize = 4;

async fn analyze(backends: &Backends, facts: &BudgetFacts) -> Analysis {
    let mut analysis = analyze_for_user(&backends.cluster, facts).boxed().await;
    note_recent_failures(&mut analysis, &backends.settings);
    analysis
}

/// Diagnoses each PDB that would permanently block a selected node.
pub(crate) async fn forecast(
    backends: &Backends,
    selector: Option<&Selector>,
) -> Result<AssistanceOffer, Failure> {
    let (state, sight) = read::fetch_state(&backends.cluster, "default").boxed().await?;
    sight?;

    let mut offer = AssistanceOffer::default();
    let mut first_nodes: BTreeMap<BudgetKey, NodeName> = BTreeMap::new();
    let at = now();
    for row in state.nodes.values().filter(|row| selector.is_none_or(|it| it.matches(&row.labels))) {
        let pods = state.pods().on_node(&row.name).iter().filter(|pod| pod.needs_eviction());
        let guarded = pods.filter(|pod| state.budgets_covering(pod).next().is_some());
        let blocks: Vec<_> = guarded.filter_map(|pod| permanent_block(&state, pod, at)).collect();
        if !blocks.is_empty() && NodeAutoscaler::Karpenter.has_created(row) {
            offer.karpenter_nodes.push(row.name.clone());
        }
        for (budget, _) in blocks {
            first_nodes.entry(budget).or_insert_with(|| row.name.clone());
        }
    }

    let diagnoses: Vec<_> = first_nodes
        .iter()
        .map(|(budget, node)| forecast_block(backends, &state, budget, node).boxed())
        .collect();
    let results: Vec<_> = futures::stream::iter(diagnoses).buffered(PARALLEL_DIAGNOSES).collect().await;
    for (budget, result) in first_nodes.into_keys().zip(results) {
        match result {
            Ok(remedy) => offer.covered.push(remedy),
            Err(why) => offer.left.push(LeftBlock { budget, why }),
        }
    }
    Ok(offer)
}

/// Diagnoses the block as it will be once `node` is cordoned.
async fn forecast_block(
    backends: &Backends,
    state: &ClusterState,
    budget: &BudgetKey,
    node: &NodeName,
) -> Result<SuccessorRemedy, String> {
    let mut later = state.clone();
    // The nodes that the tool is updating now are back, or replaced, before it turns to another one.
    let is_later_turn = state.nodes.get(node).is_some_and(|row| !row.cordoned);
    let cordon = |row: &NodeRow| {
        let is_back = is_later_turn && row.is_held_by_other_tool();
        NodeRow { cordoned: row.name == *node || (row.cordoned && !is_back), ..row.clone() }
    };
    later.nodes = state.nodes.values().map(cordon).collect();

    let cluster = &backends.cluster;
    let targets = Targets::OnNode(node.clone());
    let known = std::future::ready(Ok((later, Ok(())))).boxed();
    let unreadable = |error| format!("it cannot be diagnosed: {error}");
    let mut facts =
        read::fetch_facts_with(cluster, budget, &targets, known).boxed().await.map_err(unreadable)?;
    read::inspect_replacements(cluster, &mut facts).boxed().await.map_err(unreadable)?;
    SuccessorRemedy::choose(&facts, &analyze(backends, &facts).await, std::slice::from_ref(node))
}

/// Reads the block afresh, and returns its remedy or why it has none. Returns `None` if the block has ended.
pub(crate) async fn choose(
    backends: &Backends,
    budget: &BudgetKey,
    node: &NodeName,
    drained: &[NodeName],
) -> Result<Option<(SuccessorRemedy, Resolution)>, String> {
    let facts = load_facts(&backends.cluster, budget, &Targets::OnNode(node.clone())).boxed().await;
    let facts = facts.map_err(|failure| format!("it cannot be diagnosed: {}", failure.to_line()))?;
    let row = facts.targets().find_map(|pod| facts.node_of(&pod.row));
    let is_held = row.is_some_and(NodeRow::is_held_by_other_tool);

    let analysis = analyze(backends, &facts).await;
    // Another watch may have started the successor since this one saw the block.
    let is_rolling_out = facts.target_workload().is_some_and(Workload::is_rolling_out);
    if !is_held || !analysis.is_blocked || is_rolling_out {
        return Ok(None);
    }
    let chosen = SuccessorRemedy::choose(&facts, &analysis, drained)?;
    let resolution = analysis.choose(chosen.remedy);
    Ok(Some((chosen, resolution)))
}
