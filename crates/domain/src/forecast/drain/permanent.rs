//! Finds the blocks that no drain can pass, which needs no simulation.

use super::Expectation;
use super::budgets::BlockReason;
use super::health::running_job;
use super::verdict::{describe_block, release_expectation};
use crate::base::ids::BudgetKey;
use crate::base::time::Stamp;
use crate::cluster::budget::BudgetRow;
use crate::cluster::pod::{PodPhase, PodRow};
use crate::cluster::state::ClusterState;

/// Returns the PDB that blocks `pod` wherever any replacement is scheduled, and why. This needs no
/// simulation, so it is cheap enough for every pod of a cluster.
pub fn permanent_block(cluster: &ClusterState, pod: &PodRow, now: Stamp) -> Option<(BudgetKey, String)> {
    let assumption = super::simulation::Assumption { recovers: true, preference: super::PREFERENCES[0] };
    let facts = super::facts::ClusterFacts::new(cluster);
    let block = super::budgets::BudgetModel::new(&facts, &[pod], assumption)
        .try_evict(pod, pod.has_ready_condition, false)
        .err()?;
    let why = match block {
        BlockReason::MultipleBudgets(_) => describe_block(&block, &[]),
        BlockReason::Never(..) => match release_expectation(cluster, pod, &block, now) {
            None => describe_block(&block, &[]),
            Some(Expectation::Blocked { why, .. }) => why,
            Some(_) => return None,
        },
        BlockReason::Stale(_)
        | BlockReason::Exhausted(..)
        | BlockReason::Operator(..)
        | BlockReason::Webhook(_) => return None,
    };
    Some((block.budget()?.clone(), why))
}

/// Returns the pods whose eviction `budget` could refuse. A drain skips the others, or they bypass PDBs.
pub fn guarded_pods<'a>(cluster: &'a ClusterState, budget: &BudgetRow) -> Vec<&'a PodRow> {
    let is_guarded =
        |pod: &&PodRow| pod.needs_eviction() && pod.node.is_some() && pod.phase != PodPhase::Pending;
    cluster.pods_covered_by(budget).filter(is_guarded).collect()
}

/// Returns why `budget` always blocks the drain of some node. Pods that finish, or that their operator may move,
/// do not count.
pub fn always_blocks(cluster: &ClusterState, budget: &BudgetRow, now: Stamp) -> Option<String> {
    let own_reason = budget.permanent_block_reason()?;
    let mut services = guarded_pods(cluster, budget).into_iter().filter(|pod| running_job(pod).is_none());
    let (pod, why) = services.find_map(|pod| Some((pod, permanent_block(cluster, pod, now)?.1)))?;
    // The overlap of two PDBs is a fault of its own.
    let has_overlap = cluster.budgets_covering(pod).nth(1).is_some();
    Some(if has_overlap { own_reason } else { why })
}
