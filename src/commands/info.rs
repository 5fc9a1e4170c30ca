//! `pitstop info`: prints versions and paths, for bug reports and troubleshooting.

use crate::backend::kube::kubeconfig_names;
use crate::cli::{GlobalFlags, Output};
use crate::config::{self, Config};
use crate::domain::cluster::etcd::discovery::Discovery;
use crate::domain::{Exit, Failure};
use crate::engine::node_cache::restore;
use crate::engine::{Backends, locate_etcd};
use crate::output::{Format, print_json, print_line};
use crate::setup::{Environment, build_backends};
use serde::Serialize;
use std::path::Path;

/// Information that is available without a cluster connection.
#[derive(Debug, Clone, Serialize)]
pub struct LocalInfo {
    pub version: String,
    pub config: String,
    /// The configuration table that applies to the context, or `None` if the defaults apply.
    pub table: Option<String>,
    /// Describes the settings that match no kubeconfig context.
    pub unused_tables: Vec<String>,
    pub state_dir: String,
    pub runs: String,
    /// The `user@host` identity that other users see.
    pub holder: String,
}

#[derive(Debug, Serialize)]
struct InfoJson<'a> {
    #[serde(flatten)]
    facts: &'a LocalInfo,
    context: Option<&'a str>,
    snapshots: Option<String>,
    server: Option<String>,
    identity: Option<String>,
    /// Describes the settings that match no node. Empty if the nodes could not be listed.
    unused_nodes: Vec<String>,
    /// Lines that describe where etcd runs, how it is reached and why other access methods failed.
    etcd: Vec<String>,
    /// The reason why the cluster is unreachable.
    #[serde(rename = "trouble")]
    connection_error: Option<String>,
}

/// Implements `pitstop info`.
pub(super) async fn execute(global: &GlobalFlags, output: Output) -> Result<Exit, Failure> {
    let environment = Environment::new(global)?;
    let connected = build_backends(&environment).await;
    let context = connected.as_ref().ok().map(|backends| backends.cluster.context());
    let local = environment_info(&environment, context);
    info(&local, &environment.config, connected, output.into()).await
}

/// Prints local and cluster information. An unreachable cluster is included in the output and is not an
/// error.
pub async fn info(
    local: &LocalInfo,
    config: &Config,
    backends: Result<Backends, Failure>,
    format: Format,
) -> Result<Exit, Failure> {
    let mut output = InfoJson {
        facts: local,
        context: None,
        snapshots: None,
        server: None,
        identity: None,
        unused_nodes: Vec::new(),
        etcd: Vec::new(),
        connection_error: None,
    };

    match &backends {
        Err(failure) => output.connection_error = Some(failure.to_line()),
        Ok(backends) => {
            output.context = Some(&backends.settings.context);
            output.snapshots = Some(backends.settings.snapshot_dir.display().to_string());
            match backends.cluster.version().await {
                Ok(version) => {
                    output.server = Some(version);
                    output.identity = backends.cluster.whoami().await.ok();
                    output.unused_nodes = unmatched_nodes(backends, config).await;
                    output.etcd = describe_etcd(backends).await;
                }
                Err(error) => {
                    output.connection_error = Some(error.to_string());
                    restore(backends);
                    output.etcd = describe_etcd(backends).await;
                }
            }
        }
    }

    if format == Format::Json {
        print_json(&output)?;
        return Ok(Exit::Done);
    }

    let rows = [
        ("pitstop", Some(local.version.as_str())),
        ("configuration", Some(&local.config)),
        ("settings", Some(local.table.as_deref().unwrap_or("defaults (no table matches this context)"))),
        ("state", Some(&local.state_dir)),
        ("journals", Some(&local.runs)),
        ("holder", Some(&local.holder)),
        ("context", output.context),
        ("snapshots", output.snapshots.as_deref()),
        ("server", output.server.as_deref()),
        ("identity", output.identity.as_deref()),
        ("error", output.connection_error.as_deref()),
    ];

    let unused =
        local.unused_tables.iter().chain(&output.unused_nodes).map(|text| ("unused", Some(text.as_str())));
    let etcd = output.etcd.iter().map(|text| ("etcd", Some(text.as_str())));
    for (name, value) in rows.into_iter().chain(unused).chain(etcd) {
        if let Some(value) = value {
            print_line(&format!("{name:<14} {value}"))?;
        }
    }
    Ok(Exit::Done)
}

async fn unmatched_nodes(backends: &Backends, config: &Config) -> Vec<String> {
    let Ok(rows) = backends.cluster.list_node_objects().await else { return Vec::new() };
    let names: Vec<String> = rows.iter().map(|row| row.name.to_string()).collect();
    config.unmatched_nodes(&backends.settings.context, &names)
}

async fn describe_etcd(backends: &Backends) -> Vec<String> {
    let Some(etcd) = &backends.etcd else { return vec!["disabled by access = \"none\"".to_owned()] };
    if let Ok(nodes) = backends.cluster.list_node_objects().await {
        locate_etcd(backends, &nodes).await;
    }

    let mut lines = Vec::new();
    if let Some(Discovery::Found(location)) = etcd.discovery() {
        let nodes: Vec<&str> = location.nodes.iter().map(|node| node.as_str()).collect();
        let members = [nodes.join(", "), location.external.join(", ")].join(" ");
        lines.push(format!("{:?}: {}", location.distribution, members.trim()));
    }

    match etcd.fetch_status().await {
        Err(error) => lines.push(error.to_string()),
        Ok(view) => {
            let text = view.describe_clusters().unwrap_or_else(|| "no members found".to_owned());
            lines.push(format!("{text}, via {}", view.access));
            for cluster in view.clusters() {
                lines.extend(cluster.unseen.clone());
                lines.extend(cluster.tried.iter().map(|text| format!("tried: {text}")));
            }
        }
    }
    lines
}

fn environment_info(environment: &Environment, context: Option<&str>) -> LocalInfo {
    let display = |path: &Path| path.display().to_string();
    let mut contexts = kubeconfig_names(&environment.kube).unwrap_or_default().contexts;
    contexts.extend(context.map(str::to_owned));

    LocalInfo {
        version: env!("CARGO_PKG_VERSION").to_owned(),
        config: environment.config.path.as_deref().map_or_else(
            || {
                let default_path =
                    config::config_path().map_or_else(|| "none".to_owned(), |path| display(&path));
                format!("{default_path} (not found, using defaults)")
            },
            display,
        ),
        table: context
            .and_then(|context| environment.config.table_name(context))
            .map(|name| format!("[cluster.{name:?}]")),
        unused_tables: environment.config.unmatched_contexts(&contexts),
        state_dir: display(&environment.state_dir),
        runs: display(&crate::engine::journal::directory(&environment.state_dir)),
        holder: config::holder_identity(),
    }
}

pub(super) fn print_sample_config() -> Result<Exit, Failure> {
    print_line(config::SAMPLE.trim_end())?;
    Ok(Exit::Done)
}
