//! Uploads backups and prunes old ones.

use super::progress::StreamProgress;
use crate::context::StepContext;
use futures::FutureExt;
use pitstop_backend::Error;
use pitstop_backend::store::{Upload, retention};
use pitstop_domain::base::text::pluralize;
use pitstop_domain::{Change, Failure, FailureKind};
use std::path::{Path, PathBuf};

/// Uploads `file`, verifies the copy and returns a message with its location.
pub(super) async fn upload_file(ctx: &StepContext, upload: &Upload, file: &Path) -> Result<String, Failure> {
    let destination = &upload.destination;
    let name = file.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
    let reporter = StreamProgress::new(ctx, format!("uploading to {destination} and verifying: "));
    let progress = |done, total| reporter.update(done, Some(total));
    let request = upload.copy(file, progress, &ctx.cancel, ctx.permit()).boxed();
    let copied = ctx.apply_change(&Change::File(format!("upload {name} to {destination}")), request).await?;
    Ok(format!("uploaded to {} and verified", copied.location))
}

/// Removes the backups beyond the retention count and returns a summary if any were removed. Errors are only
/// logged.
pub(super) async fn prune(ctx: &StepContext, cluster_id: &str, verified: &Path) -> Option<String> {
    let settings = ctx.settings();
    let dir = settings.backup_dir().to_owned();
    let keep = settings.backup.keep;
    let node = ctx.step.node.clone();

    let cluster = cluster_id.to_owned();
    let verified = verified.to_owned();
    let listing = pitstop_backend::entropy::blocking(move || {
        let mut surplus = retention::surplus_snapshots(&dir, &cluster, keep, Some(&verified))?;
        if let Some(node) = node {
            surplus.extend(retention::surplus_archives(&dir, node.as_str(), keep)?);
        }
        Ok::<Vec<PathBuf>, Error>(surplus)
    });

    let crashed = |error: tokio::task::JoinError| {
        Err(Error::new(FailureKind::Unexpected, "prune", "old snapshots", error.to_string()))
    };
    let expired = match listing.await.unwrap_or_else(crashed) {
        Ok(expired) => expired,
        Err(error) => {
            ctx.warn(format!("old backups were not pruned: {error}")).await;
            return None;
        }
    };

    let mut removed = 0;
    for path in &expired {
        let change = Change::File(format!("remove {} (keeping the newest {keep})", path.display()));
        match ctx.apply_change(&change, async { retention::remove(path, ctx.permit()) }).await {
            Ok(()) => removed += 1,
            Err(error) => ctx.warn(error.to_string()).await,
        }
    }
    (removed > 0).then(|| format!("{} removed", pluralize(removed, "old file")))
}
