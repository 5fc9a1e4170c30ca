//! Makes a backup outlast the pod of a Job: on a volume, in a store, or else on another control-plane node.

use super::progress::StreamProgress;
use super::{BackupReport, MAX_SNAPSHOT_AGE, run_backup};
use crate::context::StepContext;
use crate::context::host_access::{reach_etcd, with_host};
use crate::setup::settings::{Backends, Settings};
use crate::store::checkpoint::RemoteBackup;
use futures::FutureExt as _;
use pitstop_backend::clock::now;
use pitstop_backend::host::BACKUP_DIRECTORY;
use pitstop_backend::store::{Location, Upload, locality, retention};
use pitstop_domain::run::roll::ExcludedNode;
use pitstop_domain::{
    Change, ClusterState, Failure, FailureKind, NodeName, NodeRow, Outcome, Plan, RollGroup, Stamp, cmd,
};
use std::path::PathBuf;
use std::time::Duration;

/// How long before it becomes too old a snapshot is replaced, so that it lasts through the checks.
const REFRESH_MARGIN: Duration = Duration::from_mins(10);
const HINT: &str =
    "set upload in [cluster.CONTEXT.snapshot] to a bucket, or set the chart value snapshotVolume.enabled";

/// Returns whether the snapshot directory disappears with this process's pod.
pub(super) fn is_ephemeral(settings: &Settings) -> bool {
    settings.runner.as_ref().is_some_and(|runner| runner.snapshot_volume.is_none())
}

/// Returns the upload destination unless it may be a directory of the pod itself.
fn lasting_upload(settings: &Settings) -> Option<&Upload> {
    settings.backup.upload.as_ref().filter(|upload| match &upload.destination {
        Location::Bucket(_) => true,
        Location::Directory(directory) => locality::is_remote(directory),
    })
}

/// Returns the control-plane nodes that can keep the backup taken before `target`, or before a roll, in order
/// of preference.
///
/// They hold the same data already. The order starts after the node that goes down, which spreads the backups
/// of a roll.
fn keepers<'a>(
    backends: &Backends,
    plan: &Plan,
    target: Option<&NodeName>,
    rows: impl Iterator<Item = &'a NodeRow>,
) -> Vec<&'a NodeRow> {
    let target = target.or(plan.nodes.first());
    let can_keep = |row: &&NodeRow| {
        backends.hosts_of(row).is_some()
            && row.is_control_plane()
            && row.is_ready()
            && Some(&row.name) != target
    };
    let mut keepers: Vec<&NodeRow> = rows.filter(can_keep).collect();
    keepers.sort_by_key(|row| (Some(&row.name) < target, &row.name));
    keepers
}

/// Fails if a Job has no place where the snapshot of `plan` would last.
pub(super) fn check_destination<'a>(
    backends: &Backends,
    plan: &Plan,
    target: Option<&NodeName>,
    rows: impl Iterator<Item = &'a NodeRow>,
) -> Result<(), Failure> {
    let settings = &backends.settings;
    let takes_snapshot = backends.datastore().other().is_none();
    let needs_keeper = takes_snapshot && is_ephemeral(settings) && lasting_upload(settings).is_none();
    if !needs_keeper || !keepers(backends, plan, target, rows).is_empty() {
        return Ok(());
    }

    let failure = failure!(
        Denied,
        "cannot service a control-plane node from a Job without a place for the etcd snapshot"
    );
    Err(failure
        .with_cause(
            "the pod's disk is ephemeral, and no other control-plane host is available to keep a copy",
        )
        .with_hint(HINT))
}

/// Returns the control-plane nodes of the roll `plan` if a Job has no place where their snapshot would last.
pub(crate) fn nodes_without_destination(
    backends: &Backends,
    plan: &Plan,
    cluster: &ClusterState,
) -> Vec<ExcludedNode> {
    if check_destination(backends, plan, None, cluster.nodes.values()).is_ok() {
        return Vec::new();
    }
    let nodes = plan.roll.iter().flat_map(|roll| &roll.nodes);
    let control_plane = nodes.filter(|entry| entry.group == RollGroup::ControlPlane);
    control_plane.map(|entry| ExcludedNode::without_snapshot(entry.node.clone(), HINT)).collect()
}

/// Makes sure that `files` outlast the pod, records where they are and frees the pod's disk. Any upload has
/// succeeded.
pub(super) async fn keep(
    ctx: &StepContext,
    files: &[PathBuf],
    taken: Option<Stamp>,
    rows: &[NodeRow],
    summary: &mut BackupReport,
) -> Result<(), Failure> {
    let Some(first) = files.first() else { return Ok(()) };
    if !is_ephemeral(ctx.settings()) {
        return Ok(());
    }
    let file = first.file_name().unwrap_or_default().to_string_lossy().into_owned();
    let keepers = keepers(ctx.backends(), &ctx.shared.plan, ctx.step.node.as_ref(), rows.iter());
    let backup = match lasting_upload(ctx.settings()) {
        Some(upload) => RemoteBackup::Store { destination: upload.destination.to_string(), file },
        // `check_destination` has passed, so there is no snapshot.
        None if keepers.is_empty() => {
            summary.add("the archive is kept only as long as this pod".to_owned());
            return Ok(());
        }
        None => {
            let (node, directory) = copy_to_any(ctx, &keepers, files).await?;
            summary.add(format!("copied to {BACKUP_DIRECTORY}/{directory} on {node} and verified"));
            RemoteBackup::Host { node, directory, file }
        }
    };

    ctx.note(backup.describe()).await;
    ctx.save(|checkpoint| {
        checkpoint.backup.snapshot = None;
        checkpoint.backup.archive = None;
        checkpoint.backup.remote_backup = Some(backup);
        checkpoint.backup.snapshot_taken = taken;
        checkpoint.backup.other_snapshots.clear();
    })?;

    for path in files {
        let change = Change::File(format!("remove {} from the pod", path.display()));
        if let Err(error) = ctx.apply_change(&change, async { retention::remove(path, ctx.permit()) }).await {
            tracing::warn!("{error}");
        }
    }
    Ok(())
}

/// Copies `files` to the first of `keepers` that accepts them, and returns that node and the backup's
/// directory.
async fn copy_to_any(
    ctx: &StepContext,
    keepers: &[&NodeRow],
    files: &[PathBuf],
) -> Result<(NodeName, String), Failure> {
    let mut causes = Vec::new();
    for row in keepers {
        match copy_to(ctx, row, files).boxed().await {
            Ok(directory) => {
                for cause in causes {
                    ctx.warn(cause).await;
                }
                return Ok((row.name.clone(), directory));
            }
            Err(failure) if failure.kind == FailureKind::Cancelled => return Err(failure),
            Err(failure) => causes.push(failure.to_line()),
        }
    }

    let failure = failure!(Refused, "could not copy the backup to another control-plane node");
    Err(failure.with_causes(causes).with_hint(format!("fix the cause and retry, or {HINT}")))
}

async fn copy_to(ctx: &StepContext, row: &NodeRow, files: &[PathBuf]) -> Result<String, Failure> {
    let hosts =
        ctx.backends().hosts.as_ref().ok_or_else(|| failure!(Local, "host access is not configured"))?;
    // The backup from before a roll must not be displaced by those of its nodes.
    let series = if ctx.step.node.is_some() { "node" } else { "roll" };
    let reporter = StreamProgress::new(ctx, format!("copying to {}: ", row.name));
    let progress = |done, total| reporter.update(done, Some(total));
    let change = Change::File(format!("copy the backup to {BACKUP_DIRECTORY} on {}", row.name));
    let request = hosts.store_backup(row, series, files, progress, ctx.permit()).boxed();
    Ok(with_host(ctx, row, ctx.apply_change(&change, request)).await??)
}

/// In a Job, replaces a snapshot that has become too old for the reboot, because no user can take one there
/// by hand.
pub(crate) async fn refresh_snapshot(ctx: &StepContext) -> Result<(), Failure> {
    let is_old = |taken| now().since(taken) + REFRESH_MARGIN > MAX_SNAPSHOT_AGE;
    if ctx.settings().runner.is_none() || !ctx.checkpoint().backup.snapshot_taken.is_some_and(is_old) {
        return Ok(());
    }

    ctx.extend(super::TIMEOUT);
    // These paths may come from the in-cluster journal, and the backup would upload and delete them.
    ctx.save(|checkpoint| {
        checkpoint.backup.snapshot = None;
        checkpoint.backup.archive = None;
        checkpoint.backup.other_snapshots.clear();
    })?;
    reach_etcd(ctx).boxed().await?;

    match run_backup(ctx).boxed().await {
        Ok(Outcome::Done(message)) => ctx.note(format!("took a new snapshot: {message}")).await,
        Ok(Outcome::Warned(message)) => ctx.warn(format!("took a new snapshot: {message}")).await,
        Ok(_) => {}
        Err(failure) => return Err(failure),
    }
    Ok(())
}

impl RemoteBackup {
    /// Describes where the backup is and how to restore from it.
    pub fn describe(&self) -> String {
        let (place, fetch, path) = match self {
            Self::Store { destination, file } => {
                (format!("in {destination}"), format!("download {file} and {file}.json"), file.clone())
            }
            Self::Host { node, directory, file } => {
                let fetch =
                    cmd!("ssh {} sudo tar -C {} -cf - {} | tar -xf -", node, BACKUP_DIRECTORY, directory);
                (format!("on {node}"), format!("fetch it with {fetch}"), format!("{directory}/{file}"))
            }
        };
        let restore = cmd!("pitstop plan restore --from {}", path);
        format!("the backup is {place}; if etcd loses quorum, {fetch} and run {restore}")
    }
}
