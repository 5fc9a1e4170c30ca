//! The client's side: turns the published status of a run, or else its journal copy, into run events.

use super::status::{RUN_KEY, SESSION_KEY, Status};
use crate::setup::settings::Backends;
use crate::store::journal::Record;
use crate::store::lock::watch_idle;
use crate::store::remote_runs;
use pitstop_backend::clock::{ago, now};
use pitstop_backend::kube::StatusObject;
use pitstop_domain::run::remote::{Contact, job_of_holder};
use pitstop_domain::run::undo::unfinished_run_leftovers;
use pitstop_domain::{Failure, FailureKind, OpId, RunChange, RunEvent, RunId, RunState, RunView, Stamp};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout_at};
use tokio_util::sync::CancellationToken;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How often the journal copy and the Job are read while the status is not live.
const JOURNAL_INTERVAL: Duration = Duration::from_secs(5);
/// How long a runner gets to report after the API server is back.
const OUTAGE_GRACE: Duration = Duration::from_secs(10);
/// The bounds of the time without a report after which a runner counts as silent.
const MIN_SILENCE: Duration = Duration::from_secs(40);
const MAX_SILENCE: Duration = Duration::from_mins(5);
/// How long a change of runner may take before it counts as silence.
const HANDOVER_LIMIT: Duration = Duration::from_mins(2);
/// How long to expect a runner whose Job does not exist or cannot be read.
const UNKNOWN_JOB_LIMIT: Duration = Duration::from_mins(5);
/// How long [`reach`] waits for a runner that seems silent, in case that is only a difference between clocks.
const REACH_TIMEOUT: Duration = Duration::from_secs(20);

/// Returns the ID of the run in the cluster that starts with `prefix`. Without one, returns the run that
/// holds the lock, or else the last detached run.
pub async fn find_run(backends: &Backends, prefix: Option<&str>) -> Result<RunId, Failure> {
    if let Some(prefix) = prefix
        && let Some(record) = remote_runs::find(backends, prefix).await?
    {
        return Ok(record.header.run);
    }

    let lock = backends.cluster.fetch_lease(&backends.settings.lease_namespace).await?;
    let status = backends.cluster.fetch_run_status().await.unwrap_or_default();
    let published = status.entries.get(RUN_KEY).map(|id| RunId(pitstop_domain::base::text::sanitize(id)));
    let locked = lock.and_then(|lock| lock.run);
    let mut known = locked.clone().into_iter().chain(published);
    let run = known.find(|id| id.as_str().starts_with(prefix.unwrap_or_default())).ok_or_else(|| {
        let failure = match prefix {
            Some(prefix) => failure!(NotFound, "run {prefix:?} not found in the cluster"),
            None => failure!(NotFound, "no run is in progress"),
        };
        failure.with_hint(format!("list runs with {}", crate::cmd!("pitstop runs list")))
    })?;

    // A process that holds the lock replaces an invalid status. Otherwise only the journal is left to show.
    if let Err(failure) = Status::of_run(&status, &run)
        && locked.as_ref() != Some(&run)
    {
        remote_runs::find(backends, run.as_str()).await?.ok_or(failure)?;
    }
    Ok(run)
}

/// Returns the current view of the detached run whose ID starts with `prefix`, if its runner takes commands.
///
/// Waits for a successor that is on its way, and passes `notify` a message before any wait.
pub async fn reach(backends: &Backends, prefix: &str, notify: impl Fn(String)) -> Option<RunView> {
    let lock = backends.cluster.fetch_lease(&backends.settings.lease_namespace).await.ok()??;
    let (namespace, job) = job_of_holder(&lock.holder)?;
    let id = lock.run.clone().filter(|id| id.as_str().starts_with(prefix))?;
    // A prefix must not match any other run.
    if id.as_str() != prefix && find_run(backends, Some(prefix)).await.ok()? != id {
        return None;
    }

    // A runner that has lost its roles cannot withdraw its status, which therefore looks live for a while.
    if lock.failure_note.is_none()
        && matches!(backends.cluster.is_job_finished(namespace, job).await, Ok(None | Some(true)))
    {
        notify(format!(
            "Job {job} has ended or was deleted; checking whether its runner still renews the lock"
        ));
        let settings = &backends.settings;
        let cancel = CancellationToken::new();
        let namespace = &settings.lease_namespace;
        let poll = settings.timing.poll;
        if watch_idle(&backends.cluster, &lock, namespace, poll, &cancel).await.is_ok() {
            return None;
        }
    }

    let mut events = follow(backends.clone(), id, OpId(1), Duration::ZERO);
    let mut view = None::<RunView>;
    let mut deadline = Instant::now() + REACH_TIMEOUT;
    loop {
        let event = timeout_at(deadline, events.recv()).await.ok()??;
        match &mut view {
            Some(view) => view.apply(&event),
            None => view = RunView::from_first_event(&event),
        }

        match view.as_ref().filter(|view| view.ended.is_none())?.contact.clone()? {
            Contact::Live => return view,
            _ if !matches!(event.change, RunChange::Contact { .. }) => {}
            // A run that has just taken the lock publishes its status within seconds.
            Contact::JournalOnly { .. } => deadline = Instant::now() + JOURNAL_INTERVAL,
            contact => {
                notify(contact.describe(now()));
                let limit = if contact == Contact::HandingOver { HANDOVER_LIMIT } else { REACH_TIMEOUT };
                deadline = Instant::now() + limit;
            }
        }
    }
}

/// Follows a run that another process drives, through changes of its runner and outages of the API server.
///
/// The events start with `Attached` and end with `Finished`. Dropping the receiver detaches without affecting
/// the run.
pub fn connect(backends: Backends, run: RunId, op: OpId) -> mpsc::Receiver<RunEvent> {
    follow(backends, run, op, UNKNOWN_JOB_LIMIT)
}

fn follow(backends: Backends, run: RunId, op: OpId, unknown_job_limit: Duration) -> mpsc::Receiver<RunEvent> {
    let (tx, events) = mpsc::channel(256);
    let target = backends.cluster.command_target();
    let follower = Follower {
        backends,
        run,
        op,
        unknown_job_limit,
        tx: tx.clone(),
        published: Vec::new(),
        rejection: None,
        cursor: None,
        status: None,
        journal: None,
        latest: None,
        shown: None,
        backlog: Vec::new(),
        needs_snapshot: false,
        next_check: Instant::now(),
        read_at: now(),
    };

    tokio::spawn(target.scope(async move {
        tokio::select! {
            () = tx.closed() => {}
            () = Box::pin(follower.run()) => {}
        }
    }));
    events
}

/// When a process was last seen to be alive. After the first reading, this does not depend on its clock.
#[derive(Debug, Clone)]
struct Pulse {
    holder: String,
    stamp: Stamp,
    observed: Instant,
    /// The age of `stamp` when it was observed.
    initial_age: Duration,
    /// The age from which the process counts as silent.
    limit: Duration,
}

impl Pulse {
    fn observe(earlier: Option<Self>, holder: String, stamp: Stamp, limit: Duration) -> Self {
        let initial_age = match earlier {
            Some(earlier) if earlier.stamp == stamp => return earlier,
            Some(_) => Duration::ZERO,
            None => now().since(stamp).max(stamp.since(now())),
        };
        let limit = limit.clamp(MIN_SILENCE, MAX_SILENCE);
        Self { holder, stamp, observed: Instant::now(), initial_age, limit }
    }

    fn age(&self) -> Duration {
        self.initial_age.saturating_add(self.observed.elapsed())
    }

    fn is_fresh(&self) -> bool {
        self.age() < self.limit
    }
}

/// The result of one reading.
enum Reading {
    Continues(Contact),
    Ended,
    /// There is nothing new to conclude.
    Unchanged,
}

struct Follower {
    backends: Backends,
    run: RunId,
    op: OpId,
    unknown_job_limit: Duration,
    tx: mpsc::Sender<RunEvent>,
    /// The compressed view as last read.
    published: Vec<u8>,
    /// Why that view could not be used.
    rejection: Option<String>,
    /// The publisher's session and its next sequence number, while the receiver has all of its earlier
    /// events.
    cursor: Option<(String, u64)>,
    status: Option<Pulse>,
    /// The pulse of the journal copy and its lock, and the time of its last event.
    journal: Option<(Pulse, Stamp)>,
    /// The newest view from either source.
    latest: Option<RunView>,
    /// The view that the receiver has built.
    shown: Option<RunView>,
    backlog: Vec<RunEvent>,
    needs_snapshot: bool,
    /// When the journal copy and the Job may be read again.
    next_check: Instant,
    /// When the cluster last responded.
    read_at: Stamp,
}

impl Follower {
    async fn run(mut self) {
        loop {
            match self.read().await {
                Ok(Reading::Ended) => return self.finish().await,
                Ok(Reading::Continues(contact)) => self.flush(contact).await,
                Ok(Reading::Unchanged) => {}
                // A single lost request says nothing about the run.
                Err(_) if now().since(self.read_at) < JOURNAL_INTERVAL => {}
                Err(failure) => {
                    self.next_check = Instant::now() + OUTAGE_GRACE;
                    self.flush(Contact::Unreachable { since: self.read_at, reason: failure.to_line() }).await;
                }
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn read(&mut self) -> Result<Reading, Failure> {
        let reason = match self.backends.cluster.fetch_run_status().await {
            Ok(object) => {
                self.absorb_status(object);
                self.rejection.clone().unwrap_or_else(|| "no live view of the run is published".to_owned())
            }
            Err(error) if error.kind == FailureKind::Forbidden => {
                "no permission to get the ConfigMap pitstop-status".to_owned()
            }
            Err(error) => return Err(error.into()),
        };

        let is_live = self.cursor.is_some() && self.status.as_ref().is_some_and(Pulse::is_fresh);
        let reading = match &self.latest {
            Some(view) if is_settled(view) => Reading::Ended,
            Some(view) if is_live && view.ended.is_none() => Reading::Continues(Contact::Live),
            _ if Instant::now() < self.next_check => return Ok(Reading::Unchanged),
            _ => {
                self.next_check = Instant::now() + JOURNAL_INTERVAL;
                self.read_journal(&reason).await?
            }
        };

        self.read_at = now();
        Ok(reading)
    }

    /// Takes the new events from the status or, if some are missing, its view.
    fn absorb_status(&mut self, object: StatusObject) {
        if object.view == self.published {
            return;
        }

        let status = Status::of_run(&object, &self.run);
        self.rejection = status.as_ref().err().map(|failure| failure.message.clone());
        let session = object.entries.get(SESSION_KEY).cloned().unwrap_or_default();
        self.published = object.view;

        let Ok(Some(status)) = status else { return };
        let limit = status.period.saturating_mul(2).saturating_add(OUTAGE_GRACE);
        self.status = Some(Pulse::observe(self.status.take(), status.holder, status.at, limit));

        match self.cursor.take().filter(|(known, next)| *known == session && *next >= status.first) {
            Some((_, next)) => {
                let new = status.events.into_iter().filter(|(number, _)| *number >= next);
                self.backlog.extend(new.map(|(_, event)| event));
            }
            None => self.needs_snapshot = true,
        }
        self.cursor = Some((session, status.next));
        self.latest = Some(status.view);
    }

    /// Determines what has become of a run whose status is missing, old or final.
    async fn read_journal(&mut self, reason: &str) -> Result<Reading, Failure> {
        let record = match remote_runs::find(&self.backends, self.run.as_str()).await {
            Err(failure) if !failure.kind.is_transient() && self.status.is_some() => None,
            record => record?,
        };
        let journal = record.filter(|record| self.is_ahead_of_status(record));
        let pulse = journal.and_then(|record| self.absorb_journal(record));
        let is_journal = pulse.is_some();

        let (Some(pulse), Some(view)) = (pulse.or_else(|| self.status.clone()), &self.latest) else {
            // A run that has just taken the lock has not stored anything yet.
            let lock = self.backends.cluster.fetch_lease(&self.backends.settings.lease_namespace).await?;
            let is_starting =
                lock.is_some_and(|lock| lock.run.as_ref() == Some(&self.run) && lock.failure_note.is_none());
            return Ok(if is_starting { Reading::Unchanged } else { Reading::Ended });
        };
        if is_journal && view.ended.is_none() && pulse.is_fresh() {
            return Ok(Reading::Continues(Contact::JournalOnly { reason: reason.to_owned() }));
        }
        if is_settled(view) || !self.may_continue(view, &pulse).await? {
            return Ok(Reading::Ended);
        }

        Ok(Reading::Continues(if view.ended.is_some() && pulse.age() < HANDOVER_LIMIT {
            Contact::HandingOver
        } else {
            Contact::Silent { since: ago(pulse.age()), holder: pulse.holder }
        }))
    }

    /// Returns whether the journal copy knows more than the status: it has the result, another holder has
    /// taken over, or the lock is renewed although the status is not.
    fn is_ahead_of_status(&self, record: &Record) -> bool {
        let Some(status) = self.status.as_ref().filter(|_| self.cursor.is_some()) else { return true };
        // A successor takes the lock shortly before it publishes.
        let reference = record
            .lock
            .as_ref()
            .and_then(|lock| lock.since)
            .map_or(status.stamp, |since| since.max(status.stamp));
        let renewed = record.lock.as_ref().and_then(|lock| lock.renewed);
        let is_renewed = renewed.is_some_and(|at| at.since(reference) > status.limit);
        is_renewed
            || record.last_header().holder != status.holder
            || record.view.as_ref().is_some_and(is_settled)
    }

    fn absorb_journal(&mut self, record: Record) -> Option<Pulse> {
        let holder = record.last_header().holder.clone();
        let last_event = record.last_activity();
        let lock = record.lock.as_deref();
        let stamp = lock.and_then(|lock| lock.renewed).map_or(last_event, |renewed| renewed.max(last_event));
        let limit = lock.map_or(MIN_SILENCE, |lock| lock.lasts);
        let view = record.view.filter(RunView::is_consistent)?;
        let (earlier, seen) = self.journal.take().unzip();
        if let Some(seen) = seen.filter(|_| self.cursor.is_none()) {
            self.backlog.extend(record.events.into_iter().filter(|event| event.at > seen));
        }
        self.needs_snapshot |= self.latest.as_ref() != Some(&view);

        let pulse = Pulse::observe(earlier, holder, stamp, limit);
        self.cursor = None;
        self.latest = Some(view);
        self.journal = Some((pulse.clone(), last_event));
        Some(pulse)
    }

    /// Returns whether a run that has ended or fallen silent may still be continued without a person.
    async fn may_continue(&self, view: &RunView, pulse: &Pulse) -> Result<bool, Failure> {
        let is_finished = match job_of_holder(&pulse.holder) {
            Some((namespace, job)) => match self.backends.cluster.is_job_finished(namespace, job).await {
                Err(error) if error.kind.is_transient() => return Err(error.into()),
                result => result.ok().flatten(),
            },
            None if view.ended.is_some() => Some(true),
            None => None,
        };

        // Until the pulse has been watched for a while, its age may only be a difference between clocks.
        let is_unproven =
            view.ended.is_none() && pulse.observed.elapsed() < pulse.limit.min(self.unknown_job_limit);
        let is_recent =
            (view.ended.is_none() || view.is_handed_over()) && pulse.age() < self.unknown_job_limit;
        let is_expected = is_unproven || is_recent;
        Ok(is_finished.map_or(is_expected, |is_finished| !is_finished))
    }

    /// Emits what is new. The end of one runner is not the end of the run, so it is left to [`Self::finish`].
    async fn flush(&mut self, contact: Contact) {
        self.emit_backlog().await;
        let shown = self.shown.as_ref().and_then(|view| view.contact.as_ref());
        let is_same = shown.is_some_and(|shown| shown.label() == contact.label());
        let is_first = self.shown.is_none();
        if let Some(mut view) = self.take_snapshot() {
            if view.ended.take().is_some() || view.state.is_terminal() {
                view.state = RunState::Running;
            }
            view.contact = Some(contact.clone());
            self.emit(now(), RunChange::Attached { view: Box::new(view) }).await;
        }
        if !is_same && (!is_first || contact != Contact::Live) {
            self.emit(now(), RunChange::Contact { contact }).await;
        }
    }

    async fn finish(mut self) {
        self.emit_backlog().await;
        let Some(view) = &mut self.latest else { return };
        if view.ended.is_none() {
            let leftovers = unfinished_run_leftovers(view, RunState::Interrupted).into_iter();
            (view.left, view.open) =
                leftovers.map(|leftover| (leftover.description, leftover.change)).unzip();
            view.state = RunState::Interrupted;
        }

        let ended = *view.ended.get_or_insert_with(now);
        let result = RunChange::Finished {
            state: view.state,
            left: view.left.clone(),
            open: view.open.clone(),
            goal: view.goal.clone(),
            outages: view.outages.clone(),
        };
        if let Some(mut view) = self.take_snapshot() {
            view.contact = Some(Contact::Live);
            self.emit(now(), RunChange::Attached { view: Box::new(view) }).await;
        }
        self.emit(ended, result).await;
    }

    fn take_snapshot(&mut self) -> Option<RunView> {
        std::mem::take(&mut self.needs_snapshot).then(|| self.latest.clone()).flatten()
    }

    async fn emit_backlog(&mut self) {
        for RunEvent { at, change, .. } in std::mem::take(&mut self.backlog) {
            let is_reserved = matches!(
                change,
                RunChange::Planned { .. }
                    | RunChange::Resumed { view: Some(_), .. }
                    | RunChange::Attached { .. }
                    | RunChange::Contact { .. }
                    | RunChange::Finished { .. }
            );
            if !is_reserved {
                self.emit(at, change).await;
            }
        }
    }

    /// Sends an event, unless it would corrupt the receiver's view. It is never dated in the future, because
    /// the console's clock follows it.
    async fn emit(&mut self, at: Stamp, change: RunChange) {
        let event = RunEvent { op: self.op, run: self.run.clone(), at: at.min(now()), change };
        match &mut self.shown {
            Some(view) => view.apply(&event),
            None => self.shown = RunView::from_first_event(&event),
        }
        if self.shown.as_ref().is_some_and(RunView::is_consistent) {
            drop(self.tx.send(event).await);
        } else {
            (self.shown, self.needs_snapshot) = (None, self.latest.is_some());
        }
    }
}

/// Returns whether the run has ended in a way that nothing continues.
fn is_settled(view: &RunView) -> bool {
    view.ended.is_some() && matches!(view.state, RunState::Done | RunState::Aborted)
}
