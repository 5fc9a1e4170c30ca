//! Implements `pitstop runs`, which lists, shows, resumes and undoes earlier runs.

pub mod approval;
pub mod control;
mod detached;
pub mod handover;
pub mod listing;
pub mod pause;
pub mod report;
mod selection;
pub mod takeover;

use super::run::{self, detach, run_options};
use crate::cli::{DecisionArgs, DetachFlags, EarlierRunArgs, GlobalFlags, PatchFlags, Runs};
use crate::commands::open_backends;
use crate::config;
use crate::domain::{Exit, Failure, FailureKind, LeftoverChange, RunCommand, RunState};
use crate::engine::report::{Detail, is_update_id};
use crate::engine::{Backends, Record, attach, change_status, journal, remote_runs, spec};
use crate::output::print_notice;
use crate::setup::Environment;
use futures::future::BoxFuture;
use std::time::Duration;

const CLUSTER_TIMEOUT: Duration = Duration::from_secs(10);

/// Runs a `pitstop runs` subcommand.
pub(super) async fn execute(global: &GlobalFlags, command: Runs) -> Result<Exit, Failure> {
    let state_dir = config::state_dir();
    let verify = |record: &Record| -> BoxFuture<'_, Vec<LeftoverChange>> {
        Box::pin(verify_leftovers(global, record.clone()))
    };
    match command {
        Runs::Resume { run, patch_command, accept, detach } => {
            let patch = PatchFlags { patch_command, patch_timeout: None };
            Box::pin(take_over(global, &run, patch, false, accept, &detach.into())).await
        }
        Runs::Abort(args) => {
            Box::pin(take_over(
                global,
                &args,
                PatchFlags::default(),
                true,
                Vec::new(),
                &DetachFlags::default(),
            ))
            .await
        }
        Runs::Attach { id, plain, output } => {
            Box::pin(detached::attach(global, id.as_deref(), plain, output)).await
        }
        Runs::Pause { id, output } => {
            let args = DecisionArgs { id, yes: true, output };
            Box::pin(detached::decide(global, &args, RunCommand::Pause)).await
        }
        Runs::Confirm(args) => Box::pin(detached::decide(global, &args, RunCommand::Confirm(0))).await,
        Runs::Retry(args) => Box::pin(detached::decide(global, &args, RunCommand::Retry)).await,
        Runs::Skip(args) => Box::pin(detached::decide(global, &args, RunCommand::Skip)).await,
        Runs::Handover { id, output } => {
            let record = find_run(global, Some(&id)).await?;
            let context = Some(record.header.context.clone());
            let environment = Environment::new(&GlobalFlags { context, ..global.clone() })?;
            let backends = open_backends(&environment).await?;
            let policy = environment.policy(&backends.cluster);
            handover::hand_over(&backends, &policy, &record, output.into()).await
        }
        Runs::Unlock { yes, output } => {
            let environment = Environment::new(global)?;
            let backends = open_backends(&environment).await?;
            let policy = environment.policy(&backends.cluster);
            let options = run_options(global, &environment, yes, false, output)?;
            Box::pin(run::unlock(backends, &policy, &options)).await
        }
        Runs::List { pdbs: true, output, .. } => report::rank_pdbs(&state_dir, output.into()),
        Runs::List { pdbs: false, limit, output } => {
            let remote =
                query_cluster(global, async |backends| Ok(remote_runs::list_runs(backends).await?)).await;
            let remote = remote.unwrap_or_else(|failure| {
                print_notice(&format!("could not list runs from other machines: {}", failure.to_line()));
                Vec::new()
            });
            let mut records = listing::select(&state_dir, remote, limit, output.into());
            for record in records.iter_mut().flatten() {
                Box::pin(watch_holder(global, record)).await;
            }
            listing::list(records, &verify, output.into()).await
        }
        Runs::Show { id, output } => {
            listing::show(&Box::pin(find_watched(global, id.as_deref())).await?, &verify, output.into()).await
        }
        Runs::Report { id, summary, output } => {
            let detail = if summary { Detail::Summary } else { Detail::Full };
            if let Some(id) = id.as_deref().filter(|id| is_update_id(id)) {
                return report::of_update(&state_dir, id, detail, output.into());
            }

            report::of_run(
                &state_dir,
                &Box::pin(find_watched(global, id.as_deref())).await?,
                detail,
                output.into(),
            )
        }
    }
}

/// Determines whether the process that holds the lock for a run on another machine is still alive.
async fn watch_holder(global: &GlobalFlags, record: &mut Record) {
    if record.lock.is_none() {
        return;
    }
    let global = GlobalFlags { context: Some(record.header.context.clone()), ..global.clone() };
    match async { open_backends(&Environment::new(&global)?).await }.await {
        Ok(backends) => remote_runs::watch_holder(&backends, record, |text| print_notice(&text)).await,
        Err(failure) => print_notice(&format!("could not watch the lock: {}", failure.to_line())),
    }
}

async fn find_watched(global: &GlobalFlags, id: Option<&str>) -> Result<Record, Failure> {
    let mut record = find_run(global, id).await?;
    watch_holder(global, &mut record).await;
    Ok(record)
}

/// Connects to the cluster and runs `query`, failing after `CLUSTER_TIMEOUT`.
async fn query_cluster<T>(
    global: &GlobalFlags,
    query: impl AsyncFnOnce(&Backends) -> Result<T, Failure>,
) -> Result<T, Failure> {
    let future = async { query(&open_backends(&Environment::new(global)?).await?).await };
    let timed_out = |_| Err(Failure::new(FailureKind::Timeout, "timed out waiting for the cluster"));
    tokio::time::timeout(CLUSTER_TIMEOUT, future).await.unwrap_or_else(timed_out)
}

/// Finds a run by ID or ID prefix, or the newest run if `id` is `None`.
///
/// Also queries the cluster unless the local journal shows the run as active, done or aborted.
async fn find_run(global: &GlobalFlags, id: Option<&str>) -> Result<Record, Failure> {
    let mut local = journal::find(&config::state_dir(), id);
    if let (Some(prefix), Err(Failure { kind: FailureKind::Local, .. })) = (id, &local) {
        local =
            journal::find(&config::state_dir(), Some(&selection::prefer_unfinished(global, prefix).await));
    }

    let is_settled =
        |local: &Record| local.is_alive || matches!(local.state(), RunState::Done | RunState::Aborted);
    if local.as_ref().is_ok_and(is_settled) {
        return local;
    }

    let local_header = local.as_ref().ok().map(|local| &local.header);
    let context = local_header.map(|header| header.context.clone()).or(global.context.clone());
    let id = local_header.map(|header| header.run.as_str()).or(id);
    let global = GlobalFlags { context, ..global.clone() };
    crate::setup::set_command_target(&global);

    let remote = query_cluster(&global, async |backends| match id {
        Some(id) => remote_runs::find(backends, id).await,
        None => {
            Ok(remote_runs::list_runs(backends).await?.into_iter().flatten().max_by_key(|run| run.header.at))
        }
    })
    .await;

    match (local, remote) {
        (Ok(local), remote) => {
            Ok(remote_runs::newest(Some(local.clone()), remote.ok().flatten()).unwrap_or(local))
        }
        (Err(_), Ok(Some(remote))) => Ok(remote),
        (Err(failure), Ok(None)) => Err(failure),
        (Err(failure), Err(remote_failure)) => Err(failure.with_cause(remote_failure.to_line())),
    }
}

async fn verify_leftovers(global: &GlobalFlags, record: Record) -> Vec<LeftoverChange> {
    let run_global = GlobalFlags { context: Some(record.header.context.clone()), ..global.clone() };
    let verification = async {
        let backends = open_backends(&Environment::new(&run_global)?).await?;
        Ok::<_, Failure>(crate::engine::leftovers::verify(&backends, &record).await)
    };
    match tokio::time::timeout(CLUSTER_TIMEOUT, verification).await {
        Ok(Ok(leftovers)) => leftovers,
        Ok(Err(failure)) => change_status::unverified(&record, &failure.to_line()),
        Err(_) => change_status::unverified(&record, "the cluster is unreachable"),
    }
}

async fn take_over(
    global: &GlobalFlags,
    args: &EarlierRunArgs,
    patch: PatchFlags,
    aborts: bool,
    accept: Vec<(String, String)>,
    detach: &DetachFlags,
) -> Result<Exit, Failure> {
    let id = match args.id.as_deref() {
        Some(prefix) => selection::prefer_unfinished(global, prefix).await,
        None => selection::only_unfinished(global).await?,
    };

    let record = journal::find(&config::state_dir(), Some(&id));
    let mut run_global = global.clone();
    if let (Ok(record), None) = (&record, &run_global.context) {
        // Default to the context that the run was started in.
        run_global.context = Some(record.header.context.clone());
    }
    crate::setup::set_command_target(&run_global);

    let environment = Environment { patch, ..Environment::new(&run_global)? };
    let backends = open_backends(&environment).await?;
    let policy = environment.policy(&backends.cluster);
    let options = run_options(global, &environment, args.yes, false, args.output)?;
    if let Some(view) = Box::pin(attach::reach(&backends, &id, |text| print_notice(&text))).await {
        let command = if aborts {
            RunCommand::Abort
        } else {
            RunCommand::Resume { accept: accept.into_iter().collect() }
        };
        return Box::pin(control::send(&backends, &policy, &view, command, &options)).await;
    }

    let may_be_waiting = !aborts && record.as_ref().ok().is_none_or(|record| record.is_alive);
    if may_be_waiting && let Some(exit) = Box::pin(pause::unpause(&backends, &policy, &id, &options)).await? {
        return Ok(exit);
    }
    if may_be_waiting
        && let Some(exit) = Box::pin(approval::approve(&backends, &policy, &id, &options)).await?
    {
        return Ok(exit);
    }
    if detach.detach {
        return Box::pin(detach::resume(backends, &policy, &id, accept, detach, &options)).await;
    }

    let mut record =
        match remote_runs::prepare_takeover(&backends, &id, record, |text| print_notice(&text)).await {
            Err(failure) if failure.kind == FailureKind::NotFound => {
                return Err(takeover::explain_missing_journal(&backends, &id).await.unwrap_or(failure));
            }
            record => record?,
        };
    record.approval = args.approve.clone();

    if environment.patch.patch_command.is_some() && !spec::patch_matches(&backends, &record) {
        let message =
            format!("--patch-command differs from the command that run {} started with", record.header.run);
        return Err(Failure::new(FailureKind::Denied, message)
            .with_hint("omit the flag to use the original command, or abort the run and start a new one"));
    }

    if aborts {
        takeover::abort(backends, &policy, &mut record, &options).await
    } else {
        takeover::resume(backends, &policy, &mut record, &options, accept).await
    }
}
