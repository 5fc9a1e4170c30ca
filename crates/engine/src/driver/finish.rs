//! Ends a run: undoes its changes after an abort, reports what is left, and releases or marks the lock.

use super::Driver;
use super::attempt::Attempt;
use super::commands::Decision;
use crate::cancel::unless_cancelled;
use crate::change_status;
use crate::observed_state::capture_state;
use pitstop_backend::{Error, Etcd};
use pitstop_domain::etcd::discovery::control_plane_paths;
use pitstop_domain::state_diff::{IntendedChanges, StateSnapshot, compare, compare_reverted};
use pitstop_domain::undo::{collect_leftovers, is_cordon_unconfirmed, marked_lock_leftover, plan_undo};
use pitstop_domain::{
    Change, FailureKind, Kind, Leftover, LeftoverState, NodeName, Outcome, Plan, RollAction, RunChange,
    RunState, RunView, StepKind, TemporaryChange, cmd,
};
use std::time::Duration;

const LOCK_RELEASE_TIMEOUT: Duration = Duration::from_secs(5);
const POD_RELEASE_TIMEOUT: Duration = Duration::from_mins(1);
const READ_TIMEOUT: Duration = Duration::from_secs(10);

impl Driver {
    /// Aborts a run in progress. Automatic mode does not carry over to the undo steps.
    pub(super) async fn abort(&mut self) -> RunState {
        self.is_automatic = false;
        self.is_paused = false;
        self.run_undo().await
    }

    /// Runs the undo steps in order. They wait for confirmation only if every step does.
    ///
    /// A failed step does not stop the others. A roll's node run then ends as failed, so that the roll does not
    /// consider the node reverted and can retry the undo.
    pub(super) async fn run_undo(&mut self) -> RunState {
        if self.shared.find_new_owner().await.is_some() {
            return RunState::Interrupted;
        }
        Box::pin(self.adopt_unrecorded_taints()).await;
        let Some(view) = self.shared.events.view() else { return RunState::Aborted };
        self.is_undoing = true;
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
                Decision::Disconnected | Decision::Interrupt => return RunState::Interrupted,
            }
            match self.attempt(index).await {
                Attempt::Interrupted => return RunState::Interrupted,
                Attempt::Ended(Outcome::Failed(_)) => has_failed = true,
                Attempt::Ended(_) | Attempt::Aborted => {}
            }
        }
        if has_failed && self.shared.plan.parent.is_some() { RunState::Failed } else { RunState::Aborted }
    }

    /// Deletes the run's host pods, unless another process has taken over the run.
    pub(super) async fn release_host_pods(&self) {
        if !self.shared.checkpoint().pending_reverts.iter().any(TemporaryChange::is_host_pod)
            || self.shared.find_new_owner().await.is_some()
        {
            return;
        }
        let Some(view) = self.shared.events.view() else { return };
        let step = view.current().unwrap_or(view.steps.len().saturating_sub(1));
        let limit = if self.cancel.is_cancelled() { LOCK_RELEASE_TIMEOUT } else { POD_RELEASE_TIMEOUT };
        if let Some(ctx) = self.step_context(step) {
            crate::host_access::release_all(&ctx, limit).await;
        }
    }

    /// Saves the state of the nodes before the run to the checkpoint. Failures are only logged.
    pub(super) async fn capture_initial_state(&self) {
        if !self.shared.plan.kind.rules().changes_cluster || self.shared.plan.is_query() {
            return;
        }
        let Some(found) = unless_cancelled(&self.cancel, self.capture_state()).await else { return };
        match found {
            Ok(Ok(found)) => {
                if let Err(failure) = self.shared.save(|checkpoint| checkpoint.found = Some(found)) {
                    tracing::error!(run = %self.shared.run, "{failure}");
                }
            }
            Ok(Err(error)) => tracing::warn!("could not read the initial state: {error}"),
            Err(_) => tracing::warn!("timed out reading the initial state"),
        }
    }

    async fn capture_state(&self) -> Result<Result<StateSnapshot, Error>, tokio::time::error::Elapsed> {
        let (backends, plan) = (&self.shared.backends, &self.shared.plan);
        tokio::time::timeout(READ_TIMEOUT, capture_state(backends, &plan.nodes, plan.kind == Kind::Reboot))
            .await
    }

    /// If the run did not succeed, logs where its backups are and how to restore them.
    pub(super) async fn log_backup_locations(&self, end: RunState) {
        let (plan, checkpoint) = (&self.shared.plan, self.shared.checkpoint());
        let Some(step) = plan.steps.iter().position(|step| step.kind == StepKind::Backup) else { return };
        if end == RunState::Done {
            return;
        }
        let snapshots = checkpoint.snapshot.iter().chain(checkpoint.other_snapshots.values()).map(|path| {
            let restore = cmd!("pitstop plan restore --from {}", path.display());
            format!("etcd snapshot saved to {}; if etcd loses quorum, run {restore}", path.display())
        });
        // Restoring old manifests would break a control plane that kubeadm has upgraded.
        let is_upgrade = matches!(plan.roll_action(), Some(RollAction::Upgrade(_)));
        let files = control_plane_paths(self.shared.backends.etcd.as_ref().and_then(Etcd::distribution));
        let archive =
            checkpoint.archive.iter().zip(&plan.nodes).filter(|_| !is_upgrade).map(|(path, node)| {
                let is_encrypted = path.extension().is_some_and(|end| end == "age");
                let read_command = if is_encrypted { "age --decrypt -i KEY" } else { "cat" };
                let extract = cmd!("ssh {} sudo tar -C / -xf - {}", node, ..files);
                let extract = self.shared.backends.settings.service.hosts.adapt_hint(&extract);
                let path = cmd!("{}", path.display());
                format!("to restore the original files of {node}, run {read_command} {path} | {extract}")
            });
        let remote = checkpoint.remote_backup.as_ref().map(crate::checkpoint::RemoteBackup::describe);
        for text in snapshots.chain(archive).chain(remote) {
            self.shared.events.note(step, text).await;
        }
    }

    /// Reads the cluster again and reports how it differs from the initial state. Does nothing for a run that stopped
    /// midway.
    pub(super) async fn compare_with_initial_state(&self, end: RunState) {
        let plan = &self.shared.plan;
        let temporary_changes = self.shared.checkpoint().all_temporary_changes();
        let should_compare = match end {
            RunState::Aborted => plan.kind.rules().changes_cluster,
            RunState::Done => plan.kind.rules().confirms_each_step || !temporary_changes.is_empty(),
            _ => false,
        };
        if !should_compare || plan.is_query() {
            return;
        }
        let final_state = self.capture_state().await.ok().and_then(Result::ok);
        let initial_state = self.shared.checkpoint().found;
        // An aborted run made none or only some of its intended changes.
        let intended =
            if end == RunState::Done { intended_changes(plan) } else { IntendedChanges::default() };
        let mut differences = compare(&plan.nodes, initial_state.as_ref(), final_state.as_ref(), intended);
        for change in &temporary_changes {
            let fetch = change_status::fetch_object_state(&self.shared.backends.cluster, change);
            let current = tokio::time::timeout(READ_TIMEOUT, fetch).await.ok().and_then(Result::ok);
            differences.push(compare_reverted(change, current.as_ref()));
        }
        self.shared.events.emit(RunChange::Compared { differences }).await;
    }

    /// Returns the changes that the run leaves behind, and settles the lock.
    ///
    /// A failed or interrupted run leaves a note on the lock, so that the next user sees who did what and when. If
    /// nothing else is left over, the lock is released instead.
    pub(super) async fn finalize_leftovers(&mut self, end: RunState) -> Vec<Leftover> {
        let Some(view) = self.shared.events.view() else { return Vec::new() };
        let leftovers = self.verify_leftover_changes(&view, end).await;
        // The lock of a node run belongs to its roll.
        let keeps_lock =
            self.shared.plan.parent.is_some() || matches!(end, RunState::Done | RunState::Aborted);
        let Some(renewer) = self.shared.replace_renewer(None).filter(|_| !keeps_lock) else {
            return leftovers.into_iter().chain(marked_lock_leftover(&view)).collect();
        };
        let step = view.current().and_then(|index| view.steps.get(index));
        let step = step.map_or("the end", |view| view.step.kind.label());
        let ending = match end {
            RunState::Failed => "failed",
            _ if self.is_handed_over(end) => "handed over",
            _ => "interrupted",
        };
        let message = format!("{ending} at {step}");
        let failure_note = self.must_keep_lock(&leftovers).then_some(message.as_str());
        match tokio::time::timeout(LOCK_RELEASE_TIMEOUT, renewer.release(failure_note)).await {
            Ok(Ok(())) if failure_note.is_none() => return leftovers,
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::warn!("could not release or mark the maintenance lock: {error}"),
            Err(_) => tracing::warn!("timed out releasing or marking the maintenance lock"),
        }
        leftovers.into_iter().chain(marked_lock_leftover(&view)).collect()
    }

    /// Returns the leftover changes other than the lock.
    ///
    /// Cordons are verified against the cluster, because an unconfirmed one may never have been applied and someone may
    /// have removed another.
    async fn verify_leftover_changes(&self, view: &RunView, end: RunState) -> Vec<Leftover> {
        let mut leftovers = Vec::new();
        for mut leftover in collect_leftovers(view, end) {
            if let Some(Change::Cordon(node)) = leftover.change.clone() {
                let later_change = match self.fetch_change_state(&Change::Cordon(node.clone())).await {
                    LeftoverState::Still | LeftoverState::Unknown(_) => None,
                    _ if is_cordon_unconfirmed(view, &node) && !self.may_have_marks(&node).await => continue,
                    LeftoverState::PutBack => Some(
                        "another user or tool uncordoned it; abort the run to remove pitstop's annotations"
                            .to_owned(),
                    ),
                    LeftoverState::Changed(message) => Some(message),
                };
                if let Some(message) = later_change {
                    leftover.description = format!("{node} was cordoned by this run; later, {message}");
                }
            }
            leftovers.push(leftover);
        }
        leftovers
    }

    /// Returns whether the node has, or may have, marks that came with a cordon which is gone.
    async fn may_have_marks(&self, node: &NodeName) -> bool {
        match tokio::time::timeout(READ_TIMEOUT, self.shared.backends.cluster.fetch_node_object(node)).await {
            Ok(Ok(row)) => row.has_stale_marks,
            Ok(Err(error)) => error.kind != FailureKind::NotFound,
            Err(_) => true,
        }
    }

    async fn fetch_change_state(&self, change: &Change) -> LeftoverState {
        let backends = &self.shared.backends;
        let namespace = &backends.settings.lease_namespace;
        let runs = self.shared.events.with_view(RunView::run_ids).unwrap_or_default();
        change_status::fetch_change_state(&backends.cluster, namespace, &runs, change).await
    }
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
            let cordons = plan.kind == Kind::Resolve;
            IntendedChanges { boots: replaces || plan.kind == Kind::Reboot, replaces, cordons, ..none }
        }
    }
}
