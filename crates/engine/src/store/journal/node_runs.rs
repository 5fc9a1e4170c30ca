//! Reads the journals of a roll's node runs, which are stored next to the roll's own.

use super::record::read_alone;
use super::{JournalCopy, Record, io_failure, legacy};
use pitstop_backend::input_file;
use pitstop_domain::run::resume::is_upgrading;
use pitstop_domain::{Failure, Kind, RunId, RunState};
use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

/// Reads the journal of a node run. Returns `None` if there is none, or if its process exited before
/// completing the header and so did nothing.
pub fn read_node_run(directory: &Path, run: &RunId) -> Result<Option<Record>, Failure> {
    Ok(read_in_directory(directory, run)?.map(attach))
}

fn read_in_directory(directory: &Path, run: &RunId) -> Result<Option<Record>, Failure> {
    if !super::is_run_id(run) {
        bail!(Denied, "{:?} is not a valid run ID", run.as_str());
    }
    let path = directory.join(format!("{run}.jsonl"));
    let text = match input_file::read(&path, input_file::JOURNAL) {
        Ok(text) => text,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(io_failure(&path, "read")(error)),
    };
    if !text.contains(&b'\n') {
        return Ok(None);
    }
    read_alone(&path).map(Some)
}

/// Reads a node run's journal from the same source as the roll's: the cluster's copy or the local directory.
fn read_from_same_source(
    path: &Path,
    copy: Option<&Arc<JournalCopy>>,
    run: &RunId,
) -> Result<Option<Record>, Failure> {
    match (copy, path.parent()) {
        (Some(copy), _) => copy.node_run(run),
        (None, Some(directory)) => read_in_directory(directory, run),
        (None, None) => Ok(None),
    }
}

/// Adds the state of node runs to a roll's view, for those that are unfinished, failed or left changes
/// behind.
pub(super) fn attach(mut record: Record) -> Record {
    if record.header.kind != Kind::Roll {
        return record;
    }

    let path = record.path.clone();
    let copy = record.copy.clone();
    let lacks_baseline = legacy::lacks_baseline(&record);

    // A forged journal could name one large run, or itself, for every node.
    let mut seen = BTreeSet::from([record.header.run.clone()]);
    let Some(roll) = record.view.as_mut().and_then(|view| view.roll.as_mut()) else { return record };
    for node in &mut roll.node_runs {
        let Some(run) = node.run.as_ref().filter(|run| seen.insert((*run).clone())) else { continue };
        let child = match read_from_same_source(&path, copy.as_ref(), run) {
            Ok(Some(child)) => child,
            Ok(None) => continue,
            Err(_) => {
                // The journal is unreadable, so assume that a reboot was requested.
                record.has_node_reboot_pending = true;
                continue;
            }
        };

        let is_settled = matches!(child.state(), RunState::Done | RunState::Aborted);
        let request_sent = child.may_have_sent_request();
        if lacks_baseline && child.state() == RunState::Done {
            legacy::add_to_baseline(&mut record.checkpoint.recovery.apps, child.checkpoint.recovery.apps);
        }
        let Some(mut view) = child.view else { continue };
        node.patch = view.patch_state();

        if !is_settled {
            record.has_node_reboot_pending |= request_sent || is_upgrading(&view);
            if view.ended.is_none() && !child.is_alive {
                view.state = RunState::Interrupted;
            }
        }
        node.child = (!is_settled || !view.left.is_empty()).then(|| Box::new(view));
    }
    record
}

/// Reads the journals of a roll's node runs in order, skipping unreadable ones.
pub fn read_node_runs(record: &Record) -> Vec<Record> {
    let mut seen = BTreeSet::from([&record.header.run]);
    let runs = record.node_runs().filter_map(|node| node.run.as_ref()).filter(|run| seen.insert(*run));
    runs.filter_map(|run| read_from_same_source(&record.path, record.copy.as_ref(), run).ok().flatten())
        .collect()
}

/// Reads the node runs that ended with a postponement. The roll's view has forgotten them, but they may have
/// evicted pods.
pub fn read_postponed_runs(record: &Record) -> Vec<Record> {
    let mut seen: BTreeSet<&RunId> = record.node_runs().filter_map(|node| node.run.as_ref()).collect();
    seen.insert(&record.header.run);
    let mut runs = Vec::new();
    for event in &record.events {
        if let pitstop_domain::RunChange::NodeRunStarted { run, .. } = &event.change
            && seen.insert(run)
        {
            runs.extend(read_from_same_source(&record.path, record.copy.as_ref(), run).ok().flatten());
        }
    }
    runs
}
