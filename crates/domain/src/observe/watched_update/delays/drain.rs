//! Tracks the pods that remain on a draining node and the PDBs that block them.
//!
//! Kubernetes does not record refused evictions, so a block is inferred: the pod must be evicted, is not
//! terminating, and the API server would refuse its eviction.

use super::returning::ReturningPods;
use crate::base::ids::{BudgetKey, NodeName, PodKey};
use crate::base::shared::Unstored;
use crate::base::time::Stamp;
use crate::cluster::budget::BudgetRow;
use crate::cluster::pod::{DisruptionMarker, PodRow};
use crate::cluster::state::ClusterState;
use crate::cluster::workload::outlook::{PodOutlook, Surroundings};
use crate::forecast::eviction;
use crate::observe::timing::POD_MOVE;
use serde::{Deserialize, Serialize};

const MAX_LISTED_PODS: usize = 5;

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
    #[serde(rename = "never")]
    pub permanent_reason: Option<String>,
    /// Whether the PDB waits for a pod that is to get a new node.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub awaits_node: bool,
    /// Until when the pod that the PDB waits for is starting on time.
    #[serde(skip)]
    pub on_time_until: Unstored<Option<Stamp>>,
}

impl BlockingBudget {
    /// Returns whether the block is expected to end without help, however long it has lasted.
    pub(crate) fn is_on_time(&self, now: Stamp) -> bool {
        self.awaits_node || self.on_time_until.is_some_and(|until| now <= until)
    }

    /// Describes the block, such as `blocked by shop/web (requires 3, has 3)`.
    pub fn describe(&self) -> String {
        format!("blocked by {}", self.cause())
    }

    /// Names the blocking budgets, with the reason.
    pub(crate) fn cause(&self) -> String {
        match &self.second {
            Some(second) => format!("{} and {second}, which cover the same pod", self.budget),
            None if self.awaits_node => format!("{}, which waits for a new node", self.budget),
            None => format!("{} (requires {}, has {})", self.budget, self.needs, self.has),
        }
    }
}

/// A pod that autoscalers must not evict.
#[derive(Debug, Clone)]
pub struct Holdout {
    pub pod: PodKey,
    pub marker: DisruptionMarker,
    pub runs_to_completion: bool,
}

impl_display!(Holdout, |it| "{}, which is marked {}", it.pod, it.marker);

/// The pods that a drain must evict from one node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DrainProgress {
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
    /// The finalizer that holds that pod.
    #[serde(skip)]
    pub finalizer: Unstored<Option<Box<str>>>,
    pub block: Option<BlockingBudget>,
    /// The pod whose grace period ends last.
    #[serde(skip)]
    pub slowest: Unstored<Option<Box<PodKey>>>,
    #[serde(skip)]
    pub holdout: Unstored<Option<Box<Holdout>>>,
    /// When a pod of the node was last seen leaving through the Eviction API.
    #[serde(skip)]
    pub(crate) last_eviction: Unstored<Option<Stamp>>,
    #[serde(skip)]
    pub(super) returning: Unstored<ReturningPods>,
    /// Whether `block` stops the drain even if other pods can still be evicted.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_held: bool,
    /// The number of pods on the node that have run to completion. They were not evicted.
    #[serde(default)]
    completed: u64,
}

impl DrainProgress {
    /// Returns the number of pods that have left the node.
    pub fn evicted(&self) -> u64 {
        self.total.saturating_sub(self.left)
    }

    /// Returns whether pods are leaving the node as they do in a drain, rather than in the rollout of one
    /// application.
    pub(crate) fn is_mostly_evicted(&self) -> bool {
        self.is_known && self.evicted() + self.leaving > 0 && self.free * 2 <= self.total
    }

    /// Returns the blocking PDB if the counts are current, and no other pod can be evicted or the block is
    /// permanent.
    pub fn blocking(&self) -> Option<&BlockingBudget> {
        self.block.as_ref().filter(|_| (self.free == 0 || self.is_held) && self.is_known)
    }

    /// Marks the counts as outdated because pods or PDBs cannot be read.
    #[must_use]
    pub fn into_unknown(self) -> Self {
        Self { is_known: false, ..self }
    }

    /// Recomputes the progress from `cluster`, carrying over the total and the start of an ongoing block.
    #[must_use]
    pub fn refreshed(&self, node: &NodeName, now: Stamp, cluster: &ClusterState) -> Self {
        let is_completed = |pod: &PodRow| pod.is_finished() && pod.deleting.is_none();
        let completed = cluster.pods().on_node(node).iter().filter(|pod| is_completed(pod)).count() as u64;
        let total = self.total.saturating_sub(completed.saturating_sub(self.completed));
        let mut progress = Self { is_known: true, total, completed, ..Self::default() };
        let mut blocked: Vec<(&PodRow, &BudgetRow, Option<&BudgetRow>)> = Vec::new();
        // A drain waits until a pod is gone, even if it has stopped.
        let is_held =
            |pod: &PodRow| pod.deleting.is_some() && !pod.is_daemon() && !pod.custom_finalizers().is_empty();

        for pod in cluster.pods().on_node(node).iter().filter(|pod| pod.needs_eviction() || is_held(pod)) {
            progress.left += 1;
            if let Some(deadline) = pod.deleting {
                progress.leaving += 1;
                if Some(deadline) > progress.grace_ends {
                    progress.grace_ends = Some(deadline);
                    *progress.slowest = Some(Box::new(pod.key.clone()));
                }
                if deadline < progress.lingering.as_ref().map_or(now, |(_, earliest)| *earliest) {
                    progress.lingering = Some((pod.key.clone(), deadline));
                    *progress.finalizer = pod.custom_finalizers().first().map(|name| (*name).into());
                }
                continue;
            }
            let budgets: Vec<&BudgetRow> = cluster.budgets_covering(pod).collect();
            if let Some(budget) = budgets.first().filter(|_| eviction::check(pod, &budgets).is_err()) {
                blocked.push((pod, budget, budgets.get(1).copied()));
                continue;
            }

            progress.free += 1;
            if let Some(marker) = pod.disruption_marker(now) {
                *progress.holdout = Some(Box::new(Holdout {
                    pod: pod.key.clone(),
                    marker,
                    runs_to_completion: pod.runs_to_completion(),
                }));
            }
        }

        let is_evicting =
            cluster.pods().on_node(node).iter().any(|pod| pod.is_evicted && pod.deleting.is_some());
        *progress.last_eviction = if is_evicting { Some(now) } else { *self.last_eviction };
        progress.returning.clone_from(&self.returning);
        progress.returning.observe(cluster.pods().on_node(node).iter().map(|pod| &**pod), now);
        progress.total = progress.total.max(progress.left);
        progress.block = main_block(&blocked, self.block.as_ref(), now, cluster);
        let blocks = self.blocking().zip(progress.block.as_ref());
        progress.is_held =
            blocks.is_some_and(|(was, is)| was.budget == is.budget && is.permanent_reason.is_some());
        progress
    }
}

/// Returns until when a drain would wait for `pod`, if that is starting on a node.
fn start_deadline(pod: &PodRow, cluster: &ClusterState, now: Stamp) -> Option<Stamp> {
    if !pod.is_active() || pod.node.is_none() {
        return None;
    }

    let around = Surroundings { node: cluster.node_of(pod), ..Surroundings::default() };
    match PodOutlook::of(pod, around, now) {
        PodOutlook::Starting { until } => Some(until),
        PodOutlook::Ready | PodOutlook::Displaced | PodOutlook::Failing(_) | PodOutlook::Unexplained => None,
    }
}

/// Selects the block to report, preferring permanent blocks and then the PDB that blocks the most pods.
fn main_block(
    blocked: &[(&PodRow, &BudgetRow, Option<&BudgetRow>)],
    previous: Option<&BlockingBudget>,
    now: Stamp,
    cluster: &ClusterState,
) -> Option<BlockingBudget> {
    let blocked_count = |key: &BudgetKey| blocked.iter().filter(|(_, budget, _)| budget.key == *key).count();
    // One pod per PDB is enough to find the operator that manages it.
    let reason = |budget: &BudgetRow| {
        let (pod, ..) = blocked.iter().find(|(_, other, _)| other.key == budget.key)?;
        crate::forecast::drain::permanent_block(cluster, pod, now).map(|(_, why)| why)
    };
    let (_, budget, second) = blocked.iter().max_by_key(|(_, budget, _)| {
        let is_permanent = reason(budget).is_some();
        (is_permanent, blocked_count(&budget.key), std::cmp::Reverse(&budget.key))
    })?;

    let blocked_pods: Vec<&PodRow> =
        blocked.iter().filter(|(_, other, _)| other.key == budget.key).map(|(pod, ..)| *pod).collect();
    let permanent_reason = reason(budget);
    let awaits_node = permanent_reason.is_none()
        && cluster.pods_covered_by(budget).any(|pod| cluster.node_prospect(pod).is_awaited());
    // The pod's start begins only when its node has come.
    let is_continued = |it: &&BlockingBudget| it.budget == budget.key && (awaits_node || !it.awaits_node);
    let previous = previous.filter(is_continued);
    let since = previous.map_or(now, |previous| previous.since);

    // No pod is starting between one replacement and the next eviction.
    let between_pods = previous.and_then(|it| *it.on_time_until).map(|until| until.min(now.plus(POD_MOVE)));
    let start_deadline =
        cluster.pods_covered_by(budget).filter_map(|pod| start_deadline(pod, cluster, now)).max();
    let on_time_until = if permanent_reason.is_none() { start_deadline.or(between_pods) } else { None };
    Some(BlockingBudget {
        budget: budget.key.clone(),
        second: second.map(|second| second.key.clone()),
        needs: budget.desired,
        has: budget.healthy,
        held: blocked_pods.len() as u64,
        pods: blocked_pods.iter().take(MAX_LISTED_PODS).map(|pod| pod.key.clone()).collect(),
        since,
        permanent_reason,
        awaits_node,
        on_time_until: Unstored(on_time_until),
    })
}
