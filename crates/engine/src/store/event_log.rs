//! Publishes a run's events to its journal, its own view and its listener.

use super::journal::{Journal, JournalLine};
use parking_lot::Mutex;
use pitstop_backend::clock::now;
use pitstop_domain::run::progress::note::NoteTopic;
use pitstop_domain::{
    Failure, OpId, Progress, RollView, RunChange, RunEvent, RunId, RunView, StepKind, StepView,
};
use std::sync::Arc;
use tokio::sync::mpsc;

/// The sink for all events of one run.
pub struct EventLog {
    op: OpId,
    run: RunId,
    events: mpsc::Sender<RunEvent>,
    /// Copied only if an event arrives while a snapshot is in use, because the view of a large roll is large.
    view: Mutex<Option<Arc<RunView>>>,
    journal: Option<Journal>,
}

impl EventLog {
    /// Creates an event log. Without a journal, the run cannot make any changes.
    pub fn new(op: OpId, run: RunId, events: mpsc::Sender<RunEvent>, journal: Option<Journal>) -> Self {
        Self { op, run, events, view: Mutex::new(None), journal }
    }

    /// Creates the event log of a resumed run, starting from the view replayed from its journal.
    pub fn resumed(op: OpId, view: RunView, events: mpsc::Sender<RunEvent>, journal: Journal) -> Self {
        let run = view.id.clone();
        Self { op, run, events, view: Mutex::new(Some(Arc::new(view))), journal: Some(journal) }
    }

    fn apply_and_persist(&self, change: RunChange) -> RunEvent {
        let event = RunEvent { op: self.op, run: self.run.clone(), at: now(), change };
        let mut view = self.view.lock();
        match view.as_mut() {
            Some(view) => Arc::make_mut(view).apply(&event),
            None => *view = RunView::from_first_event(&event).map(Arc::new),
        }
        drop(view);
        if let Some(journal) = &self.journal
            && let Err(failure) = journal.write_event(&event)
        {
            tracing::error!(run = %self.run, "{failure}");
        }
        event
    }

    /// Emits an event that must not be dropped, waiting while the channel is full. A closed channel is
    /// ignored.
    pub async fn emit(&self, change: RunChange) {
        let event = self.apply_and_persist(change);
        drop(self.events.send(event).await);
    }

    /// Adds an informational message about `step` to the run's log.
    pub async fn note(&self, step: usize, text: impl Into<String>) {
        self.emit(RunChange::Noted { step, text: text.into(), warn: false, is_output: false, topic: None })
            .await;
    }

    /// Like [`note`](Self::note), for a message that a front end must be able to recognize.
    pub async fn note_about(&self, step: usize, topic: NoteTopic, text: String) {
        self.emit(RunChange::Noted { step, text, warn: false, is_output: false, topic: Some(topic) }).await;
    }

    /// Adds a warning about `step` to the run's log.
    pub async fn warn(&self, step: usize, text: impl Into<String>) {
        self.emit(RunChange::Noted { step, text: text.into(), warn: true, is_output: false, topic: None })
            .await;
    }

    /// Emits a step's progress. The update is dropped if the channel is full, since the next one supersedes
    /// it.
    pub fn progress(&self, step: usize, progress: Progress) {
        self.try_emit(RunChange::Progressed { step, progress });
    }

    /// Emits an event that a later one will supersede. The listener misses it if the channel is full.
    pub fn try_emit(&self, change: RunChange) {
        let event = self.apply_and_persist(change);
        drop(self.events.try_send(event));
    }

    pub fn op(&self) -> OpId {
        self.op
    }

    /// Returns the channel to the listener.
    pub(crate) fn sender(&self) -> mpsc::Sender<RunEvent> {
        self.events.clone()
    }

    /// Calls `f` with the current view. Returns `None` if the run has not been planned yet.
    pub fn with_view<T>(&self, f: impl FnOnce(&RunView) -> T) -> Option<T> {
        self.view.lock().as_deref().map(f)
    }

    /// Calls `f` with the view of the roll. Returns `None` if the run is not a roll.
    pub fn with_roll<T>(&self, f: impl FnOnce(&RollView) -> Option<T>) -> Option<T> {
        f(self.view.lock().as_ref()?.roll.as_ref()?)
    }

    /// Calls `f` with the view of step `index`. Returns the default value if there is no such step.
    pub fn with_step<T: Default>(&self, index: usize, f: impl FnOnce(&StepView) -> T) -> T {
        self.with_view(|view| view.steps.get(index).map(f)).flatten().unwrap_or_default()
    }

    /// Returns whether any step of `kind` satisfies `predicate`.
    pub fn any_step(&self, kind: StepKind, predicate: impl Fn(&StepView) -> bool) -> bool {
        let matches = |step: &StepView| step.step.kind == kind && predicate(step);
        self.with_view(|view| view.steps.iter().any(matches)).unwrap_or_default()
    }

    /// Returns a snapshot of the current view, or `None` if the run has not been planned yet.
    pub fn view(&self) -> Option<Arc<RunView>> {
        self.view.lock().clone()
    }

    /// Returns the most recent progress of a step.
    pub fn last_progress(&self, step: usize) -> Option<Progress> {
        self.view.lock().as_ref()?.steps.get(step)?.progress.clone()
    }

    /// Journals something that has already happened. If the disk is full, the line is buffered and written
    /// later.
    pub fn record_or_buffer(&self, line: &JournalLine, is_durable: bool) {
        if let Some(journal) = &self.journal
            && let Err(failure) = journal.write_or_buffer(line, is_durable)
        {
            tracing::error!(run = %self.run, "{failure}");
        }
    }

    /// Writes a line that is not an event to the journal, syncing it to disk if `is_durable` is set. Fails if
    /// there is no journal.
    pub fn record(&self, line: &JournalLine, is_durable: bool) -> Result<(), Failure> {
        let journal = self.journal.as_ref();
        journal
            .ok_or_else(|| failure!(Local, "cannot make changes without a journal"))?
            .write(line, is_durable)
    }
}
