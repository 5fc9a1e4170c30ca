//! A temporary directory for credentials, which is removed however pitstop ends.

use crate::{entropy, process};
use std::fs::{self, DirBuilder, File};
use std::io::{self, PipeWriter};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::atomic::{AtomicBool, Ordering};

const PREFIX: &str = "pitstop-command-";

/// Removes the directory `$0` at the end of its input, which the kernel closes even after a SIGKILL.
const REMOVER_SCRIPT: &str = r#"
trap '' HUP INT TERM
while read -r line; do :; done
PATH=/usr/bin:/bin:$PATH
rm -rf -- "$0"
"#;

/// A directory that only its owner can enter. Dropping it removes it.
pub(super) struct PrivateDir {
    path: PathBuf,
    /// Shows other pitstop processes that the directory is in use.
    lock: File,
    /// The input of the shell that removes the directory. `None` without a shell.
    remover: Option<PipeWriter>,
    is_left_to_remover: AtomicBool,
}

impl PrivateDir {
    /// Creates a directory outside `state_dir`, which users archive and share.
    pub(super) fn create(state_dir: Option<&Path>) -> io::Result<Self> {
        // The runtime directory is in memory, so nothing in it survives a power loss.
        for variable in ["XDG_RUNTIME_DIR", "TMPDIR"] {
            let parent = PathBuf::from(std::env::var_os(variable).unwrap_or_default());
            let is_state = state_dir.is_some_and(|state_dir| parent.starts_with(state_dir));
            // A colon would make the path a list.
            let is_usable = parent.is_absolute() && !is_state && !parent.to_string_lossy().contains(':');
            if is_usable && let Ok(directory) = Self::create_in(&parent) {
                return Ok(directory);
            }
        }
        Self::create_in(Path::new("/tmp"))
    }

    fn create_in(parent: &Path) -> io::Result<Self> {
        remove_abandoned(parent);

        let path = parent.join(format!("{PREFIX}{:016x}", entropy::random::<u64>()));
        DirBuilder::new().mode(0o700).create(&path)?;
        let lock = File::open(&path)?;
        // On a file system without locks, no directory counts as abandoned either.
        drop(lock.try_lock_shared());

        let remover = start_remover(&path, &lock)
            .inspect_err(|error| tracing::warn!("{} may outlive a crash: {error}", path.display()));
        Ok(Self { path, lock, remover: remover.ok(), is_left_to_remover: AtomicBool::new(false) })
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Returns whether the path still leads to the directory that was created.
    pub(super) fn is_intact(&self) -> bool {
        let (Ok(own), Ok(found)) = (self.lock.metadata(), self.path.symlink_metadata()) else { return false };
        own.dev() == found.dev() && own.ino() == found.ino()
    }

    /// Returns a handle for another process. If pitstop is killed, the directory lasts until that one exits.
    pub(super) fn keepalive(&self) -> Option<PipeWriter> {
        self.remover.as_ref()?.try_clone().ok()
    }

    /// Lets the directory outlast this value, until every [`Self::keepalive`] is closed.
    pub(super) fn leave_to_remover(&self) {
        self.is_left_to_remover.store(self.remover.is_some(), Ordering::Relaxed);
    }
}

impl Drop for PrivateDir {
    fn drop(&mut self) {
        if !*self.is_left_to_remover.get_mut() {
            drop(fs::remove_dir_all(&self.path));
        }
    }
}

fn start_remover(path: &Path, lock: &File) -> io::Result<PipeWriter> {
    let (input, pipe) = io::pipe()?;
    let mut shell = process::command("/bin/sh");
    shell.args(["-c", REMOVER_SCRIPT]).arg(path);
    // The shell prints nothing. It has the directory only so that the lock lasts as long as it does.
    shell.stdin(input).stdout(lock.try_clone()?).stderr(Stdio::null());
    shell.kill_on_drop(false).process_group(0).spawn()?;
    Ok(pipe)
}

/// Removes the directories whose remover was killed too, as by a power loss.
fn remove_abandoned(parent: &Path) {
    let user = rustix::process::geteuid().as_raw();
    for entry in fs::read_dir(parent).into_iter().flatten().flatten() {
        let is_own = entry.file_name().to_string_lossy().starts_with(PREFIX)
            && entry.metadata().is_ok_and(|found| found.is_dir() && found.uid() == user);
        if !is_own {
            continue;
        }

        let path = entry.path();
        // An empty one may be so new that it is not locked yet.
        let has_files = fs::read_dir(&path).is_ok_and(|mut files| files.next().is_some());
        if has_files && File::open(&path).is_ok_and(|directory| directory.try_lock().is_ok()) {
            drop(fs::remove_dir_all(path));
        }
    }
}
