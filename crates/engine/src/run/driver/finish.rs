//! Ends a run: undoes its changes after an abort, and reports what it has changed and what is left.

use super::Driver;
use super::attempt::Attempt;
use super::commands::Decision;
use super::handover::{complete_handover, is_handed_over};
use super::leftovers::{LOCK_RELEASE_TIMEOUT, Leftovers};
use super::remaining::{self, Reading, Unanswered};
use crate::context::RunContext;
use crate::run::roll::report_remaining_nodes;
use crate::setup::backoff::backoff_delay;
use crate::setup::cancel::unless_cancelled;
use crate::store::change_status;
use crate::store::checkpoint::BootState;
use crate::store::lock::taken_over_failure;
use crate::store::observed_state::capture_state;
use futures::FutureExt as _;
use pitstop_backend::clock::now;
use pitstop_backend::{Error, Etcd};
use pitstop_domain::base::text::sanitize;
use pitstop_domain::cluster::etcd::discovery::control_plane_paths;
use pitstop_domain::cluster::node::annotation::DO_NOT_REPAIR;
use pitstop_domain::observe::impact::{FinalNodeState, OutageReport};
use pitstop_domain::run::goal::GoalReport;
use pitstop_domain::run::policy::Trigger;
use pitstop_domain::run::state_diff::{
    IntendedChanges, StateSnapshot, compare, compare_nodes, compare_reverted,
};
use pitstop_domain::run::undo::plan_undo;
use pitstop_domain::{
    Kind, NodeName, NodeRow, Outcome, Plan, RollAction, RunChange, RunState, RunView, StepKind,
    TemporaryChange, cmd,
};
use std::time::Duration;

const POD_RELEASE_TIMEOUT: Duration = Duration::from_mins(1);
const READ_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the end of a run in a Job waits for the API server to store the journal.
const FINAL_COPY_TIMEOUT: Duration = Duration::from_secs(45);

impl Driver {
    /// Aborts a run in progress. Automatic mode does not carry over to the undo steps.
    pub(super) async fn abort(&mut self) -> RunState {
        self.control.apply(Trigger::Aborted);
        self.run_undo().await
    }

    /// Runs the undo steps in order. They wait for confirmation only if every step does.
    ///
    /// A failed step does not stop the others. A roll's node run then ends as failed, so that the roll does
    /// not consider the node reverted and can retry the undo.
    pub(super) async fn run_undo(&mut self) -> RunState {
        if self.shared.find_new_owner().await.is_some() {
            return RunState::Interrupted;
        }

        let leftovers = Leftovers { shared: &self.shared, is_resumed: self.is_resumed() };
        if !leftovers.await_unanswered().boxed().await {
            return RunState::Interrupted;
        }

        leftovers.adopt_unrecorded_taints().boxed().await;
        if !leftovers.adopt_unrecorded_reboot().boxed().await {
            return RunState::Failed;
        }
        let Some(view) = self.shared.events.view() else { return RunState::Aborted };
        self.control.begin_undo();

        // Commands queued for the plan's steps do not apply to the undo steps.
        while self.commands.try_recv().is_ok() {}

        let mut plan = plan_undo(&view);
        for step in &mut plan.steps {
            step.command = self.shared.backends.settings.service.hosts.adapt_hint(&step.command);
        }

        let first = view.steps.len();
        let count = plan.steps.len();
        let current_step = view.current().unwrap_or(0);
        for text in plan.remaining {
            self.shared.events.warn(current_step, text).await;
        }
        self.shared.events.emit(RunChange::Undoing { steps: plan.steps }).await;
        self.end_record.announce_abort(&self.shared).boxed().await;

        let mut has_failed = false;
        for index in first..first + count {
            if self.shared.hand_over.is_cancelled() {
                return RunState::Interrupted;
            }

            match self.await_confirmation(index).await {
                Decision::Proceed | Decision::Recheck | Decision::Abort => {}
                Decision::Skip => {
                    self.skip_step(index, Outcome::skipped_by_user()).await;
                    continue;
                }
                Decision::Abandoned | Decision::Interrupt => return RunState::Interrupted,
            }

            match self.attempt(index).await {
                Attempt::Interrupted => return RunState::Interrupted,
                Attempt::Ended(Outcome::Failed(_)) => has_failed = true,
                Attempt::Ended(_) | Attempt::Aborted => {}
            }
        }
        if has_failed && self.shared.plan.parent.is_some() { RunState::Failed } else { RunState::Aborted }
    }

    /// Restores the counts that a drain has left raised, because it timed out, was interrupted or was killed.
    /// Whatever fails here remains one of the run's temporary changes.
    pub(super) async fn restore_counts(&self) {
        let shared = &self.shared;
        if !shared.plan.drain.surge
            || !shared.checkpoint().edits.pending_reverts.iter().any(TemporaryChange::starts_successors)
            || shared.find_new_owner().await.is_some()
        {
            return;
        }

        let is_started_drain =
            |step: &pitstop_domain::StepView| step.step.kind == StepKind::Drain && step.attempts > 0;
        let index = shared.events.with_view(|view| view.steps.iter().rposition(is_started_drain)).flatten();
        let Some(ctx) = index.and_then(|index| shared.step_context(index)) else { return };
        let limit = if self.cancel.is_cancelled() { LOCK_RELEASE_TIMEOUT } else { POD_RELEASE_TIMEOUT };
        if let Ok(Err(failure)) =
            tokio::time::timeout(limit, crate::step::drain::eviction::restore_counts(&ctx)).await
        {
            ctx.warn(failure.to_line()).await;
        }
    }

    /// Deletes the run's host pods, unless another process has taken over the run.
    pub(super) async fn release_host_pods(&self) {
        if !self.shared.checkpoint().edits.pending_reverts.iter().any(TemporaryChange::is_host_pod)
            || self.shared.find_new_owner().await.is_some()
        {
            return;
        }
        let Some(view) = self.shared.events.view() else { return };
        let step = view.current().unwrap_or(view.steps.len().saturating_sub(1));
        let limit = if self.cancel.is_cancelled() { LOCK_RELEASE_TIMEOUT } else { POD_RELEASE_TIMEOUT };
        if let Some(ctx) = self.shared.step_context(step) {
            crate::context::host_access::release_all(&ctx, limit).await;
        }
    }

    /// Reads what the run leaves behind, and emits its last event.
    pub(super) async fn conclude(mut self, mut end: RunState) {
        let shared = &self.shared.clone();
        let step = shared.events.with_view(RunView::current).flatten().unwrap_or(0);
        if let Some(message) = shared.find_new_owner().await {
            // The leftover changes now belong to whoever resumed the run.
            shared.events.warn(step, taken_over_failure(&message).to_line()).await;
            let show = cmd!("pitstop runs show {}", shared.lock_owner());
            let left = vec![format!("unknown, because another process took over the run; run {show}")];
            let end = RunChange::Finished {
                state: RunState::Interrupted,
                left,
                open: vec![None],
                goal: None,
                outages: None,
            };
            return shared.events.emit(end).await;
        }

        self.drain_notes.finish(shared, end).boxed().await;
        self.end_silences().await;
        let unrecorded = self.end_record.confirm(shared, end).boxed().await;
        let is_recorded = unrecorded.is_none();
        if !is_recorded {
            self.goal.failure = unrecorded;
            if end == RunState::Done {
                end = RunState::Failed;
            }
        }

        if is_handed_over(shared, end) {
            self.acknowledge_handover(step).await;
            complete_handover(shared, step).await;
        }

        let audit = Leftovers { shared, is_resumed: self.is_resumed() };
        // Read first, so that the reads below find a request that takes effect meanwhile.
        let pending = audit.find_unanswered(end).boxed().await;
        audit.untaint_if_parked(end).boxed().await;

        let Some(mut run) = audit.ending_run(end) else { return };
        run.has_released_lock = audit.settle_lock(&run).boxed().await;
        let uncleared = self.status.finish(shared, end).await;
        shared.doubts.uncleared.lock().extend(uncleared);

        compare_with_initial_state(shared, end, &self.goal).await;
        self.finish_probes().await;
        report_remaining_nodes(shared, end).await;
        log_backup_locations(shared, end).await;
        self.goal.notes.extend(super::archives::settle(shared, end).boxed().await);
        let reconciler = shared.plan.resolve.as_ref().and_then(|remedy| remedy.reconciler.as_ref());
        self.goal.notes.extend(reconciler.map(|reconciler| sanitize(&reconciler.reminder())));

        // Read last, so that the result is as recent as possible.
        let observed = audit.observe(&run).boxed().await;
        let unanswered = Unanswered {
            pending,
            host_pods: shared.doubts.unanswered_pods(),
            uncleared: shared.doubts.uncleared.lock().clone(),
        };
        let leftovers = remaining::leftovers(&run, &observed, &unanswered);
        record_final_states(shared, &observed.nodes);
        self.goal.notes.extend(describe_guarded_volumes(shared, end, &observed.nodes));
        self.impact.finish(shared).await;
        shared.pod_sharing.set_enabled(false);

        let (left, open) =
            leftovers.into_iter().map(|leftover| (leftover.description, leftover.change)).unzip();
        let goal = (self.goal != GoalReport::default()).then(|| Box::new(self.goal.clone()));
        let outages = report_outages(shared).map(Box::new);
        shared.events.emit(RunChange::Finished { state: end, left, open, goal, outages }).await;
        shared.sync_journal_copy(step, false).await;
        if is_recorded {
            store_final_copy(shared, end).await;
        }
    }
}

/// A failure or an abort leaves the protection of a node's volumes in place, for as long as the cordon stays.
fn describe_guarded_volumes(
    shared: &RunContext,
    end: RunState,
    nodes: &Reading<Vec<NodeRow>>,
) -> Vec<String> {
    let (RunState::Aborted | RunState::Failed, Reading::Known(rows)) = (end, nodes) else {
        return Vec::new();
    };
    let guarded = shared.checkpoint().forecast.guarded_nodes;
    let kept =
        rows.iter().filter(|row| row.cordoned && !row.kept_from.is_empty() && guarded.contains(&row.name));
    kept.map(|NodeRow { name, .. }| {
        let uncordon = cmd!("pitstop uncordon {}", name);
        format!(
            "{name} has local volumes, and stays protected from autoscalers and their repair ({DO_NOT_REPAIR}) until you \
             run {uncordon}"
        )
    })
    .collect()
}

fn report_outages(shared: &RunContext) -> Option<OutageReport> {
    let mut report = shared.with_impact(|impact| OutageReport::of(impact));
    let BootState { back_at, returned, .. } = shared.checkpoint().boot;
    let absence = shared.events.with_view(|view| view.absence(now(), back_at.or(returned))).flatten();
    if let Some(absence) = absence
        && absence.is_over
        && shared.plan.kind == Kind::Reboot
        && shared.plan.parent.is_none()
    {
        report.get_or_insert_default().reboot_seconds = Some(absence.duration.as_secs());
    }
    report
}

fn record_final_states(shared: &RunContext, nodes: &Reading<Vec<NodeRow>>) {
    // The report of a roll takes the states from its node runs.
    let rows = match nodes {
        Reading::Known(rows) if shared.plan.roll.is_none() => &rows[..],
        _ => &[],
    };
    let states = rows
        .iter()
        .map(|row| (row.name.clone(), FinalNodeState { readiness: row.readiness, cordoned: row.cordoned }));
    shared.with_impact(|impact| impact.nodes = states.collect());
}

/// Saves the state of the nodes before the run to the checkpoint. Failures are only logged.
pub(super) async fn capture_initial_state(shared: &RunContext) {
    if !shared.plan.kind.rules().changes_cluster || shared.plan.is_query() {
        return;
    }
    let Some(found) = unless_cancelled(&shared.stop, read_state(shared)).await else { return };
    match found {
        Ok(Ok(found)) => {
            if let Err(failure) = shared.save(|checkpoint| checkpoint.found = Some(found)) {
                tracing::error!(run = %shared.run, "{failure}");
            }
        }
        Ok(Err(error)) => tracing::warn!("could not read the initial state: {error}"),
        Err(_) => tracing::warn!("timed out reading the initial state"),
    }
}

async fn read_state(
    shared: &RunContext,
) -> Result<Result<StateSnapshot, Error>, tokio::time::error::Elapsed> {
    let backends = &shared.backends;
    let plan = &shared.plan;
    tokio::time::timeout(READ_TIMEOUT, capture_state(backends, &plan.nodes, plan.kind == Kind::Reboot)).await
}

/// If the run did not succeed, logs where its backups are and how to restore them.
async fn log_backup_locations(shared: &RunContext, end: RunState) {
    let plan = &shared.plan;
    let checkpoint = shared.checkpoint();
    let Some(step) = plan.steps.iter().position(|step| step.kind == StepKind::Backup) else { return };
    if end == RunState::Done {
        return;
    }

    let snapshots =
        checkpoint.backup.snapshot.iter().chain(checkpoint.backup.other_snapshots.values()).map(|path| {
            let restore = cmd!("pitstop plan restore --from {}", path.display());
            format!("etcd snapshot saved to {}; if etcd loses quorum, run {restore}", path.display())
        });

    // Restoring old manifests would break a control plane that kubeadm has upgraded.
    let is_upgrade = matches!(plan.roll_action(), Some(RollAction::Upgrade(_)));
    let files = control_plane_paths(shared.backends.etcd.as_ref().and_then(Etcd::distribution));
    let archive = if is_upgrade { None } else { checkpoint.backup.archive.as_ref() };
    let archive = archive.into_iter().zip(&plan.nodes).map(|(path, node)| {
        let is_encrypted = path.extension().is_some_and(|end| end == "age");
        let read_command = if is_encrypted { "age --decrypt -i KEY" } else { "cat" };
        let extract = cmd!("ssh {} sudo tar -C / -xf - {}", node, ..files);
        let extract = shared.backends.settings.service.hosts.adapt_hint(&extract);
        let path = cmd!("{}", path.display());
        format!("to restore the original files of {node}, run {read_command} {path} | {extract}")
    });

    let remote =
        checkpoint.backup.remote_backup.as_ref().map(crate::store::checkpoint::RemoteBackup::describe);
    for text in snapshots.chain(archive).chain(remote) {
        shared.events.note(step, text).await;
    }
}

/// Reads the cluster again and reports how it differs from the initial state. Does nothing for a run that
/// stopped midway.
async fn compare_with_initial_state(shared: &RunContext, end: RunState, goal: &GoalReport) {
    let plan = &shared.plan;
    let temporary_changes = shared.checkpoint().all_temporary_changes();
    let should_compare = match end {
        RunState::Aborted => plan.kind.rules().changes_cluster,
        RunState::Done => plan.kind.rules().confirms_each_step || !temporary_changes.is_empty(),
        _ => false,
    };
    if !should_compare || plan.is_query() {
        return;
    }

    let final_state = read_state(shared).await.ok().and_then(Result::ok);
    let initial_state = shared.checkpoint().found;
    let (found, left) = (initial_state.as_ref(), final_state.as_ref());
    let intended = IntendedChanges { inherits: inherits(shared), ..intended_changes(plan) };
    let nodes: Vec<_> = plan.nodes.iter().filter(|node| !goal.scaled_down.contains(*node)).cloned().collect();
    let mut differences = if end == RunState::Done {
        compare(&nodes, found, left, intended)
    } else {
        // An abort lifts the cordons, and only the nodes that were serviced before it are meant to differ.
        let was_serviced =
            |node: &NodeName| shared.events.with_view(|view| has_serviced(view, node)) == Some(true);
        let (serviced, others): (Vec<_>, Vec<_>) = nodes.into_iter().partition(was_serviced);
        let mut differences =
            compare_nodes(&serviced, found, left, IntendedChanges { cordons: false, ..intended });
        let none = IntendedChanges { inherits: intended.inherits, ..IntendedChanges::default() };
        differences.extend(compare(&others, found, left, none));
        differences
    };
    for change in &temporary_changes {
        let fetch = change_status::fetch_object_state(&shared.backends.cluster, change);
        let current = tokio::time::timeout(READ_TIMEOUT, fetch).await.ok().and_then(Result::ok);
        differences.push(compare_reverted(change, current.as_ref()));
    }
    shared.events.emit(RunChange::Compared { differences }).await;
}

/// Returns whether `run` has finished `node`, or may have rebooted or upgraded it.
fn has_serviced(run: &RunView, node: &NodeName) -> bool {
    let Some(roll) = &run.roll else {
        let services = |kind| matches!(kind, StepKind::Reboot | StepKind::Command | StepKind::Kubelet);
        return run.steps.iter().any(|view| view.request_sent && services(view.step.kind));
    };
    let Some(node_run) = roll.node_runs.iter().find(|node_run| node_run.node == *node) else { return false };
    let is_finished = run.steps.get(node_run.step).is_some_and(|view| view.state.is_done());
    is_finished
        || node_run.down.is_some()
        || node_run.child.as_ref().is_some_and(|child| has_serviced(child, node))
}

/// Returns whether the run continues the work of another process.
pub(super) fn inherits(shared: &RunContext) -> bool {
    let checkpoint = shared.checkpoint();
    let has_roll_taken_over = shared.roll.as_ref().is_some_and(|roll| roll.took_over.lock().is_some());
    shared.is_resumed
        || !checkpoint.replaced.is_empty()
        || checkpoint.took_over.is_some()
        || has_roll_taken_over
}

/// Retries the last write of the copy, without which a Job's later pods would repeat the last checks or the undo.
async fn store_final_copy(shared: &RunContext, end: RunState) {
    let is_needed = shared.attendance.is_job() || (shared.is_resumed && end == RunState::Aborted);
    if !is_needed || shared.plan.parent.is_some() {
        return;
    }
    let Some(copier) = shared.started_copier() else { return };
    let store = async {
        let mut tries = 0;
        while copier.store(None).await.is_err_and(|error| error.kind.is_transient()) {
            tokio::time::sleep(backoff_delay(tries)).await;
            tries += 1;
        }
    };
    let _ = tokio::time::timeout(FINAL_COPY_TIMEOUT, Box::pin(store)).await;
}

fn intended_changes(plan: &Plan) -> IntendedChanges {
    let none = IntendedChanges::default();
    match plan.roll_action() {
        Some(RollAction::DrainOnly) => IntendedChanges { cordons: true, ..none },
        Some(RollAction::Upgrade(upgrade)) => {
            IntendedChanges { boots: upgrade.reboots, upgrades: true, ..none }
        }
        // a command may do either
        Some(RollAction::Command(_)) => {
            IntendedChanges { boots: true, replaces: true, upgrades: true, ..none }
        }
        Some(_) => IntendedChanges { boots: true, ..none },
        None => {
            let replaces = plan.kind == Kind::Replace;
            // The run that a remedy unblocks may cordon the node meanwhile.
            let cordons = plan.kind == Kind::Resolve || plan.kind.rules().leaves_cordoned;
            IntendedChanges { boots: replaces || plan.kind == Kind::Reboot, replaces, cordons, ..none }
        }
    }
}
