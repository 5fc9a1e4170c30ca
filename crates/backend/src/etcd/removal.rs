//! Removes a lost member by ID, through a healthy member.

use super::{Etcd, MemberSlot};
use crate::{Clearance, Error, Result};
use pitstop_domain::{Change, FailureKind, MemberRow, NodeName, Permit};
use pitstop_etcd_api::MemberRemoveRequest;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const REMOVE_TIMEOUT: Duration = Duration::from_secs(12);
/// Timeout and polling interval for confirming a removal.
const CONFIRM_TIMING: (Duration, Duration) = (Duration::from_secs(5), Duration::from_millis(200));
const OP: &str = "remove the etcd member on";

impl Etcd {
    /// Returns the client for the etcd cluster called `name`, which may be this one.
    pub fn cluster_by_name(&self, name: &str) -> Option<Self> {
        self.all_clusters().into_iter().find(|cluster| cluster.name() == name)
    }

    /// Removes the member `id`, which must be on the node `lost` and must not respond. Nothing is sent until
    /// `before_send` succeeds.
    ///
    /// Returns the name of the member that confirmed the removal, or `None` if the member was already gone
    /// and no request was sent.
    pub async fn remove_member(
        &self,
        lost: &NodeName,
        id: u64,
        permit: &Permit,
        before_send: impl Future<Output = Result<Clearance>> + Send,
    ) -> Result<Option<String>> {
        permit.check(&Change::RemoveMember { node: lost.clone(), member: id })?;
        let fail = |kind: FailureKind, reason: String| Error::new(kind, OP, lost, reason);
        let view = self.fetch_full_view(OP).await?;
        let Some(member) = view.members.iter().find(|member| member.id == id) else { return Ok(None) };
        if member.node.as_ref() != Some(lost) {
            let host = member.node.as_ref().map_or("an unknown node", NodeName::as_str);
            return Err(fail(FailureKind::Identity, format!("member {id:x} is on {host}")));
        }

        if member.is_responsive() {
            return Err(fail(FailureKind::Denied, format!("member {id:x} is responding, so it is not lost")));
        }
        if view.leader().is_some_and(|leader| leader.id == id) {
            let reason = format!("member {id:x} is the leader, so it is not lost");
            return Err(fail(FailureKind::Denied, reason));
        }

        if !view.quorum().is_some_and(|quorum| quorum.can_remove(member)) {
            let summary = view.quorum().map(|quorum| quorum.describe_removal(member));
            let summary = summary.unwrap_or_else(|| "quorum status is unknown".to_owned());
            return Err(fail(
                FailureKind::Denied,
                format!("the remaining members would have no quorum: {summary}"),
            ));
        }

        let can_serve = |row: &&MemberRow| row.id != id && !row.learner && row.health.is_healthy();
        let mut others =
            view.members.iter().filter(can_serve).filter_map(|row| Some((row, self.slot_for_member(row)?)));
        let Some((first, slot)) = others.next() else {
            return Err(Error::unreachable(OP, lost, "no other healthy voting member is reachable"));
        };

        // Prefer to confirm the removal with a member other than the one that handled it.
        let (witness, other) = others.next().unwrap_or_else(|| (first, Arc::clone(&slot)));
        let (connection, _) = self.connection(&slot).await?;
        before_send.await?.redeem(lost)?;

        let removal = async move { connection.cluster().member_remove(MemberRemoveRequest { id }).await };
        let response = self.try_call(&slot, OP, REMOVE_TIMEOUT, removal).await;
        match (self.confirm_removed(&other, id).await, response) {
            (true, _) => Ok(Some(witness.label())),
            (false, Err((error, _))) => Err(error),
            (false, Ok(_)) => {
                let reason = format!("{} still lists member {id:x}", witness.label());
                Err(fail(FailureKind::Timeout, reason))
            }
        }
    }

    /// Polls a member until its list no longer contains `id`. Returns `false` on timeout.
    async fn confirm_removed(&self, slot: &Arc<MemberSlot>, id: u64) -> bool {
        let deadline = Instant::now() + CONFIRM_TIMING.0;
        loop {
            if self.list_members(slot).await.is_ok_and(|list| list.iter().all(|member| member.id != id)) {
                return true;
            }
            if Instant::now() >= deadline {
                return false;
            }
            sleep(CONFIRM_TIMING.1).await;
        }
    }
}
