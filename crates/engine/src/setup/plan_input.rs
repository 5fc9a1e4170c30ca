//! Gathers the cluster state and settings that plans are built from.

use super::backoff::backoff_delay;
use super::datastore::Datastore;
use super::node_cache;
use super::service::format_command_line;
use super::settings::{Backends, Settings};
use pitstop_backend::Etcd;
use pitstop_domain::cluster::etcd::discovery::{Distribution, EtcdLocation};
use pitstop_domain::{ClusterState, Failure, NodeName, NodeRow, Table};
use tokio::time::Instant;

/// The cluster state and settings that a plan is built from.
#[derive(Debug, Clone)]
pub struct PlanInput {
    pub cluster: ClusterState,
    /// The distribution that set up the control plane, or `None` if it was not detected.
    pub distribution: Option<Distribution>,
    pub datastore: Datastore,
    pub etcd_location: Option<EtcdLocation>,
    pub has_ssh: bool,
    pub has_etcd: bool,
    pub settings: Settings,
}

/// Returns the command that runs the etcd client on a Ready host, preferring one that matches `is_wanted`.
pub(crate) fn etcd_client_command(
    location: &EtcdLocation,
    nodes: &Table<NodeRow>,
    is_wanted: impl Fn(&NodeName) -> bool,
) -> Option<String> {
    let is_up = |node: &NodeName| nodes.get(node).is_some_and(NodeRow::is_ready);
    location
        .remote_etcdctl_command(|node| is_up(node) && is_wanted(node))
        .or_else(|| location.remote_etcdctl_command(is_up))
}

async fn list_nodes(backends: &Backends) -> Result<Vec<NodeRow>, Failure> {
    match backends.cluster.list_node_objects().await {
        Ok(rows) => Ok(rows),
        Err(error) => Err(node_cache::diagnose_api_failure(backends, error.into()).await),
    }
}

impl PlanInput {
    /// Builds the input from an already known cluster state, as the console does.
    pub fn new(backends: &Backends, mut cluster: ClusterState) -> Self {
        cluster.etcd_hosts = backends.etcd.as_ref().map(Etcd::hosts).unwrap_or_default();
        Self {
            etcd_location: backends.etcd.as_ref().and_then(Etcd::location),
            cluster,
            datastore: backends.datastore(),
            distribution: backends.etcd.as_ref().and_then(Etcd::distribution),
            has_ssh: backends.hosts.is_some(),
            has_etcd: backends.etcd.is_some(),
            settings: backends.settings.clone(),
        }
    }

    /// Fetches the input from the cluster, as the command line does. An unreachable etcd is left unknown for
    /// the checks to report.
    pub async fn fetch(backends: &Backends) -> Result<Self, Failure> {
        let rows = list_nodes(backends).await?;
        let etcd = async {
            let etcd = backends.etcd.as_ref()?;
            crate::setup::locate::locate_etcd(backends, &rows).await;
            etcd.fetch_status().await.ok()
        };
        let (etcd, endpoints, shared_endpoint) = futures::join!(
            Box::pin(etcd),
            Box::pin(backends.cluster.discover_endpoints()),
            Box::pin(backends.cluster.locate_control_plane_endpoint())
        );

        let mut cluster = ClusterState::from_nodes(rows);
        // The checks report missing permission to read the endpoints.
        cluster.set_api_servers(endpoints.unwrap_or_default());
        cluster.control_plane_endpoint = match shared_endpoint {
            Err(error) if error.kind.is_transient() => return Err(error.into()),
            // A role that is meant for drains need not be able to read kubeadm's configuration.
            result => result.unwrap_or_default(),
        };
        cluster.etcd = etcd;
        node_cache::store_etcd_id(backends);
        Ok(Self::new(backends, cluster))
    }

    /// Fetches only the nodes, for a plan that depends on neither etcd nor pods.
    pub async fn fetch_nodes(backends: &Backends) -> Result<Self, Failure> {
        Ok(Self::new(backends, ClusterState::from_nodes(list_nodes(backends).await?)))
    }

    /// Fetches the input during a run, retrying transient errors. The API may be unavailable for a while,
    /// especially while an API server is upgraded.
    pub async fn fetch_with_retry(backends: Backends) -> Result<Self, Failure> {
        let deadline = Instant::now() + backends.settings.timing.ready_timeout;
        let mut tries = 0;
        loop {
            match Self::fetch(&backends).await {
                Err(failure) if failure.kind.is_transient() && Instant::now() < deadline => {}
                result => return result,
            }
            tokio::time::sleep(backoff_delay(tries)).await;
            tries += 1;
        }
    }

    /// Formats the command that a user would type to run `argv` on `node`.
    pub fn format_command(&self, argv: &[String], node: &NodeName) -> String {
        format_command_line(argv, node, self.address(node))
    }

    /// Returns the node's address, if it is known.
    pub fn address(&self, node: &NodeName) -> Option<&str> {
        self.cluster.nodes.get(node)?.address.as_deref()
    }
}
