//! Read-only measurements for a defragmentation: quotas, live data and disk space.

use super::Etcd;
use crate::{Error, Hosts, Result};
use futures::future::join_all;
use pitstop_domain::{EtcdView, MemberRow, NodeRow};
use pitstop_etcd_api::RangeRequest;
use std::time::Duration;
use tokio::time::timeout;

/// The longest time spent on measuring live data.
const MEASURE: Duration = Duration::from_secs(5);
const PAGE_KEYS: i64 = 64;
const PAGE_BYTES: usize = 256 * 1024 * 1024;

/// One etcd cluster and its state at one moment, with the quota that each member enforces.
#[derive(Debug, Clone)]
pub struct EtcdCluster {
    /// The client for this cluster.
    pub client: Etcd,
    /// The members of this cluster only.
    pub view: EtcdView,
}

/// The size of the current keys and values, which no compaction or defragmentation can reclaim.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LiveData {
    /// A lower bound, unless `is_complete`.
    pub bytes: u64,
    /// Whether every key was counted.
    pub is_complete: bool,
}

impl Etcd {
    /// Reads every etcd cluster, the main one first.
    ///
    /// Quotas come from the members' metrics if possible. The flags of an etcd pod can be outdated, because
    /// the kubelet cannot update a mirror pod while etcd is full.
    pub async fn clusters(&self) -> Result<Vec<EtcdCluster>> {
        let mut clusters = Vec::new();
        for client in self.all_clusters() {
            let mut view =
                EtcdView { name: client.name(), ..client.fetch_full_view("get the status of").await? };
            join_all(view.members.iter_mut().map(|member| client.refresh_quota(member))).await;
            clusters.push(EtcdCluster { client, view });
        }
        Ok(clusters)
    }

    async fn refresh_quota(&self, member: &mut MemberRow) {
        let slot = self.slot_for_member(member).filter(|_| member.is_responsive());
        if let (Some(slot), Some(status)) = (slot, &mut member.status) {
            status.quota = self.enforced_quota(&slot).await.or(status.quota);
        }
    }
}

impl EtcdCluster {
    /// Adds up the keys and values on `member`. Stops at `enough` bytes, after five seconds or at the first
    /// error.
    pub async fn live_data(&self, member: &MemberRow, enough: u64) -> LiveData {
        let mut live = LiveData::default();
        let Some(slot) = self.client.slot_for_member(member) else { return live };
        let count = async {
            let (link, _) = self.client.connection(&slot).await.ok()?;
            let mut kv = link.kv().max_decoding_message_size(PAGE_BYTES);
            let mut key = vec![0];
            while live.bytes < enough && !live.is_complete {
                // A range that ends at the zero byte extends to the last key.
                let all =
                    RangeRequest { key, range_end: vec![0], serializable: true, ..RangeRequest::default() };
                let page = kv.range(RangeRequest { limit: PAGE_KEYS, ..all }).await.ok()?.into_inner();
                live.bytes += page.kvs.iter().map(|kv| (kv.key.len() + kv.value.len()) as u64).sum::<u64>();
                live.is_complete = !page.more;
                key = [&page.kvs.last()?.key[..], &[0]].concat();
            }
            Some(())
        };

        // A partial count is still a valid lower bound.
        let _ = timeout(MEASURE, count).await;
        live
    }

    /// Returns the directory that holds a member's database file on its host.
    pub fn database_dir(&self) -> String {
        let data_dir = self.client.location().map_or_else(|| "DATA_DIR".to_owned(), |place| place.data_dir);
        format!("{}/member/snap", data_dir.trim_end_matches('/'))
    }

    /// Returns the free bytes on the file system of `member`'s data directory.
    pub async fn free_disk_space(&self, member: &MemberRow) -> Result<u64> {
        let (hosts, node, data_dir) = self.host(member)?;
        hosts.free_space(&node, &data_dir).await
    }

    /// Lists the temporary database files of a running or failed defragmentation on `member`'s host.
    pub async fn temp_files(&self, member: &MemberRow) -> Result<Vec<String>> {
        let (hosts, node, _) = self.host(member)?;
        hosts.find_files(&node, &self.database_dir(), "db.tmp*").await
    }

    fn host(&self, member: &MemberRow) -> Result<(&Hosts, NodeRow, String)> {
        let fail = |why: &str| Error::local("inspect the disk of", member.label(), why);
        let hosts = self.client.inner.hosts.as_ref().ok_or_else(|| fail("SSH is disabled"))?;
        // The slot of an external member holds the node that it is reached through, not its own host.
        let slot = self.client.slot_for_member(member);
        let node = slot.and_then(|slot| slot.row.clone().filter(|row| row.name == slot.node));
        let node = node.ok_or_else(|| fail("its host is not a node"))?;
        let place = self.client.location().ok_or_else(|| fail("its data directory is unknown"))?;
        Ok((hosts, node, place.data_dir))
    }
}
