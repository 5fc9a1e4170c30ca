//! Plans the undo of a roll: first the leftovers of its node runs, then the cordons of a drain-only roll.

use super::{LeftChange, NodeTrace, Undo, has_ended_well, uncordon, undo};
use crate::change::Change;
use crate::plan::{Step, StepKind};
use crate::roll::{RollAction, RollView, TurnView};
use crate::run::{RunState, RunView};
use std::time::Duration;

/// Returns the node's run unless it has ended as done or aborted.
pub(super) fn open_child(turn: &TurnView) -> Option<&RunView> {
    let child = turn.child.as_deref()?;
    let is_settled = child.ended.is_some() && matches!(child.state, RunState::Done | RunState::Aborted);
    (!is_settled).then_some(child)
}

fn drained<'v>(roll: &'v RollView, view: &'v RunView) -> impl Iterator<Item = &'v TurnView> {
    let is_drain = roll.options.action == RollAction::DrainOnly;
    roll.turns.iter().filter(move |turn| {
        is_drain
            && view.steps.get(turn.step).is_some_and(|step| step.state.is_done())
            && !view.steps.iter().any(|step| {
                step.is_undo
                    && step.step.kind == StepKind::Uncordon
                    && step.step.node.as_ref() == Some(&turn.node)
                    && has_ended_well(step)
            })
    })
}

/// Adds the undo steps and irreversible changes of a roll's node runs to `plan`.
pub(super) fn turns(roll: &RollView, view: &RunView, plan: &mut Undo) {
    for turn in &roll.turns {
        let Some(child) = open_child(turn) else { continue };
        let of_child = undo(child);
        if !of_child.steps.is_empty() {
            plan.steps.push(step(turn, child, &of_child));
        }
        plan.stays.extend(of_child.stays);
    }
    plan.steps.extend(drained(roll, view).map(|turn| uncordon(&turn.node)));
    let is_done = |turn: &&TurnView| view.steps.get(turn.step).is_some_and(|step| step.state.is_done());
    if let RollAction::Upgrade(upgrade) = &roll.options.action {
        plan.stays.extend(half_upgraded(roll));
        let has_kubelet = |turn: &TurnView| {
            let steps = turn.child.iter().flat_map(|child| &child.steps);
            steps.filter(|step| step.step.kind == StepKind::Kubelet).any(has_ended_well)
        };
        let is_new = |turn: &&TurnView| is_done(turn) || has_kubelet(turn);
        let names: Vec<&str> = roll.turns.iter().filter(is_new).map(|turn| turn.node.as_str()).collect();
        if !names.is_empty() {
            let (verb, to) = (if names.len() == 1 { "has" } else { "have" }, upgrade.to);
            let names = names.join(", ");
            plan.stays.push(format!(
                "{names} {verb} {to}, and nothing is downgraded; to go on: {}",
                crate::cmd!("pitstop upgrade --to {}", to)
            ));
        }
        return;
    }
    let done = roll.turns.iter().filter(is_done).count();
    if done > 0 && roll.options.action != RollAction::DrainOnly {
        let nodes = crate::text::count(done, "node");
        plan.stays.push(match &roll.options.action {
            RollAction::Command(name) => {
                let again: Vec<&str> =
                    roll.turns.iter().filter(is_done).map(|turn| turn.node.as_str()).collect();
                format!(
                    "what the command {name} did to {nodes} stays; once it does the old way: {}",
                    crate::cmd!("pitstop run roll {} --action command:{}", ..again, name)
                )
            }
            _ => format!("{nodes} rebooted: there is no way back from a reboot"),
        });
    }
}

/// Describes the nodes that are partially upgraded, which cannot be undone.
fn half_upgraded(roll: &RollView) -> Vec<String> {
    let RollAction::Upgrade(upgrade) = &roll.options.action else { return Vec::new() };
    let words = |turn: &TurnView| {
        let (node, to) = (&turn.node, upgrade.to);
        let trace = NodeTrace { view: turn.child.as_deref()?, node };
        let is = if trace.has_done(StepKind::Kubeadm) { "is" } else { "may be" };
        let words = format!(
            "{node} {is} half upgraded to {to}; to finish it: {}",
            crate::cmd!("pitstop upgrade --to {} {}", to, node)
        );
        trace.is_half_upgraded().then_some(words)
    };
    roll.turns.iter().filter_map(words).collect()
}

/// Returns the leftovers of a roll's node runs.
pub(super) fn left(roll: &RollView, view: &RunView, end: RunState) -> Vec<LeftChange> {
    let mut left = Vec::new();
    for turn in &roll.turns {
        let Some(child) = open_child(turn) else { continue };
        if child.ended.is_some() {
            left.extend(child.left());
        } else {
            left.extend(super::left(child, RunState::Interrupted));
        }
    }
    if end != RunState::Done {
        left.extend(half_upgraded(roll).into_iter().map(LeftChange::told));
        left.extend(drained(roll, view).map(|turn| LeftChange {
            words: format!(
                "{} is drained by this run: {}",
                turn.node,
                crate::cmd!("pitstop uncordon {}", turn.node)
            ),
            change: Some(Change::Cordon(turn.node.clone())),
        }));
    }
    left
}

fn step(turn: &TurnView, child: &RunView, plan: &Undo) -> Step {
    let what: Vec<&str> = plan.steps.iter().map(|step| step.what.as_str()).collect();
    let commands: Vec<&str> = plan.steps.iter().map(|step| step.command.as_str()).collect();
    Step {
        node: Some(turn.node.clone()),
        timeout: plan.steps.iter().map(|step| step.timeout).sum::<Duration>().max(Duration::from_mins(5)),
        may_skip: true,
        ..Step::new(
            StepKind::Turn,
            format!("undo what run {} left on {}: {}", child.id, turn.node, what.join("; ")),
            commands.join("; "),
        )
    }
}
