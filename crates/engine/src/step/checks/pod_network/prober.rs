//! Chooses the hosts and pods for a test of the pod network, and opens the connections.

use crate::context::StepContext;
use crate::context::host_access::{hold_within, is_held, release_briefly};
use futures::FutureExt;
use futures::future::join_all;
use pitstop_backend::Error;
use pitstop_domain::cluster::pod_network::{PodAddress, Probe, Reach};
use pitstop_domain::{NodeName, NodeRow, Table};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

/// How many other nodes are searched for pods to connect to.
const MAX_NEIGHBORS: usize = 3;
/// Covers a login and the timeout of the connections.
const HOST_TIMEOUT: Duration = Duration::from_secs(8);
const HOST_POD_TIMEOUT: Duration = Duration::from_secs(20);

const KUBELET_PORT: u16 = 10250;

pub(super) struct Prober<'a> {
    pub ctx: &'a StepContext,
    pub nodes: Table<NodeRow>,
    /// The nodes whose host pod serves only this test.
    borrowed: BTreeSet<NodeName>,
}

impl<'a> Prober<'a> {
    pub(super) fn new(ctx: &'a StepContext, nodes: Table<NodeRow>) -> Self {
        Self { ctx, nodes, borrowed: BTreeSet::new() }
    }

    /// Iterates over the nodes that should work now.
    fn steady(&self) -> impl Iterator<Item = &NodeRow> {
        let concurrent = crate::step::checks::gates::concurrent_nodes(self.ctx);
        self.nodes.values().filter(move |row| row.is_ready() && !concurrent.contains(&row.name))
    }

    pub(super) fn is_steady(&self, node: &NodeName) -> bool {
        self.steady().any(|row| row.name == *node)
    }

    fn others(&self, node: &NodeName, excluded: &BTreeSet<NodeName>) -> Vec<&NodeRow> {
        self.steady().filter(|row| row.name != *node && !excluded.contains(&row.name)).collect()
    }

    /// Returns the hosts from which to connect to `node`. A run starts host pods only on its own nodes.
    pub(super) fn peers(&self, node: &NodeName) -> Vec<NodeName> {
        self.peers_except(node, &BTreeSet::new())
    }

    pub(super) fn peers_except(&self, node: &NodeName, excluded: &BTreeSet<NodeName>) -> Vec<NodeName> {
        let roll = self.ctx.shared.roll.as_ref();
        let is_of_run =
            |row: &NodeRow| roll.and_then(|it| it.nodes.get()).is_some_and(|it| it.contains(&row.name));
        let needs_pod = self.ctx.backends().host_pods().is_some();
        let untested = roll.map(|roll| roll.untested_networks()).unwrap_or_default();

        let mut peers = self.others(node, excluded);
        peers.retain(|row| self.ctx.backends().hosts_of(row).is_some() && (!needs_pod || is_of_run(row)));
        // The run is known to reach its own hosts and, for etcd, usually those of the control plane.
        peers.sort_by_key(|row| (untested.contains_key(&row.name), !is_of_run(row), !row.is_control_plane()));
        peers.iter().take(if needs_pod { 1 } else { 2 }).map(|row| row.name.clone()).collect()
    }

    pub(super) fn kubelet_address(&self, node: &NodeName) -> Option<SocketAddr> {
        let address = self.nodes.get(node)?.address.as_ref()?;
        Some(SocketAddr::new(address.parse().ok()?, KUBELET_PORT))
    }

    /// Returns the address under which the `kubernetes` Service lists the API server on `node`, if it does.
    pub(super) async fn api_server_address(&self, node: &NodeName) -> Result<Option<SocketAddr>, Error> {
        let Some(row) = self.nodes.get(node).filter(|row| row.is_control_plane()) else { return Ok(None) };
        let listed = self.ctx.cluster().discover_endpoints().await?;
        let mut addresses = listed.iter().filter_map(|address| address.parse::<SocketAddr>().ok());
        Ok(addresses.find(|address| row.addresses.contains(&address.ip().to_string())))
    }

    /// Lists the pods of each node, or fails if one list does.
    pub(super) async fn pods_on(&self, nodes: BTreeSet<NodeName>) -> Result<Vec<PodAddress>, Error> {
        let lists: Vec<_> =
            nodes.iter().map(|node| self.ctx.cluster().list_pod_addresses(node).boxed()).collect();
        let lists: Result<Vec<_>, _> = join_all(lists).await.into_iter().collect();
        Ok(lists?.concat())
    }

    /// Returns a few other nodes that are likely to have pods.
    pub(super) fn neighbors(&self, node: &NodeName) -> BTreeSet<NodeName> {
        self.neighbors_except(node, &BTreeSet::new())
    }

    pub(super) fn neighbors_except(
        &self,
        node: &NodeName,
        excluded: &BTreeSet<NodeName>,
    ) -> BTreeSet<NodeName> {
        let mut others = self.others(node, excluded);
        others.sort_by_key(|row| (row.cordoned, row.is_control_plane()));
        others.iter().take(MAX_NEIGHBORS).map(|row| row.name.clone()).collect()
    }

    /// Opens all connections at once.
    pub(super) async fn run(&mut self, probes: &mut [Probe]) {
        let mut by_host: BTreeMap<NodeName, BTreeSet<SocketAddr>> = BTreeMap::new();
        for probe in probes.iter() {
            by_host.entry(probe.path.from.clone()).or_default().insert(probe.address);
        }
        self.borrowed.extend(by_host.keys().filter(|node| !is_held(self.ctx, node)).cloned());

        let attempts: Vec<_> =
            by_host.iter().map(|(node, addresses)| self.reach(node, addresses).boxed()).collect();
        let results = join_all(attempts).await;
        let results: BTreeMap<_, _> = by_host.keys().zip(results).collect();
        for probe in probes {
            probe.reach = results[&probe.path.from].as_ref().and_then(|it| it.get(&probe.address).copied());
        }
    }

    async fn reach(
        &self,
        node: &NodeName,
        addresses: &BTreeSet<SocketAddr>,
    ) -> Option<BTreeMap<SocketAddr, Reach>> {
        let row = self.nodes.get(node)?;
        let hosts = self.ctx.backends().hosts_of(row)?;
        let held = hold_within(self.ctx, node, HOST_POD_TIMEOUT).await;
        // The driver drops a step that is stopped. Until then, it must not conclude that a path cannot be tested.
        if self.ctx.cancel.is_cancelled() {
            return std::future::pending().await;
        }
        held.ok()?;

        let result = tokio::time::timeout(HOST_TIMEOUT, hosts.reach(row, addresses)).await.ok()?;
        result.inspect_err(|error| tracing::warn!("could not test the pod network: {error}")).ok()
    }

    /// Deletes the host pods that the test has started. If the step ends first, the end of the run does.
    pub(super) async fn release(&mut self) {
        for node in std::mem::take(&mut self.borrowed) {
            if is_held(self.ctx, &node) {
                release_briefly(self.ctx, &node).boxed().await;
            }
        }
    }
}
