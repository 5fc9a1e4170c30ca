//! Takes over the run of another Job, only to return its nodes to service.

use super::ending::has_abort;
use crate::run::driver::{Run, Takeover, take_over_run};
use crate::session::Proposal;
use crate::setup::settings::Backends;
use crate::store::journal::{self, Record};
use crate::store::remote_runs;
use pitstop_domain::run::policy::{Abandoned, WrapUp};
use pitstop_domain::{
    Confirmation, Failure, FailureKind, Mode, OpId, PermitPurpose, Policy, RunResult, RunState, RunView,
};

/// Returns the latest journal of a run whose lock is released, marked or no longer renewed. Returns `None` if
/// it is renewed.
pub(super) async fn claim(
    backends: &Backends,
    record: &Record,
    on_wait: impl FnOnce(String),
) -> Result<Option<Record>, Failure> {
    let id = record.header.run.as_str();
    let local = journal::find(&backends.settings.state_dir, Some(id));
    match remote_runs::prepare_takeover(backends, id, local, on_wait).await {
        Err(failure) if failure.kind == FailureKind::Denied => Ok(None),
        record => record.map(Some),
    }
}

/// Returns whether a run has ended, and left nothing that a takeover could do.
pub(super) fn is_over(record: &Record) -> bool {
    match record.state() {
        RunState::Done => true,
        RunState::Aborted => !record.view.as_ref().is_some_and(RunView::has_failed_undo),
        _ => false,
    }
}

/// Returns whether the run is resumed (`Complete`), aborted (`Undo`) or left to a user.
fn decide(record: &Record, view: &RunView, wrap_up: WrapUp) -> Abandoned {
    if has_abort(record) || view.is_query() {
        return Abandoned::Undo;
    }
    let Some(roll) = &view.roll else { return wrap_up.decide(view, record.may_have_sent_request()) };

    // An abort would neither verify a node nor repeat the checks that have warned.
    let has_node = roll.node_runs.iter().any(|node_run| {
        node_run.run.is_some()
            && view.steps.get(node_run.step).is_some_and(|step| !step.state.is_done_or_skipped())
    });

    if has_node || RunResult::of(view).warning_after_node().is_some() {
        Abandoned::Complete
    } else if wrap_up.ends_run {
        Abandoned::Undo
    } else {
        Abandoned::Leave
    }
}

/// Wraps up a claimed run. Returns `None` if it has ended meanwhile, or if this pod can do nothing for it.
pub(super) async fn begin(
    backends: &Backends,
    policy: &Policy,
    record: &Record,
    wrap_up: WrapUp,
) -> Result<Option<Run>, Failure> {
    let Some(view) = record.view.as_ref().filter(|_| !is_over(record)) else { return Ok(None) };
    let (proposal, aborts) = match decide(record, view, wrap_up) {
        Abandoned::Leave => return Ok(None),
        Abandoned::Undo => (Proposal::abort(backends, record)?, true),
        Abandoned::Complete => {
            let mut proposal = Box::pin(Proposal::resume(backends, record, Vec::new(), |_| {})).await?;
            // No node starts, so the cluster need not be able to spare one.
            proposal.purpose = PermitPurpose::Resume { request_sent: true };
            // For the same reason, a hook that was added since has nothing to guard.
            proposal.needs_person = None;
            (proposal, false)
        }
    };

    // A Job is bound to its cluster, so it counts as naming a protected context.
    let admitted = proposal.grant(policy, Confirmation::Flag { context: Some(policy.context.clone()) })?;
    let takeover = Takeover { op: OpId(1), mode: Mode::Automatic, aborts, wrap_up: Some(wrap_up) };
    take_over_run(backends.clone(), record, admitted.redeem(record, aborts)?, takeover).map(Some)
}
