//! What the driver does differently in a Job, where no one may be watching.
//!
//! A closed command channel means that the runner has stopped waiting for a command. The run then leaves the cluster as
//! usable as it safely can.

use super::Driver;
use super::commands::Decision;
use crate::context::backoff_delay;
use crate::runner::is_committed;
use pitstop_domain::{Kind, Leftover, RunState, StepKind};
use std::time::Duration;

/// How long the end of a run waits for the API server to store the journal.
const FINAL_COPY_TIMEOUT: Duration = Duration::from_secs(45);

impl Driver {
    pub(crate) fn is_in_job(&self) -> bool {
        self.shared.backends.settings.runner.is_some()
    }

    /// Returns whether step `index` runs even outside the window, because stopping there would leave a node out of service.
    pub(super) fn outlasts_window(&self, index: usize) -> bool {
        let plan = &self.shared.plan;
        let is_cleanup = plan.steps.get(index).is_some_and(|step| step.kind.is_cleanup());
        self.is_in_job() && (is_cleanup || plan.kind != Kind::Roll && self.is_committed())
    }

    fn is_committed(&self) -> bool {
        self.shared.events.with_view(is_committed).unwrap_or_default()
    }

    /// Replaces a missing decision about a single reboot: undoes it if that is possible, or else completes it if the node is
    /// not in doubt. A roll does the same for its node runs.
    pub(super) fn decide_alone(&mut self, decision: Decision, has_failed: bool) -> Decision {
        let (plan, events) = (&self.shared.plan, &self.shared.events);
        let is_single_reboot = plan.kind == Kind::Reboot && plan.parent.is_none();
        if decision != Decision::Disconnected || !self.is_in_job() || !is_single_reboot {
            return decision;
        }
        if !self.is_committed() {
            let has_cordoned = events.any_step(StepKind::Cordon, |step| step.attempts > 0);
            return if has_cordoned { Decision::Abort } else { decision };
        }
        let is_back = events.any_step(StepKind::Uncordon, |step| step.state.is_done_or_skipped());
        if has_failed || !(is_back || self.is_paused && !self.has_warning) {
            return decision;
        }
        (self.is_automatic, self.is_paused) = (true, false);
        Decision::Proceed
    }

    /// Returns whether the run has stopped in a Job, and no successor is expected.
    fn is_parked(&self) -> bool {
        self.is_in_job() && !self.cancel.is_cancelled() && !self.shared.hand_over.is_cancelled()
    }

    /// Removes the taints of a roll that will not continue soon. A resume restores them.
    pub(super) async fn untaint_if_parked(&self, end: RunState) {
        let has_stopped = matches!(end, RunState::Interrupted | RunState::Failed);
        let index = self.shared.plan.steps.iter().position(|step| step.kind == StepKind::Untaint);
        let index = index.filter(|_| has_stopped && self.is_parked() && self.shared.renewer().is_some());
        let Some(ctx) = index.and_then(|index| self.step_context(index)) else { return };
        // Taints that remain are reported as leftovers.
        let _ = tokio::time::timeout(ctx.step.timeout, crate::step::execute(&ctx)).await;
    }

    /// Returns whether `leftovers` are a reason to keep the lock. A parked roll keeps it only while an object is still changed,
    /// so that it does not lock people out until the next Job.
    pub(super) fn must_keep_lock(&self, leftovers: &[Leftover]) -> bool {
        if self.is_parked() && self.shared.plan.kind == Kind::Roll {
            return leftovers.iter().any(|leftover| leftover.change.is_some());
        }
        !leftovers.is_empty()
    }

    /// Retries the last write of the copy, from which later pods learn that the run has ended.
    pub(super) async fn store_final_copy(&self) {
        let is_needed = self.is_in_job() && self.shared.plan.parent.is_none();
        let Some(copier) = self.shared.started_copier().filter(|_| is_needed) else { return };
        let store = async {
            let mut tries = 0;
            while copier.store(None).await.is_err_and(|error| error.kind.is_transient()) {
                tokio::time::sleep(backoff_delay(tries)).await;
                tries += 1;
            }
        };
        let _ = tokio::time::timeout(FINAL_COPY_TIMEOUT, Box::pin(store)).await;
    }
}
