//! Plans the undo of a roll: first the leftovers of its node runs, then the cordons of a drain-only roll.

use super::{Leftover, NodeHistory, UndoPlan, has_succeeded, plan_undo, uncordon_step};
use crate::run::change::Change;
use crate::run::plan::{Step, StepKind};
use crate::run::progress::{RunState, RunView};
use crate::run::roll::{NodeRunView, RollAction, RollView};
use std::time::Duration;

/// Returns the node's run unless it has ended as done or aborted.
pub(super) fn unsettled_run(node_run: &NodeRunView) -> Option<&RunView> {
    let child = node_run.child.as_deref()?;
    let is_settled = child.ended.is_some() && matches!(child.state, RunState::Done | RunState::Aborted);
    (!is_settled).then_some(child)
}

fn drained_nodes<'v>(roll: &'v RollView, view: &'v RunView) -> impl Iterator<Item = &'v NodeRunView> {
    let is_drain = roll.options.action == RollAction::DrainOnly;
    roll.node_runs.iter().filter(move |node_run| {
        is_drain
            && view.steps.get(node_run.step).is_some_and(|step| step.state.is_done())
            && !view.steps.iter().any(|step| {
                step.is_undo
                    && step.step.kind == StepKind::Uncordon
                    && step.step.node.as_ref() == Some(&node_run.node)
                    && has_succeeded(step)
            })
    })
}

/// Adds the undo steps and irreversible changes of a roll's node runs to `plan`.
pub(super) fn plan_roll_undo(roll: &RollView, view: &RunView, plan: &mut UndoPlan) {
    for node_run in &roll.node_runs {
        let Some(child) = unsettled_run(node_run) else { continue };
        let child_plan = plan_undo(child);
        if !child_plan.steps.is_empty() {
            plan.steps.push(node_undo_step(node_run, child, &child_plan));
        }
        plan.remaining.extend(child_plan.remaining);
    }

    for node_run in drained_nodes(roll, view) {
        plan.steps.push(uncordon_step(&node_run.node));
    }
    if matches!(roll.options.action, RollAction::Upgrade(_)) {
        plan.remaining.extend(half_upgraded_nodes(roll));
    }
    plan.remaining.extend(describe_lasting_effect(&roll.options.action, &updated_nodes(roll, view)));
}

/// Returns the nodes to which the roll's action has been applied.
fn updated_nodes<'a>(roll: &'a RollView, view: &RunView) -> Vec<&'a str> {
    let is_upgrade = matches!(roll.options.action, RollAction::Upgrade(_));
    let mut names = Vec::new();
    for node_run in &roll.node_runs {
        let is_done = view.steps.get(node_run.step).is_some_and(|step| step.state.is_done());
        // A node runs the new version from its kubelet's restart on, even if a later step fails.
        if is_done || (is_upgrade && has_new_kubelet(node_run)) {
            names.push(node_run.node.as_str());
        }
    }
    names
}

fn has_new_kubelet(node_run: &NodeRunView) -> bool {
    let Some(child) = &node_run.child else { return false };
    child.steps.iter().any(|step| step.step.kind == StepKind::Kubelet && has_succeeded(step))
}

/// Describes what an abort cannot undo on the `updated` nodes.
fn describe_lasting_effect(action: &RollAction, updated: &[&str]) -> Option<String> {
    if updated.is_empty() {
        return None;
    }

    let nodes = crate::base::text::pluralize(updated.len(), "node");
    match action {
        RollAction::DrainOnly => None,
        RollAction::Reboot => Some(format!("{nodes} rebooted; a reboot cannot be undone")),
        RollAction::Upgrade(upgrade) => {
            let verb = if updated.len() == 1 { "runs" } else { "run" };
            Some(format!(
                "{} {verb} {} and will not be downgraded; to continue, run {}",
                updated.join(", "),
                upgrade.to,
                crate::cmd!("pitstop upgrade --to {}", upgrade.to)
            ))
        }
        RollAction::Command(name) => Some(format!(
            "changes made by command {name} on {nodes} remain; to revert them, edit the command to restore \
             the old state, then run {}",
            crate::cmd!("pitstop roll {} --action command:{}", ..updated, name)
        )),
    }
}

/// Describes the nodes that are partially upgraded, which cannot be undone.
fn half_upgraded_nodes(roll: &RollView) -> Vec<String> {
    let RollAction::Upgrade(upgrade) = &roll.options.action else { return Vec::new() };
    let describe = |node_run: &NodeRunView| {
        let node = &node_run.node;
        let to = upgrade.to;
        let history = NodeHistory { view: node_run.child.as_deref()?, node };
        let verb = if history.has_completed(StepKind::Kubeadm) { "is" } else { "may be" };
        let describe = format!(
            "{node} {verb} partially upgraded to {to}; to finish, run {}",
            crate::cmd!("pitstop upgrade --to {} {}", to, node)
        );
        history.is_half_upgraded().then_some(describe)
    };
    roll.node_runs.iter().filter_map(describe).collect()
}

/// Returns the leftovers of a roll's node runs.
pub(super) fn roll_leftovers(roll: &RollView, view: &RunView, end: RunState) -> Vec<Leftover> {
    let mut leftovers = Vec::new();
    for node_run in &roll.node_runs {
        let Some(child) = unsettled_run(node_run) else { continue };
        if child.ended.is_some() {
            leftovers.extend(child.leftovers());
        } else {
            leftovers.extend(super::collect_leftovers(child, RunState::Interrupted));
        }
    }

    if end != RunState::Done {
        leftovers.extend(half_upgraded_nodes(roll).into_iter().map(Leftover::from_description));
        leftovers.extend(drained_nodes(roll, view).map(|node_run| Leftover {
            description: format!(
                "{} is drained by this run: {}",
                node_run.node,
                crate::cmd!("pitstop uncordon {}", node_run.node)
            ),
            change: Some(Change::Cordon(node_run.node.clone())),
        }));
    }
    leftovers
}

fn node_undo_step(node_run: &NodeRunView, child: &RunView, plan: &UndoPlan) -> Step {
    let titles: Vec<&str> = plan.steps.iter().map(|step| step.what.as_str()).collect();
    let commands: Vec<&str> = plan.steps.iter().map(|step| step.command.as_str()).collect();
    Step {
        node: Some(node_run.node.clone()),
        timeout: plan.steps.iter().map(|step| step.timeout).sum::<Duration>().max(Duration::from_mins(5)),
        may_skip: true,
        ..Step::new(
            StepKind::NodeRun,
            format!("undo the changes of run {} on {}: {}", child.id, node_run.node, titles.join("; ")),
            commands.join("; "),
        )
    }
}
