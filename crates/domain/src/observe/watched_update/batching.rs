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

/// The rules for one state of the cluster.
pub struct Batching<'a> {
    update: &'a WatchedUpdate,
    cluster: &'a ClusterState,
}

impl<'a> Batching<'a> {
    pub(super) fn new(update: &'a WatchedUpdate, cluster: &'a ClusterState) -> Self {
        Self { update, cluster }
    }

    /// Returns whether the cluster is large enough for its changes to be observed in batches.
    pub fn is_active(&self) -> bool {
        self.cluster.nodes.len() > MAX_UNBATCHED_NODES && self.update.last_observed().is_some()
    }

    /// Returns how often work that reads all pods is repeated. In a large cluster, it takes longer than a frame.
    pub(super) fn scan_interval(&self) -> Duration {
        if self.is_active() { BLIP } else { Duration::from_secs(1) }
    }

    /// Returns whether `observation` can wait for the next batch.
    pub fn can_defer(&self, observation: &Observation) -> bool {
        self.is_active()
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

    /// Returns whether applying `observation` to the cluster would erase a deferred change, such as the cordon
    /// of a node that is now deleted. The caller must then observe the cluster first.
    pub fn would_miss_change(&self, observation: &Observation) -> bool {
        let Observation::Nodes(delta @ (Delta::Upsert(new) | Delta::Remove(new))) = observation else {
            return false;
        };
        let (Some(cached), Some(track)) = (self.cluster.nodes.get(&new.name), self.update.track(&new.name))
        else {
            return false;
        };
        let is_superseded = matches!(delta, Delta::Remove(_))
            || (cached.cordoned, cached.readiness) != (new.cordoned, new.readiness)
            || cached.foreign_locks != new.foreign_locks
            || !NodeIdentity::from_row(cached).matches(new);
        self.is_active() && is_superseded && !track.reflects(cached)
    }
}
