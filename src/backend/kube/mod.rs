//! The Kubernetes API client. Reads return rows, and the few writes require a permit.
//!
//! `Cluster` is a cheap handle to one cluster. Every method that modifies it takes a `Permit` and checks it. A write is
//! only resent if that is harmless: it has a UID or resource version precondition, or it failed with a conflict (409)
//! and is still valid after reading the object again.
//!
//! The main modules are:
//!
//! - `connect`: loading the kubeconfig
//! - `endpoints`: choosing an API server
//! - `request` and `api_error`: requests and their errors
//! - `rows`: converting objects to rows
//! - `watch` and `observe`: following changes
//! - `cordon`, `evict` and `refusal`: draining
//! - `owners` and `temporary`: diagnosing and remedying blocked evictions
//! - `lease`: the maintenance lock
//! - `access`: permission checks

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

/// Converts a Node object to a row. Returns `None` if it is malformed.
pub fn node_row(object: &serde_json::Value) -> Option<NodeRow> {
    NodeWire::deserialize(object).ok()?.row()
}

/// Converts a Pod object to a row. Returns `None` if it is malformed.
pub fn pod_row(object: &serde_json::Value) -> Option<PodRow> {
    PodWire::deserialize(object).ok()?.row()
}

/// Options that select the cluster and user. Most mirror kubectl's flags.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KubeOptions {
    /// The file from `--kubeconfig`. Defaults to `$KUBECONFIG`, then `~/.kube/config`, then the pod's service account.
    pub kubeconfig: Option<PathBuf>,
    /// The context to use instead of the current one (`--context`).
    pub context: Option<String>,
    /// The cluster to use instead of the context's (`--cluster`).
    pub cluster: Option<String>,
    /// The user to use instead of the context's (`--user`).
    pub user: Option<String>,
    pub entries: Entries,
    /// The user to impersonate (`--as`).
    pub as_user: Option<String>,
    /// The groups to impersonate (`--as-group`).
    pub as_groups: Vec<String>,
    /// The value of `--request-timeout`. If `None`, each request uses its own default. Zero disables the timeout.
    pub request_timeout: Option<Duration>,
    /// The namespace of the maintenance lease. Defaults to `kube-system`.
    pub maintenance_namespace: Option<String>,
    pub read_only: bool,
}

/// An endless stream of changes to a resource, which reconnects and relists automatically.
///
/// An `Err` reports a failed attempt and does not end the stream. The next successful item is a `Delta::Reset`.
pub type Feed<R> = BoxStream<'static, Result<Delta<R>, Error>>;

/// A client for one cluster. Clones share their connections and caches.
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

/// The outcome of a successful eviction or deletion.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Eviction {
    /// The server accepted the request, and the pod terminates within its grace period.
    Accepted,
    /// The pod no longer exists.
    Gone,
}

/// A request to acquire the maintenance lease.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeaseClaim {
    pub namespace: String,
    /// The holder identity, as `user@host`.
    pub holder: String,
    pub run: RunId,
    pub step: String,
    pub node: Option<NodeName>,
    pub lasts: Duration,
    /// Whether to take over a lease that is stale or was left by a failed run.
    pub adopt: bool,
    /// A lease that was observed without renewal for a full lease duration. It is only taken over if it is still
    /// unchanged.
    pub watched: Option<Box<LeaseRow>>,
}

/// The maintenance lease while this process holds it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeaseHeld {
    pub claim: LeaseClaim,
    /// The previous holder, if the lease was taken over.
    pub adopted: Option<LeaseRow>,
    /// When this process acquired the lease. This distinguishes it from other processes that resume the same run.
    pub since: Stamp,
    /// The user who requested a handover of the run, if any.
    pub wanted_by: Option<String>,
    uid: String,
    version: String,
}

/// The error from an operation on the maintenance lease.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LeaseRefused {
    /// Someone else holds the lease or left it behind.
    Held(Box<LeaseRow>),
    Failed(Error),
}

impl Cluster {
    /// Creates a handle from an existing client, such as one for the simulated cluster.
    pub fn from_client(client: ::kube::Client, context: &str) -> Self {
        Self::from_connections(move || client.clone(), context)
    }

    /// Creates a handle that calls `connect` whenever it needs a new connection.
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

    /// Returns a handle to the same cluster that rejects all writes.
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

    /// Returns the name of the kubeconfig context.
    pub fn context(&self) -> &str {
        &self.inner.context
    }

    /// Returns the target that printed commands need in order to reach this cluster.
    pub fn command_target(&self) -> Arc<CommandTarget> {
        Arc::clone(&self.target)
    }

    /// Returns the API server currently in use, as `host:port`.
    pub fn server(&self) -> String {
        self.inner.routes.current().address().to_owned()
    }

    /// Returns a warning if an API server was seen accepting requests without responding.
    pub fn silence(&self) -> Option<String> {
        self.inner.routes.silence()
    }

    /// Returns an identifier that distinguishes clusters with the same context name: a digest of the CA, or else the
    /// server address.
    pub fn identity(&self) -> String {
        self.inner.routes.identity()
    }

    /// Sets the namespace of the maintenance lease, which may only be known once the context is resolved.
    #[must_use]
    pub fn with_maintenance_namespace(mut self, namespace: &str) -> Self {
        self.maintenance_namespace = namespace.into();
        self
    }

    pub fn maintenance_namespace(&self) -> &str {
        &self.maintenance_namespace
    }

    /// Fetches the server version, such as `v1.34.2`.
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

    /// Lists all nodes without reading their Leases. Heartbeats come from the node status and may be minutes old.
    pub async fn node_objects(&self) -> Result<Vec<NodeRow>, Error> {
        let begun = Instant::now();
        let rows = self.named(self.inner.list::<NodeWire>(&scope_of_nodes()).await?.0).await;
        self.inner.recent.keep_nodes(begun, &rows);
        Ok(rows)
    }

    /// If no node is labeled as a control plane, infers the role from the API endpoints and control-plane pods.
    async fn named(&self, mut rows: Vec<NodeRow>) -> Vec<NodeRow> {
        if !rows.iter().any(NodeRow::is_control_plane) {
            let to = path(&["api", "v1", "namespaces", "kube-system", "pods"]);
            let scope = ListScope::long("list pods", "watch pods", to).labels("tier=control-plane");
            let (addresses, pods) =
                futures::join!(self.learn_endpoints(), self.inner.list::<PodWire>(&scope));
            // Missing permissions are reported by the checks, so ignore errors here.
            let pods = pods.map(|(pods, _)| pods).unwrap_or_default();
            name_control_planes(&mut rows, &addresses.unwrap_or_default(), &pods);
        }
        rows
    }

    /// Like `list_node_objects`, but reuses a list that is at most two seconds old. Intended for predictions.
    pub async fn node_objects_lately(&self) -> Result<Vec<NodeRow>, Error> {
        match self.inner.recent.nodes() {
            Some(rows) => Ok(rows),
            None => self.node_objects().await,
        }
    }

    /// Lists all nodes, each with the later of its status and Lease heartbeats.
    ///
    /// Kubelets renew their Lease every 10 seconds, but rewrite an unchanged status only every 5 minutes. If the Leases
    /// cannot be read, the status heartbeat is used.
    pub async fn nodes(&self) -> Result<Vec<NodeRow>, Error> {
        Ok(self.nodes_and_beats().await?.0)
    }

    /// Like `list_nodes`, but also returns whether the node Leases could be read. Without them, the heartbeats are
    /// stale.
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

    /// Fetches a node without reading its Lease. The heartbeat comes from the node status and may be minutes old.
    pub async fn node_object(&self, name: &NodeName) -> Result<NodeRow, Error> {
        let ask = ApiRequest::get("read node", name.as_str(), path(&["api", "v1", "nodes", name.as_str()]));
        let wire: NodeWire = self.inner.fetch(&ask).await?;
        wire.row().ok_or_else(|| {
            Error::new(FailureKind::Unexpected, "read node", name.as_str(), "it is not a node")
        })
    }

    /// Fetches a node, with the later of its status and Lease heartbeats.
    pub async fn node(&self, name: &NodeName) -> Result<NodeRow, Error> {
        let lease = format!("{}/{name}", lease::leases(lease::BEATS));
        let beat = ApiRequest::get("read the node's lease", name.as_str(), lease);
        let (row, beat) = futures::join!(self.node_object(name), self.inner.fetch::<BeatWire>(&beat));
        let mut row = row?;
        row.heartbeat = row.heartbeat.max(beat.ok().and_then(BeatWire::row).map(|beat| beat.at));
        Ok(row)
    }

    /// Lists the pods in a namespace.
    pub async fn pods_in(&self, namespace: &str) -> Result<Vec<PodRow>, Error> {
        let to = path(&["api", "v1", "namespaces", namespace, "pods"]);
        Ok(self.inner.list::<PodWire>(&ListScope::long("list pods", "watch pods", to)).await?.0)
    }

    /// Lists the pods bound to a node.
    pub async fn pods_on(&self, node: &NodeName) -> Result<Vec<PodRow>, Error> {
        Ok(self.inner.list::<PodWire>(&scope_of_pods().fields(format!("spec.nodeName={node}"))).await?.0)
    }

    /// Lists the PDBs in all namespaces.
    pub async fn budgets(&self) -> Result<Vec<BudgetRow>, Error> {
        let begun = Instant::now();
        let (rows, version) = self.inner.list::<BudgetWire>(&scope_of_budgets()).await?;
        self.inner.recent.keep_budgets(begun, &rows, version);
        Ok(rows)
    }

    /// Lists the volume attachment limits of each node, from CSINode objects.
    pub async fn slots(&self) -> Result<Vec<SlotRow>, Error> {
        Ok(self.inner.list::<rows::SlotWire>(&scope_of_slots()).await?.0)
    }

    /// Lists the Jobs in all namespaces.
    pub async fn jobs(&self) -> Result<Vec<JobRow>, Error> {
        Ok(self.inner.list::<rows::JobWire>(&scope_of_jobs()).await?.0)
    }

    /// Lists the PersistentVolumes that constrain scheduling: local, zonal and attachable ones.
    pub async fn volumes(&self) -> Result<Vec<VolumeRow>, Error> {
        Ok(self.inner.list::<rows::VolumeWire>(&scope_of_volumes()).await?.0)
    }

    /// Lists the volumes attached to a node. An attachment without a volume name is listed under its own name.
    pub async fn attachments_on(&self, node: &NodeName) -> Result<Vec<String>, Error> {
        let scope = ListScope::long(
            "list volume attachments",
            "watch volume attachments",
            path(&["apis", "storage.k8s.io", "v1", "volumeattachments"]),
        );
        let (all, _) = self.inner.list::<rows::AttachmentWire>(&scope).await?;
        Ok(all.into_iter().filter(|one| one.node == *node).map(|one| one.volume).collect())
    }

    /// Watches the pods bound to a node. A dead connection is detected within 25 seconds.
    pub fn watch_node_pods(&self, node: &NodeName) -> Feed<PodRow> {
        let scope = scope_of_pods().brisk().fields(format!("spec.nodeName={node}"));
        watch::feed::<PodWire>(&self.inner, scope, None)
    }

    /// Watches all pods, resuming from a recently cached list if there is one. A dead connection is detected within 25
    /// seconds.
    pub fn watch_pods(&self) -> Feed<PodRow> {
        watch::feed::<PodWire>(&self.inner, scope_of_pods().brisk(), self.inner.recent.take_pods())
    }

    /// Watches all PDBs, resuming from a recently cached list if there is one. A dead connection is detected within 25
    /// seconds.
    pub fn watch_budgets(&self) -> Feed<BudgetRow> {
        let start = self.inner.recent.take_budgets();
        watch::feed::<BudgetWire>(&self.inner, scope_of_budgets().brisk(), start)
    }

    /// Watches all PDBs starting from a new list, for callers that must see the effect of a recent change.
    pub fn watch_budgets_anew(&self) -> Feed<BudgetRow> {
        watch::feed::<BudgetWire>(&self.inner, scope_of_budgets().brisk(), None)
    }

    /// Watches one node, resuming from the result of a cordon that just completed. A dead connection is detected within
    /// 25 seconds.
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
