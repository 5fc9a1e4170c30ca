//! Decides what a Job of the CronJob does before it has a run of its own.
//!
//! It first wraps up what earlier Jobs have left, and then selects nodes anew with its own configuration. It
//! continues an earlier run only if the cluster cannot show which nodes that run has yet to service.

use super::admission::{LockState, ensure_no_changed_nodes, ensure_no_kured, observe_lock};
use super::begin::{Beginning, Scope, is_of_reboots};
use super::ending::has_abort;
use super::{Ending, Pod, wrap_up};
use crate::plan::{brakes, restore};
use crate::store::journal::Record;
use pitstop_backend::clock::now;
use pitstop_domain::run::policy::WrapUp;
use pitstop_domain::run::progress::HoldReason;
use pitstop_domain::run::resume::resume_blocker;
use pitstop_domain::{
    Change, Exit, Failure, FailureKind, LeaseRow, LockChoice, Outcome, RunChange, RunCommand, RunEvent,
    RunId, RunResult, RunState, RunView, SkipReason, StepKind, StepView,
};
use std::collections::BTreeSet;

/// What a pod remembers about the runs of earlier Jobs.
#[derive(Default)]
pub(super) struct Earlier {
    /// The runs that it has tried to wrap up. A second attempt could repeat a hook without end.
    tried: BTreeSet<RunId>,
    /// What the Job's result must say about them.
    pub remarks: Vec<String>,
    /// Whether a user has aborted or taken over such a run, and so does not expect the next one to start.
    pub is_stopped_by_user: bool,
    view: Option<RunView>,
}

impl Earlier {
    /// Takes note of an event of the run that is being wrapped up.
    pub(super) fn observe(&mut self, event: &RunEvent) {
        if matches!(event.change, RunChange::Resumed { .. }) {
            self.view = None;
        }

        let Some(view) = RunView::observe(&mut self.view, event) else { return };
        let (run, change) = match &event.change {
            RunChange::Child { step, child } => {
                (view.roll.as_ref().and_then(|roll| roll.node_run(*step)?.child.as_deref()), &child.change)
            }
            change => (Some(view), change),
        };

        match change {
            RunChange::Decided { command: RunCommand::Abort | RunCommand::HandOver, .. } => {
                self.is_stopped_by_user |= run.is_some_and(|run| run.parent.is_none());
            }
            RunChange::StepEnded { step, outcome, .. } => {
                let Some(StepView { step, .. }) = run.and_then(|run| run.steps.get(*step)) else { return };
                match (step.kind, outcome, &step.node) {
                    (StepKind::Uncordon, Outcome::Done(_), Some(node)) => {
                        self.remarks
                            .push(format!("{node}, which run {} had left, is back in service", view.id));
                    }
                    (
                        StepKind::After | StepKind::AfterNode,
                        Outcome::Skipped(SkipReason::NotNeeded(why)),
                        _,
                    ) => {
                        self.remarks.push(format!("run {}: {why}", view.id));
                    }
                    _ => {}
                }
            }
            _ => {}
        }
    }
}

impl Pod<'_> {
    /// Begins a scheduled Job that has no run yet. `records` are the runs in the cluster. `has_lock` is
    /// whether an earlier pod of this Job has the lock, and may have left a node.
    pub(super) async fn begin_scheduled(
        &self,
        records: &[Record],
        has_lock: bool,
        earlier: &mut Earlier,
    ) -> Result<Beginning, Failure> {
        let backends = self.backends;
        let brake = self.find_brake().await?;
        if let Some(brake) = brake.as_ref().filter(|_| !has_lock) {
            return Ok(Beginning::skip(format!("nothing started: {brake}")));
        }

        let abandoned = match observe_lock(backends).await? {
            LockState::Free => None,
            LockState::Abandoned(lock) => Some(lock),
            LockState::Active(_) if has_lock => return Ok(Beginning::Wait),
            LockState::Active(lock) => {
                let holder = lock.describe(now());
                return Ok(Beginning::skip(format!(
                    "nothing started: the maintenance lock is held by {holder}"
                )));
            }
        };

        ensure_no_kured(backends).await?;
        let is_open = |record: &&Record| {
            is_left_by_job(record)
                && !earlier.tried.contains(&record.header.run)
                && abandoned.as_ref().is_none_or(|lock| is_for(lock, record))
        };
        let mut open: Vec<&Record> = records.iter().filter(is_open).collect();
        open.sort_by_key(|record| std::cmp::Reverse(record.last_activity()));

        let mut continued = None;
        for record in open {
            let has_same_arguments = self.find_mismatch(record, Scope::Run).await?.is_none();
            if continued.is_none() && has_same_arguments && self.continues(record) {
                continued = Some(record);
            } else if is_of_reboots(&record.request()) && (has_same_arguments || is_scheduled(record)) {
                return Box::pin(self.wrap_up(record, earlier)).await;
            }
        }

        ensure_no_changed_nodes(backends, records, continued).await?;
        if let Some(lock) = &abandoned {
            ensure_left_by_job(lock, records)?;
        }
        if let Some(ending) = find_obstacle(records, continued) {
            return Ok(Beginning::End(ending));
        }

        match (continued, brake) {
            (Some(record), _) => match self.claim(record).await?.filter(is_left_by_job) {
                Some(record) => self.resume_run(&record).await,
                None => Ok(Beginning::Wait),
            },
            (None, Some(brake)) => Ok(Beginning::skip(format!("nothing started: {brake}"))),
            (None, None) => {
                self.start_run(if abandoned.is_some() { LockChoice::Adopt } else { LockChoice::Take }).await
            }
        }
    }

    /// Describes the closed window or the pause that keeps a new run from starting.
    async fn find_brake(&self) -> Result<Option<String>, Failure> {
        let window = self.backends.settings.timing.windows.state_at(now());
        if !window.is_open() {
            return Ok(Some(format!("the maintenance {}", window.describe())));
        }
        Ok(brakes::find_pause(self.backends).await?.map(|pause| pause.describe()))
    }

    /// Returns whether this Job continues a run that has its arguments. A new run would service the completed
    /// nodes again.
    fn continues(&self, record: &Record) -> bool {
        let Some(view) = &record.view else { return false };
        let request = record.request();
        let selects_anew = request.roll.as_ref().is_some_and(|roll| roll.if_needed)
            || is_of_reboots(&request) && has_only_postponed_nodes(view);
        if selects_anew || !has_begun(record, view) || has_abort(record) || resume_blocker(view).is_some() {
            return false;
        }

        // The comparison goes both ways: a hook that was added since must not be omitted.
        let restored = restore::restore(self.backends, record, false, BTreeSet::new());
        let has_same_settings = restored.is_ok_and(|it| it.review.unapproved.is_empty() && !it.ignores_local);
        if !has_same_settings {
            let id = &record.header.run;
            self.arguments.notify(&format!("not continuing run {id}, because the configuration has changed"));
        }
        has_same_settings
    }

    async fn wrap_up(&self, record: &Record, earlier: &mut Earlier) -> Result<Beginning, Failure> {
        let Some(record) = self.claim(record).await?.filter(is_left_by_job) else {
            return Ok(Beginning::Wait);
        };

        let id = &record.header.run;
        let may_resend = self.find_mismatch(&record, Scope::Node).await?.is_none();
        self.arguments.notify(&format!("wrapping up run {id}, which an earlier Job has left"));

        let begun =
            wrap_up::begin(self.backends, self.policy, &record, WrapUp { ends_run: true, may_resend });
        let run = match Box::pin(begun).await {
            Err(failure) if failure.kind.is_transient() => return Err(failure),
            // Whether the run keeps this Job from starting its own is then up to the state of the cluster.
            Err(failure) => {
                earlier.remarks.push(format!("run {id} could not be ended: {}", failure.to_line()));
                None
            }
            Ok(run) => run,
        };

        earlier.tried.insert(id.clone());
        Ok(run.map_or(Beginning::Wait, Beginning::WrapUp))
    }
}

/// Returns how the Job ends if an unfinished run of any Job needs a person first. A new run would take what
/// that run has broken for the normal state. `continued` is the run that this Job would resume, which repeats
/// its checks itself.
fn find_obstacle(records: &[Record], continued: Option<&Record>) -> Option<Ending> {
    let is_unfinished = |record: &&Record| {
        record.header.job.is_some()
            && !matches!(record.state(), RunState::Done | RunState::Aborted)
            && !has_abort(record)
    };
    let views = records.iter().filter(is_unfinished).filter_map(|record| record.view.as_ref());
    let endings = views.filter_map(|view| {
        let id = &view.id;
        let is_continued =
            view.paused_by.is_none() && continued.is_some_and(|record| record.header.run == *id);
        let problem = RunResult::of(view)
            .warning_after_node()
            .map(str::to_owned)
            .or_else(|| describe_node_failure(view))
            .or_else(|| describe_missing_recovery(view))
            .filter(|_| !is_continued);
        let (exit, reason) = match problem {
            Some(problem) => (Exit::Findings, format!("stopped on a problem: {problem}")),
            None => (Exit::Done, format!("was paused by {}", view.paused_by.as_ref()?)),
        };

        let resume = crate::cmd!("pitstop runs resume {}", id);
        let abort = crate::cmd!("pitstop runs abort {}", id);
        let summary =
            format!("nothing started: run {id} {reason}; continue it with {resume}, or end it with {abort}");
        Some(Ending::new(exit, summary))
    });
    endings.min_by_key(|ending| ending.exit == Exit::Done)
}

/// Describes what has failed after the roll's nodes had passed their own checks.
fn describe_missing_recovery(view: &RunView) -> Option<String> {
    let hold = view.unanswered.hold.as_ref()?;
    (hold.reason == HoldReason::NotRecovered).then(|| hold.why.clone())
}

/// Describes the failure of a node that the run had begun to take out of service.
fn describe_node_failure(view: &RunView) -> Option<String> {
    let disrupts = |step: &StepView| {
        step.request_sent
            || step.attempts > 0 && matches!(step.step.kind, StepKind::Drain | StepKind::Kubeadm)
    };
    let has_disrupted = |run: &RunView| run.steps.iter().any(disrupts);
    let mut open = view.roll.iter().flat_map(|roll| &roll.node_runs).filter(|node_run| {
        node_run.run.is_some()
            && view.steps.get(node_run.step).is_some_and(|step| !step.state.is_done_or_skipped())
    });
    let is_affected =
        has_disrupted(view) || open.any(|node_run| node_run.child.as_deref().is_none_or(has_disrupted));
    view.describe_failure().filter(|_| is_affected)
}

/// Returns whether a Job has left the run unfinished, and no person has paused it or taken it over.
fn is_left_by_job(record: &Record) -> bool {
    record.last_header().job.is_some()
        && !wrap_up::is_over(record)
        && record.view.as_ref().is_some_and(|view| view.paused_by.is_none())
}

/// Returns whether only Jobs of the CronJob have driven the run. A user may want to resume any other.
fn is_scheduled(record: &Record) -> bool {
    [&record.header, record.last_driver()].iter().all(|it| it.job.is_some() && it.requested_by.is_none())
}

/// Returns whether the run has completed or changed a node. Otherwise it is planned afresh.
fn has_begun(record: &Record, view: &RunView) -> bool {
    let mut node_runs = view.roll.iter().flat_map(|roll| &roll.node_runs);
    node_runs.any(|node| view.steps.get(node.step).is_some_and(|step| step.state.is_done()))
        || record.leftovers().iter().any(|left| matches!(left.change, Some(Change::Cordon(_))))
        || describe_node_failure(view).is_some()
}

/// Returns whether a roll has postponed all the nodes that remain. Continuing it would never reach the others
/// again.
fn has_only_postponed_nodes(view: &RunView) -> bool {
    let is_open = |step: usize| view.steps.get(step).is_some_and(|step| !step.state.is_done_or_skipped());
    let mut open = view.roll.iter().flat_map(|roll| &roll.node_runs).filter(|it| is_open(it.step)).peekable();
    open.peek().is_some() && open.all(|node_run| node_run.postponed > 0 && node_run.run.is_none())
}

fn is_for(lock: &LeaseRow, record: &Record) -> bool {
    lock.run.as_ref() == Some(&record.header.run)
}

/// A Job may take over an abandoned lock from another Job, but not from a person.
fn ensure_left_by_job(lock: &LeaseRow, records: &[Record]) -> Result<(), Failure> {
    if records.iter().any(|record| is_for(lock, record) && record.last_header().job.is_some()) {
        return Ok(());
    }
    let message = format!("the maintenance lock was left behind by {}", lock.describe(now()));
    let list = crate::cmd!("pitstop runs list");
    let unlock = crate::cmd!("pitstop runs unlock");
    Err(Failure::new(FailureKind::Denied, message)
        .with_hint(format!("resume or abort that run ({list}), or clear the lock with {unlock}")))
}
