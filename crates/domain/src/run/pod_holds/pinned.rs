//! Keeps the pods that cannot move until the moved applications are verified on an updated node. Those may need them,
//! as an application needs its database.

use super::Facts;
use super::hold::{PodHold, Rule};
use super::view::{DrainView, Target};
use crate::base::text::prefixed;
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

fn is_pinned(view: &DrainView<'_>, target: &Target<'_>) -> bool {
    protected_app(target.row).is_some_and(|app| view.planned.values().any(|it| it.pinned.contains(&app)))
}

pub(super) fn is_kept(view: &DrainView<'_>, target: &Target<'_>) -> bool {
    view.verification != Verification::Done && target.row.ready && is_pinned(view, target)
}

pub(super) fn keep_for_last(facts: &Facts<'_>, target: &Target<'_>) -> Option<PodHold> {
    let Verification::Pending(awaited) = &facts.view.verification else { return None };
    let awaited = prefixed(": ", awaited.as_ref());
    is_kept(facts.view, target).then(|| {
        Rule::Pinned.wait(format!("cannot move, so it stays until the moved applications are Ready{awaited}"))
    })
}

/// Returns whether pinned pods are kept, and the other pods have their replacements.
pub(super) fn needs_verification(view: &DrainView<'_>) -> bool {
    let can_move = |target: &&Target<'_>| protected_app(target.row).is_some() && !is_pinned(view, target);
    view.targets.iter().any(|target| is_kept(view, target))
        && !view.targets.iter().filter(can_move).any(precedes_its_replacement)
}

/// Returns whether the pod is leaving, and has no replacement yet. One that is blocked, or has waited for long, may be
/// waiting for a pinned pod to leave, and so does the autoscaler.
fn precedes_its_replacement(target: &Target<'_>) -> bool {
    let is_replaced = target.row.deleting.is_some() && target.row.owner_kind() == "ReplicaSet";
    matches!(target.class, PodClass::Evict | PodClass::Finished)
        && !target.is_bypassed
        && target.wave != Wave::Autoscaler
        && !is_replaced
}
