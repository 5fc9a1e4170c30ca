//! Implements `pitstop runner`, which starts or resumes a run inside a Kubernetes Job.

mod job;
mod job_config;
pub mod observe;
mod watchdog;

pub use crate::engine::session::job::Ending;
pub use job::Job;
pub use job_config::load_job_config;

use super::run::detach;
use super::{RunFlags, connect};
use crate::backend::notifier::Notifier;
use crate::cli::{DryRun, GlobalFlags, RunArgs, RunnerCommand};
use crate::config::Config;
use crate::domain::{Exit, Failure, FailureKind, LockChoice, NodeName, Policy, Request, RunEvent};
use crate::engine::session::job::{Arguments, Pod};
use crate::engine::{Backends, Prepared};
use crate::output::print_notice;
use crate::setup::Environment;
use crate::signals::Signals;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// Everything that one pod of a Job works with.
pub struct Runner {
    pub job: Job,
    pub backends: Backends,
    pub policy: Policy,
    /// The run to start. `None` if the Job only resumes one.
    pub flags: Option<RunFlags>,
    pub notifier: Notifier,
    /// How long a run that has stopped waits for a command.
    pub wait: Duration,
    /// Cancelled on SIGTERM.
    pub terminate: CancellationToken,
}

/// Implements `pitstop runner`.
pub(super) async fn run(global: &GlobalFlags, command: RunnerCommand) -> Result<Exit, Failure> {
    if matches!(command, RunnerCommand::Watchdog) {
        return Box::pin(watchdog::run(global)).await;
    }
    let runner = Box::pin(Runner::connect(global, command.into_run_args())).await;
    let mut observer = observe::Observer::start(runner.as_ref().ok(), global);
    let ending = match runner {
        Ok(runner) => Box::pin(runner.execute(&mut |event| observer.event(event))).await,
        Err(failure) => failure.into(),
    };
    observer.finish(&ending).await;
    Ok(ending.exit)
}

impl Runner {
    async fn connect(global: &GlobalFlags, args: Option<RunArgs>) -> Result<Self, Failure> {
        // The first process of a container ignores SIGTERM until it has a handler.
        let mut signals = Signals::new()?;
        let terminate = CancellationToken::new();
        let on_signal = terminate.clone();
        tokio::spawn(async move {
            signals.next().await;
            on_signal.cancel();
        });

        let job = Job::from_variables(&|name| std::env::var(name).ok())?;
        let is_refused = |args: &RunArgs| args.start.unlocked || args.start.dry_run != DryRun::None;
        if args.as_ref().is_some_and(is_refused) {
            return Err(Failure::new(
                FailureKind::Denied,
                "--unlocked and --dry-run cannot be used in a Job",
            )
            .with_hint("remove the flag from the Job's arguments"));
        }

        let loading = Box::pin(job_config::environment(global, &job.identity));
        // A pod that is terminated starts nothing, so its configuration does not matter.
        let environment =
            terminate.run_until_cancelled(loading).await.unwrap_or_else(|| Environment::new(global))?;
        let (flags, environment) = match args {
            Some(RunArgs { target, how, .. }) => RunFlags::new(target, how, environment)
                .map(|(flags, environment)| (Some(flags), environment))?,
            None => (None, environment),
        };
        let mut backends = connect(&environment).await?;
        ensure_table_applies(&environment.config, backends.cluster.context())?;

        // A Job that finds nothing to do, or continues a run, would not report this otherwise.
        if let Some(failure) = backends.settings.service.defects.first() {
            return Err(failure.clone());
        }

        for warning in &backends.settings.service.warnings {
            print_notice(&format!("warning: {warning}"));
        }
        backends.settings.holder = job.identity.holder();
        backends.settings.runner = Some(job.identity.clone());

        Ok(Self {
            policy: environment.policy(&backends.cluster),
            flags,
            notifier: environment.notifier(true)?,
            wait: environment.config.runner.wait.0,
            job,
            backends,
            terminate,
        })
    }

    /// Starts or resumes the Job's run and follows it until this pod has nothing left to do. Passes each
    /// event to `observe`.
    pub async fn execute(&self, observe: &mut (dyn FnMut(&RunEvent) + Send)) -> Ending {
        let pod = Pod {
            identity: &self.job.identity,
            run: self.job.run.clone(),
            resumption: self.job.resumption.as_ref(),
            backends: &self.backends,
            policy: &self.policy,
            arguments: self,
            wait: self.wait,
            terminate: &self.terminate,
        };
        pod.execute(observe).boxed().await
    }
}

impl Arguments for Runner {
    fn request<'a>(
        &'a self,
        lock: LockChoice,
        only: Option<&'a NodeName>,
    ) -> BoxFuture<'a, Result<Request, Failure>> {
        let Some(mut flags) = self.flags.clone() else {
            let failure =
                Failure::new(FailureKind::Denied, "the cluster has no journal of the run to resume")
                    .with_hint(format!("find the run with {}", crate::cmd!("pitstop runs list")));
            return Box::pin(std::future::ready(Err(failure)));
        };
        if let Some(node) = only {
            flags.target.nodes = vec![node.to_string()];
            flags.target.selector = None;
            flags.roll.all = false;
        }
        Box::pin(async move { flags.to_request(&self.backends, lock).await })
    }

    fn verify<'a>(&'a self, prepared: &'a Prepared) -> BoxFuture<'a, Result<(), Failure>> {
        match &self.job.confirmed {
            Some(confirmed) => Box::pin(detach::verify(confirmed, prepared, &self.backends)),
            None => Box::pin(std::future::ready(Ok(()))),
        }
    }

    fn notify(&self, text: &str) {
        print_notice(text);
    }
}

/// Fails if the configuration has cluster tables and none applies. The run would silently lack their windows
/// and checks.
fn ensure_table_applies(config: &Config, context: &str) -> Result<(), Failure> {
    if config.cluster.is_empty() || config.table_name(context).is_some() {
        return Ok(());
    }
    Err(Failure::new(
        FailureKind::Denied,
        format!("no [cluster.NAME] table applies to the cluster {context}"),
    )
    .with_hint("set the chart's clusterName to the name of a table, or use [cluster.\"*\"]"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn configuration_for_another_cluster_is_refused() {
        let applies = |text: &str| {
            let config = crate::config::parse(text, "config.toml".as_ref()).unwrap();
            ensure_table_applies(&config, "in-cluster").is_ok()
        };
        assert!(applies("") && applies("[cluster.in-cluster]") && applies("[cluster.prod]\n[cluster.\"*\"]"));
        assert!(!applies("[cluster.prod]"));
    }
}
