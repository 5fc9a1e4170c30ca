//! Starts, resumes and finishes the per-node runs of a roll.

use super::earlier::{TurnStart, judged, unsettled};
use super::turns::{NodeRun, TurnAim, Turns};
use crate::domain::change::TemporaryChange;
use crate::domain::guard::Permit;
use crate::domain::ids::NodeName;
use crate::domain::plan::{Kind, StepKind};
use crate::domain::report::{FailureKind, Report};
use crate::domain::roll::RollAction;
use crate::domain::run::{Outcome, RunChange, RunCommand, RunState};
use crate::domain::time::brief;
use crate::domain::upgrade::{KUBERNETES, Upgrade};
use crate::domain::version::Version;
use crate::engine::driver::{Driver, begin_within, run_id};
use crate::engine::facts::PlanInput;
use crate::engine::job::RunContext;
use crate::engine::kinds::child;
use crate::engine::roll_context::RollContext;
use std::time::Duration;

impl RunContext {
    /// Returns the kind of run that each node of the roll gets.
    pub(super) fn turn_kind(&self) -> Kind {
        let action = self.plan.roll.as_ref().map(|roll| &roll.options.action);
        if action == Some(&RollAction::DrainOnly) { Kind::Drain } else { Kind::Reboot }
    }

    /// Returns whether nodes stay cordoned after their runs, as they do in a drain-only roll.
    pub(in crate::engine) fn turns_stay_cordoned(&self) -> bool {
        self.turn_kind() == Kind::Drain
    }

    /// Derives the permit for the run of `node` from the roll's permit.
    pub(super) fn turn_permit(&self, node: &NodeName) -> Result<Permit, Report> {
        self.permit.for_turn(self.turn_kind(), node)
    }
}

impl Driver {
    /// Starts the node run for `step`, or resumes the one that an earlier process started.
    pub(super) async fn begin_turn(&mut self, turns: &mut Turns, step: usize) {
        let attempts = self.shared.events.look(|view| view.steps.get(step).map(|view| view.attempts));
        let attempt = attempts.flatten().unwrap_or(0) + 1;
        let Some(node) = self.shared.plan.steps.get(step).and_then(|step| step.node.clone()) else { return };
        self.shared.events.emit(RunChange::StepStarted { step, attempt }).await;
        turns.siblings.found(self.shared.checkpoint().baseline);
        match self.beginning(turns, step, &node) {
            Ok(TurnStart::Anew) => {
                turns.prepare(step, node, PlanInput::read_patiently(self.shared.backends.clone()));
            }
            Ok(TurnStart::GoOn(run)) => {
                self.shared.events.emit(RunChange::TurnBegan { step, run: run.id.clone() }).await;
                turns.admit(step, &node, *run, TurnAim::Carry);
            }
            Ok(TurnStart::PutBack(run, aim)) => turns.admit(step, &node, *run, aim),
            Ok(TurnStart::Over(outcome @ Outcome::Skipped(_))) => {
                self.end_step(step, outcome, Duration::ZERO).await;
            }
            Ok(TurnStart::Over(outcome)) => self.turn_done(step, &node, outcome, Duration::ZERO).await,
            Err(report) => self.turn_failed(turns, step, report, Duration::ZERO).await,
        }
        self.note_under_way(turns);
    }

    /// Returns the state that a node run shares with this roll.
    pub(super) fn of_roll(&self, turns: &Turns) -> RollContext {
        self.shared.of_roll(turns.siblings.clone())
    }

    /// Launches a node run once its plan input has been fetched.
    ///
    /// The run is not launched if the fetch failed, the run was cancelled in the meantime, or the node is gone or
    /// already upgraded.
    pub(super) async fn turn_prepared(
        &mut self,
        turns: &mut Turns,
        step: usize,
        facts: Result<PlanInput, Report>,
    ) {
        let Some(child) = turns.active.get(&step) else { return };
        let node = child.node.clone();
        if child.aim != TurnAim::Carry || self.cancel.is_cancelled() {
            return self.turn_not_begun(turns, step).await;
        }
        if let Ok(facts) = &facts
            && !facts.cluster.nodes.contains_key(&node)
        {
            turns.dismiss(step);
            let why = Outcome::needless(format!("{node} is not there any more"));
            return self.end_step(step, why, Duration::ZERO).await;
        }
        if let Ok(facts) = &facts
            && let Some(version) = self.has_already(&node, facts).await
        {
            turns.dismiss(step);
            let why = Outcome::needless(format!("{node} has {version} already"));
            return self.end_step(step, why, Duration::ZERO).await;
        }
        let begun = match facts {
            Ok(facts) => self.begin_run(turns, step, &node, &facts).await,
            Err(report) => Err(report),
        };
        if let Err(report) = begun {
            let child = turns.dismiss(step);
            let took = child.map_or(Duration::ZERO, |child| child.began.elapsed());
            self.turn_failed(turns, step, report, took).await;
        }
        self.note_under_way(turns);
    }

    /// Returns the target version if `node` is already upgraded and can be skipped.
    ///
    /// No node is skipped if all of them started at that version: the upgrade is then deliberate, since kubeadm may
    /// still update etcd.
    async fn has_already(&self, node: &NodeName, facts: &PlanInput) -> Option<Version> {
        let RollAction::Upgrade(Upgrade { to, reboots: false }) =
            self.shared.plan.roll.as_ref()?.options.action
        else {
            return None;
        };
        let has = |version: &str| Version::read(version) == Some(to);
        let is_meant = self.shared.checkpoint().found?.nodes.values().all(|node| has(&node.version));
        let row = facts.cluster.nodes.get(node)?;
        if is_meant || row.cordoned || !has(&row.version) {
            return None;
        }
        let planes = self.shared.backends.cluster.control_planes().await.ok()?;
        let own = planes.iter().filter(|one| one.node.as_ref() == Some(node));
        own.filter(|one| KUBERNETES.contains(&one.name.as_str())).all(|one| has(&one.version)).then_some(to)
    }

    /// Plans and spawns the run of `node`.
    async fn begin_run(
        &mut self,
        turns: &mut Turns,
        step: usize,
        node: &NodeName,
        facts: &PlanInput,
    ) -> Result<(), Report> {
        let permit = self.shared.turn_permit(node)?;
        let plan = child(&self.shared.plan, &self.shared.run, node, facts);
        let id = run_id(&plan);
        // Journal the run ID first so that a process that resumes the roll can find it.
        self.shared.events.emit(RunChange::TurnBegan { step, run: id.clone() }).await;
        let (backends, op) = (self.shared.backends.clone(), self.shared.events.op());
        let run = begin_within(backends, plan, permit, op, id, self.of_roll(turns));
        if self.is_paused {
            // The run has just started, so its command channel has capacity.
            let _ = run.commands.send(RunCommand::Pause).await;
        }
        turns.admit(step, node, run, TurnAim::Carry);
        Ok(())
    }

    /// Postpones or ends the step of a node run that was stopped before it launched.
    async fn turn_not_begun(&mut self, turns: &mut Turns, step: usize) {
        let Some(child) = turns.dismiss(step) else { return };
        self.note_under_way(turns);
        match child.aim {
            TurnAim::Postpone(why) => self.put_last(step, format!("{} comes last: {why}", child.node)).await,
            TurnAim::LeaveOut => {
                self.end_step(step, Outcome::left_out(), Duration::ZERO).await;
            }
            TurnAim::Carry | TurnAim::Abort | TurnAim::Leave => {
                self.end_step(step, Outcome::Aborted, Duration::ZERO).await;
            }
        }
    }

    /// Records the outcome of a node run whose event stream has closed.
    pub(super) async fn turn_ended(&mut self, turns: &mut Turns, step: usize) {
        let Some(child) = turns.dismiss(step) else { return };
        self.note_under_way(turns);
        let took = child.began.elapsed();
        let view = child.view.as_ref().filter(|view| view.ended.is_some());
        match (view.map(|view| view.state), child.aim.clone()) {
            (Some(RunState::Done), _) => self.turn_is_done(step, &child, took).await,
            (Some(RunState::Aborted), TurnAim::Postpone(why)) => {
                turns.put_off.note(step, &child);
                let why = format!("{} comes last: {why}; what was started on it is undone", child.node);
                self.put_last(step, why).await;
            }
            (Some(RunState::Aborted), TurnAim::LeaveOut) => {
                self.end_step(step, Outcome::left_out(), took).await;
            }
            (Some(RunState::Aborted), TurnAim::Abort) => {
                self.end_step(step, Outcome::Aborted, took).await;
            }
            (Some(RunState::Interrupted), _)
                if self.cancel.is_cancelled() || self.shared.hand_over.is_cancelled() =>
            {
                self.end_step(step, Outcome::Aborted, took).await;
            }
            (Some(RunState::Failed | RunState::Interrupted | RunState::Aborted), _) => {
                self.turn_failed(turns, step, child.end(), took).await;
            }
            _ => {
                let words = format!("the run of {} ended without a result", child.node);
                self.turn_failed(turns, step, Report::new(FailureKind::Unexpected, words), took).await;
            }
        }
    }

    async fn turn_failed(&mut self, turns: &mut Turns, step: usize, report: Report, took: Duration) {
        turns.failed.insert(step);
        self.end_step(step, Outcome::Failed(report), took).await;
    }

    /// Records a completed node run. If its final check had a warning, the next node needs confirmation.
    async fn turn_is_done(&mut self, step: usize, child: &NodeRun, took: Duration) {
        let what = match self.shared.plan.roll.as_ref().map(|roll| &roll.options.action) {
            Some(RollAction::DrainOnly) => "drained",
            Some(RollAction::Command(_)) => "serviced",
            Some(RollAction::Upgrade(_)) => "upgraded",
            _ => "rebooted",
        };
        let words = format!("{what} in {}{}", brief(took), self.changed(step));
        let outcome = child.view.as_ref().map_or(Outcome::Done(words.clone()), |view| judged(view, words));
        self.turn_done(step, &child.node, outcome, took).await;
        let unsettled = child.view.as_ref().and_then(unsettled);
        if let Some(why) = unsettled.filter(|_| !self.keeps_going() && self.first_queued().is_some()) {
            self.hold_turns(step, format!("{} ended with a warning: {why}", child.node)).await;
        }
    }

    /// Returns a message suffix that describes what a command or upgrade changed on the node, if anything was recorded.
    fn changed(&self, step: usize) -> String {
        let action = self.shared.plan.roll.as_ref().map(|roll| &roll.options.action);
        let is_command = matches!(action, Some(RollAction::Command(_) | RollAction::Upgrade(_)));
        let record = if is_command { self.earlier(step).ok().flatten() } else { None };
        let changed = record.and_then(|record| record.checkpoint.changed);
        changed.map_or_else(String::new, |words| format!("; {words}"))
    }

    /// Removes the node's taint and ends its step with `outcome`.
    async fn turn_done(&mut self, step: usize, node: &NodeName, outcome: Outcome, took: Duration) {
        // The node is done, so the scheduler no longer needs to avoid it.
        let trouble = self.unmark(step, node).await;
        if let Some(report) = trouble {
            let text = format!("{node} keeps its taint for now: {}", report.line());
            self.shared.events.emit(RunChange::Noted { step, text, warn: true }).await;
        }
        self.end_step(step, outcome, took).await;
    }

    /// Removes the roll's taint from `node` if it has one. Returns the failure, if any.
    async fn unmark(&mut self, step: usize, node: &NodeName) -> Option<Report> {
        let borrowed = self.shared.checkpoint().borrowed;
        let is_marked = borrowed
            .iter()
            .any(|change| matches!(change, TemporaryChange::NodesMarked { nodes } if nodes.contains(node)));
        if !is_marked {
            return None;
        }
        let job = self.job(step)?;
        crate::engine::step::take_mark(&job, node).await.err()
    }

    async fn end_step(&mut self, step: usize, outcome: Outcome, took: Duration) {
        let took_ms = u64::try_from(took.as_millis()).unwrap_or(u64::MAX);
        self.shared.events.emit(RunChange::StepEnded { step, outcome, took_ms }).await;
    }

    /// Moves `step` to the end of the queue.
    pub(super) async fn put_last(&mut self, step: usize, why: String) {
        let queue = self.shared.events.look(|view| view.roll.as_ref().map(|roll| roll.queue.clone()));
        let mut queue = queue.flatten().unwrap_or_default();
        queue.retain(|queued| *queued != step);
        queue.push(step);
        self.shared.events.emit(RunChange::Queued { queue, postponed: Some(step), why }).await;
    }

    /// Records the nodes in progress in the maintenance lease.
    fn note_under_way(&self, turns: &Turns) {
        let Some(renewer) = self.shared.renewer() else { return };
        let nodes: Vec<String> = turns.siblings.under_way().into_iter().map(|node| node.0.into()).collect();
        let turn = StepKind::Turn.name();
        renewer.enter(&if nodes.is_empty() {
            turn.to_owned()
        } else {
            format!("{turn} of {}", nodes.join(", "))
        });
    }
}
