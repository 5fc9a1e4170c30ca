//! Predicts which PDBs will block the nodes that a rolling update has not reached yet.
//!
//! A PDB that allows no disruption right now is normal while another node is being drained. Only one that will not recover by
//! itself counts: it can never allow a disruption, or one of its pods is failing.

use super::drain::permanent_reason;
use super::timeline::{TimelineEntry, TimelineEvent};
use super::{NodeTracker, RollingUpdate};
use crate::remedy::PendingNodes;
use crate::text::{abbreviate, prefixed};
use crate::time::format_rounded;
use crate::{BudgetKey, BudgetRow, ClusterState, NodeName, PodKey, PodRow, Stamp, eviction};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(1);
/// The interval for a large cluster, in which a forecast reads many pods.
const BATCHED_INTERVAL: Duration = Duration::from_secs(10);
/// How long a new block must last while a node is being updated. A PDB's counts are briefly off when a pod is recreated.
const CONFIRM_AFTER: Duration = Duration::from_secs(10);
const MAX_LISTED_NODES: usize = 3;

/// A PDB that will block the drain of pending nodes unless someone intervenes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExpectedBlock {
    pub budget: BudgetKey,
    /// The pending nodes whose pods it holds, in the expected order.
    pub nodes: Vec<NodeName>,
    /// The cause, such as `requires 3 of 3 pods`.
    pub why: String,
    /// About when the update reaches the first of the nodes, if its pace is known.
    pub at: Option<Stamp>,
}

impl ExpectedBlock {
    /// Describes the block without its time, such as `worker-4, worker-6: PDB shop/web`.
    pub fn place(&self) -> String {
        format!("{}: PDB {}", abbreviate(&self.nodes, MAX_LISTED_NODES), self.budget)
    }

    /// Describes the block, such as `will block in about 6m at worker-4, worker-6: PDB shop/web`.
    pub fn describe(&self, now: Stamp) -> String {
        format!("will block{} at {}", self.describe_wait(now), self.place())
    }

    /// Describes the block with its PDB first, for a line that may be cut off.
    pub fn headline(&self, now: Stamp) -> String {
        let nodes = abbreviate(&self.nodes, MAX_LISTED_NODES);
        format!("PDB {} will block at {nodes}{}", self.budget, self.describe_wait(now))
    }

    fn describe_wait(&self, now: Stamp) -> String {
        let wait = self.at.map(|at| at.since(now)).filter(|wait| *wait >= CONFIRM_AFTER);
        prefixed(" in about ", wait.map(format_rounded))
    }
}

/// The blocks that are expected, and those that have not lasted long enough yet.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Outlook {
    blocks: Vec<ExpectedBlock>,
    suspects: Vec<(BudgetKey, Stamp)>,
    computed: Option<Stamp>,
}

impl Outlook {
    pub(super) fn is_empty(&self) -> bool {
        self.blocks.is_empty() && self.suspects.is_empty() && self.computed.is_none()
    }
}

impl RollingUpdate {
    /// Returns the PDBs that will block pending nodes, earliest first.
    pub fn expected_blocks(&self) -> &[ExpectedBlock] {
        if self.is_rolling() { &self.outlook.blocks } else { &[] }
    }

    /// Returns the first PDB that will block `node`.
    pub fn expected_block_at(&self, node: &NodeName) -> Option<&ExpectedBlock> {
        self.expected_blocks().iter().find(|block| block.nodes.contains(node))
    }

    /// Returns all nodes that the update has yet to finish if `budget` will block one of them, and none otherwise.
    pub fn nodes_ahead_of(&self, budget: &BudgetKey) -> PendingNodes {
        if !self.expected_blocks().iter().any(|block| block.budget == *budget) {
            return PendingNodes::default();
        }
        let is_ahead = |track: &&NodeTracker| track.is_pending() || track.may_be_draining();
        let tracks = self.counted_nodes().filter(is_ahead);
        PendingNodes::new(
            tracks.map(|track| (&track.name, track.now.version.as_str(), track.now.boot_id.as_str())),
        )
    }

    /// Updates the expected blocks, and adds a timeline entry for each that appears or clears.
    pub(super) fn update_outlook(&mut self, now: Stamp, cluster: &ClusterState) {
        // An update is tentative again between its first nodes, which must not withdraw a forecast.
        let is_premature = self.is_tentative() && self.outlook.blocks.is_empty();
        if !self.is_rolling() || !self.is_roll() || is_premature {
            self.outlook = Outlook::default();
            return;
        }
        let interval = if self.is_batched(cluster) { BATCHED_INTERVAL } else { INTERVAL };
        let is_due = self.outlook.computed.is_none_or(|at| now.since(at) >= interval);
        if !is_due || !cluster.has_pods_and_budgets() {
            return;
        }
        let before = std::mem::take(&mut self.outlook);
        let is_settled = before.computed.is_none() || self.active_nodes().is_empty();
        let was_expected = |budget: &BudgetKey| before.blocks.iter().any(|block| block.budget == *budget);
        let mut outlook = Outlook { computed: Some(now), ..Outlook::default() };
        for block in self.find_blocks(now, cluster) {
            let suspect = before.suspects.iter().find(|(budget, _)| *budget == block.budget);
            let since = suspect.map_or(now, |(_, since)| *since);
            if was_expected(&block.budget) {
                outlook.blocks.push(block);
            } else if is_settled || now.since(since) >= CONFIRM_AFTER {
                let text = format!("{} ({})", block.describe(now), block.why);
                self.timeline.push(TimelineEntry::new(now, TimelineEvent::WillBlock, text));
                outlook.blocks.push(block);
            } else {
                outlook.suspects.push((block.budget, since));
            }
        }
        for gone in
            before.blocks.iter().filter(|old| outlook.blocks.iter().all(|new| new.budget != old.budget))
        {
            // A block that the update has run into has its own entry.
            if gone.nodes.iter().all(|node| self.track(node).is_some_and(NodeTracker::is_pending)) {
                let text = format!("PDB {} no longer blocks any pending node", gone.budget);
                self.timeline.push(TimelineEntry::new(now, TimelineEvent::WillNotBlock, text));
            }
        }
        self.outlook = outlook;
    }

    fn find_blocks(&self, now: Stamp, cluster: &ClusterState) -> Vec<ExpectedBlock> {
        let is_pending =
            |node: &NodeName| self.track(node).is_some_and(|it| it.is_pending() && self.counts_node(it));
        let mut covered = BTreeSet::new();
        let mut found = Vec::new();
        for budget in cluster.budgets().values() {
            found.extend(held_nodes(budget, cluster, &is_pending, &mut covered).map(|held| (budget, held)));
        }
        if found.is_empty() {
            return Vec::new();
        }
        let queue = self.queue(now);
        let places: BTreeMap<&NodeName, usize> =
            queue.iter().zip(0..).map(|(turn, at)| (&turn.track.name, at)).collect();
        let mut blocks = Vec::new();
        for (budget, HeldNodes { nodes, why }) in found {
            let order: BTreeSet<usize> = nodes.iter().filter_map(|node| places.get(node).copied()).collect();
            let Some(first) = order.first().copied() else { continue };
            let nodes = order.iter().map(|place| queue[*place].track.name.clone()).collect();
            let at = queue[first].expected.map(|(start, _)| start);
            blocks.push((first, ExpectedBlock { budget: budget.key.clone(), nodes, why, at }));
        }
        blocks.sort_by_key(|(first, _)| *first);
        blocks.into_iter().map(|(_, block)| block).collect()
    }
}

/// The pending nodes whose drain one PDB will block.
struct HeldNodes<'a> {
    nodes: BTreeSet<&'a NodeName>,
    why: String,
}

/// Finds the pending nodes that `budget` will block. `covered` collects the pods of the PDBs that were already examined.
fn held_nodes<'a>(
    budget: &BudgetRow,
    cluster: &'a ClusterState,
    is_pending: &impl Fn(&NodeName) -> bool,
    covered: &mut BTreeSet<&'a PodKey>,
) -> Option<HeldNodes<'a>> {
    let may_overlap = cluster.budgets_in(&budget.key.namespace).nth(1).is_some();
    if budget.allows_disruption() && !may_overlap {
        return None;
    }
    let pods = || cluster.pods().covered_by(&budget.key).iter().map(|pod| &**pod);
    let to_evict = pods().filter(|pod| pod.needs_eviction() && eviction::is_subject_to_budgets(pod));
    let (mut refused, mut overlapping): (Vec<&PodRow>, Vec<&PodRow>) = (Vec::new(), Vec::new());
    for pod in to_evict.filter(|pod| pod.node.as_ref().is_some_and(is_pending)) {
        if may_overlap && !covered.insert(&pod.key) {
            overlapping.push(pod);
        } else if eviction::check(pod, &[budget]).is_err() {
            refused.push(pod);
        }
    }
    let failing_pod = || {
        let (pod, error) =
            pods().filter(|pod| pod.is_active()).find_map(|pod| Some((pod, pod.container_error()?)))?;
        Some(format!("allows no disruption while {} is in {error}", pod.key.name))
    };
    let (held, why) = match overlapping.first() {
        Some(pod) => (&overlapping, permanent_reason(pod, budget, true, cluster)?),
        None => (&refused, permanent_reason(refused.first()?, budget, false, cluster).or_else(failing_pod)?),
    };
    Some(HeldNodes { nodes: held.iter().filter_map(|pod| pod.node.as_ref()).collect(), why })
}
