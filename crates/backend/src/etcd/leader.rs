//! Cluster-wide etcd operations: leadership transfer, linearizable reads and keyspace hashes.

use super::status::REQUEST_TIMEOUT;
use super::{Etcd, MemberSlot};
use crate::{Error, Result};
use futures::future::join_all;
use pitstop_domain::cluster::etcd::{HashReading, KeyspaceHash};
use pitstop_domain::{Change, EtcdView, FailureKind, MemberRow, NodeName, Permit};
use pitstop_etcd_api::{HashKvRequest, MoveLeaderRequest, RangeRequest};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};
use tonic::Code;

/// Timeout for a leadership transfer. The server gives up after its election timeout, which is 5s on k3s.
const MOVE_LEADER_TIMEOUT: Duration = Duration::from_secs(12);
/// Timeout and polling interval for confirming the new leader.
const CONFIRM_TIMING: (Duration, Duration) = (Duration::from_secs(5), Duration::from_millis(100));
const HASH_TIMEOUT: Duration = Duration::from_mins(1);

/// Which member serves a read, relative to a given node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReadVia {
    /// A healthy voter on another node, which tests what remains while the node is down.
    OtherMember,
    /// The node's own member, which tests that it serves again in the same manner as etcd's `/readyz`.
    OwnMember,
}

/// Returns the voters on other nodes that can take over leadership. A NOSPACE alarm does not prevent that.
pub(super) fn successors<'a>(view: &'a EtcdView, node: &'a NodeName) -> impl Iterator<Item = &'a MemberRow> {
    view.members.iter().filter(move |member| {
        let is_elsewhere = member.node.as_ref().is_some_and(|host| host != node);
        is_elsewhere && !member.learner && (member.health.is_healthy() || member.has_only_nospace())
    })
}

impl Etcd {
    /// Transfers leadership off a node in every etcd cluster that it leads. Returns the names of the
    /// resulting leaders.
    pub async fn move_leader(&self, from_node: &NodeName, permit: &Permit) -> Result<String> {
        let mut leaders = Vec::new();
        for cluster in self.all_clusters() {
            leaders.push(cluster.move_cluster_leader(from_node, permit).await?);
        }
        leaders.dedup();
        Ok(leaders.join(", "))
    }

    /// Transfers leadership of this cluster off a node and returns the name of the resulting leader. Sends no
    /// request if another member already leads.
    async fn move_cluster_leader(&self, from_node: &NodeName, permit: &Permit) -> Result<String> {
        permit.check(&Change::MoveLeader(from_node.clone()))?;
        let view = self.fetch_full_view("transfer leadership of").await?;
        let applied = |member: &&MemberRow| member.status.as_ref().map(|status| status.applied);
        self.transfer_leadership(from_node, &view, successors(&view, from_node).max_by_key(applied)).await
    }

    /// Transfers leadership to the most up-to-date healthy voter on another node and returns its name.
    ///
    /// Waits until two members confirm the new leader, or all responding members if there are fewer.
    pub(super) async fn transfer_leadership(
        &self,
        from_node: &NodeName,
        view: &EtcdView,
        target: Option<&MemberRow>,
    ) -> Result<String> {
        let op = "transfer etcd leadership from";
        let fail = |kind, reason: &str| Error::new(kind, op, from_node, reason);
        let Some(leader) = view.leader() else {
            return Err(fail(FailureKind::Unreachable, "no leader is recognized by a majority"));
        };
        if leader.node.as_ref() != Some(from_node) {
            return Ok(leader.label());
        }

        let Some(target) = target else {
            return Err(fail(FailureKind::Denied, "no other healthy voting member is available"));
        };

        let slot = self.slot_for_member(leader).ok_or_else(|| {
            fail(FailureKind::NotFound, &format!("leader {} is not on a known node", leader.label()))
        })?;
        let (connection, _) = self.connection(&slot).await?;
        let request = MoveLeaderRequest { target_id: target.id };
        let transfer = async move { connection.maintenance().move_leader(request).await };
        let response = self.try_call(&slot, op, MOVE_LEADER_TIMEOUT, transfer).await;

        // What the members report is authoritative, whatever the response was.
        match (self.confirm_leader(view, target.id).await, response) {
            (true, _) => {
                self.inner.history.lock().transferred_term = leader.status.as_ref().map(|status| status.term);
                Ok(target.label())
            }
            (false, Err((error, _))) => Err(error),
            (false, Ok(_)) => Err(fail(
                FailureKind::Timeout,
                &format!("members do not report {} as the leader", target.label()),
            )),
        }
    }

    /// Polls the members until enough of them report `leader`. Returns `false` on timeout.
    async fn confirm_leader(&self, view: &EtcdView, leader: u64) -> bool {
        let responsive = view.members.iter().filter(|member| member.is_responsive());
        let slots: Vec<_> = responsive.filter_map(|member| self.slot_for_member(member)).collect();
        let (time_limit, interval) = CONFIRM_TIMING;
        let polling = async {
            loop {
                let responses = join_all(slots.iter().map(|slot| self.fetch_member_status(slot))).await;
                let responded = responses.iter().filter(|response| response.is_ok()).count();
                let agree =
                    responses.iter().flatten().filter(|response| response.status.leader == leader).count();
                if agree > 0 && agree >= responded.min(2) {
                    return;
                }
                tokio::time::sleep(interval).await;
            }
        };
        timeout(time_limit, polling).await.is_ok()
    }

    /// Hashes the keyspace of this cluster and of every additional one.
    pub async fn hash_all(&self) -> Result<Vec<KeyspaceHash>> {
        join_all(self.all_clusters().iter().map(Self::hash_kv)).await.into_iter().collect()
    }

    /// Hashes the keyspace on every responding voter of this cluster, at the lowest revision that they all
    /// have.
    ///
    /// This reads the whole keyspace, so use it to verify a change, not for regular polling.
    pub async fn hash_kv(&self) -> Result<KeyspaceHash> {
        const OP: &str = "hash the keyspace of";

        let view = self.fetch_full_view(OP).await?;
        let voters = || view.members.iter().filter(|member| !member.learner && member.is_responsive());
        let revision = voters().filter_map(|member| Some(member.status.as_ref()?.revision)).min();
        let revision =
            revision.ok_or_else(|| Error::unreachable(OP, "etcd", "no voting member is reachable"))?;
        let slots = voters().filter_map(|member| Some((member, self.slot_for_member(member)?)));
        let readings = slots.map(|(member, slot)| async move {
            let response = self.call_with_reconnect(&slot, OP, HASH_TIMEOUT, |connection| async move {
                connection.maintenance().hash_kv(HashKvRequest { revision }).await
            });
            let response = response.await?.into_inner();
            Ok(HashReading {
                member: member.label(),
                hash: response.hash,
                compacted: response.compact_revision,
            })
        });
        Ok(KeyspaceHash { revision, readings: join_all(readings).await.into_iter().collect::<Result<_>>()? })
    }

    /// Performs a linearizable read in every cluster and returns the highest latency.
    ///
    /// When reading through the node's own members, clusters without one are skipped, but at least one must
    /// exist.
    pub async fn linearizable_read(&self, node: &NodeName, via: ReadVia) -> Result<Duration> {
        let clusters = self.all_clusters();
        let latencies = join_all(clusters.iter().map(|etcd| etcd.read_from_cluster(node, via))).await;
        let latencies: Vec<Option<Duration>> = latencies.into_iter().collect::<Result<_, _>>()?;
        let highest = latencies.into_iter().flatten().max();
        highest.ok_or_else(|| Error::unreachable("read from", "etcd", format!("no known member on {node}")))
    }

    /// Reads one key from this cluster using `ReadIndex`, which adds no log entry, and returns the latency.
    ///
    /// Returns `None` if the read must use the node's own member and there is none.
    async fn read_from_cluster(&self, node: &NodeName, via: ReadVia) -> Result<Option<Duration>> {
        let view = self.fetch_full_view("read from").await?;
        let is_elsewhere = |member: &&MemberRow| {
            !member.learner
                && member.health.is_healthy()
                && member.node.as_ref().is_some_and(|host| host != node)
        };
        let chosen = match via {
            ReadVia::OtherMember => view.members.iter().find(is_elsewhere),
            ReadVia::OwnMember if view.member_on(node).is_none() => return Ok(None),
            ReadVia::OwnMember => view.member_on(node),
        };
        let Some(slot) = chosen.and_then(|member| self.slot_for_member(member)) else {
            let reason = format!("no healthy voting member other than {node}");
            return Err(Error::unreachable("read from", "etcd", reason));
        };

        self.call_with_reconnect(&slot, "read from", REQUEST_TIMEOUT, |connection| async move {
            let started = Instant::now();
            let request = RangeRequest { key: b"health".to_vec(), limit: 1, ..RangeRequest::default() };
            match connection.kv().range(request).await {
                // With etcd authentication enabled, a permission error still proves that there is a quorum.
                Err(status) if status.code() != Code::PermissionDenied => Err(status),
                _ => Ok(Some(started.elapsed())),
            }
        })
        .await
    }

    /// Returns the slot for the node that hosts `member`.
    pub(super) fn slot_for_member(&self, member: &MemberRow) -> Option<Arc<MemberSlot>> {
        let node = member.node.as_ref()?;
        self.slots().into_iter().find(|slot| slot.node == *node)
    }
}
