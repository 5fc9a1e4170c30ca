//! Verifies overdue pods with a direct list before a drain calls them stuck.
//!
//! A watch on a dead connection stays silent for most of a minute, and pods that are long gone look overdue
//! meanwhile.

use super::node_drain::NodeDrain;
use crate::context::StepContext;
use futures::FutureExt;
use futures::future::BoxFuture;
use pitstop_backend::clock::now;
use pitstop_backend::{Cluster, Error};
use pitstop_domain::{PodRow, Stamp};
use std::time::Duration;

/// The minimum time between two lists.
const INTERVAL: Duration = Duration::from_secs(2);
/// The age at which the list of a node with overdue pods is repeated although it confirmed them.
const MAX_AGE: Duration = Duration::from_secs(10);
/// A list that takes longer than this counts as a lost connection.
const SLOW: Duration = Duration::from_secs(3);
/// The time that kubelets get to remove their pods after an outage, which may have affected them too.
const CATCH_UP: Duration = Duration::from_secs(15);
/// Smaller clock offsets are ignored, because the API server reports its time in whole seconds.
const MIN_CLOCK_OFFSET_MS: i64 = 2_000;

/// The index of a node in the drain, and its pods.
type NodePodList = (usize, Result<Vec<PodRow>, Error>);

/// Tracks whether a drain's view of its pods is current.
#[derive(Default)]
pub(super) struct PodFreshness {
    request: Option<BoxFuture<'static, NodePodList>>,
    requested_at: Stamp,
    received_at: Stamp,
    has_failed: bool,
    /// When the API server was last unreachable.
    failed_at: Stamp,
}

impl PodFreshness {
    /// Records that the pod watch delivered data.
    pub(super) fn note_data(&mut self) {
        self.received_at = now();
        self.has_failed = false;
    }

    /// Starts a list if an overdue pod needs one, and marks the nodes as unknown while the API server is
    /// unreachable.
    pub(super) fn update(&mut self, cluster: &Cluster, drains: &mut [NodeDrain], is_watch_down: bool) {
        let at = now();
        let age = at.since(self.requested_at);
        let is_slow = self.request.is_some() && age > SLOW;
        let unknown_since = (is_watch_down || is_slow || self.has_failed).then_some(self.received_at);
        if is_watch_down || self.has_failed {
            self.failed_at = at;
        }

        for drain in &mut *drains {
            drain.host.unknown_since = unknown_since;
            if at.since(self.failed_at) < CATCH_UP {
                drain.host.listed_at = Stamp::default();
            }
        }
        if self.request.is_some() || age < INTERVAL {
            return;
        }

        let due = drains.iter().enumerate().filter(|(_, drain)| self.has_failed || needs_list(drain, at));
        if let Some((index, drain)) = due.min_by_key(|(_, drain)| drain.host.listed_at) {
            let cluster = cluster.clone();
            let node = drain.node.clone();
            self.request = Some(async move { (index, cluster.list_pods_on_node(&node).await) }.boxed());
            self.requested_at = at;
        }
    }

    /// Waits for the list in flight; never completes if there is none. Cancel safe.
    pub(super) async fn response(&mut self) -> NodePodList {
        let Some(request) = &mut self.request else { return std::future::pending().await };
        let list = request.await;
        self.request = None;
        list
    }

    /// Applies a list. It confirms nothing if it lacks a pod that the watch still shows, because the watch is
    /// then behind.
    pub(super) fn apply(&mut self, drains: &mut [NodeDrain], (index, list): NodePodList) {
        self.has_failed = list.is_err();
        let (Ok(pods), Some(drain)) = (list, drains.get_mut(index)) else { return };
        self.received_at = now();
        if drain.targets().all(|(key, _)| pods.iter().any(|pod| pod.key == *key)) {
            drain.host.listed_at = self.requested_at;
        }
    }
}

/// Records the offset of the local clock from the API server's, which dates the end of each grace period.
/// Assumes no offset if the server's time is unavailable.
pub(super) async fn measure_clock_offset(ctx: &StepContext, drains: &mut [NodeDrain]) {
    let Ok(server) = tokio::time::timeout(SLOW, ctx.server_now()).await else { return };
    let offset = now().0.saturating_sub(server.0);
    if offset.saturating_abs() >= MIN_CLOCK_OFFSET_MS {
        for drain in drains {
            drain.host.clock_offset_ms = offset;
        }
    }
}

fn needs_list(drain: &NodeDrain, at: Stamp) -> bool {
    let host = &drain.host;
    let is_old = at.since(host.listed_at) >= MAX_AGE;
    drain
        .targets()
        .any(|(_, pod)| pod.overdue(host, at).is_some() && (is_old || pod.stuck_reason(host, at).is_none()))
}
