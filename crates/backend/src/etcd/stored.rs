//! Reads the member list from each member's own database, by streaming a snapshot until the list has arrived.
//! Nothing is written to disk.

use super::snapshot::with_idle_timeout;
use super::{Etcd, MemberSlot};
use crate::store::pages::MemberScanner;
use crate::{Error, Result};
use futures::future::join_all;
use pitstop_domain::base::time::format_duration;
use pitstop_domain::cluster::etcd::stored::StoredMembers;
use pitstop_domain::{EtcdView, FailureKind};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

const OP: &str = "read the stored member list of";

impl Etcd {
    /// Reads the stored member list of every member in `view` concurrently.
    ///
    /// The results are in member order, with an error for each member that fails or times out.
    pub async fn fetch_stored_members(
        &self,
        view: &EtcdView,
        time_limit: Duration,
    ) -> Vec<Result<StoredMembers>> {
        join_all(view.members.iter().map(|member| async move {
            let fail = |kind, reason: String| Error::new(kind, OP, member.label(), reason);
            let slot = self.slot_for_member(member);
            let slot = slot.ok_or_else(|| fail(FailureKind::NotFound, "not on a known node".to_owned()))?;
            let timed_out =
                |_| fail(FailureKind::Timeout, format!("timed out after {}", format_duration(time_limit)));
            timeout(time_limit, self.read_stored_members(&slot)).await.map_err(timed_out)?
        }))
        .await
    }

    async fn read_stored_members(&self, slot: &Arc<MemberSlot>) -> Result<StoredMembers> {
        let fail = |reason: &str| Error::unexpected(OP, &slot.label, reason);
        let mut stream = self.open_snapshot(slot).await?;
        let mut pages = MemberScanner::default();
        while let Some(message) = with_idle_timeout(slot, stream.message()).await? {
            if let Some(members) = pages.feed(&message.blob).map_err(fail)? {
                return Ok(members);
            }
        }
        Err(fail("the stream ended before the list was complete"))
    }
}
