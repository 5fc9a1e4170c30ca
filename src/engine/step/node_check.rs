//! What a run holds of its node between the cordon and the uncordon, and that somebody else let go of it.

use crate::domain::ids::NodeName;
use crate::domain::node::NodeRow;
use crate::domain::report::{FailureKind, Report};
use crate::engine::job::Job;

pub(super) fn gone(node: &NodeName) -> Report {
    Report::new(FailureKind::NotFound, format!("the Node object of {node} was deleted by somebody")).hint(
        "find out who. This run stops here. A kubelet that starts registers its node again, schedulable and \
         without our notes; an abort gives the lock back",
    )
}

/// A failure to read the node, told as what it means when the node is not there.
pub(super) fn explain(report: Report, node: &NodeName) -> Report {
    if report.kind == FailureKind::NotFound { gone(node) } else { report }
}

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

pub(super) fn uncordoned(node: &NodeName) -> Report {
    Report::new(FailureKind::Conflict, format!("{node} is schedulable: somebody uncordoned it"))
        .hint("find out who; then abort, or cordon it again and drain what came back, then retry")
}

/// Before the reboot: the node is as this run left it. What is only worth a word is noted: a cordon that is somebody
/// else's by now stays theirs at the end.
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

pub(super) async fn look(job: &Job) -> Result<(), Report> {
    let node = job.node()?;
    let read = job.patiently("reading the node", || job.backends().cluster.node(node)).await;
    let row = read.map_err(|report| explain(report, node))?;
    check(job, &row).await
}

/// The cordon was this run's, and is not any more.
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

/// After the reboot: what somebody did to the node meanwhile that does not stop the run, in words.
pub(super) fn meanwhile(job: &Job, row: &NodeRow) -> Option<String> {
    if row.cordoned {
        return changed_hands(job, row);
    }
    super::cordon::has_cordoned(job, row).then(|| {
        format!("somebody uncordoned {}: pods may be placed on it before its gates have passed", row.name)
    })
}
