//! The part of the checks that is quick enough to repeat right before a request: the other control-plane
//! nodes and etcd.

use super::input::{CheckPurpose, GateInput, Samples, fetch_nodes};
use crate::setup::settings::Backends;
use futures::FutureExt as _;
use pitstop_backend::Etcd;
use pitstop_backend::clock::now;
use pitstop_domain::{Failure, Gate, GateId, NodeName, NodeRow};
use tokio::time::Instant;

impl GateInput {
    /// Reads only the nodes and their heartbeats.
    pub(crate) async fn fetch_peers(backends: &Backends, node: &NodeName, purpose: CheckPurpose) -> Self {
        let mut cluster = fetch_nodes(backends).boxed().await;
        let (clock, servers) = futures::join!(
            backends.cluster.server_time().boxed(),
            backends.cluster.discover_endpoints().boxed()
        );
        // Without the pods, these two show which nodes are workers.
        cluster.set_api_servers(servers.unwrap_or_default());
        cluster.etcd_hosts = backends.etcd.as_ref().map(Etcd::hosts).unwrap_or_default();
        Self {
            node: Some(node.clone()),
            other_store: backends.datastore().other().map(str::to_owned),
            ..Self::new(purpose, &backends.settings, cluster, clock.unwrap_or_else(|_| now()))
        }
    }

    /// Returns a control-plane node that shows no sign of life from now on, among those for which etcd cannot
    /// vouch.
    ///
    /// A response of its API server is such a sign. If that cannot be reached from here, this waits for its
    /// next heartbeat.
    pub(crate) async fn find_silent_peer(&self, backends: &Backends) -> Option<NodeName> {
        let has_member = |node| self.other_store.is_none() && self.cluster.hosts_etcd(node);
        let mut peers: Vec<&NodeRow> = self.cluster.control_planes().collect();
        peers.retain(|row| self.node.as_ref() != Some(&row.name) && row.is_ready() && !has_member(&row.name));
        if peers.is_empty() {
            return None;
        }

        let (_, servers) = backends.cluster.probe_api_servers().boxed().await;
        for (address, result) in servers.unwrap_or_default() {
            if let (Some(host), Ok(_)) = (super::cluster::node_by_address(self, &address), result) {
                peers.retain(|row| row.name != host.name);
            }
        }

        let timing = &backends.settings.timing;
        let deadline = Instant::now() + timing.stale_after / 2;
        for peer in peers {
            while !backends
                .cluster
                .fetch_node(&peer.name)
                .await
                .is_ok_and(|row| row.heartbeat != peer.heartbeat)
            {
                if Instant::now() >= deadline {
                    return Some(peer.name.clone());
                }
                tokio::time::sleep(timing.poll / 2).await;
            }
        }
        None
    }

    /// Adds one sample of etcd, taken now.
    pub(crate) async fn sample_etcd_once(&mut self, backends: &Backends) {
        if self.other_store.is_some() {
            return;
        }
        let Some(etcd) = backends.etcd.as_ref() else { return };
        let sample = etcd.fetch_status().boxed().await.map_err(Failure::from);
        self.cluster.etcd = sample.as_ref().ok().cloned();
        self.etcd = Some(Samples { first: sample.clone(), second: sample });
    }

    /// Evaluates the checks for which those two reads are enough.
    pub(crate) fn evaluate_peers(&self) -> Vec<Gate> {
        let mut gates = super::evaluate_checks(self);
        gates.retain(|gate| matches!(gate.name, GateId::ControlPlanes | GateId::EtcdQuorum));
        gates
    }
}
