//! Judges a PDB on its own, for the views that list PDBs rather than forecast one node's drain.

use super::health::running_job;
use super::verdict::permanent_block;
use crate::base::time::Stamp;
use crate::cluster::budget::BudgetRow;
use crate::cluster::pod::{PodPhase, PodRow};
use crate::cluster::state::ClusterState;

/// Returns the pods whose eviction `budget` could refuse. A drain skips the others, or they bypass PDBs.
pub fn guarded_pods<'a>(cluster: &'a ClusterState, budget: &BudgetRow) -> Vec<&'a PodRow> {
    let is_guarded =
        |pod: &&PodRow| pod.needs_eviction() && pod.node.is_some() && pod.phase != PodPhase::Pending;
    cluster.pods_covered_by(budget).filter(is_guarded).collect()
}

/// Returns why `budget` blocks the drain of some node for good. Pods that finish, or that their operator may move,
/// do not count.
pub fn always_blocks(cluster: &ClusterState, budget: &BudgetRow, now: Stamp) -> Option<String> {
    let own_reason = budget.permanent_block_reason()?;
    let mut services = guarded_pods(cluster, budget).into_iter().filter(|pod| running_job(pod).is_none());
    let (pod, why) = services.find_map(|pod| Some((pod, permanent_block(cluster, pod, now)?.1)))?;
    // The overlap of two PDBs is a fault of its own.
    let has_overlap = cluster.budgets_covering(pod).nth(1).is_some();
    Some(if has_overlap { own_reason } else { why })
}
