//! Dispatches a parsed command line to the module that implements the command.

pub mod capture;
pub mod compare;
pub mod detach;
mod detached_runs;
pub mod explain;
pub mod headless;
mod past_runs;
pub mod rehearse;
pub mod runner;
pub mod sim;
mod start;

pub use start::RunFlags;

use crate::backend::clock;
use crate::backend::kube::{kubeconfig_names, observe_logins};
use crate::backend::store::Location;
use crate::cli::{
    Cli, CliCommand, DemoOptions, GlobalFlags, Output, RehearseArgs, StartTime, manual, render_global_flags,
};
use crate::config;
use crate::console::model::Theme;
use crate::domain::base::text::sanitize;
use crate::domain::base::typo::is_equivalent;
use crate::domain::{DrainOptions, Failure, FailureKind, Kind, LockChoice, ProbeSpec};
use crate::engine::simulations::median_reboot_time;
use crate::engine::{Backends, node_cache};
use crate::logging::{self, LogFile};
use crate::setup::{Environment, build_backends, options_for_context, set_command_target};
use crate::tui::launch::{resolve_appearance, run_console};
use crate::tui::replay;
use compare::Side;
use headless::run::{self, RunOptions};
use headless::status::Painter;
use headless::{Exit, Format, check, info, json_log, print_line, print_notice, watch};
use std::path::Path;
use std::time::Duration;

/// Owns the log file and the async runtime for the lifetime of the process.
pub struct ProcessSession {
    _log: Option<LogFile>,
    runtime: Option<tokio::runtime::Runtime>,
}

/// How long remaining tasks get to finish on exit. Without a limit, a pending terminal read would keep the process
/// alive forever.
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
        observe_logins(headless::status::show_login);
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

impl From<Output> for Format {
    fn from(output: Output) -> Self {
        match output {
            Output::Text => Self::Text,
            Output::Json => Self::Json,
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
        Some(CliCommand::Completions { shell }) => print_line(&shell.script()?).map(|()| Exit::Done),
        Some(CliCommand::Options) => print_line(render_global_flags().trim_end()).map(|()| Exit::Done),
        Some(CliCommand::Explain { names, output }) => explain::explain(&names, output.into()),
        Some(CliCommand::Man { dir: Some(dir), .. }) => manual::write_pages(&dir).map(|()| Exit::Done),
        Some(CliCommand::Man { command, dir: None }) => {
            print_line(&manual::render_page(&command)?).map(|()| Exit::Done)
        }
        Some(CliCommand::Info { sample_config: true, .. }) => {
            print_line(config::SAMPLE.trim_end()).map(|()| Exit::Done)
        }
        Some(command) => session.block_on(run_command(&global, command)),
        None => session.block_on(open_console(&global)),
    }
}

async fn run_command(global: &GlobalFlags, command: CliCommand) -> Result<Exit, Failure> {
    set_command_target(global);
    match command {
        CliCommand::Demo(demo_options) => Box::pin(open_demo(global, &demo_options)).await,
        CliCommand::Sim { dir, replace: Some(node), .. } => sim::replace_node(&dir, &node).await,
        CliCommand::Sim { dir, rehearsal: demo_options, .. } => sim::serve(&dir, &demo_options).await,
        CliCommand::Replay { file, speed, step } => {
            let recording = replay::read(&file)?;
            let options = replay::ReplayOptions { speed, start_paused: step };
            Box::pin(replay::play(recording, options)).await.map(|()| Exit::Done)
        }
        CliCommand::Check { hosts, output } => {
            let environment = Environment::new(global)?;
            check::check(&connect(&environment).await?, hosts, output.into()).await
        }
        CliCommand::Info { output, .. } => {
            let environment = Environment::new(global)?;
            let connected = build_backends(&environment).await;
            let context = connected.as_ref().ok().map(|backends| backends.cluster.context());
            let local = environment_info(&environment, context);
            info::info(&local, &environment.config, connected, output.into()).await
        }
        CliCommand::Capture { to, anonymous } => {
            let environment = Environment::new(global)?;
            // A capture only reads, so give it a client that cannot write.
            let cluster = connect(&environment).await?.cluster.read_only();
            capture::capture(&cluster, &capture::CaptureArgs { to, anonymous }, Some(&environment.state_dir))
                .await
        }
        CliCommand::Plan(args) => start::plan(global, args).await,
        CliCommand::Rehearse(args) => rehearse(global, args).await,
        CliCommand::Compare { with, file, output } => compare(global, &with, file.as_deref(), output).await,
        CliCommand::Run(args) => Box::pin(start::run(global, args)).await,
        CliCommand::Snapshot { nodes, to, output } => Box::pin(snapshot(global, &nodes, to, output)).await,
        CliCommand::Watch { selector, to_version, since, baseline, output } => {
            let selection = watch::NodeSelection::parse(selector)?;
            let environment = Environment::new(global)?;
            let since = since.map(|since| match since {
                StartTime::At(at) => at,
                StartTime::Ago(duration) => clock::ago(duration),
            });
            let watch_args = crate::domain::observe::watched_update::WatchArgs { to_version, since };
            watch::watch(&connect(&environment).await?, watch_args, selection, baseline, output.into()).await
        }
        CliCommand::Runs { command } => Box::pin(past_runs::run_subcommand(global, command)).await,
        CliCommand::Runner { command } => Box::pin(runner::run(global, command)).await,
        // The other commands are handled without a runtime or have been rewritten to `run`.
        _ => Ok(Exit::Done),
    }
}

/// Implements `pitstop rehearse`, which simulates a run on a fresh capture or on a scenario.
async fn rehearse(global: &GlobalFlags, args: RehearseArgs) -> Result<Exit, Failure> {
    let RehearseArgs { target, scenario, times, output, how, .. } = args;
    let (flags, environment) = RunFlags::new(target, how, Environment::new(global)?)?;
    rehearse::simulated_kind(flags.target.kind)?;
    if flags.roll.if_needed {
        let failure = Failure::new(FailureKind::Local, "--if-needed cannot be simulated");
        return Err(
            failure.with_hint("specify the nodes instead; a capture does not record which need a reboot")
        );
    }
    let (scenario_name, mut real_block) = (scenario, None);
    let mut scenario = if let Some(name) = &scenario_name {
        sim::load_scenario(name)?
    } else {
        print_notice("capturing cluster state");
        let backends = connect(&environment).await?;
        let request = flags.to_request(&backends, crate::domain::LockChoice::Take).await?;
        real_block =
            Box::pin(rehearse::forecast_block(&backends, &request)).await.unwrap_or_else(|failure| {
                print_notice(&format!("could not forecast the drain: {}", failure.to_line()));
                None
            });
        capture::read_cluster(&backends.cluster.read_only(), false, Some(&environment.state_dir))
            .await?
            .into_capture()
            .into_scenario()
    };
    let context = scenario.captured.as_ref().map(|capture| capture.header.context.clone());
    // The name may come from an untrusted file.
    let context = sanitize(&context.or(scenario_name).unwrap_or_default());
    let (settings, unsimulated) = environment.simulation_settings(&context);
    if let Some(measured) =
        median_reboot_time(&environment.state_dir, &context).filter(|_| scenario.captured.is_some())
    {
        // The measured reboot time includes the kubelet's startup.
        scenario.timings.boot.0 = measured.saturating_sub(scenario.timings.kubelet_start.0);
    }
    let dir = environment.state_dir.join("rehearsing").join(std::process::id().to_string());
    // Results from a synthetic cluster do not apply to a real one, so they are not saved.
    let keep_in = scenario.captured.is_some().then(|| environment.state_dir.clone());
    let simulation = rehearse::Simulation {
        scenario,
        flags,
        settings,
        times: times.into(),
        dir,
        save_dir: keep_in,
        unsimulated,
        real_block,
    };
    rehearse::rehearse(simulation, output).await
}

/// Implements `pitstop compare` for two contexts or capture files.
async fn compare(
    global: &GlobalFlags,
    with: &str,
    file: Option<&Path>,
    output: Output,
) -> Result<Exit, Failure> {
    let environment = Environment::new(global)?;
    let a = match file {
        Some(path) => Side::from_file(path)?,
        None => Side::from_cluster(connect(&environment).await?.cluster.read_only()).await?,
    };
    let contexts = kubeconfig_names(&environment.kube).unwrap_or_default().contexts;
    let is_file = !contexts.iter().any(|name| name == with) && Path::new(with).is_file();
    let b = if is_file {
        Side::from_file(Path::new(with))?
    } else {
        let other = Environment { kube: options_for_context(&environment.kube, with), ..environment.clone() };
        Side::from_cluster(connect(&other).await?.cluster.read_only()).await?
    };
    let cli_probes = environment.probes.iter().cloned().map(ProbeSpec::new);
    let probes: Vec<ProbeSpec> = environment.config.probes(a.name()).into_iter().chain(cli_probes).collect();
    compare::print_comparison(a, b, &probes, output.into()).await
}

/// Implements `pitstop snapshot`.
async fn snapshot(
    global: &GlobalFlags,
    hosts: &[String],
    to: Option<Location>,
    output: Output,
) -> Result<Exit, Failure> {
    let cwd = std::env::current_dir().unwrap_or_default();
    let absolute = |to| match to {
        Location::Directory(dir) => Location::Directory(config::resolve_path(&dir, &cwd)),
        bucket @ Location::Bucket(_) => bucket,
    };
    let environment = Environment { snapshot_to: to.map(absolute), ..Environment::new(global)? };
    let options = run_options(global, &environment, true, false, output)?;
    let request = start::new_request(Kind::Snapshot, &[], DrainOptions::default(), LockChoice::Take);
    let backends = connect(&environment).await?;
    node_cache::set_control_plane_hosts(&backends, &start::parse_node_names(hosts)?);
    let policy = environment.policy(&backends.cluster);
    run::run(backends, &policy, request, &options).await
}

/// Builds the backends, and warns about unused settings whose context name nearly matches this one.
async fn connect(environment: &Environment) -> Result<Backends, Failure> {
    let backends = build_backends(environment).await?;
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

fn run_options(
    global: &GlobalFlags,
    environment: &Environment,
    is_confirmed: bool,
    is_dry_run: bool,
    output: Output,
) -> Result<RunOptions, Failure> {
    let context = global.context.clone();
    let appearance = resolve_appearance(global, environment, &|name| std::env::var(name).ok());
    Ok(RunOptions {
        is_confirmed,
        context,
        is_dry_run,
        is_strict: false,
        format: output.into(),
        is_verbose: global.verbose,
        painter: Painter::detect(appearance.ascii, appearance.theme != Theme::Mono),
        notifier: environment.notifier(true)?,
    })
}

fn environment_info(environment: &Environment, context: Option<&str>) -> info::LocalInfo {
    let display = |path: &Path| path.display().to_string();
    let mut contexts = kubeconfig_names(&environment.kube).unwrap_or_default().contexts;
    contexts.extend(context.map(str::to_owned));
    info::LocalInfo {
        version: env!("CARGO_PKG_VERSION").to_owned(),
        config: environment.config.path.as_deref().map_or_else(
            || {
                let default_path =
                    config::config_path().map_or_else(|| "none".to_owned(), |path| display(&path));
                format!("{default_path} (not found, using defaults)")
            },
            display,
        ),
        table: context
            .and_then(|context| environment.config.table_name(context))
            .map(|name| format!("[cluster.{name:?}]")),
        unused_tables: environment.config.unmatched_contexts(&contexts),
        state_dir: display(&environment.state_dir),
        runs: display(&crate::engine::journal::directory(&environment.state_dir)),
        holder: config::holder_identity(),
    }
}

async fn open_console(global: &GlobalFlags) -> Result<Exit, Failure> {
    set_command_target(global);
    let environment = Environment::new(global)?;
    run_console(environment, global, None).await
}

async fn open_demo(global: &GlobalFlags, demo_options: &DemoOptions) -> Result<Exit, Failure> {
    let cluster = sim::DemoCluster::open(demo_options).await?;
    let environment = cluster.environment(global)?;
    let exit = run_console(environment, global, Some(cluster.label())).await;
    cluster.close().await;
    exit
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
