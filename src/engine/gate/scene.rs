//! One reading of the world for the gates: every source asked once, at the same time, failures kept as answers.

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

/// What a reading is for: decides what is asked.
#[derive(Debug, Clone)]
pub enum ReadingPurpose {
    Before {
        /// Our own run: its lock is no obstacle.
        run: Option<RunId>,
        /// The run took the lock already: that it is not ours is an obstacle.
        is_locked: bool,
        lock: LockChoice,
        outage: bool,
    },
    Loss {
        /// Our own run: its lock is no obstacle.
        run: Option<RunId>,
        /// The run took the lock already: that it is not ours is an obstacle.
        is_locked: bool,
        lock: LockChoice,
    },
    Return {
        checkpoint: Box<Checkpoint>,
        /// What the first reading that passed found: a second one must find the same.
        steady: Option<Box<Steady>>,
        beside: BTreeSet<NodeName>,
    },
    Settle {
        checkpoint: Box<Checkpoint>,
        beside: BTreeSet<NodeName>,
    },
    Check,
    /// The same between two nodes of a roll, against how it was before: what was not in order then is kept apart.
    Between {
        /// In the turn of a node, which stays cordoned; else at the end of the roll.
        is_turn: bool,
        baseline: Box<Baseline>,
        /// What the first reading that passed found: a second one must find the same.
        steady: Option<Box<Steady>>,
        beside: BTreeSet<NodeName>,
    },
}

/// Two looks at etcd, some seconds apart.
#[derive(Debug, Clone)]
pub struct Samples {
    pub first: Result<EtcdView, Report>,
    /// The second, on which everything but the stability rests.
    pub second: Result<EtcdView, Report>,
}

/// What must stay the same from one reading to the next, so that what comes and goes does not pass.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Steady {
    pub restarts: BTreeMap<String, u32>,
    pub ready_since: BTreeMap<NodeName, Option<Stamp>>,
}

impl Steady {
    pub fn of(scene: &GateInput) -> Self {
        let is_watched = |pod: &&PodRow| pod.mirror || super::pods::is_critical(pod);
        let pods = scene.cluster.pods().all().filter(is_watched);
        let nodes = scene.cluster.nodes.values();
        Self {
            restarts: pods.map(|pod| (pod.key.to_string(), pod.restarts)).collect(),
            ready_since: nodes.map(|row| (row.name.clone(), row.ready_since)).collect(),
        }
    }

    pub fn differs(&self, row: &NodeRow) -> Option<String> {
        let then = self.ready_since.get(&row.name)?;
        (*then != row.ready_since).then(|| "stopped being Ready between two readings".to_owned())
    }
}

/// A right that was asked for, and what the API server said: `Ok(Some(why))` = no.
#[derive(Debug, Clone)]
pub struct RightAsked {
    /// The right, in words: `patch nodes`.
    pub what: String,
    pub answer: Result<Option<String>, Report>,
}

/// An API server's address, and how fast it said that it is ready.
pub type Endpoint = (String, Result<Duration, Report>);

#[derive(Debug, Clone)]
pub struct GateInput {
    pub purpose: ReadingPurpose,
    pub at: Stamp,
    pub clock: Stamp,
    pub node: Option<NodeName>,
    /// Whether that node has a control plane or etcd, as far as it can be told (unknown = yes).
    pub is_master: bool,
    pub excused: BTreeSet<NodeName>,
    pub of_run: BTreeSet<NodeName>,
    pub settings: Settings,
    /// Nodes, their signs of life, the lock, and at least the pods that the cluster stands on: all of them for a check of the
    /// whole cluster, and before a node is removed. Budgets where the whole cluster is judged.
    pub cluster: ClusterState,
    pub endpoints: Result<Vec<Endpoint>, Report>,
    /// The addresses of the Service `kubernetes`.
    pub listed: Result<Vec<String>, Report>,
    pub leaders: Result<Vec<Leader>, Report>,
    pub daemons: Result<Vec<DaemonRow>, Report>,
    /// Ready addresses of the name service, and all; `None` = there is no such Service.
    pub dns: Result<Option<(usize, usize)>, Report>,
    /// Who else is at work, tool by tool; empty = not asked.
    pub actors: Vec<Result<Vec<Actor>, Report>>,
    /// How many pods applications want; empty = not asked, or not known: then the pods that there are tell it.
    pub sizes: Vec<AppSize>,
    /// How often nodes stopped being Ready lately, and when last; `None` = not asked.
    pub flaps: Option<Result<Flaps, Report>>,
    /// What backs etcd up by itself; empty = none is known, or not asked.
    pub backups: Result<Vec<ScheduledBackup>, Report>,
    /// etcd; `None` = not configured.
    pub etcd: Option<Samples>,
    pub etcdctl: Option<String>,
    /// Why there is no etcd at all: the cluster keeps its state in another store.
    pub other_store: Option<String>,
    /// A read with the consent of a quorum: before the reboot through another member, after it through the node's own;
    /// `None` = not asked.
    pub quorum_read: Option<Result<Duration, Report>>,
    /// The keyspaces compared; `None` = not asked.
    pub hash: Option<Result<Vec<KeyspaceHash>, Report>>,
    /// The host of the node; `None` = no SSH.
    pub host: Option<Result<HostFacts, Report>>,
    /// Whether the host may be asked to reboot; `None` = no SSH, or not asked.
    pub readiness: Option<Result<HostReadiness, Report>>,
    /// What tells that the node is lost; `None` = not asked.
    pub loss: Option<Evidence>,
    /// Rights; empty = not asked.
    pub rights: Vec<RightAsked>,
}

impl GateInput {
    pub fn nodes(&self) -> Result<&Table<NodeRow>, Report> {
        Ok(&self.cluster.knowing(KeptTable::Nodes)?.nodes)
    }

    pub fn pods(&self) -> Result<&Pods, Report> {
        Ok(self.cluster.knowing(KeptTable::Pods)?.pods())
    }

    /// Why the kubelets' leases could not be read; without them the nodes' signs of life are too old.
    pub fn no_beats(&self) -> Option<&Report> {
        self.cluster.trouble(KeptTable::Heartbeats)
    }

    pub fn target(&self) -> Option<&NodeRow> {
        self.cluster.nodes.get(self.node.as_ref()?)
    }

    /// The control-plane nodes; `None` = the nodes are not known.
    pub fn control_planes(&self) -> Option<Vec<&NodeRow>> {
        Some(self.nodes().ok()?.values().filter(|row| row.is_control_plane()).collect())
    }

    /// Compares the members' keyspaces: every member reads all of its keys for that, so it is asked for last, when nothing
    /// else is amiss.
    pub async fn compare(&mut self, backends: &Backends) {
        if let Some(etcd) = &backends.etcd {
            self.hash = Some(etcd.hash_all().await.map_err(Report::from));
        }
    }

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

    /// What was not in order before anything was touched; `None` = nothing is excused.
    pub fn baseline(&self) -> Option<&Baseline> {
        match &self.purpose {
            ReadingPurpose::Between { baseline, .. } => Some(baseline),
            _ => self.checkpoint().map(|checkpoint| &checkpoint.baseline),
        }
    }

    pub fn lost(&self) -> Option<&NodeRow> {
        self.target().filter(|_| matches!(self.purpose, ReadingPurpose::Loss { .. }))
    }

    pub fn is_beside(&self, node: &NodeName) -> bool {
        match &self.purpose {
            ReadingPurpose::Return { beside, .. }
            | ReadingPurpose::Settle { beside, .. }
            | ReadingPurpose::Between { beside, .. } => beside.contains(node),
            ReadingPurpose::Before { .. } | ReadingPurpose::Loss { .. } | ReadingPurpose::Check => false,
        }
    }

    /// What the first good reading found.
    pub fn steady(&self) -> Option<&Steady> {
        match &self.purpose {
            ReadingPurpose::Return { steady, .. } | ReadingPurpose::Between { steady, .. } => {
                steady.as_deref()
            }
            _ => None,
        }
    }

    /// Reads everything that the purpose asks for. Never fails: what does not answer is part of the scene.
    pub async fn read(backends: &Backends, node: Option<&NodeName>, purpose: ReadingPurpose) -> Self {
        Self::read_for(backends, node, false, purpose).await
    }

    /// The same for a step whose plan says that the node hosts etcd (`was_master`): that it cannot be seen now is no proof
    /// that it does not.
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
        // stamps are as old as the reading of the nodes, which came first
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
        // after the samples, so that a member has been matched to its node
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

/// What every purpose asks: pods, API servers, the maintenance lease.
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

/// What some purposes ask: etcd twice, the host, our rights.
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

/// What is asked beyond the common.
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
    // what was not seen now is not seen in a moment either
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

/// For a source that is not configured.
pub(super) fn absent(what: &str) -> Report {
    Report::new(FailureKind::Local, what)
}
