//! Reclaims space in etcd's databases and disarms the NOSPACE alarm.

use super::connect::MemberConnection;
use super::leader::successors;
use super::{Etcd, MemberSlot};
use crate::{Clearance, Error, Result};
use pitstop_domain::cluster::etcd::AlarmKind;
use pitstop_domain::run::undo::defrag::disarm;
use pitstop_domain::{Change, EtcdView, FailureKind, MemberRow, NodeName, Permit};
use pitstop_etcd_api::alarm_request::AlarmAction;
use pitstop_etcd_api::{AlarmRequest, AlarmType, CompactionRequest, DefragmentRequest, LeaseGrantRequest};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use tonic::Code;

const DEFRAGMENT_TIMEOUT: Duration = Duration::from_mins(10);
const COMPACT_TIMEOUT: Duration = Duration::from_mins(2);
/// Timeout and polling interval for a member to serve again after defragmentation.
const RECOVERY_TIMING: (Duration, Duration) = (Duration::from_secs(30), Duration::from_millis(200));
const WRITE: Duration = Duration::from_secs(15);
const OP: &str = "defragment the database of";

/// The size of a member's database before and after defragmentation, in bytes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DatabaseSize {
    pub member: String,
    pub before: u64,
    pub after: u64,
}

impl Etcd {
    /// Defragments this cluster's member on `node`, which blocks the member meanwhile. A leader first
    /// transfers leadership if another voter can take it. Fails without a change if the quorum cannot spare
    /// the member.
    ///
    /// `before_send` is awaited immediately before the request.
    pub async fn defragment(
        &self,
        node: &NodeName,
        permit: &Permit,
        before_send: impl Future<Output = Result<Clearance>> + Send,
    ) -> Result<DatabaseSize> {
        permit.check(&Change::Defragment(format!("defragment etcd on {node}")))?;
        let fail = |kind, reason: &str| Error::new(kind, OP, node, reason);
        let mut view = self.fetch_full_view(OP).await?;
        if view.leader().is_some_and(|leader| leader.node.as_ref() == Some(node)) {
            // Members are defragmented in name order. Prefer one that is done, else the last, to move
            // leadership least.
            let order = |member: &&MemberRow| (member.node.as_ref() < Some(node), member.node.clone());
            if let Some(target) = successors(&view, node).max_by_key(order) {
                self.transfer_leadership(node, &view, Some(target)).await?;
                view = self.fetch_full_view(OP).await?;
            }
        }

        let member = view.member_on(node).ok_or_else(|| fail(FailureKind::NotFound, "no such member"))?;
        view.check_can_block(member).map_err(|reason| fail(FailureKind::Denied, &reason))?;

        let slot = self.slot_for_member(member);
        let slot = slot.ok_or_else(|| fail(FailureKind::NotFound, "not on a known node"))?;
        let size = |view: &EtcdView| Some(view.member_on(node)?.status.as_ref()?.db_size);
        let before = size(&view).unwrap_or_default();
        let call = |connection: MemberConnection| async move {
            connection.maintenance().defragment(DefragmentRequest {}).await
        };
        before_send.await?.redeem(node)?;
        self.call_once(&slot, OP, DEFRAGMENT_TIMEOUT, call).await?;

        let deadline = Instant::now() + RECOVERY_TIMING.0;
        loop {
            let view = self.fetch_full_view(OP).await?;
            let has_recovered =
                view.member_on(node).is_some_and(|member| view.check_can_block(member).is_ok());
            if let (true, Some(after)) = (has_recovered, size(&view)) {
                return Ok(DatabaseSize { member: member.label(), before, after });
            }
            if Instant::now() >= deadline {
                let reason = "defragmentation finished, but the member is not serving requests yet";
                return Err(fail(FailureKind::Timeout, reason));
            }
            sleep(RECOVERY_TIMING.1).await;
        }
    }

    /// Compacts this cluster's key history, which the API servers cannot do while etcd is full.
    pub async fn compact(&self, permit: &Permit) -> Result<()> {
        permit.check(&Change::Defragment("compact the history of etcd".to_owned()))?;
        let (view, slot) = self.find_leader("compact").await?;
        let revision =
            view.leader().and_then(|leader| leader.status.as_ref()).map_or(0, |status| status.revision);
        let call = |connection: MemberConnection| async move {
            match connection.kv().compact(CompactionRequest { revision, physical: true }).await {
                // This revision is already compacted.
                Err(status) if status.code() == Code::OutOfRange => Ok(()),
                response => response.map(|_| ()),
            }
        };
        self.call_once(&slot, "compact", COMPACT_TIMEOUT, call).await
    }

    /// Disarms this cluster's NOSPACE alarms and returns their number.
    pub async fn disarm(&self, permit: &Permit) -> Result<usize> {
        const OP: &str = "disarm the alarms of";

        permit.check(&disarm())?;
        let (view, slot) = self.find_leader(OP).await?;
        let mut disarmed = 0;
        for alarm in view.alarms().into_iter().filter(|alarm| alarm.kind == AlarmKind::NoSpace) {
            let request = AlarmRequest {
                action: AlarmAction::Deactivate.into(),
                member_id: alarm.member.unwrap_or_default(),
                alarm: AlarmType::Nospace.into(),
            };
            let call =
                |connection: MemberConnection| async move { connection.maintenance().alarm(request).await };
            self.call_once(&slot, OP, COMPACT_TIMEOUT, call).await?;
            disarmed += 1;
        }
        Ok(disarmed)
    }

    /// Tests that this cluster accepts writes by granting a lease that expires after five seconds. Every
    /// member stores the lease and checks its quota, as for a key. A rejected write fails with
    /// [`FailureKind::Denied`].
    pub async fn test_write(&self, permit: &Permit) -> Result<()> {
        permit.check(&Change::Defragment("test a write to etcd".to_owned()))?;
        let (_, slot) = self.find_leader("write to").await?;
        let rejection = self.call_with_reconnect(&slot, "write to", WRITE, |connection| async move {
            match connection.lease().lease_grant(LeaseGrantRequest { ttl: 5 }).await {
                Err(status) if status.code() == Code::ResourceExhausted => Ok(Some(status)),
                response => response.map(|_| None),
            }
        });
        match rejection.await? {
            None => Ok(()),
            Some(status) => Err(Error::new(FailureKind::Denied, "write to", &slot.label, status.message())),
        }
    }

    async fn find_leader(&self, op: &'static str) -> Result<(EtcdView, Arc<MemberSlot>)> {
        let view = self.fetch_full_view(op).await?;
        let leader = view.leader().filter(|leader| leader.is_responsive());
        let slot = leader.and_then(|leader| self.slot_for_member(leader));
        Ok((view, slot.ok_or_else(|| Error::unreachable(op, "etcd", "no leader is reachable"))?))
    }
}
