//! Derives from a run's events where it stands, when it last progressed and whether it needs attention.

use crate::domain::base::text::prefixed;
use crate::domain::run::progress::{EvictionStatus, PodProgress};
use crate::domain::run::roll::Brake;
use crate::domain::{Kind, Outcome, PodKey, RunChange, RunEvent, RunId, RunState, RunView, Stamp, StepState};
use std::time::Duration;

/// How long evictions may be refused without any progress before the drain counts as blocked, even if waiting may help.
const PATIENCE: Duration = Duration::from_mins(5);

/// The reason why a run does not advance.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Obstacle {
    /// A pod cannot be evicted or does not terminate.
    Blocked,
    /// A roll has postponed a node, and has no other to service in the meantime.
    Postponed,
    /// The run awaits a confirmation.
    Waiting,
    Paused,
    /// A step failed, and the run awaits a decision.
    Failed,
}

/// A stop that a person may have to resolve.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Attention {
    pub obstacle: Obstacle,
    /// The run that stopped, which in a roll can be a node run, and its step.
    pub step: (RunId, Option<usize>),
    pub reason: Option<String>,
    /// The pod that blocks a drain.
    pod: Option<PodKey>,
}

/// The state of a runner's run.
#[derive(Debug, Default)]
pub struct Tracker {
    run: Option<RunView>,
    attention: Option<Attention>,
    /// When a step last started, ended or completed one of its items.
    last_progress: Stamp,
    /// The number of items, such as pods, that the running steps have completed.
    completed_items: u64,
}

impl Tracker {
    /// Updates the state with the run's next event.
    pub fn apply(&mut self, event: &RunEvent) {
        // A roll that first selects its nodes is planned twice.
        match (RunView::from_first_event(event), &mut self.run) {
            (Some(run), _) => self.run = Some(run),
            (None, Some(run)) => run.apply(event),
            (None, None) => {}
        }
        let Some(run) = &self.run else { return };
        let steps = active_runs(run).into_iter().filter_map(|run| run.steps.get(run.current()?));
        let completed_items: u64 = steps.filter_map(|step| step.progress.as_ref()?.done).sum();
        if is_step_boundary(event) || completed_items > self.completed_items {
            self.last_progress = event.at;
        }
        self.completed_items = completed_items;
        let is_stalled = event.at.since(self.last_progress) >= PATIENCE;
        let previous = self.attention.take();
        if run.ended.is_none() {
            self.attention = find_decision(run)
                .or_else(|| find_block(run, is_stalled))
                .or_else(|| previous.filter(|previous| is_being_retried(run, previous)))
                .or_else(|| find_postponed(run));
        }
    }

    /// Returns the run, once its first event has arrived.
    pub fn run(&self) -> Option<&RunView> {
        self.run.as_ref()
    }

    /// Returns the run, unless it is a roll that has not selected any nodes.
    pub fn planned_run(&self) -> Option<&RunView> {
        self.run().filter(|run| run.roll.is_some() || run.kind != Kind::Roll)
    }

    pub fn attention(&self) -> Option<&Attention> {
        self.attention.as_ref()
    }

    pub fn last_progress(&self) -> Stamp {
        self.last_progress
    }
}

/// Returns the node runs that are in progress or, if there are none, `run` itself.
pub(super) fn active_runs(run: &RunView) -> Vec<&RunView> {
    let node_runs = run.roll.iter().flat_map(|roll| roll.running(run));
    let children: Vec<&RunView> = node_runs.filter_map(|node_run| node_run.child.as_deref()).collect();
    if children.is_empty() { vec![run] } else { children }
}

fn is_step_boundary(event: &RunEvent) -> bool {
    match &event.change {
        RunChange::Child { child, .. } => is_step_boundary(child),
        RunChange::Planned { .. }
        | RunChange::Resumed { .. }
        | RunChange::StepStarted { .. }
        | RunChange::StepEnded { .. } => true,
        _ => false,
    }
}

/// Returns the decision that the run, or one of its node runs, is waiting for.
fn find_decision(run: &RunView) -> Option<Attention> {
    let (target, step) = run.decision_target();
    let is_braked = run.roll.as_ref().is_some_and(|roll| roll.brake == Some(Brake::Paused));
    let obstacle = match target.state {
        RunState::Failed => Obstacle::Failed,
        _ if is_braked => Obstacle::Paused,
        RunState::Waiting => Obstacle::Waiting,
        RunState::Paused if target.held.is_some() && run.paused_by.is_none() => Obstacle::Waiting,
        RunState::Paused => Obstacle::Paused,
        _ => return None,
    };
    let paced = target.roll.as_ref().map(|roll| roll.paced.clone()).filter(|text| !text.is_empty());
    let reason = match step.and_then(|step| target.steps.get(step)).map(|view| &view.state) {
        Some(StepState::Ended(Outcome::Failed(failure), _)) => Some(failure.to_line()),
        _ => target.held.clone().or(paced),
    };
    Some(Attention { obstacle, step: (target.id.clone(), step), reason, pod: None })
}

/// Returns the postponed node that an idle roll is waiting for.
fn find_postponed(run: &RunView) -> Option<Attention> {
    let roll =
        run.roll.as_ref().filter(|roll| !roll.paced.is_empty() && roll.running(run).next().is_none())?;
    let queued = || roll.queue.iter().filter_map(|step| roll.node_run(*step));
    // No node of a later group starts before this one is complete.
    let group = queued().map(|node_run| node_run.group).min()?;
    let mut candidates = queued().filter(|node_run| node_run.group == group);
    let step = candidates.clone().next()?.step;
    candidates.all(|node_run| node_run.put_off.is_some()).then(|| Attention {
        obstacle: Obstacle::Postponed,
        step: (run.id.clone(), Some(step)),
        reason: Some(roll.paced.clone()),
        pod: None,
    })
}

/// Returns whether the pod of an earlier block is still waiting for its eviction. Its status varies with each attempt.
fn is_being_retried(run: &RunView, block: &Attention) -> bool {
    let (Some(pod), (id, Some(index))) = (&block.pod, &block.step) else { return false };
    let run = active_runs(run).into_iter().find(|run| run.id == *id);
    let step =
        run.and_then(|run| run.steps.get(*index)).filter(|step| matches!(step.state, StepState::Running(_)));
    let is_retried = |entry: &PodProgress| {
        entry.pod == *pod && matches!(entry.status, EvictionStatus::Waiting | EvictionStatus::Evicting)
    };
    let progress = step.and_then(|step| step.progress.as_ref());
    progress.is_some_and(|progress| progress.pods.is_empty() || progress.pods.iter().any(is_retried))
}

/// Returns the pod that blocks a drain.
fn find_block(run: &RunView, is_stalled: bool) -> Option<Attention> {
    let is_blocking = |entry: &&PodProgress| match entry.status {
        EvictionStatus::Blocked | EvictionStatus::Stuck => true,
        EvictionStatus::Waiting => is_stalled,
        _ => false,
    };
    active_runs(run).into_iter().find_map(|run| {
        let index = run.current()?;
        let step = run.steps.get(index).filter(|step| matches!(step.state, StepState::Running(_)))?;
        let PodProgress { pod, budget, reason, .. } =
            step.progress.as_ref()?.pods.iter().find(is_blocking)?;
        Some(Attention {
            obstacle: Obstacle::Blocked,
            step: (run.id.clone(), Some(index)),
            reason: Some(format!("{pod} is blocked{}: {reason}", prefixed(" by PDB ", budget.as_ref()))),
            pod: Some(pod.clone()),
        })
    })
}
