//! Describes the irreversible steps of a node replacement: removing the etcd member and deleting the Node
//! object.

use super::{NodeHistory, may_have_acted};
use crate::run::plan::StepKind;

/// Describes a partial replacement, or returns `None` if nothing was removed or the new node has joined.
pub(super) fn describe_progress(history: &NodeHistory<'_>) -> Option<String> {
    // A step that failed before sending its request changed nothing.
    let describe_step = |kind: StepKind, done: &str, unconfirmed: &str| {
        let mut steps = history.steps(kind).filter(|view| may_have_acted(view));
        let step = steps.find(|view| view.request_sent || view.state.is_done())?;
        Some(if step.state.is_done() { done.to_owned() } else { unconfirmed.to_owned() })
    };

    let removals = [
        describe_step(StepKind::RemoveMember, "etcd member removed", "etcd member possibly removed"),
        describe_step(StepKind::DeleteNode, "Node deleted", "Node possibly deleted"),
    ];
    let mut parts: Vec<String> = removals.into_iter().flatten().collect();
    if parts.is_empty() || history.has_completed(StepKind::Join) {
        return None;
    }

    let requested = "a new machine was requested but has not joined yet";
    let provisioning = describe_step(StepKind::Provision, requested, "a new machine may have been requested");
    parts.push(provisioning.unwrap_or_else(|| "no new machine yet".to_owned()));
    Some(format!("{}: {}", history.node, parts.join(", ")))
}

/// Describes a partial replacement and how to finish it. `is_final` is true if the run will not be resumed.
pub(super) fn describe_with_remedy(history: &NodeHistory<'_>, is_final: bool) -> Option<String> {
    let progress = describe_progress(history)?;
    let remedy = if history.steps(StepKind::Provision).any(may_have_acted) {
        "join the requested machine manually; do not create another until you have found it or confirmed it does \
         not exist"
    } else {
        "create the machine and join it manually"
    };

    Some(if is_final {
        format!("{progress}; this cannot be undone: {remedy}")
    } else {
        format!(
            "{progress}; this cannot be undone, so finish it with {}",
            crate::cmd!("pitstop runs resume {}", history.view.id)
        )
    })
}
