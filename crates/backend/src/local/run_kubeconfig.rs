//! The private kubeconfig that the commands of one run share.
//!
//! Commands that run one after another get the same file. Concurrent ones get a file each, because kubectl
//! fails on a locked file, and one command's `use-context` would redirect the other.

use super::kubeconfig_edits::Edits;
use super::private_dir::PrivateDir;
use crate::kube::read_kubeconfig_document;
use crate::state_file::write_atomic;
use parking_lot::Mutex;
use pitstop_domain::base::command::PinnedKubeconfig;
use serde_json::Value;
use std::io;
use std::path::{Path, PathBuf};

/// Dropping it removes the files.
#[derive(Default)]
pub struct RunKubeconfig(Mutex<State>);

#[derive(Default)]
struct State {
    /// The files of commands that have exited, in that order.
    idle: Vec<KubeconfigFile>,
    edits: Edits,
}

pub(super) struct KubeconfigFile {
    pub directory: PrivateDir,
    pub path: PathBuf,
    /// What pitstop has last written or read.
    pub content: Value,
    /// The user's kubeconfig at the time of the write.
    original: Value,
}

impl RunKubeconfig {
    /// Returns a file that no other command is using, with the user's kubeconfig and the run's edits.
    pub(super) fn lend(
        &self,
        pinned: &dyn PinnedKubeconfig,
        state_dir: Option<&Path>,
    ) -> io::Result<KubeconfigFile> {
        let original = pinned.document()?;
        let mut state = self.0.lock();
        state.collect_edits();
        let content = state.edits.apply(&original);

        // A cleaner of temporary files may have removed the directory during a long run.
        let directory = match state.idle.pop() {
            Some(file) if file.directory.is_intact() => file.directory,
            _ => PrivateDir::create(state_dir)?,
        };
        let path = directory.path().join("kubeconfig");
        // A killed kubectl leaves its lock behind.
        drop(std::fs::remove_file(path.with_extension("lock")));
        // A background process of an earlier command may be reading the file.
        write_atomic(&path, |out| writeln!(out, "{content:#}"))?;
        Ok(KubeconfigFile { directory, path, content, original })
    }

    pub(super) fn take_back(&self, file: KubeconfigFile) {
        self.0.lock().idle.push(file);
    }
}

impl State {
    fn collect_edits(&mut self) {
        for file in &mut self.idle {
            let Some(current) = read_kubeconfig_document(&file.path) else {
                tracing::warn!("ignoring a command's changes to its kubeconfig, which is unreadable");
                continue;
            };
            self.edits.record(&file.original, &file.content, &current);
            file.content = current;
        }
    }
}
