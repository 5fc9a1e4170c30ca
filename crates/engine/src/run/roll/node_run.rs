//! Starts, resumes and finishes the per-node runs of a roll.

use super::Roll;
use super::relapse::RelapseCheck;
use super::resume::{NodeRunStart, final_check_warning, node_run_outcome};
use super::state::{Disposition, NodeRun};
use crate::context::RunContext;
use crate::context::roll_context::RollContext;
use crate::plan::id::run_id;
use crate::plan::kinds::plan_node_run;
use crate::run::driver::start_node_run;
use crate::setup::plan_input::PlanInput;
use pitstop_domain::base::text::join;
use pitstop_domain::base::time::{format_duration, millis};
use pitstop_domain::health::upgrade::KUBERNETES_COMPONENTS;
use pitstop_domain::{
    Failure, FailureKind, GateId, Hold, Kind, NodeName, NodeRow, Outcome, Permit, RollAction, RunChange,
    RunCommand, RunState, StepKind, TemporaryChange, Upgrade, Version, cmd,
};
use std::time::Duration;

impl RunContext {
    /// Returns the kind of run that each node of the roll gets.
    pub(super) fn node_run_kind(&self) -> Kind {
        if self.plan.roll_action() == Some(&RollAction::DrainOnly) { Kind::Drain } else { Kind::Reboot }
    }

    /// Returns whether nodes stay cordoned after their runs, as they do in a drain-only roll.
    pub(crate) fn leaves_nodes_cordoned(&self) -> bool {
        self.node_run_kind() == Kind::Drain
    }

    /// Derives the permit for the run of `node` from the roll's permit.
    pub(super) fn node_run_permit(&self, node: &NodeName) -> Result<Permit, Failure> {
        self.permit.for_node_run(self.node_run_kind(), node)
    }
}

impl Roll<'_> {
    /// Starts the node run for `step`, or resumes the one that an earlier process started.
    pub(super) async fn start_node_run(&mut self, step: usize) {
        let attempt = self.shared.events.with_step(step, |view| view.attempts) + 1;
        let Some(node) = self.shared.plan.steps.get(step).and_then(|step| step.node.clone()) else { return };
        self.shared.events.emit(RunChange::StepStarted { step, attempt }).await;
        self.runs.state.set_baseline(self.shared.baseline());

        match self.determine_start(step, &node) {
            Ok(NodeRunStart::Fresh) => {
                self.runs.prepare(step, node, PlanInput::fetch_with_retry(self.shared.backends.clone()));
            }
            Ok(NodeRunStart::Resume(run)) => {
                self.shared.events.emit(RunChange::NodeRunStarted { step, run: run.id.clone() }).await;
                self.runs.attach(step, &node, *run, Disposition::Complete);
            }
            Ok(NodeRunStart::ResumeUndo(run, disposition)) => {
                self.runs.attach(step, &node, *run, disposition);
            }
            Ok(NodeRunStart::Finished(outcome @ Outcome::Skipped(_))) => {
                self.end_step(step, outcome, Duration::ZERO).await;
            }
            Ok(NodeRunStart::Finished(outcome)) => {
                self.complete_node_run(step, &node, outcome, Duration::ZERO).await;
            }
            Err(failure) => self.fail_node_run(step, failure, Duration::ZERO).await,
        }
        self.publish_active_nodes();
    }

    /// Returns the state that a node run shares with this roll.
    pub(super) fn roll_context(&self) -> RollContext {
        self.shared.roll_context(self.runs.state.clone())
    }

    /// Launches a node run once its plan input has been fetched.
    ///
    /// The run is not launched if the fetch failed, the run was cancelled in the meantime, or the node is
    /// gone or already upgraded.
    pub(super) async fn handle_plan_input(&mut self, step: usize, input: Result<PlanInput, Failure>) {
        let Some(child) = self.runs.active.get(&step) else { return };
        let node = child.node.clone();
        if child.disposition != Disposition::Complete || self.shared.stop.is_cancelled() {
            return self.cancel_pending_node_run(step).await;
        }
        if let Some(outcome) = input.as_ref().ok().and_then(|input| self.find_unrecorded_reboot(&node, input))
        {
            self.runs.remove(step);
            return self.end_step(step, outcome, Duration::ZERO).await;
        }

        let not_needed = match &input {
            Ok(input) if !input.cluster.nodes.contains_key(&node) => Some(format!("{node} no longer exists")),
            Ok(input) if self.has_rebooted_since_selection(&node, input) => {
                Some(format!("{node} has rebooted since it was selected"))
            }
            Ok(input) => {
                self.already_upgraded_to(&node, input).await.map(|to| format!("{node} already runs {to}"))
            }
            Err(_) => None,
        };

        if let Some(reason) = not_needed {
            self.runs.remove(step);
            return self.end_step(step, Outcome::not_needed(reason), Duration::ZERO).await;
        }

        let launched = match input {
            Ok(input) => self.spawn_node_run(step, &node, &input).await,
            Err(failure) => Err(failure),
        };
        if let Err(failure) = launched {
            let child = self.runs.remove(step);
            let elapsed = child.map_or(Duration::ZERO, |child| child.started.elapsed());
            self.fail_node_run(step, failure, elapsed).await;
        }
        self.publish_active_nodes();
    }

    /// Returns whether someone else has done the reboot for which a roll with `--if-needed` selected `node`.
    fn has_rebooted_since_selection(&self, node: &NodeName, input: &PlanInput) -> bool {
        if !self.shared.plan.roll.as_ref().is_some_and(|roll| roll.options.if_needed) {
            return false;
        }
        input.cluster.nodes.get(node).is_some_and(|row| !row.cordoned && self.has_new_boot(row))
    }

    /// Returns whether the node has booted since the roll started.
    fn has_new_boot(&self, row: &NodeRow) -> bool {
        let before = self.shared.checkpoint().found.and_then(|mut found| found.nodes.remove(&row.name));
        before.is_some_and(|before| {
            !before.boot_id.is_empty() && !row.boot_id.is_empty() && before.boot_id != row.boot_id
        })
    }

    /// Returns the outcome for a node that has rebooted since a resumed roll started. The journal may be
    /// outdated, so that can have been this roll's own reboot, and it is not repeated.
    fn find_unrecorded_reboot(&self, node: &NodeName, input: &PlanInput) -> Option<Outcome> {
        let row = input.cluster.nodes.get(node)?;
        let is_reboot = self.shared.plan.roll_action() == Some(&RollAction::Reboot);
        if !(self.driver.is_resumed() && is_reboot && self.has_new_boot(row))
            || self.has_rebooted_since_selection(node, input)
        {
            return None;
        }

        let message = format!("{node} has rebooted since the roll started, and is not rebooted again");
        Some(if row.cordoned {
            Outcome::Warned(format!("{message}; verify it, then run {}", cmd!("pitstop uncordon {}", node)))
        } else if self.shared.backends.settings.service.patch.is_some() {
            let reboot = cmd!("pitstop reboot {}", node);
            Outcome::Warned(format!("{message}; if it still needs the patch command, run {reboot}"))
        } else {
            Outcome::not_needed(message)
        })
    }

    /// Returns the target version if `node` is already upgraded and can be skipped.
    ///
    /// No node is skipped if all of them started at that version: the upgrade is then deliberate, since
    /// kubeadm may still update etcd.
    async fn already_upgraded_to(&self, node: &NodeName, input: &PlanInput) -> Option<Version> {
        let &RollAction::Upgrade(Upgrade { to, reboots: false }) = self.shared.plan.roll_action()? else {
            return None;
        };

        let matches_target = |version: &str| Version::parse_lenient(version) == Some(to);
        let is_deliberate =
            self.shared.checkpoint().found?.nodes.values().all(|node| matches_target(&node.version));
        let row = input.cluster.nodes.get(node)?;
        if is_deliberate || row.cordoned || !matches_target(&row.version) {
            return None;
        }

        let components = self.shared.backends.cluster.list_control_plane_components().await.ok()?;
        let on_node = components.iter().filter(|component| component.node.as_ref() == Some(node));
        on_node
            .filter(|component| KUBERNETES_COMPONENTS.contains(&component.name.as_str()))
            .all(|component| matches_target(&component.version))
            .then_some(to)
    }

    /// Plans and spawns the run of `node`.
    async fn spawn_node_run(
        &mut self,
        step: usize,
        node: &NodeName,
        input: &PlanInput,
    ) -> Result<(), Failure> {
        let permit = self.shared.node_run_permit(node)?;
        let plan = plan_node_run(&self.shared.plan, &self.shared.run, node, input);
        let id = run_id(&plan);
        // Journal the run ID first so that a process that resumes the roll can find it.
        self.shared.events.emit(RunChange::NodeRunStarted { step, run: id.clone() }).await;

        let backends = self.shared.backends.clone();
        let op = self.shared.events.op();
        let run = start_node_run(backends, plan, permit, op, id, self.roll_context());
        if self.driver.control.is_paused() {
            // The run has just started, so its command channel has capacity.
            let _ = run.commands.send(RunCommand::Pause).await;
        }
        if let Some(command) = self.runs.unblocked.remove(&step) {
            let _ = run.commands.send(command).await;
        }
        self.runs.attach(step, node, run, Disposition::Complete);
        Ok(())
    }

    /// Postpones or ends the step of a node run that was stopped before it launched.
    async fn cancel_pending_node_run(&mut self, step: usize) {
        let Some(child) = self.runs.remove(step) else { return };
        self.publish_active_nodes();
        match child.disposition {
            Disposition::Postpone(reason) => {
                self.requeue_last(step, format!("{} postponed: {reason}", child.node)).await;
            }
            Disposition::Exclude => {
                self.end_step(step, Outcome::skipped_by_user(), Duration::ZERO).await;
            }
            Disposition::Complete | Disposition::Abort | Disposition::Detach => {
                self.end_step(step, Outcome::Aborted, Duration::ZERO).await;
            }
        }
    }

    /// Records the outcome of a node run whose event stream has closed.
    pub(super) async fn handle_node_run_exit(&mut self, step: usize) {
        let Some(child) = self.runs.remove(step) else { return };
        self.publish_active_nodes();

        if let Some(losses) =
            child.view.as_ref().map(|view| view.lost_data.clone()).filter(|it| !it.is_empty())
        {
            self.shared.events.emit(RunChange::DataLost { step, losses }).await;
        }

        let elapsed = child.started.elapsed();
        let view = child.view.as_ref().filter(|view| view.ended.is_some());
        if let Some(undone) = view.filter(|view| view.state == RunState::Aborted) {
            self.schedule_recovery(step, undone);
        }

        // The undo may have found a reboot request that the journal lacked.
        let is_committed = view.is_some_and(pitstop_domain::RunView::is_committed);
        match (view.map(|view| view.state), child.disposition.clone()) {
            (Some(RunState::Done), _) => self.handle_node_run_success(step, &child, elapsed).await,
            (Some(RunState::Aborted), Disposition::Postpone(reason)) if !is_committed => {
                // A node that was withheld has no problem of its own to wait for.
                if !matches!(self.runs.relapse, RelapseCheck::Withheld { .. }) {
                    self.runs.postponed.record(step, &child);
                }
                let reason = format!("{} postponed: {reason}; its changes were reverted", child.node);
                self.requeue_last(step, reason).await;
            }
            (Some(RunState::Aborted), Disposition::Exclude) => {
                self.end_step(step, Outcome::skipped_by_user(), elapsed).await;
            }
            (Some(RunState::Aborted), Disposition::Abort) => {
                self.end_step(step, Outcome::Aborted, elapsed).await;
            }
            (Some(RunState::Interrupted), _)
                if self.shared.stop.is_cancelled() || self.shared.hand_over.is_cancelled() =>
            {
                self.end_step(step, Outcome::Aborted, elapsed).await;
            }
            (Some(RunState::Failed | RunState::Interrupted | RunState::Aborted), _) => {
                self.fail_node_run(step, child.to_failure(), elapsed).await;
            }
            _ => {
                let message = format!("the node run for {} ended without a result", child.node);
                self.fail_node_run(step, Failure::new(FailureKind::Unexpected, message), elapsed).await;
            }
        }
    }

    async fn fail_node_run(&mut self, step: usize, failure: Failure, elapsed: Duration) {
        self.runs.has_failures = true;
        self.end_step(step, Outcome::Failed(failure), elapsed).await;
    }

    /// Records a completed node run. If its final check had a warning, the next node needs confirmation.
    async fn handle_node_run_success(&mut self, step: usize, child: &NodeRun, elapsed: Duration) {
        let verb = match self.shared.plan.roll_action() {
            Some(RollAction::DrainOnly) => "drained",
            Some(RollAction::Command(_)) => "serviced",
            Some(RollAction::Upgrade(_)) => "upgraded",
            _ => "rebooted",
        };

        let took = format_duration(elapsed);
        let changes = self.change_summary(step);
        let message = if child.is_resumed {
            format!("{verb}, finished {took} after the resume{changes}")
        } else {
            format!("{verb} in {took}{changes}")
        };
        let outcome = match &child.view {
            Some(view) => node_run_outcome(view, message),
            None => Outcome::Done(message),
        };

        // The roll keeps no view of a finished node, and its result lists the surges.
        let steps = child.view.iter().flat_map(|view| &view.steps);
        let mut gates = steps.filter(|it| it.step.kind == StepKind::Drain).flat_map(|it| &it.gates);
        if let Some(gate) = gates.find(|gate| gate.name == GateId::Successor).cloned() {
            self.shared.events.emit(RunChange::GateRead { step, gate }).await;
        }
        self.complete_node_run(step, &child.node, outcome, elapsed).await;

        let warning = child.view.as_ref().and_then(final_check_warning);
        if let Some(reason) = warning
            && !self.keeps_going()
            && self.first_queued().is_some()
        {
            self.hold_roll(step, Hold::NodeWarned { node: child.node.clone(), message: reason }).await;
        }
    }

    /// Returns a message suffix that describes what a command or upgrade changed on the node, if anything was
    /// recorded.
    fn change_summary(&self, step: usize) -> String {
        let action = self.shared.plan.roll_action();
        let is_command = matches!(action, Some(RollAction::Command(_) | RollAction::Upgrade(_)));
        let record = if is_command { self.load_node_record(step).ok().flatten() } else { None };
        let changed = record.and_then(|record| record.checkpoint.command.changed);
        changed.map_or_else(String::new, |message| format!("; {message}"))
    }

    /// Removes the node's taint and ends its step with `outcome`.
    async fn complete_node_run(&mut self, step: usize, node: &NodeName, outcome: Outcome, elapsed: Duration) {
        if matches!(outcome, Outcome::Done(_) | Outcome::Warned(_)) {
            self.runs.state.add_serviced([node.clone()]);
        }
        // The node is done, so the scheduler no longer needs to avoid it.
        if let Some(failure) = self.untaint_node(step, node).await {
            let text = format!("{node} is still tainted: {}", failure.to_line());
            self.shared.events.warn(step, text).await;
        }
        self.end_step(step, outcome, elapsed).await;
    }

    /// Removes the roll's taint from `node` if it has one. Returns the failure, if any.
    async fn untaint_node(&mut self, step: usize, node: &NodeName) -> Option<Failure> {
        let is_tainted = self.shared.checkpoint().edits.pending_reverts.iter().any(|change| match change {
            TemporaryChange::NodesMarked { nodes } => nodes.contains(node),
            _ => false,
        });
        let ctx = is_tainted.then(|| self.shared.step_context(step))??;
        crate::step::untaint_node(&ctx, node).await.err()
    }

    async fn end_step(&mut self, step: usize, outcome: Outcome, elapsed: Duration) {
        let took_ms = millis(elapsed);
        self.shared.events.emit(RunChange::StepEnded { step, outcome, took_ms, caveat: None }).await;
    }

    /// Moves `step` to the end of the queue.
    pub(super) async fn requeue_last(&mut self, step: usize, reason: String) {
        let mut queue = self.shared.events.with_roll(|roll| Some(roll.queue.clone())).unwrap_or_default();
        queue.retain(|queued| *queued != step);
        queue.push(step);
        self.shared
            .events
            .emit(RunChange::Queued { queue, postponed: Some(step), removed_canary: None, why: reason })
            .await;
    }

    /// Records the nodes in progress in the maintenance lease.
    fn publish_active_nodes(&self) {
        let Some(renewer) = self.shared.renewer() else { return };
        let name = StepKind::NodeRun.name();
        let nodes = join(self.runs.state.active_nodes(), ", ");
        renewer.set_step(&if nodes.is_empty() { name.to_owned() } else { format!("{name} of {nodes}") });
    }
}
