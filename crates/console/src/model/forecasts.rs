//! The drain forecast of each node, and when it has to be computed again.
//!
//! A change to a node, its pods, their siblings or their PDBs outdates its forecast at once. Any other change
//! only affects the capacity elsewhere, and is picked up at an interval that grows with the cluster.

use pitstop_domain::base::ids::Text;
use pitstop_domain::cluster::autoscaler::Growth;
use pitstop_domain::health::drain_obstacles::DrainObstacles;
use pitstop_domain::{BudgetKey, ClusterState, Delta, NodeName, Observation, PodRow, Shared, Stamp};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Up to this size, a cluster has a forecast for the nodes that are not on the screen too.
pub const SMALL_CLUSTER: usize = 100;
/// How long a forecast may lag behind a change. Without this, every change would make its row flicker.
const MAX_LAG: Duration = Duration::from_secs(3);
/// A forecast also depends on the time, as for a pod that is overdue.
const MAX_AGE: Duration = Duration::from_mins(1);
/// With more changed workloads than this, finding their nodes is not worth its time.
const MAX_TRACED_CHANGES: usize = 500;

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct NodeForecasts {
    entries: BTreeMap<NodeName, Entry>,
    changes: Changes,
    /// When the cluster last changed in a way that can affect a forecast.
    last_change: Option<Stamp>,
    /// Whether a request awaits its result.
    is_computing: bool,
    /// Whether a key was pressed since the last look for due forecasts.
    #[serde(skip)]
    pub is_user_busy: pitstop_domain::base::shared::Unstored<bool>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
struct Entry {
    obstacles: Option<Shared<DrainObstacles>>,
    requested: Option<Stamp>,
    /// The first change that `obstacles` does not reflect.
    outdated_since: Option<Stamp>,
    /// The first change after the last request.
    changed_again: Option<Stamp>,
}

impl Entry {
    fn current(&self, now: Stamp) -> Option<&DrainObstacles> {
        if self.outdated_since.is_some_and(|since| now.since(since) > MAX_LAG) {
            return None;
        }
        self.obstacles.as_deref()
    }
}

/// What has changed since the entries were last marked.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
struct Changes {
    is_everything: bool,
    nodes: BTreeSet<NodeName>,
    budgets: BTreeSet<BudgetKey>,
    /// The UIDs of the pods' owners, by namespace.
    owners: BTreeMap<Text, BTreeSet<Text>>,
}

impl Changes {
    fn add_pod(&mut self, pod: &PodRow) {
        self.nodes.extend(pod.node.clone());
        if let Some(owner) = &pod.owner
            && !pod.is_daemon()
        {
            self.owners.entry(pod.key.namespace.clone()).or_default().insert(owner.uid.clone());
        }
    }

    /// Returns the nodes whose drain is affected, or `None` for all.
    fn into_nodes(self, cluster: &ClusterState) -> Option<BTreeSet<NodeName>> {
        if self.is_everything || self.owners.len() + self.budgets.len() > MAX_TRACED_CHANGES {
            return None;
        }

        let mut nodes = self.nodes;
        for budget in &self.budgets {
            nodes.extend(cluster.pods().covered_by(budget).iter().filter_map(|pod| pod.node.clone()));
        }
        for (namespace, owners) in &self.owners {
            for pod in cluster.pods().in_namespace(namespace) {
                if pod.owner.as_ref().is_some_and(|owner| owners.contains(&owner.uid)) {
                    nodes.extend(pod.node.clone());
                }
            }
        }
        Some(nodes)
    }
}

impl NodeForecasts {
    /// Returns the forecast of `node`, unless it is stale or unfinished.
    pub fn current(&self, node: &NodeName, now: Stamp) -> Option<&DrainObstacles> {
        self.entries.get(node)?.current(now)
    }

    /// Returns each forecast that is neither stale nor unfinished.
    pub fn all_current(&self, now: Stamp) -> impl Iterator<Item = (&NodeName, &DrainObstacles)> {
        self.entries.iter().filter_map(move |(node, entry)| Some((node, entry.current(now)?)))
    }

    /// Notes what `observation` changes. `cluster` is the state before it.
    pub fn observe(&mut self, observation: &Observation, cluster: &ClusterState, now: Stamp) {
        if self.entries.is_empty() || cluster.is_heartbeat(observation) {
            return;
        }

        let changes = &mut self.changes;
        match observation {
            Observation::Nodes(Delta::Upsert(row) | Delta::Remove(row)) => {
                changes.nodes.insert(row.name.clone());
            }
            Observation::Budgets(Delta::Upsert(row)) => {
                changes.budgets.insert(row.key.clone());
            }
            Observation::Pods(deltas) => {
                for delta in deltas {
                    match delta {
                        Delta::Upsert(pod) | Delta::Remove(pod) => changes.add_pod(pod),
                        Delta::Reset(_) => changes.is_everything = true,
                    }
                }
            }
            Observation::Nodes(Delta::Reset(_))
            | Observation::Budgets(Delta::Remove(_) | Delta::Reset(_))
            | Observation::Volumes(Delta::Reset(_))
            | Observation::Slots(Delta::Reset(_))
            | Observation::Jobs(Delta::Reset(_)) => changes.is_everything = true,
            Observation::Autoscaling(reading)
                if reading.as_ref().and_then(|it| Growth::according_to(it, cluster))
                    != Growth::of(cluster) =>
            {
                changes.is_everything = true;
            }
            Observation::Volumes(_)
            | Observation::Slots(_)
            | Observation::Jobs(_)
            | Observation::Autoscaling(_) => {}
            _ => return,
        }
        self.last_change = Some(now);
    }

    /// Outdates the forecasts that the observed changes affect.
    pub fn mark_outdated(&mut self, cluster: &ClusterState, now: Stamp) {
        let affected = std::mem::take(&mut self.changes).into_nodes(cluster);
        for (node, entry) in &mut self.entries {
            if affected.as_ref().is_none_or(|nodes| nodes.contains(node)) {
                entry.outdated_since.get_or_insert(now);
                entry.changed_again.get_or_insert(now);
            }
        }
    }

    /// Returns up to `limit` of the `wanted` nodes that need a new forecast, and forgets all others. The
    /// caller must compute them, and pass them to [`Self::store`].
    pub fn take_due(&mut self, wanted: &[NodeName], limit: usize, size: usize, now: Stamp) -> Vec<NodeName> {
        let kept: BTreeSet<&NodeName> = wanted.iter().collect();
        self.entries.retain(|node, _| kept.contains(node));
        if self.is_computing {
            return Vec::new();
        }

        // A forecast reads every node, so a large cluster gets fewer of them.
        let size = u32::try_from(size).unwrap_or(u32::MAX);
        let pause = Duration::from_micros(400) * size;
        let interval = Duration::from_secs(2) + Duration::from_millis(10) * size;

        let mut due: Vec<(Option<Stamp>, &NodeName)> = Vec::new();
        for node in wanted {
            let entry = self.entries.entry(node.clone()).or_default();
            let age = entry.requested.map_or(Duration::MAX, |at| now.since(at));
            let wait = if entry.changed_again.is_some() {
                pause
            } else if self.last_change >= entry.requested {
                interval
            } else {
                MAX_AGE.max(interval)
            };
            if age >= wait {
                due.push((entry.requested, node));
            }
        }

        // The oldest come first, so that frequent changes cannot keep a node waiting.
        due.sort_by_key(|(requested, _)| *requested);
        let due: Vec<NodeName> = due.into_iter().take(limit).map(|(_, node)| node.clone()).collect();
        for node in &due {
            let entry = self.entries.entry(node.clone()).or_default();
            entry.requested = Some(now);
            entry.changed_again = None;
        }
        self.is_computing = !due.is_empty();
        due
    }

    /// Stores the result of a request. A node without a result is unknown.
    pub fn store(&mut self, results: Vec<(NodeName, Option<DrainObstacles>)>) {
        self.is_computing = false;
        for (node, obstacles) in results {
            if let Some(entry) = self.entries.get_mut(&node) {
                entry.obstacles = obstacles.map(Shared::from);
                entry.outdated_since = entry.changed_again;
            }
        }
    }
}
