//! Reads the pods that stay on their nodes during a reboot, and the Services that may select them.

use futures::future::try_join_all;
use pitstop_backend::{Cluster, Error};
use pitstop_domain::cluster::service::ServiceRow;
use pitstop_domain::{NodeName, PodRow, Text};
use std::collections::BTreeSet;

#[derive(Default)]
pub(crate) struct Agents {
    pods: Vec<PodRow>,
    pub services: Vec<ServiceRow>,
}

impl Agents {
    pub(crate) async fn read(cluster: &Cluster, nodes: &[NodeName]) -> Result<Self, Error> {
        let mut pods = try_join_all(nodes.iter().map(|node| cluster.list_pods_on_node(node))).await?.concat();
        pods.retain(|pod| pod.is_node_agent() || pod.mirror);
        let services =
            cluster.list_services(pods.iter().map(|pod| pod.key.namespace.clone()).collect()).await?;
        Ok(Self { pods, services })
    }

    /// Returns the namespaces of the DaemonSets that are applications.
    pub(crate) fn exposed_namespaces(&self) -> BTreeSet<Text> {
        let exposed = self.pods.iter().filter(|pod| pod.is_exposed_daemon(&self.services));
        exposed.map(|pod| pod.key.namespace.clone()).collect()
    }
}
