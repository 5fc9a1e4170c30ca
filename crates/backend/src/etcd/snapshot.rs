//! Takes etcd snapshots. A snapshot is streamed from one member, synced, read back and verified before it
//! gets its final name.

use super::{Etcd, MemberSlot, fault};
use crate::clock;
use crate::error::cancellable;
use crate::store::part::PartFile;
use crate::store::verify::{SnapshotVerifier, TRAILER_LEN};
use crate::store::{MemberMeta, SnapshotFile, SnapshotMeta, format_file_timestamp};
use crate::{Error, Result};
use pitstop_domain::{Change, EtcdView, FailureKind, MemberRow, NodeName, Permit};
use pitstop_etcd_api::{SnapshotRequest, SnapshotResponse};
use std::path::Path;
use std::sync::Arc;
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
    /// It is read from a healthy voter, preferably a follower, and not from the member on `not_from` unless
    /// that is the only voter. The file gets its name (`etcd-CLUSTER-TIME.db`) and its `.db.json` sidecar
    /// only after it has been read back from disk with the announced size and the member's digest.
    ///
    /// A failure or cancellation leaves nothing behind, and existing files are never overwritten. `progress`
    /// receives the transferred and total byte counts.
    pub async fn snapshot(
        &self,
        not_from: Option<&NodeName>,
        dir: &Path,
        progress: impl Fn(u64, u64) + Send + Sync,
        cancel: &CancellationToken,
        permit: &Permit,
    ) -> Result<SnapshotFile> {
        permit.check(&Change::File("store an etcd snapshot".to_owned()))?;
        cancellable(cancel, OP, "etcd", self.download_snapshot(not_from, dir, progress)).await
    }

    /// Starts streaming a member's database.
    pub(super) async fn open_snapshot(&self, slot: &Arc<MemberSlot>) -> Result<Streaming<SnapshotResponse>> {
        let mut client = self.connection(slot).await?.0.maintenance();
        Ok(with_idle_timeout(slot, client.snapshot(SnapshotRequest {})).await?.into_inner())
    }

    async fn download_snapshot(
        &self,
        not_from: Option<&NodeName>,
        dir: &Path,
        progress: impl Fn(u64, u64) + Send + Sync,
    ) -> Result<SnapshotFile> {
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
        receive_snapshot(self.open_snapshot(&slot).await?, &slot, &mut part, progress).await?;

        let written = part.close().await?;
        let sha256 = written.verdict.clone().map_err(|reason| {
            Error::unexpected(OP, &slot.label, format!("received an invalid snapshot: {reason}"))
        })?;
        let kubernetes = self.inner.kube.get().map(crate::Cluster::identity).unwrap_or_default();
        let describe = |size, sha256| SnapshotMeta {
            cluster_id: format!("{cluster_id:016x}"),
            cluster_uid: kubernetes.uid.clone(),
            context: kubernetes.context.clone(),
            revision: status.revision,
            version: status.version.clone(),
            sha256,
            member: member.label(),
            size,
            taken,
            has_quorum: view.leader().is_some(),
            members: view
                .members
                .iter()
                .map(|member| to_member_meta(member, self.slot_for_member(member).as_deref()))
                .collect(),
            place: self.location(),
            sealed: None,
        };
        let (path, meta) = written.publish(sha256, describe).await?;
        Ok(SnapshotFile { path, meta })
    }
}

fn to_member_meta(member: &MemberRow, slot: Option<&MemberSlot>) -> MemberMeta {
    MemberMeta {
        id: format!("{:x}", member.id),
        name: member.name.clone(),
        node: member.node.clone(),
        node_uid: slot.and_then(|slot| slot.row.as_ref()).map(|row| row.uid.clone()).unwrap_or_default(),
        peer_urls: member.peer_urls.clone(),
        learner: member.learner,
    }
}

/// Streams a snapshot into `part` and checks its length.
///
/// The digest is verified later, when the file is read back, so a single pass covers both the network and the
/// disk.
async fn receive_snapshot(
    mut stream: Streaming<SnapshotResponse>,
    slot: &MemberSlot,
    part: &mut PartFile,
    progress: impl Fn(u64, u64),
) -> Result<()> {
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
    Err(Error::unexpected(OP, &slot.label, format!("received {} bytes, expected {expected}", part.size())))
}

/// Awaits one step of a snapshot stream. On timeout, drops the member's connection and fails.
pub(super) async fn with_idle_timeout<T>(
    slot: &MemberSlot,
    future: impl Future<Output = Result<T, Status>>,
) -> Result<T> {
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

/// Returns the member to take a snapshot from, or an error if none can provide one.
fn select_source<'a>(view: &'a EtcdView, not_from: Option<&NodeName>) -> Result<&'a MemberRow> {
    view.snapshot_source(not_from).ok_or_else(|| {
        let exclusion = not_from.map(|node| format!(" other than the one on {node}")).unwrap_or_default();
        Error::unreachable(OP, "etcd", format!("no member{exclusion} can provide a snapshot"))
    })
}
