//! The state of a roll, built from its events: which nodes are done, running, queued or stuck.

use super::{LeftAlone, RollGroup, RollOptions};
use crate::change::PatchState;
use crate::ids::{NodeName, RunId};
use crate::plan::{Kind, Plan, StepKind};
use crate::run::{Outcome, RunChange, RunCommand, RunEvent, RunState, RunView, StepState, StepView};
use crate::time::Stamp;
use serde::{Deserialize, Serialize};

/// The state of one node's run within a roll.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TurnView {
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
}

impl TurnView {
    /// Returns whether the node's step has ended and its run needs no further attention.
    pub fn is_over(&self) -> bool {
        self.ended.is_some() && self.child.is_none()
    }

    /// Returns whether the node's run succeeded or was not needed.
    fn is_done(&self, run: &RunView) -> bool {
        let state = run.steps.get(self.step).map(|step| &step.state);
        state.is_some_and(|state| state.is_done() || state.has_passed() && !self.left_out)
    }

    /// Returns whether the node's run is still open but has failed, is paused or awaits confirmation.
    pub fn is_stuck(&self) -> bool {
        self.child.as_ref().is_some_and(|child| {
            child.ended.is_none()
                && matches!(child.state, RunState::Failed | RunState::Waiting | RunState::Paused)
        })
    }
}

const NAMED: usize = 5;

/// The progress of a roll.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RollView {
    pub options: RollOptions,
    /// The run of each node, in planned order.
    pub turns: Vec<TurnView>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub left_alone: Vec<LeftAlone>,
    /// The step indices of the queued nodes, next first.
    pub queue: Vec<usize>,
    /// What the roll is waiting for before the next node. Empty if it only waits for running nodes.
    pub paced: String,
    /// When the current wait ends, if known.
    pub until: Option<Stamp>,
    /// The step index of the node that a confirmation starts.
    pub next: Option<usize>,
}

impl RollView {
    /// Creates the initial view, or returns `None` if `plan` is not a roll.
    pub fn of(plan: &Plan) -> Option<Self> {
        let roll = plan.roll.as_ref().filter(|_| plan.kind == Kind::Roll)?;
        let steps = plan.steps.iter().enumerate().filter(|(_, step)| step.kind == StepKind::Turn);
        let turns: Vec<TurnView> = steps
            .zip(&roll.turns)
            .map(|((step, _), turn)| TurnView {
                step,
                node: turn.node.clone(),
                group: turn.group,
                zone: turn.zone.clone(),
                run: None,
                child: None,
                postponed: 0,
                put_off: None,
                began: None,
                ended: None,
                left_out: false,
                patch: None,
            })
            .collect();
        Some(Self {
            options: roll.options.clone(),
            queue: turns.iter().map(|turn| turn.step).collect(),
            turns,
            left_alone: roll.left_alone.clone(),
            paced: String::new(),
            until: None,
            next: None,
        })
    }

    /// Returns the node run at the given step index.
    pub fn turn(&self, step: usize) -> Option<&TurnView> {
        self.turns.iter().find(|turn| turn.step == step)
    }

    fn turn_mut(&mut self, step: usize) -> Option<&mut TurnView> {
        self.turns.iter_mut().find(|turn| turn.step == step)
    }

    /// Returns the node runs that are in progress.
    pub fn under_way<'r>(&'r self, run: &'r RunView) -> impl Iterator<Item = &'r TurnView> {
        self.turns.iter().filter(|turn| {
            run.steps.get(turn.step).is_some_and(|view| matches!(view.state, StepState::Running(_)))
        })
    }

    /// Returns the numbers of completed and total nodes in `group`, or in all groups if it is `None`.
    pub fn done(&self, run: &RunView, group: Option<RollGroup>) -> (usize, usize) {
        let of = |turn: &&TurnView| group.is_none_or(|group| turn.group == group);
        let is_done = |turn: &&TurnView| turn.is_done(run);
        let all = self.turns.iter().filter(of);
        (all.clone().filter(is_done).count(), all.count())
    }

    /// Summarizes the progress by role, listing unfinished and untouched nodes.
    pub fn standing(&self, run: &RunView) -> String {
        let named = |group: bool, word: &str, is_so: &dyn Fn(&TurnView) -> bool| {
            let all = self.turns.iter().filter(|turn| (turn.group == RollGroup::ControlPlane) == group);
            let names: Vec<&str> = all.filter(|turn| is_so(turn)).map(|turn| turn.node.as_str()).collect();
            match names.len() {
                0 => None,
                many if many > NAMED => Some(format!("{many} {word}")),
                _ => Some(format!("{} {word}", names.join(", "))),
            }
        };
        let is_done = |turn: &TurnView| turn.is_done(run);
        let is_untouched = |turn: &TurnView| turn.began.is_none() && !is_done(turn);
        let is_open = |turn: &TurnView| turn.began.is_some() && !is_done(turn);
        let group = |group: bool, title: &str| {
            let all = || self.turns.iter().filter(|turn| (turn.group == RollGroup::ControlPlane) == group);
            let counted =
                format!("{title}: {} of {} done", all().filter(|turn| is_done(turn)).count(), all().count());
            let parts = [named(group, "not finished", &is_open), named(group, "untouched", &is_untouched)];
            let words =
                std::iter::once(counted).chain(parts.into_iter().flatten()).collect::<Vec<_>>().join(", ");
            all().next().map(|_| words)
        };
        [group(true, "control plane"), group(false, "workers")]
            .into_iter()
            .flatten()
            .collect::<Vec<_>>()
            .join("; ")
    }

    /// Returns the step index of a stuck node run or, while the roll is waiting, of the node that a confirmation
    /// starts.
    pub fn current(&self, run: &RunView) -> Option<usize> {
        if run.steps.iter().any(|view| view.is_undo) {
            return None;
        }
        if let Some(stuck) = self.under_way(run).find(|turn| turn.is_stuck()) {
            return Some(stuck.step);
        }
        let waits = matches!(run.state, RunState::Waiting | RunState::Paused);
        self.next.filter(|_| waits)
    }

    /// Makes the next worker the canary after the previous one was postponed or skipped.
    fn name_canary(&mut self, was: usize) {
        let next = self.queue.iter().find(|step| {
            **step != was && self.turn(**step).is_some_and(|turn| turn.group == RollGroup::Workers)
        });
        let Some(next) = next.copied() else { return };
        for (step, group) in [(next, RollGroup::Canary), (was, RollGroup::Workers)] {
            if let Some(turn) = self.turn_mut(step) {
                turn.group = group;
            }
        }
    }

    /// Prepares the view for a resumed run.
    ///
    /// Nodes that were dequeued but not completed return to the front of the queue in planned order. This includes
    /// failed nodes and nodes whose run had not started.
    pub(crate) fn reopen(&mut self, steps: &[StepView]) {
        let is_open = |turn: &&TurnView| {
            let is_over = steps.get(turn.step).is_some_and(|view| view.state.has_passed());
            !is_over && !self.queue.contains(&turn.step)
        };
        let mut queue: Vec<usize> = self.turns.iter().filter(is_open).map(|turn| turn.step).collect();
        queue.append(&mut self.queue);
        self.queue = queue;
        self.paced.clear();
        (self.until, self.next) = (None, None);
    }

    fn decided(&mut self, step: usize, order: &RunCommand) {
        let leaves_out = match order {
            RunCommand::Skip => true,
            RunCommand::Turn { order, .. } => **order == RunCommand::Abort,
            _ => false,
        };
        if let (true, Some(turn)) = (leaves_out, self.turn_mut(step)) {
            turn.left_out = true;
        }
    }

    fn ended(&mut self, step: usize, outcome: &Outcome, at: Stamp) {
        self.queue.retain(|queued| *queued != step);
        let Some(turn) = self.turn_mut(step) else { return };
        turn.ended = Some(at);
        let is_well = matches!(outcome, Outcome::Done(_) | Outcome::Warned(_) | Outcome::Skipped(_));
        turn.child.take_if(|child| is_well && child.left.is_empty());
        if matches!(outcome, Outcome::Skipped(_)) && turn.group == RollGroup::Canary {
            self.name_canary(step);
        }
    }

    /// Updates the view with an event of the roll.
    pub(crate) fn apply(&mut self, event: &RunEvent) {
        match &event.change {
            RunChange::StepStarted { step, .. } => {
                if let Some(turn) = self.turn_mut(*step) {
                    turn.began = Some(event.at);
                    turn.ended = None;
                }
                self.queue.retain(|queued| queued != step);
            }
            RunChange::StepEnded { step, outcome, .. } => self.ended(*step, outcome, event.at),
            RunChange::Decided { step, order, .. } => self.decided(*step, order),
            RunChange::TurnBegan { step, run } => {
                if let Some(turn) = self.turn_mut(*step) {
                    turn.child.take_if(|child| child.id != *run);
                    turn.run = Some(run.clone());
                }
            }
            RunChange::Child { step, child } => {
                let Some(turn) = self.turn_mut(*step) else { return };
                match &mut turn.child {
                    Some(view) if view.id == child.run => match RunView::begin(child) {
                        Some(anew) => **view = anew,
                        None => view.apply(child),
                    },
                    _ => turn.child = RunView::begin(child).map(Box::new),
                }
                turn.patch = turn.child.as_deref().and_then(RunView::patch_state);
            }
            RunChange::Queued { queue, postponed, .. } => {
                self.queue.clone_from(queue);
                if let Some(turn) = postponed.and_then(|step| self.turn_mut(step)) {
                    turn.postponed += 1;
                    // A node that had not started was only reordered.
                    turn.put_off = turn.began.map(|_| event.at);
                    turn.run = None;
                    turn.child = None;
                    turn.began = None;
                    turn.ended = None;
                    if turn.group == RollGroup::Canary {
                        let step = turn.step;
                        self.name_canary(step);
                    }
                }
            }
            RunChange::Paced { text, until, next } => {
                self.paced.clone_from(text);
                self.until = *until;
                self.next = *next;
            }
            _ => {}
        }
    }
}
