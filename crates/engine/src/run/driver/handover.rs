//! Stops a run for a handover: acknowledges the request, ends a step that only waits, and reports how to
//! resume.

use super::Driver;
use crate::context::{RunContext, StepContext};
use crate::store::copier::Copier;
use pitstop_domain::remedy::Waiting;
use pitstop_domain::run::plan::StepKind;
use pitstop_domain::run::progress::{Hold, RunChange, RunCommand, RunState, RunView};

impl Driver {
    /// Records that a handover was requested, unless that is already recorded. A roll does so for its node
    /// runs.
    pub(crate) async fn acknowledge_handover(&self, step: usize) {
        let is_recorded = self.shared.events.with_view(RunView::is_handing_over).unwrap_or(true);
        if is_recorded || self.shared.plan.parent.is_some() {
            return;
        }
        // A handover does not arrive as a remote command, so one that is still open is not its cause.
        self.commands.refuse("the run is changing runners");
        let requester = self.shared.renewer().and_then(|renewer| renewer.handover_requester());
        let by = requester.unwrap_or_else(|| self.commands.author());
        self.shared.events.emit(RunChange::Decided { step, command: RunCommand::HandOver, by }).await;
    }
}

/// Returns whether a run that ends in the state `end` does so for a handover.
pub(super) fn is_handed_over(shared: &RunContext, end: RunState) -> bool {
    end == RunState::Interrupted
        && shared.plan.parent.is_none()
        && shared.hand_over.is_cancelled()
        && !shared.stop.is_cancelled()
}

/// Copies the journal to the cluster, and reports the resume command or why no other machine can resume the
/// run.
pub(super) async fn complete_handover(shared: &RunContext, step: usize) {
    // A run without the lock has not copied its journal so far.
    shared.copier();

    // The run's own copier reports only its first failure.
    let copier = Copier::new(&shared.backends, &shared.run, &shared.permit);
    let resume = crate::cmd!("pitstop runs resume {}", shared.run);
    let change = match Box::pin(copier.copy(shared.renewer().as_deref(), true)).await {
        // The runner reports who continues: its Job's next pod, or a person.
        None if shared.attendance.is_job() => RunChange::Noted {
            step,
            text: "handed over".to_owned(),
            warn: false,
            is_output: false,
            topic: None,
        },
        None => RunChange::Noted {
            step,
            text: format!("handed over; to resume it, run: {resume}"),
            warn: false,
            is_output: false,
            topic: None,
        },
        Some(reason) => Hold::HandoverFailed(reason).at(step),
    };
    shared.events.emit(change).await;
}

/// Completes as soon as the step has nothing in progress that a handover should wait for.
///
/// That holds for any step that changes nothing, and for a drain that a PDB blocks until someone intervenes.
pub(super) async fn until_only_waiting(ctx: &StepContext) {
    let is_blocked = || {
        let progress = ctx.shared.events.last_progress(ctx.index);
        progress.is_some_and(|progress| progress.waits.iter().any(|wait| wait.waiting != Waiting::Helps))
    };
    while ctx.step.kind.is_mutating() && !(ctx.step.kind == StepKind::Drain && is_blocked()) {
        tokio::time::sleep(ctx.backends().settings.timing.poll).await;
    }
}
