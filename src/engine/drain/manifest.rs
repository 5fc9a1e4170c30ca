//! Saves the manifest of an unmanaged pod before it is evicted, so that a user can recreate it.

use crate::backend::error::Error;
use crate::domain::ids::PodKey;
use crate::domain::report::{FailureKind, Report};

use crate::engine::job::Job;
use std::fs::{OpenOptions, create_dir_all};
use std::io::{ErrorKind, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

/// Saves a pod's manifest in the state directory and logs how to recreate the pod.
///
/// A failure only logs a warning, because the user accepted losing the pod with `--force`.
pub(super) async fn keep(job: &Job, key: &PodKey) {
    let place = place(job, key);
    if place.exists() {
        return;
    }
    let kept = match job.backends().cluster.manifest(key).await {
        Ok(manifest) => write(&place, &manifest.text).map(|()| manifest.missing).map_err(|error| {
            Error::new(FailureKind::Local, "write", place.display().to_string(), error.to_string())
        }),
        Err(error) => Err(error),
    };
    let create = crate::cmd!("kubectl create -f {}", place.display());
    match kept {
        Ok(missing) if missing.is_empty() => {
            job.note(format!("{key} will not come back; to create it again: {create}")).await;
        }
        Ok(missing) => {
            let missing = missing.join(", ");
            let words = format!(
                "nothing creates {key} again; its manifest is kept without what may be secret ({missing})"
            );
            job.warn(format!("{words}: put that in first, then {create}")).await;
        }
        Err(error) => {
            job.warn(format!("the manifest of {key} is not kept: {}", Report::from(error).line())).await;
        }
    }
}

fn place(job: &Job, key: &PodKey) -> PathBuf {
    let run = job.shared.run.as_str();
    let name = format!("{}.{}.json", key.namespace, key.name);
    job.backends().settings.state_dir.join("manifests").join(run).join(name)
}

fn write(path: &Path, text: &str) -> std::io::Result<()> {
    create_dir_all(path.parent().ok_or(ErrorKind::InvalidInput)?)?;
    let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?;
    file.write_all(text.as_bytes())
}
