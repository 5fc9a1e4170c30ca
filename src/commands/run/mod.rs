//! Executes every command that starts a run: confirms the run, starts it and prints its events.
//!
//! The parser rewrites `pitstop reboot` and the others to the hidden `pitstop run KIND`.

mod actions;
pub mod attached;
mod budget_name;
pub mod detach;
mod driver;
mod host_log;
mod hosts;
mod output;
mod progress;
mod refusal;
pub(super) mod repeated;
pub(super) mod request;
pub(super) mod stopped_remedy;

use super::r#move::move_request;
use super::{connect, plan, resolve};
use crate::backend::clock::now;
use crate::backend::notifier::Notifier;
use crate::cli::{Action, DryRun, GlobalFlags, Output, RunArgs};
use crate::console::model::Theme;
use crate::domain::base::text::matches_glob;

use crate::domain::{
    ConfirmLevel, Confirmation, Exit, Failure, FailureKind, Kind, NodeRow, NodeScope, Permit, PermitPurpose,
    Policy, Request, RunId,
};
use crate::engine::plan::repeat::Executor;
use crate::engine::plan::select::prepare_selected;
use crate::engine::prepare::Occasion;
use crate::engine::session::{self, Admitted, Launch, Proposal};
use crate::engine::{
    Backends, Caller, Prepared, Run, fetch_available_upgrades, journal, node_cache, remote_runs,
};
use crate::output::prompt::{self, LinePrompt};
use crate::output::status::Painter;
use crate::output::summary::Summary;
use crate::output::{Format, print_notice};
use crate::setup::{Environment, read_only_glob};
use crate::signals::Signals;
use crate::tui::launch::resolve_appearance;
use driver::RunFollower;
use refusal::Refusal;
use repeated::Course;
use request::{RunFlags, no_resources_found};
use std::time::Duration;
use tokio::time::MissedTickBehavior;

/// How often progress is refreshed while no events arrive.
const TICK: Duration = Duration::from_millis(100);
/// An embedded command has no spinner to animate.
const EMBEDDED_TICK: Duration = Duration::from_secs(30);

/// Options that control how a run is confirmed and reported.
#[derive(Debug, Clone)]
pub struct RunOptions {
    /// Whether `--yes` was given.
    pub is_confirmed: bool,
    /// The value of an explicit `--context`.
    pub context: Option<String>,
    /// Whether `--dry-run` was given.
    pub is_dry_run: bool,
    /// Whether `--strict` was given.
    pub is_strict: bool,
    /// Whether `--all` or a selector has chosen the nodes.
    pub selects_nodes: bool,
    pub format: Format,
    /// Whether `--verbose` was given.
    pub is_verbose: bool,
    /// The command and arguments that the user gave, for the command that a refusal ends with.
    pub arguments: Vec<String>,
    pub painter: Painter,
    pub notifier: Notifier,
}

impl RunOptions {
    fn caller(&self) -> Caller {
        if self.is_dry_run {
            Caller::Plan
        } else if self.is_confirmed || !prompt::is_interactive() {
            Caller::Unattended
        } else {
            Caller::Prompt
        }
    }

    /// Returns the options of a dry run.
    pub(crate) fn preview(&self) -> plan::PreviewOptions {
        plan::PreviewOptions {
            format: self.format,
            is_verbose: self.is_verbose,
            is_strict: self.is_strict,
            arguments: self.arguments.clone(),
        }
    }

    /// Returns whether to print a summary before the run. With JSON output, it is printed only above a
    /// prompt.
    pub(super) fn shows_summary(&self) -> bool {
        self.format == Format::Text || !self.is_confirmed && prompt::is_interactive()
    }
}

/// Implements `pitstop run`.
pub(super) async fn execute(global: &GlobalFlags, args: RunArgs) -> Result<Exit, Failure> {
    if args.detach.detach {
        detach::validate(global, &args)?;
    }

    let RunArgs { target, start, how, own: kind_flags, remedy, pods, detach: detach_flags } = args;
    if target.kind == Action::Upgrade && how.upgrade.to.is_none() {
        let offers = fetch_available_upgrades(&connect(&Environment::new(global)?).await?).await?;
        let message = format!("upgrade requires a target version; {}", offers.lines().join("\n"));
        let advised = offers.recommended().map(|to| crate::cmd!("pitstop upgrade --to {}", to));
        return Err(Failure::new(FailureKind::Local, message)
            .with_hint(advised.unwrap_or_else(|| "no newer version is available".to_owned())));
    }

    let (flags, environment) = RunFlags::new(target, how, Environment::new(global)?)?;
    let options = run_options(global, &environment, start.yes, start.dry_run != DryRun::None, start.output)?;
    let arguments = refusal::arguments(&start, &detach_flags);
    let options = RunOptions {
        is_strict: start.strict,
        selects_nodes: flags.target.nodes.is_empty(),
        arguments,
        ..options
    };
    let backends = connect(&environment).await?;
    let policy = environment.policy(&backends.cluster);

    if let Some(glob) = read_only_glob(&environment.config, &backends.cluster)
        && options.format == Format::Text
    {
        print_notice(&format!(
            "{} is read-only, because read_only in the configuration lists {glob:?}",
            policy.context
        ));
        if !matches_glob(&glob.to_lowercase(), &policy.context.to_lowercase()) {
            print_notice("if these are two contexts, list both in other_contexts");
        }
    }

    if flags.target.kind == Action::Run(Kind::Resolve) {
        let args = flags.to_resolve_args(remedy, pods, global, &backends).await?;
        return Box::pin(resolve::run(backends, &policy, &args, &options)).await;
    }
    if flags.target.kind == Action::Run(Kind::Move) {
        let request = move_request(&flags.target, &kind_flags, start.yes)?;
        return run(backends, &policy, request, &options).await;
    }
    if detach_flags.detach {
        let request = flags.to_remote_request(&backends, start.lock()).await?;
        return Box::pin(detach::run(backends, &policy, &request, &detach_flags, &options)).await;
    }

    let request = flags.to_request(&backends, start.lock()).await?;
    let request = Request { next_boot: kind_flags.next_boot, ..request };
    if request.nodes.is_empty() && request.kind.rules().nodes != NodeScope::None {
        return Ok(no_resources_found());
    }
    crate::engine::prepare::send_first_reads(&backends, &request, &options.caller());
    run(backends, &policy, request, &options).await
}

/// Plans, confirms and starts a run, then follows it to its end.
pub async fn run(
    backends: Backends,
    policy: &Policy,
    request: Request,
    options: &RunOptions,
) -> Result<Exit, Failure> {
    Box::pin(run_with_rows(backends, policy, request, options, Vec::new())).await
}

/// Like [`run`], with additional labeled rows in the summary.
pub(super) async fn run_with_rows(
    backends: Backends,
    policy: &Policy,
    request: Request,
    options: &RunOptions,
    rows: Vec<(&'static str, String)>,
) -> Result<Exit, Failure> {
    let mut prompt = LinePrompt::new();
    prepare_ssh(&backends, &request, &mut prompt).await?;
    if options.is_dry_run {
        return plan::plan(&backends, policy, &request, options.preview()).await;
    }

    match Box::pin(repeated::choose_course(&backends, &request, options, Executor::ThisProcess)).await? {
        Course::Resume(id) => Box::pin(resume(backends, policy, &id, request, options)).await,
        Course::Start { lock, replaced } => {
            let request = Request { lock, ..request };
            let result = Box::pin(start_new(backends.clone(), policy, request, options, rows, prompt)).await;
            if let Some(replaced) = replaced {
                repeated::report_remains(&backends, &replaced, matches!(result, Ok(Exit::Done))).await;
            }
            result
        }
    }
}

async fn start_new(
    mut backends: Backends,
    policy: &Policy,
    request: Request,
    options: &RunOptions,
    rows: Vec<(&'static str, String)>,
    mut prompt: LinePrompt,
) -> Result<Exit, Failure> {
    // The run continues from the list of pods that its plan has made.
    let pod_sharing = backends.cluster.share_pods();
    pod_sharing.set_enabled(request.kind == Kind::Drain);

    let caller = options.caller();
    let prepared = Box::pin(prepare_selected(&backends, policy, &request, &caller)).await?;
    if policy.read_only || prepared.has_nothing_to_do() {
        prepared.selection.iter().for_each(|line| crate::output::print_notice(line));
    }
    if prepared.has_nothing_to_do() {
        return Ok(Exit::Done);
    }

    let refusal =
        Refusal { backends: backends.clone(), policy: policy.clone(), request, options: options.clone() };
    let is_unattended = matches!(caller, Caller::Unattended);
    if let Some(failure) = Box::pin(refusal::find(&backends, &prepared, is_unattended)).await {
        return Box::pin(refusal.report(failure, &prepared)).await;
    }

    let mut summary =
        Summary::of_run(&backends, &prepared, &prepared.summary, Occasion::Prompt, options.is_verbose);
    for (label, text) in rows {
        summary.add(label, [text]);
    }

    // The duration of a roll and an API outage are announced in every output format.
    if options.shows_summary() || prepared.estimate.is_some() || prepared.plan.outage {
        summary.print();
    } else {
        for warning in &backends.settings.service.warnings {
            print_notice(&format!("warning: {warning}"));
        }
    }

    let admitted = confirm(Proposal::begin(&prepared)?, policy, options, &mut prompt).await?;
    drop(prepared);
    let run = session::begin(backends, admitted, Launch::default());
    Box::pin(drive(RunFollower::new(run, options, policy.context.clone(), prompt).explaining(refusal))).await
}

/// Resumes the run that `request` repeats.
async fn resume(
    backends: Backends,
    policy: &Policy,
    id: &RunId,
    request: Request,
    options: &RunOptions,
) -> Result<Exit, Failure> {
    let local = journal::find(&backends.settings.state_dir, Some(id.as_str()));
    let mut record =
        remote_runs::prepare_takeover(&backends, id.as_str(), local, |text| print_notice(&text)).await?;
    let accept = request.accept.into_iter().collect();
    Box::pin(super::runs::takeover::resume(backends, policy, &mut record, options, accept)).await
}

/// Prints the summary of a run that a Job will execute, with additional `rows`, and obtains the permit for
/// it.
pub(crate) async fn confirm_detached(
    backends: &Backends,
    policy: &Policy,
    prepared: &Prepared,
    rows: Vec<(&'static str, String)>,
    options: &RunOptions,
) -> Result<Permit, Failure> {
    let proposal = Proposal::begin(prepared)?;
    let mut summary =
        Summary::of_run(backends, prepared, &prepared.summary, Occasion::JobPrompt, options.is_verbose);
    for (label, text) in rows {
        summary.add(label, [text]);
    }
    if options.shows_summary() || prepared.plan.outage {
        summary.print();
    }
    confirm(proposal, policy, options, &mut LinePrompt::new()).await.map(Admitted::into_permit)
}

/// Releases a stale maintenance lock (`pitstop runs unlock`).
pub async fn unlock(backends: Backends, policy: &Policy, options: &RunOptions) -> Result<Exit, Failure> {
    let row = backends.cluster.fetch_lease(&backends.settings.lease_namespace).await?;
    let Some(row) = row else {
        crate::output::print_notice("the maintenance lock is not held");
        return Ok(Exit::Done);
    };
    crate::output::print_notice(&format!("the maintenance lock is held by {}", row.describe(now())));
    let request = Request::new(Kind::Unlock, row.node.into_iter().collect());
    run(backends, policy, request, options).await
}

/// Resolves SSH prompts for the target nodes and the control-plane nodes (for etcd) before the run needs
/// them.
async fn prepare_ssh(backends: &Backends, request: &Request, prompt: &mut LinePrompt) -> Result<(), Failure> {
    let should_connect = request.kind.rules().uses_hosts && prompt::is_interactive();
    let Some(hosts) = backends.ssh_hosts().filter(|_| should_connect) else { return Ok(()) };

    // An unreachable API server is reported later, by the code that needs it.
    let rows = if request.kind.rules().needs_api {
        backends.cluster.list_nodes().await.map_err(Failure::from)
    } else {
        node_cache::list_nodes(backends).await.map(|known_nodes| known_nodes.nodes)
    };
    let Ok(mut rows) = rows else { return Ok(()) };

    // Do not wait for the host that is being replaced.
    let is_lost = |row: &NodeRow| request.kind == Kind::Replace && request.nodes.contains(&row.name);
    rows.retain(|row| !is_lost(row) && (request.nodes.contains(&row.name) || row.is_control_plane()));
    rows.retain(|row| row.platform().is_none());
    hosts::authenticate_hosts(hosts, &rows, prompt).await
}

/// Obtains a permit, either from `--yes` or by prompting the user.
pub(super) async fn confirm<Subject>(
    proposal: Proposal<Subject>,
    policy: &Policy,
    options: &RunOptions,
    prompt: &mut LinePrompt,
) -> Result<Admitted<Subject>, Failure> {
    let level = proposal.level(policy)?;
    let kind = proposal.kind();
    // A snapshot does not change the cluster and was requested explicitly.
    if options.is_confirmed || !kind.rules().changes_cluster {
        let flag = Confirmation::Flag { context: options.context.clone() };
        return proposal.grant(policy, flag);
    }

    let verb = match proposal.purpose() {
        PermitPurpose::Begin => String::new(),
        PermitPurpose::Resume { .. } => "resume ".to_owned(),
        PermitPurpose::Undo => "undo ".to_owned(),
    };
    if !prompt::is_interactive() {
        return Err(Failure::new(FailureKind::Local, format!("{verb}{kind} requires confirmation"))
            .with_hint("cannot prompt without a terminal; use --yes"));
    }

    // The summary above the prompt names the action and the context.
    let question = prompt::question_for(&level);
    let response = prompt.read_line(&question).await?.unwrap_or_default();
    if level == ConfirmLevel::Key && response != "y" {
        return Err(Failure::new(FailureKind::Cancelled, format!("{kind} was not confirmed")));
    }

    proposal.grant(policy, Confirmation::Typed(response)).map_err(|mut failure| {
        // A wrong response means that the user declined, not that a check failed.
        failure.kind = FailureKind::Cancelled;
        failure
    })
}

/// Prints a run's events and handles its prompts until it ends.
///
/// The first signal cancels the run, and a second one returns immediately.
pub(super) async fn follow(
    run: Run,
    options: &RunOptions,
    context: String,
    prompt: LinePrompt,
) -> Result<Exit, Failure> {
    Box::pin(drive(RunFollower::new(run, options, context, prompt))).await
}

async fn drive(mut follower: RunFollower) -> Result<Exit, Failure> {
    let mut signals = Signals::new()?;
    let embedder = crate::output::embedding::embedder();
    let mut ticks = tokio::time::interval(if embedder.is_some() { EMBEDDED_TICK } else { TICK });
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);

    loop {
        let event = tokio::select! {
            biased;
            () = signals.next() => {
                if follower.attendant.is_leaving() {
                    follower.report_unfinished();
                    return Ok(Exit::Interrupted);
                }
                crate::output::print_notice("interrupted; stopping the run (interrupt again to quit immediately)");
                follower.attendant.interrupt();
                continue;
            }
            event = follower.attendant.next_event() => event,
            _ = ticks.tick() => {
                if let Err(error) = follower.print_delayed_progress() {
                    return Err(follower.shut_down(error).await);
                }
                continue;
            }
        };

        let Some(event) = event else { return Ok(Box::pin(follower.finish()).await) };
        if let Some(embedder) = &embedder {
            embedder.observe(&event);
        }
        if let Err(error) = follower.print_event(&event) {
            return Err(follower.shut_down(error).await);
        }
        let Some(step) = follower.attendant.question() else { continue };

        tokio::select! {
            biased;
            () = signals.next() => {
                crate::output::print_notice("interrupted; stopping the run");
                follower.attendant.interrupt();
            }
            answer = follower.prompt_for(step) => match answer {
                Ok(Some(command)) => follower.attendant.send(command),
                Ok(None) => follower.attendant.quit(),
                Err(error) => return Err(follower.shut_down(error).await),
            },
        }
    }
}

pub(super) fn run_options(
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
        selects_nodes: false,
        arguments: Vec::new(),
        format: output.into(),
        is_verbose: global.verbose,
        painter: Painter::detect(appearance.ascii, appearance.theme != Theme::Mono),
        notifier: environment.notifier(true)?,
    })
}
