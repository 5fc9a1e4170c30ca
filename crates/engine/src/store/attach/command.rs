//! The form of commands and replies in the status ConfigMap, and how a client sends a command.
//!
//! A client adds `command.ID`. The runner first adds `reply.ID` to claim it, then applies it, and finally
//! records the result and removes the command. The claim is a conditional write, so no command is applied
//! twice, even by a successor, and a client that gives up can withdraw an unclaimed one.

use super::status::Status;
use crate::setup::settings::Backends;
use crate::store::untrusted;
use pitstop_backend::clock::now;
use pitstop_backend::kube::StatusObject;
use pitstop_domain::base::time::format_duration;
use pitstop_domain::run::remote::RunPosition;
use pitstop_domain::{Failure, FailureKind, Permit, PodKey, RunCommand, RunId, Stamp};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::{Instant, sleep};

pub(crate) const COMMAND_PREFIX: &str = "command.";
pub(crate) const REPLY_PREFIX: &str = "reply.";
/// How long a command stays valid, which covers a change of runner.
pub(crate) const LIFETIME: Duration = Duration::from_mins(2);
/// The memory limit for reading a command or a reply.
const MAX_MEMORY: usize = 64 << 10;
const POLL_INTERVAL: Duration = Duration::from_millis(700);

/// What a client asks for.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Action {
    Run(RunCommand),
    /// Leaves a pod on the node that is being drained.
    SkipPod(PodKey),
}

/// An action together with what it is for.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Command {
    pub(crate) run: RunId,
    pub(crate) position: RunPosition,
    /// The author, as `user@host`. Only the API server's audit log can confirm it.
    pub(crate) by: String,
    pub(crate) expires: Stamp,
    pub(crate) action: Action,
}

impl Command {
    /// Returns `None` if `text` is not a command that this version supports.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        untrusted::parse(text.as_bytes(), MAX_MEMORY).ok()
    }
}

/// What has become of a command.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Answer {
    /// The process with this session is applying it.
    Claimed(String),
    Accepted,
    Refused(String),
}

/// An answer and the time at which it was given.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Reply {
    pub(crate) at: Stamp,
    pub(crate) answer: Answer,
}

impl Reply {
    /// Returns the reply to the command `id`, if there is a valid one.
    pub(crate) fn find(object: &StatusObject, id: &str) -> Option<Self> {
        untrusted::parse(object.entries.get(&format!("{REPLY_PREFIX}{id}"))?.as_bytes(), MAX_MEMORY).ok()
    }
}

/// Sends `command` to a detached run, for the step at `position`, and waits until the run has applied it.
///
/// # Errors
/// Fails if the run refuses the command or does not answer in time.
pub async fn send(
    backends: &Backends,
    run: &RunId,
    position: RunPosition,
    command: RunCommand,
    permit: &Permit,
) -> Result<(), Failure> {
    send_action(backends, run, position, Action::Run(command), permit).await
}

pub(crate) async fn send_action(
    backends: &Backends,
    run: &RunId,
    position: RunPosition,
    action: Action,
    permit: &Permit,
) -> Result<(), Failure> {
    let by = backends.settings.holder.clone();
    let command = Command { run: run.clone(), position, by, expires: now().plus(LIFETIME), action };
    let id = format!("{:016x}", pitstop_backend::entropy::random::<u64>());
    let mut sender = Sender { backends, permit, id, command, is_posted: false };
    let deadline = Instant::now() + LIFETIME;
    loop {
        let is_late = Instant::now() >= deadline;
        match sender.advance(is_late).await {
            Ok(true) => return Ok(()),
            Ok(false) => {}
            Err(failure) if failure.kind == FailureKind::Forbidden => {
                return Err(failure
                    .with_hint("apply the current Role pitstop-oncall or pitstop-operator (rbac.yaml)"));
            }
            Err(failure) if failure.kind == FailureKind::Conflict && deadline.elapsed() < LIFETIME => {}
            Err(failure) if failure.kind.is_transient() && is_late => {
                let attach = crate::cmd!("pitstop runs attach {}", run);
                return Err(
                    failure.with_hint(format!("to see whether the command took effect, run {attach}"))
                );
            }
            Err(failure) if failure.kind.is_transient() => {}
            Err(failure) => return Err(failure),
        }
        sleep(POLL_INTERVAL).await;
    }
}

struct Sender<'a> {
    backends: &'a Backends,
    permit: &'a Permit,
    id: String,
    command: Command,
    is_posted: bool,
}

impl Sender<'_> {
    /// Posts the command, or withdraws it if `is_late` is set. Returns whether it has been accepted.
    async fn advance(&mut self, is_late: bool) -> Result<bool, Failure> {
        let object = self.backends.cluster.fetch_run_status().await?;
        let run = self.command.run.clone();
        let waited = format_duration(LIFETIME);
        let is_pending = object.entries.contains_key(&format!("{COMMAND_PREFIX}{}", self.id));
        self.is_posted |= is_pending;

        match Reply::find(&object, &self.id).map(|reply| reply.answer) {
            Some(Answer::Accepted) => return Ok(true),
            Some(Answer::Refused(reason)) => bail!(Denied, "the run refused the command: {reason}"),
            Some(Answer::Claimed(_)) if is_late => {
                bail!(Timeout, "the runner received the command but did not respond within {waited}")
            }
            None if is_late && is_pending => {
                self.write(&object, None).await?;
                let failure =
                    failure!(Unexpected, "the runner did not respond within {waited}; nothing was changed");
                return Err(failure.with_hint(format!("run {}", crate::cmd!("pitstop runs attach {}", run))));
            }
            None if is_late => bail!(Timeout, "the command was not delivered within {waited}"),
            None if !self.is_posted => {
                let status = Status::of_run(&object, &run)?;
                let status = status.ok_or_else(|| failure!(Denied, "no Job is driving run {run}"))?;
                // The runner compares the time with its own clock, which may be ahead.
                self.command.expires = self.command.expires.max(status.at.plus(LIFETIME));
                let text = serde_json::to_string(&self.command)
                    .map_err(|error| failure!(Unexpected, "could not encode the command: {error}"))?;
                self.write(&object, Some(text)).await?;
                self.is_posted = true;
            }
            Some(Answer::Claimed(_)) | None => {}
        }
        Ok(false)
    }

    async fn write(&self, object: &StatusObject, text: Option<String>) -> Result<(), Failure> {
        let entries = BTreeMap::from([(format!("{COMMAND_PREFIX}{}", self.id), text)]);
        let version = object.version.as_deref();
        Ok(self.backends.cluster.write_run_status(version, &entries, None, self.permit).await?)
    }
}
