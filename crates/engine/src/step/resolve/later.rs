//! Forecasts a drain for a diagnosis, to find the blocks that arise only after its first evictions.

use crate::check::forecast::{Depth, DrainForecast, forecast_inspecting};
use pitstop_backend::{Cluster, Error};
use pitstop_domain::remedy::facts::BudgetFacts;
use pitstop_domain::remedy::later::{LaterBlock, add_later_blocks};
use pitstop_domain::remedy::{Analysis, Block, NodeChoice, Targets};
use pitstop_domain::{DrainOptions, Expectation, FailureKind, NodeName};

/// Returns `None` if the user may diagnose a PDB, but not read what a forecast needs.
async fn forecast(
    cluster: &Cluster,
    node: &NodeName,
    facts: Option<&BudgetFacts>,
) -> Result<Option<DrainForecast>, Error> {
    let diagnosed = facts.map(|facts| &facts.budget.key);
    let known = facts.and_then(|facts| facts.cluster.as_deref().ok());
    let waves = [vec![node.clone()]];
    let depth = Depth { inspected: &waves[0], known, ..Depth::default() };

    // A drain starts only with the flags that its pods need, and all of them compete for room.
    let options = DrainOptions { force: true, delete_emptydir_data: true, ..DrainOptions::default() };
    let mut forecast = Box::pin(forecast_inspecting(cluster, &waves, depth, &options)).await;
    // However the drain gets past a PDB, the pods of that compete too. A surge is the harmless way.
    if let Ok(plain) = &forecast
        && !plain.verdict().blocking_budgets().is_empty()
        && diagnosed.is_some_and(|budget| !plain.verdict().blocking_budgets().contains(budget))
    {
        let surging = DrainOptions { surge: true, ..options };
        forecast = Box::pin(forecast_inspecting(cluster, &waves, depth, &surging)).await;
    }

    match forecast {
        Err(error) if error.kind == FailureKind::Forbidden => Ok(None),
        forecast => forecast.map(Some),
    }
}

/// Completes an `analysis` which found that the PDB allows the next eviction.
pub(super) async fn diagnose(
    cluster: &Cluster,
    facts: &BudgetFacts,
    targets: &Targets,
    analysis: &mut Analysis,
) -> Result<(), Error> {
    let mut hosts = facts.pods.iter().filter_map(|pod| facts.node_of(&pod.row));
    let node = match targets {
        Targets::OnNode(node) => hosts.find(|row| row.name == *node),
        Targets::Inferred => hosts.find(|row| row.cordoned),
        Targets::OnNodes(_) | Targets::Named(_) | Targets::Exact(_) => None,
    };
    let Some(node) = node.filter(|_| !facts.is_unprotected()) else { return Ok(()) };
    let Some(forecast) = Box::pin(forecast(cluster, &node.name, Some(facts))).await? else {
        analysis
            .notes
            .push("only the next eviction was checked; a forecast needs more permissions".to_owned());
        return Ok(());
    };

    let find = |drain| LaterBlock::find(&facts.budget.key, drain, &forecast.cluster);
    if let Some(block) = forecast.nodes.iter().find_map(find) {
        block.apply_to(analysis);
        analysis.node_choice = NodeChoice::Certain;
        analysis.is_node_schedulable = !node.cordoned && node.is_ready();
        return Ok(());
    }

    let doubt = forecast.pods().find_map(|pod| match &pod.expectation {
        Expectation::Unclear { budget: Some(budget), why } if *budget == facts.budget.key => Some(why),
        _ => None,
    });
    analysis
        .notes
        .extend(doubt.map(|why| format!("it may block once the drain of {} has begun: {why}", node.name)));
    Ok(())
}

/// Completes the list of the PDBs that block `node` now.
pub(super) async fn add_blocks(
    cluster: &Cluster,
    node: &NodeName,
    blocks: &mut Vec<Block>,
) -> Result<(), Error> {
    if let Some(forecast) = Box::pin(forecast(cluster, node, None)).await? {
        for drain in &forecast.nodes {
            add_later_blocks(blocks, drain, &forecast.cluster);
        }
    }
    Ok(())
}
