//! Keeps a copy of a run's journal in the cluster, next to its lock, so that another user can resume the run.
//!
//! The copy is written after each step and before anything irreversible. A run never depends on it. If it cannot be
//! written, the run continues and warns once that it can only be resumed on this machine.

use super::journal::{self, JournalCopy, JournalPacker, directory};
use super::lock::LeaseRenewer;
use super::settings::Backends;
use crate::backend::clock::now;
use crate::backend::error::Error;
use crate::backend::kube::{Cluster, Copies};
use crate::domain::guard::Permit;
use crate::domain::ids::RunId;
use crate::domain::report::{FailureKind, Report};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;

/// Format version, which is part of the suffix of each copy's name.
const FORMAT: u32 = 1;
/// Usable size of the ConfigMap, slightly below its 1 MiB limit.
const ROOM: usize = 1_000_000;
/// The share of `MAX_BYTES` reserved for copies of finished runs.
const ROOM_OF_OTHERS: usize = 300_000;
/// How long a copy is kept after the run's last activity.
const KEPT: Duration = Duration::from_hours(7 * 24);

/// Uploads one run's journal to the cluster.
pub struct Copier {
    cluster: Cluster,
    permit: Permit,
    name: String,
    /// Path of the local journal.
    path: PathBuf,
    state: Mutex<CopierState>,
}

struct CopierState {
    packer: JournalPacker,
    /// The ConfigMap as last read, or `None` if it has to be fetched.
    found: Option<Copies>,
    /// Entries to delete with the next write.
    old: BTreeMap<String, Option<Vec<u8>>>,
    written: Vec<u8>,
    has_told: bool,
    /// Set after a permanent error. No further writes are attempted in this run.
    is_given_up: bool,
}

/// Returns the ConfigMap key for a run's copy. Keys are limited to 253 characters, so a long run ID is cut to its end,
/// which is the unique part.
fn name(run: &RunId) -> String {
    let id = run.as_str();
    format!("{}.v{FORMAT}.gz", &id[id.ceil_char_boundary(id.len().saturating_sub(230))..])
}

/// Decodes the copy stored under `name`. Fails if the format is unknown or newer than this version supports.
pub(super) fn read(name: &str, bytes: &[u8], context: &str) -> Result<Arc<JournalCopy>, Report> {
    let place = format!("the copy {name} in the cluster");
    let version = name.strip_suffix(".gz").and_then(|name| name.rsplit_once(".v")?.1.parse::<u32>().ok());
    match version {
        Some(FORMAT) => JournalCopy::unpack(bytes, context, &place),
        Some(newer) if newer > FORMAT => Err(Report::new(
            FailureKind::Local,
            format!(
                "{place} was written by a newer pitstop (format {newer}; this one reads up to {FORMAT}): use that one"
            ),
        )),
        _ => Err(Report::new(FailureKind::Unexpected, format!("{place} is not from pitstop"))),
    }
}

/// Returns deletions for entries that are expired or corrupt, and for the oldest ones if other runs exceed their share
/// of the space.
fn old(found: &Copies, own: &str) -> BTreeMap<String, Option<Vec<u8>>> {
    let mut others: Vec<_> = found
        .entries
        .iter()
        .filter(|(name, _)| *name != own)
        .map(|(name, bytes)| {
            let last = read(name, bytes, "").and_then(|copy| copy.record()).map(|record| record.last_sign());
            // Treat a copy written by a newer version as recent, since it cannot be decoded.
            let last = last.or_else(|report| (report.kind == FailureKind::Local).then(now).ok_or(()));
            (last.ok(), name, bytes.len())
        })
        .collect();
    others.sort_by(|one, two| two.cmp(one));
    let mut sum = 0;
    let mut goes = |last: Option<crate::domain::time::Stamp>, length: usize| {
        sum += length;
        last.is_none_or(|last| now().since(last) > KEPT) || sum > ROOM_OF_OTHERS
    };
    others.retain(|(last, _, length)| goes(*last, *length));
    others.into_iter().map(|(_, name, _)| (name.clone(), None)).collect()
}

impl Copier {
    pub fn new(backends: &Backends, run: &RunId, permit: &Permit) -> Self {
        let state = CopierState {
            packer: JournalPacker::new(&backends.settings.state_dir, run),
            found: None,
            old: BTreeMap::new(),
            written: Vec::new(),
            has_told: false,
            is_given_up: false,
        };
        Self {
            cluster: backends.cluster.clone(),
            permit: permit.clone(),
            name: name(run),
            path: directory(&backends.settings.state_dir).join(format!("{run}.jsonl")),
            state: Mutex::new(state),
        }
    }

    /// If the cluster's copy shows that someone else resumed the run, returns a message naming them.
    pub async fn heir(&self) -> Option<String> {
        let copies = self.cluster.copies().await.ok()?;
        let there = read(&self.name, copies.entries.get(&self.name)?, "").ok()?.record().ok()?;
        let here = journal::read(&self.path).ok()?;
        let header = there.last_header();
        there.goes_beyond(&here).then(|| {
            format!("{} went on with run {}, and it is {}", header.holder, header.run, there.state().word())
        })
    }

    /// Uploads the journal if it has changed.
    ///
    /// Returns a warning for the first failure only. A transient failure is reported only if `is_required` is set.
    pub async fn copy(&self, renewer: Option<&LeaseRenewer>, is_due: bool) -> Option<String> {
        let mut state = self.state.lock().await;
        // Whoever holds the lock also owns the copy.
        if state.is_given_up || renewer.is_some_and(|renewer| renewer.gone().is_some()) {
            return None;
        }
        let error = self.write(&mut state, renewer).await.err()?;
        tracing::warn!("no copy of the run in the cluster: {error}");
        state.is_given_up = !error.kind.is_passing();
        let is_heard = is_due || state.is_given_up;
        let is_taken = renewer.is_some_and(|renewer| renewer.gone().is_some());
        (is_heard && !is_taken && !std::mem::replace(&mut state.has_told, true)).then(|| {
            format!("this run can be resumed only on this machine, as the cluster has no copy of its journal: {error}")
        })
    }

    async fn write(&self, state: &mut CopierState, renewer: Option<&LeaseRenewer>) -> Result<(), Error> {
        let bytes = state.packer.pack(ROOM - ROOM_OF_OTHERS)?;
        if bytes == state.written {
            return Ok(());
        }
        // After a suspend, another process may have taken over the run and its copy.
        if let Some(renewer) = renewer {
            renewer.assure().await?;
        }
        let mut is_second = false;
        loop {
            let found = match &mut state.found {
                Some(found) => found,
                none => {
                    let found = self.cluster.copies().await?;
                    // The lock is no longer held, and someone else has resumed the run.
                    if renewer.is_none() && self.heir().await.is_some() {
                        return Ok(());
                    }
                    state.old = old(&found, &self.name);
                    none.insert(found)
                }
            };
            let mut entries = state.old.clone();
            entries.insert(self.name.clone(), Some(bytes.clone()));
            match self.cluster.keep_copies(found.version.as_deref(), &entries, &self.permit).await {
                Ok(version) => {
                    found.version = version;
                    state.old.clear();
                    state.written = bytes;
                    return Ok(());
                }
                // Another process wrote to the ConfigMap, for its own run or for this one.
                Err(error)
                    if !is_second && matches!(error.kind, FailureKind::Conflict | FailureKind::NotFound) =>
                {
                    is_second = true;
                    state.found = None;
                    if let Some(renewer) = renewer {
                        renewer.confirm().await?;
                    }
                }
                Err(error) => {
                    state.found = None;
                    return Err(error);
                }
            }
        }
    }
}
