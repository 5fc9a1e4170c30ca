//! Reads runs from other machines, using the journal copies stored in the cluster next to the maintenance
//! lock.

use super::change_status::is_same_cluster;
use super::copier::{decode_copies, decode_copy, entry_name};
use super::journal::Record;
use super::lock::{watch_duration, watch_idle};
use crate::setup::settings::Backends;
use futures::TryFutureExt as _;
use pitstop_backend::Error;
use pitstop_backend::clock::now;
use pitstop_backend::kube::{JournalCopies, LockRecord};
use pitstop_domain::base::time::format_duration;
use pitstop_domain::{Failure, FailureKind, LeaseRow, RunId, RunState};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// The number of unreadable copies that are reported individually.
const MAX_UNREADABLE: usize = 10;

/// The journal copies in the cluster, and the maintenance lock.
struct Stored {
    copies: JournalCopies,
    lock: LockRecord,
}

impl Stored {
    async fn fetch(backends: &Backends) -> Result<Self, Error> {
        let cluster = &backends.cluster;
        let namespace = &backends.settings.lease_namespace;
        let (copies, lock) =
            futures::join!(cluster.fetch_journal_copies(), cluster.fetch_lock_record(namespace));
        Ok(Self { lock: lock?, copies: copies? })
    }

    fn with_lock(&self, mut record: Record) -> Record {
        record.is_aborted_on_lock = self.lock.aborted.contains(&record.header.run);
        record.lock = self.lock.holder.clone().filter(|lock| is_held(lock, &record)).map(Box::new);
        // A holder counts as alive until `watch_holder` has seen otherwise.
        record.is_alive = record.lock.is_some();
        record
    }
}

/// Lists the runs that have a journal copy in the cluster, including this machine's. An unreadable copy
/// yields an error entry.
pub async fn list_runs(backends: &Backends) -> Result<Vec<Result<Record, Failure>>, Error> {
    let stored = Stored::fetch(backends).await?;
    let mut records = BTreeMap::new();
    let mut unreadable = 0;
    for (name, record) in decode_copies(stored.copies.entries.iter(), &backends.settings.context) {
        unreadable += usize::from(record.is_err());
        if record.is_ok() || unreadable <= MAX_UNREADABLE {
            records.insert(name, record.map(|record| stored.with_lock(record)));
        }
    }
    let more = unreadable.saturating_sub(MAX_UNREADABLE);
    let rest = (more > 0).then(|| Err(failure!(Unexpected, "cannot read {more} more journal copies")));
    Ok(records.into_values().chain(rest).collect())
}

/// Watches the lock of a run that another machine holds, and marks the run as interrupted if the lock is not
/// renewed. Returns at the first renewal. `notify` is called before waiting.
pub async fn watch_holder(backends: &Backends, record: &mut Record, notify: impl FnOnce(String)) {
    let Some(lock) = record.lock.as_deref().filter(|_| record.is_alive) else { return };
    let settings = &backends.settings;
    let duration = format_duration(watch_duration(lock));
    notify(format!("checking whether {} is still renewing the lock (up to {duration})", lock.holder));

    let namespace = &settings.lease_namespace;
    let poll = settings.timing.poll;
    match watch_idle(&backends.cluster, lock, namespace, poll, &CancellationToken::new()).await {
        Ok(Some(_)) => (record.is_alive, record.is_lock_idle) = (false, true),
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
pub(crate) fn is_held(lock: &LeaseRow, record: &Record) -> bool {
    lock.run.as_ref() == Some(&record.header.run) && lock.failure_note.is_none()
}

/// Returns the more recent record of a run: the local one, unless the run has since been resumed elsewhere.
pub fn newest(local: Option<Record>, remote: Option<Record>) -> Option<Record> {
    match (local, remote) {
        (Some(local), Some(remote)) if local.is_alive || !remote.is_ahead_of(&local) => Some(local),
        (local, remote) => remote.or(local),
    }
}

/// Merges local and remote runs, newest first, keeping the most recent record of each.
pub fn merge_runs(
    local: Vec<Result<Record, Failure>>,
    remote: Vec<Result<Record, Failure>>,
) -> Vec<Result<Record, Failure>> {
    let mut remote_records = Vec::new();
    let mut all = Vec::new();
    for record in remote {
        match record {
            Ok(record) => remote_records.push(record),
            Err(failure) => all.push(Err(failure)),
        }
    }

    for record in local {
        all.push(record.map(|local| {
            let index = remote_records.iter().position(|remote| remote.header.run == local.header.run);
            let remote = index.map(|index| remote_records.swap_remove(index));
            newest(Some(local.clone()), remote).unwrap_or(local)
        }));
    }
    all.extend(remote_records.into_iter().map(Ok));

    let started_at =
        |record: &Result<Record, Failure>| record.as_ref().map_or(0, |record| record.header.at.0);
    all.sort_by_key(|record| std::cmp::Reverse(started_at(record)));
    all
}

/// Finds the run in the cluster whose ID equals or starts with `id`. Fails if the prefix is ambiguous.
pub async fn find(backends: &Backends, id: &str) -> Result<Option<Record>, Failure> {
    let stored = Stored::fetch(backends).await?;
    let context = &backends.settings.context;
    // Read alone, the copy does not share the memory limit with others.
    if let Some((name, bytes)) = stored.copies.entries.get_key_value(&entry_name(&RunId::from(id))) {
        let record = decode_copy(name, bytes, context)?;
        if record.header.run.as_str() == id {
            return Ok(Some(stored.with_lock(record)));
        }
    }

    let mut unreadable = None;
    let mut found = Vec::new();
    for (name, record) in decode_copies(stored.copies.entries.iter(), context) {
        match record.map(|record| stored.with_lock(record)) {
            Ok(record) if record.header.run.as_str() == id => return Ok(Some(record)),
            Ok(record) if record.header.run.as_str().starts_with(id) => found.push(record),
            Err(failure) if name.starts_with(id) => unreadable = Some(failure),
            Ok(_) | Err(_) => {}
        }
    }

    match (found.len(), unreadable) {
        (0, Some(failure)) => Err(failure),
        (0 | 1, _) => Ok(found.pop()),
        (count, _) => Err(Failure::new(
            FailureKind::Local,
            format!("{count} runs match {id:?}; specify a longer ID prefix"),
        )),
    }
}

/// Returns the record from which a run can be resumed or aborted on this machine.
///
/// A run that was active elsewhere is returned only after its lock was observed not to be renewed. `on_wait`
/// receives a message before that wait.
pub async fn prepare_takeover(
    backends: &Backends,
    id: &str,
    local: Result<Record, Failure>,
    on_wait: impl FnOnce(String),
) -> Result<Record, Failure> {
    let mut record = Box::pin(find_stopped(backends, id, local, on_wait)).await?;
    if record.is_imported() {
        record.cluster_nodes = backends.cluster.list_node_objects().await.unwrap_or_default();
    }
    Ok(record)
}

/// Repeats a read after a brief fault, which would otherwise end a takeover or hide that someone else has
/// continued the run.
pub(super) async fn with_retry<T, F: Future<Output = Result<T, Failure>>>(
    read: impl Fn() -> F,
) -> Result<T, Failure> {
    for tries in 0..2 {
        let started = Instant::now();
        match read().await {
            Err(failure) if is_brief(&failure, started.elapsed()) => {
                tokio::time::sleep(crate::setup::backoff::backoff_delay(tries)).await;
            }
            result => return result,
        }
    }
    read().await
}

/// Repeating a request that ran out of time would keep the user waiting during an outage. An etcd election
/// has the same kind of failure, but the API server reports it sooner.
fn is_brief(failure: &Failure, elapsed: Duration) -> bool {
    match failure.kind {
        FailureKind::Timeout => elapsed < Duration::from_secs(5),
        kind => kind.is_transient(),
    }
}

async fn find_stopped(
    backends: &Backends,
    id: &str,
    local: Result<Record, Failure>,
    on_wait: impl FnOnce(String),
) -> Result<Record, Failure> {
    if local.as_ref().is_ok_and(|local| local.is_alive) {
        return local;
    }

    let remote = match with_retry(|| find(backends, id)).await {
        Ok(remote) => remote,
        // Fall back to the local record.
        Err(failure) if local.is_ok() => {
            tracing::warn!("{failure}");
            None
        }
        Err(failure) => return Err(failure),
    };

    let is_aborted_on_lock = remote.as_ref().is_some_and(|remote| remote.is_aborted_on_lock);
    let mut record = match (local, remote) {
        (Ok(local), Some(remote))
            if !has_outlived(backends, &local, &remote).await && remote.is_ahead_of(&local) =>
        {
            remote
        }
        (Ok(local), _) => local,
        (Err(failure), Some(remote)) if failure.kind == FailureKind::NotFound => remote,
        (Err(failure), _) => return Err(failure),
    };
    record.is_aborted_on_lock = is_aborted_on_lock;

    if record.copy.is_none() {
        let run = &record.header.run;
        let context = &record.header.context;
        if !record.header.cluster.is_empty() && !is_same_cluster(&backends.cluster, &record).await {
            let message =
                format!("run {run} belongs to a different cluster whose context is also named {context}");
            return Err(Failure::new(FailureKind::Identity, message)
                .with_hint("specify that cluster's kubeconfig with --kubeconfig FILE; if it was rebuilt, start a new run"));
        }
        return Ok(record);
    }
    wait_until_idle(backends, record, on_wait).await
}

/// Returns whether the lock shows that a process with the `local` journal took up the run after `remote` had
/// ended. That happens if it could not read the copy, and only its journal can then undo what it did.
async fn has_outlived(backends: &Backends, local: &Record, remote: &Record) -> bool {
    if !remote.is_ahead_of(local) || !matches!(remote.state(), RunState::Done | RunState::Aborted) {
        return false;
    }
    let lock = backends.cluster.fetch_lease(&backends.settings.lease_namespace).await.ok().flatten();
    let locked = local.checkpoint.locked;
    lock.is_some_and(|lock| {
        lock.run.as_ref() == Some(&local.header.run) && locked.is_some() && lock.since == locked
    })
}

/// Watches the lock of a run from the in-cluster copy, and fails if its holder renews it. Returns the latest
/// copy.
async fn wait_until_idle(
    backends: &Backends,
    mut record: Record,
    on_wait: impl FnOnce(String),
) -> Result<Record, Failure> {
    let namespace = &backends.settings.lease_namespace;
    let lock = with_retry(|| backends.cluster.fetch_lease(namespace).map_err(Failure::from)).await?;
    let lock = lock.filter(|lock| is_held(lock, &record));
    record.is_alive = false;

    let Some(lock) = lock else { return Ok(record) };
    let duration = format_duration(watch_duration(&lock));
    on_wait(format!(
        "{} holds this run; waiting {duration} to verify that its lock is not being renewed",
        lock.holder
    ));

    let poll = backends.settings.timing.poll;
    let watched = watch_idle(&backends.cluster, &lock, namespace, poll, &CancellationToken::new()).await;
    let watched = watched.map_err(|error| match error.kind {
        FailureKind::Denied => {
            let message = format!("run {} is in progress: {}", record.header.run, lock.describe(now()));
            Failure::new(FailureKind::Denied, message)
                .with_hint("follow the run on that machine, or contact the lock holder")
        }
        _ => error.into(),
    })?;

    // Fetch the copy again to get the last thing that its process wrote.
    let mut last = with_retry(|| find(backends, record.header.run.as_str())).await?.unwrap_or(record);
    last.is_alive = false;
    last.lock = watched.map(Box::new);
    last.is_lock_idle = true;
    Ok(last)
}

/// Like [`merge_runs`], but reads only the local runs that are unsettled or also among `remote`.
pub fn merge_open_runs(state_dir: &std::path::Path, remote: Vec<Result<Record, Failure>>) -> Vec<Record> {
    let history = super::journal::History::open(state_dir);
    merge_selected_runs(&history, history.unsettled(), remote)
}

/// Like [`merge_runs`], and adds to `local` this machine's journals of the runs in `remote`.
pub(crate) fn merge_selected_runs(
    history: &super::journal::History,
    mut local: Vec<Record>,
    remote: Vec<Result<Record, Failure>>,
) -> Vec<Record> {
    let copied = remote.iter().flatten().map(|record| &record.header.run);
    let missing: Vec<_> = copied.filter(|run| local.iter().all(|own| own.header.run != **run)).collect();
    local.extend(history.read_named(&missing));
    merge_runs(local.into_iter().map(Ok).collect(), remote).into_iter().flatten().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;

    /// Returns how often a read is tried that always fails with `kind` after `seconds`.
    async fn count_tries(kind: FailureKind, seconds: u64) -> u32 {
        let tries = Cell::new(0);
        let read = || async {
            tries.set(tries.get() + 1);
            tokio::time::sleep(Duration::from_secs(seconds)).await;
            Err::<(), _>(Failure::new(kind, "no"))
        };
        with_retry(read).await.expect_err("every try fails");
        tries.get()
    }

    #[tokio::test(start_paused = true)]
    async fn repeats_only_brief_transient_failures() {
        assert_eq!(count_tries(FailureKind::Timeout, 0).await, 3);
        assert_eq!(count_tries(FailureKind::Unreachable, 0).await, 3);
        assert_eq!(count_tries(FailureKind::Timeout, 10).await, 1);
        assert_eq!(count_tries(FailureKind::Forbidden, 0).await, 1);
    }
}
