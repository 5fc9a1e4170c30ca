//! The state of a run, built by applying its events in order.

use super::absence::{Absence, AbsenceTracker};
use super::step_view::{StepState, StepView};
use super::{HoldReason, Monitoring, Outcome, RunChange, RunCommand, RunEvent, RunState, Unanswered};
use crate::base::ids::{NodeName, OpId, RunId};
use crate::base::shared::Unstored;
use crate::base::time::Stamp;
use crate::cluster::temporary_change::TemporaryChange;
use crate::forecast::options::DrainOptions;
use crate::health::gate::{Gate, Verdict};
use crate::observe::impact::OutageReport;
use crate::remedy::Resolution;
use crate::run::change::{Change, PatchHistory, PatchState, RecordedChanges};
use crate::run::goal::GoalReport;
use crate::run::kinds::Kind;
use crate::run::plan::{Step, StepKind};
use crate::run::remote::{Contact, job_of_holder};
use crate::run::roll::RollView;
use crate::run::state_diff::StateDiff;
use crate::run::undo::Leftover;
use crate::run::window::WindowState;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// A request to end a run early.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum StopRequest {
    Abort,
    HandOver,
}

/// The state of a run, built from its events.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunView {
    pub op: OpId,
    pub id: RunId,
    pub kind: Kind,
    pub nodes: Vec<NodeName>,
    pub state: RunState,
    pub automatic: bool,
    pub started: Stamp,
    pub ended: Option<Stamp>,
    pub steps: Vec<StepView>,
    /// Descriptions of the changes that the run left in place.
    pub left: Vec<String>,
    /// The change behind each entry of `left`, if known.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub open: Vec<Option<Change>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub goal: Option<Box<GoalReport>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub outages: Option<Box<OutageReport>>,
    /// The volumes that the run's pods have left behind.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lost_data: Vec<crate::health::acceptance::DataLoss>,
    /// What the run's latest forecast of each node has found.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub blocks: BTreeMap<NodeName, Vec<super::ForecastBlock>>,
    /// The applications that the run has left without a Ready pod, as `NAMESPACE/NAME`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub down: Vec<String>,
    /// The applications that were down before the run, in the same form.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub broken_before: Vec<String>,
    /// The reason why the run stopped advancing automatically. Cleared when the next step starts.
    pub held: Option<String>,
    #[serde(default, skip_serializing_if = "Unanswered::is_empty")]
    pub unanswered: Unanswered,
    #[serde(default)]
    pub window: WindowState,
    #[serde(default, rename = "debts")]
    pub temporary_changes: Vec<TemporaryChange>,
    recorded: RecordedChanges,
    #[serde(skip)]
    absence: Unstored<AbsenceTracker>,
    /// The executions of the patch command; `None` if none was requested.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub patch: Option<Box<PatchHistory>>,
    #[serde(default)]
    pub compared: Vec<StateDiff>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resolve: Option<Resolution>,
    #[serde(default)]
    pub drain: DrainOptions,
    /// The roll that this run belongs to, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub parent: Option<RunId>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub roll: Option<Box<RollView>>,
    #[serde(default)]
    pub watched: Monitoring,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    stop: Option<StopRequest>,
    /// Who paused the run. The pause outlasts a change of runner.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub paused_by: Option<String>,
    /// The contact with the process that drives the run, or `None` if this process does.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub contact: Option<Contact>,
}

impl RunView {
    /// Returns the brake that a roll is waiting on. `--yes` must not answer for it.
    pub fn brake(&self) -> Option<crate::run::roll::Brake> {
        self.roll.as_ref()?.brake
    }

    /// Returns the reason for the hold that the run is waiting in, if any.
    pub fn hold_reason(&self) -> Option<HoldReason> {
        self.held.as_ref()?;
        Some(self.unanswered.hold.as_ref().map_or(HoldReason::Unknown, |hold| hold.reason))
    }

    /// Returns whether the run is a surge that lasts until a rolling update has passed its pods.
    pub fn keeps_surge(&self) -> bool {
        self.resolve.as_ref().is_some_and(|resolution| !resolution.pending.is_empty())
    }

    /// Returns the run's node if it has exactly one.
    pub fn single_node(&self) -> Option<&NodeName> {
        if let [node] = &self.nodes[..] { Some(node) } else { None }
    }

    /// Creates a view from a `Planned` event or from an `Attached` or `Resumed` event that carries a view.
    /// Returns `None` for any other event.
    pub fn from_first_event(event: &RunEvent) -> Option<Self> {
        if let RunChange::Attached { view } = &event.change {
            return Some(Self { op: event.op, ..(**view).clone() });
        }
        if let RunChange::Resumed { view: Some(view), by, .. } = &event.change {
            let mut view = Self { op: event.op, ..(**view).clone() };
            view.absence.apply(event, &view.steps);
            view.reopen(by);
            return Some(view);
        }
        let RunChange::Planned { plan } = &event.change else { return None };

        let steps = plan.steps.iter().cloned().map(|step| StepView::new(step, false)).collect();
        Some(Self {
            op: event.op,
            id: event.run.clone(),
            kind: plan.kind,
            nodes: plan.nodes.clone(),
            state: RunState::Running,
            automatic: false,
            started: event.at,
            ended: None,
            steps,
            left: Vec::new(),
            open: Vec::new(),
            goal: None,
            outages: None,
            held: None,
            unanswered: Unanswered::default(),
            window: WindowState::Always,
            temporary_changes: Vec::new(),
            lost_data: Vec::new(),
            down: Vec::new(),
            broken_before: Vec::new(),
            blocks: BTreeMap::new(),
            recorded: RecordedChanges::default(),
            absence: Unstored::default(),
            patch: None,
            compared: Vec::new(),
            resolve: plan.resolve.clone(),
            watched: Monitoring::default(),
            stop: None,
            paused_by: None,
            contact: None,
            drain: plan.drain.clone(),
            parent: plan.parent.clone(),
            roll: RollView::from_plan(plan).map(Box::new),
        })
    }

    /// Returns the nodes that the run means to be down now: from their disruption until their verification.
    pub fn nodes_being_serviced(&self) -> Vec<NodeName> {
        use StepKind::{Command, Kubeadm, Kubelet, Patch, Reboot, Verify};
        if let Some(roll) = &self.roll {
            let children = roll.node_runs.iter().filter_map(|node_run| node_run.child.as_deref());
            return children.flat_map(Self::nodes_being_serviced).collect();
        }

        let started = self.steps.iter().filter(|view| view.attempts > 0).map(|view| view.step.kind);
        match started.rev().find(|kind| matches!(kind, Patch | Reboot | Command | Kubeadm | Kubelet | Verify))
        {
            None | Some(Verify) => Vec::new(),
            Some(_) => self.nodes.clone(),
        }
    }

    /// Returns whether the run only checks which hosts need a reboot, or has yet to finish doing so.
    pub fn is_query(&self) -> bool {
        self.steps.iter().any(|view| view.step.kind == StepKind::Query)
    }

    /// Applies `event` to the view of a listener, which the first event creates.
    pub fn observe<'v>(view: &'v mut Option<Self>, event: &RunEvent) -> Option<&'v Self> {
        match view {
            Some(view) => view.apply(event),
            None => *view = Self::from_first_event(event),
        }
        view.as_ref()
    }

    /// Returns the changes that the run has made and not undone.
    pub fn changes(&self) -> RecordedChanges {
        self.recorded.clone()
    }

    /// Records that a step is about to make `change` or, if `is_made` is set, has made it.
    pub fn record(&mut self, step: usize, change: &Change, is_made: bool) {
        if let Some(view) = self.steps.get(step).filter(|view| view.step.kind == StepKind::Patch) {
            let state = match (is_made, view.request_sent) {
                (true, _) => PatchState::Succeeded,
                (false, true) => PatchState::Requested,
                // Earlier versions left no record on the host, so its absence does not prove that nothing
                // ran.
                (false, false) => PatchState::Running,
            };
            return self.record_patch(change, state);
        }

        if is_made {
            self.recorded.record_applied(change);
        } else {
            self.recorded.record_announced(change, self.steps.get(step).map_or(0, |view| view.attempts));
        }
    }

    fn record_patch(&mut self, change: &Change, state: PatchState) {
        let Change::Patch { command, .. } = change else { return };
        let history = self.patch.get_or_insert_default();
        history.command.clone_from(command);
        history.update(state);
    }

    /// Returns the state of the latest execution of the patch command, or `None` if it never started.
    pub fn patch_state(&self) -> Option<PatchState> {
        match &self.patch {
            Some(history) => history.state(),
            None => self.has_completed(StepKind::Patch).then_some(PatchState::Succeeded),
        }
    }

    /// Returns whether the patch command may still be running on its host.
    pub fn is_patch_in_flight(&self) -> bool {
        self.patch_state().is_some_and(PatchState::is_in_flight)
    }

    /// Resets the steps that were running when the previous process ended. Unfinished undo steps are marked
    /// as skipped because they will be planned again.
    fn reopen(&mut self, by: &str) {
        // A person who resumes the run ends its pause, but the next pod of a Job does not.
        self.paused_by.take_if(|_| job_of_holder(by).is_none());
        self.state = RunState::Running;
        self.automatic = false;
        self.ended = None;
        self.stop = None;
        self.unanswered = Unanswered::default();
        self.left.clear();
        self.open.clear();
        self.goal = None;
        self.outages = None;
        self.compared.clear();
        self.down.clear();

        for view in &mut self.steps {
            let is_open = !view.state.is_done_or_skipped();
            if view.is_undo && is_open {
                let outcome = Outcome::skipped_by_user();
                view.state = StepState::Ended(outcome, Duration::ZERO);
            } else if matches!(view.state, StepState::Running(_)) {
                view.state = StepState::Pending;
            }
        }

        if let Some(roll) = &mut self.roll {
            roll.reopen(&self.steps);
        }
    }

    /// Returns whether an undo step or the record of the abort has failed, and no later abort has repeated it.
    pub fn has_failed_undo(&self) -> bool {
        // An abort is not done while others could still continue the run.
        if self.state == RunState::Aborted && self.goal_failure().is_some() {
            return true;
        }

        let undo: Vec<&StepView> = self.steps.iter().filter(|view| view.is_undo).collect();
        let is_same = |first: &Step, second: &Step| {
            let has_same_target = match (&first.reverts, &second.reverts) {
                (Some(first), Some(second)) => first.has_same_target(second),
                _ => true,
            };
            first.kind == second.kind && first.node == second.node && has_same_target
        };
        undo.iter().enumerate().any(|(index, view)| {
            matches!(view.state, StepState::Ended(Outcome::Failed(_), _))
                && !undo[index + 1..].iter().any(|later| is_same(&view.step, &later.step))
        })
    }

    /// Returns whether an abort was confirmed and has not finished.
    pub fn is_aborting(&self) -> bool {
        self.ended.is_none() && (self.stop == Some(StopRequest::Abort) || self.has_undo_steps())
    }

    /// Returns whether a handover was requested and the run has not stopped yet.
    pub fn is_handing_over(&self) -> bool {
        self.ended.is_none() && self.stop == Some(StopRequest::HandOver)
    }

    /// Returns whether the run stopped so that another user can resume it.
    pub fn is_handed_over(&self) -> bool {
        self.state == RunState::Interrupted
            && self.stop == Some(StopRequest::HandOver)
            && !self.has_undo_steps()
    }

    /// Returns how long the node has been gone, if this view has seen its reboot begin. A wait that has not
    /// finished counts until `end`. `returned` is when the node became Ready, by its own account.
    pub fn absence(&self, end: Stamp, returned: Option<Stamp>) -> Option<Absence> {
        self.absence.absence(end, returned)
    }

    fn has_undo_steps(&self) -> bool {
        self.steps.iter().any(|view| view.is_undo)
    }

    fn apply_command(&mut self, command: &RunCommand, by: &str) {
        self.track_pause(command, by);
        match command {
            RunCommand::Abort => self.stop = Some(StopRequest::Abort),
            RunCommand::HandOver => self.stop = Some(StopRequest::HandOver),
            _ => {}
        }
        if let (RunCommand::Interval { role, quiet: interval }, Some(roll)) = (command, &mut self.roll) {
            roll.options.set_interval(*role, *interval);
        }

        let RunCommand::Accept { step, gate, reason } = command else { return };
        let Some(view) = self.steps.get_mut(*step) else { return };
        if let Some(existing) = view.gates.iter_mut().find(|existing| existing.name == *gate) {
            existing.verdict = Verdict::Accepted(reason.clone());
        }
    }

    /// Updates the view with an event.
    pub fn apply(&mut self, event: &RunEvent) {
        if let Some(roll) = &mut self.roll {
            roll.apply(event);
        }
        self.unanswered.apply(&event.change, &self.steps);
        self.absence.apply(event, &self.steps);

        match &event.change {
            RunChange::Planned { .. } if self.is_query() => {
                if let Some(selected) = Self::from_first_event(event) {
                    *self = Self { started: self.started, ..selected };
                }
            }
            RunChange::Planned { .. }
            | RunChange::Noted { .. }
            | RunChange::Queried { .. }
            | RunChange::NodeRunStarted { .. }
            | RunChange::Child { .. }
            | RunChange::Queued { postponed: None, .. }
            | RunChange::Paced { .. } => {}
            // A postponed node starts over.
            RunChange::Queued { postponed: Some(step), .. } => {
                self.update_step(*step, |view| view.state = StepState::Pending);
            }
            RunChange::Decided { command, by, .. } => self.apply_command(command, by),
            RunChange::Resumed { by, .. } => self.reopen(by),
            RunChange::Attached { view } => *self = Self { op: event.op, ..(**view).clone() },
            RunChange::Contact { contact } => self.contact = Some(contact.clone()),
            RunChange::Compared { differences } => self.compared.clone_from(differences),
            RunChange::Held { why: reason, .. } => {
                self.held = Some(reason.clone());
                // This is how a failed handover is reported. One that is still pending is recorded again at
                // its end.
                self.stop.take_if(|stop| *stop == StopRequest::HandOver);
            }
            RunChange::Window { opening } => self.window = opening.clone(),
            RunChange::State { state, automatic } => {
                self.state = *state;
                self.automatic = *automatic;
                if *automatic {
                    self.held = None;
                }
            }
            RunChange::RequestSent { step, is_withdrawn } => {
                self.update_step(*step, |view| view.request_sent = !is_withdrawn);
            }
            RunChange::Recorded { what, patch: Some(state), .. } => self.record_patch(what, *state),
            RunChange::Recorded { step, what, is_made, patch: None } => self.record(*step, what, *is_made),
            RunChange::Deleted { step, pods } => {
                self.update_step(*step, |view| view.deleted.extend(pods.clone()));
            }
            RunChange::Forecast { blocks, .. } if self.roll.is_some() => self.blocks.clone_from(blocks),
            RunChange::Forecast { blocks, .. } => self.blocks.extend(blocks.clone()),
            RunChange::Down { apps, broken_before } => {
                self.down.clone_from(apps);
                self.broken_before.clone_from(broken_before);
            }
            RunChange::DataLost { losses, .. } => self.lost_data.extend_from_slice(losses),
            RunChange::StepStarted { step, attempt } => {
                self.held = None;
                self.update_step(*step, |view| view.start(event.at, *attempt));
                self.reopen_counterpart(*step);
            }
            RunChange::Progressed { step, progress } => {
                self.update_step(*step, |view| view.progress = Some(progress.clone()));
            }
            RunChange::GateRead { step, gate } => self.update_step(*step, |view| view.record_gate(gate)),
            RunChange::StepEnded { step, outcome, took_ms, caveat } => {
                self.update_step(*step, |view| view.caveat.clone_from(caveat));
                self.end_step(*step, outcome, *took_ms);
            }
            RunChange::TemporaryChanges { changes } => self.temporary_changes.clone_from(changes),
            RunChange::Probed { .. } | RunChange::Measured { .. } | RunChange::Counted { .. } => {
                self.watched.apply(&event.change);
            }
            RunChange::Undoing { steps } => {
                self.steps.extend(steps.iter().cloned().map(|step| StepView::new(step, true)));
            }
            RunChange::Finished { state, left, open, goal, outages } => {
                self.outages.clone_from(outages);
                self.goal.clone_from(goal);
                self.state = *state;
                self.ended = Some(event.at);
                self.left.clone_from(left);
                self.open.clone_from(open);
            }
        }
    }

    fn end_step(&mut self, step: usize, outcome: &Outcome, took_ms: u64) {
        let Some(view) = self.steps.get_mut(step) else { return };
        view.state = StepState::Ended(outcome.clone(), Duration::from_millis(took_ms));
        self.recorded.record_step_outcome(view);
    }

    fn update_step(&mut self, step: usize, update: impl FnOnce(&mut StepView)) {
        if let Some(view) = self.steps.get_mut(step) {
            update(view);
        }
    }

    /// Returns the index of the running step, or else of the first step that is neither done nor skipped.
    /// During an abort, only undo steps are considered.
    pub fn current(&self) -> Option<usize> {
        if let Some(step) = self.roll.as_ref().and_then(|roll| roll.current(self)) {
            return Some(step);
        }
        let is_open = |view: &StepView| !view.state.is_done_or_skipped();
        let is_undoing = self.steps.iter().any(|view| view.is_undo);
        let running = self.steps.iter().position(|view| matches!(view.state, StepState::Running(_)));
        running.or_else(|| self.steps.iter().position(|view| view.is_undo == is_undoing && is_open(view)))
    }

    /// Returns the IDs of this run and its node runs, which label their changes in the cluster.
    pub fn run_ids(&self) -> Vec<RunId> {
        let node_runs =
            self.roll.iter().flat_map(|roll| &roll.node_runs).filter_map(|node_run| node_run.run.clone());
        std::iter::once(self.id.clone()).chain(node_runs).collect()
    }

    /// Returns the run and step whose failed checks block progress. In a roll, this can be a node run that is
    /// still waiting for its checks and is not stuck yet.
    pub fn check_target(&self) -> (&Self, Option<usize>) {
        let has_failed_check = |run: &&Self| {
            let step = run.current().and_then(|index| run.steps.get(index));
            step.is_some_and(|step| step.gates.iter().any(|gate| !gate.verdict.allows_progress()))
        };
        let node_runs = self.roll.iter().flat_map(|roll| roll.running(self));
        let (run, step) = self.decision_target();
        match node_runs.filter_map(|node_run| node_run.child.as_deref()).find(has_failed_check) {
            Some(child) if run.id == self.id => (child, child.current()),
            _ => (run, step),
        }
    }

    /// Returns the run and step that a decision applies to: the stuck node run in a roll, otherwise this run.
    pub fn decision_target(&self) -> (&Self, Option<usize>) {
        let current = self.current();
        let node_run = self.roll.as_ref().zip(current).and_then(|(roll, step)| roll.node_run(step));
        match node_run.filter(|node_run| node_run.is_stuck()).and_then(|node_run| node_run.child.as_deref()) {
            Some(child) => (child, child.current()),
            None => (self, current),
        }
    }

    /// Returns the index and failed checks of the current step or, if the run stopped before starting it, of
    /// the last step that ended with a warning.
    pub fn failed_checks(&self) -> Option<(usize, Vec<&Gate>)> {
        let current = self.current()?;
        let failed_at = |index: usize| -> Vec<&Gate> {
            self.steps[index].gates.iter().filter(|gate| !gate.verdict.allows_progress()).collect()
        };
        let is_warned =
            |index: &usize| matches!(self.steps[*index].state, StepState::Ended(Outcome::Warned(_), _));
        let is_stopped = self.state != RunState::Running && self.steps[current].attempts == 0;
        let last = if is_stopped { (0..current).rev().find(is_warned) } else { None };
        let candidates = std::iter::once(current).chain(last);
        candidates.map(|index| (index, failed_at(index))).find(|(_, gates)| !gates.is_empty())
    }

    /// Returns the name of the operation, such as `reboot` or `upgrade to v1.36.3`.
    pub fn operation_name(&self) -> String {
        // Listing this as a roll would suggest that its nodes were rebooted.
        if self.is_query() {
            return "reboot check".to_owned();
        }
        super::text::operation_name(self.kind, self.roll.as_ref().map(|roll| &roll.options.action))
    }

    /// Returns the changes that the run left in place, with their descriptions.
    pub fn leftovers(&self) -> Vec<Leftover> {
        let open = self.open.iter().cloned().chain(std::iter::repeat(None));
        let stored =
            self.left.iter().cloned().zip(open).map(|(description, change)| Leftover { description, change });
        crate::run::undo::defrag::refresh(self, stored.collect())
    }

    /// Returns whether a step of this kind has succeeded.
    pub fn has_completed(&self, kind: StepKind) -> bool {
        self.steps.iter().any(|view| view.step.kind == kind && view.state.is_done())
    }
}

/// Builds a test run on `cp-1` with the given steps.
#[cfg(test)]
pub(crate) fn sample(kind: Kind, steps: Vec<StepView>) -> RunView {
    let json = serde_json::json!({
        "op": 1, "id": "r", "kind": kind, "nodes": ["cp-1"], "state": "running", "automatic": false, "started": Stamp(0),
        "steps": steps, "left": [], "recorded": RecordedChanges::from_steps(&steps),
    });
    serde_json::from_value(json).expect("a view")
}
