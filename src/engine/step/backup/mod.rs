//! The backup step: stores a verified etcd snapshot off the node, along with the files needed to rebuild a control
//! plane.

mod copies;
mod files;
mod pace;

use crate::backend::clock::now;
use crate::backend::etcd::Etcd;
use crate::backend::store::{self, Listed, Location, SnapshotFile, here, seal};
use crate::domain::change::Change;
use crate::domain::cluster::ClusterState;
use crate::domain::etcd::scheduled::newest;
use crate::domain::gate::GateId;
use crate::domain::ids::NodeName;
use crate::domain::node::NodeRow;
use crate::domain::plan::{Kind, Step, StepKind};
use crate::domain::report::{FailureKind, Report};
use crate::domain::run::Outcome;

use crate::domain::text::{bytes, count};
use crate::domain::time::brief;
use crate::engine::facts::PlanInput;
use crate::engine::job::{Job, StepEnding};
use crate::engine::known::{self, NodesSeen};
use crate::engine::settings::Settings;
use futures::FutureExt;
use pace::StreamProgress;
use rustix::fs::Access;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Plans the backup step. With `with_files`, it also archives the control-plane files of `node`.
pub(in crate::engine) fn plan(node: Option<&NodeName>, facts: &PlanInput, with_files: bool) -> Step {
    let dir = facts.settings.snapshot_dir.display();
    let away = node.map_or_else(String::new, |node| format!(" from a member that is not on {node}"));
    let mut what = format!("take an etcd snapshot{away}, verify it, and store it in {dir}");
    // Use a directory that the member's pod shares with its host.
    let beside = facts.place.as_ref().map_or("/var/tmp", |place| place.data_dir.trim_end_matches('/'));
    let mut command = crate::cmd!("etcdctl snapshot save {}/snapshot.db", beside);
    let mut unchecked = vec!["whether the snapshot can be restored".to_owned()];
    if let (true, Some(node)) = (with_files, node) {
        let files = crate::domain::etcd::place::files(facts.distribution);
        let places = files.iter().map(|path| format!("/{path}")).collect::<Vec<_>>().join(", ");
        if facts.has_ssh {
            what.push_str(&format!("; archive {places} of {node} beside it"));
            let archive = crate::cmd!("ssh {} sudo tar -C / -cf - {} > {}/{}.tar", node, ..files, dir, node);
            command.push_str(&format!("; {archive}"));
        } else {
            let what = "certificates, keys, configuration";
            unchecked.push(format!("{places} of {node} ({what}): not saved, no SSH"));
        }
    }
    Step {
        node: node.cloned(),
        timeout: Duration::from_mins(30),
        unchecked,
        ..Step::new(StepKind::Backup, what, command)
    }
}

/// Plans the backup before a roll. It archives every control-plane node in the roll, since a problem may affect them
/// all.
pub(in crate::engine) fn plan_of_roll(facts: &PlanInput) -> Step {
    let step = plan(None, facts, false);
    if !facts.has_ssh {
        return step;
    }
    let files = crate::domain::etcd::place::files(facts.distribution);
    let places = files.iter().map(|path| format!("/{path}")).collect::<Vec<_>>().join(", ");
    Step { what: format!("{}; archive {places} of every control plane beside it", step.what), ..step }
}

/// The messages that the backup step has collected, and whether any is a warning.
#[derive(Default)]
struct BackupReport {
    words: Vec<String>,
    is_odd: bool,
}

impl BackupReport {
    fn add(&mut self, words: String) {
        self.words.push(words);
    }

    fn warn(&mut self, words: String) {
        self.is_odd = true;
        self.words.push(words);
    }
}

/// Runs the backup step. Fails if a snapshot cannot be taken, but only warns about missing files.
pub(super) async fn backup(job: &Job) -> StepEnding {
    let mut account = BackupReport::default();
    let NodesSeen { nodes, doubt } = nodes(job).await?;
    if let Some(doubt) = &doubt {
        job.warn(doubt.clone()).await;
    }
    let on_node = place(&job.backends().settings, job.step.node.as_ref(), nodes.iter())?;
    let (mut stored, mut clusters) = (Vec::new(), Vec::new());
    if let Some((why, hint)) = job.backends().etcd.as_ref().and_then(Etcd::other_store) {
        account.add(format!("{why}: {hint}"));
    } else {
        let rows = if doubt.is_none() { &*nodes } else { &[] };
        let file = snapshot(job, rows, &mut account).await?;
        clusters.push(file.meta.cluster_id.clone());
        stored.push(file.path);
    }
    for (name, etcd) in job.backends().etcd.iter().flat_map(Etcd::beside_it) {
        let file = snapshot_beside(job, &name, &etcd, &mut account).await?;
        clusters.push(file.meta.cluster_id.clone());
        stored.push(file.path);
    }
    stored.extend(files::save(job, &mut account).await?);
    let files = seal_all(job, stored, &mut account).await?;
    copy_all(job, &files, on_node.is_some(), &mut account).await?;
    if let Some(node) = on_node.filter(|_| job.backends().settings.backup.upload.is_none()) {
        account.warn(format!("it is stored on {node} itself. Copy it elsewhere"));
    }
    if doubt.is_none() {
        account.words.extend(scheduled(job).await);
    }
    for (cluster, good) in clusters.iter().zip(&files) {
        account.words.extend(copies::clear_up(job, cluster, good).await);
    }
    let words = account.words.join("; ");
    Ok(if account.is_odd { job.found(&GateId::BackupCopy, words).await } else { Outcome::Done(words) })
}

/// Lists the nodes. A standalone snapshot must work during an API outage, so it can fall back to the last known nodes.
async fn nodes(job: &Job) -> Result<NodesSeen, Report> {
    if job.shared.plan.kind == Kind::Snapshot {
        job.say("reading the nodes");
        return known::nodes(job.backends()).await;
    }
    let nodes = job.patiently("reading the nodes", || job.backends().cluster.nodes()).await?;
    Ok(NodesSeen { nodes, doubt: None })
}

/// Describes the cluster's newest scheduled backup.
///
/// Returns `None` if there is none or it cannot be read, which the `etcd-backup` check reports.
async fn scheduled(job: &Job) -> Option<String> {
    let backups = job.backends().cluster.etcd_backups().await.ok()?;
    newest(&backups).map(|backup| format!("scheduled: {}", backup.words(now())))
}

/// Returns the node whose disk holds the snapshot directory, if pitstop is running on one.
///
/// Fails if that node is about to be rebooted and no copy is uploaded elsewhere.
fn place<'a>(
    settings: &Settings,
    target: Option<&NodeName>,
    rows: impl Iterator<Item = &'a NodeRow>,
) -> Result<Option<String>, Report> {
    let is_here = |row: &&NodeRow| here::is_on_machine(&settings.snapshot_dir, &row.boot_id);
    let rows = rows.filter(|row| target.is_none_or(|node| row.name == *node));
    let Some(row) = rows.filter(is_here).min_by_key(|row| !row.is_control_plane()) else { return Ok(None) };
    if target.is_some() && !goes_elsewhere(settings, &row.boot_id) {
        let why = format!(
            "{} is stored on {} itself, which will reboot: that is not a backup",
            settings.snapshot_dir.display(),
            row.name
        );
        return Err(Report::new(FailureKind::Denied, why).hint(
            "run pitstop elsewhere, or set [cluster.X.snapshot] dir to a network file system or upload to a bucket",
        ));
    }
    Ok(Some(row.name.0.clone().into()))
}

/// Verifies that the snapshot directory is writable, or can be created, and is not on the `target` node.
pub(in crate::engine) fn check_destination(
    settings: &Settings,
    target: Option<&NodeName>,
    cluster: &ClusterState,
) -> Result<(), Report> {
    place(settings, target, cluster.nodes.values())?;
    let dir = &settings.snapshot_dir;
    let is_writable = |path: &Path| path.is_dir() && rustix::fs::access(path, Access::WRITE_OK).is_ok();
    match dir.ancestors().find(|path| path.exists()).filter(|path| !is_writable(path)) {
        None => Ok(()),
        Some(path) => {
            let report =
                Report::new(FailureKind::Local, format!("cannot store a snapshot in {}", dir.display()));
            Err(report
                .because(format!("{} is not a writable directory", path.display()))
                .hint("correct its permissions, or set dir in [cluster.CONTEXT.snapshot]"))
        }
    }
}

fn goes_elsewhere(settings: &Settings, boot_id: &str) -> bool {
    settings.backup.upload.as_ref().is_some_and(|upload| match &upload.to {
        Location::Bucket(_) => true,
        Location::Directory(dir) => !here::is_on_machine(dir, boot_id),
    })
}

/// A backup younger than this is reused when the step is retried or the run is resumed.
const RECENT: Duration = Duration::from_mins(30);

/// Maximum age of the run's snapshot when the node is rebooted. A slow drain or a run left overnight can exceed it.
const FRESH: Duration = Duration::from_hours(1);

/// Fails unless this run's snapshot, or a newer one in the same directory, is recent enough for the reboot. Passes if
/// the user skipped the backup.
pub(super) fn still_recent(job: &Job) -> Result<(), Report> {
    let Some(taken) = job.checkpoint().snapshot_taken else { return Ok(()) };
    let age = now().since(taken);
    if age <= FRESH {
        return Ok(());
    }
    let newest = store::list(&job.backends().settings.snapshot_dir).ok().and_then(|list| {
        list.into_iter().find_map(|item| match item {
            Listed::Snapshot(file) if file.meta.has_quorum => Some(file.meta.taken),
            _ => None,
        })
    });
    if newest.is_some_and(|newest| newest > taken && now().since(newest) <= FRESH) {
        return Ok(());
    }
    let why = format!("the etcd snapshot of this run is {} old; the limit is {}", brief(age), brief(FRESH));
    Err(Report::new(FailureKind::Denied, why)
        .hint(format!("take another with {}, then try this step again", crate::cmd!("pitstop snapshot"))))
}

/// Returns the snapshot at `path` if it is valid and recent enough to reuse.
async fn taken_already(path: Option<PathBuf>) -> Option<SnapshotFile> {
    let path = path?;
    let file = tokio::task::spawn_blocking(move || store::verify(&path)).await.ok()?.ok()?;
    (now().since(file.meta.taken) <= RECENT).then_some(file)
}

/// Takes or reuses a snapshot of the main etcd cluster.
async fn snapshot(job: &Job, rows: &[NodeRow], account: &mut BackupReport) -> Result<SnapshotFile, Report> {
    if let Some(file) = taken_already(job.checkpoint().snapshot).await {
        account.add(format!("the snapshot that this run took is there, verified: {}", file.path.display()));
        return Ok(file);
    }
    let etcd = job.backends().etcd.as_ref().ok_or_else(|| {
        Report::new(FailureKind::Local, "no snapshot can be taken: etcd is not configured")
            .hint("see [cluster.X.etcd] in the configuration")
    })?;
    if !rows.is_empty() {
        crate::engine::locate(job.backends(), rows).await;
    }
    let file = take(job, etcd, "store an etcd snapshot", account).await?;
    let (path, taken) = (file.path.clone(), file.meta.taken);
    job.save(|checkpoint| {
        checkpoint.snapshot = Some(path);
        checkpoint.snapshot_taken = Some(taken);
    })?;
    Ok(file)
}

/// Takes or reuses a snapshot of the additional etcd cluster `name`.
async fn snapshot_beside(
    job: &Job,
    name: &str,
    etcd: &Etcd,
    account: &mut BackupReport,
) -> Result<SnapshotFile, Report> {
    if let Some(file) = taken_already(job.checkpoint().snapshots_beside.remove(name)).await {
        account.add(format!("that of {name} is there, verified: {}", file.path.display()));
        return Ok(file);
    }
    let file = take(job, etcd, &format!("store a snapshot of etcd {name}"), account).await?;
    let (name, path) = (name.to_owned(), file.path.clone());
    job.save(|checkpoint| {
        checkpoint.snapshots_beside.insert(name, path);
    })?;
    Ok(file)
}

async fn take(
    job: &Job,
    etcd: &Etcd,
    what: &str,
    account: &mut BackupReport,
) -> Result<SnapshotFile, Report> {
    let change = Change::File(what.to_owned());
    let dir = &job.backends().settings.snapshot_dir;
    let file = job
        .patiently("taking an etcd snapshot", || {
            let pace = StreamProgress::new(job, String::new());
            let progress = move |done, total| pace.tell(done, Some(total));
            let request =
                etcd.snapshot(job.step.node.as_ref(), dir, progress, &job.cancel, job.permit()).boxed();
            job.change(&change, request)
        })
        .await?;
    account.add(format!(
        "verified snapshot of {} at revision {}, {}: {}",
        file.meta.member,
        file.meta.revision,
        bytes(file.meta.size),
        file.path.display()
    ));
    if !file.meta.has_quorum {
        account.warn(format!(
            "etcd has no quorum: this is from one member, {}, and may miss the last writes",
            file.meta.member
        ));
    }
    Ok(file)
}

/// Encrypts the verified files for the configured recipients, skipping those that an earlier attempt encrypted.
///
/// Returns the resulting paths in the input order, so the snapshots come first.
async fn seal_all(
    job: &Job,
    files: Vec<PathBuf>,
    account: &mut BackupReport,
) -> Result<Vec<PathBuf>, Report> {
    let recipients = &job.backends().settings.backup.recipients;
    let mut sealed = Vec::new();
    for file in files {
        let is_open = seal::plain_name(&file) == file;
        if recipients.is_empty() || !is_open {
            sealed.push(file);
            continue;
        }
        let name = file.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let whom = count(recipients.len(), "reader");
        let sealing = seal::seal(&file, recipients, job.permit()).boxed();
        let path =
            job.change(&Change::File(format!("seal {name} for {whom}")), sealing).await.map_err(|error| {
                Report::from(error).because(format!("the plain file stays: {}", file.display()))
            })?;
        job.save(|checkpoint| {
            let own = [&mut checkpoint.snapshot, &mut checkpoint.archive].into_iter().flatten();
            for known in own.chain(checkpoint.snapshots_beside.values_mut()).filter(|known| **known == file) {
                known.clone_from(&path);
            }
        })?;
        account.add(format!("sealed for {whom}: {}", path.display()));
        sealed.push(path);
    }
    Ok(sealed)
}

/// Uploads the stored files, if an upload destination is configured.
///
/// A failed upload fails the step if the run is a standalone snapshot or the files are on a cluster node. Otherwise it
/// is a warning, since a backup still exists.
async fn copy_all(
    job: &Job,
    files: &[PathBuf],
    is_on_node: bool,
    account: &mut BackupReport,
) -> Result<(), Report> {
    let Some(upload) = &job.backends().settings.backup.upload else { return Ok(()) };
    for file in files {
        match copies::copy(job, upload, file).await {
            Ok(words) => account.add(words),
            Err(report)
                if is_on_node
                    || job.shared.plan.kind == Kind::Snapshot
                    || report.kind == FailureKind::Cancelled =>
            {
                let words = account.words.join("; ");
                return Err(report.because(format!("what stays here: {words}")));
            }
            Err(report) => account.warn(format!("NOT copied to {}: {report}", upload.to)),
        }
    }
    Ok(())
}
