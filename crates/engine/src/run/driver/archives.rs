//! Deletes the archives that were only a precaution for a run, and reports the backups that stay. An archive
//! holds the cluster's private keys, and a snapshot its Secrets.

use crate::context::RunContext;
use crate::store::checkpoint::{Checkpoint, HostArchive, RemoteBackup};
use crate::store::journal::{self, Record};
use pitstop_backend::host::BACKUP_DIRECTORY;
use pitstop_backend::store::retention;
use pitstop_domain::base::text::{join, sanitize};
use pitstop_domain::run::result::RunResult;
use pitstop_domain::{Change, RunId, RunState, StepKind};
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;

/// Deletes the temporary archives if the run has succeeded. Returns lines that say where the other backups are.
pub(super) async fn settle(shared: &Arc<RunContext>, end: RunState) -> Vec<String> {
    // A roll has the final word on the backups of its node runs.
    if shared.plan.parent.is_some() {
        return Vec::new();
    }

    let node_runs = if shared.plan.roll.is_some() { read_node_runs(shared, &shared.run) } else { Vec::new() };
    let mut lines = Vec::from_iter(describe_snapshots(shared, &node_runs));
    lines.extend(delete_temporary(shared, end, &node_runs).await);
    lines.extend(describe_superseded(shared, &node_runs));
    lines.iter().map(|line| sanitize(line)).collect()
}

/// Returns a line that says where the archives are that stay.
async fn delete_temporary(shared: &Arc<RunContext>, end: RunState, node_runs: &[Record]) -> Option<String> {
    let step = shared.plan.steps.iter().position(|step| step.kind == StepKind::Backup)?;
    let ctx = shared.step_context(step)?;
    let has_findings = shared.events.with_view(|view| RunResult::of(view).has_open_findings())?;
    let has_succeeded = end == RunState::Done && !has_findings;

    let mut kept = Vec::new();
    for HostArchive { path, is_temporary } in list(shared, node_runs) {
        if !(is_temporary && has_succeeded) {
            kept.push(path);
            continue;
        }

        let change = Change::File(format!("remove {}", path.display()));
        if let Err(error) = ctx.revert_change(&change, async { retention::remove(&path, ctx.permit()) }).await
        {
            ctx.warn(error.to_string()).await;
            kept.push(path);
        }
    }
    let (what, place) = (name_files(&kept, "archive")?, describe_place(shared, &kept));
    Some(format!("the cluster's private keys remain in {what} {place}"))
}

/// Reads the node runs of the roll `run`, including the postponed ones.
fn read_node_runs(shared: &RunContext, run: &RunId) -> Vec<Record> {
    let Some(roll) = read_run(shared, run) else { return Vec::new() };
    journal::read_node_runs(&roll).into_iter().chain(journal::read_postponed_runs(&roll)).collect()
}

fn read_run(shared: &RunContext, run: &RunId) -> Option<Record> {
    journal::read_node_run(&journal::directory(&shared.backends.settings.state_dir), run).ok().flatten()
}

/// Lists the archives of the run and of its node runs.
fn list(shared: &RunContext, node_runs: &[Record]) -> Vec<HostArchive> {
    let mut archives = shared.checkpoint().backup.archives;
    for record in node_runs {
        // A copy from the cluster must not choose what this machine deletes.
        let is_own = !record.is_imported();
        for HostArchive { path, is_temporary } in &record.checkpoint.backup.archives {
            archives.push(HostArchive { path: path.clone(), is_temporary: *is_temporary && is_own });
        }
    }
    archives
}

fn describe_snapshots(shared: &RunContext, node_runs: &[Record]) -> Option<String> {
    let own = shared.checkpoint();
    let checkpoints = std::iter::once(&own).chain(node_runs.iter().map(|record| &record.checkpoint));
    let paths: BTreeSet<PathBuf> =
        checkpoints.filter_map(|checkpoint| checkpoint.backup.snapshot.clone()).collect();
    let paths = Vec::from_iter(paths);

    let is_encrypted = paths.iter().all(|path| path.extension().is_some_and(|end| end == "age"));
    let what = name_files(&paths, if is_encrypted { "encrypted snapshot" } else { "snapshot" })?;
    Some(format!("the cluster's Secrets are in {what} {}", describe_place(shared, &paths)))
}

/// Names the archives of the runs whose lock or cordon this run has taken over. Only they show the hosts before
/// that run's changes, so they are not deleted.
fn describe_superseded(shared: &RunContext, node_runs: &[Record]) -> Option<String> {
    let predecessors = |checkpoint: &Checkpoint| -> Vec<RunId> {
        checkpoint.took_over.iter().chain(&checkpoint.replaced).cloned().collect()
    };
    let mut queue = predecessors(&shared.checkpoint());
    queue.extend(node_runs.iter().flat_map(|record| predecessors(&record.checkpoint)));

    let mut seen = BTreeSet::from([shared.run.clone()]);
    seen.extend(node_runs.iter().map(|record| record.header.run.clone()));
    let mut paths = BTreeSet::new();
    while let Some(run) = queue.pop() {
        if !seen.insert(run.clone()) {
            continue;
        }
        for record in read_run(shared, &run).into_iter().chain(read_node_runs(shared, &run)) {
            queue.extend(predecessors(&record.checkpoint));
            paths.extend(record.checkpoint.backup.archives.into_iter().map(|archive| archive.path));
        }
    }

    paths.retain(|path| path.exists());
    let paths = join(paths.iter().map(|path| path.display()), ", ");
    (!paths.is_empty()).then(|| format!("a superseded run has left the cluster's private keys in {paths}"))
}

/// Names one file, or counts several.
fn name_files(paths: &[PathBuf], noun: &str) -> Option<String> {
    match paths {
        [] => None,
        [only] => Some(format!("the {noun} {}", only.file_name().unwrap_or_default().display())),
        _ => Some(format!("{} {noun}s", paths.len())),
    }
}

fn describe_place(shared: &RunContext, paths: &[PathBuf]) -> String {
    match shared.checkpoint().backup.remote_backup {
        Some(RemoteBackup::Store { destination, .. }) => format!("in {destination}"),
        Some(RemoteBackup::Host { node, .. }) => format!("in {BACKUP_DIRECTORY} on {node}"),
        None => {
            let directories: BTreeSet<_> = paths.iter().filter_map(|path| path.parent()).collect();
            let mut place = format!("in {}", join(directories.iter().map(|it| it.display()), ", "));
            if shared.is_resumed && !paths.iter().any(|path| path.exists()) {
                place.push_str(" on the machine that began the run");
            }
            if let Some(upload) = &shared.backends.settings.backup.upload {
                place = format!("{place} and {}", upload.destination);
            }
            place
        }
    }
}
