//! Copies a file to another directory, flushing and verifying it like any other stored file.

use super::{OP, Progress, SourceFile, VerifiedCopy};
use crate::input_file;
use crate::store::part::{PartFile, sidecar_path};
use crate::store::verify::{Checksum, Verifier as _};
use crate::{Error, Result};
use pitstop_domain::FailureKind;
use std::path::Path;
use tokio::io::AsyncReadExt;

/// Copies a file and its sidecar into `dir`. An identical existing copy is accepted, and any other file with
/// a sidecar is never overwritten.
pub(super) async fn copy(
    source: &SourceFile<'_>,
    dir: &Path,
    progress: Progress<'_>,
) -> Result<VerifiedCopy> {
    let local_error = |error| source.io_error(error);
    let size = source.expected.size;
    let target = dir.join(&source.name);
    if let Ok(existing) = input_file::read(&sidecar_path(&target), input_file::SIDECAR) {
        let location = target.display().to_string();
        // An earlier attempt may have copied this file. Accept it if it still verifies.
        let parse = |text: &[u8]| serde_json::from_slice::<serde_json::Value>(text).ok();
        let is_same = parse(&existing).is_some_and(|existing| Some(existing) == parse(&source.sidecar));
        if is_same && hash_file(&target).await.map_err(local_error)? == source.expected.sha256 {
            return Ok(VerifiedCopy { location, size });
        }
        let reason = "a different file with that name already exists; not overwriting";
        return Err(Error::new(FailureKind::Conflict, OP, location, reason));
    }

    let mut part = PartFile::create(dir, &source.name).await?;
    part.ensure_free_space(size)?;

    let mut file = tokio::fs::File::open(source.path).await.map_err(local_error)?;
    let mut buffer = vec![0; 1024 * 1024];
    while let count @ 1.. = file.read(&mut buffer).await.map_err(local_error)? {
        part.write(&buffer[..count]).await?;
        progress(part.size().min(size), size.saturating_mul(2));
    }
    source.verify(part.size(), &part.sha256())?;

    let meta: serde_json::Value = serde_json::from_slice(&source.sidecar).unwrap_or_default();
    let (path, _) = part.commit(move |_, _| meta).await?;
    progress(size.saturating_mul(2), size.saturating_mul(2));
    Ok(VerifiedCopy { location: path.display().to_string(), size })
}

/// Computes the hex-encoded SHA-256 digest of a file.
async fn hash_file(path: &Path) -> std::io::Result<String> {
    let mut file = tokio::fs::File::open(path).await?;
    let mut checksum = Checksum::default();
    let mut buffer = vec![0; 1024 * 1024];
    while let count @ 1.. = file.read(&mut buffer).await? {
        checksum.update(&buffer[..count]);
    }
    Ok(checksum.hex())
}
