//! Tracks the pods that this console's drains evict, and whether they have been replaced.

use crate::Model;
use pitstop_domain::drain::classify;
use pitstop_domain::{ClusterState, NodeName, PodClass, PodKey, PodRow, RunView, Text};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The pods that one drain evicts, and the state of their replacements.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EvictedPods {
    /// The evicted pods, grouped by owner UID.
    pub owners: BTreeMap<Text, OwnerPods>,
    /// The number of evicted pods without a serving replacement.
    pub lacking: usize,
    /// Up to `MAX_LISTED_PODS` replacements that are not serving yet, with unscheduled ones first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub waiting: Vec<PodKey>,
    /// Whether `lacking` and `waiting` need to be recomputed.
    pub is_old: bool,
}

const MAX_LISTED_PODS: usize = 5;

/// The evicted pods of one owner.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OwnerPods {
    pub pods: Vec<PodKey>,
    /// The number of the owner's other pods that were serving before the drain.
    pub elsewhere: usize,
}

fn is_serving(pod: &PodRow) -> bool {
    let is_completed_job = pod.is_finished() && pod.owner.as_ref().is_some_and(|owner| owner.kind == "Job");
    pod.deleting.is_none() && (pod.ready || is_completed_job)
}

impl EvictedPods {
    /// Records the pods on `nodes` before the first eviction. Pods without a controller are not tracked, because their
    /// loss was confirmed.
    pub fn capture(model: &Model, run: &RunView, nodes: &[NodeName]) -> Self {
        let mut evicted = Self { is_old: true, ..Self::default() };
        for pod in nodes.iter().flat_map(|node| model.known.cluster.pods().on_node(node)) {
            let is_evicted =
                !matches!(classify(pod, &run.drain, true, model.now), PodClass::Skip(_) | PodClass::Finished);
            if let Some(owner) = pod.owner.as_ref().filter(|_| is_evicted) {
                evicted.owners.entry(owner.uid.clone()).or_default().pods.push(pod.key.clone());
            }
        }
        let elsewhere = evicted.count_other_serving(&model.known.cluster);
        for (uid, owned) in &mut evicted.owners {
            owned.elsewhere = elsewhere.get(uid).copied().unwrap_or_default();
        }
        evicted
    }

    fn count_other_serving(&self, cluster: &ClusterState) -> BTreeMap<Text, usize> {
        let mut counts = BTreeMap::new();
        for pod in cluster.pods().rows().values().filter(|pod| is_serving(pod)) {
            let Some(owner) = &pod.owner else { continue };
            let owned = self.owners.get(&owner.uid);
            if owned.is_some_and(|owned| !owned.pods.contains(&pod.key)) {
                *counts.entry(owner.uid.clone()).or_default() += 1;
            }
        }
        counts
    }

    /// Recomputes the missing and pending replacements if they are out of date.
    pub fn refresh(&mut self, cluster: &ClusterState) {
        if !std::mem::take(&mut self.is_old) {
            return;
        }
        let others = self.count_other_serving(cluster);
        let count_missing = |uid: &Text| {
            let Some(owned) = self.owners.get(uid) else { return 0 };
            // A pod that stayed, or came back with its node, needs no replacement.
            let gone = owned.pods.iter().filter(|key| !cluster.pods().rows().contains_key(*key)).count();
            let replaced = others.get(uid).copied().unwrap_or_default().saturating_sub(owned.elsewhere);
            gone.saturating_sub(replaced)
        };
        let mut missing: BTreeMap<&Text, usize> =
            self.owners.keys().map(|uid| (uid, count_missing(uid))).collect();
        let lacking = missing.values().sum();
        let rows = cluster.pods().rows().values();
        let mut candidates: Vec<_> = rows.filter(|pod| !is_serving(pod)).collect();
        candidates.sort_by_key(|pod| (pod.node.is_some(), &pod.key));
        // List only as many pods per owner as are missing.
        let mut waiting = Vec::new();
        for pod in candidates {
            let Some(remaining) = pod.owner.as_ref().and_then(|owner| missing.get_mut(&owner.uid)) else {
                continue;
            };
            if *remaining > 0 && waiting.len() < MAX_LISTED_PODS {
                *remaining -= 1;
                waiting.push(pod.key.clone());
            }
        }
        (self.lacking, self.waiting) = (lacking, waiting);
    }
}
