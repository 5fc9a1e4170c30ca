//! What a replacement has done that cannot be put back: a member that was removed, a Node object that was deleted.

use super::{NodeTrace, may_have_acted};
use crate::plan::StepKind;

/// How far a replacement is, in words; `None` = nothing of the node is gone, or the new one has joined.
pub(super) fn half_way(trace: &NodeTrace<'_>) -> Option<String> {
    // a step that failed before it asked for anything has changed nothing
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

/// The same with what can be done about it. `is_over` = the run ends with it, and is not gone on with.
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
