//! Takes etcd snapshots. A snapshot is streamed from one member, synced, read back and verified before it gets its
//! final name.

use super::connect::MemberConnection;
use super::{Etcd, MemberSlot, fault};
use crate::Error;
use crate::clock;
use crate::store::part::PartFile;
use crate::store::verify::{SnapshotVerifier, TRAILER_LEN};
use crate::store::{MemberMeta, SnapshotFile, SnapshotMeta, format_file_timestamp};
use pitstop_domain::{Change, EtcdView, FailureKind, MemberRow, NodeName, Permit};
use pitstop_etcd_api::{SnapshotRequest, SnapshotResponse};
use std::path::Path;
use std::time::Duration;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tonic::{Status, Streaming};

/// Maximum time to wait for the next message of a stream.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
const OP: &str = "take a snapshot from";

impl Etcd {
    /// Takes a snapshot of this cluster only and stores it in `dir`.
    ///
    /// It is read from a healthy voter, preferably a follower, and not from the member on `not_from` unless that is the
    /// only voter. The file gets its name (`etcd-CLUSTER-TIME.db`) and its `.db.json` sidecar only after it has been
    /// read back from disk with the announced size and the member's digest.
    ///
    /// A failure or cancellation leaves nothing behind, and existing files are never overwritten. `progress` receives
    /// the transferred and total byte counts.
    pub async fn snapshot(
        &self,
        not_from: Option<&NodeName>,
        dir: &Path,
        progress: impl Fn(u64, u64) + Send + Sync,
        cancel: &CancellationToken,
        permit: &Permit,
    ) -> Result<SnapshotFile, Error> {
        permit.check(&Change::File("store an etcd snapshot".to_owned()))?;
        match cancel.run_until_cancelled(self.download_snapshot(not_from, dir, progress)).await {
            Some(result) => result,
            None => Err(Error::new(FailureKind::Cancelled, OP, "etcd", "cancelled")),
        }
    }

    async fn download_snapshot(
        &self,
        not_from: Option<&NodeName>,
        dir: &Path,
        progress: impl Fn(u64, u64) + Send + Sync,
    ) -> Result<SnapshotFile, Error> {
        let view = self.fetch_full_view(OP).await?;
        let member = select_source(&view, not_from)?;
        let (Some(slot), Some(status), Some(cluster_id)) =
            (self.slot_for_member(member), member.status.as_ref(), view.cluster_id)
        else {
            return Err(Error::new(FailureKind::NotFound, OP, member.label(), "not on a known node"));
        };
        let taken = clock::now();
        let name = format!("etcd-{cluster_id:016x}-{}.db", format_file_timestamp(taken));
        let mut part =
            PartFile::create_with_verifier(dir, &name, Box::new(SnapshotVerifier::default())).await?;
        let (connection, _) = self.connection(&slot).await?;
        receive_snapshot(&connection, &slot, &mut part, progress).await?;
        let written = part.close().await?;
        let sha256 = written.verdict.clone().map_err(|reason| {
            invalid_snapshot_error(&slot, format!("received an invalid snapshot: {reason}"))
        })?;
        let describe = |size, sha256| SnapshotMeta {
            cluster_id: format!("{cluster_id:016x}"),
            revision: status.revision,
            version: status.version.clone(),
            sha256,
            member: member.label(),
            size,
            taken,
            has_quorum: view.leader().is_some(),
            members: view.members.iter().map(to_member_meta).collect(),
            place: self.location(),
            sealed: None,
        };
        let (path, meta) = written.publish(sha256, describe).await?;
        Ok(SnapshotFile { path, meta })
    }
}

fn to_member_meta(member: &MemberRow) -> MemberMeta {
    MemberMeta {
        id: format!("{:x}", member.id),
        name: member.name.clone(),
        node: member.node.clone(),
        peer_urls: member.peer_urls.clone(),
        learner: member.learner,
    }
}

fn invalid_snapshot_error(slot: &MemberSlot, reason: String) -> Error {
    Error::new(FailureKind::Unexpected, OP, &slot.label, reason)
}

/// Streams a snapshot into `part` and checks its length.
///
/// The digest is verified later, when the file is read back, so a single pass covers both the network and the disk.
async fn receive_snapshot(
    connection: &MemberConnection,
    slot: &MemberSlot,
    part: &mut PartFile,
    progress: impl Fn(u64, u64),
) -> Result<(), Error> {
    let mut client = connection.maintenance();
    let opened = with_idle_timeout(slot, client.snapshot(SnapshotRequest {})).await?;
    let mut stream: Streaming<SnapshotResponse> = opened.into_inner();
    let mut announced = None;
    while let Some(message) = with_idle_timeout(slot, stream.message()).await? {
        let remaining = message.remaining_bytes.saturating_add(message.blob.len() as u64);
        if announced.is_none() {
            part.ensure_free_space(remaining.saturating_add(TRAILER_LEN as u64))?;
        }
        let total = *announced.get_or_insert(remaining);
        part.write(&message.blob).await?;
        progress(part.size().min(total), total);
    }
    let expected = announced.unwrap_or(0).saturating_add(TRAILER_LEN as u64);
    if part.size() == expected {
        return Ok(());
    }
    Err(invalid_snapshot_error(slot, format!("received {} bytes, expected {expected}", part.size())))
}

/// Awaits one step of a snapshot stream. On timeout, drops the member's connection and fails.
pub(super) async fn with_idle_timeout<T>(
    slot: &MemberSlot,
    future: impl Future<Output = Result<T, Status>>,
) -> Result<T, Error> {
    match timeout(IDLE_TIMEOUT, future).await {
        Ok(Ok(message)) => Ok(message),
        Ok(Err(status)) => Err(fault::from_grpc_status(OP, &slot.label, &status)),
        Err(_) => {
            slot.connection.lock().take();
            let reason = format!("no data received for {}s", IDLE_TIMEOUT.as_secs());
            Err(Error::new(FailureKind::Timeout, OP, &slot.label, reason))
        }
    }
}

/// Selects the member to take a snapshot from.
///
/// Prefers healthy members to those that merely respond (a snapshot does not need quorum), then followers to the
/// leader, then the highest applied index. Members with a corruption alarm are excluded.
fn select_source<'a>(view: &'a EtcdView, not_from: Option<&NodeName>) -> Result<&'a MemberRow, Error> {
    view.snapshot_source(not_from).ok_or_else(|| {
        let exclusion = not_from.map(|node| format!(" other than the one on {node}")).unwrap_or_default();
        Error::new(
            FailureKind::Unreachable,
            OP,
            "etcd",
            format!("no member{exclusion} can provide a snapshot"),
        )
    })
}
