//! The in-memory state of a roll: its active node runs, the pauses between them and the canary.

use super::estimate::ExpectedPaces;
use super::put_off::PutOff;
use super::recheck::ResumeCheck;
use crate::domain::ids::NodeName;
use crate::domain::plan::StepKind;
use crate::domain::report::{FailureKind, Report};
use crate::domain::roll::{PauseRole, RollGroup, RollView};
use crate::domain::run::{Outcome, RunCommand, RunEvent, RunState, RunView, StepState, StepView};
use crate::domain::time::Stamp;
use crate::engine::driver::Run;
use crate::engine::facts::PlanInput;
use crate::engine::roll_context::RollState;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tokio::sync::mpsc::{Receiver, Sender, channel};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// What the roll does with a node run when it stops.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum TurnAim {
    /// Run to completion.
    Carry,
    /// Undo the run and move the node to the end of the queue, for the given reason.
    Postpone(String),
    /// Undo the run and exclude the node from the roll.
    LeaveOut,
    /// Undo the run because the roll is being aborted.
    Abort,
    /// Leave the run in its current state.
    Leave,
}

/// A handle to the run of one node.
pub(super) struct NodeRun {
    pub node: NodeName,
    /// The run's command channel. `None` before the run is spawned and after it is detached.
    pub commands: Option<Sender<RunCommand>>,
    pub cancel: CancellationToken,
    pub view: Option<RunView>,
    pub began: Instant,
    pub aim: TurnAim,
    /// Whether the run has been spawned. Until then, its plan input is being fetched.
    pub is_begun: bool,
}

impl NodeRun {
    fn new(node: NodeName) -> Self {
        Self {
            node,
            commands: None,
            cancel: CancellationToken::new(),
            view: None,
            began: Instant::now(),
            aim: TurnAim::Carry,
            is_begun: false,
        }
    }

    /// Returns the run's last reported state, or `Running` if it has reported none.
    pub fn state(&self) -> RunState {
        self.view.as_ref().map_or(RunState::Running, |view| view.state)
    }

    /// Returns whether the run is waiting for a decision.
    pub fn is_stuck(&self) -> bool {
        self.aim == TurnAim::Carry
            && matches!(self.state(), RunState::Failed | RunState::Waiting | RunState::Paused)
    }

    /// Returns whether the run has sent an irreversible request, such as a reboot.
    pub fn has_asked(&self) -> bool {
        self.view.as_ref().is_some_and(|view| view.steps.iter().any(|step| step.asked))
    }

    /// Returns whether the post-drain cluster validation has started. From then on, a failure concerns all nodes.
    pub fn is_validated(&self) -> bool {
        let is_begun = |step: &StepView| step.step.kind == StepKind::Components && step.attempts > 0;
        self.view.as_ref().is_some_and(|view| view.steps.iter().any(is_begun))
    }

    /// Sends a command to the run. Does nothing if the run has ended.
    pub async fn tell(&self, order: RunCommand) {
        if let Some(commands) = &self.commands {
            let _ = commands.send(order).await;
        }
    }

    /// Makes the run undo its changes and records what happens to the node afterwards. A run that has not been spawned
    /// is cancelled.
    pub async fn put_back(&mut self, aim: TurnAim) {
        self.aim = aim;
        if self.is_begun {
            self.tell(RunCommand::Abort).await;
        } else {
            self.cancel.cancel();
        }
    }

    /// Builds the failure for a run that did not succeed.
    pub fn end(&self) -> Report {
        // A failed undo takes precedence over the failure that caused it.
        let failed =
            self.view.iter().flat_map(|view| view.steps.iter().rev()).find_map(|step| match &step.state {
                StepState::Ended(Outcome::Failed(report), _) => Some(report.kind),
                _ => None,
            });
        // A run with no failed step was held by a warning, which is classified like a failed check.
        let kind = failed.unwrap_or(FailureKind::Denied);
        Report::new(kind, format!("the run of {} did not end well: {}", self.node, self.trouble()))
    }

    /// Returns a one-line explanation of why the run has stopped.
    pub fn trouble(&self) -> String {
        let Some(view) = &self.view else { return "it does not say why".to_owned() };
        let is_undone = view.steps.iter().any(|step| step.is_undo);
        if let (Some(why), false) = (&view.held, is_undone) {
            return why.clone();
        }
        let failed = view.steps.iter().rev().find_map(|step| match &step.state {
            StepState::Ended(Outcome::Failed(report), _) => {
                let undo = if step.is_undo { "it could not be undone: " } else { "" };
                Some(format!("{undo}{}: {}", step.step.kind.label(), report.line()))
            }
            _ => None,
        });
        if failed.is_none() && view.ended.is_some() && view.state == RunState::Aborted {
            return "it was aborted".to_owned();
        }
        let at = view.current().and_then(|at| view.steps.get(at)).map(|step| step.step.kind.label());
        failed.unwrap_or_else(|| format!("it waits at {}", at.unwrap_or("its end")))
    }
}

/// A message from a node run's task to the roll.
pub(super) enum TurnResult {
    /// The result of fetching the run's plan input.
    Facts(Box<Result<PlanInput, Report>>),
    /// The run emitted an event.
    Told(Box<RunEvent>),
    /// The run's event stream has closed.
    Over,
}

/// A node run message tagged with its step index.
type TurnMessage = (usize, TurnResult);

/// The node runs of a roll and the scheduler's state.
pub(super) struct Turns {
    /// The active runs, by step index.
    pub active: BTreeMap<usize, NodeRun>,
    pub heard: Receiver<TurnMessage>,
    ears: Sender<TurnMessage>,
    pub siblings: Arc<RollState>,
    /// The steps whose node run failed.
    pub failed: BTreeSet<usize>,
    /// The step that the user has confirmed to start next.
    pub confirmed: Option<usize>,
    /// Whether the workers after the canary may start.
    pub is_released: bool,
    /// Whether the roll is being aborted. No new run starts.
    pub is_ending: bool,
    /// Whether the roll is being handed over to another process. No new run starts, and each active run stops after its
    /// current step.
    pub is_handing: bool,
    /// Whether the scheduler must run on the next loop iteration.
    pub is_due: bool,
    /// When the roll began waiting on an external cause with no active run.
    pub idle: Option<Instant>,
    pub put_off: PutOff,
    pub recheck: ResumeCheck,
    /// When to next check whether a postponed node can be drained.
    pub glance: Option<Stamp>,
    /// Historical duration estimates, loaded on first use.
    pub expected: Option<ExpectedPaces>,
    /// The last published wait status: its message, its end time and the step awaiting confirmation.
    pub paced: Option<(String, Option<Stamp>, Option<usize>)>,
}

impl Turns {
    pub fn new() -> Self {
        let (ears, heard) = channel(64);
        Self {
            active: BTreeMap::new(),
            heard,
            ears,
            siblings: Arc::default(),
            failed: BTreeSet::new(),
            confirmed: None,
            is_released: false,
            is_ending: false,
            is_handing: false,
            is_due: true,
            idle: None,
            put_off: PutOff::default(),
            recheck: ResumeCheck::NotNeeded,
            glance: None,
            expected: None,
            paced: None,
        }
    }

    /// Registers a node run and fetches its plan input in a background task, so that commands and other runs are
    /// handled meanwhile.
    pub fn prepare(
        &mut self,
        step: usize,
        node: NodeName,
        facts: impl Future<Output = Result<PlanInput, Report>> + Send + 'static,
    ) {
        self.siblings.enter(&node);
        let child = NodeRun::new(node);
        let (ears, cancel) = (self.ears.clone(), child.cancel.clone());
        self.active.insert(step, child);
        tokio::spawn(async move {
            let stopped = || Err(Report::new(FailureKind::Cancelled, "stopped before the turn began"));
            let facts = cancel.run_until_cancelled_owned(facts).await.unwrap_or_else(stopped);
            let _ = ears.send((step, TurnResult::Facts(Box::new(facts)))).await;
        });
    }

    /// Starts the handover and cancels the runs that have not been spawned. Spawned runs observe the shared handover
    /// token themselves.
    pub fn hand_over(&mut self) {
        self.is_handing = true;
        for child in self.active.values_mut().filter(|child| !child.is_begun) {
            child.aim = TurnAim::Leave;
            child.cancel.cancel();
        }
    }

    /// Tracks a spawned run and forwards its events to the roll.
    pub fn admit(&mut self, step: usize, node: &NodeName, run: Run, aim: TurnAim) {
        let Run { commands, mut events, cancel, .. } = run;
        self.siblings.enter(node);
        let child = self.active.entry(step).or_insert_with(|| NodeRun::new(node.clone()));
        (child.commands, child.cancel, child.is_begun) = (Some(commands), cancel, true);
        child.aim = aim;
        let ears = self.ears.clone();
        tokio::spawn(async move {
            // If the receiver is gone, keep consuming events so that the run is unaffected.
            while let Some(event) = events.recv().await {
                let _ = ears.send((step, TurnResult::Told(Box::new(event)))).await;
            }
            let _ = ears.send((step, TurnResult::Over)).await;
        });
    }

    /// Stops tracking a run that has ended or will not start.
    pub fn dismiss(&mut self, step: usize) -> Option<NodeRun> {
        let child = self.active.remove(&step)?;
        self.siblings.leave(&child.node);
        self.is_due = true;
        Some(child)
    }

    /// Returns the first run that is waiting for a decision, preferring failed runs.
    pub fn stuck(&self) -> Option<(usize, &NodeRun)> {
        let of = |wanted: fn(RunState) -> bool| {
            self.active.iter().find(move |(_, child)| child.is_stuck() && wanted(child.state()))
        };
        of(|state| state == RunState::Failed).or_else(|| of(|_| true)).map(|(step, child)| (*step, child))
    }
}

/// The pauses after finished nodes that have not elapsed yet.
pub(super) struct Pauses {
    /// The end of the pause for each worker.
    pub nodes: BTreeMap<NodeName, Stamp>,
    /// The end of the latest control-plane pause. No other node starts before then.
    pub control_plane: Option<Stamp>,
}

/// Returns the pauses that are still in effect at `now`.
pub(super) fn rests(roll: &RollView, now: Stamp) -> Pauses {
    let mut rests = Pauses { nodes: BTreeMap::new(), control_plane: None };
    // No pause follows a node that was not serviced.
    for turn in roll.turns.iter().filter(|turn| turn.began.is_some() && turn.run.is_some()) {
        let Some(ended) = turn.ended else { continue };
        let role = turn.group.role();
        let until = ended.plus(roll.options.interval(role));
        if until <= now {
            continue;
        }
        if role == PauseRole::ControlPlane {
            rests.control_plane = rests.control_plane.max(Some(until));
        } else {
            rests.nodes.insert(turn.node.clone(), until);
        }
    }
    rests
}

/// A canary node that has finished.
pub(super) struct Canary {
    pub node: NodeName,
    /// The end of the pause that follows the canary.
    pub until: Stamp,
    /// Whether the canary finished without warnings.
    pub is_green: bool,
}

/// Returns the canary, or `None` if there is none or it has not succeeded.
pub(super) fn canary(roll: &RollView, view: &RunView) -> Option<Canary> {
    let turn = roll.turns.iter().find(|turn| turn.group == RollGroup::Canary)?;
    let is_green = match &view.steps.get(turn.step)?.state {
        StepState::Ended(Outcome::Done(_), _) => true,
        StepState::Ended(Outcome::Warned(_), _) => false,
        _ => return None,
    };
    let pause = roll.options.canary_pause.max(roll.options.node_interval);
    Some(Canary { node: turn.node.clone(), until: turn.ended?.plus(pause), is_green })
}
