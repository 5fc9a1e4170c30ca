//! Writes files and directories that only their owner can read. All functions block.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, BufWriter, Write};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

/// Creates a directory and its missing parents with mode 0700. Existing directories keep their mode.
pub fn create_private_dir(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)
}

/// Creates or replaces a file atomically, with mode 0600. Its directory must exist.
///
/// `write` fills a temporary file, `PATH.PID`, which is synced to disk and then renamed. On an error the
/// temporary file is removed and `path` is unchanged. Two threads must not write the same path at the same
/// time.
pub fn write_atomic(path: &Path, write: impl FnOnce(&mut dyn Write) -> io::Result<()>) -> io::Result<()> {
    let temporary = with_suffix(path, &format!(".{}", std::process::id()));
    // a killed process with the same ID may have left one; `create_new` then refuses to follow a symlink
    drop(fs::remove_file(&temporary));
    let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&temporary)?;
    let mut out = BufWriter::new(&file);
    write(&mut out)
        .and_then(|()| out.flush())
        .and_then(|()| file.sync_all())
        .and_then(|()| fs::rename(&temporary, path))
        .inspect_err(|_| drop(fs::remove_file(&temporary)))?;
    // makes the rename durable; not every file system can sync a directory
    drop(File::open(path.with_file_name(".")).and_then(|directory| directory.sync_all()));
    Ok(())
}

/// Appends `suffix` to the file name, keeping any extension.
pub(crate) fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    PathBuf::from(name)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt as _;

    #[test]
    fn replaces_a_file_completely_or_not_at_all() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("state.json");
        fs::write(&path, "old").unwrap();
        fs::write(with_suffix(&path, &format!(".{}", std::process::id())), "stale").unwrap();

        write_atomic(&path, |out| out.write_all(b"new")).unwrap();
        assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o600);

        let failed =
            write_atomic(&path, |out| out.write_all(b"half").and(Err(io::Error::other("disk full"))));
        assert_eq!(failed.unwrap_err().to_string(), "disk full");
        assert_eq!(fs::read_to_string(&path).unwrap(), "new");
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1, "no temporary file is left");
    }
}
