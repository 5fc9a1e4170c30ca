//! Derives the kubeconfig of a local command: the user's files merged into one, with the run's context.

use super::KubeconfigOverrides;
use super::files::{self, KubeconfigSource};
use crate::kube::KubeOptions;
use kube::config::{Kubeconfig, NamedContext};
use pitstop_domain::base::command::PinnedKubeconfig;
use serde_json::Value;
use std::fmt;

/// The cluster that a run has selected from the user's kubeconfig.
pub(super) struct Selection {
    options: KubeOptions,
    at_start: Pinned,
}

/// A kubeconfig, and the server of its current context.
struct Pinned {
    config: Kubeconfig,
    server: Option<String>,
}

impl Selection {
    /// Returns `None` if `options` select no cluster of `config`.
    pub(super) fn new(config: Kubeconfig, options: &KubeOptions) -> Option<Self> {
        // An empty name keeps a run without a context from adopting one that becomes current later.
        let context = options.context.clone().or_else(|| config.current_context.clone()).unwrap_or_default();
        let overrides = KubeconfigOverrides { token: None, ..options.overrides.clone() };
        let options = KubeOptions { context: Some(context), overrides, ..options.clone() };

        Some(Self { at_start: pin(config, &options)?, options })
    }

    /// Reads the files again, because a login may have renewed the credentials. Returns `None` if they no
    /// longer lead to the run's cluster, as after another cluster's file was copied over them.
    fn reload(&self) -> Option<Pinned> {
        let KubeconfigSource::Files { config, .. } = files::find(&self.options).ok()? else { return None };
        pin(*config, &self.options).filter(|current| current.server == self.at_start.server)
    }
}

impl PinnedKubeconfig for Selection {
    fn document(&self) -> serde_json::Result<Value> {
        let current = self.reload();
        serde_json::to_value(&current.as_ref().unwrap_or(&self.at_start).config)
    }
}

impl fmt::Debug for Selection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Selection").field("context", &self.options.context).finish_non_exhaustive()
    }
}

/// Makes what `options` select the current context. The other contexts stay, for a command that names one.
fn pin(mut config: Kubeconfig, options: &KubeOptions) -> Option<Pinned> {
    let mut selected = files::select_context(&config, options).ok()?;
    options.overrides.apply(&mut selected);
    let server = selected.cluster.server.clone();

    let cluster = config.clusters.iter_mut().find(|entry| entry.name == selected.cluster_name)?;
    // `--certificate-authority` is relative to the working directory, and not to the new file.
    if let Some(file) = &mut selected.cluster.certificate_authority
        && let Ok(absolute) = std::path::absolute(&*file)
    {
        *file = absolute.display().to_string();
    }
    cluster.cluster = Some(selected.cluster);

    let name = selected.context_name;
    if config.contexts.iter().all(|entry| entry.name != name) {
        config.contexts.push(NamedContext { name: name.clone(), ..NamedContext::default() });
    }
    let context =
        config.contexts.iter_mut().find(|entry| entry.name == name)?.context.get_or_insert_default();
    context.cluster = selected.cluster_name;
    context.user = Some(selected.user_name);

    config.current_context = Some(name);
    config.api_version = Some("v1".to_owned());
    config.kind = Some("Config".to_owned());
    Some(Pinned { config, server })
}
