//! Remembers the pods that this console's drains evict. A drain can end before they are replaced, so its
//! record of impact is continued here.

use super::Model;
use pitstop_domain::base::shared::Unstored;
use pitstop_domain::cluster::workload::apps::Application;
use pitstop_domain::forecast::pod_class::classify;
use pitstop_domain::observe::impact::{AppRecord, ImpactTracker, Loss, Maintenance};
use pitstop_domain::{ClusterState, NodeName, PodClass, PodKey, PodRow, RunView, Stamp, Text};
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
    /// Whether one of their applications is unhealthy for another reason, so that not every pod may be
    /// running.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_other_failures: bool,
    /// `None` once the run is over and nothing is left to recover.
    #[serde(skip)]
    impact: Unstored<Option<(ImpactTracker, AppRecord)>>,
}

/// The drain whose impact is followed.
struct Drain<'a> {
    nodes: &'a [NodeName],
    owners: &'a BTreeMap<Text, OwnerPods>,
}

impl Maintenance for Drain<'_> {
    fn follows(&self, app: &Application) -> bool {
        self.owners.values().any(|owner| owner.app.as_ref() == Some(app))
    }

    fn explains(&self, node: &NodeName, loss: Loss, _: Stamp) -> bool {
        loss == Loss::Removed && self.nodes.contains(node)
    }
}

const MAX_LISTED_PODS: usize = 5;

/// The evicted pods of one owner.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OwnerPods {
    pub pods: Vec<PodKey>,
    /// The owner's workload, whose new pods have another owner after a rollout.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub app: Option<Application>,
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

    /// Records the pods on `nodes` before the first eviction. Pods without a controller are not tracked,
    /// because their loss was confirmed.
    pub fn capture(model: &Model, run: &RunView, nodes: &[NodeName]) -> Self {
        let mut evicted = Self { impact: Unstored(Some(Default::default())), ..Self::default() };
        for pod in nodes.iter().flat_map(|node| model.known.cluster.pods().on_node(node)) {
            let is_evicted =
                !matches!(classify(pod, &run.drain, true, model.now), PodClass::Skip(_) | PodClass::Finished);
            if let Some(owner) = pod.owner.as_ref().filter(|_| is_evicted) {
                let app = pitstop_domain::observe::impact::workload_of(pod);
                // The revisions of one workload share an entry.
                let same_app = evicted.owners.iter().find(|(_, owned)| app.is_some() && owned.app == app);
                let uid = same_app.map_or(&owner.uid, |(uid, _)| uid).clone();
                let owned = evicted.owners.entry(uid).or_default();
                owned.pods.push(pod.key.clone());
                owned.app = app;
            }
        }

        evicted.refresh(&model.known.cluster, run, model.now);
        evicted
    }

    pub fn tracker(&mut self) -> Option<&mut ImpactTracker> {
        self.impact.as_mut().map(|(tracker, _)| tracker)
    }

    /// Updates the missing and pending replacements. After the run, they can only become fewer.
    pub fn refresh(&mut self, cluster: &ClusterState, run: &RunView, now: Stamp) {
        let Some((tracker, record)) = self.impact.as_mut() else { return };
        let pods = cluster.pods().rows();
        tracker.observe(pods, now, &Drain { nodes: &run.nodes, owners: &self.owners }, record);
        tracker.set_closed(run.ended.is_some());
        if run.ended.is_none() {
            return;
        }

        self.lacking = tracker.displaced().count();
        self.waiting = tracker.displaced().flatten().cloned().collect();
        self.waiting.sort_by_key(|key| pods.get(key).is_some_and(|pod| pod.node.is_some()));
        self.waiting.truncate(MAX_LISTED_PODS);
        self.has_other_failures = record.unrelated.iter().any(|outage| !outage.is_over);

        if self.lacking == 0 && !self.has_other_failures {
            *self.impact = None;
        }
    }
}
