//! `pitstop info`: prints versions and paths, for bug reports and troubleshooting.

use super::{Exit, Format, json, line};
use crate::domain::etcd::place::Discovery;
use crate::domain::report::Report;
use crate::engine::known::recall;
use crate::engine::{Backends, locate};
use serde::Serialize;

/// Information that is available without a cluster connection.
#[derive(Debug, Clone, Serialize)]
pub struct Surroundings {
    pub version: String,
    pub config: String,
    /// The configuration table that applies to the context, or `None` if the defaults apply.
    pub table: Option<String>,
    pub unused_tables: Vec<String>,
    pub state_dir: String,
    pub runs: String,
    /// The `user@host` identity that other users see.
    pub holder: String,
}

#[derive(Debug, Serialize)]
struct InfoJson<'a> {
    #[serde(flatten)]
    facts: &'a Surroundings,
    context: Option<&'a str>,
    snapshots: Option<String>,
    server: Option<String>,
    identity: Option<String>,
    /// Lines that describe where etcd runs, how it is reached and why other access methods failed.
    etcd: Vec<String>,
    /// The reason why the cluster is unreachable.
    trouble: Option<String>,
}

/// Prints local and cluster information. An unreachable cluster is included in the output and is not an error.
pub async fn info(
    facts: &Surroundings,
    backends: Result<Backends, Report>,
    format: Format,
) -> Result<Exit, Report> {
    let mut page = InfoJson {
        facts,
        context: None,
        snapshots: None,
        server: None,
        identity: None,
        etcd: Vec::new(),
        trouble: None,
    };
    match &backends {
        Err(report) => page.trouble = Some(report.line()),
        Ok(backends) => {
            page.context = Some(&backends.settings.context);
            page.snapshots = Some(backends.settings.snapshot_dir.display().to_string());
            match backends.cluster.version().await {
                Ok(version) => {
                    page.server = Some(version);
                    page.identity = backends.cluster.who().await.ok();
                    page.etcd = etcd(backends).await;
                }
                Err(error) => {
                    page.trouble = Some(error.to_string());
                    recall(backends);
                    page.etcd = etcd(backends).await;
                }
            }
        }
    }
    if format == Format::Json {
        json(&page)?;
        return Ok(Exit::Done);
    }
    let rows = [
        ("pitstop", Some(facts.version.as_str())),
        ("configuration", Some(&facts.config)),
        ("settings", Some(facts.table.as_deref().unwrap_or("the defaults: no table is for this context"))),
        ("state", Some(&facts.state_dir)),
        ("journals", Some(&facts.runs)),
        ("holder", Some(&facts.holder)),
        ("context", page.context),
        ("snapshots", page.snapshots.as_deref()),
        ("server", page.server.as_deref()),
        ("identity", page.identity.as_deref()),
        ("trouble", page.trouble.as_deref()),
    ];
    let unused = facts.unused_tables.iter().map(|words| ("unused", Some(words.as_str())));
    let etcd = page.etcd.iter().map(|words| ("etcd", Some(words.as_str())));
    for (name, value) in rows.into_iter().chain(unused).chain(etcd) {
        if let Some(value) = value {
            line(&format!("{name:<14} {value}"))?;
        }
    }
    Ok(Exit::Done)
}

async fn etcd(backends: &Backends) -> Vec<String> {
    let Some(etcd) = &backends.etcd else { return vec!["switched off by access = \"none\"".to_owned()] };
    if let Ok(nodes) = backends.cluster.node_objects().await {
        locate(backends, &nodes).await;
    }
    let mut lines = Vec::new();
    if let Some(Discovery::Found(place)) = etcd.place() {
        let nodes: Vec<&str> = place.nodes.iter().map(|node| node.as_str()).collect();
        let on = [nodes.join(", "), place.external.join(", ")].join(" ");
        lines.push(format!("{:?}: {}", place.distribution, on.trim()));
    }
    match etcd.look().await {
        Err(error) => lines.push(error.to_string()),
        Ok(view) => {
            let words = view.words().unwrap_or_else(|| "no members found".to_owned());
            lines.push(format!("{words}, via {}", view.access));
            for cluster in view.clusters() {
                lines.extend(cluster.unseen.clone());
                lines.extend(cluster.tried.iter().map(|words| format!("tried: {words}")));
            }
        }
    }
    lines
}
