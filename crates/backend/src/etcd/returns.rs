//! Reads when each member last returned, so that a new process knows what an earlier one has seen.
//!
//! The member's metrics show a restart at once, on every distribution. Its pod also shows a hang or a
//! partition, through the readiness probe.

use super::health::http_exchange;
use super::{Etcd, MemberSlot};
use crate::http::parse_date_header;
use crate::{Cluster, clock};
use futures::FutureExt as _;
use futures::future::join_all;
use pitstop_domain::cluster::etcd::peers::Recovery;
use pitstop_domain::{PodRow, Stamp};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};

const READ_TIMEOUT: Duration = Duration::from_secs(2);
/// How long the kubelet may take to find a restarted member Ready.
const PROBE_DELAY: Duration = Duration::from_secs(30);
/// How often a monitor asks again for records that it could not read.
const RETRY_INTERVAL: Duration = Duration::from_mins(1);

impl Etcd {
    /// Adds the cluster's records to what the samples have shown. A member without a readable record counts
    /// as healthy only since its first sample.
    pub async fn read_returns(&self, cluster: &Cluster) {
        // Only a sample shows which member is on which node.
        if self.recoveries().is_empty() && self.fetch_status().boxed().await.is_err() {
            return;
        }
        self.inner.history.lock().returns_read = Some(Instant::now());

        let clients = self.all_clusters();
        let mut reads = Vec::new();
        for client in &clients {
            let members = client.lock_cache().nodes.clone();
            for (member, node) in members {
                let slot = client.inner.slots.lock().get(&node).cloned();
                reads.extend(slot.map(|slot| self.read_return(client, member, slot, cluster).boxed()));
            }
        }
        join_all(reads).await;
    }

    /// Returns since when each member that was healthy in the last sample has been so.
    pub fn recoveries(&self) -> Vec<Recovery> {
        self.inner.history.lock().healthy_since.recoveries()
    }

    /// Returns whether a member may have returned unseen. A restart between two samples ends its connection.
    pub fn has_unread_returns(&self) -> bool {
        let Some(read) = self.inner.history.lock().returns_read else { return true };
        let mut slots = self.all_clusters().into_iter().flat_map(|client| client.slots());
        if slots.any(|slot| slot.connection.lock().as_ref().is_some_and(|link| link.opened > read)) {
            return true;
        }
        read.elapsed() > RETRY_INTERVAL && self.recoveries().iter().any(|recovery| recovery.is_presumed)
    }

    async fn read_return(&self, client: &Self, member: u64, slot: Arc<MemberSlot>, cluster: &Cluster) {
        let (started, pod) = futures::join!(
            timeout(READ_TIMEOUT, client.fetch_process_start(&slot).boxed()),
            timeout(READ_TIMEOUT, fetch_pod(&slot, cluster).boxed())
        );
        let mut returned = started.ok().flatten();

        let mut history = self.inner.history.lock();
        if let Ok(Some((pod, server_time))) = pod {
            // Unless a restart explains the pod's state, the member may have hung until a moment ago.
            let is_starting = returned.is_some_and(|started| started > clock::ago(PROBE_DELAY));
            if !pod.ready && !is_starting {
                return;
            }
            if let Some(time) = pod.ready_changed.max(pod.started) {
                // Each time is converted once, or one from a node whose clock is ahead would never age.
                let known = history.pod_times.get(&member).filter(|(known, _)| *known == time);
                let local = known.map_or_else(|| clock::ago(server_time.since(time)), |(_, local)| *local);
                history.pod_times.insert(member, (time, local));
                returned = returned.max(Some(local));
            }
        }
        if let Some(returned) = returned {
            history.healthy_since.record_return(member, returned, clock::now());
        }
    }

    /// The start time and the `Date` header both come from the host's clock, so its offset has no effect.
    async fn fetch_process_start(&self, slot: &Arc<MemberSlot>) -> Option<Stamp> {
        let route = slot.connection.lock().as_ref()?.route;
        let endpoint = slot.endpoints.iter().find(|endpoint| endpoint.route == route)?;
        let response = http_exchange(self.http_stream(slot, endpoint).await.ok()?, "/metrics").await.ok()?;

        let seconds =
            response.body().lines().find_map(|line| line.strip_prefix("process_start_time_seconds "))?;
        let started = Stamp(0).plus(Duration::try_from_secs_f64(seconds.parse().ok()?).ok()?);
        Some(clock::ago(parse_date_header(response.headers())?.since(started)))
    }
}

/// Returns the member's pod and the API server's time.
async fn fetch_pod(slot: &MemberSlot, cluster: &Cluster) -> Option<(PodRow, Stamp)> {
    let key = slot.pod.as_ref()?;
    let (pod, time) = futures::join!(cluster.fetch_pod(&key.namespace, &key.name), cluster.server_time());
    Some((pod.ok()??.0, time.ok()?))
}
