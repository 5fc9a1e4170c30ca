//! Loads the content of pages, and polls the metrics API.

use crate::backend::Cluster;
use crate::backend::clock::now;
use crate::commands::check;
use crate::console::pages::fetch::{Content, FetchRequest};
use crate::console::status::phase::source_state;
use crate::console::{Model, Msg};
use crate::domain::cluster::feed::SourceState;
use crate::domain::cluster::usage::{POLL_INTERVAL, UsageReading};
use crate::domain::health::startup::{HostLog, HostLogLines};
use crate::domain::{ClusterState, Failure, FailureKind, Generation, NodeRow, Source, Table};
use crate::engine::Backends;
use crate::engine::report::{Detail, to_markdown};
use std::time::Duration;
use tokio::sync::mpsc;

/// The polling interval while the metrics API is not installed or not permitted, which rarely changes.
const ABSENT_POLL_INTERVAL: Duration = Duration::from_mins(5);

/// Loads the content for `request`. Changes nothing in the cluster or on its hosts.
pub(super) async fn load(
    backends: Backends,
    request: FetchRequest,
    watched: Option<ClusterState>,
    nodes: Table<NodeRow>,
) -> Result<Content, Failure> {
    let cluster = &backends.cluster;
    let settings = backends.settings.clone();
    let target = cluster.command_target();
    let task = match request {
        FetchRequest::Describe(object) => {
            return Ok(Content::Detail(cluster.describe_object(&object).await?));
        }
        FetchRequest::Yaml(object) => return Ok(Content::Text(cluster.fetch_object_yaml(&object).await?)),
        FetchRequest::Checks { hosts } => {
            let (input, mut gates) =
                target.clone().scope(Box::pin(check::evaluate(&backends, hosts, watched))).await?;
            let stopped = Box::pin(crate::engine::leftovers::list(&backends, drop)).await;
            gates.extend(target.scope(Box::pin(check::check_edits(&backends, &input, &stopped, drop))).await);
            return Ok(Content::Checks(gates, input.clock));
        }
        FetchRequest::HostLog(node, log) => {
            return Ok(Content::Text(read_host_log(&backends, nodes.get(&node), &log).await?.join("\n")));
        }
        FetchRequest::Evidence(targets) => {
            return Ok(Content::Evidence(Box::pin(super::evidence::read(&backends, &targets, &nodes)).await));
        }
        FetchRequest::History => tokio::task::spawn_blocking(move || {
            Ok(Content::History(super::history::load(&settings.state_dir, &settings.context)))
        }),
        FetchRequest::Report(run) => tokio::task::spawn_blocking(move || {
            let _target = target.enter();
            let document = super::history::read_report(&settings.state_dir, &run, Detail::Full)?;
            Ok(Content::Report { markdown: to_markdown(&document), document })
        }),
    };

    task.await.map_err(|error| {
        Failure::new(FailureKind::Unexpected, format!("could not read the journal: {error}"))
    })?
}

/// Returns the console's state if its pods and PDBs are current. In a large cluster, listing them again would
/// double its memory.
pub(super) fn watched_state(model: &Model) -> Option<ClusterState> {
    let cluster = &model.known.cluster;
    let is_live = matches!(source_state(model, Source::Api), SourceState::Live(_));
    (is_live && cluster.has_pods_and_budgets()).then(|| cluster.clone())
}

/// Polls the usage of the nodes. A failure is not logged, because many clusters have no metrics API.
pub(super) async fn poll_usage(cluster: Cluster, generation: Generation, tx: mpsc::Sender<Msg>) {
    loop {
        let result = cluster.fetch_node_usage().await;
        let is_absent = result.as_ref().is_err_and(|error| matches!(error.code, Some(403 | 404)));
        let nodes = result.map(Into::into).map_err(Failure::from);
        if tx.send(Msg::Usage(generation, UsageReading { at: now(), nodes })).await.is_err() {
            return;
        }
        tokio::time::sleep(if is_absent { ABSENT_POLL_INTERVAL } else { POLL_INTERVAL }).await;
    }
}

pub(super) async fn read_host_log(
    backends: &Backends,
    node: Option<&NodeRow>,
    log: &HostLog,
) -> Result<Vec<String>, Failure> {
    let Some((row, hosts)) = node.and_then(|row| Some((row, backends.ssh_hosts_of(row)?))) else {
        return Err(Failure::new(FailureKind::Local, "the node's host cannot be reached over SSH"));
    };
    let lines = Box::pin(hosts.read_log(row, log)).await?.lines();
    Ok(HostLogLines::reveal(&lines).to_vec())
}
