//! Finds and removes stored files that exceed the retention count. The last valid snapshot is always kept.

use super::part::{read_sidecar, sidecar_path};
use super::{ArchiveMeta, SnapshotEntry, SnapshotMeta, list, verify};
use crate::{Error, Result};
use pitstop_domain::{Change, Permit};
use std::io;
use std::path::{Path, PathBuf};

/// Returns a cluster's snapshots beyond the newest `keep`, newest first. A `keep` of 0 retains all of them.
///
/// `verified` is a snapshot that was just verified. If it is not among the retained snapshots, those are
/// verified until a valid one is found; if none is valid, nothing is returned.
///
/// Files with a missing sidecar or a mismatched size need manual inspection and are neither counted nor
/// returned. The same applies to snapshots taken without quorum, which may hold less data than an older
/// snapshot and must not displace it.
pub fn surplus_snapshots(
    dir: &Path,
    cluster_id: &str,
    keep: usize,
    verified: Option<&Path>,
) -> Result<Vec<PathBuf>> {
    if keep == 0 {
        return Ok(Vec::new());
    }

    // Clusters whose members have the same addresses have the same ID, and can share the directory.
    let own = verified.and_then(|path| read_sidecar::<SnapshotMeta>(path).ok());
    let is_own = |meta: &SnapshotMeta| {
        meta.cluster_id == cluster_id && own.as_ref().is_none_or(|own| own.is_of_same_etcd(meta))
    };
    let candidates = list(dir)?.into_iter().filter_map(|item| match item {
        SnapshotEntry::Snapshot(file) if is_own(&file.meta) && file.meta.has_quorum => Some(file.path),
        _ => None,
    });

    let candidates: Vec<PathBuf> = candidates.collect();
    let (retained, surplus) = candidates.split_at(keep.min(candidates.len()));
    let is_verified = |path: &PathBuf| Some(path.as_path()) == verified;
    if surplus.is_empty()
        || !(retained.iter().any(is_verified) || retained.iter().any(|path| verify(path).is_ok()))
    {
        return Ok(Vec::new());
    }
    Ok(surplus.iter().filter(|path| !is_verified(path)).cloned().collect())
}

/// Returns a node's archives beyond the newest `keep`. A `keep` of 0 retains all of them.
pub fn surplus_archives(dir: &Path, node: &str, keep: usize) -> Result<Vec<PathBuf>> {
    if keep == 0 {
        return Ok(Vec::new());
    }
    let mut candidates = Vec::new();
    for path in list_files(dir)? {
        if super::encryption::has_extension(&path, "tar")
            && let Ok(meta) = read_sidecar::<ArchiveMeta>(&path)
            && meta.node == node
            && path.metadata().is_ok_and(|metadata| metadata.len() == meta.size)
        {
            candidates.push((meta.taken, path, meta.node_uid));
        }
    }
    candidates.sort_by(|a, b| b.cmp(a));

    // A node of another cluster can have the same name.
    let newest = candidates.first().map(|(.., uid)| uid.clone()).unwrap_or_default();
    candidates.retain(|(.., uid)| uid.is_empty() || *uid == newest);
    Ok(candidates.into_iter().skip(keep).map(|(_, path, _)| path).collect())
}

/// Removes a stored file and then its sidecar, so that a file is never left without one.
pub fn remove(path: &Path, permit: &Permit) -> Result<()> {
    permit.check(&Change::File(format!("remove {}", path.display())))?;
    for path in [path.to_owned(), sidecar_path(path)] {
        if let Err(error) = std::fs::remove_file(&path)
            && error.kind() != io::ErrorKind::NotFound
        {
            return Err(cleanup_error(&path, &error));
        }
    }
    Ok(())
}

fn list_files(dir: &Path) -> Result<Vec<PathBuf>> {
    match std::fs::read_dir(dir) {
        Ok(entries) => Ok(entries.filter_map(|entry| Some(entry.ok()?.path())).collect()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        Err(error) => Err(cleanup_error(dir, &error)),
    }
}

fn cleanup_error(path: &Path, error: &io::Error) -> Error {
    Error::local("clean up", path.display(), error)
}

#[cfg(test)]
mod tests {
    use super::super::list::tests::write_snapshot;
    use super::*;
    use serde_json::json;

    fn corrupt(path: &Path) {
        let mut bytes = std::fs::read(path).expect("read");
        bytes[6000] ^= 1;
        std::fs::write(path, bytes).expect("write");
    }

    #[tokio::test]
    async fn retains_newest_and_last_valid_snapshot() {
        let dir = tempfile::tempdir().expect("dir");
        let dir = dir.path();
        let mut files = Vec::new();
        for age in 1..=4 {
            files.push(write_snapshot(dir, &format!("{age}.db"), age).await);
        }

        let prunable =
            |keep, verified: Option<&Path>| surplus_snapshots(dir, "ab", keep, verified).expect("surplus");
        assert_eq!(prunable(0, None), Vec::<PathBuf>::new(), "0 keeps all");
        assert_eq!(prunable(2, None), [files[1].clone(), files[0].clone()]);
        assert_eq!(prunable(2, Some(&files[0])), [files[1].clone()], "the good one is old and stays");
        assert_eq!(
            surplus_snapshots(dir, "cd", 1, None).expect("surplus"),
            Vec::<PathBuf>::new(),
            "another cluster's"
        );

        corrupt(&files[3]);
        assert_eq!(prunable(2, None).len(), 2, "the third is valid");
        corrupt(&files[2]);
        assert_eq!(prunable(2, None), Vec::<PathBuf>::new(), "no retained snapshot would be valid");
        assert_eq!(prunable(2, Some(&files[1])), Vec::<PathBuf>::new());
    }

    fn edit_sidecar(path: &Path, field: &str, value: serde_json::Value) {
        let mut meta: serde_json::Value = read_sidecar(path).expect("a sidecar");
        meta[field] = value;
        std::fs::write(sidecar_path(path), meta.to_string()).expect("write");
    }

    #[tokio::test]
    async fn snapshot_that_is_not_comparable_is_neither_counted_nor_removed() {
        let member = |uid: &str| json!([{"id": "1", "name": "cp-1", "node": "cp-1", "node_uid": uid, "peer_urls": [], "learner": false}]);
        for (field, value, is_counted) in [
            ("member", json!("cp-2"), true),
            ("has_quorum", json!(false), false),
            ("cluster_id", json!("cd"), false),
            ("cluster_uid", json!("other"), false),
            ("members", member("other"), false),
        ] {
            let dir = tempfile::tempdir().expect("dir");
            let mut files = Vec::new();
            for age in 1..=3 {
                let path = write_snapshot(dir.path(), &format!("{age}.db"), age).await;
                edit_sidecar(&path, "cluster_uid", json!("own"));
                edit_sidecar(&path, "members", member("own"));
                files.push(path);
            }
            edit_sidecar(&files[1], field, value);

            let surplus =
                |keep| surplus_snapshots(dir.path(), "ab", keep, Some(&files[2])).expect("surplus").len();
            assert_eq!([surplus(1), surplus(2)], if is_counted { [2, 1] } else { [1, 0] }, "{field}");
        }
    }

    #[test]
    fn archive_is_removed_only_if_it_is_whole_and_of_the_same_node() {
        for (name, field, value, is_removed) in [
            ("old.tar", "entries", json!(2), true),
            ("old.tar", "node_uid", json!(""), true),
            ("old.tar", "node_uid", json!("of another cluster"), false),
            ("old.tar", "node", json!("cp-2"), false),
            ("old.tar", "size", json!(2), false),
            ("old.txt", "entries", json!(2), false),
        ] {
            let dir = tempfile::tempdir().expect("dir");
            let write = |name: &str, taken: i64| {
                let path = dir.path().join(name);
                let meta = json!({"node": "cp-1", "node_uid": "own", "boot_id": "", "paths": [], "entries": 1,
                    "sha256": "", "size": 1, "taken": taken});
                std::fs::write(&path, "x")
                    .and_then(|()| std::fs::write(sidecar_path(&path), meta.to_string()))
                    .expect("write");
                path
            };
            let old = write(name, 1);
            write("new.tar", 2);
            edit_sidecar(&old, field, value);

            let surplus = |keep| surplus_archives(dir.path(), "cp-1", keep).expect("surplus");
            assert_eq!(surplus(1), if is_removed { vec![old] } else { Vec::new() }, "{name} {field}");
            assert!(surplus(0).is_empty() && surplus(2).is_empty());
        }
    }
}
