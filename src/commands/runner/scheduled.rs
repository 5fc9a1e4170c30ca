//! Decides what a Job of the CronJob does: nothing, continue the run of an earlier Job, or start a new one.

use super::Runner;
use super::begin::Beginning;
use super::ending::has_abort;
use crate::backend::clock::now;
use crate::commands::headless::print_notice;
use crate::domain::resume::resume_blocker;
use crate::domain::{Change, Failure, FailureKind, LeaseRow, LockChoice};
use crate::engine::runner::scheduled::{LockState, ensure_no_changed_nodes, ensure_no_kured, observe_lock};
use crate::engine::{Record, brakes, spec};

impl Runner {
    /// Begins a scheduled Job that has no run yet. `records` are the runs in the cluster.
    pub(super) async fn begin_scheduled(&self, records: &[Record]) -> Result<Beginning, Failure> {
        let backends = &self.backends;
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
        ensure_no_changed_nodes(backends, records).await?;
        ensure_no_kured(backends).await?;
        if let Some(lock) = &abandoned {
            ensure_left_by_job(lock, records)?;
        }
        let is_unlocked = |record: &&Record| abandoned.as_ref().is_none_or(|lock| is_for(lock, record));
        let Some(previous) = self.find_unfinished_roll(records).await?.filter(is_unlocked) else {
            return self
                .start_run(if abandoned.is_some() { LockChoice::Adopt } else { LockChoice::Take })
                .await;
        };
        let id = &previous.header.run;
        if let Some(user) = previous.view.as_ref().and_then(|view| view.paused_by.as_ref()) {
            let (resume, abort) =
                (crate::cmd!("pitstop runs resume {}", id), crate::cmd!("pitstop runs abort {}", id));
            return Ok(Beginning::skip(format!(
                "nothing started: run {id} was paused by {user}; continue it with {resume}, or end it with {abort}"
            )));
        }
        match self.claim(previous).await?.filter(can_continue) {
            Some(record) => self.resume_run(&record).await,
            None => Ok(Beginning::Wait),
        }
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
            if spec::review(&self.backends, record, false).is_ok_and(|review| review.unapproved.is_empty()) {
                return Ok(Some(record));
            }
            let id = &record.header.run;
            print_notice(&format!(
                "not continuing run {id}, because its journal does not match the configuration"
            ));
            break;
        }
        Ok(None)
    }
}

/// Returns whether a roll stopped between nodes, and no person has ended it or taken it over. A roll that has not completed a
/// node is planned afresh instead.
fn can_continue(record: &Record) -> bool {
    let Some(view) = &record.view else { return false };
    let mut node_runs = view.roll.iter().flat_map(|roll| &roll.node_runs);
    let has_progress =
        node_runs.any(|node| view.steps.get(node.step).is_some_and(|step| step.state.is_done()));
    let has_cordon = record.leftovers().iter().any(|left| matches!(left.change, Some(Change::Cordon(_))));
    has_progress
        && !has_cordon
        && record.last_header().job.is_some()
        && resume_blocker(view).is_none()
        && !has_abort(record)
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
