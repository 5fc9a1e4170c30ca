//! Ends a run: undoes its changes after an abort, reports what is left, and releases or marks the lock.

use super::Driver;
use super::attempt::Attempt;
use super::orders::Decision;
use crate::backend::etcd::Etcd;
use crate::domain::change::Change;
use crate::domain::etcd::place::files;
use crate::domain::found::{IntendedChanges, compare, returned};
use crate::domain::open_change::OpenState;
use crate::domain::plan::{Kind, Plan, StepKind};
use crate::domain::roll::RollAction;
use crate::domain::run::{Outcome, RunChange, RunState, RunView};

use crate::domain::undo::{LeftChange, is_cordon_unsure, left, marked_lock, undo};
use crate::engine::found::look;
use crate::engine::open_changes;
use std::time::Duration;

const PARTING: Duration = Duration::from_secs(5);
const READING: Duration = Duration::from_secs(10);

impl Driver {
    /// Aborts a run in progress. Turns off automatic mode, so that each undo step waits for confirmation.
    pub(super) async fn abort(&mut self) -> RunState {
        self.is_automatic = false;
        self.is_paused = false;
        self.put_back().await
    }

    /// Runs the undo steps in order, each after a confirmation unless the run is in automatic mode.
    ///
    /// A failed step does not stop the others. A roll's node run then ends as failed, so that the roll does not
    /// consider the node reverted and can retry the undo.
    pub(super) async fn put_back(&mut self) -> RunState {
        let Some(view) = self.shared.events.view() else { return RunState::Aborted };
        if self.shared.heir().await.is_some() {
            return RunState::Interrupted;
        }
        self.is_undoing = true;
        // Commands queued for the plan's steps do not apply to the undo steps.
        while self.orders.try_recv().is_ok() {}
        let plan = undo(&view);
        let first = view.steps.len();
        let count = plan.steps.len();
        let at = view.current().unwrap_or(0);
        for text in plan.stays {
            self.shared.events.emit(RunChange::Noted { step: at, text, warn: true }).await;
        }
        self.shared.events.emit(RunChange::Undoing { steps: plan.steps }).await;
        let mut has_failed = false;
        for index in first..first + count {
            if self.shared.hand_over.is_cancelled() {
                return RunState::Interrupted;
            }
            match self.before(index).await {
                Decision::Go | Decision::Abort => {}
                Decision::LeaveOut => {
                    self.pass_over(index, Outcome::left_out()).await;
                    continue;
                }
                Decision::Leave | Decision::Interrupt => return RunState::Interrupted,
            }
            match self.attempt(index).await {
                Attempt::Interrupted => return RunState::Interrupted,
                Attempt::Ended(Outcome::Failed(_)) => has_failed = true,
                Attempt::Ended(_) | Attempt::Aborted => {}
            }
        }
        if has_failed && self.shared.plan.parent.is_some() { RunState::Failed } else { RunState::Aborted }
    }

    /// Saves the state of the nodes before the run to the checkpoint. Failures are only logged.
    pub(super) async fn find(&self) {
        let plan = &self.shared.plan;
        if !plan.kind.rules().changes_cluster {
            return;
        }
        let reading = tokio::time::timeout(
            READING,
            look(&self.shared.backends, &plan.nodes, plan.kind == Kind::Reboot),
        );
        let found = tokio::select! {
            biased;
            () = self.cancel.cancelled() => return,
            found = reading => found,
        };
        match found {
            Ok(Ok(found)) => {
                if let Err(report) = self.shared.save(|checkpoint| checkpoint.found = Some(found)) {
                    tracing::error!(run = %self.shared.run, "{report}");
                }
            }
            Ok(Err(error)) => tracing::warn!("the state before the run is unknown: {error}"),
            Err(_) => tracing::warn!("the state before the run could not be read in time"),
        }
    }

    /// If the run did not succeed, logs where its backups are and how to restore them.
    pub(super) async fn tell_backups(&self, end: RunState) {
        let (plan, known) = (&self.shared.plan, self.shared.checkpoint());
        let Some(step) = plan.steps.iter().position(|step| step.kind == StepKind::Backup) else { return };
        if end == RunState::Done {
            return;
        }
        let snapshots = known.snapshot.iter().chain(known.snapshots_beside.values()).map(|path| {
            let restore = crate::cmd!("pitstop plan restore --from {}", path.display());
            format!("etcd's snapshot of this run: {}; should etcd lose its quorum: {restore}", path.display())
        });
        // Restoring old manifests would break a control plane that kubeadm has upgraded.
        let is_upgrade =
            plan.roll.as_ref().is_some_and(|roll| matches!(roll.options.action, RollAction::Upgrade(_)));
        let archive = known.archive.iter().zip(&plan.nodes).filter(|_| !is_upgrade).map(|(path, node)| {
            let read =
                if path.extension().is_some_and(|end| end == "age") { "age --decrypt -i KEY" } else { "cat" };
            let files = files(self.shared.backends.etcd.as_ref().and_then(Etcd::distribution));
            let extract = crate::cmd!("{} | ssh {} sudo tar -C / -xf - {}", path.display(), node, ..files);
            format!("the files of {node} of before; back with them: {read} {extract}")
        });
        for text in snapshots.chain(archive) {
            self.shared.events.emit(RunChange::Noted { step, text, warn: false }).await;
        }
    }

    /// Reads the cluster again and reports how it differs from the initial state. Does nothing for a run that stopped
    /// midway.
    pub(super) async fn compare(&self, end: RunState) {
        let plan = &self.shared.plan;
        let borrowed = self.shared.checkpoint().all_borrowed();
        let is_asked = match end {
            RunState::Aborted => plan.kind.rules().changes_cluster,
            RunState::Done => plan.kind.rules().goes_in_steps || !borrowed.is_empty(),
            _ => false,
        };
        if !is_asked {
            return;
        }
        let left = tokio::time::timeout(
            READING,
            look(&self.shared.backends, &plan.nodes, plan.kind == Kind::Reboot),
        )
        .await;
        let left = left.ok().and_then(Result::ok);
        let found = self.shared.checkpoint().found;
        // An aborted run made none or only some of its intended changes.
        let purpose = if end == RunState::Done { purpose(plan) } else { IntendedChanges::default() };
        let mut differences = compare(&plan.nodes, found.as_ref(), left.as_ref(), purpose);
        for change in &borrowed {
            let reading = open_changes::read(&self.shared.backends.cluster, change);
            let now = tokio::time::timeout(READING, reading).await.ok().and_then(Result::ok);
            differences.push(returned(change, now.as_ref()));
        }
        self.shared.events.emit(RunChange::Compared { differences }).await;
    }

    /// Returns the changes that the run leaves behind, and settles the lock.
    ///
    /// A failed or interrupted run leaves a note on the lock, so that the next user sees who did what and when. If
    /// nothing else is left over, the lock is released instead.
    pub(super) async fn left_at_end(&mut self, end: RunState) -> Vec<LeftChange> {
        let Some(view) = self.shared.events.view() else { return Vec::new() };
        let others = self.left_by_the_clusters_word(&view, end).await;
        if self.shared.plan.parent.is_some() {
            // The lock belongs to the roll.
            self.shared.keep(None);
            return others.into_iter().chain(marked_lock(&view)).collect();
        }
        let (Some(renewer), false) =
            (self.shared.keep(None), matches!(end, RunState::Done | RunState::Aborted))
        else {
            return others.into_iter().chain(marked_lock(&view)).collect();
        };
        let step = view
            .current()
            .and_then(|index| view.steps.get(index))
            .map_or("the end", |view| view.step.kind.label());
        let how = match end {
            RunState::Failed => "failed",
            _ if self.is_handed_over(end) => "handed over",
            _ => "interrupted",
        };
        let words = format!("{how} at {step}");
        let failure_note = (!others.is_empty()).then_some(words.as_str());
        match tokio::time::timeout(PARTING, renewer.give_back(failure_note)).await {
            Ok(Ok(())) if failure_note.is_none() => return others,
            Ok(Ok(())) => {}
            Ok(Err(error)) => {
                tracing::warn!("the maintenance lock could not be given back or marked: {error}");
            }
            Err(_) => tracing::warn!("the maintenance lock could not be given back or marked in time"),
        }
        others.into_iter().chain(marked_lock(&view)).collect()
    }

    /// Returns the leftover changes other than the lock.
    ///
    /// Cordons are verified against the cluster, because an unconfirmed one may never have been applied and someone may
    /// have removed another.
    async fn left_by_the_clusters_word(&self, view: &RunView, end: RunState) -> Vec<LeftChange> {
        let mut open = Vec::new();
        for mut one in left(view, end) {
            if let Some(Change::Cordon(node)) = one.change.clone() {
                let since = match self.since(&Change::Cordon(node.clone())).await {
                    OpenState::Still | OpenState::Unknown(_) => None,
                    _ if is_cordon_unsure(view, &node) => continue,
                    OpenState::PutBack => {
                        Some("somebody uncordoned it; an abort removes our notes".to_owned())
                    }
                    OpenState::Changed(words) => Some(words),
                };
                if let Some(words) = since {
                    one.words = format!("{node} was cordoned by this run; since then {words}");
                }
            }
            open.push(one);
        }
        open
    }

    async fn since(&self, change: &Change) -> OpenState {
        let backends = &self.shared.backends;
        let namespace = &backends.settings.lease_namespace;
        let runs = self.shared.events.look(RunView::runs).unwrap_or_default();
        open_changes::look(&backends.cluster, namespace, &runs, change).await
    }
}

fn purpose(plan: &Plan) -> IntendedChanges {
    let none = IntendedChanges::default();
    match plan.roll.as_ref().map(|roll| &roll.options.action) {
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
            IntendedChanges { boots: replaces || plan.kind == Kind::Reboot, replaces, ..none }
        }
    }
}
