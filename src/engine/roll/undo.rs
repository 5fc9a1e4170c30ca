//! Undoes an unfinished node run under the roll's lock.

use crate::domain::report::{FailureKind, Report};
use crate::domain::run::{Outcome, RunChange, RunState};
use crate::engine::driver::take_over_within;
use crate::engine::job::{Job, StepEnding};
use crate::engine::journal;
use crate::engine::roll_context::RollState;
use std::sync::Arc;

/// Takes over the unfinished run of the step's node, if any, and executes its undo steps.
pub(in crate::engine) async fn put_back_turn(job: &Job) -> StepEnding {
    let node = job.node()?;
    let turn = job.shared.events.look(|view| {
        let roll = view.roll.as_ref()?;
        let turn = roll.turns.iter().find(|turn| turn.node == *node)?;
        Some((turn.step, turn.run.clone()?))
    });
    let Some((step, run)) = turn.flatten() else {
        return Ok(Outcome::needless(format!("no run of {node} left anything")));
    };
    let state_dir = &job.backends().settings.state_dir;
    let record = journal::turn(&journal::directory(state_dir), &run)?.filter(|record| {
        record.view.is_some() && !matches!(record.state(), RunState::Done | RunState::Aborted)
    });
    let Some(record) = record else {
        return Ok(Outcome::needless(format!("run {run} left nothing")));
    };
    let of_roll = job.shared.of_roll(Arc::<RollState>::default());
    let permit = job.shared.turn_permit(node)?;
    let op = job.shared.events.op();
    let mut child = take_over_within(job.backends().clone(), &record, permit, op, of_roll, true)?;
    let _stop = child.cancel.clone().drop_guard();
    let mut left = None;
    while let Some(event) = child.events.recv().await {
        if let RunChange::Finished { state, left: words, .. } = &event.change {
            left = Some((*state, words.clone()));
        }
        job.shared.events.emit(RunChange::Child { step, child: Box::new(event) }).await;
    }
    match left {
        Some((RunState::Aborted, left)) if left.is_empty() => {
            Ok(Outcome::Done(format!("{node} is as it was found")))
        }
        Some((RunState::Aborted, left)) => Ok(Outcome::Warned(left.join("; "))),
        _ => Err(Report::new(FailureKind::Refused, format!("run {run} could not be undone"))
            .hint(crate::cmd!("pitstop runs show {}", run))),
    }
}
