//! Records the end of a run where those who could continue it look: in its copy in the cluster and, if an abort cannot
//! be written there, on the maintenance lock.

use crate::context::RunContext;
use crate::setup::backoff::backoff_delay;
use crate::setup::cancel::unless_cancelled;
use crate::store::copier::Copier;
use crate::store::journal::Record;
use futures::FutureExt as _;
use pitstop_backend::Error;
use pitstop_domain::run::remote::job_of_holder;
use pitstop_domain::{Failure, FailureKind, RunChange, RunCommand, RunState, cmd};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// How long the end of a run waits for the API server to store the journal.
const STORE_TIMEOUT: Duration = Duration::from_secs(45);
/// The longest time by which one write delays the undo.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(10);
/// How often a write is repeated after an error that does not look transient, as that of a policy's webhook.
const MAX_RETRIES: u32 = 2;

#[derive(Default)]
pub(super) struct EndRecord {
    /// The namespace and name of a Job that has driven the run before this user took it over.
    job: Option<(String, String)>,
    /// Whether the journal shows that the run has had a copy.
    expects_copy: bool,
    /// Whether the copy shows the abort, or there is none.
    is_abort_stored: bool,
    is_abort_on_lock: bool,
}

impl EndRecord {
    pub(super) fn for_takeover(record: &Record, is_job: bool) -> Self {
        let headers = std::iter::once(&record.header).chain(&record.later_headers);
        let holders = headers.map(|header| &header.holder).chain(record.lock.iter().map(|lock| &lock.holder));
        let job = holders.filter_map(|holder| job_of_holder(holder)).next_back().filter(|_| !is_job);
        let was_handed_over = record
            .events
            .iter()
            .any(|event| matches!(event.change, RunChange::Decided { command: RunCommand::HandOver, .. }));

        Self {
            job: job.map(|(namespace, name)| (namespace.to_owned(), name.to_owned())),
            expects_copy: record.is_imported() || was_handed_over,
            is_abort_stored: false,
            is_abort_on_lock: record.is_aborted_on_lock,
        }
    }

    /// Records an abort before its undo releases the lock, for which the next pod of a Job may be waiting.
    pub(super) async fn announce_abort(&mut self, shared: &RunContext) {
        // A roll answers for its node runs.
        if shared.plan.parent.is_some() {
            return;
        }
        match self.store(shared).await {
            Ok(()) => self.is_abort_stored = true,
            Err(error) if is_resumed_elsewhere(&error) => {}
            Err(_) => self.is_abort_on_lock |= set_on_lock(shared, true).await,
        }
    }

    /// Returns a failure if the run is over, and another process could still continue it.
    pub(super) async fn confirm(&mut self, shared: &RunContext, end: RunState) -> Option<Failure> {
        match end {
            _ if shared.plan.parent.is_some() => None,
            RunState::Aborted => self.confirm_abort(shared).await,
            RunState::Done => self.confirm_takeover(shared).await,
            RunState::Running
            | RunState::Waiting
            | RunState::Paused
            | RunState::Failed
            | RunState::Interrupted => None,
        }
    }

    async fn confirm_abort(&mut self, shared: &RunContext) -> Option<Failure> {
        let stored = if self.is_abort_stored { Ok(()) } else { self.store_with_retry(shared).await };
        let Err(error) = stored else {
            // An entry that remains here only repeats what the copy shows.
            if self.is_abort_on_lock {
                set_on_lock(shared, false).await;
            }
            return None;
        };

        if is_resumed_elsewhere(&error) {
            let failure = failure!(
                Conflict,
                "the abort has not stopped the run, because another process has resumed it"
            );
            let show = cmd!("pitstop runs show {}", shared.run);
            return Some(
                failure.with_cause(error.to_string()).with_hint(format!("for its state, run {show}")),
            );
        }

        let lock = if self.is_abort_on_lock || set_on_lock(shared, true).await {
            "the maintenance lock records the abort, but pitstop 0.11 and earlier ignore that"
        } else {
            "the maintenance lock does not record the abort either"
        };
        let repeat = cmd!("pitstop runs abort {}", shared.run);
        Some(self.describe(shared, "abort", &error, &repeat).with_cause(lock))
    }

    /// A Job leaves its run alone once the copy shows that a user has taken it over.
    async fn confirm_takeover(&self, shared: &RunContext) -> Option<Failure> {
        if self.job.is_none() || shared.copier().has_written().await {
            return None;
        }
        let error = self.store_with_retry(shared).await.err()?;
        Some(self.describe(shared, "result", &error, &cmd!("pitstop runs resume {}", shared.run)))
    }

    fn describe(&self, shared: &RunContext, subject: &str, error: &Error, repeat: &str) -> Failure {
        let mut hint = format!("once the ConfigMap pitstop can be written, run {repeat}");
        let who = if let Some((namespace, name)) = &self.job {
            hint =
                format!("stop the Job with {}; {hint}", cmd!("kubectl -n {} delete job {}", namespace, name));
            format!("Job {namespace}/{name}, a later scheduled Job or another user")
        } else if shared.attendance.is_job() {
            "a later scheduled Job or a user".to_owned()
        } else {
            "another user".to_owned()
        };

        let message =
            format!("the {subject} is not recorded in the cluster, so {who} could continue the run");
        Failure::new(FailureKind::Unexpected, message).with_cause(error.to_string()).with_hint(hint)
    }

    async fn store_with_retry(&self, shared: &RunContext) -> Result<(), Error> {
        let deadline = Instant::now() + STORE_TIMEOUT;
        let mut tries = 0;
        loop {
            let Err(error) = self.store(shared).await else { return Ok(()) };
            let delay = backoff_delay(tries);
            let may_help = error.kind.is_transient() || tries < MAX_RETRIES;
            if !may_help || is_resumed_elsewhere(&error) || Instant::now() + delay > deadline {
                return Err(error);
            }
            unless_cancelled(&shared.stop, sleep(delay)).await.ok_or(error)?;
            tries += 1;
        }
    }

    /// Writes the copy. Succeeds without that if no one could continue the run from the cluster.
    async fn store(&self, shared: &RunContext) -> Result<(), Error> {
        if shared.started_copier().is_none() && !self.may_have_earlier_copy(shared).await {
            return Ok(());
        }

        let (copier, renewer) = (shared.copier(), shared.renewer());
        // A permanently lost lock must not keep the abort from the copy, unless someone has resumed the run.
        let renewer = renewer.filter(|renewer| renewer.permanent_loss_reason().is_none());
        let stored = timeout(ATTEMPT_TIMEOUT, copier.store(renewer.as_deref()).boxed()).await;
        let stored =
            stored.unwrap_or_else(|_| Err(failure!(Timeout, "timed out writing the journal's copy").into()));
        let Err(error) = stored else { return Ok(()) };

        // A user who may not read the copies has written none. Without a copy, a Job would begin its run again.
        let may_exist = copier.exists().unwrap_or(self.expects_copy || error.kind != FailureKind::Forbidden);
        if may_exist || self.job.is_some() { Err(error) } else { Ok(()) }
    }

    /// A run without the lock gets a copy only from a handover, which another process may have made.
    async fn may_have_earlier_copy(&self, shared: &RunContext) -> bool {
        if !shared.is_resumed {
            return false;
        }
        let copier = Copier::new(&shared.backends, &shared.run, &shared.permit);
        copier.fetch_exists().boxed().await.unwrap_or(self.expects_copy)
    }
}

fn is_resumed_elsewhere(error: &Error) -> bool {
    error.kind == FailureKind::Cancelled
}

/// Returns whether the lock lists the run as aborted afterwards.
async fn set_on_lock(shared: &RunContext, is_listed: bool) -> bool {
    let namespace = &shared.backends.settings.lease_namespace;
    let holds_lock = shared.renewer().is_some_and(|renewer| renewer.loss_reason().is_none());
    let write =
        shared.backends.cluster.set_aborted(namespace, &shared.run, is_listed, holds_lock, &shared.permit);
    let Ok(result) = timeout(ATTEMPT_TIMEOUT, write.boxed()).await else { return false };
    result.inspect_err(|error| tracing::warn!("{error}")).unwrap_or(false)
}
