//! What an unfinished defragmentation leaves behind, as far as its journal proves it.

use super::{Leftover, has_succeeded, may_have_acted};
use crate::run::change::Change;
use crate::run::plan::StepKind;
use crate::run::progress::{RunView, StepView};

/// Returns the change that disarms the NOSPACE alarm. Journals store its text.
pub fn disarm() -> Change {
    Change::Defragment("end the alarm NOSPACE of etcd".to_owned())
}

/// Lists the alarm that the run did not clear and the temporary files that it may have left.
///
/// The journal cannot show whether the alarm is still active, so that entry carries [`disarm`] for a live
/// check.
pub(super) fn left(view: &RunView) -> Vec<Leftover> {
    let of = |kind| view.steps.iter().filter(move |step| step.step.kind == kind);
    let was_full = of(StepKind::Compact).chain(of(StepKind::Disarm)).any(may_have_acted);
    let is_open = |step: &StepView| step.step.not_applicable.is_none() && !has_succeeded(step);
    let alarm = (was_full && of(StepKind::Disarm).any(is_open)).then(|| Leftover {
        description: format!(
            "this run did not confirm that etcd accepts writes; if it is still full, run {}",
            crate::cmd!("pitstop defrag")
        ),
        change: Some(disarm()),
    });

    let failed = of(StepKind::Defragment)
        .chain(of(StepKind::Disarm))
        .filter(|step| step.request_sent && !has_succeeded(step));
    let files = failed.map(|step| {
        let on = step.step.node.as_ref().map_or_else(String::new, |node| format!(" on {node}"));
        Leftover::from_description(format!(
            "a failed defragmentation{on} may have left member/snap/db.tmp.* in etcd's data directory"
        ))
    });
    alarm.into_iter().chain(files).collect()
}

/// Rebuilds the etcd entries among a finished run's `stored` leftovers, because version 0.2 stored a claim
/// about the alarm that cannot be checked against the cluster. Entries of other kinds of runs are returned
/// unchanged.
pub(crate) fn refresh(view: &RunView, stored: Vec<Leftover>) -> Vec<Leftover> {
    if stored.is_empty() || !view.steps.iter().any(|step| step.step.kind == StepKind::Disarm) {
        return stored;
    }
    let lock = stored.into_iter().filter(|entry| entry.change == Some(Change::TakeLock));
    left(view).into_iter().chain(lock).collect()
}
