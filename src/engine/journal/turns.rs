//! The runs of a roll's nodes, read beside the roll's own journal.

use super::{JournalCopy, Record, read, trouble};
use crate::domain::ids::RunId;
use crate::domain::plan::Kind;
use crate::domain::report::{FailureKind, Report};
use crate::domain::resume::is_upgrading;
use crate::domain::run::RunState;
use std::path::Path;
use std::sync::Arc;

/// The journal of the run of a roll's node; `None` = there is none, or its process ended before the first line was whole, when
/// nothing had been done yet.
pub fn turn(directory: &Path, run: &RunId) -> Result<Option<Record>, Report> {
    if !super::is_run_id(run) {
        return Err(Report::new(FailureKind::Denied, format!("{:?} is not a valid run ID", run.as_str())));
    }
    let path = directory.join(format!("{run}.jsonl"));
    let text = match std::fs::read(&path) {
        Ok(text) => text,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(trouble(&path, "read", &error)),
    };
    if !text.contains(&b'\n') {
        return Ok(None);
    }
    read(&path).map(Some)
}

/// The same beside the roll's own journal, wherever that was read from.
fn beside(path: &Path, copy: Option<&Arc<JournalCopy>>, run: &RunId) -> Result<Option<Record>, Report> {
    match (copy, path.parent()) {
        (Some(copy), _) => copy.turn(run),
        (None, Some(directory)) => turn(directory, run),
        (None, None) => Ok(None),
    }
}

/// Puts what the runs of the nodes came to into the roll's view, where they are not over as they should be.
pub(super) fn attach(record: &mut Record) {
    if record.header.kind != Kind::Roll {
        return;
    }
    let (path, copy) = (record.path.clone(), record.copy.clone());
    let Some(roll) = record.view.as_mut().and_then(|view| view.roll.as_mut()) else { return };
    for turn in &mut roll.turns {
        let Some(run) = &turn.run else { continue };
        let child = match beside(&path, copy.as_ref(), run) {
            Ok(Some(child)) => child,
            Ok(None) => continue,
            Err(_) => {
                // nothing tells that it was not
                record.has_turns_asked = true;
                continue;
            }
        };
        let is_settled = matches!(child.state(), RunState::Done | RunState::Aborted);
        let has_asked = child.has_asked();
        let Some(mut view) = child.view else { continue };
        turn.patch = view.patch_state();
        if !is_settled {
            record.has_turns_asked |= has_asked || is_upgrading(&view);
            if view.ended.is_none() && !child.is_alive {
                view.state = RunState::Interrupted;
            }
        }
        turn.child = (!is_settled || !view.left.is_empty()).then(|| Box::new(view));
    }
}

/// The journals of a roll's nodes, in the order of their turns; the ones that cannot be read are left out.
pub fn turns(record: &Record) -> Vec<Record> {
    let turns = record.view.iter().filter_map(|view| view.roll.as_ref()).flat_map(|roll| &roll.turns);
    let runs = turns.filter_map(|turn| turn.run.as_ref());
    runs.filter_map(|run| beside(&record.path, record.copy.as_ref(), run).ok().flatten()).collect()
}
