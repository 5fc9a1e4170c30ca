//! Summarizes a completed run in one line, including whether its nodes are Ready and schedulable.

use super::{Outcome, RunView, StepState, StepView};
use crate::ids::NodeName;
use crate::kinds::{Kind, Serviced};
use crate::plan::StepKind;
use crate::roll::RollAction;
use crate::text::count;

/// Summarizes a completed run. `is_cordoned` returns a node's current cordon state, or `None` if it is unknown.
pub fn result(run: &RunView, is_cordoned: impl Fn(&NodeName) -> Option<bool>) -> String {
    // The last step's message contains the snapshot's location.
    if run.kind == Kind::Snapshot
        && let Some(StepState::Ended(Outcome::Done(words), _)) = run.steps.last().map(|view| &view.state)
    {
        return words.clone();
    }
    let with = match run.roll.as_ref().map(|roll| &roll.options.action) {
        Some(RollAction::Upgrade(upgrade)) => format!(" with {}", upgrade.to),
        _ => String::new(),
    };
    let kind = if is_drain(run) { Kind::Drain } else { run.kind };
    let nodes = serviced(run);
    let cordoned: Vec<Option<bool>> = nodes.iter().map(is_cordoned).collect();
    let words = words(kind, &nodes, &cordoned, &with);
    match run.nodes.len() - nodes.len() {
        0 => words,
        skipped => format!("{words}; {} skipped", count(skipped, "node")),
    }
}

fn serviced(run: &RunView) -> Vec<NodeName> {
    let Some(roll) = &run.roll else { return run.nodes.clone() };
    let has_ended = |step: usize| {
        let state = run.steps.get(step).map(|view| &view.state);
        state.is_some_and(StepState::is_done)
    };
    roll.turns.iter().filter(|turn| has_ended(turn.step)).map(|turn| turn.node.clone()).collect()
}

fn is_drain(run: &RunView) -> bool {
    let action = run.roll.as_ref().map(|roll| &roll.options.action);
    run.kind == Kind::Drain || action == Some(&RollAction::DrainOnly)
}

/// Returns the uncordon command to run later if the run intentionally leaves its nodes cordoned.
pub fn later(run: &RunView) -> Option<String> {
    let nodes = serviced(run);
    let nodes: Vec<&str> = nodes.iter().map(NodeName::as_str).collect();
    let is_cordon = (run.kind.rules().leaves_cordoned || is_drain(run)) && !nodes.is_empty();
    is_cordon.then(|| format!("when you are done: {}", crate::cmd!("pitstop uncordon {}", ..&nodes)))
}

/// Summarizes a completed run from its own steps, without the current node state.
pub fn told_result(run: &RunView) -> String {
    result(run, |node| is_uncordoned(run, node).then_some(false))
}

fn is_uncordoned(run: &RunView, node: &NodeName) -> bool {
    let is_it = |view: &StepView| {
        view.step.kind == StepKind::Uncordon
            && view.step.node.as_ref() == Some(node)
            && matches!(view.state, StepState::Ended(Outcome::Done(_), _))
    };
    let turns = run.roll.iter().flat_map(|roll| &roll.turns);
    run.steps.iter().any(is_it)
        || turns.filter_map(|turn| turn.child.as_deref()).any(|child| is_uncordoned(child, node))
}

fn words(kind: Kind, nodes: &[NodeName], cordoned: &[Option<bool>], with: &str) -> String {
    let (nodes, is_one) = match nodes {
        [node] => (node.to_string(), true),
        nodes => (count(nodes.len(), "node"), false),
    };
    let (cordoned, with) = (cordoned.to_vec(), with.to_owned());
    (kind.rules().result)(&Serviced { nodes, is_one, cordoned, with })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_end_says_whether_nodes_take_pods() {
        let nodes = ["w1", "w2"].map(NodeName::from);
        let (open, cordoned) = (Some(false), Some(true));
        for (kind, now, expected) in [
            (Kind::Reboot, &[open][..], "w1 is Ready and takes pods again"),
            (Kind::Reboot, &[cordoned], "w1 is Ready, still cordoned as before"),
            (Kind::Reboot, &[None], "w1 is Ready"),
            (Kind::Roll, &[open, open], "2 nodes are Ready and take pods again"),
            (Kind::Roll, &[cordoned, open], "2 nodes are Ready, 1 of them still cordoned as before"),
            (Kind::Drain, &[None, None], "2 nodes are drained and stay cordoned"),
            (Kind::Cordon, &[open], "w1 is not cordoned any more"),
            (Kind::Uncordon, &[cordoned], "w1 is cordoned again"),
            (Kind::Drain, &[open], "w1 is drained, and not cordoned any more"),
            (Kind::PowerCycle, &[None], "w1 was switched off and on"),
        ] {
            assert_eq!(words(kind, &nodes[..now.len()], now, ""), expected);
        }
    }
}
