//! Executes a run on the simulated cluster with an automatic operator, which confirms every step and records
//! where a person would have had to intervene.

use super::monitor::ClusterMonitor;
use super::sandbox::RehearsalCluster;
use crate::backend::clock;
use crate::domain::base::time::format_duration;
use crate::domain::remedy::Targets;
use crate::domain::run::rehearsal::{Listener, RehearsedBlock, SimulatedRun};
use crate::domain::{
    Attendance, BudgetKey, Confirmation, Failure, FailureKind, Kind, Outcome, Policy, Remedy, Request,
    RunCommand, RunEvent, RunState, StepState,
};
use crate::engine::session::{self, Attendant, Launch, Proposal};
use crate::engine::{Backends, Caller, PlanInput, prepare, resolve};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, sleep_until};

/// How long a PDB must block before it is analyzed for remedies.
const BLOCK_THRESHOLD: Duration = Duration::from_secs(10);
const BLOCK_POLL_INTERVAL: Duration = Duration::from_secs(5);
const MAX_RUN_DURATION: Duration = Duration::from_hours(24);
/// How long to keep observing the cluster after the run ends.
const SETTLE_TIME: Duration = Duration::from_mins(2);
const MAX_DECISIONS: usize = 400;

/// Responds to a simulated run in place of a user.
struct AutoOperator<'a> {
    backends: &'a Backends,
    attendant: Attendant,
    listener: Listener,
    remedies: BTreeMap<BudgetKey, Vec<String>>,
    decisions: usize,
}

/// Simulates `request` on `sim` and returns the result.
pub(super) async fn simulate_run(sim: &RehearsalCluster, request: &Request) -> Result<SimulatedRun, Failure> {
    let backends = &sim.backends;
    let policy = Policy { context: backends.settings.context.clone(), ..Policy::default() };
    // A rehearsal has an operator, and can take place outside a maintenance window.
    let caller =
        Caller::Confirmed { cluster: Box::new(PlanInput::fetch(backends).await?.cluster), runs: Vec::new() };
    let prepared = Box::pin(prepare(backends, &policy, request, &caller)).await?;
    let admitted = Proposal::begin(&prepared)?.grant(&policy, Confirmation::Flag { context: None })?;
    let store = sim.cluster.store().clone();
    let (stop, stopped) = oneshot::channel();
    let watch = tokio::spawn(ClusterMonitor::new(&store).run(store, stopped));

    let run = session::begin(backends.clone(), admitted, Launch::default().automatic(true));
    let operator = AutoOperator {
        backends,
        attendant: Attendant::new(run, Attendance::User),
        listener: Listener::default(),
        remedies: BTreeMap::new(),
        decisions: 0,
    };
    let (listener, remedies) = operator.drive().await;
    sleep(SETTLE_TIME).await;

    // The watch may already have ended with the simulated cluster.
    let _ = stop.send(());
    let watch = watch.await.map_err(|error| Failure::new(FailureKind::Unexpected, error.to_string()))?;
    let (unplaced, budgets) = watch.finish();
    let (took, state) = listener.end().unwrap_or((MAX_RUN_DURATION, RunState::Interrupted));
    let blocks = listener.blocks.into_iter();
    let blocks = blocks.map(|block| RehearsedBlock { avoid: suggest_prevention(&block, &remedies), ..block });
    let mut blocks: Vec<RehearsedBlock> = blocks.filter(|block| !block.lasted.is_zero()).collect();
    blocks.sort_by_key(|block| block.at);

    Ok(SimulatedRun {
        state,
        took,
        steps: listener.steps,
        blocks,
        unplaced,
        budgets,
        person: listener.interventions,
    })
}

/// Suggests how to avoid `block`. If it resolved over time, suggests a pause during which the node would keep
/// serving.
fn suggest_prevention(block: &RehearsedBlock, remedies: &BTreeMap<BudgetKey, Vec<String>>) -> Vec<String> {
    let mut suggestions = remedies.get(&block.budget).cloned().unwrap_or_default();
    if block.ended && block.lasted >= BLOCK_THRESHOLD {
        let pause = format_duration(block.lasted);
        let node = &block.node;
        suggestions.push(format!("pause {pause} before {node} so that it keeps serving"));
    } else if !block.ended && suggestions.is_empty() {
        suggestions.push(format!(
            "run {} to list all remedies",
            crate::cmd!("pitstop plan resolve {}", block.budget)
        ));
    }
    suggestions
}

impl AutoOperator<'_> {
    async fn drive(mut self) -> (Listener, BTreeMap<BudgetKey, Vec<String>>) {
        let deadline = Instant::now() + MAX_RUN_DURATION;
        let mut next_poll = Instant::now() + BLOCK_POLL_INTERVAL;
        loop {
            tokio::select! {
                biased;
                event = self.attendant.next_event() => match event {
                    Some(event) => self.handle_event(&event),
                    None => break,
                },
                () = sleep_until(next_poll) => {
                    self.analyze_blocks().await;
                    next_poll = Instant::now() + BLOCK_POLL_INTERVAL;
                }
            }

            if Instant::now() > deadline {
                self.attendant.quit();
            }
        }
        (self.listener, self.remedies)
    }

    fn handle_event(&mut self, event: &RunEvent) {
        self.listener.handle_event(event);
        let Some(step) = self.attendant.question() else { return };
        match self.decide(step, event) {
            Some(command) => self.attendant.send(command),
            None => self.attendant.abandon(),
        }
    }

    /// Chooses the command that continues a run from the step at `outer_index`, or `None` if none does.
    /// Records any intervention that a person would have made.
    fn decide(&mut self, outer_index: usize, event: &RunEvent) -> Option<RunCommand> {
        let view = self.attendant.view()?;
        let (inner, current) = view.decision_target();
        let step = inner.steps.get(current?)?;
        self.decisions += 1;
        if step.is_undo {
            return Some(RunCommand::Confirm(outer_index));
        }

        let (reason, suggestions) = match &step.state {
            StepState::Ended(Outcome::Failed(failure), _) => (failure.message.clone(), failure.hint.clone()),
            _ => (inner.held.clone().or_else(|| view.held.clone()).unwrap_or_default(), None),
        };

        let node = step.step.node.clone();
        let kind = step.step.kind;
        let is_exhausted = self.decisions > MAX_DECISIONS;
        let command = match view.state {
            _ if is_exhausted => None,
            // Skip the failed node and continue with the others.
            RunState::Failed if view.kind == Kind::Roll && inner.id != view.id => Some(RunCommand::Skip),
            RunState::Failed => None,
            _ => Some(RunCommand::Automatic),
        };

        if !reason.is_empty() {
            self.listener.record_intervention(
                event.at,
                node,
                kind,
                reason,
                suggestions.into_iter().collect(),
            );
        }
        command
    }

    /// Looks up remedies for each PDB that has blocked for at least `BLOCK_THRESHOLD`.
    async fn analyze_blocks(&mut self) {
        let lasting =
            self.listener.open_blocks(clock::now()).filter(|(lasted, _)| *lasted >= BLOCK_THRESHOLD);
        let blocked: Vec<(BudgetKey, Targets)> =
            lasting.map(|(_, block)| (block.budget.clone(), Targets::OnNode(block.node.clone()))).collect();
        for (budget, targets) in blocked {
            if self.remedies.contains_key(&budget) {
                continue;
            }
            let Ok(analysis) = resolve::diagnose_budget(&self.backends.cluster, &budget, &targets).await
            else {
                continue;
            };
            // The simulated run has already waited.
            let recommended = analysis.recommendation().into_iter().filter(|it| it.remedy != Remedy::Wait);
            let remedies = recommended.map(|it| format!("{}: {}", it.remedy, it.remedy.title()));
            self.remedies.insert(budget, remedies.collect());
        }
    }
}
