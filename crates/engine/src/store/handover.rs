//! Stops a run after its current step, and confirms that another machine can resume it.

use super::copier::Copier;
use super::journal::Record;
use super::lock::{refusal_to_error, watch_duration};
use super::remote_runs::{self, is_held};
use crate::setup::settings::Backends;
use pitstop_domain::base::time::format_duration;
use pitstop_domain::run::resume::resume_blocker;
use pitstop_domain::{Failure, FailureKind, LeaseRow, Permit};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// A holder writes its final copy after it releases the lock. This is how long to wait for that copy.
const FINAL_COPY: Duration = Duration::from_secs(30);

/// Hands over the run of `record`, passing progress messages to `notify`.
///
/// # Errors
/// Succeeds only if the run was seen to stop and the cluster has a copy from which it can be resumed.
pub async fn hand_over(
    backends: &Backends,
    record: &Record,
    permit: &Permit,
    notify: impl Fn(String),
) -> Result<(), Failure> {
    let run = &record.header.run;
    let denied =
        |why: &str| Failure::new(FailureKind::Denied, format!("run {run} cannot be handed over: {why}"));
    if let Some(why) = record.view.as_ref().filter(|_| !record.is_alive).and_then(resume_blocker) {
        return Err(denied(&why));
    }

    let is_local = record.copy.is_none();
    // The journal's file lock proves that the local process that took this lease has exited.
    let has_exited = |lock: &LeaseRow| is_local && !record.is_alive && lock.since == record.checkpoint.locked;
    let was_released = match held(backends, record).await? {
        Some(lock) if has_exited(&lock) => false,
        Some(lock) => {
            backends
                .cluster
                .request_handover(run, &backends.settings.holder, permit)
                .await
                .map_err(refusal_to_error)?;
            wait_for_holder(backends, record, lock, &notify).await?
        }
        None if is_local && record.is_alive => {
            let failure = denied("it is running without the maintenance lock, so it cannot be signaled");
            return Err(failure.with_hint("interrupt it with Ctrl-C, then run this command again"));
        }
        None => false,
    };

    if is_local
        && !was_released
        && let Some(why) = Copier::new(backends, run, permit).copy(None, true).await
    {
        return Err(Failure::new(FailureKind::Denied, why));
    }

    let deadline = Instant::now() + if was_released { FINAL_COPY } else { Duration::ZERO };
    loop {
        let copy = remote_runs::find(backends, run.as_str()).await?.and_then(|copy| copy.view);
        match copy {
            Some(view) if view.ended.is_some() || !was_released => {
                return resume_blocker(&view).map_or(Ok(()), |why| Err(denied(&why)));
            }
            _ if Instant::now() < deadline => sleep(backends.settings.timing.poll).await,
            _ => {
                let failure = denied("it has stopped, but the cluster has no up-to-date copy of its journal");
                return Err(failure.with_hint(
                    "run this command again, or resume the run, on the machine that ran it last",
                ));
            }
        }
    }
}

async fn held(backends: &Backends, record: &Record) -> Result<Option<LeaseRow>, Failure> {
    let lock = backends.cluster.fetch_lease(&backends.settings.lease_namespace).await?;
    Ok(lock.filter(|lock| is_held(lock, record)))
}

/// Waits until the holder releases the lock (`true`) or stops renewing it (`false`).
async fn wait_for_holder(
    backends: &Backends,
    record: &Record,
    mut lock: LeaseRow,
    notify: &impl Fn(String),
) -> Result<bool, Failure> {
    let mut unchanged_since = Instant::now();
    let mut reported = None;
    loop {
        if reported.as_ref() != Some(&lock.step) {
            let step = lock.step.clone().map_or_else(|| "unknown".to_owned(), String::from);
            notify(format!("waiting for {} to stop the run after its current step: {step}", lock.holder));
            reported = Some(lock.step.clone());
        }

        sleep(backends.settings.timing.poll).await;
        match held(backends, record).await {
            Ok(None) => return Ok(true),
            Ok(Some(row)) if row.since != lock.since => {
                let message = format!("{} has already resumed run {}", row.holder, record.header.run);
                return Err(
                    Failure::new(FailureKind::Denied, message).with_hint("run this command again to stop it")
                );
            }
            Ok(Some(row)) if !row.is_unchanged_since(&lock) => {
                lock = row;
                unchanged_since = Instant::now();
            }
            Ok(Some(_)) if unchanged_since.elapsed() < watch_duration(&lock) => {}
            Ok(Some(_)) => {
                let duration = format_duration(watch_duration(&lock));
                notify(format!(
                    "{} has not renewed the lock for {duration}; its process has stopped",
                    lock.holder
                ));
                return Ok(false);
            }
            // The holder cannot renew either while the API server is down.
            Err(failure) if failure.kind.is_transient() => unchanged_since = Instant::now(),
            Err(failure) => return Err(failure),
        }
    }
}
