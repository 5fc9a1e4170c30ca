//! Dispatches a parsed command line to the module that implements the command.

mod earlier;
mod start;

pub use start::RunFlags;

use crate::backend::clock;
use crate::backend::kube::{Entries, KubeOptions, names};
use crate::backend::store::Location;
use crate::cli::{
    Cli, CliCommand, DemoOptions, Global, HowFlags, Intervals, Output, RehearseArgs, SinceWhen, manual,
};
use crate::compare::Side;
use crate::connect::{Environment, backends, set_command_target};
use crate::console::shell::replay;
use crate::domain::config::DrainOptions;
use crate::domain::lock::LockChoice;
use crate::domain::plan::Kind;
use crate::domain::probe::ProbeSpec;
use crate::domain::report::{FailureKind, Report};
use crate::domain::text::clean;
use crate::domain::typo::{is_alike, question};
use crate::engine::rehearsals::reboot_takes;
use crate::engine::{Backends, known};
use crate::headless::run::{self, RunOptions};
use crate::headless::{Exit, Format, check, info, line, notice, watch};
use crate::logging::{self, LogFile};
use crate::opening::open;
use crate::{capture, compare, config, rehearsal, rehearse};
use std::path::Path;
use std::time::Duration;

/// Owns the log file and the async runtime for the lifetime of the process.
pub struct ProcessSession {
    _log: Option<LogFile>,
    runtime: Option<tokio::runtime::Runtime>,
}

/// How long remaining tasks get to finish on exit. Without a limit, a pending terminal read would keep the process
/// alive forever.
const PARTING: Duration = Duration::from_millis(200);

impl Drop for ProcessSession {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_timeout(PARTING);
        }
    }
}

impl ProcessSession {
    /// Opens the log file and starts the runtime.
    pub fn begin(cli: &Cli) -> Result<Self, Report> {
        let log = logging::begin(&config::state_dir(), &cli.global.log_level)?;
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .enable_all()
            .build()
            .map_err(|error| Report::new(FailureKind::Local, format!("could not start: {error}")))?;
        Ok(Self { _log: log, runtime: Some(runtime) })
    }

    fn wait(&self, work: impl Future<Output = Result<Exit, Report>>) -> Result<Exit, Report> {
        match &self.runtime {
            Some(runtime) => runtime.block_on(work),
            None => Err(Report::new(FailureKind::Unexpected, "pitstop is ending")),
        }
    }
}

impl From<Output> for Format {
    fn from(output: Output) -> Self {
        match output {
            Output::Text => Self::Text,
            Output::Json => Self::Json,
        }
    }
}

/// Runs the command, or opens the console if none was given.
pub fn dispatch(cli: Cli, session: &ProcessSession) -> Result<Exit, Report> {
    let Cli { global, command } = cli;
    match command {
        Some(CliCommand::Completions { shell }) => line(&shell.script()?).map(|()| Exit::Done),
        Some(CliCommand::Man { dir: Some(dir), .. }) => manual::write(&dir).map(|()| Exit::Done),
        Some(CliCommand::Man { command, dir: None }) => line(&manual::page(&command)?).map(|()| Exit::Done),
        Some(CliCommand::Info { sample_config: true, .. }) => {
            line(config::SAMPLE.trim_end()).map(|()| Exit::Done)
        }
        Some(command) => session.wait(act(&global, command)),
        None => session.wait(console(&global)),
    }
}

async fn act(global: &Global, command: CliCommand) -> Result<Exit, Report> {
    set_command_target(global);
    match command {
        CliCommand::Demo(choice) => Box::pin(demo(global, &choice)).await,
        CliCommand::Sim { dir, replace: Some(node), .. } => rehearsal::replace(&dir, &node).await,
        CliCommand::Sim { dir, rehearsal: choice, .. } => rehearsal::serve(&dir, &choice).await,
        CliCommand::Replay { file, speed, step } => {
            let recording = replay::read(&file)?;
            replay::play(recording, replay::Playing { speed, is_stepping: step }).await.map(|()| Exit::Done)
        }
        CliCommand::Check { hosts, output } => {
            let environment = Environment::new(global)?;
            check::check(&reach(&environment).await?, hosts, output.into()).await
        }
        CliCommand::Info { output, .. } => {
            let environment = Environment::new(global)?;
            let reached = backends(&environment).await;
            let context = reached.as_ref().ok().map(|backends| backends.cluster.context());
            info::info(&facts(&environment, context), reached, output.into()).await
        }
        CliCommand::Capture { to, anonymous } => {
            let environment = Environment::new(global)?;
            // A capture only reads, so give it a client that cannot write.
            let cluster = reach(&environment).await?.cluster.read_only();
            capture::capture(&cluster, &capture::CaptureArgs { to, anonymous }, Some(&environment.state_dir))
                .await
        }
        CliCommand::Plan(args) => start::plan(global, args).await,
        CliCommand::Rehearse(args) => rehearse(global, args).await,
        CliCommand::Compare { with, file, output } => compare(global, &with, file.as_deref(), output).await,
        CliCommand::Run(args) => Box::pin(start::run(global, args)).await,
        CliCommand::Snapshot { nodes, to, output } => snapshot(global, &nodes, to, output).await,
        CliCommand::Watch { to_version, since, baseline, output } => {
            let environment = Environment::new(global)?;
            let since = since.map(|since| match since {
                SinceWhen::At(at) => at,
                SinceWhen::Ago(span) => clock::ago(span),
            });
            let wish = crate::domain::rolling_update::WatchArgs { to_version, since };
            watch::watch(&reach(&environment).await?, wish, baseline, output.into()).await
        }
        CliCommand::Runs { command } => Box::pin(earlier::runs(global, command)).await,
        // The other commands are handled without a runtime or have been rewritten to `run`.
        _ => Ok(Exit::Done),
    }
}

/// Implements `pitstop rehearse`, which simulates a run on a fresh capture or on a scenario.
async fn rehearse(global: &Global, args: RehearseArgs) -> Result<Exit, Report> {
    let RehearseArgs { target, scenario, times, output, how, .. } = args;
    let HowFlags { accept, intervals, roll, upgrade, patch, drain } = how;
    let roll = roll.upgrading(target.kind, upgrade)?;
    rehearse::may_play(target.kind)?;
    let of_runs = if target.kind.is_roll() { Intervals::default() } else { intervals };
    let environment = Environment { intervals: of_runs, patch, ..Environment::new(global)? };
    let named = scenario;
    let mut scenario = if let Some(what) = &named {
        rehearsal::scenario(what)?
    } else {
        notice("reading the cluster");
        let cluster = reach(&environment).await?.cluster.read_only();
        capture::read(&cluster, false, Some(&environment.state_dir)).await?.capture().scenario()
    };
    let context = scenario.captured.as_ref().map(|capture| capture.header.context.clone());
    // The name may come from an untrusted file.
    let context = clean(&context.or(named).unwrap_or_default());
    let (settings, unplayed) = environment.on_a_copy(&context);
    if let Some(known) =
        reboot_takes(&environment.state_dir, &context).filter(|_| scenario.captured.is_some())
    {
        // The measured reboot time includes the kubelet's startup.
        scenario.timings.boot.0 = known.saturating_sub(scenario.timings.kubelet_start.0);
    }
    let wanted = RunFlags { target, accept, intervals, roll, drain };
    let dir = environment.state_dir.join("rehearsing").join(std::process::id().to_string());
    // Results from a synthetic cluster do not apply to a real one, so they are not saved.
    let keep_in = scenario.captured.is_some().then(|| environment.state_dir.clone());
    let piece = rehearse::Piece { scenario, wanted, settings, times: times.into(), dir, keep_in, unplayed };
    rehearse::rehearse(piece, output).await
}

/// Implements `pitstop compare` for two contexts or capture files.
async fn compare(global: &Global, with: &str, file: Option<&Path>, output: Output) -> Result<Exit, Report> {
    let environment = Environment::new(global)?;
    let a = match file {
        Some(path) => Side::file(path)?,
        None => Side::cluster(reach(&environment).await?.cluster.read_only()).await?,
    };
    let contexts = names(&environment.kube).unwrap_or_default().contexts;
    let is_file = !contexts.iter().any(|known| known == with) && Path::new(with).is_file();
    let b = if is_file {
        Side::file(Path::new(with))?
    } else {
        // `--cluster` and `--user` apply only to the first context.
        let kube = KubeOptions {
            context: Some(with.to_owned()),
            cluster: None,
            user: None,
            entries: Entries::default(),
            ..environment.kube.clone()
        };
        let other = Environment { kube, ..environment.clone() };
        Side::cluster(reach(&other).await?.cluster.read_only()).await?
    };
    let given = environment.probes.iter().cloned().map(ProbeSpec::new);
    let probes: Vec<ProbeSpec> = environment.config.probes(a.name()).into_iter().chain(given).collect();
    compare::side_by_side(a, b, &probes, output.into()).await
}

/// Implements `pitstop snapshot`.
async fn snapshot(
    global: &Global,
    hosts: &[String],
    to: Option<Location>,
    output: Output,
) -> Result<Exit, Report> {
    let here = std::env::current_dir().unwrap_or_default();
    let absolute = |to| match to {
        Location::Directory(dir) => Location::Directory(config::resolve(&dir, &here)),
        bucket @ Location::Bucket(_) => bucket,
    };
    let environment = Environment { snapshot_to: to.map(absolute), ..Environment::new(global)? };
    let options = options(global, &environment, true, false, output)?;
    let request = start::request(Kind::Snapshot, &[], DrainOptions::default(), LockChoice::Take);
    let backends = reach(&environment).await?;
    known::name(&backends, &start::named(hosts)?);
    let policy = environment.policy(backends.cluster.context());
    run::run(backends, &policy, request, &options).await
}

/// Builds the backends, and warns about unused `[cluster.X]` tables whose name nearly matches the context.
async fn reach(environment: &Environment) -> Result<Backends, Report> {
    let backends = backends(environment).await?;
    let context = backends.cluster.context();
    if environment.config.table(context) != Some(context) {
        let mut known = names(&environment.kube).unwrap_or_default().contexts;
        known.push(context.to_owned());
        let is_meant =
            |name: &&str| is_alike(name, context) || name.contains(context) || context.contains(*name);
        for name in environment.config.strangers(&known).filter(is_meant) {
            notice(&format!("[cluster.{name:?}] is not used: the context is named {context}"));
        }
    }
    Ok(backends)
}

fn options(
    global: &Global,
    environment: &Environment,
    is_confirmed: bool,
    is_dry: bool,
    output: Output,
) -> Result<RunOptions, Report> {
    let context = global.context.clone();
    Ok(RunOptions {
        is_confirmed,
        context,
        is_dry,
        format: output.into(),
        notifier: environment.notifier(true)?,
    })
}

fn facts(environment: &Environment, context: Option<&str>) -> info::Surroundings {
    let display = |path: &Path| path.display().to_string();
    let mut contexts = names(&environment.kube).unwrap_or_default().contexts;
    contexts.extend(context.map(str::to_owned));
    let unused = |name: &str| {
        let meant = question(name, contexts.iter().map(String::as_str));
        let meant = meant.map(|question| format!("; {question}")).unwrap_or_default();
        format!("[cluster.{name:?}]: no context of the kubeconfig has this name{meant}")
    };
    info::Surroundings {
        version: env!("CARGO_PKG_VERSION").to_owned(),
        config: environment.config.path.as_deref().map_or_else(
            || {
                let usual = config::config_path().map_or_else(|| "none".to_owned(), |path| display(&path));
                format!("{usual} (missing, defaults apply)")
            },
            display,
        ),
        table: context
            .and_then(|context| environment.config.table(context))
            .map(|name| format!("[cluster.{name:?}]")),
        unused_tables: environment.config.strangers(&contexts).map(unused).collect(),
        state_dir: display(&environment.state_dir),
        runs: display(&crate::engine::journal::directory(&environment.state_dir)),
        holder: config::holder(),
    }
}

async fn console(global: &Global) -> Result<Exit, Report> {
    set_command_target(global);
    let environment = Environment::new(global)?;
    open(environment, global, None).await
}

async fn demo(global: &Global, choice: &DemoOptions) -> Result<Exit, Report> {
    let stage = rehearsal::DemoCluster::open(choice).await?;
    let environment = stage.environment(global)?;
    let exit = open(environment, global, Some(stage.words())).await;
    stage.close().await;
    exit
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_read_that_never_ends_does_not_keep_the_process() {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).build().unwrap();
        let (end, never) = std::sync::mpsc::channel::<()>();
        let (ended, has_ended) = std::sync::mpsc::channel();
        runtime.spawn_blocking(move || never.recv());
        let session = ProcessSession { _log: None, runtime: Some(runtime) };
        std::thread::spawn(move || {
            drop(session);
            ended.send(())
        });
        has_ended.recv_timeout(Duration::from_secs(10)).unwrap();
        drop(end);
    }
}
