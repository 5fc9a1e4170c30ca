//! Saves the manifest of an unmanaged pod before it is evicted, so that a user can recreate it.

use crate::context::StepContext;
use pitstop_backend::Error;
use pitstop_domain::run::progress::note::NoteTopic;
use pitstop_domain::{Failure, FailureKind, PodKey, cmd};
use std::fs::{OpenOptions, create_dir_all};
use std::io::{ErrorKind, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

/// Saves a pod's manifest in the state directory and logs how to recreate the pod.
///
/// A failure only logs a warning, because the user accepted losing the pod with `--force`.
pub(super) async fn save(ctx: &StepContext, key: &PodKey) {
    let file = manifest_path(ctx, key);
    if file.exists() {
        return;
    }

    let saved = match ctx.cluster().fetch_manifest(key).await {
        Ok(manifest) => {
            write_private_file(&file, &manifest.text).map(|()| manifest.redacted).map_err(|error| {
                Error::new(FailureKind::Local, "write", file.display().to_string(), error.to_string())
            })
        }
        Err(error) => Err(error),
    };

    let create = cmd!("kubectl create -f {}", file.display());
    match saved {
        Ok(missing) if missing.is_empty() => {
            let text = format!("{key} will not be recreated; to recreate it, run {create}");
            ctx.shared.events.note_about(ctx.index, NoteTopic::SavedManifest(key.clone()), text).await;
        }
        Ok(missing) => {
            let missing = missing.join(", ");
            let message = format!(
                "{key} will not be recreated; its manifest was saved without possible secrets ({missing})"
            );
            ctx.warn(format!("{message}; restore those values, then run {create}")).await;
        }
        Err(error) => {
            ctx.warn(format!("could not save the manifest of {key}: {}", Failure::from(error).to_line()))
                .await;
        }
    }
}

fn manifest_path(ctx: &StepContext, key: &PodKey) -> PathBuf {
    let directory = ctx.settings().state_dir.join("manifests").join(ctx.shared.run.as_str());
    directory.join(format!("{}.{}.json", key.namespace, key.name))
}

fn write_private_file(path: &Path, text: &str) -> std::io::Result<()> {
    create_dir_all(path.parent().ok_or(ErrorKind::InvalidInput)?)?;
    let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?;
    file.write_all(text.as_bytes())
}
