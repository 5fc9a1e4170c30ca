//! Decides what a Job of the CronJob does: nothing, continue the run of an earlier Job, or start a new one.

use super::begin::Beginning;
use super::ending::has_abort;
use super::{Ending, Pod};
use crate::plan::brakes;
use crate::plan::restore;
use crate::session::job::admission::{LockState, ensure_no_changed_nodes, ensure_no_kured, observe_lock};
use crate::session::{self, Launch, Proposal};
use crate::store::journal::Record;
use crate::store::remote_runs;
use pitstop_backend::clock::now;
use pitstop_domain::resume::resume_blocker;
use pitstop_domain::undo::plan_undo;
use pitstop_domain::{
    Change, Exit, Failure, FailureKind, LeaseRow, LockChoice, RunChange, RunCommand, RunEvent, RunResult,
    RunState, RunView, StepKind, StepView,
};
use std::collections::BTreeSet;

impl Pod<'_> {
    /// Begins a scheduled Job that has no run yet. `records` are the runs in the cluster.
    pub(super) async fn begin_scheduled(&self, records: &[Record]) -> Result<Beginning, Failure> {
        let backends = self.backends;
        let window = backends.settings.timing.windows.state_at(now());
        if !window.is_open() {
            return Ok(Beginning::skip(format!("nothing started: the maintenance {}", window.describe())));
        }
        if let Some(pause) = brakes::find_pause(backends).await? {
            return Ok(Beginning::skip(format!("nothing started: {}", pause.describe())));
        }
        let abandoned = match observe_lock(backends).await? {
            LockState::Free => None,
            LockState::Abandoned(lock) => Some(lock),
            LockState::Active(lock) => {
                let holder = lock.describe(now());
                return Ok(Beginning::skip(format!(
                    "nothing started: the maintenance lock is held by {holder}"
                )));
            }
        };
        let is_unlocked = |record: &&Record| abandoned.as_ref().is_none_or(|lock| is_for(lock, record));
        let mut previous = self.find_unfinished_roll(records).await?.filter(is_unlocked);
        // Continuing would retry the same nodes night after night, and never look at the others again.
        if let Some(record) = previous.filter(|record| has_only_postponed_nodes(record))
            && find_obstacle(records, None).is_none()
        {
            if is_hook_due(record) {
                return Box::pin(self.close_roll(record)).await;
            }
            previous = None;
        }
        ensure_no_changed_nodes(backends, records, previous.filter(|record| !is_paused(record))).await?;
        ensure_no_kured(backends).await?;
        if let Some(lock) = &abandoned {
            ensure_left_by_job(lock, records)?;
        }
        if let Some(ending) = find_obstacle(records, previous) {
            return Ok(Beginning::End(ending));
        }
        let Some(previous) = previous else {
            return self
                .start_run(if abandoned.is_some() { LockChoice::Adopt } else { LockChoice::Take })
                .await;
        };
        match self.claim(previous).await?.filter(can_continue) {
            Some(record) => self.resume_run(&record).await,
            None => Ok(Beginning::Wait),
        }
    }

    /// Aborts a roll that will not be continued, which runs its `after` hook. The pod then looks at the cluster again.
    async fn close_roll(&self, record: &Record) -> Result<Beginning, Failure> {
        let Some(record) = self.claim(record).await?.filter(can_continue) else { return Ok(Beginning::Wait) };
        self.arguments
            .notify(&format!("ending run {}, which has only postponed nodes left", record.header.run));
        let permit = Proposal::abort(self.backends, &record)?.grant(self.policy, self.confirmation())?;
        let mut run = session::abort(self.backends.clone(), &record, permit, Launch::default())?;
        // Without a sender of commands, the run ends if a step fails.
        drop(run.commands);
        while run.events.recv().await.is_some() {}
        // A second attempt could repeat the hook without end.
        let stored = remote_runs::find(self.backends, record.header.run.as_str()).await?;
        if stored.is_some_and(|stored| !has_abort(&stored)) {
            let abort = crate::cmd!("pitstop runs abort {}", record.header.run);
            return Err(failure!(Denied, "run {} could not be ended", record.header.run)
                .with_hint(format!("run {abort}")));
        }
        Ok(Beginning::Wait)
    }

    /// Returns whether this Job has completed [`Self::close_roll`] for the run, and still has to start its own.
    pub(super) fn has_closed(&self, record: &Record) -> bool {
        let is_by_user =
            |event: &RunEvent| matches!(event.change, RunChange::Decided { command: RunCommand::Abort, .. });
        let is_undone = |view: &RunView| {
            view.state == RunState::Aborted && view.ended.is_some() && !view.has_failed_undo()
        };
        self.identity.is_scheduled
            && record.header.job.as_ref() != Some(&self.identity.job_uid)
            && record.last_header().job.as_ref() == Some(&self.identity.job_uid)
            && record.view.as_ref().is_some_and(is_undone)
            && record
                .events
                .iter()
                .any(|event| matches!(event.change, RunChange::Resumed { aborts: true, .. }))
            && !record.events.iter().any(is_by_user)
    }

    /// Returns the latest run that a Job with the same arguments started, if this Job should continue it.
    async fn find_unfinished_roll<'a>(&self, records: &'a [Record]) -> Result<Option<&'a Record>, Failure> {
        let mut by_jobs: Vec<&Record> = records.iter().filter(|record| record.header.job.is_some()).collect();
        by_jobs.sort_by_key(|record| std::cmp::Reverse(record.last_activity()));
        for record in by_jobs {
            if self.find_mismatch(record).await?.is_some() {
                continue;
            }
            if !can_continue(record) {
                break;
            }
            // The comparison goes both ways: a hook that was added since must not be omitted.
            let restored = restore::restore(self.backends, record, false, BTreeSet::new());
            if restored.is_ok_and(|it| it.review.unapproved.is_empty() && !it.ignores_local) {
                return Ok(Some(record));
            }
            let id = &record.header.run;
            self.arguments.notify(&format!(
                "not continuing run {id}, because its journal does not match the configuration"
            ));
            break;
        }
        Ok(None)
    }
}

/// Returns how the Job ends if an unfinished run of any Job needs a person first. A new run would take what that run has
/// broken for the normal state. `continued` is the run that this Job would resume, which repeats its checks itself.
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
            .filter(|_| !is_continued);
        let (exit, reason) = match problem {
            Some(problem) => (Exit::Findings, format!("stopped on a problem: {problem}")),
            None => (Exit::Done, format!("was paused by {}", view.paused_by.as_ref()?)),
        };
        let (resume, abort) =
            (crate::cmd!("pitstop runs resume {}", id), crate::cmd!("pitstop runs abort {}", id));
        let summary =
            format!("nothing started: run {id} {reason}; continue it with {resume}, or end it with {abort}");
        Some(Ending::new(exit, summary))
    });
    endings.min_by_key(|ending| ending.exit == Exit::Done)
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

fn is_paused(record: &Record) -> bool {
    record.view.as_ref().is_some_and(|view| view.paused_by.is_some())
}

/// Returns whether a Job has left a run unfinished, and no person has ended it or taken it over. A roll that has neither
/// completed nor changed a node is planned afresh instead.
fn can_continue(record: &Record) -> bool {
    let Some(view) = &record.view else { return false };
    let mut node_runs = view.roll.iter().flat_map(|roll| &roll.node_runs);
    let has_progress =
        node_runs.any(|node| view.steps.get(node.step).is_some_and(|step| step.state.is_done()));
    let has_cordon = record.leftovers().iter().any(|left| matches!(left.change, Some(Change::Cordon(_))));
    (has_progress || has_cordon || describe_node_failure(view).is_some())
        && record.last_header().job.is_some()
        && resume_blocker(view).is_none()
        && !has_abort(record)
}

/// Returns whether a roll of the nodes that needed a reboot has postponed all that remain, and left no change.
fn has_only_postponed_nodes(record: &Record) -> bool {
    let Some(view) = &record.view else { return false };
    let Some(roll) = &view.roll else { return false };
    let is_open = |step: usize| view.steps.get(step).is_some_and(|step| !step.state.is_done_or_skipped());
    let open: Vec<_> = roll.node_runs.iter().filter(|node_run| is_open(node_run.step)).collect();
    roll.options.if_needed
        && !open.is_empty()
        && open.iter().all(|node_run| node_run.postponed > 0)
        && record.leftovers().iter().all(|left| left.change.is_none())
}

fn is_hook_due(record: &Record) -> bool {
    record
        .view
        .as_ref()
        .is_some_and(|view| plan_undo(view).steps.iter().any(|step| step.kind == StepKind::After))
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
    let (list, unlock) = (crate::cmd!("pitstop runs list"), crate::cmd!("pitstop runs unlock"));
    Err(Failure::new(FailureKind::Denied, message)
        .with_hint(format!("resume or abort that run ({list}), or clear the lock with {unlock}")))
}
