//! Pauses and continues a roll that another terminal drives, through an annotation on its lock.

use super::control::confirm;
use crate::commands::run::RunOptions;
use crate::domain::run::remote::job_of_holder;
use crate::domain::{Exit, Failure, Kind, Policy, RunCommand};
use crate::engine::{Backends, Record, remote_runs};
use crate::output::{Format, print_json, print_line, print_notice};
use std::collections::BTreeMap;

/// Returns the record of roll `id` if a process of this version, outside a Job, is renewing its lock.
async fn find_live_roll(backends: &Backends, id: &str) -> Result<Option<Record>, Failure> {
    let is_pausable = |record: &Record| {
        let header = record.last_header();
        header.kind == Kind::Roll
            && header.program == env!("CARGO_PKG_VERSION")
            && job_of_holder(&header.holder).is_none()
    };
    let Some(mut record) = remote_runs::find(backends, id).await?.filter(is_pausable) else {
        return Ok(None);
    };
    remote_runs::watch_holder(backends, &mut record, |text| print_notice(&text)).await;
    Ok(record.is_alive.then_some(record))
}

/// Pauses roll `id` after its current node. Returns `None` if no terminal is driving such a roll.
pub async fn pause(
    backends: &Backends,
    policy: &Policy,
    id: &str,
    options: &RunOptions,
) -> Result<Option<Exit>, Failure> {
    let permit = confirm(policy, &RunCommand::Pause, options).await?;
    let Some(record) = find_live_roll(backends, id).await? else { return Ok(None) };
    let run = &record.header.run;
    backends.cluster.set_run_pause(run, Some(&backends.settings.holder), &permit).await?;
    match options.format {
        Format::Json => print_json(&serde_json::json!({"run": run, "requested": "pause"}))?,
        Format::Text => print_line("requested: the roll pauses after the current node")?,
    }
    print_notice(&format!("to continue, run {}", crate::cmd!("pitstop runs resume {}", run)));
    Ok(Some(Exit::Done))
}

/// Ends the pause of roll `id`. Returns `None` if it is not paused or its process is gone, so that it must be
/// taken over.
pub async fn unpause(
    backends: &Backends,
    policy: &Policy,
    id: &str,
    options: &RunOptions,
) -> Result<Option<Exit>, Failure> {
    let pause = backends.cluster.fetch_run_pause().await.ok().flatten();
    if pause.and_then(|pause| pause.run).is_none_or(|run| !run.as_str().starts_with(id)) {
        return Ok(None);
    }
    let Some(record) = find_live_roll(backends, id).await? else { return Ok(None) };
    let run = &record.header.run;
    let holder = &record.last_header().holder;
    print_notice(&format!("run {run} in {} is paused, and {holder} is driving it", policy.context));

    let permit = confirm(policy, &RunCommand::Resume { accept: BTreeMap::new() }, options).await?;
    backends.cluster.set_run_pause(run, None, &permit).await?;
    match options.format {
        Format::Json => print_json(&serde_json::json!({"run": run, "requested": "resume"}))?,
        Format::Text => print_line("requested: the roll continues in its own process")?,
    }
    Ok(Some(Exit::Done))
}
