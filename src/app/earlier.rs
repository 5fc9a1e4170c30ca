//! Implements `pitstop runs`, which lists, shows, resumes and undoes earlier runs.

use super::options;
use crate::cli::{EarlierRunArgs, Global, PatchFlags, Runs};
use crate::config;
use crate::connect::{Environment, backends};
use crate::domain::open_change::OpenChange;
use crate::domain::report::{FailureKind, Report};
use crate::domain::run::RunState;
use crate::engine::journal::{self, Record};
use crate::engine::{Backends, elsewhere, open_changes, spec};
use crate::headless::{Exit, handover, notice, run, runs, takeover};
use futures::future::BoxFuture;
use std::time::Duration;

const REACH: Duration = Duration::from_secs(10);

/// Runs a `pitstop runs` subcommand.
pub(super) async fn runs(global: &Global, command: Runs) -> Result<Exit, Report> {
    let state = config::state_dir();
    let look =
        |record: &Record| -> BoxFuture<'_, Vec<OpenChange>> { Box::pin(look_at(global, record.clone())) };
    match command {
        Runs::Resume { run, patch_command, accept } => {
            let patch = PatchFlags { patch_command, patch_timeout: None };
            Box::pin(take_over(global, &run, patch, false, accept)).await
        }
        Runs::Abort(earlier) => {
            Box::pin(take_over(global, &earlier, PatchFlags::default(), true, Vec::new())).await
        }
        Runs::Handover { id, output } => {
            let record = find(global, Some(&id)).await?;
            let context = Some(record.header.context.clone());
            let environment = Environment::new(&Global { context, ..global.clone() })?;
            let backends = backends(&environment).await?;
            let policy = environment.policy(backends.cluster.context());
            handover::hand_over(&backends, &policy, &record, output.into()).await
        }
        Runs::Unlock { yes, output } => {
            let environment = Environment::new(global)?;
            let backends = backends(&environment).await?;
            let policy = environment.policy(backends.cluster.context());
            let options = options(global, &environment, yes, false, output)?;
            run::unlock(backends, &policy, &options).await
        }
        Runs::List { output } => {
            let there = ask(global, async |backends| Ok(elsewhere::runs(backends).await?)).await;
            let there = there.unwrap_or_else(|report| {
                notice(&format!("runs of other machines are unknown: {}", report.line()));
                Vec::new()
            });
            let mut records = elsewhere::merged(journal::list(&state), there);
            for record in records.iter_mut().flatten() {
                Box::pin(watch_holder(global, record)).await;
            }
            runs::list(records, &look, output.into()).await
        }
        Runs::Show { id, output } => {
            runs::show(&Box::pin(find_watched(global, id.as_deref())).await?, &look, output.into()).await
        }
        Runs::Report { id, output } => {
            runs::report(&Box::pin(find_watched(global, id.as_deref())).await?, output.into())
        }
    }
}

/// Determines whether the process that holds the lock for a run on another machine is still alive.
async fn watch_holder(global: &Global, record: &mut Record) {
    if record.lock.is_none() {
        return;
    }
    let global = Global { context: Some(record.header.context.clone()), ..global.clone() };
    match async { backends(&Environment::new(&global)?).await }.await {
        Ok(backends) => elsewhere::watch_holder(&backends, record, |text| notice(&text)).await,
        Err(report) => notice(&format!("cannot watch the lock: {}", report.line())),
    }
}

async fn find_watched(global: &Global, id: Option<&str>) -> Result<Record, Report> {
    let mut record = find(global, id).await?;
    watch_holder(global, &mut record).await;
    Ok(record)
}

/// Connects to the cluster and runs `query`, failing after `CLUSTER_TIMEOUT`.
async fn ask<T>(
    global: &Global,
    question: impl AsyncFnOnce(&Backends) -> Result<T, Report>,
) -> Result<T, Report> {
    let asked = async { question(&backends(&Environment::new(global)?).await?).await };
    let late = |_| Err(Report::new(FailureKind::Timeout, "the cluster does not answer"));
    tokio::time::timeout(REACH, asked).await.unwrap_or_else(late)
}

/// Finds a run by ID or ID prefix, or the newest run if `id` is `None`.
///
/// Also queries the cluster unless the local journal shows the run as active, done or aborted.
async fn find(global: &Global, id: Option<&str>) -> Result<Record, Report> {
    let here = journal::find(&config::state_dir(), id);
    let is_settled =
        |here: &Record| here.is_alive || matches!(here.state(), RunState::Done | RunState::Aborted);
    if here.as_ref().is_ok_and(is_settled) {
        return here;
    }
    let known = here.as_ref().ok().map(|here| &here.header);
    let context = known.map(|header| header.context.clone()).or(global.context.clone());
    let id = known.map(|header| header.run.as_str()).or(id);
    let global = Global { context, ..global.clone() };
    crate::connect::set_command_target(&global);
    let there = ask(&global, async |backends| match id {
        Some(id) => elsewhere::find(backends, id).await,
        None => Ok(elsewhere::runs(backends).await?.into_iter().flatten().max_by_key(|run| run.header.at)),
    })
    .await;
    match (here, there) {
        (Ok(here), there) => Ok(elsewhere::newest(Some(here.clone()), there.ok().flatten()).unwrap_or(here)),
        (Err(_), Ok(Some(there))) => Ok(there),
        (Err(report), Ok(None)) => Err(report),
        (Err(report), Err(why)) => Err(report.because(why.line())),
    }
}

async fn look_at(global: &Global, record: Record) -> Vec<OpenChange> {
    let here = Global { context: Some(record.header.context.clone()), ..global.clone() };
    let reached = async {
        let backends = backends(&Environment::new(&here)?).await?;
        Ok::<_, Report>(crate::engine::leftovers::verify(&backends, &record).await)
    };
    match tokio::time::timeout(REACH, reached).await {
        Ok(Ok(left)) => left,
        Ok(Err(report)) => open_changes::unknown(&record, &report.line()),
        Err(_) => open_changes::unknown(&record, "its cluster does not answer"),
    }
}

async fn take_over(
    global: &Global,
    earlier: &EarlierRunArgs,
    patch: PatchFlags,
    aborts: bool,
    accept: Vec<(String, String)>,
) -> Result<Exit, Report> {
    let record = journal::find(&config::state_dir(), Some(&earlier.id));
    let mut here = global.clone();
    if let (Ok(record), None) = (&record, &here.context) {
        // Default to the context that the run was started in.
        here.context = Some(record.header.context.clone());
    }
    crate::connect::set_command_target(&here);
    let environment = Environment { patch, ..Environment::new(&here)? };
    let backends = backends(&environment).await?;
    let mut record = match elsewhere::to_take_over(&backends, &earlier.id, record, |text| notice(&text)).await
    {
        Err(report) if report.kind == FailureKind::NotFound => {
            return Err(takeover::elsewhere(&backends, &earlier.id).await.unwrap_or(report));
        }
        record => record?,
    };
    record.approval = earlier.approve.clone();
    if environment.patch.patch_command.is_some() && !spec::patch_matches(&backends, &record) {
        let message = format!("--patch-command differs from what run {} was started with", record.header.run);
        return Err(Report::new(FailureKind::Denied, message)
            .hint("omit the flag to use the run's own command, or abort the run and start a new one"));
    }
    let policy = environment.policy(backends.cluster.context());
    let options = options(global, &environment, earlier.yes, false, earlier.output)?;
    if aborts {
        takeover::abort(backends, &policy, &mut record, &options).await
    } else {
        takeover::resume(backends, &policy, &mut record, &options, accept).await
    }
}
