//! Determines the changes that a run leaves behind, and releases or marks its lock.

use super::handover::is_handed_over;
use crate::context::RunContext;
use crate::store::change_status;
use pitstop_domain::undo::{collect_leftovers, is_cordon_unconfirmed, marked_lock_leftover};
use pitstop_domain::{
    Change, FailureKind, Kind, Leftover, LeftoverState, NodeName, RunState, RunView, StepKind,
};
use std::sync::Arc;
use std::time::Duration;

pub(super) const LOCK_RELEASE_TIMEOUT: Duration = Duration::from_secs(5);
const READ_TIMEOUT: Duration = Duration::from_secs(10);

/// A run that is ending.
pub(super) struct Leftovers<'a> {
    pub shared: &'a Arc<RunContext>,
    /// Whether this process took the run over, so that its record may be outdated.
    pub is_resumed: bool,
}

impl Leftovers<'_> {
    /// Returns whether the run has stopped in a Job, and no successor is expected.
    fn is_parked(&self) -> bool {
        self.shared.attendance.is_job()
            && !self.shared.stop.is_cancelled()
            && !self.shared.hand_over.is_cancelled()
    }

    /// Removes the taints of a roll that will not continue soon. A resume restores them.
    pub(super) async fn untaint_if_parked(&self, end: RunState) {
        let has_stopped = matches!(end, RunState::Interrupted | RunState::Failed);
        let index = self.shared.plan.steps.iter().position(|step| step.kind == StepKind::Untaint);
        let index = index.filter(|_| has_stopped && self.is_parked() && self.shared.renewer().is_some());
        let Some(ctx) = index.and_then(|index| self.shared.step_context(index)) else { return };
        // Taints that remain are reported as leftovers.
        let _ = tokio::time::timeout(ctx.step.timeout, crate::run::dispatch::execute(&ctx)).await;
    }

    /// Returns whether `leftovers` are a reason to keep the lock. A parked roll keeps it only while an object is still changed,
    /// so that it does not lock people out until the next Job.
    fn must_keep_lock(&self, leftovers: &[Leftover]) -> bool {
        if self.is_parked() && self.shared.plan.kind == Kind::Roll {
            return leftovers.iter().any(|leftover| leftover.change.is_some());
        }
        !leftovers.is_empty()
    }

    /// Returns the changes that the run leaves behind, and settles the lock.
    ///
    /// A failed or interrupted run leaves a note on the lock, so that the next user sees who did what and when. If
    /// nothing else is left over, the lock is released instead.
    pub(super) async fn finalize_leftovers(&self, end: RunState) -> Vec<Leftover> {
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
            _ if is_handed_over(self.shared, end) => "handed over",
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
            Ok(Ok(row)) => row.has_stale_marks || row.has_stale_annotations,
            Ok(Err(error)) => error.kind != FailureKind::NotFound,
            Err(_) => true,
        }
    }

    pub(super) async fn fetch_change_state(&self, change: &Change) -> LeftoverState {
        let backends = &self.shared.backends;
        let namespace = &backends.settings.lease_namespace;
        let runs = self.shared.events.with_view(RunView::run_ids).unwrap_or_default();
        change_status::fetch_change_state(&backends.cluster, namespace, &runs, change).await
    }
}
