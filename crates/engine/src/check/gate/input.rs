//! Gathers the snapshot that checks are evaluated against. Each source is queried once, concurrently, and
//! failures are kept as values.

use super::control_plane::Flaps;
use super::etcd::etcd_samples::sample_etcd;
use super::fetch_scope::FetchScope;
use super::hosts::loss::LossEvidence;
use crate::context::run_state::StabilitySnapshot;
use crate::setup::plan_input::etcd_client_command;
use crate::setup::settings::{Backends, Settings};
use crate::setup::system_pods;
use crate::store::checkpoint::Checkpoint;
use futures::FutureExt;
use pitstop_backend::Error;
use pitstop_backend::clock::now;
use pitstop_backend::etcd::ReadVia;
use pitstop_backend::kube::ServerReadiness;
use pitstop_domain::cluster::actor::{DaemonRow, Leader};
use pitstop_domain::cluster::etcd::KeyspaceHash;
use pitstop_domain::cluster::etcd::scheduled::ScheduledBackup;
use pitstop_domain::cluster::host::HostReadiness;
use pitstop_domain::cluster::workload::apps::AppSize;
use pitstop_domain::run::access;
use pitstop_domain::{
    Actor, Baseline, ClusterState, EtcdView, Failure, FailureKind, HostFacts, Kind, LockChoice, NodeName,
    NodeRow, PodRow, Pods, RunId, Stamp, Table, TableKind,
};
use std::collections::BTreeSet;
use std::time::Duration;

/// The occasion for a snapshot, which determines what is fetched and which checks run.
#[derive(Debug, Clone)]
pub enum CheckPurpose {
    /// Before a node is changed or rebooted.
    Before {
        /// The current run, whose own lock does not fail the check.
        run: Option<RunId>,
        /// Whether the run has acquired the lock, in which case it must still hold it.
        is_locked: bool,
        lock: LockChoice,
        outage: bool,
    },
    /// Before a lost node is removed.
    Loss {
        /// The current run, whose own lock does not fail the check.
        run: Option<RunId>,
        /// Whether the run has acquired the lock, in which case it must still hold it.
        is_locked: bool,
        lock: LockChoice,
    },
    /// After the node has rebooted.
    Return {
        checkpoint: Box<Checkpoint>,
        /// The state at the first passing reading, which the second must match.
        steady: Option<Box<StabilitySnapshot>>,
        concurrent: BTreeSet<NodeName>,
    },
    /// The final check of the node.
    Settle { checkpoint: Box<Checkpoint>, concurrent: BTreeSet<NodeName> },
    /// A check of the whole cluster.
    Check,
    /// A check of the whole cluster between the nodes of a roll, ignoring problems in the baseline.
    Between {
        /// Whether this is part of a node run whose node stays cordoned, rather than the end of the roll.
        is_node_run: bool,
        baseline: Box<Baseline>,
        /// The state at the first passing reading, which the second must match.
        steady: Option<Box<StabilitySnapshot>>,
        concurrent: BTreeSet<NodeName>,
    },
}

/// Two samples of etcd's status, taken a few seconds apart.
#[derive(Debug, Clone)]
pub struct Samples {
    pub first: Result<EtcdView, Failure>,
    /// The later sample, used for everything except the stability comparison.
    pub second: Result<EtcdView, Failure>,
}

impl StabilitySnapshot {
    /// Records the restart counts of static and critical pods and of the target's DaemonSet pods, and each
    /// node's Ready transition time.
    pub fn capture(input: &GateInput) -> Self {
        let is_watched = |pod: &&PodRow| {
            pod.mirror || super::pods::is_critical(pod) || pod.is_daemon() && pod.node == input.node
        };
        let pods = input.cluster.pods().all().filter(is_watched);
        let nodes = input.cluster.nodes.values();
        Self {
            restarts: pods.map(|pod| (pod.key.to_string(), pod.restarts)).collect(),
            ready_since: nodes.map(|row| (row.name.clone(), row.ready_since)).collect(),
        }
    }

    /// Returns a description if the node's Ready transition time has changed since the snapshot.
    pub fn describe_change(&self, row: &NodeRow) -> Option<String> {
        let previous = self.ready_since.get(&row.name)?;
        (*previous != row.ready_since).then(|| "became NotReady between two samples".to_owned())
    }
}

/// The result of checking one RBAC permission.
#[derive(Debug, Clone)]
pub struct PermissionCheck {
    /// The permission, such as `patch nodes`.
    pub permission: String,
    /// `Ok(None)` if the permission is granted, or `Ok(Some(reason))` if it is denied.
    pub result: Result<Option<String>, Failure>,
}

/// An API server's address and the latency of its readiness check.
pub type Endpoint = (String, Result<Duration, Failure>);

/// A snapshot of everything that the checks evaluate.
#[derive(Debug, Clone)]
pub struct GateInput {
    pub purpose: CheckPurpose,
    pub at: Stamp,
    /// The API server's time, against which ages are measured.
    pub clock: Stamp,
    pub node: Option<NodeName>,
    /// Whether the target node hosts a control plane or etcd. Assumed true if unknown.
    pub is_control_plane: bool,
    /// Nodes that other runs of the same roll are working on.
    pub sibling_nodes: BTreeSet<NodeName>,
    pub run_nodes: BTreeSet<NodeName>,
    /// Whether the run reboots the target, which may be meant to repair it.
    pub reboots_target: bool,
    /// Whether no further reading follows, as in `pitstop check`. A run or the console sees a new pod start.
    pub is_single_reading: bool,
    pub settings: Settings,
    /// Nodes, heartbeats, the lock and at least the system pods.
    ///
    /// Includes all pods for a cluster check and before a node is removed, and PDBs whenever the whole
    /// cluster is checked.
    pub cluster: ClusterState,
    pub endpoints: Result<Vec<Endpoint>, Failure>,
    /// The kubeconfig's server and its error, if it does not respond although an API server does.
    pub dead_endpoint: Option<(String, Failure)>,
    /// The kubeconfig's server, and those of several control-plane nodes that respond through it.
    pub api_backends: Option<(String, BTreeSet<NodeName>)>,
    /// The addresses of the `kubernetes` Service.
    pub service_addresses: Result<Vec<String>, Failure>,
    pub leaders: Result<Vec<Leader>, Failure>,
    pub daemons: Result<Vec<DaemonRow>, Failure>,
    /// The ready and total address counts of cluster DNS, or `None` if there is no such Service.
    pub dns: Result<Option<(usize, usize)>, Failure>,
    /// Activity of other maintenance tools, one entry per tool. Empty if not fetched.
    pub actors: Vec<Result<Vec<Actor>, Failure>>,
    /// Desired replica counts of applications. If empty, the existing pods are counted instead.
    pub sizes: Vec<AppSize>,
    /// All PersistentVolumeClaims, or `None` if not fetched.
    pub claims: Option<Result<Vec<pitstop_domain::forecast::drain::ClaimRow>, Failure>>,
    /// Recent NotReady transitions of each node, or `None` if not fetched.
    pub flaps: Option<Result<Flaps, Failure>>,
    /// Scheduled etcd backups. Empty if there are none or they were not fetched.
    pub backups: Result<Vec<ScheduledBackup>, Failure>,
    /// The etcd samples, or `None` if etcd is not configured or the node is a worker that has been serviced.
    pub etcd: Option<Samples>,
    /// The etcd clusters whose leadership this process transferred, each with the term that the transfer
    /// ended.
    pub transferred_terms: Vec<(String, u64)>,
    pub etcdctl: Option<String>,
    /// Set if the cluster uses a datastore other than etcd, with an explanation.
    pub other_store: Option<String>,
    /// The latency of a quorum read, or `None` if none was attempted. It goes through another member before
    /// the reboot, and through the node's own afterwards.
    pub quorum_read: Option<Result<Duration, Failure>>,
    /// The members' keyspace hashes, or `None` if not fetched.
    pub hash: Option<Result<Vec<KeyspaceHash>, Failure>>,
    /// Facts about the node's host, or `None` without SSH.
    pub host: Option<Result<HostFacts, Failure>>,
    /// Whether the host can be rebooted, or `None` without SSH or if not fetched.
    pub readiness: Option<Result<HostReadiness, Failure>>,
    /// The next boots of all hosts, if a check of the cluster has read them.
    pub next_boots: super::NextBoots,
    /// The evidence that the node is lost, or `None` if not gathered.
    pub loss: Option<LossEvidence>,
    /// The results of the RBAC checks. Empty if not fetched.
    pub permissions: Vec<PermissionCheck>,
}

impl GateInput {
    /// Creates an input that has only `cluster`. Every other source is absent, or fails with `not watched`.
    pub(super) fn new(
        purpose: CheckPurpose,
        settings: &Settings,
        cluster: ClusterState,
        clock: Stamp,
    ) -> Self {
        let not_watched = || unavailable("not watched");
        Self {
            purpose,
            at: now(),
            clock,
            node: None,
            is_control_plane: true,
            sibling_nodes: BTreeSet::new(),
            run_nodes: BTreeSet::new(),
            reboots_target: false,
            is_single_reading: false,
            settings: settings.clone(),
            cluster,
            endpoints: Err(not_watched()),
            dead_endpoint: None,
            api_backends: None,
            service_addresses: Err(not_watched()),
            leaders: Err(not_watched()),
            daemons: Err(not_watched()),
            dns: Err(not_watched()),
            actors: Vec::new(),
            sizes: Vec::new(),
            claims: None,
            flaps: None,
            backups: Err(not_watched()),
            etcd: None,
            transferred_terms: Vec::new(),
            etcdctl: None,
            other_store: None,
            quorum_read: None,
            hash: None,
            host: None,
            readiness: None,
            next_boots: super::NextBoots::default(),
            loss: None,
            permissions: Vec::new(),
        }
    }

    /// Returns the later etcd sample, if it could be read.
    pub fn etcd_view(&self) -> Option<&EtcdView> {
        self.etcd.as_ref()?.second.as_ref().ok()
    }

    /// Returns the nodes, or the failure that prevented listing them.
    pub fn nodes(&self) -> Result<&Table<NodeRow>, Failure> {
        Ok(&self.cluster.require(TableKind::Nodes)?.nodes)
    }

    /// Returns the pods, or the failure that prevented listing them.
    pub fn pods(&self) -> Result<&Pods, Failure> {
        Ok(self.cluster.require(TableKind::Pods)?.pods())
    }

    /// Returns why the node leases could not be read. Without them, the nodes' heartbeats are outdated.
    pub fn heartbeat_failure(&self) -> Option<&Failure> {
        self.cluster.failure(TableKind::Heartbeats)
    }

    /// Returns the target node, if there is one and it exists.
    pub fn target(&self) -> Option<&NodeRow> {
        self.cluster.nodes.get(self.node.as_ref()?)
    }

    /// Returns the control-plane nodes, or `None` if the nodes could not be listed.
    pub fn control_planes(&self) -> Option<Vec<&NodeRow>> {
        Some(self.nodes().ok()?.values().filter(|row| row.is_control_plane()).collect())
    }

    /// Fetches the members' keyspace hashes. Each member has to read all of its keys, so call this only after
    /// everything else has passed.
    pub async fn fetch_hashes(&mut self, backends: &Backends) {
        if let Some(etcd) = &backends.etcd {
            self.hash = Some(etcd.hash_all().await.map_err(Failure::from));
        }
    }

    /// Returns the run's checkpoint, for the checks that follow a reboot.
    pub fn checkpoint(&self) -> Option<&Checkpoint> {
        match &self.purpose {
            CheckPurpose::Return { checkpoint, .. } | CheckPurpose::Settle { checkpoint, .. } => {
                Some(checkpoint)
            }
            _ => None,
        }
    }

    /// Returns the problems that existed before the run, or `None` if there is no baseline for this purpose.
    pub fn baseline(&self) -> Option<&Baseline> {
        match &self.purpose {
            CheckPurpose::Between { baseline, .. } => Some(baseline),
            _ => self.checkpoint().map(|checkpoint| &checkpoint.baseline),
        }
    }

    /// Returns the target node if it is about to be removed as lost.
    pub fn lost_node(&self) -> Option<&NodeRow> {
        if matches!(self.purpose, CheckPurpose::Loss { .. }) { self.target() } else { None }
    }

    /// Returns whether the same roll is concurrently working on `node`.
    pub fn is_concurrent(&self, node: &NodeName) -> bool {
        match &self.purpose {
            CheckPurpose::Return { concurrent, .. }
            | CheckPurpose::Settle { concurrent, .. }
            | CheckPurpose::Between { concurrent, .. } => concurrent.contains(node),
            CheckPurpose::Before { .. } | CheckPurpose::Loss { .. } | CheckPurpose::Check => false,
        }
    }

    /// Returns the snapshot taken at the first passing reading.
    pub fn stability_snapshot(&self) -> Option<&StabilitySnapshot> {
        match &self.purpose {
            CheckPurpose::Return { steady, .. } | CheckPurpose::Between { steady, .. } => steady.as_deref(),
            _ => None,
        }
    }

    /// Fetches everything that `purpose` requires. Never fails, because errors are stored in the result.
    pub async fn fetch(backends: &Backends, node: Option<&NodeName>, purpose: CheckPurpose) -> Self {
        Self::fetch_with_role(backends, node, false, purpose).boxed().await
    }

    /// Fetches the input for a step whose plan knows the node's role.
    ///
    /// If `was_control_plane` is set, the node is treated as hosting etcd even if that cannot be observed
    /// now.
    pub async fn fetch_with_role(
        backends: &Backends,
        node: Option<&NodeName>,
        was_control_plane: bool,
        purpose: CheckPurpose,
    ) -> Self {
        Self::gather(backends, node, was_control_plane, purpose, None).boxed().await
    }

    /// Fetches the input for the cluster-wide checks. The pods and PDBs of a `watched` state are not listed
    /// again.
    pub async fn fetch_for_check(backends: &Backends, watched: Option<ClusterState>) -> Self {
        let input = Self::gather(backends, None, false, CheckPurpose::Check, watched).boxed().await;
        Self { is_single_reading: true, ..input }
    }

    async fn gather(
        backends: &Backends,
        node: Option<&NodeName>,
        was_control_plane: bool,
        purpose: CheckPurpose,
        watched: Option<ClusterState>,
    ) -> Self {
        let cluster = &backends.cluster;
        let mut state = fetch_nodes(backends).boxed().await;
        if let Some(watched) = &watched {
            state.share_pods_and_budgets(watched);
        }
        // Read the clock right after the nodes, so that it matches the age of their timestamps.
        let clock = cluster.server_time().await.unwrap_or_else(|_| now());
        let mut input = Self::new(purpose.clone(), &backends.settings, state, clock);
        input.node = node.cloned();

        let scope = FetchScope::new(&input, backends, was_control_plane);
        let pods = async {
            if watched.is_some() {
                return None;
            }
            Some(fetch_pods(backends, scope.needs_all_pods).await)
        };

        let returns = async {
            if scope.is_known_etcd_host
                && matches!(purpose, CheckPurpose::Before { .. } | CheckPurpose::Loss { .. })
            {
                backends.read_etcd_returns().await;
            }
        };

        let ((), pods, servers, lease, (), etcd, host, readiness, permissions, loss) = futures::join!(
            returns.boxed(),
            pods.boxed(),
            cluster.probe_api_servers().boxed(),
            cluster.fetch_lease(&backends.settings.lease_namespace).boxed(),
            input.fetch_control_plane(cluster).boxed(),
            scope.sample_etcd(backends).boxed(),
            scope.fetch_host_facts(backends).boxed(),
            fetch_host_readiness(backends, scope.node_to_service()).boxed(),
            review_permissions(backends, &purpose).boxed(),
            LossEvidence::gather(backends, scope.node_to_remove()).boxed(),
        );

        input.etcd = etcd;
        input.host = host;
        input.readiness = readiness;
        input.permissions = permissions;
        input.loss = loss;
        input.store_api_servers(backends, servers).boxed().await;

        if let Some(pods) = pods {
            input.cluster.store_result(TableKind::Pods, pods, ClusterState::set_pods);
        }
        input.cluster.store_result(TableKind::Lock, lease, |state, lock| state.lock = lock);

        // Without the autoscalers, an unschedulable pod is still reported.
        let _ = crate::check::autoscaling::add_decisions(cluster, &mut input.cluster).boxed().await;
        input.complete_etcd(backends, &scope).boxed().await;
        input.other_store = backends.datastore().other().map(str::to_owned);
        input.at = now();
        input
    }

    /// Stores the probes of the API servers, and probes the kubeconfig's server if that is something else.
    pub(super) async fn store_api_servers(
        &mut self,
        backends: &Backends,
        (addresses, servers): (Result<Vec<String>, Error>, Result<Vec<ServerReadiness>, Error>),
    ) {
        self.endpoints = to_endpoints(servers);
        self.service_addresses = addresses.map_err(Failure::from);

        // It must hold the next node, and never keep a serviced one out.
        let holds_next = matches!(self.purpose, CheckPurpose::Check | CheckPurpose::Before { .. });
        let configured = backends.cluster.configured_server();
        let servers = self.control_planes().unwrap_or_default();
        if holds_next && servers.len() > 1 && self.target().is_some_and(NodeRow::is_control_plane) {
            let nodes = backends.cluster.find_backends(&servers).boxed().await;
            self.api_backends = nodes.map(|nodes| (configured.clone(), nodes));
        }

        let probed = self.endpoints.as_deref().unwrap_or_default();
        if holds_next
            && probed.iter().any(|(_, result)| result.is_ok())
            && probed.iter().all(|(address, _)| *address != configured)
        {
            self.dead_endpoint = backends
                .cluster
                .probe_configured_server()
                .await
                .err()
                .map(|error| (configured, error.into()));
        }
    }

    /// Adds the facts about etcd that depend on the pods and on the samples, which match members to their
    /// nodes.
    async fn complete_etcd(&mut self, backends: &Backends, scope: &FetchScope) {
        // The pods can show that a node without a role label is not a worker.
        if scope.skips_etcd() && self.target_hosts_control_plane() {
            self.etcd = sample_etcd(backends, scope.has_control_plane, None).boxed().await;
        }
        self.cluster.etcd = self.etcd_view().cloned();
        self.is_control_plane =
            scope.is_known_etcd_host || self.node.is_none() || self.target_hosts_control_plane();

        let Some(etcd) = &backends.etcd else { return };
        if matches!(self.purpose, CheckPurpose::Check) {
            crate::setup::node_cache::store_etcd_id(backends);
        }
        self.transferred_terms = etcd.transferred_terms();

        // The records of the members' returns may have arrived after the samples.
        if let Some(Samples { second: Ok(view), .. }) = &mut self.etcd {
            view.recoveries = etcd.recoveries();
        }
        if self.is_control_plane
            && let Some(node) = &self.node
            && let Some(via) = read_via(&self.purpose)
        {
            self.quorum_read = Some(etcd.linearizable_read(node, via).boxed().await.map_err(Failure::from));
        }

        if let Some(location) = etcd.location()
            && let Some(command) = etcd_client_command(&location, &self.cluster.nodes, |_| true)
        {
            self.etcdctl = Some(backends.settings.service.hosts.adapt_hint(&command));
        }
    }

    fn target_hosts_control_plane(&self) -> bool {
        self.node.as_ref().is_some_and(|node| self.cluster.hosts_control_plane_or_etcd(node))
    }
}

pub(super) async fn fetch_nodes(backends: &Backends) -> ClusterState {
    let result = backends.cluster.list_nodes_with_leases().await;
    if let Ok((rows, _)) = &result {
        crate::setup::locate::locate_etcd(backends, rows).boxed().await;
    }
    let mut state = ClusterState::default();
    state.store_result(TableKind::Nodes, result, |state, (rows, heartbeats)| {
        state.nodes = rows.into_iter().collect();
        state.store_result(TableKind::Heartbeats, heartbeats, |_, ()| ());
    });
    state
}

fn to_endpoints(servers: Result<Vec<ServerReadiness>, Error>) -> Result<Vec<Endpoint>, Failure> {
    Ok(servers?.into_iter().map(|(address, result)| (address, result.map_err(Failure::from))).collect())
}

async fn fetch_pods(backends: &Backends, all_pods: bool) -> Result<Pods, Error> {
    if all_pods { backends.cluster.list_pods().await } else { system_pods::fetch(backends).await }
}

/// Returns the member to use for the quorum read, or `None` if `purpose` needs no such read.
fn read_via(purpose: &CheckPurpose) -> Option<ReadVia> {
    match purpose {
        CheckPurpose::Before { outage: true, .. } | CheckPurpose::Return { .. } => Some(ReadVia::OwnMember),
        CheckPurpose::Before { .. } | CheckPurpose::Loss { .. } => Some(ReadVia::OtherMember),
        _ => None,
    }
}

async fn review_permissions(backends: &Backends, purpose: &CheckPurpose) -> Vec<PermissionCheck> {
    let wanted = match purpose {
        CheckPurpose::Before { lock, .. } => access::required(Kind::Reboot, *lock),
        CheckPurpose::Loss { lock, .. } => access::required(Kind::Replace, *lock),
        _ => Vec::new(),
    };
    let reviews = wanted.into_iter().map(|permission| async move {
        let result = backends.cluster.review_permission(&permission).await;
        PermissionCheck { permission: permission.describe(), result: result.map_err(Failure::from) }
    });
    futures::future::join_all(reviews).await
}

async fn fetch_host_readiness(
    backends: &Backends,
    target: Option<&NodeRow>,
) -> Option<Result<HostReadiness, Failure>> {
    match backends.early_reading.take(target?, backends.settings.timing.verify_interval) {
        Some(readiness) => Some(Ok(readiness)),
        None => inspect_host(backends, target?).await,
    }
}

pub(super) async fn inspect_host(
    backends: &Backends,
    row: &NodeRow,
) -> Option<Result<HostReadiness, Failure>> {
    let hosts = backends.hosts_of(row)?;
    let volumes = super::hosts::next_boot::list_volumes(&backends.cluster).await;
    let mut readiness =
        match super::hosts::next_boot::read_readiness(&backends.cluster, hosts, row, volumes).boxed().await {
            Ok(readiness) => readiness,
            Err(failure) => return Some(Err(failure)),
        };
    if row.is_control_plane() {
        let server = backends.cluster.server();
        readiness.findings.extend(hosts.check_api_vip(row, &server).boxed().await);
    }
    Some(Ok(readiness))
}

/// Builds the failure for data that is not configured or not available.
pub(super) fn unavailable(message: &str) -> Failure {
    Failure::new(FailureKind::Local, message)
}
