//! Detects external changes to a node between its cordon and uncordon, such as deletion, replacement or a removed
//! cordon.

use crate::domain::ids::NodeName;
use crate::domain::node::NodeRow;
use crate::domain::report::{FailureKind, Report};
use crate::engine::job::Job;

/// Returns the failure for a Node object that was deleted during the run.
pub(super) fn gone(node: &NodeName) -> Report {
    Report::new(FailureKind::NotFound, format!("the Node object of {node} was deleted by somebody")).hint(
        "find out who. This run stops here. A kubelet that starts registers its node again, schedulable and \
         without our notes; an abort gives the lock back",
    )
}

/// Converts a not-found failure into one that explains that the node was deleted.
pub(super) fn explain(report: Report, node: &NodeName) -> Report {
    if report.kind == FailureKind::NotFound { gone(node) } else { report }
}

/// Fails if the node's UID differs from the one that the run recorded.
pub(super) fn same(job: &Job, row: &NodeRow) -> Result<(), Report> {
    match job.checkpoint().node_uid {
        Some(uid) if uid != row.uid => Err(Report::new(
            FailureKind::Identity,
            format!(
                "{} was replaced by another node of the same name: its Node object was deleted and registered again",
                row.name
            ),
        )
        .hint("its cordon and our notes went with the old object: look at the node, then abort")),
        _ => Ok(()),
    }
}

/// Returns the failure for a node that was uncordoned during the run.
pub(super) fn uncordoned(node: &NodeName) -> Report {
    Report::new(FailureKind::Conflict, format!("{node} is schedulable: somebody uncordoned it"))
        .hint("find out who; then abort, or cordon it again and drain what came back, then retry")
}

/// Checks before the reboot that this is still the same node and that it is cordoned.
///
/// A cordon that now belongs to another user or tool only causes a warning, and stays in place at the end.
pub(super) async fn check(job: &Job, row: &NodeRow) -> Result<(), Report> {
    same(job, row)?;
    if !row.cordoned {
        return Err(uncordoned(&row.name));
    }
    if let Some(words) = changed_hands(job, row) {
        job.warn(words).await;
    }
    Ok(())
}

/// Fetches the step's node and checks it with `ensure_unchanged`.
pub(super) async fn look(job: &Job) -> Result<(), Report> {
    let node = job.node()?;
    let read = job.patiently("reading the node", || job.backends().cluster.node(node)).await;
    let row = read.map_err(|report| explain(report, node))?;
    check(job, &row).await
}

/// Returns a warning if another user or tool has taken over this run's cordon.
pub(super) fn changed_hands(job: &Job, row: &NodeRow) -> Option<String> {
    let is_lost = super::cordon::has_cordoned(job, row) && row.cordoned && !super::cordon::is_ours(job, row);
    is_lost.then(|| {
        format!(
            "the cordon of {} is not this run's any more: it is cordoned {}, and stays so at the end",
            row.name,
            super::cordon::by_whom(row)
        )
    })
}

/// Describes any external change to the cordon during the reboot. Such changes do not stop the run.
pub(super) fn meanwhile(job: &Job, row: &NodeRow) -> Option<String> {
    if row.cordoned {
        return changed_hands(job, row);
    }
    super::cordon::has_cordoned(job, row).then(|| {
        format!("somebody uncordoned {}: pods may be placed on it before its gates have passed", row.name)
    })
}
