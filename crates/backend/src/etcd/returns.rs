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
/// How often it asks while the pod of a member that has returned may still become Ready.
const FOLLOW_INTERVAL: Duration = Duration::from_secs(3);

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

        self.recoveries().iter().any(|recovery| {
            if recovery.is_presumed {
                read.elapsed() > RETRY_INTERVAL
            } else {
                read.elapsed() > FOLLOW_INTERVAL && recovery.since > clock::ago(PROBE_DELAY)
            }
        })
    }

    async fn read_return(&self, client: &Self, member: u64, slot: Arc<MemberSlot>, cluster: &Cluster) {
        let (started, pod) = futures::join!(
            timeout(READ_TIMEOUT, client.fetch_process_start(&slot).boxed()),
            timeout(READ_TIMEOUT, fetch_pod(&slot, cluster).boxed())
        );

        let mut history = self.inner.history.lock();
        // Each time is converted once. Otherwise, it would vary by a second, and never age if it is in the
        // future.
        let mut to_local = |time: Stamp, remote_now: Stamp| {
            let local =
                history.local_times.entry((member, time)).or_insert(clock::ago(remote_now.since(time)));
            // This machine's clock may have been set back.
            *local = clock::now().min(*local);
            *local
        };

        let mut returned = started.ok().flatten().map(|(started, host_time)| to_local(started, host_time));
        if let Ok(Some((pod, server_time))) = pod {
            // Unless a restart explains the pod's state, the member may have hung until a moment ago.
            let is_starting = returned.is_some_and(|started| started > clock::ago(PROBE_DELAY));
            if !pod.has_ready_condition && !is_starting {
                return;
            }
            if let Some(time) = pod.ready_changed.max(pod.started) {
                returned = returned.max(Some(to_local(time, server_time)));
            }
        }
        if let Some(returned) = returned {
            history.healthy_since.record_return(member, returned, clock::now());
        }
    }

    /// Returns the start time and the present time. Both come from the host's clock, so its offset has no
    /// effect.
    async fn fetch_process_start(&self, slot: &Arc<MemberSlot>) -> Option<(Stamp, Stamp)> {
        let route = slot.connection.lock().as_ref()?.route;
        let endpoint = slot.endpoints.iter().find(|endpoint| endpoint.route == route)?;
        let response = http_exchange(self.http_stream(slot, endpoint).await.ok()?, "/metrics").await.ok()?;

        let seconds =
            response.body().lines().find_map(|line| line.strip_prefix("process_start_time_seconds "))?;
        let started = Stamp(0).plus(Duration::try_from_secs_f64(seconds.parse().ok()?).ok()?);
        Some((started, parse_date_header(response.headers())?))
    }
}

/// Returns the member's pod and the API server's time.
async fn fetch_pod(slot: &MemberSlot, cluster: &Cluster) -> Option<(PodRow, Stamp)> {
    let key = slot.pod.as_ref()?;
    let (pod, time) = futures::join!(cluster.fetch_pod(&key.namespace, &key.name), cluster.server_time());
    Some((pod.ok()??.0, time.ok()?))
}
