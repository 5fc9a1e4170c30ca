//! Finds and removes stored files that exceed the retention count. The last valid snapshot is always kept.

use super::part::{read_sidecar, sidecar};
use super::{ArchiveMeta, Listed, list, verify};
use crate::backend::error::Error;
use crate::domain::change::Change;
use crate::domain::guard::Permit;
use crate::domain::report::FailureKind;
use std::io;
use std::path::{Path, PathBuf};

/// Returns a cluster's snapshots beyond the newest `keep`, newest first. A `keep` of 0 retains all of them.
///
/// `verified` is a snapshot that was just verified. If it is not among the retained snapshots, those are verified until
/// a valid one is found; if none is valid, nothing is returned.
///
/// Files with a missing sidecar or a mismatched size need manual inspection and are neither counted nor returned. The
/// same applies to snapshots taken without quorum, which may hold less data than an older snapshot and must not
/// displace it.
pub fn surplus(
    dir: &Path,
    cluster_id: &str,
    keep: usize,
    good: Option<&Path>,
) -> Result<Vec<PathBuf>, Error> {
    if keep == 0 {
        return Ok(Vec::new());
    }
    let ours = list(dir)?.into_iter().filter_map(|item| match item {
        Listed::Snapshot(file) if file.meta.cluster_id == cluster_id && file.meta.has_quorum => {
            Some(file.path)
        }
        _ => None,
    });
    let ours: Vec<PathBuf> = ours.collect();
    let (stay, go) = ours.split_at(keep.min(ours.len()));
    let is_good = |path: &PathBuf| Some(path.as_path()) == good;
    if go.is_empty() || !(stay.iter().any(is_good) || stay.iter().any(|path| verify(path).is_ok())) {
        return Ok(Vec::new());
    }
    Ok(go.iter().filter(|path| !is_good(path)).cloned().collect())
}

/// Returns a node's archives beyond the newest `keep`. A `keep` of 0 retains all of them.
pub fn surplus_archives(dir: &Path, node: &str, keep: usize) -> Result<Vec<PathBuf>, Error> {
    if keep == 0 {
        return Ok(Vec::new());
    }
    let mut ours = Vec::new();
    for path in files(dir)? {
        if super::seal::is_kind(&path, "tar")
            && let Ok(meta) = read_sidecar::<ArchiveMeta>(&path)
            && meta.node == node
            && path.metadata().is_ok_and(|found| found.len() == meta.size)
        {
            ours.push((meta.taken, path));
        }
    }
    ours.sort_by(|a, b| b.cmp(a));
    Ok(ours.into_iter().skip(keep).map(|(_, path)| path).collect())
}

/// Removes a stored file and then its sidecar, so that a file is never left without one.
pub fn remove(path: &Path, permit: &Permit) -> Result<(), Error> {
    permit.check(&Change::File(format!("remove {}", path.display())))?;
    for path in [path.to_owned(), sidecar(path)] {
        match std::fs::remove_file(&path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(fail(&path, &error)),
            _ => {}
        }
    }
    Ok(())
}

fn files(dir: &Path) -> Result<Vec<PathBuf>, Error> {
    match std::fs::read_dir(dir) {
        Ok(entries) => Ok(entries.filter_map(|entry| Some(entry.ok()?.path())).collect()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        Err(error) => Err(fail(dir, &error)),
    }
}

fn fail(path: &Path, error: &io::Error) -> Error {
    Error::new(FailureKind::Local, "clear up", path.display().to_string(), error.to_string())
}

#[cfg(test)]
mod tests {
    use super::super::list::tests::store;
    use super::*;

    fn spoil(path: &Path) {
        let mut bytes = std::fs::read(path).expect("read");
        bytes[6000] ^= 1;
        std::fs::write(path, bytes).expect("write");
    }

    #[tokio::test]
    async fn the_newest_stay_and_the_last_good_one_always() {
        let dir = tempfile::tempdir().expect("dir");
        let dir = dir.path();
        let mut files = Vec::new();
        for age in 1..=4 {
            files.push(store(dir, &format!("{age}.db"), age).await);
        }
        let gone = |keep, good: Option<&Path>| surplus(dir, "ab", keep, good).expect("surplus");
        assert_eq!(gone(0, None), Vec::<PathBuf>::new(), "0 keeps all");
        assert_eq!(gone(2, None), [files[1].clone(), files[0].clone()]);
        assert_eq!(gone(2, Some(&files[0])), [files[1].clone()], "the good one is old and stays");
        assert_eq!(surplus(dir, "cd", 1, None).expect("surplus"), Vec::<PathBuf>::new(), "another cluster's");
        spoil(&files[3]);
        assert_eq!(gone(2, None).len(), 2, "the third is whole");
        spoil(&files[2]);
        assert_eq!(gone(2, None), Vec::<PathBuf>::new(), "none that would stay is whole");
        assert_eq!(gone(2, Some(&files[1])), Vec::<PathBuf>::new());
    }
}
