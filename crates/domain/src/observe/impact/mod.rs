//! What a run was observed to do to pods, applications and nodes.

use crate::base::ids::{NodeName, PodKey, Text};
use crate::base::time::Stamp;
use crate::cluster::apps::Application;
use crate::cluster::feed::Delta;
use crate::cluster::node::Readiness;
use crate::cluster::pod::PodRow;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// A period in which an application had no Ready pod.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AppOutage {
    pub app: Application,
    pub from: Stamp,
    /// The end of the outage or, unless it `is_over`, of its observation.
    pub until: Stamp,
    pub is_over: bool,
}

impl AppOutage {
    pub fn duration(&self) -> Duration {
        self.until.since(self.from)
    }
}

/// A node as the API server reported it at the end of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct FinalNodeState {
    pub readiness: Readiness,
    pub cordoned: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Impact {
    /// The pods that have left the run's nodes, by whatever means.
    pub left: BTreeSet<PodKey>,
    pub outages: Vec<AppOutage>,
    /// Whether the pods were not observed for a part of the run.
    pub has_gap: bool,
    pub nodes: BTreeMap<NodeName, FinalNodeState>,
}

impl Impact {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Records that the current outages have lasted until `now`.
    pub fn extend_outages(&mut self, now: Stamp) {
        for outage in self.outages.iter_mut().filter(|outage| !outage.is_over) {
            outage.until = now;
        }
    }
}

/// Follows the applications that have a pod on the run's nodes.
#[derive(Debug, Default)]
pub struct ImpactTracker {
    nodes: Vec<NodeName>,
    /// Whether each application had a Ready pod when it was last evaluated.
    apps: BTreeMap<Application, bool>,
    pods: BTreeMap<PodKey, PodRow>,
    /// The pods that went down with their node. The API server reports them as Ready until the kubelet is back.
    stopped: BTreeSet<PodKey>,
}

impl ImpactTracker {
    /// Creates a tracker that continues `earlier`.
    pub fn new(nodes: Vec<NodeName>, earlier: &Impact) -> Self {
        let apps = earlier.outages.iter().map(|outage| (outage.app.clone(), outage.is_over)).collect();
        Self { nodes, apps, ..Self::default() }
    }

    fn is_on_own_node(&self, pod: &PodRow) -> bool {
        pod.node.as_ref().is_some_and(|node| self.nodes.contains(node))
            && pod.needs_eviction()
            && !pod.is_pitstop()
    }

    /// Applies a change of the pods in `namespace`, or of all pods if that is `None`.
    pub fn observe(
        &mut self,
        namespace: Option<&Text>,
        delta: Delta<PodRow>,
        now: Stamp,
        impact: &mut Impact,
    ) {
        match delta {
            Delta::Upsert(pod) => self.upsert(pod),
            Delta::Remove(pod) => self.remove(&pod.key, impact),
            Delta::Reset(pods) => self.reset(namespace, pods, impact),
        }
        self.evaluate(now, impact);
    }

    pub fn node_went_down(&mut self, now: Stamp, impact: &mut Impact) {
        self.stopped =
            self.pods.values().filter(|pod| self.is_on_own_node(pod)).map(|pod| pod.key.clone()).collect();
        self.evaluate(now, impact);
    }

    fn reset(&mut self, namespace: Option<&Text>, pods: Vec<PodRow>, impact: &mut Impact) {
        let in_scope = |key: &&PodKey| namespace.is_none_or(|namespace| key.namespace == *namespace);
        let mut gone: BTreeSet<PodKey> = self.pods.keys().filter(in_scope).cloned().collect();
        for pod in &pods {
            gone.remove(&pod.key);
            if self.is_on_own_node(pod)
                && let Some(app) = Application::from_pod(pod)
            {
                self.apps.entry(app).or_default();
            }
        }
        for key in gone {
            self.remove(&key, impact);
        }
        for pod in pods {
            self.upsert(pod);
        }
    }

    fn upsert(&mut self, mut pod: PodRow) {
        if let Some(known) = self.pods.get(&pod.key) {
            if known.started != pod.started || !pod.ready {
                self.stopped.remove(&pod.key);
            }
            // A terminating pod gets a final phase just before it disappears, but has not finished its work.
            if pod.deleting.is_some() {
                pod.phase = known.phase;
            }
        } else if !self.is_on_own_node(&pod)
            && !Application::from_pod(&pod).is_some_and(|app| self.apps.contains_key(&app))
        {
            return;
        }
        self.pods.insert(pod.key.clone(), pod);
    }

    fn remove(&mut self, key: &PodKey, impact: &mut Impact) {
        if self.pods.remove(key).is_some_and(|pod| self.is_on_own_node(&pod)) {
            impact.left.insert(key.clone());
        }
    }

    fn evaluate(&mut self, now: Stamp, impact: &mut Impact) {
        impact.extend_outages(now);
        for (app, was_up) in &mut self.apps {
            // A controller names its pods after itself, so the search can usually stop at the first.
            let first =
                PodKey { namespace: app.namespace.clone(), name: app.name.clone(), uid: Text::default() };
            let mut pods = self.pods.range(&first..).chain(self.pods.range(..&first));
            let is_up = pods.any(|(key, pod)| {
                key.namespace == app.namespace
                    && pod.ready
                    && pod.is_active()
                    && pod.application() == app.name.as_str()
                    && !self.stopped.contains(key)
            });
            if *was_up && !is_up {
                impact.outages.push(AppOutage { app: app.clone(), from: now, until: now, is_over: false });
            } else if !*was_up
                && is_up
                && let Some(outage) = impact.outages.iter_mut().rfind(|outage| outage.app == *app)
            {
                outage.is_over = true;
            }
            *was_up = is_up;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::pod::sample_of;

    #[test]
    fn an_outage_lasts_from_the_last_ready_pod_to_the_next() {
        let elsewhere = |app, name| PodRow { node: Some("worker-2".into()), ..sample_of("shop", app, name) };
        let till = sample_of("shop", "till", "till-1");
        let web = sample_of("shop", "web", "web-1");
        let broken = PodRow { ready: false, ..sample_of("shop", "mail", "mail-1") };
        let deltas = [
            Delta::Reset(vec![till.clone(), web.clone(), broken.clone(), elsewhere("web", "web-2")]),
            Delta::Upsert(PodRow { deleting: Some(Stamp(30)), ..till.clone() }),
            Delta::Remove(web),
            Delta::Remove(broken),
            Delta::Remove(till),
            Delta::Upsert(elsewhere("till", "till-2")),
        ];
        let mut impact = Impact::default();
        let mut tracker = ImpactTracker::new(vec!["worker-1".into()], &impact);
        for (delta, at) in deltas.into_iter().zip(0..) {
            tracker.observe(None, delta, Stamp(at), &mut impact);
        }
        let outages: Vec<_> = impact
            .outages
            .iter()
            .map(|it| (it.app.name.as_str(), it.from.0, it.until.0, it.is_over))
            .collect();
        assert_eq!((impact.left.len(), outages), (3, vec![("till", 1, 5, true)]));
    }

    #[test]
    fn a_pod_that_stays_on_its_node_is_down_until_it_restarts() {
        let till = sample_of("shop", "till", "till-1");
        let mut impact = Impact::default();
        let mut tracker = ImpactTracker::new(vec!["worker-1".into()], &impact);
        tracker.observe(None, Delta::Reset(vec![till.clone()]), Stamp(0), &mut impact);
        tracker.node_went_down(Stamp(1000), &mut impact);
        tracker.observe(None, Delta::Reset(vec![till.clone()]), Stamp(2000), &mut impact);
        tracker.observe(
            None,
            Delta::Upsert(PodRow { started: Some(Stamp(8000)), ..till }),
            Stamp(9000),
            &mut impact,
        );
        assert_eq!(impact.outages[0].duration(), Duration::from_secs(8));
    }
}
