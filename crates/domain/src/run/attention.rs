//! The one answer to whether a run needs someone. The console, the command line and a Job only deliver it.

use super::notice::{Cause, shorten, situation};
use super::plan::StepKind;
use super::policy::Attendance;
use super::progress::{
    EvictionStatus, Outcome, PodProgress, Progress, RunChange, RunEvent, RunState, RunView, StepState,
};
use super::roll::Brake;
use crate::base::ids::{BudgetKey, PodKey, RunId};
use crate::base::text::{pluralize, prefixed};
use crate::base::time::Stamp;
use crate::remedy::Waiting;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::time::Duration;

/// How long evictions may be refused without any progress before the drain counts as blocked, even if waiting
/// may help.
const PATIENCE: Duration = Duration::from_mins(5);
/// How long a stop must last to be reported, if it may end without a person.
const GRACE: Duration = Duration::from_secs(5);

/// How soon someone has to hear of a stop.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Urgency {
    /// The run has moved on, so the news cannot become outdated.
    News,
    /// The run has stopped on its own.
    Stopped,
    /// It cannot advance, but that may pass.
    Held,
    /// A step awaits its usual confirmation.
    Prompt,
    /// A user has paused the run.
    Requested,
}

impl Urgency {
    /// Returns how long the stop must last before it is reported, or `None` if `who` does not need to hear of
    /// it. `idle` is how long a user may take to answer a prompt.
    pub fn delay(self, who: Attendance, idle: Duration) -> Option<Duration> {
        match (self, who) {
            (Self::News, _) | (Self::Stopped, Attendance::User | Attendance::Flag) => Some(Duration::ZERO),
            // A Job resolves some stops itself, and reports others as its result.
            (Self::Held, _) | (_, Attendance::Job { .. }) => Some(GRACE),
            (Self::Prompt, Attendance::User) => Some(idle),
            (Self::Prompt | Self::Requested, _) => None,
        }
    }
}

/// What a front end does about an event.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Alert {
    /// Cancels the previous alert if it has not been delivered.
    Withdraw,
    Raise {
        cause: Cause,
        urgency: Urgency,
        text: String,
    },
}

/// The pods that keep the drains of a run from finishing.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BlockedDrain {
    pub pods: usize,
    /// How many of them are stuck terminating, which no PDB causes.
    #[serde(default)]
    pub terminating: usize,
    /// The PDBs that block the pods. Those for which waiting helps come last.
    pub budgets: Vec<BudgetKey>,
}

impl BlockedDrain {
    fn add(&mut self, progress: &Progress) {
        let is_held = |pod: &&PodProgress| {
            pod.status <= EvictionStatus::Stuck
                || pod.status == EvictionStatus::Waiting && pod.budget.is_some()
        };

        for pod in progress.pods.iter().filter(is_held) {
            self.pods += 1;
            self.terminating += usize::from(pod.status == EvictionStatus::Stuck);
            if let Some(budget) = pod.budget.as_ref().filter(|budget| !self.budgets.contains(budget)) {
                self.budgets.push(budget.clone());
            }
        }

        self.budgets.sort_by_key(|key| {
            progress.waits.iter().any(|wait| wait.budget == *key && wait.waiting == Waiting::Helps)
        });
    }

    /// Describes the block, as in `8 pods blocked by PDBs`.
    pub fn describe(&self) -> String {
        let blocked = pluralize(self.pods.saturating_sub(self.terminating).max(1), "pod");
        let blocked = match self.budgets.as_slice() {
            [] if self.terminating > 0 => {
                return format!("{} stuck in Terminating", pluralize(self.terminating, "pod"));
            }
            [] => format!("{blocked} cannot be evicted"),
            [budget] => format!("{blocked} blocked by PDB {budget}"),
            _ => format!("{blocked} blocked by PDBs"),
        };
        match self.terminating {
            0 => blocked,
            count => format!("{blocked}, {count} stuck in Terminating"),
        }
    }
}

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
    pub drain: Option<BlockedDrain>,
    /// The pod that blocks a drain.
    pod: Option<PodKey>,
}

/// A stop for which an alert has been raised.
#[derive(Debug, Clone)]
struct Raised {
    obstacle: Obstacle,
    step: (RunId, Option<usize>),
    urgency: Urgency,
    at: Stamp,
}

/// Follows the events of one run.
#[derive(Debug, Clone, Default)]
pub struct AttentionTracker {
    raised: Option<Raised>,
    /// The reasons that were reported for postponing nodes. A retry usually meets the same one.
    postponements: BTreeSet<String>,
    attention: Option<Attention>,
    /// When a step last started, ended or completed one of its items.
    last_progress: Stamp,
    /// The number of items, such as pods, that the running steps have completed.
    completed_items: u64,
}

impl AttentionTracker {
    /// Returns the alerts for `event`, which `run` must already include. Each stop is raised once.
    pub fn apply(&mut self, run: &RunView, event: &RunEvent) -> Vec<Alert> {
        self.assess(run, event);

        let mut alerts = Vec::new();
        // A roll may service other nodes for hours before it stops at a postponed one.
        if let RunChange::Queued { postponed: Some(_), why, .. } = &event.change
            && !why.is_empty()
            && self.postponements.insert(why.clone())
        {
            alerts.push(Alert::Raise { cause: Cause::NeedsYou, urgency: Urgency::News, text: shorten(why) });
        }

        let Some(attention) = self.attention.as_ref().filter(|it| it.obstacle != Obstacle::Postponed) else {
            alerts.extend(self.raised.take().map(|_| Alert::Withdraw));
            return alerts;
        };

        let urgency = urgency_of(run, attention.obstacle);
        let is_known = self.raised.as_ref().is_some_and(|raised| {
            // A stop consists of several events, of which the first may not show how urgent it is.
            let is_final = raised.urgency == urgency
                || raised.urgency == Urgency::Stopped
                || event.at.since(raised.at) >= GRACE;
            raised.obstacle == attention.obstacle && raised.step == attention.step && is_final
        });

        if !is_known {
            self.raised = Some(Raised {
                obstacle: attention.obstacle,
                step: attention.step.clone(),
                urgency,
                at: event.at,
            });
            alerts.push(Alert::Withdraw);
            alerts.extend(self.raise(run, attention, urgency));
        }
        alerts
    }

    fn raise(&self, run: &RunView, attention: &Attention, urgency: Urgency) -> Option<Alert> {
        let stopped =
            active_runs(run).into_iter().find(|active| active.id == attention.step.0).unwrap_or(run);
        let reason = attention.reason.as_deref().filter(|reason| !reason.is_empty());

        // A node that is out of service is always reported.
        let is_harmless = attention.obstacle == Obstacle::Waiting && !stopped.has_completed(StepKind::Cordon);
        if is_harmless && reason.is_some_and(|reason| self.postponements.iter().any(|it| it.contains(reason)))
        {
            return None;
        }

        let cause = if attention.obstacle == Obstacle::Failed { Cause::Failed } else { Cause::NeedsYou };
        Some(Alert::Raise { cause, urgency, text: situation(stopped) + &prefixed(": ", reason.map(shorten)) })
    }

    fn assess(&mut self, run: &RunView, event: &RunEvent) {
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

    pub fn attention(&self) -> Option<&Attention> {
        self.attention.as_ref()
    }

    pub fn last_progress(&self) -> Stamp {
        self.last_progress
    }
}

/// Returns the node runs that are in progress or, if there are none, `run` itself.
pub fn active_runs(run: &RunView) -> Vec<&RunView> {
    let node_runs = run.roll.iter().flat_map(|roll| roll.running(run));
    let children: Vec<&RunView> = node_runs.filter_map(|node_run| node_run.child.as_deref()).collect();
    if children.is_empty() { vec![run] } else { children }
}

fn urgency_of(run: &RunView, obstacle: Obstacle) -> Urgency {
    let is_held = run.held.is_some() || run.decision_target().0.held.is_some();
    match obstacle {
        Obstacle::Blocked | Obstacle::Postponed => Urgency::Held,
        _ if run.brake().is_some() => Urgency::Stopped,
        Obstacle::Paused => Urgency::Requested,
        Obstacle::Waiting if !is_held => Urgency::Prompt,
        // A roll that is still running may postpone the node.
        Obstacle::Waiting | Obstacle::Failed if run.state == RunState::Running => Urgency::Held,
        Obstacle::Waiting | Obstacle::Failed => Urgency::Stopped,
    }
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
    Some(Attention { obstacle, step: (target.id.clone(), step), reason, drain: None, pod: None })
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
        drain: None,
        pod: None,
    })
}

/// Returns whether the pod of an earlier block is still waiting for its eviction. Its status varies with each
/// attempt.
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
    let mut first = None;
    let mut drain = BlockedDrain::default();
    for run in active_runs(run) {
        let Some(index) = run.current() else { continue };
        let step = run.steps.get(index).filter(|step| matches!(step.state, StepState::Running(_)));
        if let Some(progress) = step.and_then(|step| step.progress.as_ref())
            && let Some(pod) = blocking_pod(progress, is_stalled)
        {
            drain.add(progress);
            first.get_or_insert((run.id.clone(), index, pod));
        }
    }

    let (id, index, PodProgress { pod, budget, reason, .. }) = first?;
    Some(Attention {
        obstacle: Obstacle::Blocked,
        step: (id, Some(index)),
        reason: Some(format!("{pod} is blocked{}: {reason}", prefixed(" by PDB ", budget.as_ref()))),
        drain: Some(drain),
        pod: Some(pod.clone()),
    })
}

/// A pod for which waiting may not help counts only once nothing else moves.
fn blocking_pod(progress: &Progress, is_stalled: bool) -> Option<&PodProgress> {
    let is_moving = progress
        .pods
        .iter()
        .any(|pod| matches!(pod.status, EvictionStatus::Evicting | EvictionStatus::Terminating));
    let is_doubtful =
        |pod: &PodKey| progress.waits.iter().any(|wait| wait.pod == *pod && wait.waiting != Waiting::Helps);
    progress.pods.iter().find(|entry| match entry.status {
        EvictionStatus::Blocked | EvictionStatus::Stuck => true,
        EvictionStatus::Waiting => is_stalled || !is_moving && is_doubtful(&entry.pod),
        _ => false,
    })
}
