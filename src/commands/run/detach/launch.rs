//! Creates the Job, waits until it has started the run, and deletes it if it does not.

use super::startup::{self, Startup, has_stopped};
use super::template::explain_refusal;
use crate::backend::kube::JobKey;
use crate::cmd;
use crate::domain::base::time::format_duration;
use crate::domain::run::remote::job_of_holder;
use crate::domain::{Failure, FailureKind, Permit, RunId, RunState};
use crate::engine::{Backends, Record, remote_runs};
use crate::output::print_notice;
use serde_json::Value;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

const POLL: Duration = Duration::from_secs(1);
/// How long a problem may last before the start counts as failed. Kubernetes first retries after 10s.
const GRACE: Duration = Duration::from_secs(30);
/// How long the pod of a deleted Job gets to stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(30);

/// The result of handing a run to a Job.
#[derive(Debug)]
pub enum Launched {
    /// The run has passed its checks.
    Started(Box<Record>),
    /// The Job found nothing to do, and has been deleted. Holds its explanation.
    Idle(String),
}

/// The Job of a confirmed run.
pub(super) struct Launch<'a> {
    pub backends: &'a Backends,
    pub key: JobKey,
    pub run: &'a RunId,
    pub permit: &'a Permit,
    /// Whether the run existed before the Job.
    pub resumes: bool,
}

impl Launch<'_> {
    /// Creates `job` and waits up to `timeout` for its run. Every failure states what became of the Job.
    pub(super) async fn start(
        &self,
        job: &Value,
        timeout: Duration,
        interrupt: &CancellationToken,
    ) -> Result<Launched, Failure> {
        let result = match self.backends.cluster.create_job(job, self.permit).await {
            Ok(()) => {
                let waiting = interrupt.run_until_cancelled(Box::pin(self.wait(timeout))).await;
                waiting.unwrap_or_else(|| Err(Failure::new(FailureKind::Cancelled, "interrupted")))
            }
            // The server may have created the Job before the connection failed.
            Err(error) if error.kind.is_transient() && error.kind != FailureKind::Conflict => {
                Err(error.into())
            }
            Err(error) => return Err(explain_refusal(error)),
        };

        match result {
            Err(failure) => Err(Box::pin(self.withdraw(failure)).await),
            Ok(Launched::Idle(message)) => {
                if let Err(error) = self.backends.cluster.delete_job(&self.key, self.permit).await {
                    tracing::warn!("{error}");
                }
                Ok(Launched::Idle(message))
            }
            started => started,
        }
    }

    async fn wait(&self, timeout: Duration) -> Result<Launched, Failure> {
        let deadline = Instant::now() + timeout;
        let mut shown = String::new();
        let mut problem: Option<(String, Instant)> = None;
        loop {
            let status = match Box::pin(startup::read(self.backends, &self.key, self.run, self.resumes)).await
            {
                Ok(Startup::Started(record)) => return Ok(Launched::Started(record)),
                Ok(Startup::Idle(message)) => return Ok(Launched::Idle(message)),
                Ok(Startup::Stuck(failure)) => {
                    problem.take_if(|(message, _)| *message != failure.message);
                    let (_, since) = problem.get_or_insert_with(|| (failure.message.clone(), Instant::now()));
                    if Instant::now() >= deadline.min(*since + GRACE) {
                        return Err(failure);
                    }
                    failure.message
                }
                Ok(Startup::Pending(status)) => {
                    problem = None;
                    status
                }
                Err(failure) if failure.kind.is_transient() => failure.message,
                Ok(Startup::Failed(failure)) | Err(failure) => return Err(failure),
            };

            if Instant::now() >= deadline {
                let message = format!("the Job did not start the run within {}", format_duration(timeout));
                return Err(Failure::new(FailureKind::Timeout, message)
                    .with_cause(format!("last status: {status}"))
                    .with_hint("to wait longer, use --detach-timeout"));
            }

            if status != shown {
                print_notice(&format!("Job {}: {status}", self.key));
                shown = status;
            }
            sleep(POLL).await;
        }
    }

    /// Deletes the Job unless its run is active, and adds the resulting state to `failure`.
    async fn withdraw(&self, mut failure: Failure) -> Failure {
        let Self { key, run, .. } = self;
        let attach = cmd!("pitstop runs attach {}", run);
        let abort = cmd!("pitstop runs abort {}", run);
        let delete = cmd!("kubectl -n {} delete job {}", key.namespace, key.name);
        let (state, next) = match self.delete_unless_active().await {
            Ok(Withdrawal::Clean | Withdrawal::Unsettled) if self.resumes => {
                (format!("the Job was deleted, and run {run} remains stopped"), None)
            }
            Ok(Withdrawal::Clean) => ("the Job was deleted, and no node was changed".to_owned(), None),
            Ok(Withdrawal::Active) => (
                format!("run {run} has begun and continues in Job {key}"),
                Some(format!("follow it with {attach}, or end it with {abort}")),
            ),
            Ok(Withdrawal::Unsettled) => (
                format!("the Job was deleted, but run {run} had begun"),
                Some(format!("undo it and release the lock with {abort}")),
            ),
            Err(error) => (
                format!("Job {key} may still start run {run} ({})", error.message),
                Some(format!("check with {}; to cancel it, run {delete}", cmd!("pitstop runs list"))),
            ),
        };

        if let Some(next) = next {
            failure.causes.extend(failure.hint.replace(next));
        }
        failure.message = format!("{}; {state}", failure.message);
        failure
    }

    fn holds_lock(&self, record: &Record) -> bool {
        let holder = record.lock.as_ref().and_then(|lock| job_of_holder(&lock.holder));
        holder == Some((self.key.namespace.as_str(), self.key.name.as_str()))
    }

    async fn delete_unless_active(&self) -> Result<Withdrawal, Failure> {
        let cluster = &self.backends.cluster;
        let find_run = || remote_runs::find(self.backends, self.run.as_str());
        // Deleting the Job of an active run would leave the lock held, with no pod to continue.
        if let Some(record) = find_run().await?
            && record.view.as_ref().is_some_and(|view| view.ended.is_none())
            && (!self.resumes || self.holds_lock(&record))
            && cluster.list_job_pods(&self.key).await?.iter().any(|pod| !has_stopped(pod))
        {
            return Ok(Withdrawal::Active);
        }

        cluster.delete_job(&self.key, self.permit).await?;

        // Until it has stopped, the pod can still take the lock.
        let deadline = Instant::now() + STOP_TIMEOUT;
        while !cluster.list_job_pods(&self.key).await?.iter().all(has_stopped) {
            if Instant::now() >= deadline {
                return Err(Failure::new(FailureKind::Timeout, "its pod is still terminating"));
            }
            sleep(POLL).await;
        }

        let lock = cluster.fetch_lease(&self.backends.settings.lease_namespace).await?;
        let is_locked = lock.is_some_and(|lock| lock.run.as_ref() == Some(self.run));
        let has_leftovers = |record: Record| record.state() != RunState::Aborted && record.is_unsettled();
        let is_unsettled = is_locked || find_run().await?.is_some_and(has_leftovers);
        Ok(if is_unsettled { Withdrawal::Unsettled } else { Withdrawal::Clean })
    }
}

/// What is left of a Job that did not start its run.
enum Withdrawal {
    Clean,
    /// The run is in progress, so the Job was kept.
    Active,
    /// The Job is gone, but its run still holds the lock or has left changes.
    Unsettled,
}
