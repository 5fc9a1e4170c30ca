//! Reads runs from other machines, using the journal copies stored in the cluster next to the maintenance lock.

use super::copier::read;
use super::journal::Record;
use super::lock::{watch_duration, watch_idle};
use super::open_changes::is_of;
use super::settings::Backends;
use crate::backend::clock::now;
use crate::backend::error::Error;
use crate::domain::lock::LeaseRow;
use crate::domain::report::{FailureKind, Report};
use crate::domain::time::brief;
use tokio_util::sync::CancellationToken;

/// Lists the runs that have a journal copy in the cluster, including this machine's. An unreadable copy yields an error
/// entry.
pub async fn runs(backends: &Backends) -> Result<Vec<Result<Record, Report>>, Error> {
    let (cluster, settings) = (&backends.cluster, &backends.settings);
    let (copies, lock) = futures::join!(cluster.copies(), cluster.lease_read(&settings.lease_namespace));
    let lock = lock?;
    let record = |(name, bytes): (String, Vec<u8>)| {
        let mut record = read(&name, &bytes, &settings.context)?.record()?;
        record.lock = lock.clone().filter(|lock| is_held(lock, &record)).map(Box::new);
        // A holder counts as alive until `watch_holder` has seen otherwise.
        record.is_alive = record.lock.is_some();
        Ok(record)
    };
    Ok(copies?.entries.into_iter().map(record).collect())
}

/// Watches the lock of a run that another machine holds, and marks the run as interrupted if the lock is not renewed. Returns at
/// the first renewal. `notify` is called before waiting.
pub async fn watch_holder(backends: &Backends, record: &mut Record, notify: impl FnOnce(String)) {
    let Some(lock) = record.lock.as_deref().filter(|_| record.is_alive) else { return };
    let (settings, duration) = (&backends.settings, brief(watch_duration(lock)));
    notify(format!("checking whether {} still renews the lock (up to {duration})", lock.holder));
    let (namespace, poll) = (&settings.lease_namespace, settings.timing.poll);
    match watch_idle(&backends.cluster, lock, namespace, poll, &CancellationToken::new()).await {
        Ok(Some(_)) => (record.is_alive, record.is_idle) = (false, true),
        Err(error) if error.kind != FailureKind::Denied => tracing::warn!("cannot watch the lock: {error}"),
        // The holder renewed or released the lock, and may have written a newer copy.
        Ok(None) | Err(_) => {
            if let Ok(Some(newer)) = find(backends, record.header.run.as_str()).await {
                *record = newer;
            }
        }
    }
}

/// Returns whether a process holds the lock for this run, or held it until it stopped renewing.
pub(super) fn is_held(lock: &LeaseRow, record: &Record) -> bool {
    lock.run.as_ref() == Some(&record.header.run) && lock.failure_note.is_none()
}

/// Returns the more recent record of a run: the local one, unless the run has since been resumed elsewhere.
pub fn newest(here: Option<Record>, there: Option<Record>) -> Option<Record> {
    match (here, there) {
        (Some(here), Some(there)) if here.is_alive || !there.goes_beyond(&here) => Some(here),
        (here, there) => there.or(here),
    }
}

/// Merges local and remote runs, newest first, keeping the most recent record of each.
pub fn merged(
    here: Vec<Result<Record, Report>>,
    there: Vec<Result<Record, Report>>,
) -> Vec<Result<Record, Report>> {
    let (mut known, mut all) = (Vec::new(), Vec::new());
    for record in there {
        match record {
            Ok(record) => known.push(record),
            Err(report) => all.push(Err(report)),
        }
    }
    for record in here {
        all.push(record.map(|here| {
            let at = known.iter().position(|there| there.header.run == here.header.run);
            let there = at.map(|at| known.swap_remove(at));
            newest(Some(here.clone()), there).unwrap_or(here)
        }));
    }
    all.extend(known.into_iter().map(Ok));
    let began = |record: &Result<Record, Report>| record.as_ref().map_or(0, |record| record.header.at.0);
    all.sort_by_key(|record| std::cmp::Reverse(began(record)));
    all
}

/// Finds the run in the cluster whose ID equals or starts with `id`. Fails if the prefix is ambiguous.
pub async fn find(backends: &Backends, id: &str) -> Result<Option<Record>, Report> {
    let mut unread = None;
    let mut found = Vec::new();
    for record in runs(backends).await? {
        match record {
            Ok(record) if record.header.run.as_str() == id => return Ok(Some(record)),
            Ok(record) if record.header.run.as_str().starts_with(id) => found.push(record),
            Ok(_) => {}
            Err(report) if report.message.contains(id) => unread = Some(report),
            Err(report) => tracing::warn!("{report}"),
        }
    }
    match (found.len(), unread) {
        (0, Some(report)) => Err(report),
        (0 | 1, _) => Ok(found.pop()),
        (many, _) => Err(Report::new(
            FailureKind::Local,
            format!("{many} runs begin with {id:?}: give more of the id"),
        )),
    }
}

/// Returns the record from which a run can be resumed or aborted on this machine.
///
/// A run that was active elsewhere is returned only after its lock was observed not to be renewed. `on_wait` receives a
/// message before that wait.
pub async fn to_take_over(
    backends: &Backends,
    id: &str,
    here: Result<Record, Report>,
    tell: impl FnOnce(String),
) -> Result<Record, Report> {
    let mut record = Box::pin(find_stopped(backends, id, here, tell)).await?;
    if record.is_imported() {
        record.cluster_nodes = backends.cluster.node_objects().await.unwrap_or_default();
    }
    Ok(record)
}

async fn find_stopped(
    backends: &Backends,
    id: &str,
    here: Result<Record, Report>,
    tell: impl FnOnce(String),
) -> Result<Record, Report> {
    if here.as_ref().is_ok_and(|here| here.is_alive) {
        return here;
    }
    let there = match find(backends, id).await {
        Ok(there) => there,
        // Fall back to the local record.
        Err(report) if here.is_ok() => {
            tracing::warn!("{report}");
            None
        }
        Err(report) => return Err(report),
    };
    let (here, missing) = match here {
        Ok(here) => (Some(here), None),
        Err(report) if report.kind == FailureKind::NotFound => (None, Some(report)),
        Err(report) => return Err(report),
    };
    let record = match (newest(here, there), missing) {
        (Some(record), _) => record,
        (None, Some(report)) => return Err(report),
        (None, None) => return Err(Report::new(FailureKind::NotFound, format!("there is no run {id:?}"))),
    };
    if record.copy.is_none() {
        let (run, context) = (&record.header.run, &record.header.context);
        if !record.header.cluster.is_empty() && !is_of(&backends.cluster, &record).await {
            let words = format!("run {run} was on another cluster, whose context is called {context} too");
            return Err(Report::new(FailureKind::Identity, words)
                .hint("name the kubeconfig of that cluster: --kubeconfig FILE"));
        }
        return Ok(record);
    }
    wait_until_idle(backends, record, tell).await
}

/// Watches the lock of a run from the in-cluster copy, and fails if its holder renews it. Returns the latest copy.
async fn wait_until_idle(
    backends: &Backends,
    mut record: Record,
    tell: impl FnOnce(String),
) -> Result<Record, Report> {
    let namespace = &backends.settings.lease_namespace;
    let lock = backends.cluster.lease_read(namespace).await?.filter(|lock| is_held(lock, &record));
    record.is_alive = false;
    let Some(lock) = lock else { return Ok(record) };
    let span = brief(watch_duration(&lock));
    tell(format!("{} has this run: watching for {span} that nobody renews its lock", lock.holder));
    let poll = backends.settings.timing.poll;
    let watched = watch_idle(&backends.cluster, &lock, namespace, poll, &CancellationToken::new()).await;
    let watched = watched.map_err(|error| match error.kind {
        FailureKind::Denied => {
            let words = format!("run {} is under way: {}", record.header.run, lock.words(now()));
            Report::new(FailureKind::Denied, words).hint("look there, or ask its holder")
        }
        _ => error.into(),
    })?;
    // Fetch the copy again to get the last thing that its process wrote.
    let mut last = find(backends, record.header.run.as_str()).await?.unwrap_or(record);
    last.is_alive = false;
    last.lock = watched.map(Box::new);
    last.is_idle = true;
    Ok(last)
}
