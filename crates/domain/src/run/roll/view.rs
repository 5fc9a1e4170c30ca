//! The state of a roll, built from its events: which nodes are done, running, queued or stuck.

use super::{Brake, ExcludedNode, PauseRole, RollGroup, RollOptions};
use crate::base::ids::{NodeName, RunId};
use crate::base::text::join;
use crate::base::time::Stamp;
use crate::health::gate::GateId;
use crate::run::change::PatchState;
use crate::run::kinds::Kind;
use crate::run::plan::{Plan, StepKind};
use crate::run::progress::{
    Outcome, RunChange, RunCommand, RunEvent, RunState, RunView, StepState, StepView,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::time::Duration;

/// The state of one node's run within a roll.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeRunView {
    /// The index of the node's step in the roll's plan.
    pub step: usize,
    pub node: NodeName,
    pub group: RollGroup,
    pub zone: Option<String>,
    pub run: Option<RunId>,
    /// The view of the node's run. It is dropped once the run succeeds without leftover changes.
    pub child: Option<Box<RunView>>,
    /// How many times the node was moved to the end of the queue.
    pub postponed: u32,
    /// When the node was last postponed, if its run had already started by then.
    pub put_off: Option<Stamp>,
    pub began: Option<Stamp>,
    pub ended: Option<Stamp>,
    /// Whether the user skipped the node. Its changes are undone and it is not queued again.
    #[serde(default)]
    pub left_out: bool,
    /// The state of the node's patch command, kept after `child` is dropped.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub patch: Option<PatchState>,
    /// Whether the node still needed a reboot after its run.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub still_needs_reboot: bool,
    /// When the node was sent its reboot request, and when it was Ready again. A quick reboot never shows in
    /// its status.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub down: Option<(Stamp, Option<Stamp>)>,
    /// When the node's applications had recovered, and when the wait for their owners ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner_wait: Option<(Stamp, Option<Stamp>)>,
}

impl NodeRunView {
    fn track_outage(&mut self, event: &RunEvent) {
        let kind = |step: usize| Some(self.child.as_ref()?.steps.get(step)?.step.kind);
        match &event.change {
            RunChange::RequestSent { step, is_withdrawn } if kind(*step) == Some(StepKind::Reboot) => {
                self.down = (!is_withdrawn).then_some((event.at, None));
            }
            RunChange::StepStarted { step, .. } if kind(*step) == Some(StepKind::Verify) => {
                if let Some((_, back)) = &mut self.down {
                    back.get_or_insert(event.at);
                }
            }
            _ => {}
        }
    }

    fn track_owner_wait(&mut self, event: &RunEvent) {
        let is_recovery = |step: usize| {
            let view = self.child.as_ref().and_then(|run| run.steps.get(step));
            view.is_some_and(|view| view.step.kind == StepKind::WorkloadRecovery)
        };
        match &event.change {
            RunChange::StepStarted { step, .. } if is_recovery(*step) => self.owner_wait = None,
            RunChange::GateRead { step, gate }
                if is_recovery(*step)
                    && gate.name == GateId::Applications
                    && gate.verdict.allows_progress() =>
            {
                self.owner_wait = Some((event.at, None));
            }
            RunChange::StepEnded { step, .. } if is_recovery(*step) => {
                if let Some((_, ended)) = &mut self.owner_wait {
                    *ended = Some(event.at);
                }
            }
            _ => {}
        }
    }

    /// Returns how much of the pause after the node has passed in its wait for owners.
    pub fn pause_served(&self) -> Duration {
        match self.owner_wait {
            Some((recovered, Some(ended))) => ended.since(recovered),
            Some((_, None)) | None => Duration::ZERO,
        }
    }

    /// Returns when a pause of this length after the node ends, or `None` until the node has.
    pub fn pause_end(&self, pause: Duration) -> Option<Stamp> {
        Some(self.ended?.plus(pause.saturating_sub(self.pause_served())))
    }

    /// Returns whether the node's step has ended and its run needs no further attention.
    pub fn is_finished(&self) -> bool {
        self.ended.is_some() && self.child.is_none()
    }

    /// Returns whether the node's run succeeded or was not needed.
    fn is_done(&self, run: &RunView) -> bool {
        let state = run.steps.get(self.step).map(|step| &step.state);
        state.is_some_and(|state| state.is_done() || state.is_done_or_skipped() && !self.left_out)
    }

    /// Returns whether the node's run is still open but has failed, is paused or awaits confirmation.
    pub fn is_stuck(&self) -> bool {
        self.child.as_ref().is_some_and(|child| {
            child.ended.is_none()
                && matches!(child.state, RunState::Failed | RunState::Waiting | RunState::Paused)
        })
    }
}

const MAX_LISTED_NODES: usize = 5;

/// The progress of a roll.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RollView {
    pub options: RollOptions,
    /// The run of each node, in planned order.
    #[serde(rename = "turns")]
    pub node_runs: Vec<NodeRunView>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub left_alone: Vec<ExcludedNode>,
    /// The step indices of the queued nodes, next first.
    pub queue: Vec<usize>,
    /// What the roll is waiting for before the next node. Empty if it only waits for running nodes.
    pub paced: String,
    /// When the current wait ends, if known.
    pub until: Option<Stamp>,
    /// The step index of the node that a confirmation starts.
    pub next: Option<usize>,
    /// The brake that the roll is waiting on. Only a person may release it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub brake: Option<Brake>,
}

impl RollView {
    /// Creates the initial view, or returns `None` if `plan` is not a roll.
    pub fn from_plan(plan: &Plan) -> Option<Self> {
        if plan.kind != Kind::Roll || plan.is_query() {
            return None;
        }
        let roll = plan.roll.as_ref()?;
        let steps = plan.steps.iter().enumerate().filter(|(_, step)| step.kind == StepKind::NodeRun);
        let node_runs: Vec<NodeRunView> = steps
            .zip(&roll.nodes)
            .map(|((step, _), entry)| NodeRunView {
                step,
                node: entry.node.clone(),
                group: entry.group,
                zone: entry.zone.clone(),
                ..NodeRunView::default()
            })
            .collect();

        Some(Self {
            options: roll.options.clone(),
            queue: node_runs.iter().map(|entry| entry.step).collect(),
            node_runs,
            left_alone: roll.left_alone.clone(),
            paced: String::new(),
            until: None,
            next: None,
            brake: None,
        })
    }

    /// Returns the node run at the given step index.
    pub fn node_run(&self, step: usize) -> Option<&NodeRunView> {
        self.node_runs.get(self.position(step)?)
    }

    fn node_run_mut(&mut self, step: usize) -> Option<&mut NodeRunView> {
        self.position(step).and_then(|position| self.node_runs.get_mut(position))
    }

    fn position(&self, step: usize) -> Option<usize> {
        self.node_runs.binary_search_by_key(&step, |node_run| node_run.step).ok()
    }

    /// Returns the node runs that are in progress.
    pub fn running<'r>(&'r self, run: &'r RunView) -> impl Iterator<Item = &'r NodeRunView> {
        self.node_runs.iter().filter(|node_run| {
            run.steps.get(node_run.step).is_some_and(|view| matches!(view.state, StepState::Running(_)))
        })
    }

    /// Returns the numbers of completed and total nodes in `group`, or in all groups if it is `None`.
    pub fn progress(&self, run: &RunView, group: Option<RollGroup>) -> (usize, usize) {
        let in_group = |node_run: &&NodeRunView| group.is_none_or(|group| node_run.group == group);
        let is_done = |node_run: &&NodeRunView| node_run.is_done(run);
        let all = self.node_runs.iter().filter(in_group);
        (all.clone().filter(is_done).count(), all.count())
    }

    /// Summarizes the progress by role, listing unfinished and untouched nodes.
    pub fn progress_summary(&self, run: &RunView) -> String {
        let summarize = |role: PauseRole| {
            let all: Vec<_> =
                self.node_runs.iter().filter(|node_run| node_run.group.role() == role).collect();
            let open: Vec<_> = all.iter().filter(|node_run| !node_run.is_done(run)).collect();
            let mut text = format!("{role}: {} of {} done", all.len() - open.len(), all.len());
            for (has_begun, label) in [(true, "not finished"), (false, "not started")] {
                let matching = open.iter().filter(|node_run| node_run.began.is_some() == has_begun);
                let names: Vec<&str> = matching.map(|node_run| node_run.node.as_str()).collect();
                match names.len() {
                    0 => {}
                    1..=MAX_LISTED_NODES => text += &format!(", {} {label}", names.join(", ")),
                    number => text += &format!(", {number} {label}"),
                }
            }
            (!all.is_empty()).then_some(text)
        };
        join(PauseRole::ALL.into_iter().filter_map(summarize), "; ")
    }

    /// Returns the step index of a stuck node run or, while the roll is waiting, of the node that a
    /// confirmation starts.
    pub fn current(&self, run: &RunView) -> Option<usize> {
        if run.steps.iter().any(|view| view.is_undo) {
            return None;
        }
        // The driver applies a decision to a failed run first.
        let has_failed = |node_run: &NodeRunView| {
            node_run.child.as_ref().is_some_and(|child| child.state == RunState::Failed)
        };
        let stuck = self.running(run).filter(|node_run| node_run.is_stuck());
        if let Some(stuck) = stuck.min_by_key(|node_run| !has_failed(node_run)) {
            return Some(stuck.step);
        }
        let is_waiting = matches!(run.state, RunState::Waiting | RunState::Paused);
        if is_waiting { self.next } else { None }
    }

    pub fn canary(&self) -> Option<&NodeRunView> {
        self.node_runs.iter().find(|node_run| node_run.group == RollGroup::Canary)
    }

    /// Returns whether a worker has started after the canary. One that started earlier was the canary then.
    pub fn is_past_canary(&self) -> bool {
        let follows_canary =
            |began: Stamp| self.canary().is_none_or(|it| it.began.is_some_and(|at| at <= began));
        let mut workers = self.node_runs.iter().filter(|node_run| node_run.group == RollGroup::Workers);
        workers.any(|node_run| node_run.began.is_some_and(follows_canary))
    }

    /// Makes the next worker the canary after the previous one was postponed, skipped or removed.
    fn reassign_canary(&mut self, previous: usize) {
        let next = self.queue.iter().find(|step| {
            **step != previous
                && self.node_run(**step).is_some_and(|node_run| node_run.group == RollGroup::Workers)
        });
        let Some(next) = next.copied() else { return };
        for (step, group) in [(next, RollGroup::Canary), (previous, RollGroup::Workers)] {
            if let Some(node_run) = self.node_run_mut(step) {
                node_run.group = group;
            }
        }
    }

    /// Makes the first queued worker the canary if the queue has put it ahead of the planned one.
    fn reassign_overtaken_canary(&mut self) {
        let queued = self.queue.iter().filter_map(|step| self.node_run(*step));
        let mut later = queued.skip_while(|node_run| node_run.group != RollGroup::Workers);
        if let Some(step) =
            later.find(|node_run| node_run.group == RollGroup::Canary).map(|canary| canary.step)
        {
            self.reassign_canary(step);
        }
    }

    /// Prepares the view for a resumed run.
    ///
    /// Nodes that were dequeued but not completed return to the front of the queue in planned order. This
    /// includes failed nodes and nodes whose run had not started.
    pub(crate) fn reopen(&mut self, steps: &[StepView]) {
        let queued: BTreeSet<usize> = self.queue.iter().copied().collect();
        let is_open = |node_run: &&NodeRunView| {
            let is_complete = steps.get(node_run.step).is_some_and(|view| view.state.is_done_or_skipped());
            !is_complete && !queued.contains(&node_run.step)
        };
        let mut queue: Vec<usize> =
            self.node_runs.iter().filter(is_open).map(|node_run| node_run.step).collect();
        queue.append(&mut self.queue);
        self.queue = queue;
        self.paced.clear();
        self.until = None;
        self.next = None;
        self.brake = None;
    }

    fn apply_command(&mut self, step: usize, command: &RunCommand) {
        let skips_node = match command {
            RunCommand::Skip => true,
            RunCommand::ForNode { command, .. } => **command == RunCommand::Abort,
            _ => false,
        };
        if let (true, Some(node_run)) = (skips_node, self.node_run_mut(step)) {
            node_run.left_out = true;
        }
    }

    fn end_step(&mut self, step: usize, outcome: &Outcome, at: Stamp) {
        self.queue.retain(|queued| *queued != step);
        let Some(node_run) = self.node_run_mut(step) else { return };
        node_run.ended = Some(at);
        let succeeded = matches!(outcome, Outcome::Done(_) | Outcome::Warned(_) | Outcome::Skipped(_));
        node_run.child.take_if(|child| succeeded && child.left.is_empty());
        if matches!(outcome, Outcome::Skipped(_)) && node_run.group == RollGroup::Canary {
            self.reassign_canary(step);
        }
    }

    /// Updates the view with an event of the roll.
    pub(crate) fn apply(&mut self, event: &RunEvent) {
        match &event.change {
            RunChange::StepStarted { step, .. } => {
                if let Some(node_run) = self.node_run_mut(*step) {
                    node_run.began = Some(event.at);
                    node_run.ended = None;
                }
                self.queue.retain(|queued| queued != step);
                self.brake = None;
            }
            RunChange::StepEnded { step, outcome, .. } => self.end_step(*step, outcome, event.at),
            RunChange::Decided { step, command, .. } => self.apply_command(*step, command),
            RunChange::NodeRunStarted { step, run } => {
                if let Some(node_run) = self.node_run_mut(*step) {
                    node_run.child.take_if(|child| child.id != *run);
                    node_run.run = Some(run.clone());
                }
            }
            RunChange::Child { step, child } => {
                let Some(node_run) = self.node_run_mut(*step) else { return };
                match &mut node_run.child {
                    Some(view) if view.id == child.run => match RunView::from_first_event(child) {
                        Some(restarted) => **view = restarted,
                        None => view.apply(child),
                    },
                    _ => node_run.child = RunView::from_first_event(child).map(Box::new),
                }
                node_run.track_outage(child);
                node_run.track_owner_wait(child);
                node_run.still_needs_reboot |=
                    matches!(&child.change, RunChange::Queried { need, .. } if need.is_persistent);
                node_run.patch = node_run.child.as_deref().and_then(RunView::patch_state);
            }
            RunChange::Queued { removed_canary: Some(step), .. } => self.reassign_canary(*step),
            RunChange::Queued { queue, postponed, .. } => {
                self.queue.clone_from(queue);
                if postponed.is_none() {
                    self.reassign_overtaken_canary();
                }

                if let Some(node_run) = postponed.and_then(|step| self.node_run_mut(step)) {
                    node_run.postponed = node_run.postponed.saturating_add(1);
                    // A node that had not started was only reordered.
                    node_run.put_off = node_run.began.map(|_| event.at);
                    node_run.run = None;
                    node_run.child = None;
                    node_run.began = None;
                    node_run.ended = None;
                    if node_run.group == RollGroup::Canary {
                        let step = node_run.step;
                        self.reassign_canary(step);
                    }
                }
            }
            RunChange::Paced { text, until, next, brake } => {
                self.paced.clone_from(text);
                self.until = *until;
                self.next = *next;
                self.brake = *brake;
            }
            _ => {}
        }
    }
}
