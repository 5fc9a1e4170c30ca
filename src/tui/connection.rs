//! Runs the background tasks of one cluster connection: watches, etcd polling and host probes.

use super::probe;
use crate::backend::Cluster;
use crate::backend::etcd::{Etcd, observe_etcd};
use crate::backend::kube::observe;
use crate::console::{Model, Msg, UnfinishedRun};
use crate::domain::cluster::etcd::EtcdUpdate;
use crate::domain::cluster::feed::Absence;
use crate::domain::health::finding::Finding;
use crate::domain::run::access;
use crate::domain::{
    Generation, LeftoverState, Liveness, NodeName, NodeRow, Observation, RunId, Source, Table, TableKind,
};
use crate::engine::leftovers::verify;
use crate::engine::node_cache::restore;
use crate::engine::{Backends, change_status, journal, locate_etcd};
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio_util::sync::{CancellationToken, DropGuard};

const ETCD_POLL_INTERVAL: Duration = Duration::from_secs(2);
const ACCESS_POLL_INTERVAL: Duration = Duration::from_mins(5);
const ACCESS_RETRY_DELAY: Duration = Duration::from_secs(5);
const ACTORS_POLL_INTERVAL: Duration = Duration::from_secs(10);
/// The delay before retrying leftover changes that could not be verified.
const LEFTOVER_RETRY_DELAY: Duration = Duration::from_secs(5);
const PROBE_QUEUE_CAPACITY: usize = 1024;

/// A connection to a cluster. Dropping it cancels its background tasks.
pub(super) struct ClusterConnection {
    pub(super) backends: Backends,
    /// The alerts that block maintenance, as last polled.
    pub(super) alerts: Arc<Mutex<Vec<Finding>>>,
    probes: Option<mpsc::Sender<NodeRow>>,
    generation: Generation,
    cancel: CancellationToken,
    /// Whether a task is currently locating the etcd members.
    is_locating: Arc<AtomicBool>,
    checks: super::checks::Checks,
    _cancel_guard: DropGuard,
}

impl ClusterConnection {
    /// Starts the background tasks, which tag their messages with `generation` and send them to `tx`.
    pub(super) fn open(backends: Backends, generation: Generation, tx: &mpsc::Sender<Msg>) -> Self {
        let cancel = CancellationToken::new();
        let observations = observe(&backends.cluster, generation, cancel.child_token());
        tokio::spawn(forward_observations(observations, generation, tx.clone()));
        if let Some((rows, at)) = crate::engine::node_cache::last_known_nodes(&backends) {
            let _ = tx.try_send(Msg::SavedNodes(generation, rows, at));
        }

        match &backends.etcd {
            Some(etcd) => {
                // Covers the case where the API server is unreachable from the start.
                restore(&backends);
                let updates = observe_etcd(etcd.clone(), ETCD_POLL_INTERVAL, cancel.child_token());
                tokio::spawn(forward_etcd_updates(updates, backends.clone(), generation, tx.clone()));
            }
            None => report_absent(tx, generation, Source::Etcd, Absence::Disabled),
        }

        let token = cancel.child_token();
        let access_task = poll_permissions(backends.cluster.clone(), generation, tx.clone());
        tokio::spawn(async move { token.run_until_cancelled(access_task).await });

        let token = cancel.child_token();
        let actors_task = poll_actors(backends.cluster.clone(), generation, tx.clone());
        tokio::spawn(async move { token.run_until_cancelled(actors_task).await });
        let usage_task = super::fetch::poll_usage(backends.cluster.clone(), generation, tx.clone());
        tokio::spawn(cancel.child_token().run_until_cancelled_owned(usage_task));

        let alerts = Arc::default();
        let alerts_task = super::alerts::poll(backends.clone(), Arc::clone(&alerts));
        tokio::spawn(cancel.child_token().run_until_cancelled_owned(alerts_task));

        let probes = if let Some(hosts) = backends.ssh_hosts() {
            let (probe_tx, probe_rx) = mpsc::channel(PROBE_QUEUE_CAPACITY);
            probe::spawn(
                backends.cluster.clone(),
                hosts.clone(),
                generation,
                probe_rx,
                tx.clone(),
                cancel.child_token(),
            );

            let prompts_task = super::hosts::forward_prompts(hosts.watch_prompts(), generation, tx.clone());
            let token = cancel.child_token();
            tokio::spawn(async move {
                let _ = token.run_until_cancelled(prompts_task).await;
            });
            Some(probe_tx)
        } else {
            let reason = if backends.hosts.is_some() { Absence::HostPods } else { Absence::Disabled };
            report_absent(tx, generation, Source::Ssh, reason);
            None
        };

        Self {
            checks: super::checks::Checks::start(&backends),
            backends,
            alerts,
            probes,
            generation,
            is_locating: Arc::default(),
            cancel: cancel.clone(),
            _cancel_guard: cancel.drop_guard(),
        }
    }

    /// Shares the watched pods with the API client, and evaluates the checks.
    pub(super) fn publish_state(&mut self, model: &Model, tx: &mpsc::Sender<Msg>) {
        let cluster = &model.known.cluster;
        if cluster.is_available(TableKind::Pods) {
            self.backends.cluster.set_watched_pods(cluster.pods().rows());
        }
        let alerts = self.alerts.lock().clone();
        self.checks.evaluate(&self.backends, model, alerts, self.generation, tx.clone());
    }

    /// Reads the startup chain of a node in the background.
    pub(super) fn trace(&self, reports: crate::domain::health::startup::NodeReports, tx: &mpsc::Sender<Msg>) {
        let Some(hosts) = self.backends.ssh_hosts().cloned() else { return };
        let generation = self.generation;
        let tx = tx.clone();
        tokio::spawn(self.cancel.child_token().run_until_cancelled_owned(async move {
            let chain = hosts.trace_startup(&reports).await;
            let _ = tx.send(Msg::Traced(generation, reports.node.name, chain)).await;
        }));
    }

    /// Inspects the pods that a rolling update evicts next. After an error, the look-ahead works with what it
    /// knows.
    pub(super) fn inspect_ahead(
        &self,
        pods: Vec<crate::domain::PodRow>,
        all: crate::domain::Pods,
        tx: &mpsc::Sender<Msg>,
    ) {
        let cluster = self.backends.cluster.clone();
        let generation = self.generation;
        let tx = tx.clone();
        tokio::spawn(self.cancel.child_token().run_until_cancelled_owned(async move {
            if let Ok(inspection) = cluster.inspect_for_forecast(&pods, &all).await {
                let _ = tx.send(Msg::InspectedAhead(generation, inspection.into())).await;
            }
        }));
    }

    /// Reads the nodes of an update that stands still.
    pub(super) fn describe_nodes(&self, nodes: Vec<NodeName>, tx: &mpsc::Sender<Msg>) {
        let cluster = self.backends.cluster.clone();
        let generation = self.generation;
        let tx = tx.clone();
        tokio::spawn(self.cancel.child_token().run_until_cancelled_owned(async move {
            let _ = tx.send(Msg::NodesDescribed(generation, cluster.describe_nodes(nodes).await)).await;
        }));
    }

    /// Reads the survey before or after a watched update.
    pub(super) fn survey(
        &self,
        request: crate::domain::health::closing::SurveyRequest,
        state: crate::domain::ClusterState,
        tx: &mpsc::Sender<Msg>,
    ) {
        let cluster = self.backends.cluster.clone();
        let generation = self.generation;
        let tx = tx.clone();
        tokio::spawn(self.cancel.child_token().run_until_cancelled_owned(async move {
            let survey = crate::engine::survey::read(&cluster, &state, request).await;
            let _ = tx.send(Msg::Surveyed(generation, Box::new(survey))).await;
        }));
    }

    /// Reads the applications that have lost pods.
    pub(super) fn read_apps(
        &self,
        queries: Vec<crate::domain::observe::impact::AppQuery>,
        tx: &mpsc::Sender<Msg>,
    ) {
        for query in queries {
            let cluster = self.backends.cluster.clone();
            let generation = self.generation;
            let tx = tx.clone();
            tokio::spawn(self.cancel.child_token().run_until_cancelled_owned(async move {
                let _ = tx.send(Msg::AppRead(generation, Box::new(cluster.read_app(query).await))).await;
            }));
        }
    }

    /// Queries the power state of `node` in the background.
    pub(super) fn query_power(&self, node: NodeName, tx: &mpsc::Sender<Msg>) {
        let bmc = self.backends.settings.service.bmc.get(&node).cloned();
        super::hosts::spawn_power_query(bmc, self.generation, node, tx.clone());
    }

    /// Checks in the background which of the nodes need a reboot. Does nothing without SSH.
    pub(super) fn query_reboot_need(&self, rows: Vec<NodeRow>, tx: &mpsc::Sender<Msg>) {
        if let Some(hosts) = self.backends.ssh_hosts() {
            super::hosts::spawn_reboot_need_query(
                self.backends.cluster.clone(),
                hosts.clone(),
                self.generation,
                rows,
                tx.clone(),
                self.cancel.child_token(),
            );
        }
    }

    /// Verifies in the background the leftover changes of the unfinished runs in this context.
    pub(super) fn verify_unfinished_runs(&self, unfinished: &[UnfinishedRun], tx: &mpsc::Sender<Msg>) {
        let in_context = unfinished.iter().filter(|run| run.context == self.backends.settings.context);
        let runs: Vec<RunId> = in_context.map(|run| run.run.clone()).collect();
        let backends = self.backends.clone();
        let tx = tx.clone();
        let token = self.cancel.child_token();
        tokio::spawn(
            async move { token.run_until_cancelled(Box::pin(poll_leftovers(backends, runs, tx))).await },
        );
    }

    /// Passes the current nodes to the etcd client, and locates the members first if necessary.
    pub(super) fn nodes_changed(&self, rows: &Table<NodeRow>) {
        let Some(etcd) = &self.backends.etcd else { return };
        let may_host_etcd = |row: &&NodeRow| row.hosts_control_plane_or_etcd() || etcd.may_host(&row.name);
        if etcd.needs_discovery() && !self.is_locating.swap(true, Ordering::AcqRel) {
            let backends = self.backends.clone();
            let rows = rows.clone();
            let flag = Arc::clone(&self.is_locating);
            tokio::spawn(async move {
                let rows: Vec<NodeRow> = rows.values().cloned().collect();
                locate_etcd(&backends, &rows).await;
                flag.store(false, Ordering::Release);
            });
        } else {
            // Only nodes that may host etcd matter, so worker churn does not affect the client.
            etcd.set_nodes(&rows.values().filter(may_host_etcd).cloned().collect::<Vec<_>>());
        }
    }

    /// Queues a probe for the host's boot time. If the queue is full, the probe is dropped and the boot time
    /// stays unknown.
    pub(super) fn probe(&self, row: NodeRow) {
        if let Some(probes) = &self.probes {
            let _ = probes.try_send(row);
        }
    }
}

fn report_absent(tx: &mpsc::Sender<Msg>, generation: Generation, source: Source, reason: Absence) {
    let tx = tx.clone();
    let msg = Msg::Source(generation, source, Liveness::Absent(reason));
    tokio::spawn(async move {
        let _ = tx.send(msg).await;
    });
}

/// Forwards watch observations to the event loop.
///
/// Table changes must not be lost, so they wait for channel capacity. Events are dropped and counted when the
/// channel is nearly full.
async fn forward_observations(
    mut observations: mpsc::Receiver<Observation>,
    generation: Generation,
    tx: mpsc::Sender<Msg>,
) {
    let mut dropped = 0;
    while let Some(observation) = observations.recv().await {
        if matches!(observation, Observation::Event(_)) && tx.capacity() < tx.max_capacity() / 4 {
            dropped += 1;
            continue;
        }
        if dropped > 0 && tx.send(Msg::LogDropped(std::mem::take(&mut dropped))).await.is_err() {
            return;
        }
        if tx.send(Msg::Observed(generation, observation)).await.is_err() {
            return;
        }
    }
}

/// Polls the user's RBAC permissions, which can change while the console is open.
async fn poll_permissions(cluster: Cluster, generation: Generation, tx: mpsc::Sender<Msg>) {
    loop {
        let permissions = cluster.review_permissions(access::all()).await;
        let delay = if permissions.is_ok() { ACCESS_POLL_INTERVAL } else { ACCESS_RETRY_DELAY };
        if let Ok(permissions) = permissions
            && tx.send(Msg::Access(generation, permissions)).await.is_err()
        {
            return;
        }
        tokio::time::sleep(delay).await;
    }
}

async fn poll_actors(cluster: Cluster, generation: Generation, tx: mpsc::Sender<Msg>) {
    loop {
        let (actors, error) = cluster.detect_rolling_updates().await;
        let msg = Msg::Actors(generation, actors, error.map(|error| error.to_failure()));
        if tx.send(msg).await.is_err() {
            return;
        }
        tokio::time::sleep(ACTORS_POLL_INTERVAL).await;
    }
}

/// Verifies the leftover changes of `runs`, retrying those whose state is unknown.
async fn poll_leftovers(backends: Backends, mut runs: Vec<RunId>, tx: mpsc::Sender<Msg>) {
    while !runs.is_empty() {
        let mut unresolved = Vec::new();
        for run in runs {
            let Ok(record) = journal::find(&backends.settings.state_dir, Some(run.as_str())) else {
                continue;
            };
            if !change_status::is_same_cluster(&backends.cluster, &record).await {
                let context = format!("another cluster named {}", record.header.context);
                let _ = tx
                    .send(Msg::Unfinished(vec![UnfinishedRun { context, ..super::unfinished_run(&record) }]))
                    .await;
                continue;
            }

            // An imported run is compared together with its review.
            let compared = super::history::compared_run(&backends, &record);
            if !compared.changed_settings.is_empty() && !record.is_imported() {
                let _ = tx.send(Msg::Unfinished(vec![compared])).await;
            }

            let leftovers = verify(&backends, &record).await;
            let is_unresolved =
                leftovers.iter().any(|leftover| matches!(leftover.now, Some(LeftoverState::Unknown(_))));
            if tx.send(Msg::LeftoversChecked(run.clone(), leftovers)).await.is_err() {
                return;
            }
            if is_unresolved {
                unresolved.push(run);
            }
        }

        runs = unresolved;
        tokio::time::sleep(LEFTOVER_RETRY_DELAY).await;
    }
}

async fn forward_etcd_updates(
    mut updates: mpsc::Receiver<EtcdUpdate>,
    backends: Backends,
    generation: Generation,
    tx: mpsc::Sender<Msg>,
) {
    while let Some(updates) = updates.recv().await {
        let msg = match updates {
            EtcdUpdate::Hosts(hosts) => Msg::Observed(generation, Observation::EtcdHosts(hosts)),
            EtcdUpdate::View(view) => {
                // The result is part of a later view, so that a slow read does not delay this one.
                if let Some(etcd) = backends.etcd.clone().filter(Etcd::has_unread_returns) {
                    let cluster = backends.cluster.clone();
                    tokio::spawn(async move { etcd.read_returns(&cluster).await });
                }
                Msg::Etcd(generation, view.with_stability_window(backends.settings.timing.ready_window()))
            }
            EtcdUpdate::Liveness(liveness) => Msg::Source(generation, Source::Etcd, liveness),
        };

        if tx.send(msg).await.is_err() {
            return;
        }
    }
}
