//! Decides whether a run takes over the cordon of an earlier one, and must therefore lift it.

use crate::context::StepContext;
use crate::store::journal::{self, Record};
use pitstop_domain::run::repeat::Likeness;
use pitstop_domain::{Failure, NodeRow, RunId, RunState};

/// Returns the run that cordoned the node while it was schedulable.
fn cordoning_run(row: &NodeRow) -> Option<&RunId> {
    row.cordon.as_ref().filter(|note| note.prior_cordoned == Some(false))?.run.as_ref()
}

/// Returns whether the cordon is that of a run which this one replaces, or whose lock it took over.
pub(in crate::step) fn is_inherited(ctx: &StepContext, row: &NodeRow) -> bool {
    let Some(owner) = cordoning_run(row) else { return false };
    let checkpoint = ctx.checkpoint();
    if checkpoint.replaced.contains(owner) {
        return true;
    }

    let of_roll = ctx.shared.roll.as_ref().and_then(|roll| roll.took_over.lock().clone());
    let Some(previous) = checkpoint.took_over.or(of_roll) else { return false };
    if *owner == previous {
        return true;
    }

    // A roll cordons through its node runs. One that is done has left its cordon on purpose.
    let node_run =
        journal::read_node_run(&journal::directory(&ctx.settings().state_dir), owner).ok().flatten();
    node_run.is_some_and(|run| run.header.parent == Some(previous) && run.state() != RunState::Done)
}

/// Records the run that cordoned the node, if it has stopped on this machine and this run repeats its work.
pub(in crate::step) fn record_replaced_run(ctx: &StepContext, row: &NodeRow) -> Result<(), Failure> {
    let Some(owner) = cordoning_run(row).filter(|run| **run != ctx.shared.run) else { return Ok(()) };
    let (Some(earlier), Some(own)) = (read_whole_run(ctx, owner), read_whole_run(ctx, &ctx.shared.run))
    else {
        return Ok(());
    };

    let has_stopped =
        !earlier.is_alive && matches!(earlier.state(), RunState::Failed | RunState::Interrupted);
    if !has_stopped || own.request().likeness_to(&earlier.request()) == Likeness::Unrelated {
        return Ok(());
    }
    ctx.save(|checkpoint| checkpoint.replaced.extend([owner.clone(), earlier.header.run.clone()]))
}

/// Reads the journal of `run` or, for a node run, that of its roll.
fn read_whole_run(ctx: &StepContext, run: &RunId) -> Option<Record> {
    let directory = journal::directory(&ctx.settings().state_dir);
    let read = |run: &RunId| journal::read_node_run(&directory, run).ok().flatten();
    let record = read(run)?;
    match &record.header.parent {
        Some(roll) => read(roll),
        None => Some(record),
    }
}
