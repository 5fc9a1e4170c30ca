//! A block is a PDB and a node. Finds the PDBs that block a node, and the node that a PDB blocks.

use super::detect::{detect, is_pod_blocked};
use super::facts::{BudgetFacts, CoveredPod};
use super::{budgets_on_dead_nodes, summary};
use crate::base::ids::{BudgetKey, NodeName, PodKey};
use crate::base::text::natural_cmp;
use crate::base::time::Stamp;
use crate::cluster::budget::BudgetRow;
use crate::cluster::node::Readiness;
use crate::cluster::state::ClusterState;
use crate::forecast::eviction;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// Selects the pods of a PDB that have to leave their node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Targets {
    /// Those on the node that is most likely being drained.
    Inferred,
    OnNode(NodeName),
    OnNodes(Vec<NodeName>),
    Named(Vec<String>),
    /// These pods, and not their successors of the same name.
    Exact(Vec<PodKey>),
}

/// How certain it is that a diagnosis concerns the node that the user means.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NodeChoice {
    /// The node was specified, or is the only candidate.
    #[default]
    Certain,
    /// The PDB blocks all of these nodes, and the diagnosis is for the first.
    FirstOf(Vec<NodeName>),
    /// None of its nodes is being drained, so the diagnosis only shows what a drain would meet.
    Preview,
}

impl NodeChoice {
    pub fn is_certain(&self) -> bool {
        *self == Self::Certain
    }
}

/// Returns every PDB that would refuse the eviction of a pod on `node` now, whoever drains it.
///
/// As in the forecast, the first of several overlapping PDBs represents them all.
pub fn budgets_blocking(cluster: &ClusterState, node: &NodeName) -> BTreeSet<BudgetKey> {
    let mut blocking = BTreeSet::new();
    for pod in cluster.pods().on_node(node).iter().filter(|pod| pod.needs_eviction()) {
        let covering: Vec<_> = cluster.budgets_covering(pod).collect();
        if eviction::check(pod, &covering).is_err() {
            blocking.extend(covering.first().map(|budget| budget.key.clone()));
        }
    }
    blocking
}

/// A PDB that keeps a node from being drained.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Block {
    pub budget: BudgetKey,
    pub node: NodeName,
    pub summary: String,
    /// Whether its pods stay because the node is dead, whatever the PDB allows.
    pub is_node_down: bool,
}

impl Block {
    fn new(cluster: &ClusterState, budget: &BudgetRow, node: &NodeName, now: Stamp) -> Self {
        let mut facts = BudgetFacts::from_state(budget, cluster, now);
        facts.evictions = cluster.inspection.evictions.clone();
        facts.select(&Targets::OnNode(node.clone()));
        // Whether a selector is too broad depends on the PDB's owner, which a list does not read.
        let mut findings = detect(&facts);
        if findings.len() > 1 {
            findings.retain(|finding| finding.class != super::BlockClass::WideSelector);
        }
        Self {
            budget: budget.key.clone(),
            node: node.clone(),
            is_node_down: cluster.nodes.get(node).is_some_and(|row| row.readiness == Readiness::Unknown),
            summary: summary(&facts, &findings),
        }
    }
}

/// Returns the blocks of `node`, or else those of every cordoned or dead node.
pub fn find_blocks(cluster: &ClusterState, node: Option<&NodeName>, now: Stamp) -> Vec<Block> {
    let mut blocks = Vec::new();
    for row in cluster.nodes.values().filter(|row| node.is_none_or(|node| row.name == *node)) {
        let mut keys = BTreeSet::from_iter(budgets_on_dead_nodes(cluster, [&row.name]));
        if row.cordoned || node.is_some() {
            keys.extend(budgets_blocking(cluster, &row.name));
        }

        let budgets = keys.iter().filter_map(|key| cluster.budgets().get(key));
        blocks.extend(budgets.map(|budget| Block::new(cluster, budget, &row.name, now)));

        for pod in cluster.pods().on_node(&row.name) {
            let answer = cluster.inspection.evictions.pods.get(&pod.key);
            let Some(refusal) = answer.and_then(|answer| answer.refusal()) else { continue };
            let budget = super::key_to_diagnose(cluster, pod);
            if keys.insert(budget.clone()) {
                let summary = format!("{}: {refusal}", super::BlockClass::Webhook.description());
                blocks.push(Block { budget, node: row.name.clone(), summary, is_node_down: false });
            }
        }
    }
    blocks
}

/// Returns the PDBs that would block a drain of `node`, or else of any node. Needs only pods and PDBs.
pub fn find_possible_blocks(cluster: &ClusterState, node: Option<&NodeName>, now: Stamp) -> Vec<Block> {
    let mut nodes: BTreeSet<&NodeName> = cluster.pods().all().filter_map(|pod| pod.node.as_ref()).collect();
    nodes.retain(|name| node.is_none_or(|node| *name == node));

    let mut blocks = Vec::new();
    for node in nodes {
        let keys = budgets_blocking(cluster, node);
        let budgets = keys.iter().filter_map(|key| cluster.budgets().get(key));
        blocks.extend(budgets.map(|budget| Block::new(cluster, budget, node, now)));
    }
    blocks
}

impl BudgetFacts {
    /// Marks the pods that the diagnosis is about.
    pub fn select(&mut self, targets: &Targets) {
        self.node_choice = NodeChoice::Certain;
        for pod in &mut self.pods {
            let row = &pod.row;
            pod.is_target = match targets {
                Targets::Inferred => false,
                Targets::OnNode(node) => row.node.as_ref() == Some(node) && row.needs_eviction(),
                Targets::OnNodes(nodes) => {
                    row.node.as_ref().is_some_and(|node| nodes.contains(node)) && row.needs_eviction()
                }
                Targets::Named(names) => names.iter().any(|name| row.key.name == *name),
                Targets::Exact(keys) => keys.contains(&row.key),
            };
        }

        match targets {
            Targets::Inferred => self.infer_node(),
            Targets::OnNode(_) | Targets::OnNodes(_) => self.release_terminating(),
            Targets::Named(_) | Targets::Exact(_) => {}
        }
    }

    /// A pod that the drain has already evicted is a cause of the next one's block, and not its subject.
    fn release_terminating(&mut self) {
        let is_waiting = |pod: &CoveredPod| {
            pod.row.deleting.is_none() && self.dead_node_of(&pod.row).is_none() && is_pod_blocked(self, pod)
        };
        if self.targets().any(is_waiting) {
            for pod in &mut self.pods {
                pod.is_target &= pod.row.deleting.is_none();
            }
        }
    }

    fn infer_node(&mut self) {
        // A dead node comes second, because its pods are often why the drain of a live one is blocked.
        let is_dead = |pod: &CoveredPod| self.dead_node_of(&pod.row).is_some();
        let may_be_cordoned = |pod: &CoveredPod| match self.node_of(&pod.row) {
            Some(node) => node.cordoned,
            None => self.is_confined && pod.row.deleting.is_none(),
        };
        let mut nodes = self.blocked_nodes(|pod| may_be_cordoned(pod) && !is_dead(pod));
        if nodes.is_empty() {
            nodes = self.blocked_nodes(is_dead);
        }
        let choice = match nodes.len() {
            0 => NodeChoice::Preview,
            1 => NodeChoice::Certain,
            _ => NodeChoice::FirstOf(nodes.clone()),
        };

        if nodes.is_empty() {
            nodes = self.blocked_nodes(|pod| pod.row.deleting.is_none());
        }
        if let Some(node) = nodes.into_iter().next() {
            self.select(&Targets::OnNode(node));
        }
        self.node_choice = choice;
    }

    fn blocked_nodes(&self, is_candidate: impl Fn(&CoveredPod) -> bool) -> Vec<NodeName> {
        let candidates = self.pods.iter().filter(|pod| pod.row.needs_eviction() && is_candidate(pod));
        let blocked = candidates.filter(|pod| is_pod_blocked(self, pod));
        let mut nodes: Vec<NodeName> = blocked.filter_map(|pod| pod.row.node.clone()).collect();
        nodes.sort_by(|a, b| natural_cmp(a.as_str(), b.as_str()));
        nodes.dedup();
        nodes
    }
}
