//! The Kubernetes API as pitstop uses it: rows out, a few guarded changes in.
//!
//! [`Cluster`] is a cheap handle on one cluster. Reading needs nothing but the handle; every change takes a
//! [`Permit`](crate::domain::guard::Permit) and checks it. No request that changes something is repeated behind the
//! caller's back, except a patch that the server refused because something else about the object had changed (409) and
//! that is still right after looking again.
//!
//! The files: `connect` (kubeconfig), `endpoints` (which API server), `request` and `fault` (one request, its failure in
//! words), `rows` (objects to rows), `watch` and `observe` (changes), `cordon`, `evict` and `refusal`, `owners` and `borrow` (a
//! block, looked into and got out of), `lease`, `access`.

mod access;
mod admission;
mod answer;
mod backups;
mod borrow;
mod connect;
mod control;
mod copies;
mod cordon;
mod daemonsets;
mod denial;
mod endpoints;
mod events;
mod evict;
pub mod extract;
mod fault;
mod forward;
mod inspect;
mod kured;
mod last;
mod late;
mod lease;
mod list;
mod manifest;
mod mark;
mod observe;
mod others;
mod owners;
mod pods;
mod probe;
mod recent;
pub mod refusal;
mod removal;
mod request;
mod service;
mod shapes;
mod sizes;
mod survey;
mod versions;
mod watch;

#[cfg(test)]
mod testing;

pub use borrow::{Bound, ScaleObject};
pub use connect::{Entries, KubeconfigNames, command_target, hear_plugins, names};
pub use copies::Copies;
pub use endpoints::ServerReadiness;
pub use inspect::LogWish;
pub use observe::observe;
pub use owners::BudgetDetail;
pub use refusal::RefusalClass;
pub use survey::NotReadyCount;

use crate::backend::error::Error;
use crate::domain::budget::BudgetRow;
use crate::domain::cluster::name_control_planes;
use crate::domain::command::CommandTarget;
use crate::domain::feed::Delta;
use crate::domain::ids::{NodeName, RunId};
use crate::domain::job::JobRow;
use crate::domain::lock::LeaseRow;
use crate::domain::node::NodeRow;
use crate::domain::placement::{SlotRow, VolumeRow};
use crate::domain::pod::PodRow;
use crate::domain::report::FailureKind;
use crate::domain::time::Stamp;
use endpoints::{Route, Routes};
use fault::UserName;
use futures::stream::BoxStream;
use pitstop_rows as rows;
use request::{ApiRequest, path};
use rows::{BeatWire, BudgetWire, NodeWire, PodWire, Wire as _};
use serde::Deserialize;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use watch::ListScope;

/// The row of a Node as the API serves it; `None` = it cannot be read.
pub fn node_row(object: &serde_json::Value) -> Option<NodeRow> {
    NodeWire::deserialize(object).ok()?.row()
}

pub fn pod_row(object: &serde_json::Value) -> Option<PodRow> {
    PodWire::deserialize(object).ok()?.row()
}

/// How the cluster is found and who we are there, as kubectl's flags of the same names.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KubeOptions {
    /// `--kubeconfig`: one file; else `$KUBECONFIG`, `~/.kube/config`, the pod's service account.
    pub kubeconfig: Option<PathBuf>,
    /// `--context`.
    pub context: Option<String>,
    /// `--cluster`.
    pub cluster: Option<String>,
    /// `--user`.
    pub user: Option<String>,
    pub entries: Entries,
    /// `--as`.
    pub as_user: Option<String>,
    /// `--as-group`.
    pub as_groups: Vec<String>,
    /// `--request-timeout`; `None` = a deadline chosen per call, zero = no deadline.
    pub request_timeout: Option<Duration>,
    /// The namespace of the maintenance lease; `None` = `kube-system`.
    pub maintenance_namespace: Option<String>,
    pub read_only: bool,
}

/// A stream of changes of a table. It reconnects and lists again by itself and never ends; an `Err` is a word about
/// a failed attempt, after which the stream goes on (the next good news is a `Delta::Reset`).
pub type Feed<R> = BoxStream<'static, Result<Delta<R>, Error>>;

#[derive(Clone)]
pub struct Cluster {
    inner: Arc<ClusterInner>,
    maintenance_namespace: Arc<str>,
    target: Arc<CommandTarget>,
}

struct ClusterInner {
    context: String,
    routes: Routes,
    who: UserName,
    request_timeout: Option<Duration>,
    read_only: bool,
    recent: recent::Recent,
    refusals: late::Refusals,
}

/// How an accepted eviction or deletion ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Eviction {
    /// The server accepted it; the pod goes within its grace.
    Accepted,
    Gone,
}

/// What the maintenance lease is asked for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeaseClaim {
    pub namespace: String,
    /// `user@host`.
    pub holder: String,
    pub run: RunId,
    pub step: String,
    pub node: Option<NodeName>,
    pub lasts: Duration,
    /// Take over a lease that is not kept alive any more, or that a failed run left behind.
    pub adopt: bool,
    /// A lease that was watched for as long as a renewal counts, and that nobody renewed: taken over only while it still
    /// is as it was seen.
    pub watched: Option<Box<LeaseRow>>,
}

/// The maintenance lease, held by us.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeaseHeld {
    pub claim: LeaseClaim,
    pub adopted: Option<LeaseRow>,
    /// When this process took it: tells it from others that go on with the same run.
    pub since: Stamp,
    /// Somebody asked for the run to be handed over.
    pub wanted_by: Option<String>,
    uid: String,
    version: String,
}

/// Why the lease was not given.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LeaseRefused {
    /// Somebody else holds it (or left it behind).
    Held(Box<LeaseRow>),
    Failed(Error),
}

impl Cluster {
    /// A handle over a given client (the simulated cluster's router).
    pub fn from_client(client: ::kube::Client, context: &str) -> Self {
        Self::from_connections(move || client.clone(), context)
    }

    pub fn from_connections(
        connect: impl Fn() -> ::kube::Client + Send + Sync + 'static,
        context: &str,
    ) -> Self {
        let who = UserName { context: context.to_owned(), ..UserName::default() };
        Self::over(Route::given(Arc::new(connect)), who, &KubeOptions::default())
    }

    fn over(route: Route, who: UserName, options: &KubeOptions) -> Self {
        Self {
            maintenance_namespace: options.maintenance_namespace.as_deref().unwrap_or("kube-system").into(),
            target: CommandTarget::current(),
            inner: Arc::new(ClusterInner {
                context: who.context.clone(),
                routes: Routes::new(route),
                who,
                request_timeout: options.request_timeout,
                read_only: options.read_only,
                recent: recent::Recent::default(),
                refusals: late::Refusals::default(),
            }),
        }
    }

    /// The same cluster for somebody who only looks: every request that changes something is refused here.
    #[must_use]
    pub fn read_only(&self) -> Self {
        let inner = ClusterInner {
            context: self.inner.context.clone(),
            routes: Routes::over(&self.inner.routes),
            who: self.inner.who.clone(),
            request_timeout: self.inner.request_timeout,
            read_only: true,
            recent: recent::Recent::default(),
            refusals: late::Refusals::default(),
        };
        Self { inner: Arc::new(inner), ..self.clone() }
    }

    pub fn context(&self) -> &str {
        &self.inner.context
    }

    /// Returns the target that printed commands need in order to reach this cluster.
    pub fn command_target(&self) -> Arc<CommandTarget> {
        Arc::clone(&self.target)
    }

    /// The address in use, as `host:port`.
    pub fn server(&self) -> String {
        self.inner.routes.current().address().to_owned()
    }

    /// What was noticed of an API server that accepts requests and answers none.
    pub fn silence(&self) -> Option<String> {
        self.inner.routes.silence()
    }

    /// What tells this cluster from others that have a context of the same name: its authority, else its address.
    pub fn identity(&self) -> String {
        self.inner.routes.identity()
    }

    /// The same cluster with its maintenance lease in another namespace; the configuration may know it only after the
    /// context is known.
    #[must_use]
    pub fn with_maintenance_namespace(mut self, namespace: &str) -> Self {
        self.maintenance_namespace = namespace.into();
        self
    }

    pub fn maintenance_namespace(&self) -> &str {
        &self.maintenance_namespace
    }

    /// The server's version: `v1.34.2`.
    pub async fn version(&self) -> Result<String, Error> {
        #[derive(Deserialize)]
        #[serde(rename_all = "camelCase")]
        struct GitVersion {
            git_version: String,
        }
        let version: GitVersion =
            self.inner.fetch(&ApiRequest::get("read the version", "", "/version".into())).await?;
        Ok(crate::domain::text::clean(&version.git_version))
    }

    /// All nodes as their objects say; the last signs of life are those of their status, which may be minutes old.
    pub async fn node_objects(&self) -> Result<Vec<NodeRow>, Error> {
        let begun = Instant::now();
        let rows = self.named(self.inner.list::<NodeWire>(&scope_of_nodes()).await?.0).await;
        self.inner.recent.keep_nodes(begun, &rows);
        Ok(rows)
    }

    async fn named(&self, mut rows: Vec<NodeRow>) -> Vec<NodeRow> {
        if !rows.iter().any(NodeRow::is_control_plane) {
            let to = path(&["api", "v1", "namespaces", "kube-system", "pods"]);
            let scope = ListScope::long("list pods", "watch pods", to).labels("tier=control-plane");
            let (addresses, pods) =
                futures::join!(self.learn_endpoints(), self.inner.list::<PodWire>(&scope));
            // who may read neither is told so by the gates
            let pods = pods.map(|(pods, _)| pods).unwrap_or_default();
            name_control_planes(&mut rows, &addresses.unwrap_or_default(), &pods);
        }
        rows
    }

    /// The same for a prediction: a list that was made at most 2 s ago serves once more.
    pub async fn node_objects_lately(&self) -> Result<Vec<NodeRow>, Error> {
        match self.inner.recent.nodes() {
            Some(rows) => Ok(rows),
            None => self.node_objects().await,
        }
    }

    /// All nodes, each with its last sign of life from its status or its lease, whichever is later.
    ///
    /// Kubelets renew their lease every 10 s and write an unchanged status every 5 min only. Leases that cannot be read
    /// leave the status' word.
    pub async fn nodes(&self) -> Result<Vec<NodeRow>, Error> {
        Ok(self.nodes_and_beats().await?.0)
    }

    /// The same, and whether the kubelets' leases could be read: without them the signs of life are too old.
    pub async fn nodes_and_beats(&self) -> Result<(Vec<NodeRow>, Result<(), Error>), Error> {
        let (of_nodes, of_beats) = (scope_of_nodes(), scope_of_beats());
        let (nodes, beats) =
            futures::join!(self.inner.list::<NodeWire>(&of_nodes), self.inner.list::<BeatWire>(&of_beats));
        let mut rows = self.named(nodes?.0).await;
        let (beats, answer) = match beats {
            Ok((beats, _)) => (beats, Ok(())),
            Err(error) => (Vec::new(), Err(error)),
        };
        let beats: BTreeMap<NodeName, Stamp> = beats.into_iter().map(|beat| (beat.node, beat.at)).collect();
        for row in &mut rows {
            row.heartbeat = row.heartbeat.max(beats.get(&row.name).copied());
        }
        Ok((rows, answer))
    }

    /// One node as its object says; its last sign of life is that of its status, which may be minutes old.
    pub async fn node_object(&self, name: &NodeName) -> Result<NodeRow, Error> {
        let ask = ApiRequest::get("read node", name.as_str(), path(&["api", "v1", "nodes", name.as_str()]));
        let wire: NodeWire = self.inner.fetch(&ask).await?;
        wire.row().ok_or_else(|| {
            Error::new(FailureKind::Unexpected, "read node", name.as_str(), "it is not a node")
        })
    }

    /// One node, with its last sign of life as for [`nodes`](Self::nodes).
    pub async fn node(&self, name: &NodeName) -> Result<NodeRow, Error> {
        let lease = format!("{}/{name}", lease::leases(lease::BEATS));
        let beat = ApiRequest::get("read the node's lease", name.as_str(), lease);
        let (row, beat) = futures::join!(self.node_object(name), self.inner.fetch::<BeatWire>(&beat));
        let mut row = row?;
        row.heartbeat = row.heartbeat.max(beat.ok().and_then(BeatWire::row).map(|beat| beat.at));
        Ok(row)
    }

    pub async fn pods_in(&self, namespace: &str) -> Result<Vec<PodRow>, Error> {
        let to = path(&["api", "v1", "namespaces", namespace, "pods"]);
        Ok(self.inner.list::<PodWire>(&ListScope::long("list pods", "watch pods", to)).await?.0)
    }

    pub async fn pods_on(&self, node: &NodeName) -> Result<Vec<PodRow>, Error> {
        Ok(self.inner.list::<PodWire>(&scope_of_pods().fields(format!("spec.nodeName={node}"))).await?.0)
    }

    pub async fn budgets(&self) -> Result<Vec<BudgetRow>, Error> {
        let begun = Instant::now();
        let (rows, version) = self.inner.list::<BudgetWire>(&scope_of_budgets()).await?;
        self.inner.recent.keep_budgets(begun, &rows, version);
        Ok(rows)
    }

    pub async fn slots(&self) -> Result<Vec<SlotRow>, Error> {
        Ok(self.inner.list::<rows::SlotWire>(&scope_of_slots()).await?.0)
    }

    pub async fn jobs(&self) -> Result<Vec<JobRow>, Error> {
        Ok(self.inner.list::<rows::JobWire>(&scope_of_jobs()).await?.0)
    }

    /// The volumes that decide where pods may run (local ones, those of a zone, those that a driver attaches).
    pub async fn volumes(&self) -> Result<Vec<VolumeRow>, Error> {
        Ok(self.inner.list::<rows::VolumeWire>(&scope_of_volumes()).await?.0)
    }

    /// Volumes attached to a node: the volume, or the VolumeAttachment's name where it names none.
    pub async fn attachments_on(&self, node: &NodeName) -> Result<Vec<String>, Error> {
        let scope = ListScope::long(
            "list volume attachments",
            "watch volume attachments",
            path(&["apis", "storage.k8s.io", "v1", "volumeattachments"]),
        );
        let (all, _) = self.inner.list::<rows::AttachmentWire>(&scope).await?;
        Ok(all.into_iter().filter(|one| one.node == *node).map(|one| one.volume).collect())
    }

    /// The pods bound to a node, as they change; a dead connection shows within 25 s.
    pub fn watch_node_pods(&self, node: &NodeName) -> Feed<PodRow> {
        let scope = scope_of_pods().brisk().fields(format!("spec.nodeName={node}"));
        watch::feed::<PodWire>(&self.inner, scope, None)
    }

    /// All pods of all namespaces, as they change; a dead connection shows within 25 s. When they were read moments ago,
    /// it goes on from there.
    pub fn watch_pods(&self) -> Feed<PodRow> {
        watch::feed::<PodWire>(&self.inner, scope_of_pods().brisk(), self.inner.recent.take_pods())
    }

    /// The budgets, as they change; a dead connection shows within 25 s. When they were read moments ago, it goes on from
    /// there.
    pub fn watch_budgets(&self) -> Feed<BudgetRow> {
        let start = self.inner.recent.take_budgets();
        watch::feed::<BudgetWire>(&self.inner, scope_of_budgets().brisk(), start)
    }

    /// The budgets from a list that is made now, and as they change: for whoever judges by what has just been done.
    pub fn watch_budgets_anew(&self) -> Feed<BudgetRow> {
        watch::feed::<BudgetWire>(&self.inner, scope_of_budgets().brisk(), None)
    }

    /// One node, as it changes; a dead connection shows within 25 s. When it was cordoned moments ago, it goes on from
    /// there.
    pub fn watch_node(&self, node: &NodeName) -> Feed<NodeRow> {
        let scope = scope_of_nodes().brisk().fields(format!("metadata.name={node}"));
        watch::feed::<NodeWire>(&self.inner, scope, self.inner.recent.take_node(node))
    }
}

fn scope_of_nodes() -> ListScope {
    ListScope::long("list nodes", "watch nodes", "/api/v1/nodes".into())
}

fn scope_of_beats() -> ListScope {
    ListScope::long("list node leases", "watch node leases", lease::leases(lease::BEATS))
}

fn scope_of_pods() -> ListScope {
    ListScope::long("list pods", "watch pods", "/api/v1/pods".into())
}

fn scope_of_budgets() -> ListScope {
    ListScope::long("list budgets", "watch budgets", "/apis/policy/v1/poddisruptionbudgets".into())
}

fn scope_of_slots() -> ListScope {
    ListScope::long("list CSI nodes", "watch CSI nodes", "/apis/storage.k8s.io/v1/csinodes".into())
}

fn scope_of_jobs() -> ListScope {
    ListScope::long("list jobs", "watch jobs", "/apis/batch/v1/jobs".into())
}

fn scope_of_volumes() -> ListScope {
    ListScope::long("list persistent volumes", "watch persistent volumes", "/api/v1/persistentvolumes".into())
}
