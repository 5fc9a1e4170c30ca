//! Tracks the pods that this console's drains evict, and whether they have been replaced.

use super::Model;
use pitstop_domain::cluster::apps::Application;
use pitstop_domain::forecast::pod_class::classify;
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
    /// Its other pods that were not serving then. If one of them recovers, that replaces no evicted pod.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub already_down: Vec<PodKey>,
    /// The owner's workload, whose new pods have another owner after a rollout.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub app: Option<Application>,
}

impl OwnerPods {
    /// Returns the current pods of the owner `uid` or of its workload.
    fn siblings<'a>(&'a self, uid: &'a Text, cluster: &'a ClusterState) -> impl Iterator<Item = &'a PodRow> {
        let pods = self.pods.first().into_iter().flat_map(|pod| cluster.pods().in_namespace(&pod.namespace));
        pods.map(|pod| &**pod).filter(move |pod| {
            let is_same_app = |app: &Application| {
                pod.workload() == Some(app.name.as_str()) && Application::from_pod(pod).as_ref() == Some(app)
            };
            pod.owner.as_ref().is_some_and(|owner| owner.uid == *uid)
                || self.app.as_ref().is_some_and(is_same_app)
        })
    }
}

fn is_serving(pod: &PodRow) -> bool {
    let is_completed_job = pod.is_finished() && pod.owner.as_ref().is_some_and(|owner| owner.kind == "Job");
    pod.deleting.is_none() && (pod.ready || is_completed_job)
}

impl EvictedPods {
    /// Returns the evicted pods of the same owner as `pod` or, after a rollout, of the same workload.
    pub fn owner_of(&self, pod: &PodRow) -> Option<&OwnerPods> {
        if let Some(owner) = &pod.owner
            && let Some(evicted) = self.owners.get(&owner.uid)
        {
            return Some(evicted);
        }
        let app = Application::from_pod(pod)?;
        self.owners.values().find(|owner| owner.app.as_ref() == Some(&app))
    }

    /// Records the pods on `nodes` before the first eviction. Pods without a controller are not tracked, because their
    /// loss was confirmed.
    pub fn capture(model: &Model, run: &RunView, nodes: &[NodeName]) -> Self {
        let mut evicted = Self { is_old: true, ..Self::default() };
        for pod in nodes.iter().flat_map(|node| model.known.cluster.pods().on_node(node)) {
            let is_evicted =
                !matches!(classify(pod, &run.drain, true, model.now), PodClass::Skip(_) | PodClass::Finished);
            if let Some(owner) = pod.owner.as_ref().filter(|_| is_evicted) {
                let app = Application::from_pod(pod);
                // The revisions of one workload share an entry.
                let same_app = evicted.owners.iter().find(|(_, owned)| app.is_some() && owned.app == app);
                let uid = same_app.map_or(&owner.uid, |(uid, _)| uid).clone();
                let owned = evicted.owners.entry(uid).or_default();
                owned.pods.push(pod.key.clone());
                owned.app = app;
            }
        }
        let elsewhere = evicted.count_other_serving(&model.known.cluster);
        for (uid, owned) in &mut evicted.owners {
            owned.elsewhere = elsewhere.get(uid).copied().unwrap_or_default();
            let down = owned.siblings(uid, &model.known.cluster).filter(|pod| pod.is_active() && !pod.ready);
            owned.already_down =
                down.map(|pod| pod.key.clone()).filter(|key| !owned.pods.contains(key)).collect();
        }
        evicted
    }

    fn count_other_serving(&self, cluster: &ClusterState) -> BTreeMap<Text, usize> {
        let mut counts = BTreeMap::new();
        for (uid, owned) in &self.owners {
            let is_other = |pod: &&PodRow| is_serving(pod) && !owned.pods.contains(&pod.key);
            counts.insert(uid.clone(), owned.siblings(uid, cluster).filter(is_other).count());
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
            let is_newly_down =
                |pod: &&PodRow| pod.is_active() && !pod.ready && !owned.already_down.contains(&pod.key);
            let masked =
                owned.siblings(uid, cluster).filter(is_newly_down).take(owned.already_down.len()).count();
            gone.saturating_sub(replaced).max(masked.min(gone))
        };
        let (mut lacking, mut pending) = (0, Vec::new());
        let order = |pod: &&PodRow| (pod.node.is_some(), pod.key.clone());
        for (uid, owned) in &self.owners {
            let missing = count_missing(uid);
            lacking += missing;
            // List only as many pods per owner as are missing.
            let mut candidates: Vec<&PodRow> =
                owned.siblings(uid, cluster).filter(|pod| !is_serving(pod)).collect();
            candidates.sort_by_key(order);
            pending.extend(candidates.into_iter().take(missing));
        }
        pending.sort_by_key(order);
        let waiting = pending.into_iter().take(MAX_LISTED_PODS).map(|pod| pod.key.clone()).collect();
        (self.lacking, self.waiting) = (lacking, waiting);
    }
}
