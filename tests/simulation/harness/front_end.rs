//! Runs a process through one of pitstop's front ends: `--yes`, a Job's runner, the console, or a user who
//! presses any key.

use crate::case::FrontEnd;
use crate::harness::dice::Dice;
use crate::harness::job;
use crate::harness::process::Process;
use pitstop::backend::notifier::Notifier;
use pitstop::cli::{Action, Cli, CliCommand, RunArgs};
use pitstop::commands::RunFlags;
use pitstop::commands::resolve::{self, ResolveArgs};
use pitstop::commands::run::{self, RunOptions};
use pitstop::commands::runner::{Job, Runner};
use pitstop::commands::runs::takeover;
use pitstop::domain::{
    ConfirmLevel, Confirmation, Exit, Failure, Kind, LockChoice, OpId, Policy, Request, RunCommand, RunId,
    RunState, RunView,
};
use pitstop::engine::session::{self, Launch, Proposal};
use pitstop::engine::{Backends, Caller, Run, journal, prepare, remote_runs};
use pitstop::output::Format;
use pitstop::output::embedding::{Embedder as _, embed};
use pitstop::output::status::Painter;
use pitstop::sim::store::resources::PODS;
use std::ffi::OsString;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

const JOB: &str = "maintenance";

pub fn parse(command: &str) -> RunArgs {
    let args: Vec<OsString> =
        ["pitstop", "run"].into_iter().chain(command.split(' ')).map(Into::into).collect();
    match Cli::parse_args(&args).expect("arguments").command {
        Some(CliCommand::Run(args)) => args,
        _ => panic!("not a run: {command}"),
    }
}

pub fn flags(args: RunArgs) -> RunFlags {
    let target = args.target;
    let how = args.how;
    let roll = how.roll.with_upgrade(target.kind, how.upgrade).expect("a version");
    RunFlags { target, accept: how.accept, intervals: how.intervals, roll, drain: how.drain }
}

pub fn policy() -> Policy {
    Policy { context: "sim".into(), ..Policy::default() }
}

pub fn options() -> RunOptions {
    RunOptions {
        is_confirmed: true,
        context: Some("sim".into()),
        is_dry_run: false,
        is_strict: false,
        selects_nodes: false,
        arguments: Vec::new(),
        format: Format::Text,
        is_verbose: true,
        painter: Painter::detect(true, false),
        notifier: Notifier::default(),
    }
}

/// Runs the process to its end. `command` started its run, whose ID is `id` if that is known.
pub async fn execute(process: &Arc<Process>, command: &str, id: Option<RunId>, seed: u64) -> Exit {
    let env = process.connect();
    let backends = env.backends.clone();
    let invocation = &process.invocation;
    let work = async {
        match (invocation.front_end, invocation.command.as_str()) {
            (FrontEnd::Job, _) => Ok(Box::pin(run_pod(process, backends, command)).await),
            (FrontEnd::Console, _) => {
                Box::pin(crate::harness::console::operate(process, backends, Dice::new(seed))).await;
                // The console has no exit status.
                Ok(Exit::Stopped)
            }
            (_, "unlock") => Box::pin(run::unlock(backends, &policy(), &options())).await,
            (_, "check") => {
                Box::pin(pitstop::commands::check::check(
                    &backends,
                    pitstop::commands::check::HostDetail::None,
                    Format::Text,
                ))
                .await
            }
            (_, "snapshot") => {
                Box::pin(run::run(backends, &policy(), Request::new(Kind::Snapshot, Vec::new()), &options()))
                    .await
            }
            (_, "resume") => Box::pin(take_over(backends, id, false)).await,
            (_, "abort") => Box::pin(take_over(backends, id, true)).await,
            (FrontEnd::Yes, _) => Box::pin(run_with_yes(process, backends, command)).await,
            (FrontEnd::Keys, _) => Box::pin(press_keys(process, backends, command, Dice::new(seed))).await,
        }
    };

    embed(process.clone(), work).await.unwrap_or_else(|failure| {
        process.print(&format!("error: {}", failure.to_line()));
        Exit::from_failure(failure.kind)
    })
}

async fn request(backends: &Backends, args: RunArgs) -> Result<Request, Failure> {
    if args.target.kind == Action::Run(Kind::Move) {
        return Ok(Request {
            to: args.target.nodes.first().cloned(),
            ..Request::new(Kind::Move, Vec::new())
        });
    }
    let lock = if args.start.adopt_lock { LockChoice::Adopt } else { LockChoice::Take };
    flags(args).to_request(backends, lock).await
}

async fn run_with_yes(process: &Process, backends: Backends, command: &str) -> Result<Exit, Failure> {
    let args = parse(command);
    if args.target.kind == Action::Run(Kind::Resolve) {
        // The names of pods are random, so a case cannot state one.
        let pods = process.world.sim.store().list(&PODS, Some("shop"));
        let running = pods.iter().filter(|pod| pod["metadata"]["deletionTimestamp"].is_null());
        let mut names = running.filter_map(|pod| pod["metadata"]["name"].as_str());
        let pods = vec![format!("shop/{}", names.find(|name| name.starts_with("ledger-")).expect("a pod"))];
        let budgets = args.target.nodes;
        let args = ResolveArgs { budgets, remedy: args.remedy, pods, ..ResolveArgs::default() };
        return Box::pin(resolve::run(backends, &policy(), &args, &options())).await;
    }
    let request = request(&backends, args).await?;
    Box::pin(run::run(backends, &policy(), request, &options())).await
}

async fn take_over(backends: Backends, id: Option<RunId>, aborts: bool) -> Result<Exit, Failure> {
    let Some(id) = id else { return Ok(Exit::Error) };
    let local = journal::find(&backends.settings.state_dir, Some(id.as_str()));
    let mut record = remote_runs::prepare_takeover(&backends, id.as_str(), local, drop).await?;
    record.approval =
        pitstop::engine::plan::restore::review(&backends, &record, aborts).ok().map(|review| review.digest);
    if aborts {
        Box::pin(takeover::abort(backends, &policy(), &mut record, &options())).await
    } else {
        Box::pin(takeover::resume(backends, &policy(), &mut record, &options(), Vec::new())).await
    }
}

/// Returns the ID that `--detach` would choose for the run.
pub fn job_run_id(command: &str) -> RunId {
    let words: Vec<&str> = command.split(' ').collect();
    let object = if words.contains(&"--if-needed") { "if-needed" } else { words[1] };
    RunId(format!("{}-{object}-20270101T000000-0001", words[0]))
}

async fn run_pod(process: &Arc<Process>, mut backends: Backends, command: &str) -> Exit {
    // If possible, the pod runs on a node that the run does not service.
    let nodes = job::schedulable_nodes(&process.world);
    let Some(node) = nodes.iter().min_by_key(|node| command.contains(*node)) else { return Exit::Error };
    let identity = job::create_pod(process, JOB, node, false);
    tokio::time::sleep(Duration::from_secs(5)).await;
    backends.settings.holder = identity.holder();
    backends.settings.runner = Some(identity.clone());
    backends.apply_host_access();

    let ending = process.clone();
    let pod = identity.pod.clone();
    tokio::spawn(async move {
        ending.ended.cancelled().await;
        job::end_pod(&ending.world, &pod);
    });

    let runner = Runner {
        job: Job { identity, run: Some(job_run_id(command)), confirmed: None, resumption: None },
        backends,
        policy: policy(),
        flags: Some(flags(parse(command))),
        notifier: Notifier::default(),
        wait: Duration::from_secs(30),
        terminate: process.terminate.clone(),
    };

    let ending = Box::pin(runner.execute(&mut |event| process.observe(event))).await;
    process.print(&ending.summary);
    ending.exit
}

async fn press_keys(
    process: &Process,
    backends: Backends,
    command: &str,
    mut dice: Dice,
) -> Result<Exit, Failure> {
    let request = request(&backends, parse(command)).await?;
    let policy = policy();
    let prepared = Box::pin(prepare(&backends, &policy, &request, &Caller::Unattended)).await?;
    let typed = match prepared.confirmation.clone() {
        Some(ConfirmLevel::TypeName(name) | ConfirmLevel::TypeContext(name)) => name,
        Some(ConfirmLevel::Key) => "y".to_owned(),
        None => return Ok(Exit::Findings),
    };
    let admitted = Proposal::begin(&prepared)?.grant(&policy, Confirmation::Typed(typed))?;
    let Run { commands, mut events, cancel, .. } =
        session::begin(backends, admitted, Launch::new(OpId(1)).automatic(false));

    let mut next_key = Instant::now();
    let leaves_at = Instant::now() + Duration::from_mins(15);
    loop {
        tokio::select! {
            biased;
            () = process.terminate.cancelled(), if !cancel.is_cancelled() => cancel.cancel(),
            () = sleep_until(leaves_at), if !cancel.is_cancelled() => cancel.cancel(),
            event = events.recv() => match event {
                Some(event) => process.observe(&event),
                // The console has no exit status.
                None => return Ok(Exit::Stopped),
            },
            () = sleep_until(next_key) => {
                next_key = Instant::now() + Duration::from_secs(dice.pick(&[1, 1, 2, 2, 5, 40]));
                let Some(key) = process.with_view(|view| choose_key(view, &mut dice)).flatten() else { continue };
                process.print(&format!("presses {key:?}"));
                drop(commands.try_send(key));
            }
        }
    }
}

/// Returns the next key. The user mostly follows the prompts, and sometimes presses a key that makes no
/// sense.
fn choose_key(view: &RunView, dice: &mut Dice) -> Option<RunCommand> {
    use RunCommand::{
        Abort, Automatic, Confirm, Extend, ForNode, HandOver, Pause, PauseAfterNode, Postpone, Resume, Retry,
        Skip,
    };

    let step = view.current()?;
    if dice.chance(if view.state == RunState::Running { 3 } else { 15 }) {
        let resume = Resume { accept: std::collections::BTreeMap::new() };
        let extend = Extend { step, by: Duration::from_mins(1) };
        let stale = Confirm(step.saturating_sub(1));
        return Some(dice.pick(&[
            Abort,
            Automatic,
            HandOver,
            Pause,
            PauseAfterNode,
            Postpone(step),
            Retry,
            Skip,
            resume,
            extend,
            stale,
        ]));
    }

    let (target, node_step) = view.decision_target();
    let command = match target.state {
        RunState::Failed => dice.pick(&[Retry, Retry, Abort]),
        RunState::Waiting | RunState::Paused => Confirm(target.current()?),
        _ => return None,
    };
    Some(match node_step {
        Some(step) if command != Abort => ForNode { step, command: Box::new(command) },
        _ => command,
    })
}
