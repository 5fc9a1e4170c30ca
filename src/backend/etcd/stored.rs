//! Reads the member list from each member's own database, by streaming a snapshot until the list has arrived. Nothing
//! is written to disk.

use super::snapshot::patiently;
use super::{Etcd, MemberSlot};
use crate::backend::error::Error;
use crate::backend::store::pages::Pages;
use crate::domain::etcd::EtcdView;
use crate::domain::etcd::stored::StoredMembers;
use crate::domain::report::FailureKind;
use crate::proto::SnapshotRequest;
use futures::future::join_all;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

const OP: &str = "read the members in the database of";

impl Etcd {
    /// Reads the stored member list of every member in `view` concurrently.
    ///
    /// The results are in member order, with an error for each member that fails or times out.
    pub async fn stored_members(
        &self,
        view: &EtcdView,
        within: Duration,
    ) -> Vec<Result<StoredMembers, Error>> {
        join_all(view.members.iter().map(|member| async move {
            let fail = |kind, why: String| Error::new(kind, OP, member.label(), why);
            let slot = self.slot_of(member);
            let slot =
                slot.ok_or_else(|| fail(FailureKind::NotFound, "it is on no known node".to_owned()))?;
            let late = |_| fail(FailureKind::Timeout, format!("not all came within {} s", within.as_secs()));
            timeout(within, self.read_members(&slot)).await.map_err(late)?
        }))
        .await
    }

    async fn read_members(&self, slot: &Arc<MemberSlot>) -> Result<StoredMembers, Error> {
        let fail = |why: &str| Error::new(FailureKind::Unexpected, OP, &slot.label, why);
        let (link, _) = self.link(slot).await?;
        let mut client = link.maintenance();
        let mut stream = patiently(slot, client.snapshot(SnapshotRequest {})).await?.into_inner();
        let mut pages = Pages::default();
        while let Some(message) = patiently(slot, stream.message()).await? {
            if let Some(members) = pages.take(&message.blob).map_err(fail)? {
                return Ok(members);
            }
        }
        Err(fail("it ended before all of them had come"))
    }
}
