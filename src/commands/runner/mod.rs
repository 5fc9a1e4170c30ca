//! Implements `pitstop runner`, which starts or resumes a run inside a Kubernetes Job.
//!
//! Every pod of a Job has the same arguments and an empty disk, so the in-cluster journal decides what a pod does.

mod begin;
mod follow;
mod job;
pub mod observe;

pub use job::Job;

use super::headless::Exit;
use super::headless::signals::Signals;
use super::{RunFlags, connect};
use crate::backend::notifier::Notifier;
use crate::cli::{ExecutionFlags, GlobalFlags, Intervals, RunArgs, RunnerCommand};
use crate::domain::{Failure, FailureKind, Policy, RunEvent};
use crate::engine::Backends;
use crate::setup::Environment;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// Everything that one pod of a Job works with.
pub struct Runner {
    pub job: Job,
    pub backends: Backends,
    pub policy: Policy,
    pub flags: RunFlags,
    pub notifier: Notifier,
    /// How long a run that has stopped waits for a command.
    pub wait: Duration,
    /// Cancelled when the pod is asked to terminate.
    pub terminate: CancellationToken,
}

/// How a runner ends.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ending {
    pub exit: Exit,
    /// The result and, if a person has to act, the next command.
    pub summary: String,
}

impl Ending {
    fn new(exit: Exit, summary: impl Into<String>) -> Self {
        Self { exit, summary: summary.into() }
    }
}

impl From<Failure> for Ending {
    fn from(failure: Failure) -> Self {
        Self::new(Exit::from_failure(failure.kind), failure.to_line())
    }
}

/// Implements `pitstop runner`.
pub(super) async fn run(global: &GlobalFlags, command: RunnerCommand) -> Result<Exit, Failure> {
    let runner = Box::pin(Runner::connect(global, command)).await;
    let mut observer = observe::Observer::start(runner.as_ref().ok(), global);
    let ending = match runner {
        Ok(runner) => Box::pin(runner.execute(&mut |event| observer.event(event))).await,
        Err(failure) => failure.into(),
    };
    observer.finish(&ending).await;
    Ok(ending.exit)
}

impl Runner {
    async fn connect(global: &GlobalFlags, command: RunnerCommand) -> Result<Self, Failure> {
        // The first process of a container ignores SIGTERM until it has a handler.
        let (mut signals, terminate) = (Signals::new()?, CancellationToken::new());
        let on_signal = terminate.clone();
        tokio::spawn(async move {
            signals.next().await;
            on_signal.cancel();
        });
        let job = Job::from_variables(&|name| std::env::var(name).ok())?;
        let unsupported = || Failure::new(FailureKind::Unexpected, "this command cannot run in a Job");
        let RunArgs { target, how, .. } = command.into_run_args().ok_or_else(unsupported)?;
        let ExecutionFlags { accept, intervals, roll, upgrade, patch, drain } = how;
        let roll = roll.with_upgrade(target.kind, upgrade)?;
        // A roll's intervals apply between nodes. Each node run uses the configured settle times.
        let node_intervals = if target.kind.is_roll() { Intervals::default() } else { intervals };
        let environment = Environment { intervals: node_intervals, patch, ..Environment::new(global)? };
        let mut backends = connect(&environment).await?;
        backends.settings.holder = job.identity.holder();
        backends.settings.runner = Some(job.identity.clone());
        Ok(Self {
            policy: environment.policy(backends.cluster.context()),
            flags: RunFlags { target, accept, intervals, roll, drain },
            notifier: environment.notifier(true)?,
            wait: environment.config.runner.wait.0,
            job,
            backends,
            terminate,
        })
    }

    /// Starts or resumes the Job's run and follows it until this pod has nothing left to do. Passes each event to `observe`.
    pub async fn execute(&self, observe: &mut (dyn FnMut(&RunEvent) + Send)) -> Ending {
        let run = match Box::pin(self.begin()).await {
            Ok(run) => run,
            Err(ending) => return ending,
        };
        Box::pin(self.follow(run, observe)).await
    }
}
