//! Gives a local command one kubeconfig file, pinned to the run's context for as long as the command runs.

use super::private_dir::PrivateDir;
use crate::kube::TokenRelay;
use crate::{Error, Result};
use pitstop_domain::base::command::{CommandTarget, PinnedKubeconfig};
use std::fs::{self, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;
use tokio::process::Command;

const FILE_NAME: &str = "kubeconfig";

/// The kubeconfig of one command. Dropping it removes the file.
#[derive(Default)]
#[must_use = "the command loses its kubeconfig when this is dropped"]
pub struct CommandKubeconfig {
    relay: Option<TokenRelay>,
    /// `None` in a pod, which has no kubeconfig and only one cluster.
    pub(super) directory: Option<PrivateDir>,
}

impl CommandKubeconfig {
    /// Writes the file for `target`, and points `command` at it.
    pub fn attach(command: &mut Command, target: &CommandTarget) -> Result<Self> {
        let Some(pinned) = &target.pinned_kubeconfig else { return Ok(Self::default()) };
        if let Some(state_dir) = &target.state_dir {
            remove_released_links(state_dir);
        }

        Self::write(command, pinned.as_ref(), target.state_dir.as_deref()).map_err(|error| {
            Error::local("write a command's kubeconfig for", &target.context, error)
                .hint("free up disk space, or set XDG_RUNTIME_DIR to a writable directory")
        })
    }

    fn write(
        command: &mut Command,
        pinned: &dyn PinnedKubeconfig,
        state_dir: Option<&Path>,
    ) -> io::Result<Self> {
        let document = pinned.document()?;
        let directory = PrivateDir::create(state_dir)?;
        let path = directory.path().join(FILE_NAME);
        let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&path)?;
        file.write_all(format!("{document:#}\n").as_bytes())?;

        command.env("KUBECONFIG", &path);
        Ok(Self { relay: TokenRelay::start(&document, &path), directory: Some(directory) })
    }

    /// Saves the tokens that the command has renewed last. Call it once the command has exited.
    pub async fn save_tokens(&mut self) {
        if let Some(relay) = self.relay.take() {
            relay.finish().await;
        }
    }
}

/// Removes the links to the user's kubeconfig directory that version 0.5.0 left in the state directory.
///
/// The plain files beside them hold no credentials, and a running command of that version may need one.
fn remove_released_links(state_dir: &Path) {
    for entry in fs::read_dir(state_dir.join("kubeconfigs")).into_iter().flatten().flatten() {
        if entry.file_name().to_string_lossy().ends_with(':') {
            // This does not follow links.
            drop(fs::remove_dir_all(entry.path()));
        }
    }
}
