//! Finds and merges kubeconfig files, and selects the context, cluster and user from them.

use super::{OP, document};
use crate::kube::KubeOptions;
use crate::{Error, Result};
use kube::config::{AuthInfo, Cluster, Kubeconfig};
use pitstop_domain::base::typo::did_you_mean;
use std::ffi::OsString;
use std::path::{Path, PathBuf};

/// The maximum number of names listed in a hint.
const MAX_LISTED_NAMES: usize = 8;

/// The source of the client configuration.
pub(super) enum KubeconfigSource {
    Files {
        /// The merged content. The first file to set a value wins.
        config: Box<Kubeconfig>,
        /// The comma-separated file paths, for error messages.
        source: String,
    },
    /// There is no kubeconfig, but the process runs in a pod with a service account.
    InCluster,
}

/// Loads the configuration from `--kubeconfig`, `$KUBECONFIG`, `~/.kube/config` or the pod's service account,
/// in that order.
pub(super) fn find(options: &KubeOptions) -> Result<KubeconfigSource> {
    let home = std::env::home_dir().map(|home| home.join(".kube").join("config"));
    find_in(options, std::env::var_os("KUBECONFIG"), home, is_running_in_pod())
}

/// Like `find`, but takes the environment as arguments. `list` is the value of `$KUBECONFIG`.
pub(super) fn find_in(
    options: &KubeOptions,
    list: Option<OsString>,
    default: Option<PathBuf>,
    is_pod: bool,
) -> Result<KubeconfigSource> {
    if let Some(file) = &options.kubeconfig {
        return load_merged(std::slice::from_ref(file), true);
    }

    let files = list.iter().flat_map(std::env::split_paths);
    let files: Vec<PathBuf> = files.filter(|file| !file.as_os_str().is_empty()).collect();
    if !files.is_empty() {
        return load_merged(&files, false);
    }
    if let Some(file) = default.filter(|file| file.exists()) {
        return load_merged(&[file], true);
    }
    if is_pod {
        return Ok(KubeconfigSource::InCluster);
    }

    Err(Error::local(OP, "", "$KUBECONFIG is not set and ~/.kube/config does not exist")
        .hint("use --kubeconfig FILE, or try `pitstop demo`"))
}

fn is_running_in_pod() -> bool {
    std::env::var_os("KUBERNETES_SERVICE_HOST").is_some()
        && Path::new("/var/run/secrets/kubernetes.io/serviceaccount/token").exists()
}

/// Reads and merges kubeconfig files. As in kubectl, missing files are skipped unless `must_exist` is set,
/// but at least one must exist.
fn load_merged(files: &[PathBuf], must_exist: bool) -> Result<KubeconfigSource> {
    let mut merged: Option<Kubeconfig> = None;
    let mut names = Vec::new();
    for file in files {
        let name = file.display().to_string();
        let unreadable = |reason: String| Error::local(OP, &name, reason);
        let Some(config) = document::load(file).map_err(unreadable)? else {
            if must_exist {
                return Err(unreadable("no such file".to_owned()).hint("check --kubeconfig or $KUBECONFIG"));
            }
            continue;
        };

        // Treat an empty name as unset, so that a later file can set it.
        let current_context = config.current_context.filter(|name| !name.is_empty());
        let config = Kubeconfig { current_context, ..config };
        merged = Some(match merged {
            None => config,
            Some(first) => first.merge(config).map_err(|error| unreadable(error.to_string()))?,
        });
        names.push(name);
    }

    let Some(config) = merged else {
        let list: Vec<String> = files.iter().map(|file| file.display().to_string()).collect();
        return Err(Error::local(OP, list.join(", "), "no such file")
            .hint("check $KUBECONFIG, or use --kubeconfig FILE"));
    };
    Ok(KubeconfigSource::Files { config: Box::new(config), source: names.join(", ") })
}

/// The names of the entries in a kubeconfig.
#[derive(Debug, Default)]
pub struct KubeconfigNames {
    pub contexts: Vec<String>,
    pub clusters: Vec<String>,
    pub users: Vec<String>,
}

/// Lists the contexts, clusters and users in the kubeconfig. All lists are empty for an in-cluster
/// configuration.
pub fn kubeconfig_names(options: &KubeOptions) -> Result<KubeconfigNames> {
    let KubeconfigSource::Files { config, .. } = find(options)? else {
        return Ok(KubeconfigNames::default());
    };
    Ok(KubeconfigNames {
        contexts: config.contexts.into_iter().map(|context| context.name).collect(),
        clusters: config.clusters.into_iter().map(|cluster| cluster.name).collect(),
        users: config.auth_infos.into_iter().map(|user| user.name).collect(),
    })
}

/// The context, cluster and user selected from a kubeconfig.
pub(super) struct SelectedContext {
    pub context_name: String,
    pub cluster_name: String,
    pub user_name: String,
    pub namespace: Option<String>,
    pub cluster: Cluster,
    pub user: AuthInfo,
}

/// Selects the context, cluster and user. If one is missing or invalid, returns an error message and a hint.
pub(super) fn select_context(
    config: &Kubeconfig,
    options: &KubeOptions,
) -> Result<SelectedContext, (String, String)> {
    let contexts: Vec<&str> = config.contexts.iter().map(|context| context.name.as_str()).collect();
    let clusters: Vec<&str> = config.clusters.iter().map(|cluster| cluster.name.as_str()).collect();
    let users: Vec<&str> = config.auth_infos.iter().map(|user| user.name.as_str()).collect();
    let requested =
        options.context.clone().or_else(|| config.current_context.clone()).filter(|name| !name.is_empty());
    let context = match &requested {
        Some(name) => {
            let found = config.contexts.iter().find(|context| context.name == *name);
            found.map_or(Ok(()), |entry| document::check_entry(&entry.other))?;
            let found = found.and_then(|context| context.context.as_ref());
            Some(found.ok_or_else(|| not_found("context", name, &contexts))?)
        }
        None if options.cluster.is_some() => None,
        None if contexts.is_empty() => {
            let hint = "specify another file with --kubeconfig or $KUBECONFIG, or try `pitstop demo`";
            return Err(("no contexts are defined".to_owned(), hint.to_owned()));
        }
        None => {
            let hint = format!("use --context; {}", describe_choices("", &contexts));
            return Err(("no current context is set".to_owned(), hint));
        }
    };

    let cluster_name = options.cluster.as_ref().or(context.map(|context| &context.cluster));
    let cluster_name = cluster_name.cloned().unwrap_or_default();
    if cluster_name.is_empty() {
        let name = requested.unwrap_or_default();
        let hint = format!("use --cluster; {}", describe_choices("", &clusters));
        return Err((format!("context \"{name}\" has no cluster"), hint));
    }

    let cluster = config.clusters.iter().find(|cluster| cluster.name == cluster_name);
    cluster.map_or(Ok(()), |entry| document::check_entry(&entry.other))?;

    let cluster = cluster.and_then(|cluster| cluster.cluster.clone());
    let cluster = cluster.ok_or_else(|| not_found("cluster", &cluster_name, &clusters))?;
    let user_name =
        options.user.clone().or_else(|| context.and_then(|context| context.user.clone())).unwrap_or_default();
    let user = match config.auth_infos.iter().find(|user| user.name == user_name) {
        _ if user_name.is_empty() => AuthInfo::default(),
        Some(user) => {
            document::check_entry(&user.other).map(|()| user.auth_info.clone().unwrap_or_default())?
        }
        None => return Err(not_found("user", &user_name, &users)),
    };

    let namespace = context.and_then(|context| context.namespace.clone()).filter(|name| !name.is_empty());
    let context_name = requested.unwrap_or_else(|| cluster_name.clone());
    Ok(SelectedContext { context_name, cluster_name, user_name, namespace, cluster, user })
}

fn not_found(kind: &str, name: &str, available: &[&str]) -> (String, String) {
    (format!("{kind} \"{name}\" does not exist"), describe_choices(name, available))
}

/// Lists the available names. A long list is reduced to its length plus a suggestion or a sample.
fn describe_choices(typed: &str, available: &[&str]) -> String {
    match did_you_mean(typed, available.iter().copied()) {
        _ if available.is_empty() => "none are defined".to_owned(),
        _ if available.len() <= MAX_LISTED_NAMES => format!("available: {}", available.join(", ")),
        Some(suggestion) => format!("{suggestion} {} are available", available.len()),
        None => {
            format!("{} available, including {}", available.len(), available[..MAX_LISTED_NAMES].join(", "))
        }
    }
}
