//! Summarizes a completed run in one line, including whether its nodes are Ready and schedulable.

use super::{Caveat, Outcome, RunView, StepState};
use crate::base::ids::NodeName;
use crate::base::text::{abbreviate, pluralize, prefixed};
use crate::run::kinds::{Kind, NodesOutcome};
use crate::run::plan::StepKind;
use crate::run::roll::RollAction;

/// Summarizes a completed run. `is_cordoned` returns a node's current cordon state, or `None` if it is
/// unknown.
pub(crate) fn summarize(run: &RunView, is_cordoned: impl Fn(&NodeName) -> Option<bool>) -> String {
    // The last step's message contains the snapshot's location.
    if run.kind == Kind::Snapshot
        && let Some(StepState::Ended(Outcome::Done(message), _)) = run.steps.last().map(|view| &view.state)
    {
        return message.clone();
    }

    if let Some(query) = run.steps.iter().find(|view| view.step.kind == StepKind::Query)
        && let StepState::Ended(Outcome::Done(message), _) = &query.state
    {
        return message.clone();
    }
    if let Some(resolution) = &run.resolve {
        return summarize_remedy(run, resolution);
    }

    let suffix = match run.roll.as_ref().map(|roll| &roll.options.action) {
        Some(RollAction::Upgrade(upgrade)) => format!(" with {}", upgrade.to),
        _ => String::new(),
    };

    let kind = if is_drain(run) { Kind::Drain } else { run.kind };
    let serviced = serviced_nodes(run);
    let nodes = without_lost(run, &serviced);
    let cordoned: Vec<Option<bool>> = nodes.iter().map(is_cordoned).collect();
    let is_tainted = run.steps.iter().any(|step| matches!(step.caveat, Some(Caveat::Tainted { .. })));
    let outcome = NodesOutcome { is_tainted, suffix, ..nodes_outcome(&nodes, &cordoned) };

    let result = if nodes.is_empty() && !serviced.is_empty() {
        format!("the {kind} of {} is done", abbreviate(&serviced, 3))
    } else {
        (kind.rules().result)(&outcome)
    };
    let message = result + &describe_persistent_needs(run);
    match run.nodes.len() - serviced.len() {
        0 => message,
        skipped => format!("{message}; {} skipped", pluralize(skipped, "node")),
    }
}

/// Names the remedy and its PDB, and what its step has observed.
fn summarize_remedy(run: &RunView, resolution: &crate::remedy::Resolution) -> String {
    let mut text = format!("applied {} to PDB {}", resolution.remedy, resolution.budget);
    // If a pod may be down until the uncordon, that matters more than how it was evicted.
    let kind =
        if resolution.ready_while_cordoned.is_some() { StepKind::WorkloadRecovery } else { StepKind::Remedy };
    let step = run.steps.iter().rfind(|view| view.step.kind == kind);
    if let Some(StepState::Ended(Outcome::Done(message), _)) = step.map(|view| &view.state) {
        text += &format!(": {message}");
    }
    if resolution.remedy.makes_temporary_change() && run.temporary_changes.is_empty() {
        text += "; all temporary changes were reverted";
    }
    text
}

fn describe_persistent_needs(run: &RunView) -> String {
    let node_runs = run.roll.iter().flat_map(|roll| &roll.node_runs);
    let nodes = abbreviate(node_runs.filter(|entry| entry.still_needs_reboot).map(|entry| &entry.node), 5);
    prefixed("; a reboot is still needed on ", Some(nodes).filter(|nodes| !nodes.is_empty()))
}

fn serviced_nodes(run: &RunView) -> Vec<NodeName> {
    let Some(roll) = &run.roll else { return run.nodes.clone() };
    let is_done = |step: usize| run.steps.get(step).is_some_and(|view| view.state.is_done());
    let done = roll.node_runs.iter().filter(|node_run| is_done(node_run.step));
    done.map(|node_run| node_run.node.clone()).collect()
}

fn without_lost(run: &RunView, nodes: &[NodeName]) -> Vec<NodeName> {
    let is_lost = |node: &NodeName| run.goal.as_ref().is_some_and(|goal| goal.lost.contains(node));
    nodes.iter().filter(|node| !is_lost(node)).cloned().collect()
}

fn is_drain(run: &RunView) -> bool {
    let action = run.roll.as_ref().map(|roll| &roll.options.action);
    run.kind == Kind::Drain || action == Some(&RollAction::DrainOnly)
}

/// Returns the uncordon command to run later if the run intentionally leaves its nodes cordoned.
pub fn uncordon_reminder(run: &RunView) -> Option<String> {
    let mut nodes = without_lost(run, &serviced_nodes(run));
    nodes.retain(|node| !found_cordoned(run, node));
    let leaves_cordoned = (run.kind.rules().leaves_cordoned || is_drain(run)) && !nodes.is_empty();
    leaves_cordoned
        .then(|| format!("when you are done, run {}", crate::cmd!("pitstop uncordon {}", ..&nodes)))
}

/// Returns whether someone else had cordoned `node`, and may still need that.
fn found_cordoned(run: &RunView, node: &NodeName) -> bool {
    let node_runs = run.roll.iter().flat_map(|roll| &roll.node_runs).filter_map(|it| it.child.as_deref());
    std::iter::once(run).chain(node_runs).flat_map(|run| &run.steps).any(|view| {
        let is_its_cordon = view.step.kind == StepKind::Cordon && view.step.node.as_ref() == Some(node);
        is_its_cordon && matches!(view.state, StepState::Ended(Outcome::Skipped(_), _))
    })
}

/// Returns whether `node` was cordoned after the run's uncordon step, if that step shows it.
pub(crate) fn final_cordon(run: &RunView, node: &NodeName) -> Option<bool> {
    for view in run
        .steps
        .iter()
        .filter(|view| view.step.kind == StepKind::Uncordon && view.step.node.as_ref() == Some(node))
    {
        if matches!(view.state, StepState::Ended(Outcome::Done(_), _)) {
            return Some(false);
        }
        if view.caveat == Some(Caveat::for_cordoned(node)) {
            return Some(true);
        }
    }

    let node_runs = run.roll.iter().flat_map(|roll| &roll.node_runs);
    node_runs.filter_map(|node_run| node_run.child.as_deref()).find_map(|child| final_cordon(child, node))
}

fn nodes_outcome(nodes: &[NodeName], cordoned: &[Option<bool>]) -> NodesOutcome {
    let subject = if let [node] = nodes { node.to_string() } else { pluralize(nodes.len(), "node") };
    NodesOutcome {
        nodes: subject,
        is_single: nodes.len() == 1,
        cordoned: cordoned.to_vec(),
        is_tainted: false,
        suffix: String::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn result_reports_whether_nodes_are_schedulable() {
        let nodes = ["w1", "w2"].map(NodeName::from);
        let schedulable = Some(false);
        let cordoned = Some(true);
        for (kind, states, expected) in [
            (Kind::Reboot, &[schedulable][..], "w1 is Ready and schedulable"),
            (Kind::Reboot, &[cordoned], "w1 is Ready, still cordoned as before"),
            (Kind::Reboot, &[None], "w1 is Ready"),
            (Kind::Roll, &[schedulable, schedulable], "2 nodes are Ready and schedulable"),
            (Kind::Roll, &[cordoned, schedulable], "2 nodes are Ready, 1 of them still cordoned as before"),
            (Kind::Drain, &[None, None], "2 nodes are drained and remain cordoned"),
            (Kind::Cordon, &[schedulable], "w1 is no longer cordoned"),
            (Kind::Uncordon, &[cordoned], "w1 is cordoned again"),
            (Kind::Drain, &[schedulable], "w1 is drained and no longer cordoned"),
            (Kind::PowerCycle, &[None], "w1 was power-cycled"),
        ] {
            assert_eq!((kind.rules().result)(&nodes_outcome(&nodes[..states.len()], states)), expected);
        }
    }
}
