//! What a step is given: the back ends, the run's memory, an event log, and the one door through which changes go.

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

/// What all steps of a run share.
pub struct RunContext {
    pub backends: Backends,
    pub permit: Permit,
    pub run: RunId,
    pub plan: Plan,
    pub events: EventLog,
    /// The quiet time before the last look; may be changed while the run goes.
    pub settle: watch::Sender<Duration>,
    pub accepted: Accepted,
    pub siblings: Option<Arc<RollState>>,
    /// Ends the run where it is.
    pub stop: CancellationToken,
    /// Ends the run after the step under way, so that somebody else can go on with it.
    pub hand_over: CancellationToken,
    /// The lock of this run as it was watched before it was taken over: nobody renewed it.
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

    /// As a part of a roll: under its lock, and beside the nodes that are in their turns.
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

    pub fn of_roll(&self, siblings: Arc<RollState>) -> RollContext {
        let hand_over = self.hand_over.clone();
        RollContext { siblings, renewer: self.renewer(), copier: self.copier.get().cloned(), hand_over }
    }

    /// Keeps a copy of the journal in the cluster from the first call on.
    pub fn copier(&self) -> Arc<Copier> {
        self.copier.get_or_init(|| Arc::new(Copier::new(&self.backends, &self.run, &self.permit))).clone()
    }

    /// Who goes on with this run, or has ended it, since our lock ran out.
    pub async fn heir(&self) -> Option<String> {
        let (renewer, copier) = (self.renewer()?, self.copier.get()?);
        renewer.find_heir(copier).boxed().await
    }

    /// Brings the cluster's copy of the journal up to date; says once why the run cannot be handed over. `is_due` = what comes next
    /// cannot be taken back.
    pub async fn copy(&self, step: usize, is_due: bool) {
        let Some(copier) = self.copier.get() else { return };
        if let Some(text) = copier.copy(self.renewer().as_deref(), is_due).boxed().await {
            self.events.emit(RunChange::Noted { step, text, warn: true }).await;
        }
    }

    pub fn lock_run(&self) -> &RunId {
        self.plan.parent.as_ref().unwrap_or(&self.run)
    }

    pub fn siblings(&self) -> BTreeSet<NodeName> {
        let mut nodes = self.siblings.as_ref().map(|siblings| siblings.under_way()).unwrap_or_default();
        for own in &self.plan.nodes {
            nodes.remove(own);
        }
        nodes
    }

    #[must_use]
    pub fn from_checkpoint(mut self, checkpoint: Checkpoint) -> Self {
        self.checkpoint = Mutex::new(checkpoint);
        self
    }

    pub fn checkpoint(&self) -> Checkpoint {
        self.checkpoint.lock().clone()
    }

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

    /// Counts pods (uid) that a step let go, or that went from its nodes. The journal has it by the answers.
    pub fn note_moved(&self, step: usize, pods: impl IntoIterator<Item = String>) {
        self.checkpoint.lock().moved.entry(step).or_default().extend(pods);
    }

    pub fn renewer(&self) -> Option<Arc<LeaseRenewer>> {
        self.renewer.lock().clone()
    }

    /// Puts a renewer in place, or takes it away; returns the one before.
    pub fn keep(&self, renewer: Option<Arc<LeaseRenewer>>) -> Option<Arc<LeaseRenewer>> {
        std::mem::replace(&mut *self.renewer.lock(), renewer)
    }
}

/// How a step ends when it does not fail.
pub type StepEnding = Result<Outcome, Report>;

#[derive(Clone)]
pub struct Job {
    pub shared: Arc<RunContext>,
    pub index: usize,
    pub step: Step,
    pub cancel: CancellationToken,
    pub deadline: Option<Stamp>,
    pub more: Arc<Mutex<Duration>>,
}

impl Job {
    pub fn extra(&self) -> Duration {
        *self.more.lock()
    }

    pub fn extend(&self, by: Duration) {
        *self.more.lock() += by;
    }

    /// Lets it take so long in all, at least.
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

    pub fn node(&self) -> Result<&NodeName, Report> {
        self.step.node.as_ref().ok_or_else(|| {
            Report::new(FailureKind::Unexpected, format!("{} has no node", self.step.kind.label()))
        })
    }

    pub fn say(&self, text: impl Into<String>) {
        self.progress(Progress { text: text.into(), ..Progress::default() });
    }

    /// Says how far it is; the deadline is filled in.
    pub fn progress(&self, progress: Progress) {
        let deadline = progress.deadline.or_else(|| Some(self.deadline?.plus(self.extra())));
        self.shared.events.progress(self.index, Progress { deadline, ..progress });
    }

    pub async fn show(&self, gate: Gate) {
        self.shared.events.emit(RunChange::GateRead { step: self.index, gate }).await;
    }

    pub async fn accepts(&self, finding: &GateId, evidence: &str) -> bool {
        if finding.weight() == Weight::Word {
            return true;
        }
        self.weighs(finding.gate(Verdict::Failed, evidence, now())).await
    }

    pub async fn weighs(&self, gate: Gate) -> bool {
        let gate = self.shared.accepted.weigh(gate, self.step.kind);
        let is_open = gate.verdict.is_open();
        self.show(gate).await;
        is_open
    }

    pub async fn found(&self, finding: &GateId, words: String) -> Outcome {
        if self.accepts(finding, &words).await { Outcome::Done(words) } else { Outcome::Warned(words) }
    }

    pub async fn note(&self, text: impl Into<String>) {
        let change = RunChange::Noted { step: self.index, text: text.into(), warn: false };
        self.shared.events.emit(change).await;
    }

    /// From here on the request of this step, which cannot be taken back, may have arrived.
    pub async fn asks(&self) {
        self.shared.events.emit(RunChange::Asked { step: self.index }).await;
    }

    pub async fn warn(&self, text: impl Into<String>) {
        let change = RunChange::Noted { step: self.index, text: text.into(), warn: true };
        self.shared.events.emit(change).await;
    }

    pub fn checkpoint(&self) -> Checkpoint {
        self.shared.checkpoint()
    }

    pub fn save(&self, change: impl FnOnce(&mut Checkpoint)) -> Result<(), Report> {
        self.shared.save(change)
    }

    /// Notes what is to be put back once the change that comes next is made: on the disk when this returns.
    pub async fn borrow(&self, change: TemporaryChange) -> Result<(), Report> {
        self.save(|checkpoint| checkpoint.borrow(change))?;
        self.tell_borrowed().await;
        Ok(())
    }

    /// Strikes a change out: it was paid back, or there is nothing to pay back any more.
    pub async fn returned(&self, change: &TemporaryChange) -> Result<(), Report> {
        self.save(|checkpoint| checkpoint.borrowed.retain(|known| !known.has_the_same_object(change)))?;
        self.tell_borrowed().await;
        Ok(())
    }

    pub(super) async fn tell_borrowed(&self) {
        let borrowed = self.checkpoint().borrowed;
        self.shared.events.emit(RunChange::Borrowed { borrowed }).await;
    }

    /// Announces a change in the journal. The only way to a change that a step has: it refuses once the engineer
    /// wants to stop, and once somebody else took the lock.
    pub async fn announce(&self, change: &Change) -> Result<(), Report> {
        self.announce_all(std::slice::from_ref(change)).await
    }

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

    /// Before changes: renews the lock when that is overdue. What puts something back does not need it.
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

    /// The same for several changes that are sent together: one wait for the disk.
    pub async fn announce_all(&self, changes: &[Change]) -> Result<(), Report> {
        let Some((last, others)) = changes.split_last() else { return Ok(()) };
        self.may_change(last)?;
        for change in others {
            self.intent(change, false)?;
        }
        self.intent(last, true)?;
        if changes.iter().any(Change::is_for_good) {
            self.shared.copy(self.index, true).await;
            // that took a moment, and may have told that the run goes on elsewhere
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

    /// Brings the cluster's copy of the journal up to date while the step goes on.
    pub fn copy_beside(&self) {
        let (shared, step) = (self.shared.clone(), self.index);
        tokio::spawn(async move { shared.copy(step, true).await });
    }

    pub fn answered<T>(&self, change: &Change, answer: &Result<T, Error>) {
        self.result(change, answer, true);
    }

    /// The same without waiting for the disk, where the world itself tells what became of it (evictions).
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
        // whoever aborts the run from another machine has to know of the cordon
        if !is_made && matches!(change, Change::Cordon(_)) {
            self.shared.copy(self.index, false).await;
        }
    }

    /// What the run has changed and not put back.
    pub fn changes(&self) -> RecordedChanges {
        self.shared.events.look(RunView::changes).unwrap_or_default()
    }

    /// Puts something back, between its two lines in the journal: also when the run was told to stop.
    pub async fn restore<T>(
        &self,
        change: &Change,
        request: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        // the lock may be lost, but not to somebody who goes on with this run
        let _ = self.assure_lock().await;
        self.intent(change, true)?;
        let answer = request.await;
        self.answered(change, &answer);
        answer
    }

    /// Tries again while the failure is one that passes by itself (the API away, a conflict), until the step's
    /// deadline ends it from outside; waits 1, 2, 4, 8 s with jitter, or what the other side asked for.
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

/// The pause after a failure: 1, 2, 4, then 8 s, each up to a quarter longer.
pub(super) fn pause(tries: u32) -> Duration {
    Backoff { initial: Duration::from_secs(1), max: Duration::from_secs(8), min_factor: 1.0 }.delay(tries)
}
