//! Keeps the pods that cannot move until the others have left.
//!
//! Such a pod is down until its node is back, and the others may need it until they have moved, as clients need their
//! database. If one of them never leaves, the node cannot be emptied, and the outage would buy nothing.

use super::Facts;
use super::hold::{PodHold, Rule};
use super::view::{DrainView, Progress, Target};
use crate::base::text::{abbreviate, prefixed};
use crate::cluster::operators::Operator;
use crate::forecast::last_pod::protected_app;
use crate::forecast::pod_class::PodClass;
use crate::forecast::wave::Wave;

/// Whether the applications that a roll has moved are known to work on its updated nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verification {
    /// They are, or no node is updated.
    Done,
    /// With what it waits for, if that is known.
    Pending(Option<String>),
}

/// What the pinned pods wait for.
pub(super) struct PinnedPods {
    /// The reason why they stay, if they do.
    reason: Option<String>,
    pub needs_verification: bool,
}

pub(super) fn keep_for_last(facts: &Facts<'_>, target: &Target<'_>) -> Option<PodHold> {
    let reason = facts.pinned.reason.as_ref()?;
    facts.pinned.keeps(facts.view, target).then(|| Rule::Pinned.wait(reason))
}

impl PinnedPods {
    pub fn judge(view: &DrainView<'_>) -> Self {
        if !view.targets.iter().any(|target| target.is_unsent() && is_pinned(view, target)) {
            return Self { reason: None, needs_verification: false };
        }

        let awaited: Vec<&Target<'_>> =
            view.targets.iter().filter(|other| leaves_first(view, other)).collect();
        let reason = match &view.verification {
            Verification::Pending(_) | Verification::Done if !awaited.is_empty() => {
                let pods = abbreviate(awaited.iter().map(|other| &other.row.key), 1);
                Some(format!("cannot move, so it leaves after {pods}"))
            }
            Verification::Pending(detail) => Some(format!(
                "cannot move, so it stays until the moved applications are Ready{}",
                prefixed(": ", detail.as_ref())
            )),
            Verification::Done => None,
        };

        let needs_verification =
            view.verification != Verification::Done && !awaited.into_iter().any(precedes_its_replacement);
        Self { reason, needs_verification }
    }

    pub fn keeps(&self, view: &DrainView<'_>, target: &Target<'_>) -> bool {
        self.reason.is_some() && is_pinned(view, target)
    }
}

/// Returns whether an operator runs the pod for this node, or the run's plan has recorded that it has no other place.
pub(super) fn is_pinned(view: &DrainView<'_>, target: &Target<'_>) -> bool {
    let row = target.row;
    let planned = row.node.as_ref().and_then(|node| view.planned.get(node));
    let has_no_place = || protected_app(row).zip(planned).is_some_and(|(app, it)| it.pinned.contains(&app));
    !row.is_finished() && (row.is_node_agent() || has_no_place())
}

/// Returns whether the pinned pods wait for `other`, even if it is kept or blocked.
fn leaves_first(view: &DrainView<'_>, other: &Target<'_>) -> bool {
    // Its node's turn has not come, or is over.
    if other.progress == Progress::Inactive {
        return false;
    }
    // Nothing runs in a finished pod, and no pod terminates on a node that is down.
    if other.row.is_finished() || other.is_node_down {
        return false;
    }
    // These wait for the pinned pods in turn.
    !is_pinned(view, other) && other.wave != Wave::Autoscaler && !may_await_empty_node(view, other)
}

/// Returns whether an unknown operator guards the pod with a PDB. It may run the pod for this node, and lift that PDB
/// only when the other pods have left.
fn may_await_empty_node(view: &DrainView<'_>, other: &Target<'_>) -> bool {
    let row = other.row;
    row.owner.as_ref().is_some_and(|owner| !owner.is_builtin())
        && Operator::from_labels(&row.labels).is_none()
        && view.cluster.budgets_covering(row).any(|budget| budget.permanent_block_reason().is_some())
}

/// Returns whether the pod is about to get a replacement that a verification would miss. One that is blocked must not
/// delay the verification, which may show the cause of that.
fn precedes_its_replacement(other: &Target<'_>) -> bool {
    let is_replaced = other.row.deleting.is_some() && other.row.owner_kind() == "ReplicaSet";
    *other.class == PodClass::Evict
        && protected_app(other.row).is_some()
        && !other.is_bypassed
        && !is_replaced
}
