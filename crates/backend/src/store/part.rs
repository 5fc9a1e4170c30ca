//! Atomic file creation. Data is written to an owner-only `.part` file, which is renamed on success and
//! removed on failure.

use super::verify::{Checksum, Verifier};
use super::writer::Writer;
use crate::input_file;
use crate::state_file::{create_private_dir, with_suffix};
use crate::{Error, Result};
use pitstop_domain::base::text::format_bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

const RESERVED_BYTES: u64 = 16 * 1024 * 1024;
const READBACK_MISMATCH: &str = "data read back from disk differs from what was written";

/// A file that is being written. Dropping it before `finish` removes it.
pub(crate) struct PartFile {
    path: PathBuf,
    file: Writer,
    size: u64,
    /// The digest of the data written. It is not computed if a verifier checks the content instead.
    written: Option<Checksum>,
    cleanup: RemoveOnDrop,
    lock: std::fs::File,
}

/// A guard that removes a file when dropped, unless `keep` was called.
struct RemoveOnDrop(Option<PathBuf>);

impl RemoveOnDrop {
    fn keep(mut self) {
        self.0 = None;
    }
}

impl Drop for RemoveOnDrop {
    fn drop(&mut self) {
        if let Some(path) = &self.0 {
            // Errors are ignored: a stray `.part` file is never mistaken for a complete one.
            let _ = std::fs::remove_file(path);
        }
    }
}

fn write_error(path: &Path, error: impl std::fmt::Display) -> Error {
    Error::local("write", path.display(), error)
}

/// Returns the path of the metadata sidecar for `path`.
pub(crate) fn sidecar_path(path: &Path) -> PathBuf {
    with_suffix(path, ".json")
}

/// Reads and parses the sidecar of a stored file. The error is a message about that file.
pub(super) fn read_sidecar<M: DeserializeOwned>(path: &Path) -> Result<M, String> {
    let text = input_file::read(&sidecar_path(path), input_file::SIDECAR)
        .map_err(|error| format!("metadata file: {error}"))?;
    serde_json::from_slice(&text).map_err(|error| format!("metadata file: {error}"))
}

/// Creates an owner-only file that stays locked while it is open, which protects it from
/// `remove_stale_parts`.
fn create_private(path: &Path) -> io::Result<std::fs::File> {
    let mut options = std::fs::OpenOptions::new();
    options.read(true).write(true).create_new(true).mode(0o600);
    loop {
        let file = options.open(path)?;
        // Another process may be removing this file as stale. Wait for its lock, then check that the file
        // still exists. Without lock support, nothing is removed as stale.
        let _ = file.lock();
        let is_linked = file.metadata()?.nlink() > 0;
        if is_linked {
            return Ok(file);
        }
    }
}

/// Creates a `.part` file for the first unused name: `target` itself or a numbered variant.
fn create_unique(target: &Path) -> io::Result<(PathBuf, std::fs::File)> {
    for number in 1..=9 {
        let path = numbered_path(target, number);
        if [path.clone(), sidecar_path(&path)].iter().any(|path| path.symlink_metadata().is_ok()) {
            continue;
        }
        match create_private(&with_suffix(&path, ".part")) {
            Ok(file) => return Ok((path, file)),
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
            Err(error) => return Err(error),
        }
    }
    Err(io::Error::new(io::ErrorKind::AlreadyExists, "already exists; not overwriting"))
}

/// Adds a number to a file name, giving `a.db`, `a-2.db`, `a-3.db` and so on.
fn numbered_path(path: &Path, number: u32) -> PathBuf {
    if number == 1 {
        return path.to_owned();
    }
    let plain = super::encryption::plaintext_path(path);
    let mut name = plain.file_stem().unwrap_or_default().to_owned();
    name.push(format!("-{number}"));
    let outer = (plain != path).then_some(std::ffi::OsStr::new(super::encryption::ENCRYPTED_EXTENSION));
    for extension in plain.extension().into_iter().chain(outer) {
        name.push(".");
        name.push(extension);
    }
    path.with_file_name(name)
}

/// Returns whether `path` still refers to `file` rather than to another file that replaced it.
fn is_same_file(file: &std::fs::File, path: &Path) -> bool {
    let identity = |meta: std::fs::Metadata| (meta.dev(), meta.ino());
    match (file.metadata(), path.symlink_metadata()) {
        (Ok(open), Ok(at_path)) => identity(open) == identity(at_path),
        _ => false,
    }
}

/// Removes the unlocked `.part` files in `dir` whose names start with `kind`.
fn remove_stale_parts(dir: &Path, kind: &str) {
    let Ok(entries) = std::fs::read_dir(dir) else { return };
    for path in entries.filter_map(|entry| Some(entry.ok()?.path())) {
        let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        if !name.starts_with(kind) || path.extension().is_none_or(|extension| extension != "part") {
            continue;
        }
        let Ok(file) = std::fs::OpenOptions::new().write(true).open(&path) else { continue };
        if file.try_lock().is_ok() && is_same_file(&file, &path) {
            tracing::info!("removing {}, left by a killed process", path.display());
            let _ = std::fs::remove_file(&path);
        }
    }
}

impl PartFile {
    /// Starts writing `dir/name`, creating the directory with owner-only access if needed.
    ///
    /// An existing file, complete or partial, is never overwritten; the new name gets a number instead. Stale
    /// partial files of the same kind (`KIND-STAMP.EXTENSION`) left by a killed process are removed.
    pub(crate) async fn create(dir: &Path, name: &str) -> Result<Self> {
        let part = Self::create_with_verifier(dir, name, Box::new(Checksum::default())).await?;
        Ok(Self { written: Some(Checksum::default()), ..part })
    }

    /// Starts writing `dir/name` as `create` does, checking the data read back from disk with `verifier`.
    pub(crate) async fn create_with_verifier(
        dir: &Path,
        name: &str,
        verifier: Box<dyn Verifier>,
    ) -> Result<Self> {
        let target = dir.join(name);
        let kind = name.rsplit_once('-').map_or(name, |(kind, _)| kind);
        let dir = dir.to_owned();
        let kind = kind.to_owned();
        let requested = target.clone();
        let (path, file, lock) = run_blocking(&target, move || {
            create_private_dir(&dir)?;
            remove_stale_parts(&dir, &kind);
            let (path, file) = create_unique(&requested)?;
            let lock = file.try_clone()?;
            Ok((path, file, lock))
        })
        .await?;
        let cleanup = RemoveOnDrop(Some(with_suffix(&path, ".part")));
        Ok(Self { path, file: Writer::new(file, verifier), size: 0, written: None, cleanup, lock })
    }

    /// Fails unless the disk has `size` bytes free in addition to `RESERVED_BYTES`.
    pub(crate) fn ensure_free_space(&self, size: u64) -> Result<()> {
        let dir = self.path.parent().unwrap_or(Path::new("."));
        let stats = rustix::fs::statvfs(dir).map_err(|error| write_error(dir, error))?;
        let free = stats.f_bavail.saturating_mul(stats.f_frsize);
        let needed = size.saturating_add(RESERVED_BYTES);
        if free >= needed {
            return Ok(());
        }
        let needed = format_bytes(needed);
        let free = format_bytes(free);
        let message = format!("{needed} required, only {free} free in {}", dir.display());
        Err(Error::local("write", self.path.display(), message)
            .hint("free up space, or use another directory"))
    }

    /// Appends `bytes` to the file.
    pub(crate) async fn write(&mut self, bytes: &[u8]) -> Result<()> {
        self.size += bytes.len() as u64;
        self.written.iter_mut().for_each(|checksum| checksum.update(bytes));
        self.file.write(bytes).await.map_err(|error| write_error(&self.path, error))
    }

    /// Returns the number of bytes written so far.
    pub(crate) fn size(&self) -> u64 {
        self.size
    }

    /// Flushes the file and finishes reading it back. Fails if the size read differs from the size written.
    pub(crate) async fn close(self) -> Result<WrittenFile> {
        let Self { path, file, size, cleanup, lock, .. } = self;
        let (read, verdict) = file.finish().await.map_err(|error| write_error(&path, error))?;
        if read != size {
            return Err(write_error(&path, READBACK_MISMATCH));
        }
        Ok(WrittenFile { path, size, verdict, cleanup, lock })
    }

    /// Closes the file and publishes it, provided that the data read back equals the data written.
    pub(crate) async fn commit<M: Serialize>(
        self,
        describe: impl FnOnce(u64, String) -> M,
    ) -> Result<(PathBuf, M)> {
        let sha256 = self.sha256();
        self.finish(sha256, describe).await
    }

    /// Returns the hex-encoded SHA-256 digest of the data written so far. It is empty if there is a custom
    /// verifier.
    pub(crate) fn sha256(&self) -> String {
        self.written.as_ref().map(Checksum::hex).unwrap_or_default()
    }

    /// Closes the file and publishes it, provided that the data read back has the hex-encoded digest
    /// `sha256`.
    pub(crate) async fn finish<M: Serialize>(
        self,
        sha256: String,
        describe: impl FnOnce(u64, String) -> M,
    ) -> Result<(PathBuf, M)> {
        let written = self.close().await?;
        if written.verdict.as_ref() != Ok(&sha256) {
            return Err(write_error(&written.path, READBACK_MISMATCH));
        }
        written.publish(sha256, describe).await
    }
}

/// A file that has been flushed and read back but not yet renamed. Dropping it removes it.
pub(crate) struct WrittenFile {
    path: PathBuf,
    size: u64,
    /// The hex-encoded SHA-256 digest of the data read back, or the verification error.
    pub(crate) verdict: Result<String, String>,
    cleanup: RemoveOnDrop,
    lock: std::fs::File,
}

impl WrittenFile {
    /// Writes the sidecar and renames the file to its final name. `describe` builds the sidecar's metadata
    /// from the file's size and digest.
    pub(crate) async fn publish<M: Serialize>(
        self,
        sha256: String,
        describe: impl FnOnce(u64, String) -> M,
    ) -> Result<(PathBuf, M)> {
        let meta = describe(self.size, sha256);
        let text = serde_json::to_vec_pretty(&meta).map_err(|error| write_error(&self.path, error))?;
        let target = self.path.clone();
        run_blocking(&self.path, move || publish(&target, &text)).await?;
        drop(self.lock);
        self.cleanup.keep();
        Ok((self.path, meta))
    }
}

async fn run_blocking<T: Send + 'static>(
    path: &Path,
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> Result<T> {
    let joined = crate::entropy::blocking(work).await;
    joined.map_err(|error| write_error(path, error))?.map_err(|error| write_error(path, error))
}

/// Renames the sidecar and then the file into place, so that a published file always has a sidecar.
fn publish(path: &Path, meta: &[u8]) -> io::Result<()> {
    let part = with_suffix(path, ".part");
    let sidecar = sidecar_path(path);
    let sidecar_part = with_suffix(&sidecar, ".part");
    let mut file = create_private(&sidecar_part)?;
    let cleanup = RemoveOnDrop(Some(sidecar_part.clone()));
    file.write_all(meta)?;
    file.write_all(b"\n")?;
    file.sync_all()?;

    // No other pitstop process writes these names, because the `.part` file was created exclusively and is
    // locked.
    std::fs::rename(&sidecar_part, &sidecar)?;
    cleanup.keep();

    let sidecar_cleanup = RemoveOnDrop(Some(sidecar));
    std::fs::rename(&part, path)?;

    let file_cleanup = RemoveOnDrop(Some(path.to_owned()));
    std::fs::File::open(path.parent().unwrap_or(Path::new(".")))?.sync_all()?;
    sidecar_cleanup.keep();
    file_cleanup.keep();
    Ok(())
}

/// Encodes `bytes` as lowercase hexadecimal.
pub(crate) fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;
    use std::time::Duration;

    fn sha256(bytes: &[u8]) -> String {
        hex(ring::digest::digest(&ring::digest::SHA256, bytes).as_ref())
    }

    fn file_names(dir: &Path) -> Vec<String> {
        let mut names: Vec<String> = std::fs::read_dir(dir)
            .expect("directory")
            .map(|entry| entry.expect("entry").file_name().to_string_lossy().into_owned())
            .collect();
        names.sort();
        names
    }

    #[tokio::test]
    async fn finished_file_is_private_and_has_sidecar() {
        let dir = tempfile::tempdir().expect("dir");
        let into = dir.path().join("deep/snapshots");
        let mut part = PartFile::create(&into, "a.db").await.expect("create");
        part.write(b"hello ").await.expect("write");
        part.write(b"world").await.expect("write");
        assert_eq!(file_names(&into), ["a.db.part"]);

        let (path, meta) = part
            .finish(sha256(b"hello world"), |size, sha| format!("{size} {}", &sha[..8]))
            .await
            .expect("finish");

        assert_eq!(file_names(&into), ["a.db", "a.db.json"]);
        assert_eq!(meta, "11 b94d27b9");
        assert_eq!(std::fs::read(&path).expect("read"), b"hello world");

        for path in [path.clone(), sidecar_path(&path)] {
            assert_eq!(path.metadata().expect("meta").permissions().mode() & 0o777, 0o600);
        }
        assert_eq!(into.metadata().expect("meta").permissions().mode() & 0o777, 0o700);
    }

    #[tokio::test]
    async fn removes_unfinished_file_on_drop() {
        let dir = tempfile::tempdir().expect("dir");
        let mut part = PartFile::create(dir.path(), "a.db").await.expect("create");
        part.write(&[7; 3000]).await.expect("write");
        drop(part);
        assert!(file_names(dir.path()).is_empty());
    }

    #[tokio::test]
    async fn never_overwrites_existing_files() {
        let dir = tempfile::tempdir().expect("dir");
        std::fs::write(dir.path().join("a.db"), "old").expect("write");
        let second = PartFile::create(dir.path(), "a.db").await.expect("another name");
        let third = PartFile::create(dir.path(), "a.db").await.expect("a third one");
        assert_eq!(file_names(dir.path()), ["a-2.db.part", "a-3.db.part", "a.db"]);
        assert_eq!(std::fs::read(dir.path().join("a.db")).expect("read"), b"old");
        drop((second, third));
        assert_eq!(file_names(dir.path()), ["a.db"]);
    }

    #[tokio::test]
    async fn removes_stale_parts_but_not_active_ones() {
        let dir = tempfile::tempdir().expect("dir");
        for name in ["etcd-c1-20260101T000000Z.db.part", "other-20260101T000000Z.tar.part"] {
            std::fs::write(dir.path().join(name), "half").expect("write");
        }

        let alive = PartFile::create(dir.path(), "etcd-c1-20260101T000001Z.db").await.expect("create");
        let next = PartFile::create(dir.path(), "etcd-c1-20260101T000002Z.db").await.expect("create");
        assert_eq!(
            file_names(dir.path()),
            [
                "etcd-c1-20260101T000001Z.db.part",
                "etcd-c1-20260101T000002Z.db.part",
                "other-20260101T000000Z.tar.part"
            ]
        );

        let (path, _) = alive.finish(sha256(b""), |size, _| size).await.expect("finish");
        assert!(path.exists(), "the file was not removed");
        drop(next);
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn concurrent_writers_keep_each_others_parts() {
        let dir = tempfile::tempdir().expect("dir");
        let write_file = async |number: usize| {
            let mut part =
                PartFile::create(dir.path(), &format!("etcd-c1-{number}.db")).await.expect("create");
            part.write(b"x").await.expect("write");
            part.finish(sha256(b"x"), |size, _| size).await.expect("finish").0
        };
        for round in 0..20 {
            let files = futures::future::join_all((0..8).map(|number| write_file(round * 8 + number))).await;
            assert!(files.iter().all(|file| file.exists()));
        }
    }

    #[test]
    fn detects_replaced_file_at_same_path() {
        let dir = tempfile::tempdir().expect("dir");
        let path = dir.path().join("a.db.part");
        let old = create_private(&path).expect("create");
        assert!(is_same_file(&old, &path));
        std::fs::remove_file(&path).expect("remove");
        assert!(!is_same_file(&old, &path));
        let new = create_private(&path).expect("create again");
        assert!(!is_same_file(&old, &path) && is_same_file(&new, &path));
    }

    #[tokio::test]
    async fn detects_corruption_on_disk() {
        let dir = tempfile::tempdir().expect("dir");
        let mut part = PartFile::create(dir.path(), "a.db").await.expect("create");
        let contents = vec![7; 1024 * 1024];
        let path = dir.path().join("a.db.part");
        part.write(&contents).await.expect("write");
        while path.metadata().expect("meta").len() < contents.len() as u64 {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }

        std::fs::OpenOptions::new()
            .write(true)
            .open(&path)
            .expect("open")
            .write_all(b"trash")
            .expect("write");

        let error = part.finish(sha256(&contents), |size, _| size).await.expect_err("changed");
        assert!(error.to_string().contains("differs from what was written"), "{error}");
        assert!(file_names(dir.path()).is_empty());
    }

    #[tokio::test]
    async fn reports_insufficient_disk_space() {
        let dir = tempfile::tempdir().expect("dir");
        let part = PartFile::create(dir.path(), "a.db").await.expect("create");
        part.ensure_free_space(1).expect("enough space");
        let error = part.ensure_free_space(u64::MAX / 2).expect_err("no space");
        assert!(error.to_string().contains(" free in "), "{error}");
    }
}
