//! The pods that a node in its turn still has, and the budgets that hold them.
//!
//! Nobody writes down a refused eviction, so a block is read off the objects: a pod that has to move, is not being
//! deleted, and whose eviction the API server would refuse.

use crate::budget::BudgetRow;
use crate::cluster::ClusterState;
use crate::eviction;
use crate::ids::{BudgetKey, NodeName, PodKey};
use crate::operators::{AllowsEviction, keeper};
use crate::pod::PodRow;
use crate::time::Stamp;
use serde::{Deserialize, Serialize};

const NAMED: usize = 5;

/// A budget that holds pods of a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BlockingBudget {
    pub budget: BudgetKey,
    /// A second one over the same pod: its eviction is always refused.
    pub second: Option<BudgetKey>,
    pub needs: i32,
    pub has: i32,
    pub held: u64,
    pub pods: Vec<PodKey>,
    pub since: Stamp,
    /// Why waiting will not help; `None` = it may.
    pub never: Option<String>,
}

impl BlockingBudget {
    /// `blocked by shop/web (needs 3, has 3)`.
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

/// The pods of one node that a drain has to move.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DrainLoad {
    /// Pods and budgets could be read: the numbers are those of now.
    #[serde(default)]
    pub is_known: bool,
    /// How many there were when the turn began, or at most since.
    pub total: u64,
    pub left: u64,
    pub leaving: u64,
    /// Of these: nothing holds them, and nobody has evicted them yet.
    pub free: u64,
    pub grace_ends: Option<Stamp>,
    pub lingering: Option<(PodKey, Stamp)>,
    pub block: Option<BlockingBudget>,
}

impl DrainLoad {
    pub fn gone(&self) -> u64 {
        self.total.saturating_sub(self.left)
    }

    pub fn blocking(&self) -> Option<&BlockingBudget> {
        self.block.as_ref().filter(|_| self.free == 0 && self.is_known)
    }

    /// The same, when pods or budgets cannot be read: how it is now is not known.
    #[must_use]
    pub fn unknown(self) -> Self {
        Self { is_known: false, ..self }
    }

    /// Reads it anew; `self` is what was known before.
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

/// The budget (and a second one) that refuses a pod's eviction now.
fn holder<'a>(pod: &'a PodRow, seen: &'a ClusterState) -> Option<(&'a BudgetRow, Option<&'a BudgetRow>)> {
    let over: Vec<&BudgetRow> = seen.budgets_of(pod).collect();
    match eviction::ask(pod, &over) {
        Ok(()) => None,
        Err(_) => over.first().map(|first| (*first, over.get(1).copied())),
    }
}

/// The block to speak of: the one that holds most, a hopeless one before others.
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
