//! The runner's side: mirrors a run to the status ConfigMap, and passes the commands in it to the driver.

use crate::run::driver::Run;
use crate::run::inbox::{Delivery, EXPIRED, Endpoint, RemoteControl};
use crate::setup::settings::Backends;
use crate::store::attach::command::{Action, Answer, COMMAND_PREFIX, Command, REPLY_PREFIX, Reply};
use crate::store::attach::status::{RUN_KEY, SESSION_KEY, STATE_KEY, Status, is_progress};
use parking_lot::Mutex;
use pitstop_backend::clock::now;
use pitstop_backend::kube::StatusObject;
use pitstop_domain::{
    Failure, FailureKind, Kind, OpId, RunChange, RunCommand, RunEvent, RunId, RunView, Stamp,
};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

/// How often commands are read, and the shortest time between two writes of the view.
const TICK: Duration = Duration::from_secs(2);
/// The time between two writes while only progress changes.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(6);
/// The time between two writes while nothing changes.
const HEARTBEAT: Duration = Duration::from_secs(15);
/// A large view is written less often, so that it does not exceed this rate.
const MAX_BYTES_PER_SECOND: u64 = 4096;
/// How long the end of the run waits for the last write.
const FINAL_WRITE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a reply is kept. It must outlive its command.
const REPLY_RETENTION: Duration = Duration::from_mins(10);
/// The number of replies beyond which an invalid command is removed without one. Replies could fill the
/// ConfigMap.
const MAX_REPLIES: usize = 200;

type Entries = BTreeMap<String, Option<String>>;

/// The run as it is to be published.
#[derive(Default)]
struct Mirror {
    status: Option<Status>,
    /// When this process began to drive the run.
    began: Option<Stamp>,
    /// How soon after the last write the next one is due, if anything has changed.
    due: Option<Duration>,
}

impl Mirror {
    fn record(&mut self, holder: &str, event: &RunEvent) {
        self.began.get_or_insert(event.at);
        let due = if is_progress(event) { PROGRESS_INTERVAL } else { TICK };
        self.due = Some(self.due.map_or(due, |earlier| earlier.min(due)));
        match (RunView::from_first_event(event), &mut self.status) {
            (Some(view), status) => {
                let first = status.as_ref().map_or(0, |status| status.next + 1);
                *status = Some(Status::new(holder.to_owned(), view, first));
            }
            (None, Some(status)) => status.record(event),
            (None, None) => {}
        }
    }
}

/// Publishes `run` for as long as it holds the lock, and lets other machines control it.
///
/// The returned run behaves like the given one. Its events end only after the result has been published.
pub fn publish(backends: &Backends, mut run: Run) -> Run {
    let (tx, events) = mpsc::channel(256);
    let mut source = std::mem::replace(&mut run.events, events);
    let mirror = Arc::new(Mutex::new(Mirror::default()));
    let ended = CancellationToken::new();
    let publisher = Publisher {
        backends: backends.clone(),
        run: run.id.clone(),
        remote: run.remote.clone(),
        mirror: mirror.clone(),
        session: format!("{:016x}", pitstop_backend::entropy::random::<u64>()),
        locked: None,
        written: None,
        pending: None,
        answers: BTreeMap::new(),
    };

    let task = AbortOnDropHandle::new(tokio::spawn(publisher.run(ended.clone(), tx.clone())));
    let holder = backends.settings.holder.clone();
    tokio::spawn(async move {
        while let Some(event) = source.recv().await {
            mirror.lock().record(&holder, &event);
            drop(tx.send(event).await);
        }
        ended.cancel();
        drop(timeout(FINAL_WRITE_TIMEOUT, task).await);
    });
    run
}

struct Publisher {
    backends: Backends,
    run: RunId,
    remote: RemoteControl,
    mirror: Arc<Mutex<Mirror>>,
    /// Distinguishes this process from the other pods of its Job.
    session: String,
    /// When this process acquired the lock.
    locked: Option<Stamp>,
    /// When the view was last written, and the shortest interval that its size allows.
    written: Option<(Instant, Duration)>,
    /// The command that the driver is handling. There is one at a time, so each sees the result of the last.
    pending: Option<(String, oneshot::Receiver<Answer>)>,
    /// The answers that have not been written yet, by command.
    answers: BTreeMap<String, Answer>,
}

impl Publisher {
    async fn run(mut self, ended: CancellationToken, events: mpsc::Sender<RunEvent>) {
        loop {
            let is_last = ended.is_cancelled();
            match Box::pin(self.sync(is_last)).await {
                Ok(()) if is_last => return,
                Ok(()) => {}
                Err(failure) if failure.kind == FailureKind::Forbidden => {
                    let text =
                        format!("this run cannot be followed live or controlled: {}", failure.to_line());
                    let change =
                        RunChange::Noted { step: 0, text, warn: true, is_output: false, topic: None };
                    return drop(
                        events.send(RunEvent { op: OpId(1), run: self.run, at: now(), change }).await,
                    );
                }
                Err(failure) => {
                    tracing::debug!("could not publish the run: {failure}");
                    // The failed write may have carried changes.
                    self.mirror.lock().due = Some(TICK);
                }
            }

            if is_last {
                sleep(TICK / 4).await;
            } else {
                ended.run_until_cancelled(self.wait()).await;
            }
        }
    }

    /// Waits for the next tick, or until the pending command has been answered.
    async fn wait(&mut self) {
        let Some((id, answer)) = &mut self.pending else { return sleep(TICK).await };
        let Ok(answer) = timeout(TICK, answer).await else { return };
        let answer = answer.unwrap_or_else(|_| Answer::Refused("the runner has stopped".to_owned()));
        self.answers.insert(id.clone(), answer);
        self.pending = None;
        // Let the events that follow from the command arrive, so that they are written with the answer.
        sleep(TICK / 10).await;
    }

    /// Reads the ConfigMap, writes whatever is due, and delivers the next command.
    async fn sync(&mut self, is_last: bool) -> Result<(), Failure> {
        let Some(endpoint) = self.remote.endpoint() else { return Ok(()) };
        if is_last && self.pending.is_some() {
            self.wait().await;
        }

        let object = self.backends.cluster.fetch_run_status().await?;
        let is_own = object.entries.get(SESSION_KEY) == Some(&self.session);
        if !is_own && !self.holds_lock().await? {
            return Ok(());
        }

        let (mut entries, next) = self.triage(&object);
        // The last runner leaves new commands to its successor.
        let next = next.filter(|_| !is_last && self.pending.is_none());
        if let Some((id, _)) = &next {
            entries
                .insert(format!("{REPLY_PREFIX}{id}"), encode_reply(Answer::Claimed(self.session.clone())));
        }
        for (id, answer) in &self.answers {
            entries.insert(format!("{REPLY_PREFIX}{id}"), encode_reply(answer.clone()));
            entries.insert(format!("{COMMAND_PREFIX}{id}"), None);
        }

        let view = self.encode_if_due(is_last || !is_own || !self.answers.is_empty(), &mut entries)?;
        if entries.is_empty() {
            return Ok(());
        }

        let cluster = &self.backends.cluster;
        let version = object.version.as_deref();
        cluster.write_run_status(version, &entries, view.as_deref(), &endpoint.permit).await?;
        self.answers.clear();

        if let Some(view) = view {
            let seconds = u64::try_from(view.len()).unwrap_or(u64::MAX) / MAX_BYTES_PER_SECOND;
            self.written = Some((Instant::now(), Duration::from_secs(seconds)));
        }
        if let Some((id, command)) = next {
            self.pending = Some((id, Self::deliver(command, &endpoint)));
        }
        Ok(())
    }

    /// Returns whether this process holds the lock. A run that is refused the lock, or has lost it to a
    /// successor, must not replace the status of the one that has it.
    async fn holds_lock(&mut self) -> Result<bool, Failure> {
        let settings = &self.backends.settings;
        let lock = self.backends.cluster.fetch_lease(&settings.lease_namespace).await?;
        let lock = lock.filter(|lock| lock.holder == settings.holder && lock.run.as_ref() == Some(&self.run));
        let began = self.mirror.lock().began;
        let since =
            lock.and_then(|lock| lock.since).filter(|since| began.is_some_and(|began| *since >= began));
        Ok(since.is_some_and(|since| *self.locked.get_or_insert(since) == since))
    }

    /// Refuses the commands that cannot be delivered. Returns the entries to remove, and the oldest valid
    /// command.
    fn triage(&mut self, object: &StatusObject) -> (Entries, Option<(String, Command)>) {
        let mut obsolete = Entries::new();
        let mut valid = Vec::new();
        let replies = object.entries.keys().filter(|key| key.starts_with(REPLY_PREFIX)).count();
        // A reply that is dated in the future would never expire.
        let is_old = |reply: Reply| now().since(reply.at).max(reply.at.since(now())) > REPLY_RETENTION;
        for (key, text) in &object.entries {
            if let Some(id) = key.strip_prefix(REPLY_PREFIX)
                && !object.entries.contains_key(&format!("{COMMAND_PREFIX}{id}"))
                && Reply::find(object, id).is_none_or(is_old)
            {
                obsolete.insert(key.clone(), None);
            }

            let Some(id) = key.strip_prefix(COMMAND_PREFIX) else { continue };
            if self.answers.contains_key(id)
                || self.pending.as_ref().is_some_and(|(pending, _)| pending == id)
            {
                continue;
            }

            let answer = Reply::find(object, id).map(|reply| reply.answer);
            let refusal = match (answer, Command::parse(text)) {
                (Some(Answer::Accepted | Answer::Refused(_)), _) => {
                    obsolete.insert(key.clone(), None);
                    continue;
                }
                (Some(Answer::Claimed(session)), _) if session != self.session => {
                    "the runner was replaced while it handled the command; check the run before you repeat it"
                }
                (_, None) => "this version of pitstop does not support it",
                (_, Some(command)) if command.run != self.run => "it is for another run",
                (_, Some(command)) if now() > command.expires => EXPIRED,
                (_, Some(command)) if command.by.trim().is_empty() => "it has no author",
                (_, Some(command)) => {
                    valid.extend(self.is_ready_for(&command).then(|| (id.to_owned(), command)));
                    continue;
                }
            };

            if replies + self.answers.len() < MAX_REPLIES {
                self.answers.insert(id.to_owned(), Answer::Refused(refusal.to_owned()));
            } else {
                obsolete.insert(key.clone(), None);
            }
        }
        (obsolete, valid.into_iter().min_by_key(|(_, command)| command.expires))
    }

    /// Returns `false` for a pause of a roll that is still selecting its nodes. The roll that follows takes
    /// it.
    fn is_ready_for(&self, command: &Command) -> bool {
        let is_selecting = |status: &Status| status.view.kind == Kind::Roll && status.view.roll.is_none();
        !matches!(command.action, Action::Run(RunCommand::Pause))
            || !self.mirror.lock().status.as_ref().is_some_and(is_selecting)
    }

    /// Encodes the view if it is due or `is_forced` is set, and adds the entries that describe it.
    fn encode_if_due(&self, is_forced: bool, entries: &mut Entries) -> Result<Option<Vec<u8>>, Failure> {
        let mut guard = self.mirror.lock();
        let mirror = &mut *guard;
        let shortest = self.written.map_or(Duration::ZERO, |(_, shortest)| shortest);
        let interval = mirror.due.unwrap_or(HEARTBEAT).max(shortest);
        let is_due = is_forced || self.written.is_none_or(|(at, _)| at.elapsed() >= interval);
        let Some(status) = mirror.status.as_mut().filter(|_| is_due) else { return Ok(None) };
        mirror.due = None;

        let state = status.view.state.label();
        for (key, text) in
            [(RUN_KEY, self.run.as_str()), (STATE_KEY, state), (SESSION_KEY, self.session.as_str())]
        {
            entries.insert(key.to_owned(), Some(text.to_owned()));
        }

        let view = status.encode(HEARTBEAT.max(shortest));
        view.map(Some).map_err(|error| failure!(Unexpected, "could not encode the run: {error}"))
    }

    /// Hands a claimed command to whatever applies it. Dropping the sender of the answer refuses the command.
    fn deliver(command: Command, endpoint: &Endpoint) -> oneshot::Receiver<Answer> {
        let (answer, receiver) = oneshot::channel();
        let Command { position, by, expires, action, .. } = command;
        match action {
            Action::Run(command) => {
                drop(endpoint.deliveries.try_send(Delivery { command, position, by, expires, answer }));
            }
            Action::SkipPod(pod) => {
                let endpoint = endpoint.clone();
                tokio::spawn(async move {
                    let result = endpoint.skip_pod(pod, &position, by).await;
                    drop(answer.send(result.map_or_else(Answer::Refused, |()| Answer::Accepted)));
                });
            }
        }
        receiver
    }
}

fn encode_reply(answer: Answer) -> Option<String> {
    serde_json::to_string(&Reply { at: now(), answer }).ok()
}
