//! Tracks postponed nodes. Each waits behind the others and is retried once its drain is unblocked or a delay has
//! passed.

use super::remaining::describe_blocks;
use super::schedule::NextNode;
use super::state::{NodeRun, NodeRuns};
use crate::Driver;
use crate::forecast::forecast;
use pitstop_domain::{BudgetRow, DrainVerdict, NodeRunView, Outcome, Stamp, StepKind, StepState, StepView};
use std::collections::BTreeSet;
use std::time::Duration;

/// How often to check whether a postponed node can be drained.
const RECHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The state of the postponed nodes of a roll.
#[derive(Debug, Default)]
pub(super) struct PostponedNodes {
    /// Steps postponed for a reason other than a blocked drain, so PDBs do not show when to retry them.
    delayed: BTreeSet<usize>,
    /// The PDBs and steps that `drainable` was computed from.
    cache_key: Option<(Vec<BudgetRow>, Vec<usize>)>,
    /// Steps whose drain was not blocked in the last forecast.
    drainable: BTreeSet<usize>,
    /// Why the first blocked node cannot be drained, including the command that shows details.
    block_reason: String,
}

impl PostponedNodes {
    /// Records that `step` was postponed, taking the cause from its run.
    pub(super) fn record(&mut self, step: usize, child: &NodeRun) {
        let mut steps = child.view.iter().flat_map(|view| &view.steps).filter(|step| !step.is_undo);
        // A predicted block ends its step with a warning, and the run waits at the next step.
        let has_problem = |step: &&StepView| {
            matches!(step.state, StepState::Ended(Outcome::Failed(_) | Outcome::Warned(_), _))
        };
        let last = steps.rfind(has_problem).map(|step| step.step.kind);
        if last.is_some_and(|kind| !matches!(kind, StepKind::Predict | StepKind::Drain)) {
            self.delayed.insert(step);
        } else {
            self.delayed.remove(&step);
        }
        self.cache_key = None;
    }
}

impl Driver {
    /// Removes the postponed nodes that are not due yet from `waiting`. Returns what to wait for if any were removed.
    pub(super) async fn filter_postponed(
        &self,
        runs: &mut NodeRuns,
        waiting: &mut Vec<&NodeRunView>,
        now: Stamp,
    ) -> Option<NextNode> {
        let delay = self.shared.backends.settings.timing.ready_timeout;
        let due_at =
            |node_run: &NodeRunView| node_run.put_off.map(|due| due.plus(delay)).filter(|due| *due > now);
        let confirmed = runs.confirmed;
        let unblocked: Vec<usize> = runs.unblocked.keys().copied().chain(confirmed).collect();
        let is_deferred =
            |node_run: &&NodeRunView| due_at(node_run).is_some() && !unblocked.contains(&node_run.step);
        let deferred: Vec<&NodeRunView> =
            waiting.iter().copied().filter(|node_run| is_deferred(node_run)).collect();
        if deferred.is_empty() {
            return None;
        }
        let drainable = self.drainable_steps(runs, &deferred).await;
        waiting.retain(|node_run| !is_deferred(node_run) || drainable.contains(&node_run.step));
        let blocked = deferred.iter().filter(|node_run| !drainable.contains(&node_run.step));
        let due_times = blocked.filter_map(|node_run| Some((due_at(node_run)?, *node_run)));
        let (due, node_run) = due_times.min_by_key(|(due, _)| *due)?;
        let node = &node_run.node;
        if runs.postponed.delayed.contains(&node_run.step) {
            return Some(NextNode::Wait(format!("waiting to retry {node}"), Some(due), false));
        }
        runs.recheck_at = Some(now.plus(RECHECK_INTERVAL));
        let text = format!(
            "{node} is postponed until it can be drained or the timeout expires: {}",
            runs.postponed.block_reason
        );
        Some(NextNode::Wait(text, Some(due), false))
    }

    /// Returns the steps whose drain is no longer blocked. The forecast is cached until a PDB changes.
    async fn drainable_steps(&self, runs: &mut NodeRuns, deferred: &[&NodeRunView]) -> BTreeSet<usize> {
        let mut blocked = deferred.to_vec();
        blocked.retain(|node_run| !runs.postponed.delayed.contains(&node_run.step));
        let cluster = &self.shared.backends.cluster;
        // On a read error, try again later. The retry delay keeps running.
        let Ok(budgets) = cluster.list_budgets().await else { return BTreeSet::new() };
        let cache_key = (budgets, blocked.iter().map(|node_run| node_run.step).collect::<Vec<_>>());
        if runs.postponed.cache_key.as_ref() == Some(&cache_key) {
            return runs.postponed.drainable.clone();
        }
        let (mut drainable, mut block_reason, mut is_cacheable) = (BTreeSet::new(), None, true);
        for node_run in blocked {
            let prediction =
                forecast(cluster, std::slice::from_ref(&node_run.node), &self.shared.plan.drain).await;
            let blocker =
                match prediction.map(|prediction| (prediction.verdict(), prediction.first_blocker())) {
                    Ok((DrainVerdict::Blocked { by }, _)) => Some(describe_blocks(&by)),
                    Ok((DrainVerdict::Unclear { why: unclear }, _)) => Some(unclear.join("; ")),
                    Ok((_, Some(finding))) => {
                        is_cacheable = false;
                        Some(finding)
                    }
                    Ok(_) => None,
                    Err(error) => Some(error.to_string()),
                };
            match blocker {
                Some(message) => drop(block_reason.get_or_insert(message)),
                None => drop(drainable.insert(node_run.step)),
            }
        }
        runs.postponed.block_reason = block_reason.unwrap_or_default();
        runs.postponed.cache_key = is_cacheable.then_some(cache_key);
        runs.postponed.drainable.clone_from(&drainable);
        drainable
    }
}
