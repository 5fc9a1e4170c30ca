//! Keeps a drain forecast for each pending node. In a large cluster, only a few are renewed at a time.

use super::future_cluster::FutureCluster;
use super::homeless::{ExpectedLoss, expected_loss, has_local_volume};
use crate::base::ids::{BudgetKey, NodeName};
use crate::base::shared::Unstored;
use crate::base::time::Stamp;
use crate::cluster::budget::BudgetRow;
use crate::cluster::pod::PodRow;
use crate::cluster::state::ClusterState;
use crate::cluster::workload::apps::Application;
use crate::forecast::drain::{DrainVerdict, ForecastInput, forecast, permanent_block, uncounted_ready_pods};
use crate::forecast::options::DrainOptions;
use crate::observe::impact::workload_of;
use crate::observe::timing::BLIP;
use crate::observe::watched_update::{NodeTracker, WatchedUpdate};
use std::collections::{BTreeMap, BTreeSet};

/// The work of one update, in pods. A node counts as ten.
const WORK_LIMIT: usize = 10_000;
/// The next nodes are always forecast. Later ones are only if they have local volumes, Jobs, or more pods of a
/// PDB than it lets go at once.
const NEXT_NODES: usize = 8;

/// The PDBs that block a node, each with the reason.
type Blocks = BTreeMap<BudgetKey, String>;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct NodeOutlook {
    at: Stamp,
    blocks: Blocks,
    losses: Vec<ExpectedLoss>,
}

/// The result of each node's last forecast.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct NodeForecasts {
    outlooks: BTreeMap<NodeName, NodeOutlook>,
    /// The cluster at its last change, and the time of that.
    basis: Unstored<Option<(Stamp, Box<ClusterState>)>>,
}

impl NodeForecasts {
    pub(super) fn losses_at(&self, node: &NodeName) -> &[ExpectedLoss] {
        self.outlooks.get(node).map_or(&[], |outlook| &outlook.losses)
    }

    /// Renews the oldest forecasts, and returns the blocks of the `pending` nodes once the `active` ones are
    /// back.
    pub(crate) fn update(
        &mut self,
        cluster: &ClusterState,
        pending: &[&NodeName],
        active: &[&NodeTracker],
        update: &WatchedUpdate,
        now: Stamp,
    ) -> BTreeMap<NodeName, Blocks> {
        let Screening { mut blocks, mut suspects } = Screening::of(cluster, now);
        let size = cluster.pods().rows().len() + 10 * cluster.nodes.len();
        let limit = (WORK_LIMIT / size.max(1)).max(1);
        suspects.extend(pending.iter().take(NEXT_NODES.min(limit - 1)));
        let has_much_to_lose =
            |node: &&&NodeName| {
                cluster.pods().on_node(node).iter().any(|pod| {
                    has_local_volume(cluster, pod) || (pod.owner_kind() == "Job" && pod.is_active())
                })
            };
        suspects.extend(pending.iter().take(limit * NEXT_NODES).filter(has_much_to_lose));

        let mut due: Vec<&NodeName> =
            pending.iter().copied().filter(|node| suspects.contains(node)).collect();
        let kept: BTreeSet<&NodeName> = due.iter().copied().collect();
        self.outlooks.retain(|node, _| kept.contains(node));
        // In a long queue, the distant nodes must not keep the near ones outdated.
        due.truncate(limit * NEXT_NODES);
        due.sort_by_key(|node| self.outlooks.get(*node).map(|outlook| outlook.at));
        due.truncate(limit);

        let changed = if update.batching(cluster).is_active() { now } else { self.last_change(cluster, now) };
        due.retain(|node| {
            self.outlooks.get(*node).is_none_or(|it| it.at < changed || now.since(it.at) >= BLIP)
        });
        if !due.is_empty() {
            self.renew(cluster, &due, active, update, now);
        }
        for (node, outlook) in &self.outlooks {
            blocks.entry(node.clone()).or_default().extend(outlook.blocks.clone());
        }
        blocks
    }

    /// An idle update would otherwise repeat the same forecasts every second, for hours.
    fn last_change(&mut self, cluster: &ClusterState, now: Stamp) -> Stamp {
        let sizes = |it: &ClusterState| (it.volumes.len(), it.jobs.len());
        let is_same = |earlier: &ClusterState| {
            cluster.pods().rows().changes_since(earlier.pods().rows()).is_empty()
                && cluster.budgets() == earlier.budgets()
                && cluster.nodes == earlier.nodes
                && cluster.inspection == earlier.inspection
                && sizes(cluster) == sizes(earlier)
        };
        self.basis.take_if(|(_, earlier)| !is_same(earlier));
        self.basis.get_or_insert_with(|| (now, Box::new(cluster.clone()))).0
    }

    fn renew(
        &mut self,
        cluster: &ClusterState,
        nodes: &[&NodeName],
        active: &[&NodeTracker],
        update: &WatchedUpdate,
        now: Stamp,
    ) {
        let future = FutureCluster::new(update, cluster, active);
        // Update tools evict every pod.
        let options = DrainOptions { force: true, ..DrainOptions::default() };
        let recovering = std::cell::LazyCell::new(|| {
            let displaced = cluster.pods().rows().values().filter(|pod| is_displaced(pod, active));
            displaced.filter_map(workload_of).collect::<BTreeSet<_>>()
        });

        for node in nodes {
            let (later, successor) = future.at(node);
            let input = ForecastInput { is_paced: false, ..ForecastInput::from_state(&later, now) };

            let mut losses = Vec::new();
            let before = self.outlooks.remove(*node).unwrap_or_default();
            let mut found = Blocks::new();
            for result in forecast(&input, std::slice::from_ref(node), &options) {
                losses.extend(
                    result.pods.iter().filter_map(|pod| expected_loss(cluster, pod, successor.as_ref())),
                );

                let DrainVerdict::Blocked { by } = result.verdict else { continue };
                for block in by {
                    let Some(budget) = block.budget.and_then(|key| cluster.budgets().get(&key)) else {
                        continue;
                    };
                    if before.blocks.contains_key(&budget.key) || !is_unsettled(cluster, budget, active) {
                        found.insert(budget.key.clone(), block.why);
                    }
                }
            }

            // A last replica has company again once the pods of the active nodes are back.
            // Right after an eviction, neither the pod nor its replacement may be listed.
            let is_recovering = |app: &Application| {
                recovering.contains(app) || !active.is_empty() && update.apps.is_short(app, cluster)
            };
            losses.retain(|loss| !loss.is_brief || !is_recovering(&loss.app));
            self.outlooks.insert((*node).clone(), NodeOutlook { at: now, blocks: found, losses });
        }
    }
}

/// What one pass over all PDBs shows.
#[derive(Default)]
struct Screening<'a> {
    blocks: BTreeMap<NodeName, Blocks>,
    /// The nodes whose drain depends on a replacement or a recovery.
    suspects: BTreeSet<&'a NodeName>,
}

impl<'a> Screening<'a> {
    fn of(cluster: &'a ClusterState, now: Stamp) -> Self {
        let mut screening = Self::default();
        let mut covered = std::collections::HashSet::new();
        for budget in cluster.budgets().values() {
            let may_overlap = cluster.budgets_in(&budget.key.namespace).nth(1).is_some();
            let mut counts: BTreeMap<&NodeName, i32> = BTreeMap::new();
            for pod in cluster.pods_covered_by(budget).filter(|pod| pod.needs_eviction()) {
                let Some(node) = &pod.node else { continue };
                let count = counts.entry(node).or_default();
                *count += 1;
                let is_covered_twice = may_overlap && !covered.insert(std::ptr::from_ref(pod));
                if *count <= budget.allowed && !is_covered_twice {
                    continue;
                }
                if let Some((key, why)) = permanent_block(cluster, pod, now) {
                    screening.blocks.entry(node.clone()).or_default().insert(key, why);
                } else {
                    screening.suspects.insert(node);
                }
            }
        }
        screening
    }
}

/// Returns whether the PDB's counts are about to change: its status lags, or a pod is missing because of an
/// active node.
fn is_unsettled(cluster: &ClusterState, budget: &BudgetRow, active: &[&NodeTracker]) -> bool {
    uncounted_ready_pods(cluster, budget).is_some()
        || cluster.pods_covered_by(budget).any(|pod| is_displaced(pod, active))
}

fn is_displaced(pod: &PodRow, active: &[&NodeTracker]) -> bool {
    let is_affected =
        |track: &&NodeTracker| pod.node.as_ref() == Some(&track.name) || pod.created >= track.entered;
    (!pod.has_ready_condition || pod.deleting.is_some())
        && pod.container_error().is_none()
        && active.iter().any(is_affected)
}
