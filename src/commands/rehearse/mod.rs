//! `pitstop rehearse`: simulates a run on a copy of the cluster, in virtual time.
//!
//! The copy lives in memory. The engine, plan and flags are those of a real run, but the hosts, etcd and API
//! server are simulated, so nothing external can be reached.

mod monitor;
mod operator;
mod sandbox;
mod text;

use super::{RunFlags, capture, connect, sim};
use crate::backend::clock;
use crate::cli::{Action, GlobalFlags, Output, RehearseArgs};
use crate::domain::base::text::sanitize;
use crate::domain::run::rehearsal::SimulatedRun;
use crate::domain::{Exit, Failure, FailureKind, Kind, LockChoice, Rehearsal};
use crate::engine::Settings;
use crate::engine::simulations::{self, median_reboot_time};
use crate::output::{print_json, print_line, print_notice};
use crate::setup::Environment;
use crate::sim::Scenario;
use parking_lot::Mutex;
use sandbox::RehearsalCluster;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};

const THREAD_STACK_SIZE: usize = 32 << 20;

/// The inputs of a simulation.
#[derive(Clone)]
pub struct Simulation {
    pub scenario: Scenario,
    pub flags: RunFlags,
    pub settings: Settings,
    /// The number of times to simulate the run.
    pub times: usize,
    /// The scratch directory.
    pub dir: PathBuf,
    /// The state directory in which to save the result for the real run, or `None` to discard it.
    pub save_dir: Option<PathBuf>,
    /// Notes about configured behavior that is not simulated.
    pub unsimulated: Vec<String>,
    /// Why the forecast for the real cluster calls a drain blocked, if it does.
    pub real_block: Option<String>,
}

/// The node names and the result of one trial.
type Trial = (Vec<String>, SimulatedRun);

/// Implements `pitstop rehearse`, which simulates a run on a fresh capture or on a scenario.
pub(super) async fn execute(global: &GlobalFlags, args: RehearseArgs) -> Result<Exit, Failure> {
    let RehearseArgs { target, scenario, times, output, how, .. } = args;
    let (flags, environment) = RunFlags::new(target, how, Environment::new(global)?)?;
    simulated_kind(flags.target.kind)?;

    if flags.roll.if_needed {
        let failure = Failure::new(FailureKind::Local, "--if-needed cannot be simulated");
        return Err(
            failure.with_hint("specify the nodes instead; a capture does not record which need a reboot")
        );
    }

    let scenario_name = scenario;
    let mut real_block = None;
    let mut scenario = if let Some(name) = &scenario_name {
        sim::load_scenario(name)?
    } else {
        print_notice("capturing cluster state");
        let backends = connect(&environment).await?;
        let request = flags.to_request(&backends, crate::domain::LockChoice::Take).await?;
        real_block = Box::pin(forecast_block(&backends, &request)).await.unwrap_or_else(|failure| {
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
    let simulation = Simulation {
        scenario,
        flags,
        settings,
        times: times.into(),
        dir,
        save_dir: keep_in,
        unsimulated,
        real_block,
    };
    rehearse(simulation, output).await
}

fn simulation_error(error: impl std::fmt::Display) -> Failure {
    Failure::new(FailureKind::Local, format!("could not run the simulation: {error}"))
}

/// Returns the run kind for `action`, or fails if it cannot be simulated.
pub fn simulated_kind(action: Action) -> Result<Kind, Failure> {
    let kind = match action {
        Action::Restore => None,
        action => Some(Kind::try_from(action)?),
    };
    kind.filter(|kind| kind.rules().can_be_rehearsed).ok_or_else(|| {
        Failure::new(FailureKind::Local, "this action cannot be simulated")
            .with_hint("use drain, reboot, roll, cordon or uncordon")
    })
}

/// Runs the simulation and prints the result. Returns `Exit::Findings` if the run would need intervention or
/// a pod was unschedulable.
pub async fn rehearse(simulation: Simulation, output: Output) -> Result<Exit, Failure> {
    // Initialize the wall clock before virtual time starts to advance.
    clock::now();

    let dir = simulation.dir.clone();
    let save_dir = simulation.save_dir.clone();
    let result = tokio::task::spawn_blocking(move || run_trials(&simulation));
    let rehearsal = tokio::select! {
        result = result => result.map_err(simulation_error)??,
        _ = tokio::signal::ctrl_c() => {
            // Discard the partial results.
            let _ = std::fs::remove_dir_all(dir);
            return Ok(Exit::Interrupted);
        }
    };

    if let Some(state_dir) = &save_dir
        && let Err(error) = simulations::save(state_dir, &rehearsal)
    {
        print_notice(&format!("could not save the simulation results for the real run: {error}"));
    }
    match output {
        Output::Json => print_json(&rehearsal)?,
        Output::Text => text::format_rehearsal(&rehearsal).iter().try_for_each(|text| print_line(text))?,
    }
    Ok(if rehearsal.play.is_smooth() { Exit::Done } else { Exit::Findings })
}

/// Runs all trials on parallel threads and summarizes them.
pub fn run_trials(simulation: &Simulation) -> Result<Rehearsal, Failure> {
    let next = AtomicUsize::new(0);
    let trials: Mutex<Vec<Result<Trial, Failure>>> = Mutex::default();
    let threads = std::thread::available_parallelism().map_or(1, usize::from).min(simulation.times);
    std::thread::scope(|scope| {
        for _ in 0..threads {
            let work = || {
                loop {
                    let number = next.fetch_add(1, Ordering::Relaxed);
                    if number >= simulation.times {
                        return;
                    }
                    let result = run_trial(simulation, number);
                    trials.lock().push(result);
                }
            };
            std::thread::Builder::new().stack_size(THREAD_STACK_SIZE).spawn_scoped(scope, work)?;
        }
        Ok(())
    })
    .map_err(|error: std::io::Error| simulation_error(error))?;

    let _ = std::fs::remove_dir(&simulation.dir);
    let trials = trials.into_inner();
    let trials: Vec<Trial> = trials.into_iter().collect::<Result<_, _>>()?;
    summarize_trials(simulation, trials)
}

/// Runs one trial on a runtime with a paused, auto-advancing clock.
///
/// Trial 0 uses the captured timings, and the others vary the pod timings.
fn run_trial(simulation: &Simulation, number: usize) -> Result<Trial, Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build();
    let mut scenario = simulation.scenario.clone();
    scenario.jitter_seed = u64::try_from(number).ok().filter(|number| *number > 0);

    let dir: &Path = &simulation.dir.join(number.to_string());
    runtime.map_err(simulation_error)?.block_on(async {
        let cluster = RehearsalCluster::new(scenario, &simulation.settings, dir)?;
        let request = simulation.flags.to_request(&cluster.backends, LockChoice::Take).await?;
        let nodes = request.nodes.iter().map(ToString::to_string).collect();
        let block = match &simulation.real_block {
            Some(block) => Some(block.clone()),
            None => Box::pin(forecast_block(&cluster.backends, &request)).await?,
        };

        let mut run = Box::pin(operator::simulate_run(&cluster, &request)).await?;
        if let Some(block) =
            block.filter(|_| run.person.is_empty() && run.blocks.iter().all(|block| block.ended))
        {
            let why = format!("the simulated drain finished, but the forecast is that it {block}");
            let avoid = vec!["trust the forecast, and resolve that block first".to_owned()];
            run.person.push(crate::domain::run::rehearsal::Intervention {
                at: std::time::Duration::ZERO,
                node: None,
                step: crate::domain::StepKind::Predict,
                why,
                avoid,
            });
        }
        Ok((nodes, run))
    })
}

/// Describes the forecast of the request's drains if one of them is blocked.
pub(super) async fn forecast_block(
    backends: &crate::engine::Backends,
    request: &crate::domain::Request,
) -> Result<Option<String>, Failure> {
    let rules = request.kind.rules();
    if !rules.drains || request.drain.skip {
        return Ok(None);
    }
    let together = if rules.leaves_cordoned { request.nodes.len().max(1) } else { 1 };
    let waves: Vec<_> = request.nodes.chunks(together).map(<[_]>::to_vec).collect();
    let verdict =
        crate::engine::check::forecast::forecast_in_waves(&backends.cluster, &waves, &request.drain)
            .await?
            .verdict();
    Ok(verdict.is_blocked().then(|| verdict.describe()))
}

/// Summarizes the trials as the median one, plus the 90th percentile duration and the blocks seen only in
/// other trials.
fn summarize_trials(simulation: &Simulation, mut trials: Vec<Trial>) -> Result<Rehearsal, Failure> {
    trials.sort_by_key(|(_, trial)| trial.took);
    let times = trials.len();
    let slow = trials.get((times * 9).div_ceil(10).saturating_sub(1)).map(|(_, trial)| trial.took);
    let middle = (times / 2).min(times.saturating_sub(1));
    let (nodes, trial) = trials.get(middle).cloned().ok_or_else(|| simulation_error("no trials were run"))?;

    let mut other_blocks: Vec<crate::domain::run::rehearsal::RehearsedBlock> = Vec::new();
    for block in trials.iter().flat_map(|(_, trial)| &trial.blocks) {
        let is_same = |other: &crate::domain::run::rehearsal::RehearsedBlock| {
            other.node == block.node && other.budget == block.budget
        };
        if trial.blocks.iter().any(is_same) {
            continue;
        }
        match other_blocks.iter_mut().find(|other| is_same(other)) {
            Some(longest) if longest.lasted < block.lasted => *longest = block.clone(),
            Some(_) => {}
            None => other_blocks.push(block.clone()),
        }
    }

    let header =
        simulation.scenario.captured.as_ref().map(|capture| capture.header.clone()).unwrap_or_default();
    let unreadable = header.unknown.iter().map(|entry| sanitize(&format!("{}: {}", entry.what, entry.why)));
    Ok(Rehearsal {
        context: simulation.settings.context.clone(),
        taken: sanitize(&header.taken),
        kind: simulated_kind(simulation.flags.target.kind)?,
        action: simulation.flags.roll.action.clone(),
        nodes: nodes.iter().map(|name| name.as_str().into()).collect(),
        times,
        median: trial.took,
        slow: slow.unwrap_or(trial.took),
        play: trial,
        also: other_blocks,
        unknown: unreadable.chain(simulation.unsimulated.iter().cloned()).collect(),
    })
}
