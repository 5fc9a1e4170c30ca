//! Gathers the snapshot that checks are evaluated against. Each source is queried once, concurrently, and failures are
//! kept as values.

use super::loss::Evidence;
use super::world::{ControlPlaneInput, Flaps, InputsWanted};
use crate::backend::clock::now;
use crate::backend::error::Error;
use crate::backend::etcd::{Etcd, ReadVia};
use crate::backend::kube::ServerReadiness;
use crate::domain::access;
use crate::domain::actor::{Actor, DaemonRow, Leader};
use crate::domain::apps::AppSize;
use crate::domain::baseline::Baseline;
use crate::domain::cluster::{ClusterState, Pods};
use crate::domain::etcd::scheduled::ScheduledBackup;
use crate::domain::etcd::{EtcdView, KeyspaceHash};
use crate::domain::feed::KeptTable;
use crate::domain::host::{HostFacts, HostReadiness};
use crate::domain::ids::{NodeName, RunId};
use crate::domain::lock::{LeaseRow, LockChoice};
use crate::domain::node::NodeRow;
use crate::domain::plan::Kind;
use crate::domain::pod::PodRow;
use crate::domain::report::{FailureKind, Report};
use crate::domain::table::Table;
use crate::domain::time::Stamp;
use crate::engine::checkpoint::Checkpoint;
use crate::engine::facts::client;
use crate::engine::settings::{Backends, Settings};
use crate::engine::system_pods;
use futures::FutureExt;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The occasion for a snapshot, which determines what is fetched and which checks run.
#[derive(Debug, Clone)]
pub enum ReadingPurpose {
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
        steady: Option<Box<Steady>>,
        beside: BTreeSet<NodeName>,
    },
    /// The final check of the node.
    Settle { checkpoint: Box<Checkpoint>, beside: BTreeSet<NodeName> },
    /// A check of the whole cluster.
    Check,
    /// A check of the whole cluster between the nodes of a roll, ignoring problems in the baseline.
    Between {
        /// Whether this is part of a node run whose node stays cordoned, rather than the end of the roll.
        is_turn: bool,
        baseline: Box<Baseline>,
        /// The state at the first passing reading, which the second must match.
        steady: Option<Box<Steady>>,
        beside: BTreeSet<NodeName>,
    },
}

/// Two samples of etcd's status, taken a few seconds apart.
#[derive(Debug, Clone)]
pub struct Samples {
    pub first: Result<EtcdView, Report>,
    /// The later sample, used for everything except the stability comparison.
    pub second: Result<EtcdView, Report>,
}

/// Values that must not change between two readings, so that flapping pods and nodes do not pass.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Steady {
    pub restarts: BTreeMap<String, u32>,
    pub ready_since: BTreeMap<NodeName, Option<Stamp>>,
}

impl Steady {
    /// Records the restart counts of static and critical pods, and each node's Ready transition time.
    pub fn of(scene: &GateInput) -> Self {
        let is_watched = |pod: &&PodRow| pod.mirror || super::pods::is_critical(pod);
        let pods = scene.cluster.pods().all().filter(is_watched);
        let nodes = scene.cluster.nodes.values();
        Self {
            restarts: pods.map(|pod| (pod.key.to_string(), pod.restarts)).collect(),
            ready_since: nodes.map(|row| (row.name.clone(), row.ready_since)).collect(),
        }
    }

    /// Returns a description if the node's Ready transition time has changed since the snapshot.
    pub fn differs(&self, row: &NodeRow) -> Option<String> {
        let then = self.ready_since.get(&row.name)?;
        (*then != row.ready_since).then(|| "stopped being Ready between two readings".to_owned())
    }
}

/// The result of checking one RBAC permission.
#[derive(Debug, Clone)]
pub struct RightAsked {
    /// The permission, such as `patch nodes`.
    pub what: String,
    /// `Ok(None)` if the permission is granted, or `Ok(Some(reason))` if it is denied.
    pub answer: Result<Option<String>, Report>,
}

/// An API server's address and the latency of its readiness check.
pub type Endpoint = (String, Result<Duration, Report>);

/// A snapshot of everything that the checks evaluate.
#[derive(Debug, Clone)]
pub struct GateInput {
    pub purpose: ReadingPurpose,
    pub at: Stamp,
    /// The API server's time, against which ages are measured.
    pub clock: Stamp,
    pub node: Option<NodeName>,
    /// Whether the target node hosts a control plane or etcd. Assumed true if unknown.
    pub is_master: bool,
    /// Nodes that other runs of the same roll are working on.
    pub excused: BTreeSet<NodeName>,
    pub of_run: BTreeSet<NodeName>,
    pub settings: Settings,
    /// Nodes, heartbeats, the lock and at least the system pods.
    ///
    /// Includes all pods for a cluster check and before a node is removed, and PDBs whenever the whole cluster is
    /// checked.
    pub cluster: ClusterState,
    pub endpoints: Result<Vec<Endpoint>, Report>,
    /// The addresses of the `kubernetes` Service.
    pub listed: Result<Vec<String>, Report>,
    pub leaders: Result<Vec<Leader>, Report>,
    pub daemons: Result<Vec<DaemonRow>, Report>,
    /// The ready and total address counts of cluster DNS, or `None` if there is no such Service.
    pub dns: Result<Option<(usize, usize)>, Report>,
    /// Activity of other maintenance tools, one entry per tool. Empty if not fetched.
    pub actors: Vec<Result<Vec<Actor>, Report>>,
    /// Desired replica counts of applications. If empty, the existing pods are counted instead.
    pub sizes: Vec<AppSize>,
    /// Recent NotReady transitions of each node, or `None` if not fetched.
    pub flaps: Option<Result<Flaps, Report>>,
    /// Scheduled etcd backups. Empty if there are none or they were not fetched.
    pub backups: Result<Vec<ScheduledBackup>, Report>,
    /// The etcd samples, or `None` if etcd is not configured.
    pub etcd: Option<Samples>,
    pub etcdctl: Option<String>,
    /// Set if the cluster uses a datastore other than etcd, with an explanation.
    pub other_store: Option<String>,
    /// The latency of a quorum read, or `None` if none was attempted. It goes through another member before the reboot,
    /// and through the node's own afterwards.
    pub quorum_read: Option<Result<Duration, Report>>,
    /// The members' keyspace hashes, or `None` if not fetched.
    pub hash: Option<Result<Vec<KeyspaceHash>, Report>>,
    /// Facts about the node's host, or `None` without SSH.
    pub host: Option<Result<HostFacts, Report>>,
    /// Whether the host can be rebooted, or `None` without SSH or if not fetched.
    pub readiness: Option<Result<HostReadiness, Report>>,
    /// The evidence that the node is lost, or `None` if not gathered.
    pub loss: Option<Evidence>,
    /// The results of the RBAC checks. Empty if not fetched.
    pub rights: Vec<RightAsked>,
}

impl GateInput {
    /// Returns the nodes, or the failure that prevented listing them.
    pub fn nodes(&self) -> Result<&Table<NodeRow>, Report> {
        Ok(&self.cluster.knowing(KeptTable::Nodes)?.nodes)
    }

    /// Returns the pods, or the failure that prevented listing them.
    pub fn pods(&self) -> Result<&Pods, Report> {
        Ok(self.cluster.knowing(KeptTable::Pods)?.pods())
    }

    /// Returns why the node leases could not be read. Without them, the nodes' heartbeats are outdated.
    pub fn no_beats(&self) -> Option<&Report> {
        self.cluster.trouble(KeptTable::Heartbeats)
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
    pub async fn compare(&mut self, backends: &Backends) {
        if let Some(etcd) = &backends.etcd {
            self.hash = Some(etcd.hash_all().await.map_err(Report::from));
        }
    }

    /// Returns the run's checkpoint, for the checks that follow a reboot.
    pub fn checkpoint(&self) -> Option<&Checkpoint> {
        match &self.purpose {
            ReadingPurpose::Return { checkpoint, .. } | ReadingPurpose::Settle { checkpoint, .. } => {
                Some(checkpoint)
            }
            ReadingPurpose::Before { .. }
            | ReadingPurpose::Loss { .. }
            | ReadingPurpose::Check
            | ReadingPurpose::Between { .. } => None,
        }
    }

    /// Returns the problems that existed before the run, or `None` if there is no baseline for this purpose.
    pub fn baseline(&self) -> Option<&Baseline> {
        match &self.purpose {
            ReadingPurpose::Between { baseline, .. } => Some(baseline),
            _ => self.checkpoint().map(|checkpoint| &checkpoint.baseline),
        }
    }

    /// Returns the target node if it is about to be removed as lost.
    pub fn lost(&self) -> Option<&NodeRow> {
        self.target().filter(|_| matches!(self.purpose, ReadingPurpose::Loss { .. }))
    }

    /// Returns whether the same roll is concurrently working on `node`.
    pub fn is_beside(&self, node: &NodeName) -> bool {
        match &self.purpose {
            ReadingPurpose::Return { beside, .. }
            | ReadingPurpose::Settle { beside, .. }
            | ReadingPurpose::Between { beside, .. } => beside.contains(node),
            ReadingPurpose::Before { .. } | ReadingPurpose::Loss { .. } | ReadingPurpose::Check => false,
        }
    }

    /// Returns the snapshot taken at the first passing reading.
    pub fn steady(&self) -> Option<&Steady> {
        match &self.purpose {
            ReadingPurpose::Return { steady, .. } | ReadingPurpose::Between { steady, .. } => {
                steady.as_deref()
            }
            _ => None,
        }
    }

    /// Fetches everything that `purpose` requires. Never fails, because errors are stored in the result.
    pub async fn read(backends: &Backends, node: Option<&NodeName>, purpose: ReadingPurpose) -> Self {
        Self::read_for(backends, node, false, purpose).await
    }

    /// Fetches the input for a step whose plan knows the node's role.
    ///
    /// If `was_control_plane` is set, the node is treated as hosting etcd even if that cannot be observed now.
    pub async fn read_for(
        backends: &Backends,
        node: Option<&NodeName>,
        was_master: bool,
        purpose: ReadingPurpose,
    ) -> Self {
        Self::gather(backends, node, was_master, purpose).boxed().await
    }

    async fn gather(
        backends: &Backends,
        node: Option<&NodeName>,
        was_master: bool,
        purpose: ReadingPurpose,
    ) -> Self {
        let cluster = &backends.cluster;
        let mut state = nodes(backends).boxed().await;
        let target = node.and_then(|node| state.nodes.get(node)).cloned();
        let has_masters = !state.has(KeptTable::Nodes) || state.nodes.values().any(NodeRow::is_control_plane);
        let wants = ExtraReadings::of(&purpose);
        // Read the clock right after the nodes, so that it matches the age of their timestamps.
        let clock = cluster.server_time().await.unwrap_or_else(|_| now());
        let ((pods, (listed, endpoints), lease), world, (etcd, host, readiness, rights), loss) = futures::join!(
            common(backends, wants.pods).boxed(),
            ControlPlaneInput::read(cluster, clock, wants.world).boxed(),
            special(backends, target.as_ref(), has_masters, was_master, &wants).boxed(),
            Evidence::read(backends, target.as_ref().filter(|_| wants.loss)).boxed(),
        );
        state.read(KeptTable::Pods, pods, ClusterState::put_pods);
        state.read(KeptTable::Lock, lease, |state, lock| state.lock = lock);
        if let Some(budgets) = world.budgets {
            state.read(KeptTable::Budgets, budgets, ClusterState::put_budgets);
        }
        state.etcd = etcd.as_ref().and_then(|samples| samples.second.clone().ok());
        let may_host = backends.etcd.as_ref().zip(node).is_some_and(|(etcd, node)| etcd.may_host(node));
        let hosts = node.is_none_or(|node| state.hosts_control_plane_or_etcd(node));
        let is_master = was_master || had_member(&purpose) || may_host || hosts;
        // Runs after the samples, which match members to their nodes.
        let quorum_read = quorum_read(backends, node, wants.quorum_read.filter(|_| is_master)).boxed().await;
        Self {
            purpose,
            at: now(),
            clock,
            node: node.cloned(),
            is_master,
            excused: BTreeSet::new(),
            of_run: BTreeSet::new(),
            settings: backends.settings.clone(),
            endpoints: endpoints.map(readable).map_err(Report::from),
            listed: listed.map_err(Report::from),
            leaders: world.leaders,
            daemons: world.daemons,
            dns: world.dns,
            actors: world.actors,
            sizes: world.sizes,
            flaps: world.flaps,
            backups: world.backups,
            etcd,
            etcdctl: etcdctl(backends, &state.nodes),
            cluster: state,
            other_store: backends.etcd.as_ref().and_then(Etcd::other_store).map(|(why, _)| why),
            quorum_read,
            hash: None,
            host,
            readiness,
            loss,
            rights,
        }
    }
}

fn etcdctl(backends: &Backends, nodes: &Table<NodeRow>) -> Option<String> {
    client(&backends.etcd.as_ref()?.found()?, nodes, |_| true)
}

async fn nodes(backends: &Backends) -> ClusterState {
    let answer = backends.cluster.nodes_and_beats().await;
    if let Ok((rows, _)) = &answer {
        crate::engine::locate(backends, rows).boxed().await;
    }
    let mut state = ClusterState::default();
    state.read(KeptTable::Nodes, answer, |state, (rows, beats)| {
        state.nodes = rows.into_iter().collect();
        state.read(KeptTable::Heartbeats, beats, |_, ()| ());
    });
    state
}

fn readable(list: Vec<ServerReadiness>) -> Vec<Endpoint> {
    list.into_iter().map(|(at, answer)| (at, answer.map_err(Report::from))).collect()
}

fn had_member(purpose: &ReadingPurpose) -> bool {
    match purpose {
        ReadingPurpose::Return { checkpoint, .. } | ReadingPurpose::Settle { checkpoint, .. } => {
            checkpoint.member_before.is_some()
        }
        ReadingPurpose::Before { .. }
        | ReadingPurpose::Loss { .. }
        | ReadingPurpose::Check
        | ReadingPurpose::Between { .. } => false,
    }
}

type CommonInput = (
    Result<Pods, Error>,
    (Result<Vec<String>, Error>, Result<Vec<ServerReadiness>, Error>),
    Result<Option<LeaseRow>, Error>,
);

/// Fetches what every purpose needs: pods, API servers and the maintenance lease.
async fn common(backends: &Backends, all_pods: bool) -> CommonInput {
    let cluster = &backends.cluster;
    let pods = async { if all_pods { cluster.pods().await } else { system_pods::read(backends).await } };
    futures::join!(pods, cluster.api_servers(), cluster.lease_read(&backends.settings.lease_namespace))
}

type ExtraInput = (
    Option<Samples>,
    Option<Result<HostFacts, Report>>,
    Option<Result<HostReadiness, Report>>,
    Vec<RightAsked>,
);

/// Fetches what only some purposes need: etcd samples, host facts and permissions.
async fn special(
    backends: &Backends,
    target: Option<&NodeRow>,
    has_masters: bool,
    was_master: bool,
    wants: &ExtraReadings,
) -> ExtraInput {
    let worker = target.filter(|row| wants.readiness && !was_master && !row.is_control_plane());
    futures::join!(
        samples(backends, has_masters, worker),
        host_facts(backends, target.filter(|_| !wants.loss)),
        host_readiness(backends, target, wants.readiness),
        rights(backends, wants.rights.clone()),
    )
}

/// The optional data that a purpose needs.
struct ExtraReadings {
    pods: bool,
    readiness: bool,
    loss: bool,
    rights: Vec<access::Right>,
    quorum_read: Option<ReadVia>,
    world: InputsWanted,
}

impl ExtraReadings {
    fn of(purpose: &ReadingPurpose) -> Self {
        let is_before = matches!(purpose, ReadingPurpose::Before { .. });
        let is_loss = matches!(purpose, ReadingPurpose::Loss { .. });
        let is_whole = matches!(purpose, ReadingPurpose::Check | ReadingPurpose::Between { .. });
        Self {
            pods: matches!(purpose, ReadingPurpose::Check | ReadingPurpose::Loss { .. }),
            readiness: is_before,
            loss: is_loss,
            rights: match purpose {
                ReadingPurpose::Before { lock, .. } => access::needed(Kind::Reboot, *lock),
                ReadingPurpose::Loss { lock, .. } => access::needed(Kind::Replace, *lock),
                _ => Vec::new(),
            },
            quorum_read: match purpose {
                ReadingPurpose::Before { outage: true, .. } | ReadingPurpose::Return { .. } => {
                    Some(ReadVia::Own)
                }
                ReadingPurpose::Before { .. } | ReadingPurpose::Loss { .. } => Some(ReadVia::Another),
                _ => None,
            },
            world: InputsWanted {
                actors: is_before || is_loss || is_whole,
                budgets: is_whole,
                sizes: matches!(purpose, ReadingPurpose::Check),
            },
        }
    }
}

/// Two looks; none where there is no etcd to be reached and no control plane either (a managed one).
/// A `worker` that hosts no member needs only one sample, because no etcd check applies to it.
async fn samples(backends: &Backends, has_masters: bool, worker: Option<&NodeRow>) -> Option<Samples> {
    let etcd = backends.etcd.as_ref().filter(|etcd| has_masters || !etcd.is_absent())?;
    let first = etcd.look().await.map_err(Report::from);
    let hosts_none =
        |view: &EtcdView| worker.is_some_and(|row| !etcd.may_host(&row.name) && !view.is_host(&row.name));
    // If etcd is not visible now, a second sample would not help.
    if first.as_ref().map_or(true, |view| view.unseen.is_some() || hosts_none(view)) {
        return Some(Samples { second: first.clone(), first });
    }
    tokio::time::sleep(backends.settings.timing.etcd_sample_interval).await;
    let second = etcd.look().await.map_err(Report::from);
    Some(Samples { first, second })
}

async fn host_facts(backends: &Backends, target: Option<&NodeRow>) -> Option<Result<HostFacts, Report>> {
    Some(backends.hosts.as_ref()?.facts(target?).boxed().await.map_err(Report::from))
}

async fn host_readiness(
    backends: &Backends,
    target: Option<&NodeRow>,
    is_wanted: bool,
) -> Option<Result<HostReadiness, Report>> {
    if !is_wanted {
        return None;
    }
    let (hosts, row) = (backends.hosts.as_ref()?, target?);
    let mut readiness = match hosts.readiness(row).boxed().await {
        Ok(readiness) => readiness,
        Err(error) => return Some(Err(error.into())),
    };
    if row.is_control_plane() {
        let server = backends.cluster.server();
        readiness.findings.extend(hosts.api_address(row, &server).boxed().await);
    }
    Some(Ok(readiness))
}

async fn quorum_read(
    backends: &Backends,
    node: Option<&NodeName>,
    through: Option<ReadVia>,
) -> Option<Result<Duration, Report>> {
    let (etcd, node) = (backends.etcd.as_ref()?, node?);
    Some(etcd.linearizable_read(node, through?).await.map_err(Report::from))
}

async fn rights(backends: &Backends, wanted: Vec<access::Right>) -> Vec<RightAsked> {
    let asked = wanted.into_iter().map(|right| async move {
        let answer = backends.cluster.answer(&right).await;
        RightAsked { what: right.words(), answer: answer.map_err(Report::from) }
    });
    futures::future::join_all(asked).await
}

/// Builds the failure for data that is not configured or not available.
pub(super) fn absent(what: &str) -> Report {
    Report::new(FailureKind::Local, what)
}
