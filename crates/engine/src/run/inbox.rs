//! Merges a driver's local commands with those from other machines, and answers the latter.

use crate::context::RunContext;
use crate::store::attach::command::Answer;
use parking_lot::Mutex;
use pitstop_backend::clock::now;
use pitstop_domain::run::remote::RunPosition;
use pitstop_domain::{Permit, PodKey, RunChange, RunCommand, RunState, RunView, Stamp};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::mpsc::error::TryRecvError;
use tokio::sync::{mpsc, oneshot};

pub(crate) const EXPIRED: &str = "it has expired";
const NOT_APPLICABLE: &str = "it does not apply to the current step";
/// How long a drain may take to acknowledge that it skips a pod.
const SKIP_TIMEOUT: Duration = Duration::from_mins(1);

/// A command from another machine on its way to the driver.
pub(crate) struct Delivery {
    pub(crate) command: RunCommand,
    pub(crate) position: RunPosition,
    pub(crate) by: String,
    pub(crate) expires: Stamp,
    pub(crate) answer: oneshot::Sender<Answer>,
}

/// The driver of a run, as its publisher sees it.
#[derive(Clone)]
pub(crate) struct Endpoint {
    pub(crate) deliveries: mpsc::Sender<Delivery>,
    pub(crate) permit: Permit,
    /// A strong reference would keep the run's event stream open.
    shared: Weak<RunContext>,
}

impl Endpoint {
    /// Asks the drain at `position` to leave `pod` on its node, and records that `by` decided so.
    pub(crate) async fn skip_pod(
        &self,
        pod: PodKey,
        position: &RunPosition,
        by: String,
    ) -> Result<(), String> {
        let run = || self.shared.upgrade().ok_or("the run has ended");
        let command = RunCommand::SkipPod(pod.clone());
        let check = |view: &RunView| view.remote_refusal(&command, position).map_or(Ok(view.current()), Err);
        let step = run()?.events.with_view(check).ok_or(NOT_APPLICABLE)??.unwrap_or(0);
        let reserved = run()?.backends.reserved.clone();
        if !reserved.request_skip(&pod, SKIP_TIMEOUT).await {
            return Err(format!("no drain is waiting for {pod}"));
        }

        if let Some(shared) = self.shared.upgrade() {
            shared.events.emit(RunChange::Decided { step, command, by }).await;
            shared.sync_journal_copy(step, false).await;
        }
        Ok(())
    }
}

/// The way to the driver of a run that takes commands from other machines. Clones share the same state.
#[derive(Clone, Default)]
pub(crate) struct RemoteControl(Arc<Mutex<Option<Endpoint>>>);

impl RemoteControl {
    pub(crate) fn endpoint(&self) -> Option<Endpoint> {
        self.0.lock().clone()
    }
}

impl fmt::Debug for RemoteControl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RemoteControl").finish_non_exhaustive()
    }
}

/// The driver's ends of a run's command channels. They outlast the driver of a query, whose roll continues
/// the run.
pub(crate) struct Channels {
    pub(crate) local: mpsc::Receiver<RunCommand>,
    pub(crate) remote: RemoteControl,
}

/// The commands for one driver.
///
/// A remote command counts as accepted once the driver records a decision for it, and as refused if the
/// driver asks for the next command without one.
pub(crate) struct Inbox {
    shared: Arc<RunContext>,
    channels: Channels,
    remote: mpsc::Receiver<Delivery>,
    /// The author of the remote command that the driver is handling, and where the answer goes.
    current: Mutex<Option<(String, oneshot::Sender<Answer>)>>,
}

impl Inbox {
    /// Creates the inbox. Only a top-level run in a Job takes remote commands.
    pub(crate) fn new(shared: Arc<RunContext>, channels: Channels) -> Self {
        let (deliveries, remote) = mpsc::channel(1);
        if shared.attendance.is_job() && shared.plan.parent.is_none() {
            let endpoint =
                Endpoint { deliveries, permit: shared.permit.clone(), shared: Arc::downgrade(&shared) };
            *channels.remote.0.lock() = Some(endpoint);
        }
        Self { shared, channels, remote, current: Mutex::default() }
    }

    /// Returns the channels, for the driver that continues the run.
    pub(crate) fn into_channels(self) -> Channels {
        self.channels
    }

    /// Receives the next command, or `None` once the local channel is closed. This method is cancel safe.
    pub(crate) async fn recv(&mut self) -> Option<RunCommand> {
        self.refuse(NOT_APPLICABLE);
        loop {
            let delivery = tokio::select! {
                biased;
                command = self.channels.local.recv() => return command,
                Some(delivery) = self.remote.recv() => delivery,
            };
            if let Some(command) = self.admit(delivery) {
                return Some(command);
            }
        }
    }

    /// Receives the next command without waiting.
    pub(crate) fn try_recv(&mut self) -> Result<RunCommand, TryRecvError> {
        self.refuse(NOT_APPLICABLE);
        let error = match self.channels.local.try_recv() {
            Ok(command) => return Ok(command),
            Err(error) => error,
        };
        self.remote.try_recv().ok().and_then(|delivery| self.admit(delivery)).ok_or(error)
    }

    /// Checks a remote command against the run's current state, and returns what the driver has to do for it.
    fn admit(&self, delivery: Delivery) -> Option<RunCommand> {
        let Delivery { command, position, by, expires, answer } = delivery;
        *self.current.lock() = Some((by, answer));
        let checked =
            self.shared.events.with_view(|view| match view.remote_refusal(&command, &position) {
                _ if now() > expires => Err(EXPIRED.to_owned()),
                Some(reason) => Err(reason),
                None => Ok(for_unattended_run(view, command)),
            })?;
        checked.inspect_err(|reason| self.refuse(reason)).ok()
    }

    /// Returns the author of the remote command that is being handled, or else this process's own identity.
    pub(crate) fn author(&self) -> String {
        let current = self.current.lock();
        current.as_ref().map_or(&self.shared.backends.settings.holder, |(by, _)| by).clone()
    }

    /// Refuses the remote command that is being handled, if any.
    pub(crate) fn refuse(&self, reason: &str) {
        if let Some((_, answer)) = self.current.lock().take() {
            drop(answer.send(Answer::Refused(reason.to_owned())));
        }
    }

    /// Accepts the remote command that is being handled, if any, after copying its decision to the cluster so
    /// that a successor finds it.
    pub(crate) fn accept(&self, step: usize) {
        let Some((_, answer)) = self.current.lock().take() else { return };
        let shared = self.shared.clone();
        // The running step may be using the copier, and is not polled while the driver handles a command.
        tokio::spawn(async move {
            shared.sync_journal_copy(step, false).await;
            drop(answer.send(Answer::Accepted));
        });
    }
}

/// Adapts a command to an unattended roll: a pause never leaves a node out of service.
fn for_unattended_run(view: &RunView, command: RunCommand) -> RunCommand {
    match command {
        RunCommand::Pause if view.roll.is_some() => RunCommand::PauseAfterNode,
        RunCommand::Confirm(_) if view.roll.is_some() && view.state == RunState::Paused => {
            RunCommand::Resume { accept: BTreeMap::new() }
        }
        command => command,
    }
}
