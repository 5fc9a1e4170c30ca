//! Gathers the cluster state and settings that plans are built from.

use super::job::pause;
use super::known;
use super::service::typed;
use super::settings::{Backends, Settings};
use crate::backend::etcd::Etcd;
use crate::domain::cluster::ClusterState;
use crate::domain::etcd::place::{Distribution, EtcdLocation};
use crate::domain::ids::NodeName;
use crate::domain::node::NodeRow;
use crate::domain::report::Report;
use crate::domain::table::Table;
use tokio::time::Instant;

/// The cluster state and settings that a plan is built from.
#[derive(Debug, Clone)]
pub struct PlanInput {
    pub cluster: ClusterState,
    /// The distribution that set up the control plane, or `None` if it was not detected.
    pub distribution: Option<Distribution>,
    pub place: Option<EtcdLocation>,
    pub has_ssh: bool,
    pub has_etcd: bool,
    pub settings: Settings,
}

/// Returns the command that runs the etcd client on a Ready host, preferring one that matches `is_wanted`.
pub(in crate::engine) fn client(
    place: &EtcdLocation,
    nodes: &Table<NodeRow>,
    is_wanted: impl Fn(&NodeName) -> bool,
) -> Option<String> {
    let is_up = |node: &NodeName| nodes.get(node).is_some_and(NodeRow::is_ready);
    place.remote_client(|node| is_up(node) && is_wanted(node)).or_else(|| place.remote_client(is_up))
}

impl PlanInput {
    /// Builds the input from an already known cluster state, as the console does.
    pub fn new(backends: &Backends, mut cluster: ClusterState) -> Self {
        cluster.etcd_hosts = backends.etcd.as_ref().map(Etcd::hosts).unwrap_or_default();
        Self {
            place: backends.etcd.as_ref().and_then(Etcd::found),
            cluster,
            distribution: backends.etcd.as_ref().and_then(Etcd::distribution),
            has_ssh: backends.hosts.is_some(),
            has_etcd: backends.etcd.is_some(),
            settings: backends.settings.clone(),
        }
    }

    /// Fetches the input from the cluster, as the command line does. An unreachable etcd is left unknown for the checks
    /// to report.
    pub async fn read(backends: &Backends) -> Result<Self, Report> {
        let rows = match backends.cluster.node_objects().await {
            Ok(rows) => rows,
            Err(error) => return Err(known::explain(backends, error.into()).await),
        };
        let etcd = match &backends.etcd {
            Some(etcd) => {
                super::locate(backends, &rows).await;
                etcd.look().await.ok()
            }
            None => None,
        };
        // The checks report missing permission to read the endpoints.
        let mut cluster = ClusterState::of_nodes(rows);
        cluster.served_at(backends.cluster.learn_endpoints().await.unwrap_or_default());
        cluster.etcd = etcd;
        Ok(Self::new(backends, cluster))
    }

    /// Fetches the input during a run, retrying transient errors. The API may be unavailable for a while, especially
    /// while an API server is upgraded.
    pub async fn read_patiently(backends: Backends) -> Result<Self, Report> {
        let end = Instant::now() + backends.settings.timing.ready;
        let mut tries = 0;
        loop {
            match Self::read(&backends).await {
                Err(report) if report.kind.is_passing() && Instant::now() < end => {}
                answer => return answer,
            }
            tokio::time::sleep(pause(tries)).await;
            tries += 1;
        }
    }

    /// Formats the command that a user would type to run `argv` on `node`.
    pub fn typed(&self, argv: &[String], node: &NodeName) -> String {
        typed(argv, node, self.address(node))
    }

    /// Returns the node's address, if it is known.
    pub fn address(&self, node: &NodeName) -> Option<&str> {
        self.cluster.nodes.get(node)?.address.as_deref()
    }
}
