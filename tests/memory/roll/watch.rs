//! Observes nodes in the simulated API server during a roll, recording concurrent unavailability and reboot
//! counts.

use pitstop::sim::store::Store;
use pitstop::sim::store::feed::Subscription;
use pitstop::sim::store::resources::NODES;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

/// The observed state of one node.
#[derive(Debug, Clone, Default)]
struct NodeState {
    is_control_plane: bool,
    zone: String,
    /// Whether the node is cordoned or not Ready.
    is_unavailable: bool,
    boot_ids: BTreeSet<String>,
    has_roll_taint: bool,
}

/// Records node availability over the course of a roll.
pub struct NodeWatcher {
    changes: Subscription,
    nodes: BTreeMap<String, NodeState>,
    /// The peak number of control-plane nodes that were unavailable at once.
    pub peak_control_planes: usize,
    /// The peak number of workers that were unavailable at once.
    pub peak_workers: usize,
    /// The peak number of workers in a single zone that were unavailable at once.
    pub peak_per_zone: usize,
    /// Node names, in the order in which they first became unavailable.
    pub order: Vec<String>,
    /// Whether a worker and a control-plane node were ever unavailable at the same time.
    pub roles_overlapped: bool,
}

fn is_ready(node: &Value) -> bool {
    let conditions = node["status"]["conditions"].as_array().map(Vec::as_slice).unwrap_or_default();
    conditions.iter().any(|condition| condition["type"] == "Ready" && condition["status"] == "True")
}

impl NodeWatcher {
    pub fn new(store: &Store) -> Self {
        let (revision, nodes) = store.list_with_revision(&NODES, None);
        let mut watcher = Self {
            changes: store.subscribe(Some(revision)).expect("a fresh revision"),
            nodes: BTreeMap::new(),
            peak_control_planes: 0,
            peak_workers: 0,
            peak_per_zone: 0,
            order: Vec::new(),
            roles_overlapped: false,
        };

        for node in nodes {
            watcher.record_node(&node);
        }
        watcher
    }

    /// Spawns a task that records changes until `stop` is cancelled and then returns the watcher.
    pub fn spawn(mut self, stop: CancellationToken) -> JoinHandle<Self> {
        tokio::spawn(async move {
            loop {
                tokio::select! {
                    biased;
                    change = self.changes.next() => match change {
                        Some(change) => self.record_node(&change.object),
                        None => panic!("the feed was lost"),
                    },
                    () = stop.cancelled() => return self,
                }
            }
        })
    }

    fn record_node(&mut self, node: &Arc<Value>) {
        if node["kind"] != "Node" {
            return;
        }

        let name = node["metadata"]["name"].as_str().expect("a name").to_owned();
        let labels = &node["metadata"]["labels"];
        let state = self.nodes.entry(name.clone()).or_default();
        state.is_control_plane = !labels["node-role.kubernetes.io/control-plane"].is_null();
        state.zone = labels["topology.kubernetes.io/zone"].as_str().unwrap_or_default().to_owned();

        let was_unavailable = state.is_unavailable;
        state.is_unavailable = node["spec"]["unschedulable"] == true || !is_ready(node);
        let taints = node["spec"]["taints"].as_array().map(Vec::as_slice).unwrap_or_default();
        state.has_roll_taint = taints.iter().any(|taint| taint["key"] == "pitstop.dev/scheduled");

        if let Some(boot) = node["status"]["nodeInfo"]["bootID"].as_str() {
            state.boot_ids.insert(boot.to_owned());
        }
        if state.is_unavailable && !was_unavailable && !self.order.contains(&name) {
            self.order.push(name);
        }
        self.update_peaks();
    }

    fn update_peaks(&mut self) {
        let unavailable = || self.nodes.values().filter(|state| state.is_unavailable);
        let control_planes = unavailable().filter(|state| state.is_control_plane).count();
        let workers = unavailable().filter(|state| !state.is_control_plane).count();
        let mut zones: BTreeMap<&str, usize> = BTreeMap::new();
        for state in unavailable().filter(|state| !state.is_control_plane) {
            *zones.entry(&state.zone).or_default() += 1;
        }
        self.peak_control_planes = self.peak_control_planes.max(control_planes);
        self.peak_workers = self.peak_workers.max(workers);
        self.peak_per_zone = self.peak_per_zone.max(zones.values().max().copied().unwrap_or(0));
        self.roles_overlapped |= control_planes > 0 && workers > 0;
    }

    /// Returns the number of times `node` rebooted while it was observed.
    pub fn reboots(&self, node: &str) -> usize {
        self.nodes[node].boot_ids.len() - 1
    }

    /// Returns the nodes that are still unavailable or still carry the roll's taint.
    pub fn unrestored_nodes(&self) -> Vec<&str> {
        let is_unrestored = |state: &NodeState| state.is_unavailable || state.has_roll_taint;
        self.nodes.iter().filter(|(_, state)| is_unrestored(state)).map(|(name, _)| name.as_str()).collect()
    }
}
