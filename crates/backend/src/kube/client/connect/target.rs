//! Derives the target of printed commands from the kubeconfig and the flags.

use super::files::{self, KubeconfigSource};
use super::selection::Selection;
use crate::kube::KubeOptions;
use pitstop_domain::CommandTarget;
use pitstop_domain::base::command::PinnedKubeconfig;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Returns what a pasted command needs in order to reach the cluster that `options` select. Reads the
/// kubeconfig.
pub fn command_target(options: &KubeOptions) -> Arc<CommandTarget> {
    let source = files::find(options);
    let (current_context, known_contexts) = match &source {
        Ok(KubeconfigSource::Files { config, .. }) => {
            let names = config.contexts.iter().map(|context| context.name.clone()).collect();
            (Some(config.current_context.clone().unwrap_or_default()), Some(names))
        }
        Ok(KubeconfigSource::InCluster) => (None, Some(Vec::new())),
        Err(_) => (Some(String::new()), None),
    };
    let selection = match source {
        Ok(KubeconfigSource::Files { config, .. }) => Selection::new(*config, options),
        _ => None,
    };

    let server = options.overrides.server.as_deref().map(without_credentials);
    let overrides = [
        ("--cluster", options.cluster.clone()),
        ("--user", options.user.clone()),
        ("--server", server),
        ("--as", options.as_user.clone()),
    ];

    let groups = options.as_groups.iter().map(|group| ("--as-group", Some(group.clone())));
    let kubeconfig = options.kubeconfig.as_deref().map(absolute);
    let kubeconfig = kubeconfig.filter(|path| Some(path) != default_kubeconfig().as_ref());
    let overrides = overrides.into_iter().chain(groups);
    let overrides =
        overrides.filter_map(|(flag, value)| Some((flag, value.filter(|value| !value.is_empty())?)));

    Arc::new(CommandTarget {
        is_console: false,
        kubeconfig: kubeconfig.map(|path| path.display().to_string()),
        context: options.context.clone().or_else(|| current_context.clone()).unwrap_or_default(),
        current_context,
        known_contexts,
        config: options.config_file.as_deref().map(|path| absolute(path).display().to_string()),
        overrides: overrides.collect(),
        state_dir: options.state_dir.clone(),
        pinned_kubeconfig: selection.map(|selection| Arc::new(selection) as Arc<dyn PinnedKubeconfig>),
    })
}

fn absolute(path: &Path) -> PathBuf {
    std::path::absolute(path).unwrap_or_else(|_| path.to_owned())
}

/// The file that a command without `--kubeconfig` reads. A list in `$KUBECONFIG` equals no single path.
fn default_kubeconfig() -> Option<PathBuf> {
    let variable = std::env::var_os("KUBECONFIG").filter(|value| !value.is_empty()).map(PathBuf::from);
    variable.or_else(|| Some(std::env::home_dir()?.join(".kube/config"))).as_deref().map(absolute)
}

fn without_credentials(url: &str) -> String {
    match url.rsplit_once('@') {
        Some((before, host)) => format!("{}{host}", before.find("://").map_or("", |at| &before[..at + 3])),
        None => url.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_repeat_the_selection_without_secrets() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("config");
        std::fs::write(&path, "current-context: blue\n").unwrap();

        let mut options = KubeOptions {
            kubeconfig: Some(path.clone()),
            context: Some("blue".into()),
            ..KubeOptions::default()
        };
        let file = format!("--kubeconfig {}", path.display());
        assert_eq!(command_target(&options).flags(), file);

        options.context = Some("green".into());
        options.overrides.server = Some("https://ann:secret@lab.test:6443".into());
        options.overrides.token = Some("secret".into());
        assert_eq!(
            command_target(&options).flags(),
            format!("--context green --server https://lab.test:6443 {file}")
        );
    }
}
