//! The backup step: stores a verified etcd snapshot off the node, along with the files needed to rebuild a
//! control plane.

mod copies;
mod files;
mod job;
mod progress;

pub(crate) use job::nodes_without_destination;
pub(in crate::step) use job::refresh_snapshot;

use crate::context::{StepContext, StepResult};
use crate::setup::datastore::Datastore;
use crate::setup::node_cache::{self, NodeListing};
use crate::setup::plan_input::PlanInput;
use crate::setup::settings::{Backends, Settings};
use crate::store::snapshots::Provenance;
use futures::FutureExt;
use pitstop_backend::Etcd;
use pitstop_backend::clock::now;
use pitstop_backend::store::{self, Location, SnapshotFile, encryption, locality};
use pitstop_domain::base::text::{format_bytes, join, pluralize};
use pitstop_domain::base::time::format_duration;
use pitstop_domain::cluster::etcd::discovery::{Distribution, control_plane_paths};
use pitstop_domain::cluster::etcd::scheduled::newest;
use pitstop_domain::{
    Change, ClusterState, Failure, FailureKind, GateId, Kind, NodeName, NodeRow, Outcome, Plan, Step,
    StepKind, cmd,
};
use progress::StreamProgress;
use rustix::fs::Access;
use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_mins(30);

/// Plans the backup step. With `with_files`, it also archives the control-plane files of `node`.
pub(crate) fn plan(node: Option<&NodeName>, input: &PlanInput, with_files: bool) -> Step {
    let dir = input.settings.backup_dir().display();
    let source_note = node.map_or_else(String::new, |node| format!(" from a member not on {node}"));
    let mut what = format!(
        "take an etcd snapshot{source_note}, verify it, and store it with the cluster's Secrets in {dir}"
    );

    // Use a directory that the member's pod shares with its host.
    let data_dir =
        input.etcd_location.as_ref().map_or("/var/tmp", |place| place.data_dir.trim_end_matches('/'));
    let mut command = cmd!("etcdctl snapshot save {}/snapshot.db", data_dir);
    let mut unchecked = vec!["whether the snapshot can be restored".to_owned()];
    if let Datastore::Other { reason, backup_hint } = &input.datastore {
        what = format!("take no snapshot, because {reason}");
        command = format!("# {backup_hint}");
        unchecked = vec!["whether the datastore has a backup".to_owned()];
    }

    if let (true, Some(node)) = (with_files, node) {
        let files = control_plane_paths(input.distribution);
        let path_list = list_paths(files);
        if let Some(platform) = input.cluster.nodes.get(node).and_then(NodeRow::platform) {
            unchecked.push(format!("the machine configuration of {node}: {}", platform.limit()));
        } else if input.has_ssh {
            what.push_str(&format!("; also archive {path_list} on {node}"));
            let archive = cmd!("ssh {} sudo tar -C / -cf - {} > {}/{}.tar", node, ..files, dir, node);
            command =
                if input.datastore == Datastore::Etcd { format!("{command}; {archive}") } else { archive };
        } else {
            let what = "certificates, keys, configuration";
            unchecked.push(format!("{path_list} on {node} ({what}): not backed up without SSH"));
        }
    }
    Step { node: node.cloned(), timeout: TIMEOUT, unchecked, ..Step::new(StepKind::Backup, what, command) }
}

/// Plans the backup before a roll. It archives every control-plane node in the roll, since a problem may
/// affect them all.
pub(crate) fn plan_for_roll(input: &PlanInput) -> Step {
    let step = plan(None, input, false);
    let has_shell = |row: &NodeRow| row.hosts_control_plane_or_etcd() && row.platform().is_none();
    if !input.has_ssh || !input.cluster.nodes.values().any(has_shell) {
        return step;
    }
    let path_list = list_paths(control_plane_paths(input.distribution));
    Step { what: format!("{}; also archive {path_list} on every control-plane node", step.what), ..step }
}

/// Says what the backup step omits if there is no way to reach `node`.
pub(crate) fn describe_unarchived(distribution: Option<Distribution>, node: &NodeName) -> String {
    format!(
        "{} on {node} cannot be archived without host access",
        list_paths(control_plane_paths(distribution))
    )
}

/// Formats archive entry names as a list of absolute paths.
fn list_paths(paths: impl IntoIterator<Item: Display>) -> String {
    join(paths.into_iter().map(|path| format!("/{path}")), ", ")
}

/// The messages that the backup step has collected, and how many of them are warnings.
#[derive(Default)]
struct BackupReport {
    messages: Vec<String>,
    warnings: usize,
}

impl BackupReport {
    fn add(&mut self, message: String) {
        self.messages.push(message);
    }

    /// Warnings come first, because the first message stands for the step when they stop a run.
    fn warn(&mut self, message: String) {
        self.messages.insert(self.warnings, message);
        self.warnings += 1;
    }
}

/// Runs the backup step. Fails if a snapshot cannot be taken, but only warns about missing files.
pub(crate) async fn run_backup(ctx: &StepContext) -> StepResult {
    let mut summary = BackupReport::default();
    let NodeListing { nodes, warning: doubt } = fetch_nodes(ctx).await?;
    if let Some(doubt) = &doubt {
        ctx.warn(doubt.clone()).await;
    }

    let on_node = check_storage_node(ctx.settings(), ctx.step.node.as_ref(), nodes.iter())?;
    job::check_destination(ctx.backends(), &ctx.shared.plan, ctx.step.node.as_ref(), nodes.iter())?;

    let mut stored = Vec::new();
    let mut clusters = Vec::new();
    let mut taken = None;
    let datastore = ctx.backends().datastore();

    if let Datastore::Other { reason, backup_hint } = &datastore {
        if ctx.shared.plan.kind == Kind::Snapshot {
            return Err(failure!(Denied, "cannot take a snapshot: {reason}").with_hint(backup_hint));
        }
        summary.add(format!("no snapshot was taken, because {reason} ({backup_hint})"));
    } else {
        let rows = if doubt.is_none() { &*nodes } else { &[] };
        let file = snapshot_main_cluster(ctx, rows, &mut summary).await?;
        taken = Some(file.meta.taken);
        clusters.push(file.meta.cluster_id.clone());
        stored.push(file.path);
    }

    for (name, etcd) in ctx.backends().etcd.iter().flat_map(Etcd::named_extra_clusters) {
        let file = snapshot_extra_cluster(ctx, &name, &etcd, &mut summary).await?;
        clusters.push(file.meta.cluster_id.clone());
        stored.push(file.path);
    }
    stored.extend(files::archive_hosts(ctx, &nodes, &mut summary).await?);

    let files = encrypt_all(ctx, stored, &mut summary).await?;
    upload_all(ctx, &files, on_node.is_some() || job::is_ephemeral(ctx.settings()), &mut summary).await?;
    job::keep(ctx, &files, taken, &nodes, &mut summary).boxed().await?;

    if let Some(node) = on_node
        && ctx.settings().backup.upload.is_none()
    {
        summary.warn(format!("the backup is stored on {node} itself; copy it elsewhere"));
    }
    if doubt.is_none() {
        summary.messages.extend(describe_scheduled_backup(ctx).await);
    }
    for (cluster, verified) in clusters.iter().zip(&files) {
        summary.messages.extend(copies::prune(ctx, cluster, verified).await);
    }

    let message = summary.messages.join("; ");
    Ok(if summary.warnings > 0 {
        ctx.finding_outcome(&GateId::BackupCopy, message).await
    } else if datastore == Datastore::Etcd {
        Outcome::Done(message)
    } else {
        Outcome::not_needed(message)
    })
}

/// Lists the nodes. A standalone snapshot must work during an API outage, so it can fall back to the last
/// known nodes.
async fn fetch_nodes(ctx: &StepContext) -> Result<NodeListing, Failure> {
    if ctx.shared.plan.kind == Kind::Snapshot {
        ctx.set_status("listing nodes");
        return node_cache::list_nodes(ctx.backends()).await;
    }
    let nodes = ctx.retry("listing nodes", || ctx.cluster().list_nodes()).await?;
    Ok(NodeListing { nodes, warning: None })
}

/// Describes the cluster's newest scheduled backup.
///
/// Returns `None` if there is none or it cannot be read, which the `etcd-backup` check reports.
async fn describe_scheduled_backup(ctx: &StepContext) -> Option<String> {
    let backups = ctx.cluster().list_etcd_backups().await.ok()?;
    newest(&backups).map(|backup| format!("scheduled: {}", backup.describe(now())))
}

/// Returns the node whose disk holds the snapshot directory, if pitstop is running on one.
///
/// Fails if that node is about to be rebooted and no copy is uploaded elsewhere.
fn check_storage_node<'a>(
    settings: &Settings,
    target: Option<&NodeName>,
    rows: impl Iterator<Item = &'a NodeRow>,
) -> Result<Option<String>, Failure> {
    // A Job has its own rules: its pod's disk never counts, and its volume always does.
    if settings.runner.is_some() {
        return Ok(None);
    }

    let is_local = |row: &&NodeRow| locality::is_on_machine(&settings.snapshot_dir, &row.boot_id);
    let rows = rows.filter(|row| target.is_none_or(|node| row.name == *node));
    let Some(row) = rows.filter(is_local).min_by_key(|row| !row.is_control_plane()) else { return Ok(None) };
    if target.is_some() && !uploads_off_machine(settings, &row.boot_id) {
        let dir = settings.snapshot_dir.display();
        let node = &row.name;
        let failure =
            failure!(Denied, "cannot store the backup in {dir}: it is on {node}, which will be rebooted");
        return Err(failure.with_hint(
            "run pitstop on another machine, set [cluster.CONTEXT.snapshot] dir to a network file system, or upload \
             to a bucket",
        ));
    }
    Ok(Some(row.name.0.clone().into()))
}

/// Verifies that the snapshot directory is writable, or can be created, and is not on the `target` node.
pub(crate) fn check_destination(
    backends: &Backends,
    plan: &Plan,
    target: Option<&NodeName>,
    cluster: &ClusterState,
) -> Result<(), Failure> {
    check_storage_node(&backends.settings, target, cluster.nodes.values())?;
    job::check_destination(backends, plan, target, cluster.nodes.values())?;
    let dir = backends.settings.backup_dir();
    let is_writable = |path: &Path| path.is_dir() && rustix::fs::access(path, Access::WRITE_OK).is_ok();
    let existing = dir.ancestors().find(|path| path.exists());
    let Some(path) = existing.filter(|path| !is_writable(path)) else { return Ok(()) };
    Err(failure!(Local, "cannot store a snapshot in {}", dir.display())
        .with_cause(format!("{} is not a writable directory", path.display()))
        .with_hint("fix its permissions, or set dir in [cluster.CONTEXT.snapshot]"))
}

fn uploads_off_machine(settings: &Settings, boot_id: &str) -> bool {
    settings.backup.upload.as_ref().is_some_and(|upload| match &upload.destination {
        Location::Bucket(_) => true,
        Location::Directory(dir) => !locality::is_on_machine(dir, boot_id),
    })
}

/// A backup younger than this is reused when the step is retried or the run is resumed.
const REUSE_WINDOW: Duration = Duration::from_mins(30);

/// Maximum age of the run's snapshot when the node is rebooted. A slow drain or a run left overnight can
/// exceed it.
const MAX_SNAPSHOT_AGE: Duration = Duration::from_hours(1);

/// Fails unless this run's snapshot, or a newer one of its cluster, is recent enough for the reboot. Passes
/// if the user skipped the backup.
pub(in crate::step) fn ensure_snapshot_recent(ctx: &StepContext) -> Result<(), Failure> {
    let Some(taken) = ctx.checkpoint().backup.snapshot_taken else { return Ok(()) };
    let age = now().since(taken);
    if age <= MAX_SNAPSHOT_AGE {
        return Ok(());
    }

    let files = Provenance::load(ctx.backends()).list(ctx.settings().backup_dir()).unwrap_or_default();
    let newest = files.iter().find(|file| file.meta.has_quorum).map(|file| file.meta.taken);
    if newest.is_some_and(|newest| newest > taken && now().since(newest) <= MAX_SNAPSHOT_AGE) {
        return Ok(());
    }

    let age = format_duration(age);
    let max_age = format_duration(MAX_SNAPSHOT_AGE);
    Err(failure!(Denied, "this run's etcd snapshot is {age} old (maximum {max_age})")
        .with_hint(format!("take a new one with {}, then retry this step", cmd!("pitstop snapshot"))))
}

/// Returns the snapshot at `path` if it is valid and recent enough to reuse.
async fn reusable_snapshot(path: Option<PathBuf>) -> Option<SnapshotFile> {
    let path = path?;
    let file = pitstop_backend::entropy::blocking(move || store::verify(&path)).await.ok()?.ok()?;
    (now().since(file.meta.taken) <= REUSE_WINDOW).then_some(file)
}

/// Takes or reuses a snapshot of the main etcd cluster.
async fn snapshot_main_cluster(
    ctx: &StepContext,
    rows: &[NodeRow],
    summary: &mut BackupReport,
) -> Result<SnapshotFile, Failure> {
    if let Some(file) = reusable_snapshot(ctx.checkpoint().backup.snapshot).await {
        summary.add(format!("reusing this run's verified snapshot: {}", file.path.display()));
        return Ok(file);
    }

    let etcd = ctx.backends().etcd.as_ref().ok_or_else(|| {
        failure!(Local, "cannot take a snapshot: etcd is not configured")
            .with_hint("set [cluster.CONTEXT.etcd] in the configuration")
    })?;

    if !rows.is_empty() {
        crate::setup::locate::locate_etcd(ctx.backends(), rows).await;
    }

    let file = take_snapshot(ctx, etcd, "store an etcd snapshot", summary).await?;
    node_cache::store_etcd_id(ctx.backends());

    // In a pod, the snapshot counts only once it has been copied elsewhere.
    let earlier = ctx.checkpoint().backup.snapshot_taken;
    let taken = if job::is_ephemeral(ctx.settings()) { earlier } else { Some(file.meta.taken) };
    let path = Some(file.path.clone());
    ctx.save(|checkpoint| (checkpoint.backup.snapshot, checkpoint.backup.snapshot_taken) = (path, taken))?;
    Ok(file)
}

/// Takes or reuses a snapshot of the additional etcd cluster `name`.
async fn snapshot_extra_cluster(
    ctx: &StepContext,
    name: &str,
    etcd: &Etcd,
    summary: &mut BackupReport,
) -> Result<SnapshotFile, Failure> {
    if let Some(file) = reusable_snapshot(ctx.checkpoint().backup.other_snapshots.remove(name)).await {
        summary.add(format!("reusing the verified snapshot of etcd {name}: {}", file.path.display()));
        return Ok(file);
    }
    let file = take_snapshot(ctx, etcd, &format!("store a snapshot of etcd {name}"), summary).await?;
    ctx.save(|checkpoint| checkpoint.backup.other_snapshots.extend([(name.to_owned(), file.path.clone())]))?;
    Ok(file)
}

async fn take_snapshot(
    ctx: &StepContext,
    etcd: &Etcd,
    description: &str,
    summary: &mut BackupReport,
) -> Result<SnapshotFile, Failure> {
    let change = Change::File(description.to_owned());
    let dir = ctx.settings().backup_dir();
    let file = ctx
        .retry("taking an etcd snapshot", || {
            let reporter = StreamProgress::new(ctx, String::new());
            let progress = move |done, total| reporter.update(done, Some(total));
            let request =
                etcd.snapshot(ctx.step.node.as_ref(), dir, progress, &ctx.cancel, ctx.permit()).boxed();
            ctx.apply_change(&change, request)
        })
        .await?;

    let member = &file.meta.member;
    let revision = file.meta.revision;
    let size = format_bytes(file.meta.size);
    let path = file.path.display();
    summary.add(format!("verified snapshot of {member} at revision {revision}, {size}: {path}"));

    if !file.meta.has_quorum {
        summary
            .warn(format!("etcd has no quorum, so this snapshot from {member} may lack the latest writes"));
    }
    Ok(file)
}

/// Encrypts the verified files for the configured recipients, skipping those that an earlier attempt
/// encrypted.
///
/// Returns the resulting paths in the input order, so the snapshots come first.
async fn encrypt_all(
    ctx: &StepContext,
    files: Vec<PathBuf>,
    summary: &mut BackupReport,
) -> Result<Vec<PathBuf>, Failure> {
    let recipients = &ctx.settings().backup.recipients;
    let mut encrypted = Vec::new();
    for file in files {
        let is_plaintext = encryption::plaintext_path(&file) == file;
        if recipients.is_empty() || !is_plaintext {
            encrypted.push(file);
            continue;
        }

        let name = file.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let recipient_count = pluralize(recipients.len(), "recipient");
        let encryption = encryption::encrypt_file(&file, recipients, ctx.permit()).boxed();
        let path = ctx
            .apply_change(&Change::File(format!("encrypt {name} for {recipient_count}")), encryption)
            .await
            .map_err(|error| {
                Failure::from(error).with_cause(format!("the unencrypted file remains at {}", file.display()))
            })?;

        ctx.save(|checkpoint| {
            let recorded =
                [&mut checkpoint.backup.snapshot, &mut checkpoint.backup.archive].into_iter().flatten();
            let recorded =
                recorded.chain(checkpoint.backup.archives.iter_mut().map(|archive| &mut archive.path));
            for recorded in
                recorded.chain(checkpoint.backup.other_snapshots.values_mut()).filter(|old| **old == file)
            {
                recorded.clone_from(&path);
            }
        })?;
        summary.add(format!("encrypted for {recipient_count}: {}", path.display()));
        encrypted.push(path);
    }
    Ok(encrypted)
}

/// Uploads the stored files, if an upload destination is configured.
///
/// A failed upload fails the step if the run is a standalone snapshot or the files are on a cluster node.
/// Otherwise it is a warning, since a backup still exists.
async fn upload_all(
    ctx: &StepContext,
    files: &[PathBuf],
    is_on_node: bool,
    summary: &mut BackupReport,
) -> Result<(), Failure> {
    let Some(upload) = &ctx.settings().backup.upload else { return Ok(()) };
    let is_required = is_on_node || ctx.shared.plan.kind == Kind::Snapshot;
    for file in files {
        match copies::upload_file(ctx, upload, file).await {
            Ok(message) => summary.add(message),
            Err(failure) if is_required || failure.kind == FailureKind::Cancelled => {
                return Err(failure.with_cause(format!("kept locally: {}", summary.messages.join("; "))));
            }
            Err(failure) => summary.warn(format!("NOT uploaded to {}: {failure}", upload.destination)),
        }
    }
    Ok(())
}
