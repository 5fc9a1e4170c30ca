//! Points the Kubernetes clients of a configured command at the run's cluster.
//!
//! No variable selects a context. But `KUBECONFIG` is a list whose first file wins, so a small file without credentials can.

use super::files::{self, KubeconfigSource};
use crate::kube::KubeOptions;
use crate::state_file::{create_private_dir, write_atomic};
use kube::config::Kubeconfig;
use parking_lot::Mutex;
use pitstop_domain::base::command::CommandTarget;
use serde_json::{Value, json};
use std::ffi::OsString;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io;
use std::path::{Component, Path, PathBuf};

/// Keeps the commands of one process from writing the same file at the same time.
static WRITING: Mutex<()> = Mutex::new(());

/// Derives the `KUBECONFIG` of a configured command.
pub(crate) struct CommandKubeconfig<'a> {
    pub target: &'a CommandTarget,
    /// Whether the command receives the context's name, and may therefore pass the variable to `--kubeconfig`.
    pub names_context: bool,
}

impl CommandKubeconfig<'_> {
    /// Returns the value of the variable, or `None` if the inherited one is right.
    pub fn variable(&self) -> io::Result<Option<OsString>> {
        let target = self.target;
        let given = target.kubeconfig.as_ref().map(PathBuf::from);
        // A pod has no kubeconfig, and only one cluster.
        let Some(state_dir) = target.state_dir.as_ref().filter(|_| target.current_context.is_some()) else {
            return Ok(given.map(PathBuf::into_os_string));
        };
        // The user may have switched contexts since the run began.
        let config = match files::find(&KubeOptions { kubeconfig: given.clone(), ..KubeOptions::default() }) {
            Ok(KubeconfigSource::Files { config, .. }) => *config,
            _ => Kubeconfig::default(),
        };
        // Some programs accept only one file, so a list is the exception.
        let Some(selection) = self.selection(&config) else { return Ok(given.map(PathBuf::into_os_string)) };
        let files = given.map_or_else(inherited_files, |file| vec![file]);
        let files = files.iter().map(std::path::absolute).collect::<io::Result<Vec<_>>>()?;

        let (text, mut hasher) = (selection.to_string(), DefaultHasher::new());
        (&text, &files, self.names_context).hash(&mut hasher);
        // The file stays, because kubectl skips a missing one and would send a command's background process elsewhere.
        let directory = std::path::absolute(state_dir.join("kubeconfigs"))?;
        let first = directory.join(format!("{:016x}", hasher.finish()));
        let _guard = WRITING.lock();
        if !std::fs::read_to_string(&first).is_ok_and(|stored| stored == text) {
            create_private_dir(&directory)?;
            write_atomic(&first, |out| out.write_all(text.as_bytes()))?;
        }
        let list = std::env::join_paths(std::iter::once(&first).chain(&files)).map_err(io::Error::other)?;
        if let ([file], true) = (files.as_slice(), self.names_context) {
            link_as_one_path(Path::new(&list), file)?;
        }
        Ok(Some(list))
    }

    /// Returns the kubeconfig that selects the run's cluster, or `None` if `config` already does.
    fn selection(&self, config: &Kubeconfig) -> Option<Value> {
        let flag =
            |name| self.target.overrides.iter().find(|(flag, _)| *flag == name).map(|(_, value)| value);
        let (cluster, user, server) = (flag("--cluster"), flag("--user"), flag("--server"));
        let name = cluster.filter(|_| self.target.context.is_empty()).unwrap_or(&self.target.context);
        let mut selection = json!({"apiVersion": "v1", "kind": "Config", "current-context": name});
        if cluster.or(user).or(server).is_none() {
            return (config.current_context.as_ref() != Some(name)).then_some(selection);
        }
        let entry = config.contexts.iter().find(|entry| entry.name == *name);
        let context = entry.and_then(|entry| entry.context.clone()).unwrap_or_default();
        let (cluster, user) = (cluster.unwrap_or(&context.cluster), user.or(context.user.as_ref()));
        let body = json!({"cluster": cluster, "user": user, "namespace": context.namespace});
        selection["contexts"] = json!([{"name": name, "context": body}]);
        if let Some(server) = server {
            let entry = config.clusters.iter().find(|entry| entry.name == *cluster);
            let mut entry = entry.and_then(|entry| entry.cluster.clone()).unwrap_or_default();
            entry.server = Some(server.clone());
            // These can contain secrets.
            entry.proxy_url.take_if(|url| url.contains('@'));
            entry.extensions = None;
            selection["clusters"] = json!([{"name": cluster, "cluster": entry}]);
        }
        Some(selection)
    }
}

fn inherited_files() -> Vec<PathBuf> {
    let list = std::env::var_os("KUBECONFIG").unwrap_or_default();
    let mut files: Vec<PathBuf> =
        std::env::split_paths(&list).filter(|file| !file.as_os_str().is_empty()).collect();
    if files.is_empty() {
        files.extend(std::env::home_dir().map(|home| home.join(".kube/config")));
    }
    files
}

/// Makes the list `FIRST:FILE` a valid path to `file`, so that `--kubeconfig "$KUBECONFIG" --context {context}` works.
fn link_as_one_path(list: &Path, file: &Path) -> io::Result<()> {
    // Linking the directory keeps the file's relative paths valid.
    let (Some(link), Some(directory)) = (list.parent(), file.parent()) else { return Ok(()) };
    if link.is_symlink() || file.components().any(|part| part == Component::ParentDir) {
        return Ok(());
    }
    link.parent().map_or(Ok(()), create_private_dir)?;
    std::os::unix::fs::symlink(directory, link)
}
