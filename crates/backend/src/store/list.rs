//! Lists the snapshots in a directory.

use super::part::read_sidecar;
use super::{SnapshotFile, SnapshotMeta, verify};
use crate::{Error, Result};
use std::io;
use std::path::{Path, PathBuf};

/// A snapshot file in the directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SnapshotEntry {
    /// A snapshot whose size matches its sidecar. Its contents have not been verified.
    Snapshot(Box<SnapshotFile>),
    /// A file that cannot be trusted, with the reason.
    Invalid(PathBuf, String),
}

impl SnapshotEntry {
    fn from_file(path: PathBuf, size: u64) -> Self {
        match read_sidecar::<SnapshotMeta>(&path) {
            Ok(meta) if meta.size == size => Self::Snapshot(Box::new(SnapshotFile { path, meta })),
            Ok(meta) => {
                Self::Invalid(path, format!("is {size} bytes, but its metadata file specifies {}", meta.size))
            }
            Err(reason) => Self::Invalid(path, reason),
        }
    }
}

/// Lists the snapshots in `dir`, newest first, followed by invalid files. Partial (`.part`) files are
/// skipped, and a missing directory is treated as empty.
pub fn list(dir: &Path) -> Result<Vec<SnapshotEntry>> {
    let fail = |error: io::Error| Error::local("list", dir.display(), error);
    let entries = match std::fs::read_dir(dir) {
        Ok(entries) => entries,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(error) => return Err(fail(error)),
    };

    let mut listed = Vec::new();
    for entry in entries {
        let path = entry.map_err(fail)?.path();
        if !super::encryption::has_extension(&path, "db") {
            continue;
        }
        match path.metadata() {
            Ok(meta) if meta.is_file() => listed.push(SnapshotEntry::from_file(path, meta.len())),
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(fail(error)),
            _ => {}
        }
    }

    listed.sort_by_key(|item| match item {
        SnapshotEntry::Snapshot(file) => (0, std::cmp::Reverse(file.meta.taken), file.path.clone()),
        SnapshotEntry::Invalid(path, _) => {
            (1, std::cmp::Reverse(pitstop_domain::base::time::Stamp::default()), path.clone())
        }
    });
    Ok(listed)
}

/// Returns the newest snapshot that passes verification, limited to `cluster_id` if given.
///
/// This blocks while it reads entire files, so do not call it on a thread that must stay responsive.
pub fn newest_verified(dir: &Path, cluster_id: Option<&str>) -> Result<Option<SnapshotFile>> {
    let files = list(dir)?.into_iter().filter_map(|item| match item {
        SnapshotEntry::Snapshot(file) if cluster_id.is_none_or(|id| id == file.meta.cluster_id) => {
            Some(file.path)
        }
        _ => None,
    });
    Ok(files.into_iter().find_map(|path| verify(&path).ok()))
}

#[cfg(test)]
pub(super) mod tests {
    use super::super::part::PartFile;
    use super::super::verify::tests::snapshot;
    use super::*;
    use crate::store::verify::{self, Verifier as _};
    use pitstop_domain::base::time::Stamp;

    pub(in super::super) async fn write_snapshot(dir: &Path, name: &str, taken: i64) -> PathBuf {
        let mut part = PartFile::create(dir, name).await.expect("create");
        let bytes = snapshot(3);
        part.write(&bytes).await.expect("write");
        let mut check = Box::new(verify::SnapshotVerifier::default());
        check.update(&bytes);

        let sha256 = check.finish().expect("whole");
        let describe = |size, sha256| SnapshotMeta {
            cluster_id: "ab".into(),
            cluster_uid: String::new(),
            context: String::new(),
            revision: 1,
            version: "3.5.21".into(),
            sha256,
            member: "cp-1".into(),
            size,
            taken: Stamp(taken),
            has_quorum: true,
            members: Vec::new(),
            place: None,
            sealed: None,
        };
        part.finish(sha256, describe).await.expect("finish").0
    }

    #[tokio::test]
    async fn finds_newest_valid_snapshot() {
        let dir = tempfile::tempdir().expect("dir");
        let dir = dir.path();
        let old = write_snapshot(dir, "old.db", 1).await;
        let new = write_snapshot(dir, "new.db", 2).await;
        std::fs::write(dir.join("late.db.part"), "x").expect("write");
        std::fs::write(dir.join("bare.db"), "x").expect("write");
        let listed = list(dir).expect("list");
        let names: Vec<_> = listed
            .iter()
            .map(|item| match item {
                SnapshotEntry::Snapshot(file) => file.path.clone(),
                SnapshotEntry::Invalid(path, _) => path.clone(),
            })
            .collect();
        assert_eq!(names, [new.clone(), old.clone(), dir.join("bare.db")]);
        assert_eq!(newest_verified(dir, Some("ab")).expect("read").map(|file| file.path), Some(new.clone()));
        assert_eq!(newest_verified(dir, Some("cd")).expect("read"), None);

        let mut bytes = std::fs::read(&new).expect("read");
        bytes[6000] ^= 1;
        std::fs::write(&new, bytes).expect("write");
        assert!(verify(&new).expect_err("changed").to_string().contains("corrupted in transit"));
        assert_eq!(newest_verified(dir, None).expect("read").map(|file| file.path), Some(old));
    }

    #[test]
    fn treats_missing_directory_as_empty() {
        assert_eq!(list(Path::new("/nonexistent/snapshots")).expect("list"), []);
    }
}
