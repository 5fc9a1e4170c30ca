//! Tracks postponed nodes. Each waits behind the others and is retried once its drain is unblocked or a delay
//! has passed.

use super::Roll;
use super::remaining::describe_blocks;
use super::state::NodeRun;
use crate::check::forecast::{DrainForecast, forecast_later};
use crate::check::owners;
use pitstop_domain::run::roll::schedule::Deferral;
use pitstop_domain::{
    BudgetRow, DrainVerdict, GateId, NodeRunView, Outcome, Stamp, StepKind, StepState, StepView,
};
use std::collections::{BTreeMap, BTreeSet};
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
        let shows_in_forecast = |step: &StepView| match step.step.kind {
            StepKind::Predict => true,
            // The forecast has expected a successor, a replacement or a Job's end, and would do so again.
            StepKind::Drain => {
                let mut failed = step.gates.iter().filter(|gate| !gate.verdict.allows_progress());
                !failed.any(|gate| {
                    matches!(
                        gate.name.general(),
                        GateId::Successor | GateId::LastReplica | GateId::PodsRunning
                    )
                })
            }
            _ => false,
        };
        if steps.rfind(has_problem).is_some_and(|step| !shows_in_forecast(step)) {
            self.delayed.insert(step);
        } else {
            self.delayed.remove(&step);
        }
        self.cache_key = None;
    }
}

impl Roll<'_> {
    /// Returns the nodes among `queued` that are postponed, are not due yet and still cannot be drained.
    pub(super) async fn find_deferrals(
        &mut self,
        queued: Vec<&NodeRunView>,
        now: Stamp,
    ) -> BTreeMap<usize, Deferral> {
        let delay = self.shared.backends.settings.timing.ready_timeout;
        let mut deferred = Vec::new();
        let count = queued.len();
        for node_run in queued {
            let Some(until) = node_run.put_off.map(|at| at.plus(delay)) else { continue };
            let is_released = self.runs.confirmed == Some(node_run.step)
                || self.runs.unblocked.contains_key(&node_run.step);
            if until > now && !is_released {
                deferred.push((node_run, until));
            }
        }

        let mut deferrals = BTreeMap::new();
        if deferred.is_empty() {
            return deferrals;
        }

        // Each forecast lists all pods, and decides nothing while other nodes are ahead. The last may be the
        // runner's own.
        if count > deferred.len() + 1 {
            let deferral = |(node_run, until): (&NodeRunView, Stamp)| {
                (node_run.step, Deferral { until, blocked_by: None })
            };
            return deferred.into_iter().map(deferral).collect();
        }

        let drainable = self.drainable_steps(deferred.iter().map(|(node_run, _)| *node_run).collect()).await;
        for (node_run, until) in
            deferred.into_iter().filter(|(node_run, _)| !drainable.contains(&node_run.step))
        {
            let mut blocked_by = None;
            if !self.runs.postponed.delayed.contains(&node_run.step) {
                blocked_by = Some(self.runs.postponed.block_reason.clone());
                self.runs.recheck_at = Some(now.plus(RECHECK_INTERVAL));
            }
            deferrals.insert(node_run.step, Deferral { until, blocked_by });
        }
        deferrals
    }

    /// Returns the steps whose drain is no longer blocked. The forecast is cached until a PDB changes.
    async fn drainable_steps(&mut self, mut blocked: Vec<&NodeRunView>) -> BTreeSet<usize> {
        blocked.retain(|node_run| !self.runs.postponed.delayed.contains(&node_run.step));
        let cluster = &self.shared.backends.cluster;
        // On a read error, try again later. The retry delay keeps running.
        let Ok(budgets) = cluster.list_budgets().await else { return BTreeSet::new() };
        let cache_key = (budgets, blocked.iter().map(|node_run| node_run.step).collect::<Vec<_>>());
        if self.runs.postponed.cache_key.as_ref() == Some(&cache_key) {
            return self.runs.postponed.drainable.clone();
        }

        let mut drainable = BTreeSet::new();
        let mut block_reason = None;
        let mut is_cacheable = true;
        for node_run in blocked {
            let mut prediction = forecast_later(cluster, &node_run.node, &self.shared.plan.drain).await;
            if let Ok(prediction) = &mut prediction {
                prediction.apply(&self.shared.accepted, &self.shared.plan.drain);
                // Capacity and annotations can appear without a change to any PDB.
                is_cacheable &=
                    prediction.pods().all(|pod| pod.avoided_outage().is_none() && pod.host_data.is_none());
            }
            let failing_owner = match &prediction {
                Ok(prediction) => self.describe_failing_owner(node_run, prediction).await,
                Err(_) => None,
            };
            let first_blocker =
                |it: &DrainForecast| it.first_open_blocker(&self.shared.accepted).or(failing_owner);
            let blocker =
                match prediction.map(|prediction| (prediction.verdict(), first_blocker(&prediction))) {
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

        self.runs.postponed.block_reason = block_reason.unwrap_or_default();
        self.runs.postponed.cache_key = is_cacheable.then_some(cache_key);
        self.runs.postponed.drainable.clone_from(&drainable);
        drainable
    }

    async fn describe_failing_owner(
        &self,
        node_run: &NodeRunView,
        prediction: &DrainForecast,
    ) -> Option<String> {
        let shared = &self.shared;
        if !owners::protects_members(&shared.plan) {
            return None;
        }

        let nodes = std::slice::from_ref(&node_run.node);
        let survey = owners::of_nodes(&shared.backends.cluster, nodes, Some(&prediction.cluster)).await;
        let gates = shared.accepted.judge_owners(&survey, StepKind::Predict);
        gates.into_iter().find(|gate| !gate.verdict.allows_progress()).map(|gate| gate.evidence)
    }
}
