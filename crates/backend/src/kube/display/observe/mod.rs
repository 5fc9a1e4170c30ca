//! Merges everything that the console shows about a cluster into one bounded stream of observations.
//!
//! A single task reads all watches and forwards their changes, batching those of pods. A slow receiver
//! applies backpressure to the watches. When the API recovers from an outage, all watches reconnect
//! immediately.

mod autoscalers;

use super::events::EventReader;
use super::probe;
use crate::kube::Cluster;
use crate::kube::client::watch::{self, ListScope};
use crate::kube::own::lease;
use crate::kube::rows::{
    BudgetWire, CsiNodeWire, EventRow, EventWire, Heartbeat, HeartbeatWire, JobWire, Lock, LockWire,
    NodeWire, SharedPodWire, VolumeWire,
};
use crate::{Result, clock};
use futures::StreamExt as _;
use pitstop_domain::{
    Delta, Generation, Level, Liveness, LogLine, NodeName, NodeRow, Observation, Origin, PodRow, Shared,
    Stamp, TableKind,
};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::MissedTickBehavior;
use tokio_util::sync::CancellationToken;

const CHANNEL_CAPACITY: usize = 64;
const POD_BATCH_SIZE: usize = 512;
const POD_CHUNK_SIZE: usize = 1_000;
const HEARTBEAT_FLUSH_INTERVAL: Duration = Duration::from_secs(10);
const ENDPOINT_REFRESH_INTERVAL: Duration = Duration::from_mins(1);

/// Spawns a task that watches nodes, pods, PDBs, heartbeats, the maintenance lease and Events, and sends
/// their changes.
///
/// The task ends when `cancel` is cancelled or the receiver is dropped. `generation` is only used for
/// tracing, so the caller must tag the observations itself.
pub fn observe(
    cluster: &Cluster,
    generation: Generation,
    cancel: CancellationToken,
) -> mpsc::Receiver<Observation> {
    let (tx, rx) = mpsc::channel(CHANNEL_CAPACITY);
    let cluster = cluster.clone();
    tokio::spawn(async move {
        tracing::debug!(generation = generation.0, context = cluster.context(), "starting watches");
        tokio::select! {
            () = cancel.cancelled() => {}
            () = tx.closed() => {}
            () = run(&cluster, tx.clone()) => {}
        }
        tracing::debug!(generation = generation.0, "stopping watches");
    });
    rx
}

fn events_scope(kind: &str) -> ListScope {
    let url = "/api/v1/events".to_owned();
    ListScope::new("list events", "watch events", url).fields(format!("involvedObject.kind={kind}"))
}

/// Runs the observer until the future is dropped.
async fn run(cluster: &Cluster, tx: mpsc::Sender<Observation>) {
    let inner = &cluster.inner;
    let mut nodes = watch::spawn_watcher::<NodeWire>(inner, crate::kube::nodes_scope(), None);
    let mut pods = watch::spawn_watcher::<SharedPodWire>(inner, crate::kube::pods_scope(), None)
        .ready_chunks(POD_BATCH_SIZE);
    let mut budgets = watch::spawn_watcher::<BudgetWire>(inner, crate::kube::budgets_scope(), None);
    let mut volumes = watch::spawn_watcher::<VolumeWire>(inner, crate::kube::volumes_scope(), None);
    let mut slots = watch::spawn_watcher::<CsiNodeWire>(inner, crate::kube::csi_nodes_scope(), None);
    let mut jobs = watch::spawn_watcher::<JobWire>(inner, crate::kube::jobs_scope(), None);

    let mut heartbeats = watch::spawn_watcher::<HeartbeatWire>(inner, crate::kube::node_leases_scope(), None);
    let mut lock =
        watch::spawn_watcher::<LockWire>(inner, lease::lock_scope(cluster.maintenance_namespace()), None);
    let mut node_events = watch::spawn_watcher::<EventWire>(inner, events_scope("Node"), None);
    let mut pod_events = watch::spawn_watcher::<EventWire>(inner, events_scope("Pod"), None);
    let mut probes = probe::spawn(inner);
    let mut flush_timer = tokio::time::interval(HEARTBEAT_FLUSH_INTERVAL);
    flush_timer.set_missed_tick_behavior(MissedTickBehavior::Delay);

    let mut endpoint_timer = tokio::time::interval(ENDPOINT_REFRESH_INTERVAL);
    endpoint_timer.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut state = ObserverState { tx: Some(tx), ..ObserverState::default() };
    let mut autoscalers = state.unschedulable.poll(cluster);
    state.send(Observation::Liveness(Liveness::Connecting)).await;

    loop {
        tokio::select! {
            Some(result) = probes.recv() => state.handle_probe(cluster, result).await,
            Some(item) = nodes.next() => state.handle_nodes(item).await,
            Some(items) = pods.next() => state.handle_pods(items).await,
            Some(item) = budgets.next() => {
                if let Some(delta) = state.report_errors("PDBs", TableKind::Budgets, item).await {
                    state.send(Observation::Budgets(delta)).await;
                }
            }
            Some(item) = volumes.next() => {
                if let Some(delta) = state.report_errors("PersistentVolumes", TableKind::Volumes, item).await {
                    state.send(Observation::Volumes(delta)).await;
                }
            }
            Some(item) = slots.next() => {
                if let Some(delta) = state.report_errors("CSI nodes", TableKind::Slots, item).await {
                    state.send(Observation::Slots(delta)).await;
                }
            }
            Some(item) = jobs.next() => {
                if let Some(delta) = state.report_errors("Jobs", TableKind::Jobs, item).await {
                    state.send(Observation::Jobs(delta)).await;
                }
            }
            Some(item) = heartbeats.next() => state.handle_heartbeats(item).await,
            Some(item) = lock.next() => state.handle_lock(item).await,
            Some(item) = node_events.next() => state.handle_events("node events", item).await,
            Some(item) = pod_events.next() => state.handle_events("pod events", item).await,
            Some(reading) = autoscalers.next() => state.send(reading).await,
            _ = flush_timer.tick() => {
                state.flush_heartbeats().await;
                state.log_stall_warning(cluster).await;
            }
            _ = endpoint_timer.tick() => state.refresh_endpoints(cluster).await,
        }
    }
}

/// The observer's state between observations.
#[derive(Default)]
struct ObserverState {
    /// The receiver of the observations. Without one, they are discarded.
    tx: Option<mpsc::Sender<Observation>>,
    /// The latest heartbeat of each node.
    heartbeats: BTreeMap<NodeName, Stamp>,
    /// The heartbeats that have not been sent yet.
    pending_heartbeats: BTreeMap<NodeName, Stamp>,
    /// Each node's boot ID, and when it was seen to change.
    boots: BTreeMap<NodeName, (String, Option<Stamp>)>,
    /// The reader of each Event watch.
    events: BTreeMap<&'static str, EventReader>,
    /// The current error message of each failing watch, and whether it was logged.
    watch_errors: BTreeMap<&'static str, (String, bool)>,
    unschedulable: autoscalers::UnschedulablePods,
    last_live: Option<Stamp>,
    has_failed: bool,
    version: Option<String>,
    stall_warning: Option<String>,
}

impl ObserverState {
    async fn send(&self, observation: Observation) {
        if let Some(tx) = &self.tx {
            // If the receiver was dropped, `closed` ends the task.
            let _ = tx.send(observation).await;
        }
    }

    async fn handle_probe(&mut self, cluster: &Cluster, result: Result<()>) {
        let now = clock::now();
        let liveness = match result {
            Ok(()) => {
                self.last_live = Some(now);
                if std::mem::take(&mut self.has_failed) {
                    cluster.inner.routes.restart_watches();
                    self.version = None;
                }
                Liveness::Live(now)
            }
            Err(error) => {
                self.has_failed = true;
                Liveness::Failing { last: self.last_live, report: error.to_failure() }
            }
        };

        self.send(Observation::Liveness(liveness)).await;
        if !self.has_failed && self.version.is_none() {
            self.refresh_version(cluster).await;
        }
    }

    async fn refresh_endpoints(&mut self, cluster: &Cluster) {
        // Without permission to list endpoints, there is simply no failover.
        if let Ok(addresses) = cluster.discover_endpoints().await {
            self.send(Observation::ApiServers(addresses)).await;
        }
        if !self.has_failed
            && let Ok(hosts) = cluster.locate_control_plane_endpoint().await
        {
            self.send(Observation::ControlPlaneEndpoint(hosts)).await;
        }
        // An upgrade changes the version without an outage, because other API servers keep responding.
        if !self.has_failed {
            self.refresh_version(cluster).await;
        }
    }

    async fn refresh_version(&mut self, cluster: &Cluster) {
        let Ok(version) = cluster.version().await else { return };
        if self.version.as_ref() != Some(&version) {
            self.version = Some(version.clone());
            self.send(Observation::Version(version)).await;
        }
    }

    /// Returns the change in `item`, or reports its error and returns `None`.
    ///
    /// Each distinct error is reported once, as is the recovery. Transient errors are not logged, so that an
    /// API outage appears once rather than once per watch.
    async fn report_errors<R>(
        &mut self,
        source: &'static str,
        table: TableKind,
        item: Result<Delta<R>>,
    ) -> Option<Delta<R>> {
        match item {
            Ok(delta) => {
                if let Some((_, is_logged)) = self.watch_errors.remove(source) {
                    self.send(Observation::TableFailure(table, None)).await;
                    if is_logged {
                        self.log(Level::Info, format!("resumed reading {source}")).await;
                    }
                }
                Some(delta)
            }
            Err(error) => {
                let message = error.to_string();
                let report = error.to_failure();
                let is_logged = !report.kind.is_transient();
                if self.watch_errors.get(source).is_none_or(|(previous, _)| *previous != message) {
                    self.watch_errors.insert(source, (message.clone(), is_logged));
                    self.send(Observation::TableFailure(table, Some(report))).await;
                    if is_logged {
                        self.log(Level::Warn, message).await;
                    }
                }
                None
            }
        }
    }

    async fn log(&self, level: Level, text: String) {
        let line = LogLine { at: clock::now(), level, origin: Origin::System, op: None, node: None, text };
        self.send(Observation::Event(line)).await;
    }

    async fn handle_nodes(&mut self, item: Result<Delta<NodeRow>>) {
        let Some(delta) = self.report_errors("nodes", TableKind::Nodes, item).await else { return };
        let delta = match delta {
            Delta::Reset(rows) => {
                let names: Vec<NodeName> = rows.iter().map(|row| row.name.clone()).collect();
                self.heartbeats.retain(|name, _| names.contains(name));
                self.boots.retain(|name, _| names.contains(name));
                Delta::Reset(rows.into_iter().map(|row| self.enrich_node(row)).collect())
            }
            Delta::Upsert(row) => Delta::Upsert(self.enrich_node(row)),
            Delta::Remove(row) => {
                self.heartbeats.remove(&row.name);
                self.boots.remove(&row.name);
                Delta::Remove(row)
            }
        };
        self.send(Observation::Nodes(delta)).await;
    }

    /// Adds the Lease heartbeat and observed boot time, which the Node object lacks.
    fn enrich_node(&mut self, mut row: NodeRow) -> NodeRow {
        row.heartbeat = row.heartbeat.max(self.heartbeats.get(&row.name).copied());
        let boot = self.boots.entry(row.name.clone()).or_insert_with(|| (row.boot_id.clone(), None));
        if boot.0 != row.boot_id && !row.boot_id.is_empty() {
            // The first boot ID of a new node is not an observed reboot.
            let booted_at = (!boot.0.is_empty()).then(clock::now);
            *boot = (row.boot_id.clone(), booted_at);
        }
        row.booted = row.booted.or(boot.1);
        row
    }

    async fn handle_pods(&mut self, items: Vec<Result<Delta<Shared<PodRow>>>>) {
        let mut batch = Vec::with_capacity(items.len());
        for item in items {
            let Some(mut delta) = self.report_errors("pods", TableKind::Pods, item).await else { continue };
            self.unschedulable.apply(&delta);
            if let Delta::Reset(rows) = &mut delta {
                batch.clear();
                // Send a long list in chunks, so that the receiver can keep drawing.
                let mut rest = std::mem::take(rows).into_iter();
                while rest.len() > POD_CHUNK_SIZE {
                    let chunk = rest.by_ref().take(POD_CHUNK_SIZE).collect();
                    self.send(Observation::PodsArriving(chunk)).await;
                }
                rows.extend(rest);
            }
            batch.push(delta);
        }

        if !batch.is_empty() {
            self.send(Observation::Pods(batch)).await;
        }
    }

    async fn handle_heartbeats(&mut self, item: Result<Delta<Heartbeat>>) {
        let (heartbeats, is_reset) =
            match self.report_errors("node leases", TableKind::Heartbeats, item).await {
                Some(Delta::Reset(heartbeats)) => (heartbeats, true),
                Some(Delta::Upsert(heartbeat)) => (vec![heartbeat], false),
                Some(Delta::Remove(_)) | None => return,
            };
        for Heartbeat { node, at } in heartbeats {
            self.heartbeats.insert(node.clone(), at);
            self.pending_heartbeats.insert(node, at);
        }
        if is_reset {
            self.flush_heartbeats().await;
        }
    }

    async fn log_stall_warning(&mut self, cluster: &Cluster) {
        let warning = cluster.stall_warning();
        if let Some(message) = warning.clone().filter(|_| warning != self.stall_warning) {
            self.log(Level::Warn, message).await;
        }
        self.stall_warning = warning;
    }

    async fn flush_heartbeats(&mut self) {
        if !self.pending_heartbeats.is_empty() {
            let heartbeats = std::mem::take(&mut self.pending_heartbeats).into_iter().collect();
            self.send(Observation::Heartbeats(heartbeats)).await;
        }
    }

    async fn handle_lock(&mut self, item: Result<Delta<Lock>>) {
        let lock = match self.report_errors("the maintenance lock", TableKind::Lock, item).await {
            Some(Delta::Reset(rows)) => rows.into_iter().next().and_then(|lock| lock.0),
            Some(Delta::Upsert(lock)) => lock.0,
            Some(Delta::Remove(_)) => None,
            None => return,
        };
        let observed = Some(crate::clock::now());
        let lock = lock.map(|row| pitstop_domain::cluster::lock::LeaseRow { observed, ..row });
        self.send(Observation::Lock(lock)).await;
    }

    async fn handle_events(&mut self, source: &'static str, item: Result<Delta<EventRow>>) {
        let Some(delta) = self.report_errors(source, TableKind::Events, item).await else { return };
        for line in self.events.entry(source).or_default().process(delta, clock::now()) {
            self.send(Observation::Event(line)).await;
        }
    }
}

#[cfg(test)]
mod tests;
