//! Deletes the archives that were only a precaution for a run, and reports those that stay. They hold the
//! cluster's private keys.

use crate::context::RunContext;
use crate::store::checkpoint::{HostArchive, RemoteBackup};
use crate::store::journal;
use pitstop_backend::host::BACKUP_DIRECTORY;
use pitstop_backend::store::retention;
use pitstop_domain::base::text::{join, sanitize};
use pitstop_domain::run::result::RunResult;
use pitstop_domain::{Change, RunState, StepKind};
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;

/// Deletes the temporary archives if the run has succeeded. Returns a line that says where the others are.
pub(super) async fn settle(shared: &Arc<RunContext>, end: RunState) -> Option<String> {
    // A roll has the final word on the archives of its node runs.
    if shared.plan.parent.is_some() {
        return None;
    }
    let step = shared.plan.steps.iter().position(|step| step.kind == StepKind::Backup)?;
    let ctx = shared.step_context(step)?;
    let has_findings = shared.events.with_view(|view| RunResult::of(view).has_open_findings())?;
    let has_succeeded = end == RunState::Done && !has_findings;

    let mut kept = Vec::new();
    for HostArchive { path, is_temporary } in list(shared) {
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
    describe(shared, &kept).as_deref().map(sanitize)
}

/// Lists the archives of the run and of its node runs, including the postponed ones.
fn list(shared: &RunContext) -> Vec<HostArchive> {
    let mut archives = shared.checkpoint().archives;
    // A roll archives all its control-plane nodes first, so without that its node runs have no archives either.
    if shared.plan.roll.is_none() || archives.is_empty() {
        return archives;
    }

    let directory = journal::directory(&shared.backends.settings.state_dir);
    let Ok(Some(roll)) = journal::read_node_run(&directory, &shared.run) else { return archives };
    for record in journal::read_node_runs(&roll).into_iter().chain(journal::read_postponed_runs(&roll)) {
        // A copy from the cluster must not choose what this machine deletes.
        let is_own = !record.is_imported();
        for HostArchive { path, is_temporary } in record.checkpoint.archives {
            archives.push(HostArchive { path, is_temporary: is_temporary && is_own });
        }
    }
    archives
}

fn describe(shared: &RunContext, kept: &[PathBuf]) -> Option<String> {
    let first = kept.first()?;
    let place = match shared.checkpoint().remote_backup {
        Some(RemoteBackup::Store { destination, .. }) => format!("in {destination}"),
        Some(RemoteBackup::Host { node, .. }) => format!("in {BACKUP_DIRECTORY} on {node}"),
        None => {
            let directories: BTreeSet<_> = kept.iter().filter_map(|path| path.parent()).collect();
            let mut place = format!("in {}", join(directories.iter().map(|it| it.display()), ", "));
            if shared.is_resumed && !kept.iter().any(|path| path.exists()) {
                place.push_str(" on the machine that began the run");
            }
            if let Some(upload) = &shared.backends.settings.backup.upload {
                place = format!("{place} and {}", upload.destination);
            }
            place
        }
    };

    let what = if kept.len() == 1 {
        format!("the archive {}", first.file_name().unwrap_or_default().display())
    } else {
        format!("{} archives", kept.len())
    };
    Some(format!("the cluster's private keys remain in {what} {place}"))
}
