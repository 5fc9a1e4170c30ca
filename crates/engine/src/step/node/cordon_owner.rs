//! Tells whose a cordon is.

use crate::context::StepContext;
use pitstop_domain::{Change, NodeRow, RollView, RunId};

/// Returns whether this run cordoned this Node object and has not requested an uncordon since.
pub(in crate::step) fn has_cordoned(ctx: &StepContext, row: &NodeRow) -> bool {
    ctx.changes().is_confirmed(&Change::Cordon(row.name.clone())) && !ctx.checkpoint().is_replacement(row)
}

/// Returns whether the node's annotation shows that this run or one of its node runs cordoned it while it was
/// schedulable.
pub(in crate::step) fn owns_cordon(ctx: &StepContext, row: &NodeRow) -> bool {
    let is_of_run = |run: &RunId| *run == ctx.shared.run || is_own_node_run(ctx, run);
    let note = row.cordon.as_ref().filter(|note| note.prior_cordoned != Some(true));
    note.and_then(|note| note.run.as_ref()).is_some_and(is_of_run)
}

fn is_own_node_run(ctx: &StepContext, run: &RunId) -> bool {
    let has_run = |roll: &RollView| Some(roll.node_runs.iter().any(|node| node.run.as_ref() == Some(run)));
    ctx.shared.events.with_roll(has_run) == Some(true)
}

/// Describes who cordoned the node and why, as a phrase starting with "by".
pub(in crate::step) fn describe_cordon_owner(row: &NodeRow) -> String {
    let Some(note) = &row.cordon else { return "by an unknown user or tool".to_owned() };
    let reason = note.reason.as_deref().map_or_else(String::new, |why| format!(" ({why})"));
    format!("by {}{reason}", note.holder)
}
