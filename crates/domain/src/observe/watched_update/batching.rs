//! Decides which changes of a large cluster can wait for the next periodic observation.
//!
//! An observation visits every node. Batching keeps the cost of a single event independent of the cluster's
//! size.

use super::{NodeIdentity, WatchedUpdate};
use crate::cluster::feed::{Delta, Observation};
use crate::cluster::state::ClusterState;
use crate::observe::timing::BLIP;
use std::time::Duration;

/// Up to this many nodes, every change is observed immediately.
const MAX_UNBATCHED_NODES: usize = 200;

impl WatchedUpdate {
    /// Returns whether the cluster is large enough for its changes to be observed in batches.
    pub fn is_batched(&self, cluster: &ClusterState) -> bool {
        cluster.nodes.len() > MAX_UNBATCHED_NODES && self.seen.is_some()
    }

    /// Returns how often work that reads all pods is repeated. In a large cluster, it takes longer than a frame.
    pub(super) fn scan_interval(&self, cluster: &ClusterState) -> Duration {
        if self.is_batched(cluster) { BLIP } else { Duration::from_secs(1) }
    }

    /// Returns whether `observation` can wait for the next batch.
    pub fn can_defer(&self, cluster: &ClusterState, observation: &Observation) -> bool {
        self.is_batched(cluster)
            && matches!(
                observation,
                Observation::Nodes(Delta::Upsert(_) | Delta::Remove(_))
                    | Observation::Heartbeats(_)
                    | Observation::Pods(_)
                    | Observation::Budgets(_)
                    | Observation::Volumes(_)
                    | Observation::Slots(_)
                    | Observation::Jobs(_)
            )
    }

    /// Returns whether applying `observation` to `cluster` would erase a deferred change, such as the cordon
    /// of a node that is now deleted. The caller must then observe the cluster first.
    pub fn would_miss_change(&self, cluster: &ClusterState, observation: &Observation) -> bool {
        let Observation::Nodes(delta @ (Delta::Upsert(new) | Delta::Remove(new))) = observation else {
            return false;
        };
        let (Some(cached), Some(track)) = (cluster.nodes.get(&new.name), self.tracks.get(&new.name)) else {
            return false;
        };
        let is_superseded = matches!(delta, Delta::Remove(_))
            || (cached.cordoned, cached.readiness) != (new.cordoned, new.readiness)
            || cached.foreign_locks != new.foreign_locks
            || !NodeIdentity::from_row(cached).matches(new);
        self.is_batched(cluster) && is_superseded && !track.reflects(cached)
    }
}
