//! Executes a run on the simulated cluster with an automatic operator, which confirms every step and records where a
//! person would have had to intervene.

use super::stage::RehearsalCluster;
use super::watch::RehearsalWatch;
use crate::backend::clock;
use crate::domain::config::Policy;
use crate::domain::guard::{Confirmation, GuardInput, Request, grant};
use crate::domain::ids::{BudgetKey, OpId};
use crate::domain::plan::Kind;
use crate::domain::rehearsal::{Listener, Played, RehearsedBlock};
use crate::domain::remedy::{Met, Remedy};
use crate::domain::report::{FailureKind, Report};
use crate::domain::run::{Outcome, RunChange, RunCommand, RunEvent, RunState, RunView, StepState};
use crate::domain::time::brief;
use crate::engine::{Backends, PlanInput, Run, plan, resolve, start};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, sleep_until};

/// How long a PDB must block before it is analyzed for remedies.
const NOTED: Duration = Duration::from_secs(10);
const LOOK: Duration = Duration::from_secs(5);
const LONGEST: Duration = Duration::from_hours(24);
/// How long to keep observing the cluster after the run ends.
const AFTER: Duration = Duration::from_mins(2);
const WAYS: usize = 2;
const DECISIONS: usize = 400;

/// The remedies that can be applied before a run starts.
const BEFOREHAND: [Remedy; 6] = [
    Remedy::Capacity,
    Remedy::HandOver,
    Remedy::Narrow,
    Remedy::Surge,
    Remedy::AllowUnhealthy,
    Remedy::Relax,
];

/// Responds to a simulated run in place of a user.
struct Player<'a> {
    backends: &'a Backends,
    run: Run,
    view: Option<RunView>,
    listener: Listener,
    ways: BTreeMap<BudgetKey, Vec<String>>,
    decisions: usize,
}

/// Simulates `request` on `sim` and returns the result.
pub(super) async fn play(stage: &RehearsalCluster, request: &Request) -> Result<Played, Report> {
    let backends = &stage.backends;
    let facts = PlanInput::read(backends).await?;
    let policy = Policy { context: backends.settings.context.clone(), ..Policy::default() };
    let permit =
        grant(&policy, request, GuardInput::of(&facts.cluster), Confirmation::Flag { context: None })?;
    let store = stage.cluster.store().clone();
    let (stop, stopped) = oneshot::channel();
    let watch = tokio::spawn(RehearsalWatch::begin(&store).follow(store, stopped));
    let run = start(backends.clone(), plan(request, &facts), permit, OpId(1), true);
    let player = Player {
        backends,
        run,
        view: None,
        listener: Listener::default(),
        ways: BTreeMap::new(),
        decisions: 0,
    };
    let (listener, ways) = player.play().await;
    sleep(AFTER).await;
    // The watch may already have ended with the simulated cluster.
    let _ = stop.send(());
    let watch = watch.await.map_err(|error| Report::new(FailureKind::Unexpected, error.to_string()))?;
    let (unplaced, budgets) = watch.end();
    let (took, state) = listener.end().unwrap_or((LONGEST, RunState::Interrupted));
    let blocks = listener.blocks.into_iter();
    let blocks = blocks.map(|block| RehearsedBlock { avoid: avoid(&block, &ways), ..block });
    let mut blocks: Vec<RehearsedBlock> = blocks.filter(|block| !block.lasted.is_zero()).collect();
    blocks.sort_by_key(|block| block.at);
    Ok(Played { state, took, steps: listener.steps, blocks, unplaced, budgets, person: listener.person })
}

/// Suggests how to avoid `block`. If it resolved over time, suggests a pause during which the node would keep serving.
fn avoid(block: &RehearsedBlock, ways: &BTreeMap<BudgetKey, Vec<String>>) -> Vec<String> {
    let mut avoid = ways.get(&block.budget).cloned().unwrap_or_default();
    if block.ended && block.lasted >= NOTED {
        let (pause, node) = (brief(block.lasted), &block.node);
        avoid.push(format!("a pause of {pause} before {node}: it serves meanwhile"));
    } else if !block.ended && avoid.is_empty() {
        avoid.push(format!("{} tells all ways out", crate::cmd!("pitstop plan resolve {}", block.budget)));
    }
    avoid
}

impl Player<'_> {
    async fn play(mut self) -> (Listener, BTreeMap<BudgetKey, Vec<String>>) {
        let end = Instant::now() + LONGEST;
        let mut look = Instant::now() + LOOK;
        loop {
            tokio::select! {
                biased;
                event = self.run.events.recv() => match event {
                    Some(event) => self.hear(&event).await,
                    None => break,
                },
                () = sleep_until(look) => {
                    self.look_at_blocks().await;
                    look = Instant::now() + LOOK;
                }
            }
            if Instant::now() > end {
                self.run.cancel.cancel();
            }
        }
        (self.listener, self.ways)
    }

    async fn hear(&mut self, event: &RunEvent) {
        self.listener.hear(event);
        match &mut self.view {
            Some(view) => view.apply(event),
            None => self.view = RunView::begin(event),
        }
        if let RunChange::State {
            state: state @ (RunState::Waiting | RunState::Paused | RunState::Failed),
            ..
        } = &event.change
            && let Some(order) = self.decide(*state, event)
        {
            // The send fails only if the run has already ended.
            let _ = self.run.commands.send(order).await;
        }
    }

    /// Chooses the command that continues a waiting or failed run, and records any intervention that a person would
    /// have made.
    fn decide(&mut self, state: RunState, event: &RunEvent) -> Option<RunCommand> {
        let view = self.view.as_ref()?;
        let (own, current) = view.at_stake();
        let (whole, step) = (view.current()?, own.steps.get(current?)?);
        self.decisions += 1;
        if step.is_undo {
            return Some(RunCommand::Confirm(whole));
        }
        let (why, avoid) = match &step.state {
            StepState::Ended(Outcome::Failed(report), _) => (report.message.clone(), report.hint.clone()),
            _ => (own.held.clone().or_else(|| view.held.clone()).unwrap_or_default(), None),
        };
        let (node, kind) = (step.step.node.clone(), step.step.kind);
        let is_over = self.decisions > DECISIONS;
        let order = match state {
            _ if is_over => None,
            // Skip the failed node and continue with the others.
            RunState::Failed if view.kind == Kind::Roll && own.id != view.id => Some(RunCommand::Skip),
            RunState::Failed => None,
            _ => Some(RunCommand::Automatic),
        };
        if !why.is_empty() {
            self.listener.need(event.at, node, kind, why, avoid.into_iter().collect());
        }
        if order.is_none() {
            // Close the command channel so that the run ends in its failed state.
            self.run.commands = tokio::sync::mpsc::channel(1).0;
        }
        order
    }

    /// Looks up remedies for each PDB that has blocked for at least `BLOCK_THRESHOLD`.
    async fn look_at_blocks(&mut self) {
        let lasting = self.listener.lasting(clock::now()).filter(|(lasted, _)| *lasted >= NOTED);
        let found: Vec<(BudgetKey, Vec<String>)> =
            lasting.map(|(_, block)| (block.budget.clone(), block.pods.clone())).collect();
        for (budget, pods) in found {
            if self.ways.contains_key(&budget) {
                continue;
            }
            let names: Vec<String> =
                pods.iter().filter_map(|pod| Some(pod.split_once('/')?.1.to_owned())).collect();
            // A pod that has since been evicted needs no remedy.
            let Ok(analysis) = resolve::look(&self.backends.cluster, &budget, &names).await else { continue };
            let offers = analysis.offers.iter().filter(|offer| {
                BEFOREHAND.contains(&offer.remedy) && offer.conditions.iter().all(|one| one.met != Met::No)
            });
            let ways = offers.take(WAYS).map(|offer| format!("{}: {}", offer.remedy.name(), offer.title));
            self.ways.insert(budget, ways.collect());
        }
    }
}
