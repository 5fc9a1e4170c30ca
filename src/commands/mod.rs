//! The commands, with one module for each, named as in `--help`. They print through [`crate::output`].

pub mod capture;
pub mod check;
pub mod compare;
pub mod completions;
pub mod cordon;
pub mod defrag;
pub mod demo;
pub mod drain;
pub mod explain;
pub mod info;
pub mod man;
pub mod r#move;
pub mod nodes;
pub mod options;
pub mod plan;
pub mod power_cycle;
pub mod power_off;
pub mod reboot;
pub mod rehearse;
pub mod replace;
pub mod replay;
pub mod resolve;
pub mod roll;
pub mod run;
pub mod runner;
pub mod runs;
pub mod sim;
pub mod snapshot;
pub mod uncordon;
pub mod upgrade;
pub mod watch;

pub use run::request::RunFlags;

use crate::backend::kube::{kubeconfig_names, observe_logins};
use crate::cli::{Cli, CliCommand, GlobalFlags};
use crate::config;
use crate::domain::base::typo::is_equivalent;
use crate::domain::{Exit, Failure, FailureKind};
use crate::engine::Backends;
use crate::logging::{self, LogFile};
use crate::output::{json_log, print_notice, status};
use crate::setup::{Environment, build_backends, set_command_target};
use crate::tui::launch::run_console;
use std::time::Duration;

/// Owns the log file and the async runtime for the lifetime of the process.
pub struct ProcessSession {
    _log: Option<LogFile>,
    runtime: Option<tokio::runtime::Runtime>,
}

/// How long remaining tasks get to finish on exit. Without a limit, a pending terminal read would keep the
/// process alive forever.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_millis(200);

impl Drop for ProcessSession {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_timeout(SHUTDOWN_TIMEOUT);
        }
    }
}

impl ProcessSession {
    /// Opens the log file and starts the runtime.
    pub fn start(cli: &Cli) -> Result<Self, Failure> {
        let level = &cli.global.log_level;
        let log = if json_log::is_enabled() {
            logging::init_with_writer(json_log::TraceWriter(tracing::Level::INFO), level)?;
            None
        } else {
            logging::init(&config::state_dir(), level)?
        };
        observe_logins(status::show_login);
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .enable_all()
            .build()
            .map_err(|error| Failure::new(FailureKind::Local, format!("could not start: {error}")))?;
        Ok(Self { _log: log, runtime: Some(runtime) })
    }

    fn block_on(&self, future: impl Future<Output = Result<Exit, Failure>>) -> Result<Exit, Failure> {
        match &self.runtime {
            Some(runtime) => runtime.block_on(future),
            None => Err(Failure::new(FailureKind::Unexpected, "pitstop is shutting down")),
        }
    }
}

/// Runs the command, or opens the console if none was given.
pub fn dispatch(cli: Cli, session: &ProcessSession) -> Result<Exit, Failure> {
    let Cli { global, command, unused } = cli;
    for flag in unused {
        print_notice(&flag.warning());
    }
    match command {
        Some(CliCommand::Completions { shell }) => completions::execute(shell),
        Some(CliCommand::Options) => options::execute(),
        Some(CliCommand::Explain { names, output }) => explain::explain(&names, output.into()),
        Some(CliCommand::Man { command, dir }) => man::execute(&command, dir.as_deref()),
        Some(CliCommand::Info { sample_config: true, .. }) => info::print_sample_config(),
        Some(command) => session.block_on(run_command(&global, command)),
        None => session.block_on(open_console(&global)),
    }
}

async fn run_command(global: &GlobalFlags, command: CliCommand) -> Result<Exit, Failure> {
    set_command_target(global);
    crate::output::progress::start();
    match command {
        CliCommand::Demo(demo_options) => Box::pin(demo::execute(global, &demo_options)).await,
        CliCommand::Sim { dir, replace: Some(node), .. } => sim::replace_node(&dir, &node).await,
        CliCommand::Sim { dir, rehearsal: demo_options, .. } => sim::serve(&dir, &demo_options).await,
        CliCommand::Replay { file, speed, step } => replay::execute(&file, speed, step).await,
        CliCommand::Check { hosts, output } => Box::pin(check::execute(global, hosts, output)).await,
        CliCommand::Nodes { selector, output } => Box::pin(nodes::execute(global, selector, output)).await,
        CliCommand::Info { output, .. } => info::execute(global, output).await,
        CliCommand::Capture { to, anonymous } => {
            capture::execute(global, &capture::CaptureArgs { to, anonymous }).await
        }
        CliCommand::Plan(args) => plan::execute(global, args).await,
        CliCommand::Rehearse(args) => rehearse::execute(global, args).await,
        CliCommand::Compare { with, file, output } => {
            compare::execute(global, &with, file.as_deref(), output).await
        }
        CliCommand::Run(args) => Box::pin(run::execute(global, args)).await,
        CliCommand::Snapshot { nodes, to, output } => {
            Box::pin(snapshot::execute(global, &nodes, to, output)).await
        }
        CliCommand::Watch { selector, to_version, since, baseline, resolve, yes, output } => {
            let flags = watch::WatchFlags { selector, to_version, since, baseline, resolve, yes, output };
            Box::pin(watch::execute(global, flags)).await
        }
        CliCommand::Runs { command } => Box::pin(runs::execute(global, command)).await,
        CliCommand::Runner { command } => Box::pin(runner::run(global, command)).await,
        // The other commands are handled without a runtime or have been rewritten to `run`.
        _ => Ok(Exit::Done),
    }
}

/// Builds the backends of a command, whose clock then follows the API server's.
async fn open_backends(environment: &Environment) -> Result<Backends, Failure> {
    let backends = build_backends(environment).await?;
    backends.cluster.set_clock();
    Ok(backends)
}

/// Builds the backends, and warns about unused settings whose context name nearly matches this one.
async fn connect(environment: &Environment) -> Result<Backends, Failure> {
    let backends = open_backends(environment).await?;
    let context = backends.cluster.context();
    if matches!(environment.config.table_name(context), None | Some("*"))
        && backends.settings.service.defects.is_empty()
    {
        let mut context_names = kubeconfig_names(&environment.kube).unwrap_or_default().contexts;
        context_names.push(context.to_owned());
        let is_near_miss =
            |name: &&str| is_equivalent(name, context) || name.contains(context) || context.contains(*name);
        for name in environment.config.unused_tables(&context_names).filter(is_near_miss) {
            print_notice(&format!("ignoring [cluster.{name:?}]: the context is named {context}"));
        }
    }

    let patch = &environment.patch;
    if patch.patch_timeout.is_some() && backends.settings.service.patch.is_none() {
        print_notice("warning: ignoring --patch-timeout, which has no effect without a patch command");
    }
    Ok(backends)
}

async fn open_console(global: &GlobalFlags) -> Result<Exit, Failure> {
    set_command_target(global);
    let environment = Environment::new(global)?;
    run_console(environment, global, None).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blocked_read_does_not_delay_exit() {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).build().unwrap();
        let (unblock_tx, unblock_rx) = std::sync::mpsc::channel::<()>();
        let (done_tx, done_rx) = std::sync::mpsc::channel();
        runtime.spawn_blocking(move || unblock_rx.recv());
        let session = ProcessSession { _log: None, runtime: Some(runtime) };
        std::thread::spawn(move || {
            drop(session);
            done_tx.send(())
        });
        done_rx.recv_timeout(Duration::from_secs(10)).unwrap();
        drop(unblock_tx);
    }
}
