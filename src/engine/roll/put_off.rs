//! Tracks postponed nodes. Each waits behind the others and is retried once its drain is unblocked or a delay has
//! passed.

use super::open::NextTurn;
use super::remaining::held;
use super::turns::{NodeRun, Turns};
use crate::domain::budget::BudgetRow;
use crate::domain::forecast::DrainVerdict;
use crate::domain::plan::StepKind;
use crate::domain::roll::TurnView;
use crate::domain::run::{Outcome, StepState, StepView};
use crate::domain::time::Stamp;
use crate::engine::driver::Driver;
use crate::engine::forecast::forecast;
use std::collections::BTreeSet;
use std::time::Duration;

/// How often to check whether a postponed node can be drained.
const GLANCE: Duration = Duration::from_secs(5);

/// The state of the postponed nodes of a roll.
#[derive(Debug, Default)]
pub(super) struct PutOff {
    /// Steps postponed for a reason other than a blocked drain, so PDBs do not show when to retry them.
    others: BTreeSet<usize>,
    /// The PDBs and steps that `drainable` was computed from.
    seen: Option<(Vec<BudgetRow>, Vec<usize>)>,
    /// Steps whose drain was not blocked in the last forecast.
    free: BTreeSet<usize>,
    /// Why the first blocked node cannot be drained, including the command that shows details.
    why: String,
}

impl PutOff {
    /// Records that `step` was postponed, taking the cause from its run.
    pub(super) fn note(&mut self, step: usize, child: &NodeRun) {
        let mut steps = child.view.iter().flat_map(|view| &view.steps).filter(|step| !step.is_undo);
        // A predicted block ends its step with a warning, and the run waits at the next step.
        let is_odd = |step: &&StepView| {
            matches!(step.state, StepState::Ended(Outcome::Failed(_) | Outcome::Warned(_), _))
        };
        let last = steps.rfind(is_odd).map(|step| step.step.kind);
        if last.is_some_and(|kind| !matches!(kind, StepKind::Predict | StepKind::Drain)) {
            self.others.insert(step);
        } else {
            self.others.remove(&step);
        }
        self.seen = None;
    }
}

impl Driver {
    /// Removes the postponed nodes that are not due yet from `waiting`. Returns what to wait for if any were removed.
    pub(super) async fn put_off(
        &self,
        turns: &mut Turns,
        waiting: &mut Vec<&TurnView>,
        now: Stamp,
    ) -> Option<NextTurn> {
        let pause = self.shared.backends.settings.timing.ready;
        let until = |turn: &TurnView| turn.put_off.map(|at| at.plus(pause)).filter(|at| *at > now);
        let confirmed = turns.confirmed;
        let rests = |turn: &&TurnView| until(turn).is_some() && confirmed != Some(turn.step);
        let resting: Vec<&TurnView> = waiting.iter().copied().filter(|turn| rests(turn)).collect();
        if resting.is_empty() {
            return None;
        }
        let free = self.free(turns, &resting).await;
        waiting.retain(|turn| !rests(turn) || free.contains(&turn.step));
        let left = resting.iter().filter(|turn| !free.contains(&turn.step));
        let (at, turn) = left.filter_map(|turn| Some((until(turn)?, *turn))).min_by_key(|(at, _)| *at)?;
        let node = &turn.node;
        if turns.put_off.others.contains(&turn.step) {
            return Some(NextTurn::Wait(format!("waiting to try {node} again"), Some(at), false));
        }
        turns.glance = Some(now.plus(GLANCE));
        let text =
            format!("{node} is postponed until it can be drained or the time is up: {}", turns.put_off.why);
        Some(NextTurn::Wait(text, Some(at), false))
    }

    /// Returns the steps whose drain is no longer blocked. The forecast is cached until a PDB changes.
    async fn free(&self, turns: &mut Turns, resting: &[&TurnView]) -> BTreeSet<usize> {
        let blocked: Vec<&TurnView> =
            resting.iter().copied().filter(|turn| !turns.put_off.others.contains(&turn.step)).collect();
        let cluster = &self.shared.backends.cluster;
        // On a read error, try again later. The retry delay keeps running.
        let Ok(budgets) = cluster.budgets().await else { return BTreeSet::new() };
        let seen = (budgets, blocked.iter().map(|turn| turn.step).collect::<Vec<_>>());
        if turns.put_off.seen.as_ref() == Some(&seen) {
            return turns.put_off.free.clone();
        }
        let (mut free, mut why, mut is_by_budgets) = (BTreeSet::new(), None, true);
        for turn in blocked {
            let told = forecast(cluster, std::slice::from_ref(&turn.node), &self.shared.plan.drain).await;
            let found = match told.as_ref().map(|told| (told.verdict(), told.stop())) {
                Ok((DrainVerdict::Blocked { by }, _)) => Some(held(&by)),
                Ok((DrainVerdict::Unclear { why: unclear }, _)) => Some(unclear.join("; ")),
                Ok((_, Some(finding))) => {
                    is_by_budgets = false;
                    Some(finding)
                }
                Ok(_) => None,
                Err(error) => Some(error.to_string()),
            };
            match found {
                Some(words) => drop(why.get_or_insert(words)),
                None => drop(free.insert(turn.step)),
            }
        }
        turns.put_off.why = why.unwrap_or_default();
        turns.put_off.seen = is_by_budgets.then_some(seen);
        turns.put_off.free.clone_from(&free);
        free
    }
}
