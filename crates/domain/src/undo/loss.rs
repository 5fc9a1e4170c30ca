//! Describes the irreversible steps of a node replacement: removing the etcd member and deleting the Node object.

use super::{NodeTrace, may_have_acted};
use crate::plan::StepKind;

/// Describes a partial replacement, or returns `None` if nothing was removed or the new node has joined.
pub(super) fn half_way(trace: &NodeTrace<'_>) -> Option<String> {
    // A step that failed before sending its request changed nothing.
    let said = |kind: StepKind, done: &str, unsure: &str| {
        let mut steps = trace.steps(kind).filter(|view| may_have_acted(view));
        let step = steps.find(|view| view.asked || view.state.is_done())?;
        Some(if step.state.is_done() { done.to_owned() } else { unsure.to_owned() })
    };
    let gone = [
        said(StepKind::RemoveMember, "etcd member removed", "etcd member perhaps removed"),
        said(StepKind::DeleteNode, "Node deleted", "Node perhaps deleted"),
    ];
    let mut words: Vec<String> = gone.into_iter().flatten().collect();
    if words.is_empty() || trace.has_done(StepKind::Join) {
        return None;
    }
    let asked = "a new machine was asked for and has not joined yet";
    let made = said(StepKind::Provision, asked, "a new machine was perhaps asked for");
    words.push(made.unwrap_or_else(|| "no new machine yet".to_owned()));
    Some(format!("{}: {}", trace.node, words.join(", ")))
}

/// Describes a partial replacement and how to finish it. `is_final` is true if the run will not be resumed.
pub(super) fn stays(trace: &NodeTrace<'_>, is_over: bool) -> Option<String> {
    let words = half_way(trace)?;
    let rest = if trace.steps(StepKind::Provision).any(may_have_acted) {
        "let the machine that was asked for join by hand; make no second one before that one is found or ruled out"
    } else {
        "make the machine and let it join by hand"
    };
    Some(if is_over {
        format!("{words}; that cannot be undone: {rest}")
    } else {
        format!(
            "{words}; that cannot be undone, only finished: {}",
            crate::cmd!("pitstop runs resume {}", trace.view.id)
        )
    })
}
