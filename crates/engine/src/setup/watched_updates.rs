//! Persists observed rolling updates so that their timelines survive a restart.
//!
//! Each update is one file under `rollouts/CONTEXT/` in the state directory, replaced atomically on every
//! write.

use super::settings::Backends;
use pitstop_backend::clock::now;
use pitstop_backend::input_file;
use pitstop_backend::state_file::write_atomic;
use pitstop_domain::{ClusterState, Failure, Stamp, TableKind, WatchedUpdate};
use serde::{Deserialize, Serialize};
use std::fs::{self, File, OpenOptions, TryLockError};
use std::io;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The file format version. Files with any other version are ignored.
const FORMAT_VERSION: u32 = 1;
/// Number of updates retained per context.
const MAX_FILES: usize = 10;
/// Updates that start less than this far apart are considered the same update.
const DUPLICATE_WINDOW: Duration = Duration::from_secs(30);
/// An update that has not been observed for this long is not loaded.
const MAX_AGE: Duration = Duration::from_hours(24);

#[derive(Serialize, Deserialize)]
struct StoredUpdate<R> {
    format: u32,
    context: String,
    #[serde(rename = "rollout")]
    rolling_update: R,
}

/// Returns the directory that holds the rolling updates of `context`.
pub fn context_dir(state_dir: &Path, context: &str) -> PathBuf {
    // File names are limited to 255 bytes.
    let sanitized: String = context
        .chars()
        .take(200)
        .map(|ch| if ch.is_ascii_alphanumeric() || matches!(ch, '-' | '_' | '@') { ch } else { '_' })
        .collect();
    state_dir.join("rollouts").join(if sanitized.is_empty() { "unnamed".to_owned() } else { sanitized })
}

/// Writes the rolling updates of one context.
///
/// A file lock allows one writing process at a time, so an update has a single timeline however many
/// processes watch it. Another process takes over when the holder exits.
#[derive(Debug)]
pub struct UpdateWriter {
    state_dir: PathBuf,
    context: String,
    lock: Option<File>,
}

impl UpdateWriter {
    /// Creates a writer. The lock is not acquired until `save` is called.
    pub fn new(state_dir: PathBuf, context: String) -> Self {
        Self { state_dir, context, lock: None }
    }

    pub fn context(&self) -> &str {
        &self.context
    }

    /// Saves `rolling_update` and prunes old files. Does nothing if the update has not started.
    ///
    /// Returns `false` if another process holds the lock.
    pub fn save(&mut self, rolling_update: &WatchedUpdate) -> Result<bool, Failure> {
        let Some(started) = rolling_update.began() else { return Ok(true) };
        if self.lock.is_none() {
            let dir = context_dir(&self.state_dir, &self.context);
            self.lock = try_lock_dir(&dir).map_err(|error| write_failure(&dir, &error))?;
            if self.lock.is_none() {
                return Ok(false);
            }
            remove_duplicates(&dir, started);
        }
        write_update(&self.state_dir, &self.context, rolling_update).map(|()| true)
    }
}

/// Locks `dir`. Returns `None` if another process holds the lock.
fn try_lock_dir(dir: &Path) -> io::Result<Option<File>> {
    fs::create_dir_all(dir)?;
    let file =
        OpenOptions::new().write(true).create(true).truncate(false).mode(0o600).open(dir.join(".lock"))?;
    match file.try_lock() {
        Ok(()) => Ok(Some(file)),
        Err(TryLockError::WouldBlock) => Ok(None),
        Err(TryLockError::Error(error)) => Err(error),
    }
}

/// Removes files that another process wrote for the same update with a slightly different start time.
fn remove_duplicates(dir: &Path, started: Stamp) {
    for path in list_files(dir) {
        let other = path.file_stem().and_then(|name| name.to_str()?.parse().ok()).map(Stamp);
        if other
            .is_some_and(|at| at != started && at.since(started).max(started.since(at)) < DUPLICATE_WINDOW)
        {
            drop(fs::remove_file(path));
        }
    }
}

fn write_failure(dir: &Path, error: &io::Error) -> Failure {
    failure!(Local, "could not write to {}: {error}", dir.display())
}

fn write_update(state_dir: &Path, context: &str, rolling_update: &WatchedUpdate) -> Result<(), Failure> {
    let Some(started) = rolling_update.began() else { return Ok(()) };
    let dir = context_dir(state_dir, context);
    let stored = StoredUpdate { format: FORMAT_VERSION, context: context.to_owned(), rolling_update };
    // A large cluster's update has megabytes, so it is not buffered.
    let path = dir.join(format!("{:015}.json", started.0));
    fs::create_dir_all(&dir)
        .and_then(|()| write_atomic(&path, |out| Ok(serde_json::to_writer(out, &stored)?)))
        .map_err(|error| write_failure(&dir, &error))?;
    prune(&dir);
    Ok(())
}

/// Lists the stored updates in `dir`, newest first.
fn list_files(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
    let mut files: Vec<PathBuf> =
        entries.filter(|path| path.extension().is_some_and(|ext| ext == "json")).collect();
    files.sort_by(|a, b| b.cmp(a));
    files
}

fn prune(dir: &Path) {
    for old in list_files(dir).into_iter().skip(MAX_FILES) {
        drop(fs::remove_file(old));
    }
}

/// Loads the newest rolling update of `context` if it was observed within the last day. Returns `None` if its
/// file cannot be read.
pub fn load(state_dir: &Path, context: &str, now: Stamp) -> Option<WatchedUpdate> {
    let path = list_files(&context_dir(state_dir, context)).into_iter().next()?;
    let stored = read(&path)?;
    let is_recent = stored.rolling_update.last_observed().is_some_and(|seen| now.since(seen) < MAX_AGE);
    (stored.context == context && is_recent).then_some(stored.rolling_update)
}

fn read(path: &Path) -> Option<StoredUpdate<WatchedUpdate>> {
    let stored: StoredUpdate<WatchedUpdate> =
        serde_json::from_slice(&input_file::read(path, input_file::STATE).ok()?)
            .inspect_err(|error| tracing::warn!("could not read {}: {error}", path.display()))
            .ok()?;
    (stored.format == FORMAT_VERSION).then_some(stored)
}

/// Lists the saved rolling updates of all contexts, each with its context, newest first.
pub fn list(state_dir: &Path) -> Vec<(String, WatchedUpdate)> {
    let contexts = fs::read_dir(state_dir.join("rollouts")).into_iter().flatten().flatten();
    let stored = contexts.flat_map(|entry| list_files(&entry.path())).filter_map(|path| read(&path));
    let mut updates: Vec<_> = stored
        .map(|stored| (stored.context, stored.rolling_update))
        .filter(|(_, update)| update.is_recognized())
        .collect();
    updates.sort_by_key(|(_, update)| std::cmp::Reverse(update.began()));
    updates
}

/// Observes the cluster once, continuing the update that `watch` or the console has saved, if any.
pub async fn observe_once(backends: &Backends) -> Result<WatchedUpdate, Failure> {
    let cluster = &backends.cluster;
    let settings = &backends.settings;
    let (nodes, pods, budgets) =
        futures::try_join!(cluster.list_nodes(), cluster.list_pods(), cluster.list_budgets())?;
    let mut state = ClusterState::from_nodes(nodes);
    state.set_budgets(budgets);
    state.set_pods(pods);
    state.actors = cluster.detect_rolling_updates().await.0;
    state.store_result(TableKind::Volumes, cluster.list_volumes().await, |state, rows| {
        state.volumes = rows.into_iter().collect();
    });

    let saved = load(&settings.state_dir, &settings.context, now());
    let mut update = saved
        .filter(|saved| saved.is_rolling() && saved.may_be_restored(&state.nodes, now()))
        .unwrap_or_default();
    update.observe(now(), &state);
    Ok(update)
}

#[cfg(test)]
mod tests {
    use super::*;
    use pitstop_domain::observe::watched_update::{UpdateStage, WatchArgs};

    fn update_started_at(started: i64) -> WatchedUpdate {
        let mut rolling_update = WatchedUpdate::new(WatchArgs::default());
        rolling_update.stage = UpdateStage::Rolling { began: Stamp(started) };
        rolling_update
    }

    #[test]
    fn second_writer_takes_over_when_first_is_dropped() {
        let dir = tempfile::tempdir().unwrap();
        let new_writer = || UpdateWriter::new(dir.path().to_owned(), "lab".to_owned());
        let mut first = new_writer();
        let mut second = new_writer();
        assert!(first.save(&update_started_at(1_000)).unwrap());
        assert!(!second.save(&update_started_at(1_400)).unwrap(), "the other one has it");
        assert!(first.save(&update_started_at(1_000)).unwrap());
        drop(first);
        assert!(second.save(&update_started_at(1_400)).unwrap());
        let names: Vec<_> = list_files(&context_dir(dir.path(), "lab"));
        assert_eq!(names.len(), 1, "one timeline per roll: {names:?}");
        assert!(second.save(&update_started_at(900_000)).unwrap(), "another roll");
        assert_eq!(list_files(&context_dir(dir.path(), "lab")).len(), 2);
    }

    #[test]
    fn prunes_old_files_and_ignores_unreadable_ones() {
        let dir = tempfile::tempdir().unwrap();
        for started in 1..=15 {
            write_update(dir.path(), "lab/../x", &update_started_at(started)).unwrap();
        }
        let context_path = context_dir(dir.path(), "lab/../x");
        assert_eq!(context_path, dir.path().join("rollouts").join("lab____x"));
        assert_eq!(list_files(&context_path).len(), MAX_FILES);
        assert!(list_files(&context_path)[0].ends_with("000000000000015.json"));
        assert_eq!(load(dir.path(), "lab/../x", Stamp(0)), None, "it was never watched");
        fs::write(&list_files(&context_path)[0], b"{").unwrap();
        assert_eq!(load(dir.path(), "lab/../x", Stamp(0)), None);
        assert_eq!(load(dir.path(), "other", Stamp(0)), None);
    }
}
