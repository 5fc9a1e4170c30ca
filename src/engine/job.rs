//! The context that a step runs in: back ends, checkpoint and event log. All of a step's changes go through it.

use super::accepted::Accepted;
use super::checkpoint::Checkpoint;
use super::copier::Copier;
use super::event_log::EventLog;
use super::journal::JournalLine;
use super::lock::{self, LeaseRenewer};
use super::roll_context::{RollContext, RollState};
use super::settings::Backends;
use crate::backend::backoff::Backoff;
use crate::backend::clock::now;
use crate::backend::error::Error;
use crate::domain::change::{Change, RecordedChanges, TemporaryChange};
use crate::domain::finding::Weight;
use crate::domain::gate::{Gate, GateId, Verdict};
use crate::domain::guard::Permit;
use crate::domain::ids::{NodeName, RunId};
use crate::domain::lock::LeaseRow;
use crate::domain::plan::{Plan, Step};
use crate::domain::report::{FailureKind, Report};
use crate::domain::run::{Outcome, Progress, RunChange, RunView};
use crate::domain::time::{Stamp, brief};
use futures::FutureExt as _;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// State shared by all steps of a run.
pub struct RunContext {
    pub backends: Backends,
    pub permit: Permit,
    pub run: RunId,
    pub plan: Plan,
    pub events: EventLog,
    /// The settle time before the final check. It can be changed during the run.
    pub settle: watch::Sender<Duration>,
    pub accepted: Accepted,
    pub siblings: Option<Arc<RollState>>,
    /// Interrupts the run immediately.
    pub stop: CancellationToken,
    /// Ends the run after the current step, so that another user can resume it.
    pub hand_over: CancellationToken,
    /// The run's lock as observed before a takeover, during which it was not renewed.
    pub watched: Option<Box<LeaseRow>>,
    checkpoint: Mutex<Checkpoint>,
    renewer: Mutex<Option<Arc<LeaseRenewer>>>,
    copier: OnceLock<Arc<Copier>>,
}

impl RunContext {
    pub fn new(
        backends: Backends,
        permit: Permit,
        run: RunId,
        plan: Plan,
        events: EventLog,
        stop: CancellationToken,
    ) -> Self {
        let (settle, _) = watch::channel(backends.settings.timing.quiet_of(&plan));
        let accepted = Accepted::beforehand(&plan.accept);
        Self {
            backends,
            permit,
            run,
            plan,
            events,
            settle,
            accepted,
            siblings: None,
            stop,
            hand_over: CancellationToken::new(),
            watched: None,
            checkpoint: Mutex::default(),
            renewer: Mutex::default(),
            copier: OnceLock::new(),
        }
    }

    /// Makes this a node run of `roll`, sharing the roll's lock, journal copier and set of active nodes.
    #[must_use]
    pub fn within(mut self, of_roll: Option<RollContext>) -> Self {
        if let Some(RollContext { siblings, renewer, copier, hand_over }) = of_roll {
            self.siblings = Some(siblings);
            self.renewer = Mutex::new(renewer);
            self.hand_over = hand_over;
            self.copier = copier.map(OnceLock::from).unwrap_or_default();
        }
        self
    }

    /// Returns the context that this roll passes to its node runs.
    pub fn of_roll(&self, siblings: Arc<RollState>) -> RollContext {
        let hand_over = self.hand_over.clone();
        RollContext { siblings, renewer: self.renewer(), copier: self.copier.get().cloned(), hand_over }
    }

    /// Returns the journal copier. The first call enables copying the journal to the cluster.
    pub fn copier(&self) -> Arc<Copier> {
        self.copier.get_or_init(|| Arc::new(Copier::new(&self.backends, &self.run, &self.permit))).clone()
    }

    /// If someone else has resumed or ended this run since its lock expired, returns a message naming them.
    pub async fn heir(&self) -> Option<String> {
        let (renewer, copier) = (self.renewer()?, self.copier.get()?);
        renewer.find_heir(copier).boxed().await
    }

    /// Updates the cluster's copy of the journal, warning once if that fails. Set `is_required` before an irreversible
    /// change.
    pub async fn copy(&self, step: usize, is_due: bool) {
        let Some(copier) = self.copier.get() else { return };
        if let Some(text) = copier.copy(self.renewer().as_deref(), is_due).boxed().await {
            self.events.emit(RunChange::Noted { step, text, warn: true }).await;
        }
    }

    /// Returns the ID of the run that owns the lock: the parent roll if there is one, otherwise this run.
    pub fn lock_run(&self) -> &RunId {
        self.plan.parent.as_ref().unwrap_or(&self.run)
    }

    /// Returns the other nodes that the same roll is currently working on.
    pub fn siblings(&self) -> BTreeSet<NodeName> {
        let mut nodes = self.siblings.as_ref().map(|siblings| siblings.under_way()).unwrap_or_default();
        for own in &self.plan.nodes {
            nodes.remove(own);
        }
        nodes
    }

    /// Replaces the checkpoint with one restored from the journal.
    #[must_use]
    pub fn from_checkpoint(mut self, checkpoint: Checkpoint) -> Self {
        self.checkpoint = Mutex::new(checkpoint);
        self
    }

    /// Returns a copy of the current checkpoint.
    pub fn checkpoint(&self) -> Checkpoint {
        self.checkpoint.lock().clone()
    }

    /// Applies `change` to the checkpoint and writes the result durably to the journal.
    pub fn save(&self, change: impl FnOnce(&mut Checkpoint)) -> Result<(), Report> {
        let changes = self.events.look(RunView::changes).unwrap_or_default();
        let checkpoint = {
            let mut checkpoint = self.checkpoint.lock();
            change(&mut checkpoint);
            checkpoint.note_cordons(&changes);
            checkpoint.clone()
        };
        self.events.record(&JournalLine::Checkpoint { at: now(), checkpoint: Box::new(checkpoint) }, true)
    }

    /// Records the UIDs of pods that a step evicted or that left its nodes. This is not written, because the journal's
    /// results already imply it.
    pub fn note_moved(&self, step: usize, pods: impl IntoIterator<Item = String>) {
        self.checkpoint.lock().moved.entry(step).or_default().extend(pods);
    }

    /// Returns the lease renewer, if the run holds the lock.
    pub fn renewer(&self) -> Option<Arc<LeaseRenewer>> {
        self.renewer.lock().clone()
    }

    /// Sets or clears the lease renewer, returning the previous one.
    pub fn keep(&self, renewer: Option<Arc<LeaseRenewer>>) -> Option<Arc<LeaseRenewer>> {
        std::mem::replace(&mut *self.renewer.lock(), renewer)
    }
}

/// The result of running a step.
pub type StepEnding = Result<Outcome, Report>;

/// The context of one attempt at a step.
#[derive(Clone)]
pub struct Job {
    pub shared: Arc<RunContext>,
    pub index: usize,
    pub step: Step,
    pub cancel: CancellationToken,
    pub deadline: Option<Stamp>,
    /// Time added to the step's timeout.
    pub more: Arc<Mutex<Duration>>,
}

impl Job {
    /// Returns the time added to the step's timeout so far.
    pub fn extra(&self) -> Duration {
        *self.more.lock()
    }

    /// Extends the step's timeout.
    pub fn extend(&self, by: Duration) {
        *self.more.lock() += by;
    }

    /// Extends the step's timeout to at least `total`.
    pub fn allow(&self, all: Duration) {
        let mut more = self.more.lock();
        *more = (*more).max(all.saturating_sub(self.step.timeout));
    }

    pub fn backends(&self) -> &Backends {
        &self.shared.backends
    }

    pub fn permit(&self) -> &Permit {
        &self.shared.permit
    }

    /// Returns the step's node, or a failure if it has none.
    pub fn node(&self) -> Result<&NodeName, Report> {
        self.step.node.as_ref().ok_or_else(|| {
            Report::new(FailureKind::Unexpected, format!("{} has no node", self.step.kind.label()))
        })
    }

    /// Reports `text` as the step's progress.
    pub fn say(&self, text: impl Into<String>) {
        self.progress(Progress { text: text.into(), ..Progress::default() });
    }

    /// Reports the step's progress, filling in the deadline if it is unset.
    pub fn progress(&self, progress: Progress) {
        let deadline = progress.deadline.or_else(|| Some(self.deadline?.plus(self.extra())));
        self.shared.events.progress(self.index, Progress { deadline, ..progress });
    }

    /// Emits the result of a check.
    pub async fn show(&self, gate: Gate) {
        self.shared.events.emit(RunChange::GateRead { step: self.index, gate }).await;
    }

    /// Returns whether the step may proceed despite `finding`. Unless the finding is merely informational, it is
    /// emitted as a failed check that the user may have overridden.
    pub async fn accepts(&self, finding: &GateId, evidence: &str) -> bool {
        if finding.weight() == Weight::Word {
            return true;
        }
        self.weighs(finding.gate(Verdict::Failed, evidence, now())).await
    }

    /// Applies the user's overrides to `gate`, emits it, and returns whether it passes.
    pub async fn weighs(&self, gate: Gate) -> bool {
        let gate = self.shared.accepted.weigh(gate, self.step.kind);
        let is_open = gate.verdict.is_open();
        self.show(gate).await;
        is_open
    }

    /// Returns `Done` if `finding` is accepted, or `Warned` otherwise.
    pub async fn found(&self, finding: &GateId, words: String) -> Outcome {
        if self.accepts(finding, &words).await { Outcome::Done(words) } else { Outcome::Warned(words) }
    }

    /// Adds an informational message to the run's log.
    pub async fn note(&self, text: impl Into<String>) {
        let change = RunChange::Noted { step: self.index, text: text.into(), warn: false };
        self.shared.events.emit(change).await;
    }

    /// Records that the step's irreversible request may have been delivered from this point on.
    pub async fn asks(&self) {
        self.shared.events.emit(RunChange::Asked { step: self.index }).await;
    }

    /// Adds a warning to the run's log.
    pub async fn warn(&self, text: impl Into<String>) {
        let change = RunChange::Noted { step: self.index, text: text.into(), warn: true };
        self.shared.events.emit(change).await;
    }

    /// Returns a copy of the run's checkpoint.
    pub fn checkpoint(&self) -> Checkpoint {
        self.shared.checkpoint()
    }

    /// Applies `change` to the run's checkpoint and writes the result durably to the journal.
    pub fn save(&self, change: impl FnOnce(&mut Checkpoint)) -> Result<(), Report> {
        self.shared.save(change)
    }

    /// Durably records a temporary change that is about to be made, so that it can be reverted later.
    pub async fn borrow(&self, change: TemporaryChange) -> Result<(), Report> {
        self.save(|checkpoint| checkpoint.borrow(change))?;
        self.tell_borrowed().await;
        Ok(())
    }

    /// Removes a temporary change from the pending ones, because it was reverted or no longer needs to be.
    pub async fn returned(&self, change: &TemporaryChange) -> Result<(), Report> {
        self.save(|checkpoint| checkpoint.borrowed.retain(|known| !known.has_the_same_object(change)))?;
        self.tell_borrowed().await;
        Ok(())
    }

    /// Emits the temporary changes that still have to be reverted.
    pub(super) async fn tell_borrowed(&self) {
        let borrowed = self.checkpoint().borrowed;
        self.shared.events.emit(RunChange::Borrowed { borrowed }).await;
    }

    /// Writes the intent to make a change to the journal. Steps must do this before every change.
    ///
    /// Fails if the step was cancelled or someone else has taken the lock.
    pub async fn announce(&self, change: &Change) -> Result<(), Report> {
        self.announce_all(std::slice::from_ref(change)).await
    }

    /// Fails if the step was cancelled or the lock was lost. Undo steps may proceed without the lock.
    fn may_change(&self, change: &Change) -> Result<(), Report> {
        if self.cancel.is_cancelled() {
            return Err(Report::new(FailureKind::Cancelled, format!("stopped before: {}", change.words())));
        }
        let puts_back = self.step.kind.puts_back();
        if let Some(words) = self.shared.renewer().and_then(|renewer| renewer.lost())
            && !puts_back
        {
            return Err(lock::lost(&words));
        }
        Ok(())
    }

    /// Renews the lock before a change if renewal is overdue. Undo steps ignore a failure.
    pub async fn assure_lock(&self) -> Result<(), Error> {
        let Some(renewer) = self.shared.renewer() else { return Ok(()) };
        let assured = Box::pin(renewer.assure()).await;
        if self.step.kind.puts_back() { Ok(()) } else { assured }
    }

    fn intent(&self, change: &Change, is_durable: bool) -> Result<(), Report> {
        if let Some(words) = self.shared.renewer().and_then(|renewer| renewer.heir()) {
            return Err(lock::taken(&words));
        }
        let line = JournalLine::Intent {
            at: now(),
            step: self.index,
            change: change.words(),
            what: Some(change.clone()),
        };
        self.shared.events.record(&line, is_durable)
    }

    /// Announces several changes that are sent together, syncing the journal only once.
    pub async fn announce_all(&self, changes: &[Change]) -> Result<(), Report> {
        let Some((last, others)) = changes.split_last() else { return Ok(()) };
        self.may_change(last)?;
        for change in others {
            self.intent(change, false)?;
        }
        self.intent(last, true)?;
        if changes.iter().any(Change::is_for_good) {
            self.shared.copy(self.index, true).await;
            // The upload takes time and may reveal that the run was resumed elsewhere.
            let may_still = self.may_change(last).map_err(Error::from);
            if may_still.is_err() {
                for change in changes {
                    self.answered(change, &may_still);
                }
            }
            may_still?;
        }
        Ok(())
    }

    /// Updates the cluster's copy of the journal in a background task.
    pub fn copy_beside(&self) {
        let (shared, step) = (self.shared.clone(), self.index);
        tokio::spawn(async move { shared.copy(step, true).await });
    }

    /// Writes the result of a change durably to the journal.
    pub fn answered<T>(&self, change: &Change, answer: &Result<T, Error>) {
        self.result(change, answer, true);
    }

    /// Writes the result of a change without syncing. Use it if the outcome can be read back from the cluster, as for
    /// evictions.
    pub fn answered_lightly<T>(&self, change: &Change, answer: &Result<T, Error>) {
        self.result(change, answer, false);
    }

    fn result<T>(&self, change: &Change, answer: &Result<T, Error>, is_durable: bool) {
        let words = answer.as_ref().err().map_or_else(String::new, ToString::to_string);
        let line = JournalLine::Result {
            at: now(),
            step: self.index,
            change: change.words(),
            done: answer.is_ok(),
            words,
        };
        self.shared.events.record_or_keep(&line, is_durable);
    }

    /// Makes a change: ensures the lock, journals the intent, awaits `request` and journals the result.
    pub async fn change<T>(
        &self,
        change: &Change,
        request: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        self.assure_lock().await?;
        self.announce(change).await?;
        self.record(change, false).await;
        let answer = request.await;
        self.answered(change, &answer);
        if answer.is_ok() {
            self.record(change, true).await;
        }
        answer
    }

    /// Prepares an irreversible change: renews an overdue lock, saves the checkpoint and journals the intent.
    ///
    /// Call it immediately before sending the request, and pass the response to [`Self::answered`]. If it fails, do not send
    /// the request.
    pub async fn begin_irreversible(
        &self,
        change: &Change,
        save: impl FnOnce(&mut Checkpoint),
    ) -> Result<(), Error> {
        self.assure_lock().await?;
        self.may_change(change)?;
        self.save(save)?;
        self.asks().await;
        self.announce(change).await?;
        self.record(change, false).await;
        Ok(())
    }

    async fn record(&self, change: &Change, is_made: bool) {
        if !change.is_recorded() {
            return;
        }
        self.shared
            .events
            .emit(RunChange::Recorded { step: self.index, what: change.clone(), is_made, patch: None })
            .await;
        // A user who aborts the run from another machine must be able to see the cordon.
        if !is_made && matches!(change, Change::Cordon(_)) {
            self.shared.copy(self.index, false).await;
        }
    }

    /// Returns the changes that the run has made and not undone.
    pub fn changes(&self) -> RecordedChanges {
        self.shared.events.look(RunView::changes).unwrap_or_default()
    }

    /// Reverts a change, journaling its intent and result. Proceeds even if the run was cancelled.
    pub async fn restore<T>(
        &self,
        change: &Change,
        request: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        // Losing the lock is tolerated, unless someone else has resumed this run.
        let _ = self.assure_lock().await;
        self.intent(change, true)?;
        let answer = request.await;
        self.answered(change, &answer);
        answer
    }

    /// Retries `attempt` while it fails with a transient error, such as an unavailable API server or a conflict.
    ///
    /// Waits 1, 2, 4, then 8 seconds with jitter, or as long as the server requests. The caller enforces the step's
    /// timeout.
    pub async fn patiently<T, F, Fut>(&self, what: &str, mut attempt: F) -> Result<T, Report>
    where
        F: FnMut() -> Fut,
        Fut: Future<Output = Result<T, Error>>,
    {
        let mut tries = 0;
        loop {
            let error = match attempt().await {
                Ok(value) => return Ok(value),
                Err(error) if error.kind.is_passing() && !self.cancel.is_cancelled() => error,
                Err(error) => return Err(error.into()),
            };
            let wait = error.retry_after.unwrap_or_else(|| pause(tries));
            tries += 1;
            self.say(format!("{what}: {error}; again in {}", brief(wait)));
            tokio::time::sleep(wait).await;
        }
    }
}

/// Returns the delay before a retry: 1, 2, 4, then 8 seconds, each with up to 25% of jitter.
pub(super) fn pause(tries: u32) -> Duration {
    Backoff { initial: Duration::from_secs(1), max: Duration::from_secs(8), min_factor: 1.0 }.delay(tries)
}
