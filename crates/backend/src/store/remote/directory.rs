//! Copies a file to another directory, flushing and verifying it like any other stored file.

use super::{OP, SourceFile, VerifiedCopy};
use crate::store::part::{PartFile, hex, sidecar_path};
use crate::{Error, Result};
use pitstop_domain::FailureKind;
use ring::digest::{Context, SHA256};
use std::path::Path;
use tokio::io::AsyncReadExt;
use tokio_util::sync::CancellationToken;

/// Copies a file and its sidecar into `dir`. An identical existing copy is accepted, and any other file with a sidecar
/// is never overwritten.
pub(super) async fn copy(
    source: &SourceFile<'_>,
    dir: &Path,
    progress: &(dyn Fn(u64, u64) + Send + Sync),
    cancel: &CancellationToken,
) -> Result<VerifiedCopy> {
    let copying = copy_and_verify(source, dir, progress);
    cancel
        .run_until_cancelled(copying)
        .await
        .unwrap_or_else(|| Err(Error::new(FailureKind::Cancelled, OP, source.path.display(), "cancelled")))
}

async fn copy_and_verify(
    source: &SourceFile<'_>,
    dir: &Path,
    progress: &(dyn Fn(u64, u64) + Send + Sync),
) -> Result<VerifiedCopy> {
    let local_error = |error: std::io::Error| Error::local(OP, source.path.display(), error);
    let size = source.expected.size;
    let target = dir.join(&source.name);
    if let Ok(existing) = tokio::fs::read(sidecar_path(&target)).await {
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
    let (mut hash, mut buffer) = (Context::new(&SHA256), vec![0; 1024 * 1024]);
    loop {
        let count = file.read(&mut buffer).await.map_err(local_error)?;
        if count == 0 {
            break;
        }
        hash.update(&buffer[..count]);
        part.write(&buffer[..count]).await?;
        progress(part.size().min(size), size.saturating_mul(2));
    }
    let sha256 = hex(hash.finish().as_ref());
    if (part.size(), &sha256) != (size, &source.expected.sha256) {
        return Err(source.mismatch_error());
    }
    let meta: serde_json::Value = serde_json::from_slice(&source.sidecar).unwrap_or_default();
    let (path, _) = part.finish(sha256, move |_, _| meta).await?;
    progress(size.saturating_mul(2), size.saturating_mul(2));
    Ok(VerifiedCopy { location: path.display().to_string(), size })
}

/// Computes the hex-encoded SHA-256 digest of a file.
async fn hash_file(path: &Path) -> std::io::Result<String> {
    let mut file = tokio::fs::File::open(path).await?;
    let (mut hash, mut buffer) = (Context::new(&SHA256), vec![0; 1024 * 1024]);
    loop {
        match file.read(&mut buffer).await? {
            0 => return Ok(hex(hash.finish().as_ref())),
            count => hash.update(&buffer[..count]),
        }
    }
}
