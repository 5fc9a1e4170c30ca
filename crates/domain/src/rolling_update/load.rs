//! Tracks the pods that remain on a draining node and the PDBs that block them.
//!
//! Kubernetes does not record refused evictions, so a block is inferred: the pod must be evicted, is not terminating,
//! and the API server would refuse its eviction.

use crate::budget::BudgetRow;
use crate::cluster::ClusterState;
use crate::eviction;
use crate::ids::{BudgetKey, NodeName, PodKey};
use crate::operators::{AllowsEviction, keeper};
use crate::pod::PodRow;
use crate::time::Stamp;
use serde::{Deserialize, Serialize};

const NAMED: usize = 5;

/// A PDB that blocks the eviction of pods on a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BlockingBudget {
    pub budget: BudgetKey,
    /// A second PDB that selects the same pod, in which case eviction always fails.
    pub second: Option<BudgetKey>,
    /// The PDB's `desiredHealthy`.
    pub needs: i32,
    /// The PDB's `currentHealthy`.
    pub has: i32,
    /// The number of blocked pods.
    pub held: u64,
    /// The first few blocked pods.
    pub pods: Vec<PodKey>,
    pub since: Stamp,
    /// The reason why waiting will not help, or `None` if it might.
    pub never: Option<String>,
}

impl BlockingBudget {
    /// Describes the block, such as `blocked by shop/web (needs 3, has 3)`.
    pub fn words(&self) -> String {
        format!("blocked by {}", self.cause())
    }

    /// Names the blocking budgets, with the reason.
    pub(super) fn cause(&self) -> String {
        match &self.second {
            Some(second) => format!("{} and {second}, which cover the same pod", self.budget),
            None => format!("{} (needs {}, has {})", self.budget, self.needs, self.has),
        }
    }
}

/// The pods that a drain must evict from one node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DrainLoad {
    /// Whether pods and PDBs could be read, so that the counts are current.
    #[serde(default)]
    pub is_known: bool,
    /// The highest number of pods to evict since the node's update began.
    pub total: u64,
    /// The number of pods still on the node.
    pub left: u64,
    /// The number of remaining pods that are terminating.
    pub leaving: u64,
    /// The number of remaining pods that are neither blocked nor terminating.
    pub free: u64,
    /// The latest end of a terminating pod's grace period.
    pub grace_ends: Option<Stamp>,
    /// The pod that is furthest past its grace period, and when that period ended.
    pub lingering: Option<(PodKey, Stamp)>,
    pub block: Option<BlockingBudget>,
}

impl DrainLoad {
    /// Returns the number of pods that have left the node.
    pub fn gone(&self) -> u64 {
        self.total.saturating_sub(self.left)
    }

    /// Returns the blocking PDB if the counts are current and no other pod can be evicted.
    pub fn blocking(&self) -> Option<&BlockingBudget> {
        self.block.as_ref().filter(|_| self.free == 0 && self.is_known)
    }

    /// Marks the counts as outdated because pods or PDBs cannot be read.
    #[must_use]
    pub fn unknown(self) -> Self {
        Self { is_known: false, ..self }
    }

    /// Recomputes the progress from `cluster`, carrying over the total and the start of an ongoing block.
    #[must_use]
    pub fn next(&self, node: &NodeName, now: Stamp, seen: &ClusterState) -> Self {
        let mut load = Self { is_known: true, total: self.total, ..Self::default() };
        let mut held: Vec<(&PodRow, &BudgetRow, Option<&BudgetRow>)> = Vec::new();
        for pod in seen.pods().on(node).iter().filter(|pod| pod.has_to_move()) {
            load.left += 1;
            if let Some(end) = pod.deleting {
                load.leaving += 1;
                load.grace_ends = load.grace_ends.max(Some(end));
                if load.lingering.as_ref().is_none_or(|(_, worst)| end < *worst) && end < now {
                    load.lingering = Some((pod.key.clone(), end));
                }
                continue;
            }
            match holder(pod, seen) {
                Some((budget, second)) => held.push((pod, budget, second)),
                None => load.free += 1,
            }
        }
        load.total = load.total.max(load.left);
        load.block = block(&held, self.block.as_ref(), now, seen);
        load
    }
}

/// Returns the PDB that would refuse the pod's eviction, and a second PDB if one overlaps.
fn holder<'a>(pod: &'a PodRow, seen: &'a ClusterState) -> Option<(&'a BudgetRow, Option<&'a BudgetRow>)> {
    let over: Vec<&BudgetRow> = seen.budgets_of(pod).collect();
    match eviction::ask(pod, &over) {
        Ok(()) => None,
        Err(_) => over.first().map(|first| (*first, over.get(1).copied())),
    }
}

/// Selects the block to report, preferring permanent blocks and then the PDB that blocks the most pods.
fn block(
    held: &[(&PodRow, &BudgetRow, Option<&BudgetRow>)],
    before: Option<&BlockingBudget>,
    now: Stamp,
    seen: &ClusterState,
) -> Option<BlockingBudget> {
    let may_be_released = |budget: &BudgetRow| {
        let (pod, ..) = held.iter().find(|(_, other, _)| other.key == budget.key)?;
        let keeper = keeper(pod, seen.pods().within(&pod.key.namespace).map(|pod| &**pod))?;
        Some(matches!(keeper.lets, AllowsEviction::ByItself | AllowsEviction::Perhaps))
    };
    let never = |budget: &BudgetRow, second: Option<&BudgetRow>| match second {
        Some(_) => Some("two budgets cover the same pod: its eviction is always refused".to_owned()),
        None => budget.never_allows().filter(|_| may_be_released(budget) != Some(true)),
    };
    let weight = |key: &BudgetKey| held.iter().filter(|(_, budget, _)| budget.key == *key).count();
    let (_, budget, second) = held.iter().max_by_key(|(_, budget, second)| {
        (never(budget, *second).is_some(), weight(&budget.key), std::cmp::Reverse(&budget.key))
    })?;
    let of: Vec<&PodRow> =
        held.iter().filter(|(_, other, _)| other.key == budget.key).map(|(pod, ..)| *pod).collect();
    let since = before.filter(|before| before.budget == budget.key).map_or(now, |before| before.since);
    Some(BlockingBudget {
        budget: budget.key.clone(),
        second: second.map(|second| second.key.clone()),
        needs: budget.desired,
        has: budget.healthy,
        held: of.len() as u64,
        pods: of.iter().take(NAMED).map(|pod| pod.key.clone()).collect(),
        since,
        never: never(budget, *second),
    })
}
