//! Gives a local command one kubeconfig file, pinned to the run's context for as long as the command runs.

use super::private_dir::PrivateDir;
use super::run_kubeconfig::{KubeconfigFile, RunKubeconfig};
use crate::kube::TokenRelay;
use crate::{Error, Result};
use pitstop_domain::base::command::CommandTarget;
use std::sync::Arc;
use tokio::process::Command;

/// The kubeconfig of one command. Outside a run, dropping it removes the file.
#[derive(Default)]
#[must_use = "the command loses its kubeconfig when this is dropped"]
pub struct CommandKubeconfig {
    relay: Option<TokenRelay>,
    /// `None` in a pod, which has no kubeconfig and only one cluster.
    file: Option<Box<KubeconfigFile>>,
    run: Arc<RunKubeconfig>,
}

impl CommandKubeconfig {
    /// Writes the file for `target`, and points `command` at it.
    pub fn attach(command: &mut Command, target: &CommandTarget) -> Result<Self> {
        Self::attach_in(Arc::default(), command, target)
    }

    /// Like [`Self::attach`], with what the earlier commands of `run` have written.
    pub(super) fn attach_in(
        run: Arc<RunKubeconfig>,
        command: &mut Command,
        target: &CommandTarget,
    ) -> Result<Self> {
        let Some(pinned) = &target.pinned_kubeconfig else { return Ok(Self::default()) };
        let file = run.lend(pinned.as_ref(), target.state_dir.as_deref()).map_err(|error| {
            Error::local("write a command's kubeconfig for", &target.context, error)
                .hint("free up disk space, or set XDG_RUNTIME_DIR to a writable directory")
        })?;
        command.env("KUBECONFIG", &file.path);
        Ok(Self { relay: TokenRelay::start(&file.content, &file.path), file: Some(Box::new(file)), run })
    }

    pub(super) fn directory(&self) -> Option<&PrivateDir> {
        self.file.as_ref().map(|file| &file.directory)
    }

    /// Saves the tokens that the command has renewed last, and leaves the file to the run's next command.
    /// Call it once the command has exited.
    pub async fn release(&mut self) {
        if let Some(relay) = self.relay.take() {
            relay.finish().await;
        }
        if let Some(file) = self.file.take() {
            self.run.take_back(*file);
        }
    }
}
