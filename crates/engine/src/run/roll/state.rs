//! The in-memory state of a roll: its active node runs, and what it remembers between two rounds of
//! scheduling.

use super::brakes::BrakeState;
use super::postponed::PostponedNodes;
use super::recheck::ResumeCheck;
use super::relapse::RelapseCheck;
use crate::context::roll_context::RollState;
use crate::plan::estimate::RoleEstimates;
use crate::run::driver::Run;
use crate::setup::plan_input::PlanInput;
use pitstop_domain::cluster::workload::apps::Application;
use pitstop_domain::run::policy::RollPhase;
use pitstop_domain::run::roll::Wait;
use pitstop_domain::{
    Failure, FailureKind, NodeName, Outcome, RunCommand, RunEvent, RunState, RunView, Stamp, StepState,
    StepView,
};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tokio::sync::mpsc::{Receiver, Sender, channel};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// What the roll does with a node run when it stops.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Disposition {
    /// Run to completion.
    Complete,
    /// Undo the run and move the node to the end of the queue, for the given reason.
    Postpone(String),
    /// Undo the run and exclude the node from the roll.
    Exclude,
    /// Undo the run because the roll is being aborted.
    Abort,
    /// Leave the run in its current state.
    Detach,
}

/// A handle to the run of one node.
pub(super) struct NodeRun {
    pub node: NodeName,
    /// The run's command channel. `None` before the run is spawned and after it is detached.
    pub commands: Option<Sender<RunCommand>>,
    pub cancel: CancellationToken,
    pub view: Option<RunView>,
    pub started: Instant,
    /// Whether an earlier process began the run, so that `started` is the time of the resume.
    pub is_resumed: bool,
    pub disposition: Disposition,
    /// Whether the run has been spawned. Until then, its plan input is being fetched.
    pub is_spawned: bool,
}

impl NodeRun {
    fn new(node: NodeName) -> Self {
        Self {
            node,
            commands: None,
            cancel: CancellationToken::new(),
            view: None,
            started: Instant::now(),
            is_resumed: false,
            disposition: Disposition::Complete,
            is_spawned: false,
        }
    }

    /// Returns the run's last reported state, or `Running` if it has reported none.
    pub fn state(&self) -> RunState {
        self.view.as_ref().map_or(RunState::Running, |view| view.state)
    }

    /// Returns whether the run is waiting for a decision.
    pub fn is_stuck(&self) -> bool {
        self.disposition == Disposition::Complete
            && matches!(self.state(), RunState::Failed | RunState::Waiting | RunState::Paused)
    }

    /// Sends a command to the run. Does nothing if the run has ended.
    pub async fn send_command(&self, command: RunCommand) {
        if let Some(commands) = &self.commands {
            let _ = commands.send(command).await;
        }
    }

    /// Makes the run undo its changes and records what happens to the node afterwards. A run that has not
    /// been spawned is cancelled.
    pub async fn undo(&mut self, disposition: Disposition) {
        self.disposition = disposition;
        if self.is_spawned {
            self.send_command(RunCommand::Abort).await;
        } else {
            self.cancel.cancel();
        }
    }

    /// Lets the run end in its current state once it needs a decision.
    pub fn detach(&mut self) {
        self.disposition = Disposition::Detach;
        self.commands = None;
    }

    /// Builds the failure for a run that did not succeed.
    pub fn to_failure(&self) -> Failure {
        // A failed undo takes precedence over the failure that caused it.
        let failed = self.last_failure().map(|(_, failure)| failure.kind);
        let of_goal = self.view.as_ref().and_then(|view| Some(view.goal_failure()?.kind));
        // A run with no failed step was held by a warning, which is classified like a failed check.
        let kind = of_goal.or(failed).unwrap_or(FailureKind::Denied);
        Failure::new(kind, format!("the node run for {} failed: {}", self.node, self.stop_reason()))
    }

    fn last_failure(&self) -> Option<(&StepView, &Failure)> {
        self.view.as_ref()?.steps.iter().rev().find_map(|step| match &step.state {
            StepState::Ended(Outcome::Failed(failure), _) => Some((step, failure)),
            _ => None,
        })
    }

    /// Returns a one-line explanation of why the run has stopped.
    pub fn stop_reason(&self) -> String {
        let Some(view) = &self.view else { return "no reason reported".to_owned() };
        if let Some(failure) = view.goal_failure() {
            return failure.to_string();
        }
        let has_undo_steps = view.steps.iter().any(|step| step.is_undo);
        if let (Some(reason), false) = (&view.held, has_undo_steps) {
            return reason.clone();
        }

        let failed = self.last_failure().map(|(step, failure)| {
            let undo = if step.is_undo { "could not undo " } else { "" };
            format!("{undo}{}: {failure}", step.step.kind.label())
        });
        if failed.is_none() && view.ended.is_some() && view.state == RunState::Aborted {
            return "it was aborted".to_owned();
        }

        let position =
            view.current().and_then(|position| view.steps.get(position)).map(|step| step.step.kind.label());
        failed.unwrap_or_else(|| format!("waiting at {}", position.unwrap_or("the end")))
    }
}

/// A message from a node run's task to the roll.
pub(super) enum NodeRunMessage {
    /// The result of fetching the run's plan input.
    Prepared(Box<Result<PlanInput, Failure>>),
    /// The run emitted an event.
    Event(Box<RunEvent>),
    /// The run's event stream has closed.
    Exited,
}

/// A node run message tagged with its step index.
type StepMessage = (usize, NodeRunMessage);

/// The node runs of a roll and the scheduler's state.
pub(super) struct NodeRuns {
    /// The active runs, by step index.
    pub active: BTreeMap<usize, NodeRun>,
    pub receiver: Receiver<StepMessage>,
    sender: Sender<StepMessage>,
    pub state: Arc<RollState>,
    /// Whether a node run has failed.
    pub has_failures: bool,
    /// The step that the user has confirmed to start next.
    pub confirmed: Option<usize>,
    /// Whether the workers after the canary may start.
    pub is_past_canary: bool,
    pub phase: RollPhase,
    /// Whether the request for a handover has been handled. It can also arrive during an abort.
    pub has_seen_handover: bool,
    /// Whether no more commands will arrive.
    pub is_abandoned: bool,
    /// Whether the scheduler must run on the next loop iteration.
    pub needs_scheduling: bool,
    /// When the roll began waiting on an external cause with no active run.
    pub idle_since: Option<Instant>,
    pub postponed: PostponedNodes,
    /// The `Unblock` command for the next run of each node that a remedy is being applied to.
    pub unblocked: BTreeMap<usize, RunCommand>,
    pub brakes: BrakeState,
    pub recheck: ResumeCheck,
    pub relapse: RelapseCheck,
    /// The applications in the warning in spite of which a user has confirmed the next node.
    pub passed_apps: BTreeSet<Application>,
    /// Whether a wrap-up has finished with the nodes that were in progress.
    pub has_returned_nodes: bool,
    /// When to next check whether a postponed node can be drained.
    pub recheck_at: Option<Stamp>,
    /// Historical duration estimates, loaded on first use.
    pub estimates: Option<RoleEstimates>,
    /// The status that was published last.
    pub wait_status: Option<WaitStatus>,
}

/// What a roll is waiting for.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct WaitStatus {
    pub wait: Wait,
    /// The step that a confirmation starts.
    pub next: Option<usize>,
}

impl NodeRuns {
    pub fn new() -> Self {
        let (sender, receiver) = channel(64);
        Self {
            active: BTreeMap::new(),
            receiver,
            sender,
            state: Arc::default(),
            has_failures: false,
            confirmed: None,
            is_past_canary: false,
            phase: RollPhase::Servicing,
            has_seen_handover: false,
            is_abandoned: false,
            needs_scheduling: true,
            idle_since: None,
            postponed: PostponedNodes::default(),
            unblocked: BTreeMap::new(),
            brakes: BrakeState::default(),
            recheck: ResumeCheck::NotNeeded,
            relapse: RelapseCheck::Due,
            passed_apps: BTreeSet::new(),
            has_returned_nodes: false,
            recheck_at: None,
            estimates: None,
            wait_status: None,
        }
    }

    /// Registers a node run and fetches its plan input in a background task, so that commands and other runs
    /// are handled meanwhile.
    pub fn prepare(
        &mut self,
        step: usize,
        node: NodeName,
        input: impl Future<Output = Result<PlanInput, Failure>> + Send + 'static,
    ) {
        self.state.add_active(&node);
        let child = NodeRun::new(node);
        let sender = self.sender.clone();
        let cancel = child.cancel.clone();
        self.active.insert(step, child);
        tokio::spawn(async move {
            let stopped = || Err(failure!(Cancelled, "stopped before the node run started"));
            let input = cancel.run_until_cancelled_owned(input).await.unwrap_or_else(stopped);
            let _ = sender.send((step, NodeRunMessage::Prepared(Box::new(input)))).await;
        });
    }

    /// Starts the handover and cancels the runs that have not been spawned. Spawned runs observe the shared
    /// handover token themselves.
    pub fn hand_over(&mut self) {
        self.has_seen_handover = true;
        if self.phase == RollPhase::Servicing {
            self.phase = RollPhase::HandingOver;
        }
        for child in self.active.values_mut().filter(|child| !child.is_spawned) {
            child.disposition = Disposition::Detach;
            child.cancel.cancel();
        }
    }

    /// Tracks a spawned run and forwards its events to the roll.
    pub fn attach(&mut self, step: usize, node: &NodeName, run: Run, disposition: Disposition) {
        let Run { commands, mut events, cancel, .. } = run;
        self.state.add_active(node);

        // A new run is already registered, because it was prepared.
        let resumed = || NodeRun { is_resumed: true, ..NodeRun::new(node.clone()) };
        let child = self.active.entry(step).or_insert_with(resumed);
        child.commands = Some(commands);
        child.cancel = cancel;
        child.is_spawned = true;
        child.disposition = disposition;

        let sender = self.sender.clone();
        tokio::spawn(async move {
            // If the receiver is gone, keep consuming events so that the run is unaffected.
            while let Some(event) = events.recv().await {
                let _ = sender.send((step, NodeRunMessage::Event(Box::new(event)))).await;
            }
            let _ = sender.send((step, NodeRunMessage::Exited)).await;
        });
    }

    /// Stops tracking a run that has ended or will not start.
    pub fn remove(&mut self, step: usize) -> Option<NodeRun> {
        let child = self.active.remove(&step)?;
        self.state.remove_active(&child.node);
        self.needs_scheduling = true;
        Some(child)
    }

    pub fn first_active(&self) -> Option<usize> {
        self.active.keys().next().copied()
    }

    /// Returns the step that is waiting for confirmation to start.
    pub fn next_step(&self) -> Option<usize> {
        self.wait_status.as_ref()?.next
    }

    /// Returns the first run that is waiting for a decision, preferring failed runs.
    pub fn first_stuck(&self) -> Option<(usize, &NodeRun)> {
        let stuck = self.active.iter().filter(|(_, child)| child.is_stuck());
        stuck.map(|(step, child)| (*step, child)).min_by_key(|(_, child)| child.state() != RunState::Failed)
    }
}
