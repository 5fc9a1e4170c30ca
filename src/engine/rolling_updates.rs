//! Persists observed rolling updates so that their timelines survive a restart.
//!
//! Each update is one file under `rollouts/CONTEXT/` in the state directory, replaced atomically on every write.

use crate::backend::state_file::write_atomic;
use crate::domain::report::{FailureKind, Report};
use crate::domain::rolling_update::RollingUpdate;
use crate::domain::time::Stamp;
use serde::{Deserialize, Serialize};
use std::fs::{self, File, OpenOptions, TryLockError};
use std::io;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The file format version. Files with any other version are ignored.
const FORMAT: u32 = 1;
/// Number of updates retained per context.
const KEPT: usize = 10;
/// Updates that start less than this far apart are considered the same update.
const TWIN: Duration = Duration::from_secs(30);
/// An update that has not been observed for this long is not loaded.
const PAST: Duration = Duration::from_hours(24);

#[derive(Serialize, Deserialize)]
struct StoredUpdate<R> {
    format: u32,
    context: String,
    #[serde(rename = "rollout")]
    rolling_update: R,
}

/// Returns the directory that holds the rolling updates of `context`.
pub fn directory(state_dir: &Path, context: &str) -> PathBuf {
    // File names are limited to 255 bytes.
    let safe: String = context
        .chars()
        .take(200)
        .map(|ch| if ch.is_ascii_alphanumeric() || matches!(ch, '-' | '_' | '@') { ch } else { '_' })
        .collect();
    state_dir.join("rollouts").join(if safe.is_empty() { "unnamed".to_owned() } else { safe })
}

/// Writes the rolling updates of one context.
///
/// A file lock allows one writing process at a time, so an update has a single timeline however many processes watch
/// it. Another process takes over when the holder exits.
#[derive(Debug)]
pub struct UpdateWriter {
    state_dir: PathBuf,
    context: String,
    held: Option<File>,
}

impl UpdateWriter {
    /// Creates a writer. The lock is not acquired until `save` is called.
    pub fn new(state_dir: PathBuf, context: String) -> Self {
        Self { state_dir, context, held: None }
    }

    pub fn context(&self) -> &str {
        &self.context
    }

    /// Saves `rolling_update` and prunes old files. Does nothing if the update has not started.
    ///
    /// Returns `false` if another process holds the lock.
    pub fn save(&mut self, rolling_update: &RollingUpdate) -> Result<bool, Report> {
        let Some(began) = rolling_update.began() else { return Ok(true) };
        if self.held.is_none() {
            let dir = directory(&self.state_dir, &self.context);
            self.held = take(&dir).map_err(|error| unwritten(&dir, &error))?;
            if self.held.is_none() {
                return Ok(false);
            }
            forget_twin(&dir, began);
        }
        save(&self.state_dir, &self.context, rolling_update).map(|()| true)
    }
}

/// Locks `dir`. Returns `None` if another process holds the lock.
fn take(dir: &Path) -> io::Result<Option<File>> {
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
fn forget_twin(dir: &Path, began: Stamp) {
    for path in files(dir) {
        let at = path.file_stem().and_then(|name| name.to_str()?.parse().ok()).map(Stamp);
        if at.is_some_and(|at| at != began && at.since(began).max(began.since(at)) < TWIN) {
            drop(fs::remove_file(path));
        }
    }
}

fn unwritten(dir: &Path, error: &io::Error) -> Report {
    Report::new(FailureKind::Local, format!("{} cannot be written: {error}", dir.display()))
}

fn save(state_dir: &Path, context: &str, rolling_update: &RollingUpdate) -> Result<(), Report> {
    let Some(began) = rolling_update.began() else { return Ok(()) };
    let dir = directory(state_dir, context);
    let kept = StoredUpdate { format: FORMAT, context: context.to_owned(), rolling_update };
    let text = serde_json::to_vec(&kept).map_err(|error| {
        Report::new(FailureKind::Unexpected, format!("a roll could not be saved: {error}"))
    })?;
    put(&dir, &format!("{:015}.json", began.0), &text).map_err(|error| unwritten(&dir, &error))?;
    prune(&dir);
    Ok(())
}

/// Atomically replaces `dir/name` with a file that only the owner can access, syncing both the file and the directory.
pub(super) fn put(dir: &Path, name: &str, text: &[u8]) -> io::Result<()> {
    fs::create_dir_all(dir)?;
    write_atomic(&dir.join(name), |out| out.write_all(text))
}

/// Lists the stored updates in `dir`, newest first.
fn files(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
    let mut files: Vec<PathBuf> =
        entries.filter(|path| path.extension().is_some_and(|ext| ext == "json")).collect();
    files.sort();
    files.reverse();
    files
}

fn prune(dir: &Path) {
    for old in files(dir).into_iter().skip(KEPT) {
        drop(fs::remove_file(old));
    }
}

/// Loads the newest rolling update of `context` if it was observed within the last day. Returns `None` if its file
/// cannot be read.
pub fn load(state_dir: &Path, context: &str, now: Stamp) -> Option<RollingUpdate> {
    let path = files(&directory(state_dir, context)).into_iter().next()?;
    let text = fs::read(&path).ok()?;
    let kept: StoredUpdate<RollingUpdate> = match serde_json::from_slice(&text) {
        Ok(kept) => kept,
        Err(error) => {
            tracing::warn!("{} cannot be read: {error}", path.display());
            return None;
        }
    };
    let is_recent = kept.rolling_update.seen().is_some_and(|seen| now.since(seen) < PAST);
    (kept.format == FORMAT && kept.context == context && is_recent).then_some(kept.rolling_update)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::domain::rolling_update::{RollStage, WatchArgs};

    fn roll(began: i64) -> RollingUpdate {
        let mut rolling_update = RollingUpdate::new(WatchArgs::default());
        rolling_update.stage = RollStage::Rolling { began: Stamp(began) };
        rolling_update
    }

    #[test]
    fn one_process_keeps_the_story_and_the_next_one_goes_on_with_it() {
        let dir = tempfile::tempdir().unwrap();
        let pen = || UpdateWriter::new(dir.path().to_owned(), "lab".to_owned());
        let (mut first, mut second) = (pen(), pen());
        assert!(first.save(&roll(1_000)).unwrap());
        assert!(!second.save(&roll(1_400)).unwrap(), "the other one has it");
        assert!(first.save(&roll(1_000)).unwrap());
        drop(first);
        assert!(second.save(&roll(1_400)).unwrap());
        let names: Vec<_> = files(&directory(dir.path(), "lab"));
        assert_eq!(names.len(), 1, "one roll, one story: {names:?}");
        assert!(second.save(&roll(900_000)).unwrap(), "another roll");
        assert_eq!(files(&directory(dir.path(), "lab")).len(), 2);
    }

    #[test]
    fn the_newest_is_read_and_old_ones_go() {
        let dir = tempfile::tempdir().unwrap();
        for began in 1..=15 {
            save(dir.path(), "lab/../x", &roll(began)).unwrap();
        }
        let kept = directory(dir.path(), "lab/../x");
        assert_eq!(kept, dir.path().join("rollouts").join("lab____x"));
        assert_eq!(files(&kept).len(), KEPT);
        assert!(files(&kept)[0].ends_with("000000000000015.json"));
        assert_eq!(load(dir.path(), "lab/../x", Stamp(0)), None, "nobody has watched it");
        fs::write(&files(&kept)[0], b"{").unwrap();
        assert_eq!(load(dir.path(), "lab/../x", Stamp(0)), None);
        assert_eq!(load(dir.path(), "other", Stamp(0)), None);
    }
}
