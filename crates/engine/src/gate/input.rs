//! Gathers the snapshot that checks are evaluated against. Each source is queried once, concurrently, and failures are
//! kept as values.

use super::control_plane::{ControlPlaneInput, Flaps, OptionalInputs};
use super::loss::LossEvidence;
use crate::plan_input::etcd_client_command;
use crate::system_pods;
use crate::{Backends, Checkpoint, Settings};
use futures::FutureExt;
use pitstop_backend::clock::now;
use pitstop_backend::etcd::ReadVia;
use pitstop_backend::kube::ServerReadiness;
use pitstop_backend::{Error, Etcd};
use pitstop_domain::access;
use pitstop_domain::actor::{DaemonRow, Leader};
use pitstop_domain::apps::AppSize;
use pitstop_domain::etcd::KeyspaceHash;
use pitstop_domain::etcd::scheduled::ScheduledBackup;
use pitstop_domain::host::HostReadiness;
use pitstop_domain::{
    Actor, Baseline, ClusterState, EtcdView, Failure, FailureKind, HostFacts, Kind, LeaseRow, LockChoice,
    NodeName, NodeRow, PodRow, Pods, RunId, Stamp, Table, TableKind,
};
use std::collections::{BTreeMap, BTreeSet};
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

/// Values that must not change between two readings, so that flapping pods and nodes do not pass.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StabilitySnapshot {
    pub restarts: BTreeMap<String, u32>,
    pub ready_since: BTreeMap<NodeName, Option<Stamp>>,
}

impl StabilitySnapshot {
    /// Records the restart counts of static and critical pods, and each node's Ready transition time.
    pub fn capture(input: &GateInput) -> Self {
        let is_watched = |pod: &&PodRow| pod.mirror || super::pods::is_critical(pod);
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
    pub settings: Settings,
    /// Nodes, heartbeats, the lock and at least the system pods.
    ///
    /// Includes all pods for a cluster check and before a node is removed, and PDBs whenever the whole cluster is
    /// checked.
    pub cluster: ClusterState,
    pub endpoints: Result<Vec<Endpoint>, Failure>,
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
    /// Recent NotReady transitions of each node, or `None` if not fetched.
    pub flaps: Option<Result<Flaps, Failure>>,
    /// Scheduled etcd backups. Empty if there are none or they were not fetched.
    pub backups: Result<Vec<ScheduledBackup>, Failure>,
    /// The etcd samples, or `None` if etcd is not configured.
    pub etcd: Option<Samples>,
    pub etcdctl: Option<String>,
    /// Set if the cluster uses a datastore other than etcd, with an explanation.
    pub other_store: Option<String>,
    /// The latency of a quorum read, or `None` if none was attempted. It goes through another member before the reboot,
    /// and through the node's own afterwards.
    pub quorum_read: Option<Result<Duration, Failure>>,
    /// The members' keyspace hashes, or `None` if not fetched.
    pub hash: Option<Result<Vec<KeyspaceHash>, Failure>>,
    /// Facts about the node's host, or `None` without SSH.
    pub host: Option<Result<HostFacts, Failure>>,
    /// Whether the host can be rebooted, or `None` without SSH or if not fetched.
    pub readiness: Option<Result<HostReadiness, Failure>>,
    /// The evidence that the node is lost, or `None` if not gathered.
    pub loss: Option<LossEvidence>,
    /// The results of the RBAC checks. Empty if not fetched.
    pub permissions: Vec<PermissionCheck>,
}

impl GateInput {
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
            CheckPurpose::Before { .. }
            | CheckPurpose::Loss { .. }
            | CheckPurpose::Check
            | CheckPurpose::Between { .. } => None,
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
        self.target().filter(|_| matches!(self.purpose, CheckPurpose::Loss { .. }))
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
        Self::fetch_with_role(backends, node, false, purpose).await
    }

    /// Fetches the input for a step whose plan knows the node's role.
    ///
    /// If `was_control_plane` is set, the node is treated as hosting etcd even if that cannot be observed now.
    pub async fn fetch_with_role(
        backends: &Backends,
        node: Option<&NodeName>,
        was_control_plane: bool,
        purpose: CheckPurpose,
    ) -> Self {
        Self::gather(backends, node, was_control_plane, purpose).boxed().await
    }

    async fn gather(
        backends: &Backends,
        node: Option<&NodeName>,
        was_control_plane: bool,
        purpose: CheckPurpose,
    ) -> Self {
        let cluster = &backends.cluster;
        let mut state = fetch_nodes(backends).boxed().await;
        let target = node.and_then(|node| state.nodes.get(node)).cloned();
        let has_control_plane =
            !state.was_listed(TableKind::Nodes) || state.nodes.values().any(NodeRow::is_control_plane);
        let options = FetchOptions::for_purpose(&purpose);
        // Read the clock right after the nodes, so that it matches the age of their timestamps.
        let clock = cluster.server_time().await.unwrap_or_else(|_| now());
        let (
            (pods, (service_addresses, endpoints), lease),
            control_plane,
            (etcd, host, readiness, permissions),
            loss,
        ) = futures::join!(
            fetch_common(backends, options.pods).boxed(),
            ControlPlaneInput::fetch(cluster, clock, options.cluster).boxed(),
            fetch_extra(backends, target.as_ref(), has_control_plane, was_control_plane, &options).boxed(),
            LossEvidence::gather(backends, target.as_ref().filter(|_| options.loss)).boxed(),
        );
        state.store_result(TableKind::Pods, pods, ClusterState::set_pods);
        state.store_result(TableKind::Lock, lease, |state, lock| state.lock = lock);
        if let Some(budgets) = control_plane.budgets {
            state.store_result(TableKind::Budgets, budgets, ClusterState::set_budgets);
        }
        state.etcd = etcd.as_ref().and_then(|samples| samples.second.clone().ok());
        let may_host = backends.etcd.as_ref().zip(node).is_some_and(|(etcd, node)| etcd.may_host(node));
        let hosts = node.is_none_or(|node| state.hosts_control_plane_or_etcd(node));
        let is_control_plane = was_control_plane || had_member(&purpose) || may_host || hosts;
        // Runs after the samples, which match members to their nodes.
        let quorum_read =
            perform_quorum_read(backends, node, options.quorum_read.filter(|_| is_control_plane))
                .boxed()
                .await;
        Self {
            purpose,
            at: now(),
            clock,
            node: node.cloned(),
            is_control_plane,
            sibling_nodes: BTreeSet::new(),
            run_nodes: BTreeSet::new(),
            settings: backends.settings.clone(),
            endpoints: endpoints.map(into_endpoints).map_err(Failure::from),
            service_addresses: service_addresses.map_err(Failure::from),
            leaders: control_plane.leaders,
            daemons: control_plane.daemons,
            dns: control_plane.dns,
            actors: control_plane.actors,
            sizes: control_plane.sizes,
            flaps: control_plane.flaps,
            backups: control_plane.backups,
            etcd,
            etcdctl: etcdctl_command(backends, &state.nodes),
            cluster: state,
            other_store: backends.etcd.as_ref().and_then(Etcd::other_datastore).map(|(reason, _)| reason),
            quorum_read,
            hash: None,
            host,
            readiness,
            loss,
            permissions,
        }
    }
}

fn etcdctl_command(backends: &Backends, nodes: &Table<NodeRow>) -> Option<String> {
    etcd_client_command(&backends.etcd.as_ref()?.location()?, nodes, |_| true)
}

async fn fetch_nodes(backends: &Backends) -> ClusterState {
    let result = backends.cluster.list_nodes_with_leases().await;
    if let Ok((rows, _)) = &result {
        crate::locate_etcd(backends, rows).boxed().await;
    }
    let mut state = ClusterState::default();
    state.store_result(TableKind::Nodes, result, |state, (rows, heartbeats)| {
        state.nodes = rows.into_iter().collect();
        state.store_result(TableKind::Heartbeats, heartbeats, |_, ()| ());
    });
    state
}

fn into_endpoints(servers: Vec<ServerReadiness>) -> Vec<Endpoint> {
    servers.into_iter().map(|(address, result)| (address, result.map_err(Failure::from))).collect()
}

fn had_member(purpose: &CheckPurpose) -> bool {
    match purpose {
        CheckPurpose::Return { checkpoint, .. } | CheckPurpose::Settle { checkpoint, .. } => {
            checkpoint.member_before.is_some()
        }
        CheckPurpose::Before { .. }
        | CheckPurpose::Loss { .. }
        | CheckPurpose::Check
        | CheckPurpose::Between { .. } => false,
    }
}

type CommonInput = (
    Result<Pods, Error>,
    (Result<Vec<String>, Error>, Result<Vec<ServerReadiness>, Error>),
    Result<Option<LeaseRow>, Error>,
);

/// Fetches what every purpose needs: pods, API servers and the maintenance lease.
async fn fetch_common(backends: &Backends, all_pods: bool) -> CommonInput {
    let cluster = &backends.cluster;
    let pods =
        async { if all_pods { cluster.list_pods().await } else { system_pods::fetch(backends).await } };
    futures::join!(pods, cluster.probe_api_servers(), cluster.fetch_lease(&backends.settings.lease_namespace))
}

type ExtraInput = (
    Option<Samples>,
    Option<Result<HostFacts, Failure>>,
    Option<Result<HostReadiness, Failure>>,
    Vec<PermissionCheck>,
);

/// Fetches what only some purposes need: etcd samples, host facts and permissions.
async fn fetch_extra(
    backends: &Backends,
    target: Option<&NodeRow>,
    has_control_plane: bool,
    was_control_plane: bool,
    options: &FetchOptions,
) -> ExtraInput {
    let worker = target.filter(|row| options.readiness && !was_control_plane && !row.is_control_plane());
    futures::join!(
        sample_etcd(backends, has_control_plane, worker),
        fetch_host_facts(backends, target.filter(|_| !options.loss)),
        fetch_host_readiness(backends, target, options.readiness),
        review_permissions(backends, options.permissions.clone()),
    )
}

/// The optional data that a purpose needs.
struct FetchOptions {
    pods: bool,
    readiness: bool,
    loss: bool,
    permissions: Vec<access::Permission>,
    quorum_read: Option<ReadVia>,
    cluster: OptionalInputs,
}

impl FetchOptions {
    fn for_purpose(purpose: &CheckPurpose) -> Self {
        let is_before = matches!(purpose, CheckPurpose::Before { .. });
        let is_loss = matches!(purpose, CheckPurpose::Loss { .. });
        let is_whole = matches!(purpose, CheckPurpose::Check | CheckPurpose::Between { .. });
        Self {
            pods: matches!(purpose, CheckPurpose::Check | CheckPurpose::Loss { .. }),
            readiness: is_before,
            loss: is_loss,
            permissions: match purpose {
                CheckPurpose::Before { lock, .. } => access::required(Kind::Reboot, *lock),
                CheckPurpose::Loss { lock, .. } => access::required(Kind::Replace, *lock),
                _ => Vec::new(),
            },
            quorum_read: match purpose {
                CheckPurpose::Before { outage: true, .. } | CheckPurpose::Return { .. } => {
                    Some(ReadVia::OwnMember)
                }
                CheckPurpose::Before { .. } | CheckPurpose::Loss { .. } => Some(ReadVia::OtherMember),
                _ => None,
            },
            cluster: OptionalInputs {
                actors: is_before || is_loss || is_whole,
                budgets: is_whole,
                sizes: matches!(purpose, CheckPurpose::Check),
            },
        }
    }
}

/// Two looks; none where there is no etcd to be reached and no control plane either (a managed one).
/// A `worker` that hosts no member needs only one sample, because no etcd check applies to it.
async fn sample_etcd(
    backends: &Backends,
    has_control_plane: bool,
    worker: Option<&NodeRow>,
) -> Option<Samples> {
    let etcd = backends.etcd.as_ref().filter(|etcd| has_control_plane || !etcd.is_absent())?;
    let first = etcd.fetch_status().await.map_err(Failure::from);
    let hosts_none = |view: &EtcdView| {
        worker.is_some_and(|row| !etcd.may_host(&row.name) && !view.has_member_on(&row.name))
    };
    // If etcd is not visible now, a second sample would not help.
    if first.as_ref().map_or(true, |view| view.unseen.is_some() || hosts_none(view)) {
        return Some(Samples { second: first.clone(), first });
    }
    tokio::time::sleep(backends.settings.timing.etcd_sample_interval).await;
    let second = etcd.fetch_status().await.map_err(Failure::from);
    Some(Samples { first, second })
}

async fn fetch_host_facts(
    backends: &Backends,
    target: Option<&NodeRow>,
) -> Option<Result<HostFacts, Failure>> {
    Some(backends.hosts.as_ref()?.fetch_facts(target?).boxed().await.map_err(Failure::from))
}

async fn fetch_host_readiness(
    backends: &Backends,
    target: Option<&NodeRow>,
    is_wanted: bool,
) -> Option<Result<HostReadiness, Failure>> {
    if !is_wanted {
        return None;
    }
    let (hosts, row) = (backends.hosts.as_ref()?, target?);
    let mut readiness = match hosts.check_readiness(row).boxed().await {
        Ok(readiness) => readiness,
        Err(error) => return Some(Err(error.into())),
    };
    if row.is_control_plane() {
        let server = backends.cluster.server();
        readiness.findings.extend(hosts.check_api_vip(row, &server).boxed().await);
    }
    Some(Ok(readiness))
}

async fn perform_quorum_read(
    backends: &Backends,
    node: Option<&NodeName>,
    via: Option<ReadVia>,
) -> Option<Result<Duration, Failure>> {
    let (etcd, node) = (backends.etcd.as_ref()?, node?);
    Some(etcd.linearizable_read(node, via?).await.map_err(Failure::from))
}

async fn review_permissions(backends: &Backends, wanted: Vec<access::Permission>) -> Vec<PermissionCheck> {
    let reviews = wanted.into_iter().map(|permission| async move {
        let result = backends.cluster.review_permission(&permission).await;
        PermissionCheck { permission: permission.describe(), result: result.map_err(Failure::from) }
    });
    futures::future::join_all(reviews).await
}

/// Builds the failure for data that is not configured or not available.
pub(super) fn unavailable(message: &str) -> Failure {
    Failure::new(FailureKind::Local, message)
}
