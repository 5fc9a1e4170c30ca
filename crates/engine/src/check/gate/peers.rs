//! The part of the checks that is quick enough to repeat right before a request: the other control-plane nodes and etcd.

use super::input::{CheckPurpose, GateInput, Samples, fetch_nodes};
use crate::setup::settings::Backends;
use futures::FutureExt as _;
use pitstop_backend::Etcd;
use pitstop_backend::clock::now;
use pitstop_domain::{Failure, Gate, GateId, NodeName};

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

    /// Adds one sample of etcd, taken now.
    pub(crate) async fn sample_etcd_once(&mut self, backends: &Backends) {
        let Some(etcd) = backends.etcd.as_ref().filter(|_| self.other_store.is_none()) else { return };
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
