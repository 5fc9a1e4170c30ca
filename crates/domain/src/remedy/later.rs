//! Diagnoses a block that a drain meets only after its first evictions, because their replacements do not start.
//!
//! The drain's forecast decides whether there is one, so that the two cannot disagree.

use super::{Analysis, Block, BlockClass, BlockFinding, Offer, PodToMove, Waiting};
use crate::base::ids::{BudgetKey, NodeName};
use crate::cluster::state::ClusterState;
use crate::cmd;
use crate::forecast::drain::{DrainBlock, DrainVerdict, NodeForecast, Replacement};

/// What the forecast of one node says about a PDB that blocks it.
pub struct LaterBlock<'a> {
    node: &'a NodeName,
    cluster: &'a ClusterState,
    /// At least one.
    blocks: Vec<&'a DrainBlock>,
    /// What becomes of the replacement that the PDB would wait for, if that is the cause.
    replacement: Option<&'a Replacement>,
}

impl<'a> LaterBlock<'a> {
    /// Returns `None` unless `budget` blocks the drain.
    pub fn find(budget: &BudgetKey, forecast: &'a NodeForecast, cluster: &'a ClusterState) -> Option<Self> {
        let DrainVerdict::Blocked { by } = &forecast.verdict else { return None };
        let blocks: Vec<_> = by.iter().filter(|block| block.budget.as_ref() == Some(budget)).collect();

        let covered = cluster.pods().covered_by(budget);
        let own = forecast.pods.iter().filter(|pod| covered.iter().any(|row| row.key == pod.pod));
        let replacement = own.map(|pod| &pod.replacement).find(|it| it.why().is_some());
        (!blocks.is_empty()).then_some(Self { node: &forecast.node, cluster, blocks, replacement })
    }

    fn finding(&self) -> BlockFinding {
        let class = match self.replacement {
            Some(Replacement::Nowhere { tied_to: Some(_), .. }) => BlockClass::PinnedPod,
            Some(Replacement::Nowhere { .. } | Replacement::CannotStart { .. }) => BlockClass::NoCapacity,
            _ => BlockClass::AppUnhealthy,
        };
        BlockFinding {
            class,
            brief: "blocks after the first eviction".to_owned(),
            evidence: vec![format!("once the drain of {} has begun: {}", self.node, self.blocks[0].why)],
            waiting: Waiting::Never,
        }
    }

    fn summary(&self) -> String {
        let finding = self.finding();
        format!("{}; {}", finding.summary(), finding.waiting)
    }

    fn offer(&self) -> Offer {
        let node = self.node;
        let pod = &self.blocks[0].pod;
        let describe_pod = cmd!("kubectl -n {} describe pod {}", pod.namespace, pod.name);
        let (title, command) = match self.replacement {
            Some(Replacement::Nowhere { tied_to: Some(_), .. }) => {
                (format!("let its pods run on another node than {node}, or plan an outage"), describe_pod)
            }
            Some(Replacement::Nowhere { returns: true, .. }) => {
                self.cluster.advise_on_growth().unwrap_or_else(|| {
                    ("add a node or make room first".to_owned(), cmd!("kubectl describe nodes"))
                })
            }
            _ => ("make sure that a new pod can become Ready first".to_owned(), describe_pod),
        };

        let cause = self.replacement.and_then(Replacement::why).unwrap_or(&self.blocks[0].why);
        Offer::repair(title, format!("a replacement would not start: {cause}"), command)
    }

    /// Replaces a diagnosis which found that the next eviction is allowed.
    pub fn apply_to(&self, analysis: &mut Analysis) {
        let to_move = |block: &&DrainBlock| PodToMove {
            pod: block.pod.clone(),
            node: self.node.clone(),
            is_ready: self.cluster.pods().rows().get(&block.pod).is_some_and(|row| row.has_ready_condition),
        };

        analysis.is_blocked = true;
        analysis.summary = self.summary();
        analysis.findings = vec![self.finding()];
        analysis.targets = self.blocks.iter().map(to_move).collect();
        analysis.offers = vec![self.offer()];
        analysis
            .notes
            .push("the remedies that cost a replica are offered once a drain waits for this PDB".to_owned());
    }
}

/// Adds the PDBs that block the drain of `forecast` later than the `known` ones.
pub fn add_later_blocks(known: &mut Vec<Block>, forecast: &NodeForecast, cluster: &ClusterState) {
    let DrainVerdict::Blocked { by } = &forecast.verdict else { return };
    for budget in by.iter().filter_map(|block| block.budget.as_ref()) {
        if known.iter().all(|block| block.budget != *budget)
            && let Some(later) = LaterBlock::find(budget, forecast, cluster)
        {
            let node = forecast.node.clone();
            known.push(Block { budget: budget.clone(), node, summary: later.summary(), is_node_down: false });
        }
    }
}
