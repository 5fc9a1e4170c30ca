//! The protocol that every change follows: verify the lock, record the inverse, journal the intent, send the
//! request and journal the result.
//!
//! [`StepContext::begin_changes`] is the only function that journals an intent.

use super::doubts::is_unanswered;
use super::{StepContext, journal_copy};
use crate::store::checkpoint::Checkpoint;
use crate::store::journal::JournalLine;
use crate::store::lock;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use pitstop_backend::Error;
use pitstop_backend::clock::now;
use pitstop_domain::run::change::Inverse;
use pitstop_domain::{Change, Failure, FailureKind, RunChange, StepKind};

/// Journals a change. A backend awaits it immediately before it sends the request, and sends nothing if it
/// fails.
pub type BeforeSend<'a> = BoxFuture<'a, Result<(), Error>>;

/// Whether a change advances the run or reverts an earlier one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Direction {
    Apply,
    /// Proceeds even if the run was cancelled or lost its lock, unless another process has resumed the run.
    Revert,
}

impl StepContext {
    /// Makes a change by awaiting `request`.
    pub async fn apply_change<T>(
        &self,
        change: &Change,
        request: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        self.ensure_lock().await?;
        self.send_change(change, Direction::Apply, request).await
    }

    /// Reverts an earlier change by awaiting `request`, even if the run was cancelled.
    pub async fn revert_change<T>(
        &self,
        change: &Change,
        request: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        let _ = self.ensure_lock().await;
        self.send_change(change, Direction::Revert, request).await
    }

    async fn send_change<T>(
        &self,
        change: &Change,
        direction: Direction,
        request: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        self.begin_changes(std::slice::from_ref(change), direction).await?;
        self.shared.doubts.request(change);

        let result = request.await;
        match &result {
            Ok(_) => self.shared.doubts.confirm(change),
            Err(error) if is_unanswered(error) => {}
            Err(_) => self.shared.doubts.answer(change),
        }

        self.record_result(change, &result);
        if result.is_ok() {
            self.track_change(change, true).await;
        }
        result
    }

    /// Makes a change that must never be repeated. `save` updates the checkpoint just before the request is
    /// sent.
    ///
    /// `request` may connect first, so that a failure to connect does not count as a request with an unknown
    /// result.
    pub async fn apply_irreversible<'a, T, F: Future<Output = Result<T, Error>>>(
        &'a self,
        change: &'a Change,
        save: impl FnOnce(&mut Checkpoint) + Send + 'a,
        request: impl FnOnce(BeforeSend<'a>) -> F,
    ) -> Result<T, Error> {
        let result = request(self.begin_irreversible(change, save)).await;
        self.record_result(change, &result);
        result
    }

    /// The first half of [`Self::apply_irreversible`], for a change whose result arrives later.
    pub fn begin_irreversible<'a>(
        &'a self,
        change: &'a Change,
        save: impl FnOnce(&mut Checkpoint) + Send + 'a,
    ) -> BeforeSend<'a> {
        async move {
            self.ensure_lock().await?;
            self.ensure_can_change(change)?;
            self.save(save)?;
            self.mark_request_sent().await;
            Ok(self.begin_changes(std::slice::from_ref(change), Direction::Apply).await?)
        }
        .boxed()
    }

    /// Records the inverse and journals the intent of changes that are sent together, syncing the journal
    /// once.
    ///
    /// If it fails, send nothing. Otherwise pass each response to [`Self::record_result`] or its unsynced
    /// variant.
    pub async fn begin_changes(&self, changes: &[Change], direction: Direction) -> Result<(), Failure> {
        let Some(last) = changes.last() else { return Ok(()) };
        if direction == Direction::Apply {
            self.ensure_can_change(last)?;
        }
        if let Some(message) = self.shared.renewer().and_then(|renewer| renewer.new_owner()) {
            return Err(lock::taken_over_failure(&message));
        }

        for (index, change) in changes.iter().enumerate() {
            match change.inverse() {
                Some(Inverse::Restore(temporary)) => {
                    self.save(|checkpoint| checkpoint.record_temporary_change(*temporary))?;
                    self.emit_temporary_changes().await;
                }
                // The intent itself records these, because they need no earlier value.
                Some(Inverse::Uncordon(_) | Inverse::Unsilence(_) | Inverse::ReleaseLock) | None => {}
            }
            let what = Some(change.clone());
            let line =
                JournalLine::Intent { at: now(), step: self.index, change: change.journal_key(), what };
            self.shared.events.record(&line, index + 1 == changes.len())?;
        }

        let is_in_job = self.shared.attendance.is_job();
        // On a node that someone else has cordoned, the conditions can be the first change. Without a copy,
        // no one could abort the run to remove them.
        let publishes_first = is_in_job
            && self.step.kind == StepKind::Cordon
            && self.shared.stored_step.lock().is_none()
            && changes.iter().any(|change| matches!(change, Change::Publish(_)));

        // Nothing in the cluster says who has raised a count, so a resume elsewhere has only the copy.
        let must_be_copied = |change: &Change| {
            change.is_irreversible()
                || self.step.kind == StepKind::Drain && matches!(change, Change::Borrow(_))
        };
        if publishes_first
            || direction == Direction::Apply && (is_in_job || changes.iter().any(must_be_copied))
        {
            let stored = if is_in_job {
                journal_copy::store_intent(self, changes).await
            } else {
                self.shared.sync_journal_copy(self.index, true).await;
                Ok(())
            };

            // The upload takes time and may reveal that the run was resumed elsewhere.
            let allowed = stored.and_then(|()| self.ensure_can_change(last)).map_err(Error::from);
            if allowed.is_err() {
                for change in changes {
                    self.record_result(change, &allowed);
                }
            }
            allowed?;
        }

        for change in changes {
            self.track_change(change, false).await;
        }
        Ok(())
    }

    /// Renews the lock if renewal is overdue. Cleanup steps ignore a failure.
    pub async fn ensure_lock(&self) -> Result<(), Error> {
        let Some(renewer) = self.shared.renewer() else { return Ok(()) };
        let result = Box::pin(renewer.ensure_held()).await;
        if self.step.kind.is_cleanup() { Ok(()) } else { result }
    }

    /// Fails if the step was cancelled or the lock was lost. Cleanup steps may proceed without the lock.
    fn ensure_can_change(&self, change: &Change) -> Result<(), Failure> {
        if self.cancel.is_cancelled() {
            let message = format!("stopped before this change: {}", change.describe());
            return Err(Failure::new(FailureKind::Cancelled, message));
        }
        match self.shared.renewer().and_then(|renewer| renewer.loss_reason()) {
            Some(message) if !self.step.kind.is_cleanup() => Err(lock::lock_lost_failure(&message)),
            _ => Ok(()),
        }
    }

    /// Writes the result of a change durably to the journal.
    pub fn record_result<T>(&self, change: &Change, result: &Result<T, Error>) {
        self.write_result(change, result.as_ref().err(), true);
    }

    /// Writes the result of a change without syncing. Use it if the outcome can be read back from the
    /// cluster, as for evictions.
    pub fn record_result_unsynced<T>(&self, change: &Change, result: &Result<T, Error>) {
        self.write_result(change, result.as_ref().err(), false);
    }

    fn write_result(&self, change: &Change, error: Option<&Error>, is_durable: bool) {
        let done = error.is_none();
        let message = error.map(ToString::to_string).unwrap_or_default();
        let change = change.journal_key();
        let unanswered = error.is_some_and(is_unanswered);
        let line = JournalLine::Result { at: now(), step: self.index, change, done, message, unanswered };
        self.shared.events.record_or_buffer(&line, is_durable);
    }

    async fn track_change(&self, change: &Change, is_made: bool) {
        if !change.is_recorded() {
            return;
        }
        let event = RunChange::Recorded { step: self.index, what: change.clone(), is_made, patch: None };
        self.shared.events.emit(event).await;
        // A user who aborts the run from another machine must be able to see the cordon.
        if !is_made && matches!(change, Change::Cordon(_) | Change::Exclude(_) | Change::Guard(_)) {
            self.shared.sync_journal_copy(self.index, false).await;
        }
    }
}
