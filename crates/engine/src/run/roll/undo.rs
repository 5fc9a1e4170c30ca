//! Undoes an unfinished node run under the roll's lock.

use crate::context::roll_context::RollState;
use crate::context::{StepContext, StepResult};
use crate::run::driver::take_over_node_run;
use crate::store::journal;
use pitstop_domain::{Outcome, RunChange, RunState, cmd};
use std::sync::Arc;

/// Takes over the unfinished run of the step's node, if any, and executes its undo steps.
pub(crate) async fn undo_node_run(ctx: &StepContext) -> StepResult {
    let node = ctx.node()?;
    let node_run = ctx.shared.events.with_roll(|roll| {
        let node_run = roll.node_runs.iter().find(|node_run| node_run.node == *node)?;
        Some((node_run.step, node_run.run.clone()?))
    });
    let Some((step, run)) = node_run else {
        return Ok(Outcome::not_needed(format!("nothing to undo on {node}")));
    };

    let state_dir = &ctx.settings().state_dir;
    let record = journal::read_node_run(&journal::directory(state_dir), &run)?.filter(|record| {
        record.view.is_some() && !matches!(record.state(), RunState::Done | RunState::Aborted)
    });
    let Some(record) = record else {
        return Ok(Outcome::not_needed(format!("run {run} left nothing to undo")));
    };

    let roll_context = ctx.shared.roll_context(Arc::<RollState>::default());
    let permit = ctx.shared.node_run_permit(node)?;
    let op = ctx.shared.events.op();
    let mut child = take_over_node_run(ctx.backends().clone(), &record, permit, op, roll_context, true)?;
    let _stop = child.cancel.clone().drop_guard();

    let mut leftovers = None;
    while let Some(event) = child.events.recv().await {
        if let RunChange::Finished { state, left: items, .. } = &event.change {
            leftovers = Some((*state, items.clone()));
        }
        ctx.shared.events.emit(RunChange::Child { step, child: Box::new(event) }).await;
    }

    match leftovers {
        Some((RunState::Aborted, leftovers)) if leftovers.is_empty() => {
            Ok(Outcome::Done(format!("reverted the changes to {node}")))
        }
        Some((RunState::Aborted, leftovers)) => Ok(Outcome::Warned(leftovers.join("; "))),
        _ => Err(failure!(Refused, "could not undo run {run}").with_hint(cmd!("pitstop runs show {}", run))),
    }
}
