//! Keeps a copy of a run's journal in the cluster, next to its lock, so that another user can resume the run.
//!
//! The copy is written after each step and before anything irreversible. If it cannot be written, the run
//! continues and warns once. Only a run in a Job and the end of a run (`run/driver/end_record.rs`) depend on the
//! copy.

use super::journal::{self, Allowance, JournalCopy, JournalPacker, MAX_COPY_MEMORY, Record, directory};
use super::lock::{LeaseRenewer, taken_over_failure};
use crate::setup::settings::Backends;
use pitstop_backend::clock::now;
use pitstop_backend::kube::JournalCopies;
use pitstop_backend::{Cluster, Error};
use pitstop_domain::base::text::{abbreviate, sanitize};
use pitstop_domain::run::resume::resume_blocker;
use pitstop_domain::{Failure, FailureKind, Permit, RunId, RunState};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::Mutex;

/// Format version, which is part of the suffix of each copy's name.
const FORMAT_VERSION: u32 = 1;
/// Usable size of the ConfigMap, slightly below its 1 MiB limit.
const MAX_BYTES: usize = 1_000_000;
/// The share of `MAX_BYTES` reserved for copies of finished runs.
const OTHER_RUNS_MAX_BYTES: usize = 300_000;
/// The size from which a copy counts as large. Each write stores the whole ConfigMap in etcd again, so a run
/// with a large copy writes less often, and leaves only this much room to runs that are complete or aborted.
const LARGE_BYTES: usize = 32_000;
/// The size from which a roll writes its copy only when a successor depends on it, so that the bytes per node
/// do not grow.
const HUGE_BYTES: usize = 64_000;
/// The memory that each compressed byte of a copy may need, whatever the other copies need. Most need less.
const MEMORY_PER_BYTE: usize = 64;
/// How long a copy is kept after the run's last activity.
const RETENTION: Duration = Duration::from_hours(7 * 24);
const MAX_LISTED: usize = 3;

/// Uploads one run's journal to the cluster.
pub struct Copier {
    cluster: Cluster,
    permit: Permit,
    name: String,
    /// Path of the local journal.
    path: PathBuf,
    state: Mutex<CopierState>,
    /// The size of the latest copy.
    size: AtomicUsize,
    /// Whether the cluster has a copy of the run, if that is known.
    exists: parking_lot::Mutex<Option<bool>>,
    /// The unreadable entries that have been deleted and not yet reported.
    deleted: parking_lot::Mutex<Vec<String>>,
}

#[derive(Default)]
struct CopierState {
    packer: JournalPacker,
    /// The ConfigMap as last read, or `None` if it has to be fetched.
    cached: Option<JournalCopies>,
    expired: Expired,
    /// The size of the other entries that stay.
    other_bytes: usize,
    written: Vec<u8>,
    has_warned: bool,
    /// Set after a permanent error. Only the writes that a Job depends on are then attempted.
    is_disabled: bool,
    /// Set once the copy has been deleted on purpose.
    is_discarded: bool,
}

/// Returns the ConfigMap key for a run's copy. Keys are limited to 253 characters, so a long run ID is cut to
/// its end, which is the unique part.
pub(crate) fn entry_name(run: &RunId) -> String {
    let id = run.as_str();
    format!("{}.v{FORMAT_VERSION}.gz", &id[id.ceil_char_boundary(id.len().saturating_sub(230))..])
}

/// Decodes the copy stored under `name`.
pub(crate) fn decode_copy(name: &str, bytes: &[u8], context: &str) -> Result<Record, Failure> {
    decode_within(name, bytes, context, &mut Allowance::new(MAX_COPY_MEMORY))
}

/// Decodes several copies, and returns each with its name.
///
/// Each has a share of memory in proportion to its size, and all draw on one reserve beyond that. The total
/// is therefore bounded by the size of the ConfigMap, and oversized entries cannot displace an ordinary one.
pub(crate) fn decode_copies<'a>(
    entries: impl Iterator<Item = (&'a String, &'a Vec<u8>)>,
    context: &str,
) -> impl Iterator<Item = (&'a String, Result<Record, Failure>)> {
    let mut entries: Vec<_> = entries.collect();
    // Only a large roll needs much of the reserve.
    entries.sort_by_key(|(_, bytes)| std::cmp::Reverse(bytes.len()));
    let mut reserve = MAX_COPY_MEMORY;
    entries.into_iter().map(move |(name, bytes)| {
        let share = bytes.len() * MEMORY_PER_BYTE;
        let mut allowance = Allowance::new(share + reserve);
        let record = decode_within(name, bytes, context, &mut allowance);
        reserve = reserve.saturating_sub(allowance.used().saturating_sub(share));
        (name, record)
    })
}

/// Fails if the copy is invalid or too large, or if its format is unknown or newer than this version
/// supports.
fn decode_within(
    name: &str,
    bytes: &[u8],
    context: &str,
    allowance: &mut Allowance,
) -> Result<Record, Failure> {
    let origin = format!("in-cluster journal copy {}", sanitize(name));
    let version = name.strip_suffix(".gz").and_then(|name| name.rsplit_once(".v")?.1.parse::<u32>().ok());
    match version {
        Some(FORMAT_VERSION) => JournalCopy::unpack_within(bytes, context, &origin, allowance)?.record(),
        Some(newer) if newer > FORMAT_VERSION => Err(failure!(
            Local,
            "{origin} has format {newer}, but this pitstop supports up to {FORMAT_VERSION}; upgrade pitstop"
        )),
        _ => Err(failure!(Unexpected, "{origin} was not written by pitstop")),
    }
}

/// The entries of other runs that the next write deletes.
#[derive(Default)]
struct Expired {
    deletions: BTreeMap<String, Option<Vec<u8>>>,
    /// The names of those that cannot be read.
    unreadable: Vec<String>,
}

/// Selects the entries that are expired or corrupt, and the oldest ones if other runs exceed their share of
/// the space.
fn expired_entries(copies: &JournalCopies, own_name: &str, is_large: bool) -> Expired {
    let mut others: Vec<_> = decode_copies(copies.entries.iter().filter(|(name, _)| *name != own_name), "")
        .map(|(name, record)| {
            let is_over = record
                .as_ref()
                .is_ok_and(|record| matches!(record.state(), RunState::Done | RunState::Aborted));
            let last_active = record.map(|record| record.last_activity());
            // Treat a copy written by a newer version as recent, since it cannot be decoded.
            let last_active =
                last_active.or_else(|failure| (failure.kind == FailureKind::Local).then(now).ok_or(()));
            (last_active.ok(), name, copies.entries.get(name).map_or(0, Vec::len), is_over)
        })
        .collect();
    others.sort_by(|a, b| b.cmp(a));

    let mut total_bytes = 0;
    others.retain(|(last_active, _, length, is_over)| {
        let share = if is_large && *is_over { LARGE_BYTES } else { OTHER_RUNS_MAX_BYTES };
        let is_expired =
            last_active.is_none_or(|at| now().since(at) > RETENTION) || total_bytes + length > share;
        total_bytes += if is_expired { 0 } else { *length };
        is_expired
    });

    let unreadable = others.iter().filter(|(last_active, ..)| last_active.is_none());
    Expired {
        unreadable: unreadable.map(|(_, name, ..)| sanitize(name)).collect(),
        deletions: others.into_iter().map(|(_, name, ..)| (name.clone(), None)).collect(),
    }
}

impl Copier {
    pub fn new(backends: &Backends, run: &RunId, permit: &Permit) -> Self {
        let packer = JournalPacker::new(&backends.settings.state_dir, run);
        Self {
            cluster: backends.cluster.clone(),
            permit: permit.clone(),
            name: entry_name(run),
            path: directory(&backends.settings.state_dir).join(format!("{run}.jsonl")),
            state: Mutex::new(CopierState { packer, ..CopierState::default() }),
            size: AtomicUsize::new(0),
            exists: parking_lot::Mutex::default(),
            deleted: parking_lot::Mutex::default(),
        }
    }

    /// Returns whether the latest copy was large.
    pub(crate) fn is_large(&self) -> bool {
        self.size.load(Ordering::Relaxed) > LARGE_BYTES
    }

    pub(crate) fn is_huge(&self) -> bool {
        self.size.load(Ordering::Relaxed) > HUGE_BYTES
    }

    /// Returns whether the cluster has a copy of the run, as far as the requests so far show.
    pub(crate) fn exists(&self) -> Option<bool> {
        *self.exists.lock()
    }

    pub(crate) async fn fetch_exists(&self) -> Result<bool, Error> {
        Ok(self.cluster.fetch_journal_copies().await?.entries.contains_key(&self.name))
    }

    /// Returns whether the copy has the header of this process.
    pub(crate) async fn has_written(&self) -> bool {
        !self.state.lock().await.written.is_empty()
    }

    /// If the cluster's copy shows that someone else resumed the run, returns a message naming them.
    pub async fn describe_takeover(&self) -> Option<String> {
        let copies = self.cluster.fetch_journal_copies().await.ok()?;
        let remote = decode_copy(&self.name, copies.entries.get(&self.name)?, "").ok()?;
        let local = journal::read(&self.path).ok()?;
        let header = remote.last_header();
        let state = remote.state().label();
        remote
            .is_ahead_of(&local)
            .then(|| format!("{} resumed run {} (now {state})", header.holder, header.run))
    }

    /// If the cluster's copy shows that a process which this journal does not know has completed the run or
    /// begun to undo it, returns who did.
    pub(crate) async fn find_ended_elsewhere(&self) -> Option<String> {
        let local = journal::read(&self.path).ok().filter(|local| !local.later_headers.is_empty())?;
        let copies = self.cluster.fetch_journal_copies().await.ok()?;
        let remote = decode_copy(&self.name, copies.entries.get(&self.name)?, "").ok()?;
        let last = remote.later_headers.last()?;
        let is_known = local.later_headers.iter().any(|it| it.at == last.at && it.holder == last.holder);
        (!is_known && resume_blocker(remote.view.as_ref()?).is_some()).then(|| last.holder.clone())
    }

    /// Returns whether the cluster's copy is that of another process, which has begun a run with the same ID.
    pub(crate) async fn is_begun_elsewhere(&self) -> Result<bool, Error> {
        let copies = self.cluster.fetch_journal_copies().await?;
        let remote = copies.entries.get(&self.name).and_then(|bytes| decode_copy(&self.name, bytes, "").ok());
        let (Some(remote), Ok(local)) = (remote, journal::read(&self.path)) else { return Ok(false) };
        // The roll of the selected nodes replaces its query, and has a header of its own.
        let is_own_query = remote.awaits_selection() && !local.awaits_selection();
        Ok(!is_own_query && remote.header.at != local.header.at)
    }

    /// Deletes the copy and stops writing it. If that fails, the copy is kept up to date instead.
    pub(crate) async fn discard(&self) {
        let mut state = self.state.lock().await;
        let delete = async {
            let copies = self.cluster.fetch_journal_copies().await?;
            if copies.entries.contains_key(&self.name) {
                let entries = BTreeMap::from([(self.name.clone(), None)]);
                self.cluster.write_journal_copies(copies.version.as_deref(), &entries, &self.permit).await?;
            }
            Ok::<(), Error>(())
        };
        match delete.await {
            Ok(()) => state.is_discarded = true,
            Err(error) => tracing::warn!("could not delete the journal's copy in the cluster: {error}"),
        }
    }

    /// Uploads the journal if it has changed.
    ///
    /// Returns a warning for the first failure only. A transient failure is reported only if `is_required` is
    /// set.
    pub async fn copy(&self, renewer: Option<&LeaseRenewer>, is_required: bool) -> Option<String> {
        let mut state = self.state.lock().await;
        // Whoever holds the lock also owns the copy.
        if state.is_disabled || renewer.is_some_and(|renewer| renewer.permanent_loss_reason().is_some()) {
            return None;
        }

        let error = self.write(&mut state, renewer).await.err();
        let error = error.filter(|error| error.kind != FailureKind::Cancelled)?;
        tracing::warn!("could not copy the journal to the cluster: {error}");

        // Other users would act on a copy that is no longer updated, so an error from the API server ends the
        // writes only if there is no copy. A journal that cannot be packed will not shrink.
        let is_outdated = self.exists() == Some(true);
        let may_recover = error.kind != FailureKind::Local && is_outdated;
        state.is_disabled = !error.kind.is_transient() && !may_recover;

        let should_warn = is_required || !error.kind.is_transient();
        let is_lock_lost = renewer.is_some_and(|renewer| renewer.permanent_loss_reason().is_some());
        (should_warn && !is_lock_lost && !std::mem::replace(&mut state.has_warned, true)).then(|| {
            let effect = if is_outdated {
                "other machines see an outdated state of this run"
            } else {
                "this run can be resumed only on this machine"
            };
            format!("{effect} because its journal could not be copied to the cluster: {error}")
        })
    }

    /// Describes the unreadable entries that have been deleted since the last call, if any.
    pub(crate) fn take_deletions(&self) -> Option<String> {
        let names = abbreviate(std::mem::take(&mut *self.deleted.lock()), MAX_LISTED);
        (!names.is_empty()).then(|| format!("deleted unreadable journal copies from the cluster: {names}"))
    }

    /// Uploads the journal if it has changed. Fails with `Cancelled` if another process has resumed the run.
    pub(crate) async fn store(&self, renewer: Option<&LeaseRenewer>) -> Result<(), Error> {
        Box::pin(self.write(&mut *self.state.lock().await, renewer)).await
    }

    async fn write(&self, state: &mut CopierState, renewer: Option<&LeaseRenewer>) -> Result<(), Error> {
        if state.is_discarded {
            return Ok(());
        }

        let bytes = state.packer.pack(MAX_BYTES.saturating_sub(state.other_bytes))?;
        self.size.store(bytes.len(), Ordering::Relaxed);
        if bytes == state.written {
            return Ok(());
        }

        // After a suspend, another process may have taken over the run and its copy.
        if let Some(renewer) = renewer {
            renewer.ensure_held().await?;
        }

        let mut is_retry = false;
        loop {
            let cached = match &mut state.cached {
                Some(cached) => cached,
                none => {
                    let cached = self.cluster.fetch_journal_copies().await?;
                    *self.exists.lock() = Some(cached.entries.contains_key(&self.name));
                    // The lock is no longer held, and someone else has resumed the run.
                    if renewer.is_none()
                        && let Some(message) = self.describe_takeover().await
                    {
                        return Err(taken_over_failure(&message).into());
                    }

                    state.expired = expired_entries(&cached, &self.name, self.is_large());
                    let stays =
                        |name: &String| *name != self.name && !state.expired.deletions.contains_key(name);
                    let others = cached.entries.iter().filter(|(name, _)| stays(name));
                    state.other_bytes = others.map(|(_, bytes)| bytes.len()).sum();
                    none.insert(cached)
                }
            };

            let mut entries = state.expired.deletions.clone();
            entries.insert(self.name.clone(), Some(bytes.clone()));
            match self.cluster.write_journal_copies(cached.version.as_deref(), &entries, &self.permit).await {
                Ok(version) => {
                    cached.version = version;
                    self.deleted.lock().extend(std::mem::take(&mut state.expired).unreadable);
                    *self.exists.lock() = Some(true);
                    state.written = bytes;
                    state.is_disabled = false;
                    return Ok(());
                }
                // Another process wrote to the ConfigMap, for its own run or for this one.
                Err(error)
                    if !is_retry && matches!(error.kind, FailureKind::Conflict | FailureKind::NotFound) =>
                {
                    is_retry = true;
                    state.cached = None;
                    if let Some(renewer) = renewer {
                        renewer.renew_now().await?;
                    }
                }
                Err(error) => {
                    // A write without a response may have created the copy.
                    if error.code.is_none() || error.kind == FailureKind::Timeout {
                        self.exists.lock().take_if(|exists| !*exists);
                    }
                    state.cached = None;
                    return Err(error);
                }
            }
        }
    }
}
