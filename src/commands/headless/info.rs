//! `pitstop info`: prints versions and paths, for bug reports and troubleshooting.

use super::{Exit, Format, print_json, print_line};
use crate::config::Config;
use crate::domain::Failure;
use crate::domain::cluster::etcd::discovery::Discovery;
use crate::engine::node_cache::restore;
use crate::engine::{Backends, locate_etcd};
use serde::Serialize;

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

/// Prints local and cluster information. An unreachable cluster is included in the output and is not an error.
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
