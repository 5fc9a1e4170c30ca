//! The Kubernetes API client. Reads return rows, and the few writes require a permit.
//!
//! `Cluster` is a cheap handle to one cluster. Every method that modifies it takes a `Permit` and checks it.
//! A write is only resent if that is harmless: it has a UID or resource version precondition, or it failed
//! with a conflict (409) and is still valid after reading the object again.

mod client;
mod display;
mod own;
pub mod read;
pub mod write;

pub use client::connect::{
    KubeconfigNames, KubeconfigOverrides, LoginEvent, UNNAMED_CONTEXT, capture_plugin_output, command_target,
    kubeconfig_names, observe_logins,
};
pub(crate) use client::connect::{TokenRelay, read_kubeconfig_document};
pub use client::endpoints::ServerReadiness;
pub(crate) use client::exec::{ExecFrame, ExecStream};
pub(crate) use client::service::MAX_SERVICE_BYTES;
pub use display::inspect::LogRequest;
pub use display::observe::observe;
pub use own::aborts::LockRecord;
pub use own::host_pod::{HostPodIdentity, HostPodOptions, HostPodStatus};
pub use own::jobs::{JobKey, NodeImage};
pub use own::journal_copies::JournalCopies;
pub use own::run_status::StatusObject;
pub use pitstop_rows::Attachment;
pub use read::hazards::MAX_INSPECTED_OWNERS;
pub use read::owners::BudgetDetail;
pub use read::pod_mirror::PodSharing;
pub use read::survey::{NotReadyCount, ReadyEndpoint};
pub use write::evict::SentDryRuns;
pub use write::node_status::{MaintenanceState, NodeEvent};
pub use write::refusal::RefusalClass;
pub use write::temporary::{AutoscalerMinimum, ScaleObject};

use crate::local::{LocalCommand, RunKubeconfig, Subject};
use crate::{Error, Result};
use client::api_error::ClientIdentity;
use client::endpoints::{Route, Routes};
use client::request::{core_path, node_path};
use client::watch::ListScope;
use futures::stream::BoxStream;
use pitstop_domain::cluster::scheduling::SlotRow;
use pitstop_domain::cluster::workload::job::JobRow;
use pitstop_domain::{
    BudgetRow, CommandTarget, Delta, LeaseRow, NodeName, NodeRow, PodRow, RunId, Stamp, VolumeRow,
};
use pitstop_rows as rows;
use pitstop_rows::{BudgetWire, HeartbeatWire, NodeWire, PodWire, Wire as _};
use serde::Deserialize;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::time::Instant;

/// Converts a Node object to a row. Returns `None` if it is malformed.
pub fn node_row(object: &serde_json::Value) -> Option<NodeRow> {
    NodeWire::deserialize(object).ok()?.into_row()
}

/// Converts a Pod object to a row. Returns `None` if it is malformed.
pub fn pod_row(object: &serde_json::Value) -> Option<PodRow> {
    PodWire::deserialize(object).ok()?.into_row()
}

/// Options that select the cluster and user. Most mirror kubectl's flags.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KubeOptions {
    /// The file from `--kubeconfig`. Defaults to `$KUBECONFIG`, then `~/.kube/config`, then the pod's service
    /// account.
    pub kubeconfig: Option<PathBuf>,
    /// The pitstop configuration file from `--config`. Only used to repeat that flag in printed commands.
    pub config_file: Option<PathBuf>,
    /// Where to keep the files that configured commands need.
    pub state_dir: Option<PathBuf>,
    /// The context to use instead of the current one (`--context`).
    pub context: Option<String>,
    /// The cluster to use instead of the context's (`--cluster`).
    pub cluster: Option<String>,
    /// The user to use instead of the context's (`--user`).
    pub user: Option<String>,
    pub overrides: KubeconfigOverrides,
    /// The user to impersonate (`--as`).
    pub as_user: Option<String>,
    /// The groups to impersonate (`--as-group`).
    pub as_groups: Vec<String>,
    /// The value of `--request-timeout`. If `None`, each request uses its own default. Zero disables the
    /// timeout.
    pub request_timeout: Option<Duration>,
    /// The namespace of the maintenance lease. Defaults to `kube-system`.
    pub maintenance_namespace: Option<String>,
    pub read_only: bool,
}

/// An endless stream of changes to a resource, which reconnects and relists automatically.
///
/// An `Err` reports a failed attempt and does not end the stream. The next successful item is a
/// `Delta::Reset`.
pub type WatchStream<R> = BoxStream<'static, Result<Delta<R>>>;

/// A client for one cluster. Clones share their connections and caches.
#[derive(Clone)]
pub struct Cluster {
    inner: Arc<ClusterInner>,
    maintenance_namespace: Arc<str>,
    /// Returned with the annotations that accept findings, so that one read has every kept answer.
    configured_answers: Arc<pitstop_domain::cluster::kept_answers::ConfiguredAnswers>,
    target: Arc<CommandTarget>,
    /// Weak, so that a handle that outlives its run keeps no credentials on disk.
    run_kubeconfig: Weak<RunKubeconfig>,
    pod_sharing: Weak<PodSharing>,
    sent_dry_runs: Option<SentDryRuns>,
    /// Whether an eviction or deletion fails on a stalled connection, instead of being sent again over another.
    removes_once: bool,
    address: Arc<client::address::ClusterAddress>,
    /// The UID of `kube-system` as it was last read, or empty if that is not permitted.
    uid: Arc<parking_lot::Mutex<Option<String>>>,
}

struct ClusterInner {
    routes: Routes,
    identity: ClientIdentity,
    request_timeout: Option<Duration>,
    read_only: bool,
    cache: client::cache::ListCache,
    ahead: client::read_ahead::ReadsAhead,
    auth_errors: client::hedge::AuthErrorState,
    outages: client::outage_memory::OutageMemory,
    /// Whether its responses correct the process's clock.
    sets_clock: AtomicBool,
}

impl ClusterInner {
    fn new(
        routes: Routes,
        identity: ClientIdentity,
        timeout: Option<Duration>,
        read_only: bool,
    ) -> Arc<Self> {
        let (cache, ahead, auth_errors, outages, sets_clock) = Default::default();
        Arc::new(Self {
            routes,
            identity,
            request_timeout: timeout,
            read_only,
            cache,
            ahead,
            auth_errors,
            outages,
            sets_clock,
        })
    }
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
    pub duration: Duration,
    /// Whether to take over a lease that is stale or was left by a failed run.
    pub adopt: bool,
    /// A lease that was observed without renewal for a full lease duration. It is only taken over if it is
    /// still unchanged.
    pub observed: Option<Box<LeaseRow>>,
}

/// The maintenance lease while this process holds it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HeldLease {
    pub claim: LeaseClaim,
    /// The previous holder, if the lease was taken over.
    pub adopted: Option<LeaseRow>,
    /// When this process acquired the lease. This distinguishes it from other processes that resume the same
    /// run.
    pub since: Stamp,
    /// The user who requested a handover of the run, if any.
    pub handover_requested_by: Option<String>,
    uid: String,
    resource_version: String,
}

/// The error from an operation on the maintenance lease.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LeaseError {
    /// Someone else holds the lease or left it behind.
    Held(Box<LeaseRow>),
    Failed(Error),
}

impl Cluster {
    /// Creates a handle from an existing client, such as one for the simulated cluster.
    pub fn from_client(client: ::kube::Client, context: &str) -> Self {
        Self::from_client_factory(move || client.clone(), context)
    }

    /// Creates a handle that calls `connect` whenever it needs a new connection.
    pub fn from_client_factory(
        connect: impl Fn() -> ::kube::Client + Send + Sync + 'static,
        context: &str,
    ) -> Self {
        let identity = ClientIdentity { context: context.to_owned(), ..ClientIdentity::default() };
        Self::from_route(Route::from_factory(Arc::new(connect)), identity, &KubeOptions::default())
    }

    fn from_route(route: Route, identity: ClientIdentity, options: &KubeOptions) -> Self {
        Self {
            maintenance_namespace: options.maintenance_namespace.as_deref().unwrap_or("kube-system").into(),
            configured_answers: Arc::default(),
            target: CommandTarget::current(),
            run_kubeconfig: Weak::new(),
            pod_sharing: Weak::new(),
            sent_dry_runs: None,
            removes_once: false,
            address: route.cluster_address().into(),
            uid: Arc::default(),
            inner: ClusterInner::new(
                Routes::new(route),
                identity,
                options.request_timeout,
                options.read_only,
            ),
        }
    }

    /// Returns a handle to the same cluster that rejects all writes.
    #[must_use]
    pub fn read_only(&self) -> Self {
        let ClusterInner { routes, identity, request_timeout, .. } = &*self.inner;
        let inner = ClusterInner::new(Routes::fork(routes), identity.clone(), *request_timeout, true);
        inner.sets_clock.store(self.inner.sets_clock.load(Ordering::Relaxed), Ordering::Relaxed);
        Self { inner, ..self.clone() }
    }

    /// Makes [`crate::clock::now`] follow this cluster's API server from its first response on, so that the whole
    /// process measures the cluster's timestamps by the cluster's clock.
    pub fn set_clock(&self) {
        crate::clock::change_server();
        self.inner.sets_clock.store(true, Ordering::Relaxed);
    }

    /// Returns whether this handle rejects all writes.
    pub fn is_read_only(&self) -> bool {
        self.inner.read_only
    }

    /// Returns the name of the kubeconfig context.
    pub fn context(&self) -> &str {
        &self.inner.identity.context
    }

    /// Returns the namespace that the context selects.
    pub fn default_namespace(&self) -> &str {
        let namespace = &self.inner.identity.namespace;
        if namespace.is_empty() { "default" } else { namespace }
    }

    /// Returns the target that printed commands need in order to reach this cluster.
    pub fn command_target(&self) -> Arc<CommandTarget> {
        Arc::clone(&self.target)
    }

    /// Lets the commands of this handle and of its later clones share a kubeconfig, while the result exists.
    pub fn share_kubeconfig(&mut self) -> Arc<RunKubeconfig> {
        let shared = self.run_kubeconfig.upgrade().unwrap_or_default();
        self.run_kubeconfig = Arc::downgrade(&shared);
        shared
    }

    /// Prepares a configured command that reaches this cluster.
    pub fn local_command(&self, template: &[String], subject: Subject<'_>) -> Result<LocalCommand> {
        Ok(LocalCommand::new(template, subject, self.command_target())?.in_run(self.run_kubeconfig.clone()))
    }

    /// Returns the API server currently in use, as `host:port`.
    pub fn server(&self) -> String {
        self.inner.routes.current().address().to_owned()
    }

    /// Returns a warning if an API server was seen accepting requests without responding.
    pub fn stall_warning(&self) -> Option<String> {
        self.inner.routes.stall_warning()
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
    pub async fn version(&self) -> Result<String> {
        #[derive(Deserialize)]
        #[serde(rename_all = "camelCase")]
        struct VersionInfo {
            git_version: String,
        }
        let version: VersionInfo = self.get("read the server version", "", "/version".into()).await?;
        Ok(pitstop_domain::base::text::sanitize(&version.git_version))
    }

    /// Lists all nodes without reading their Leases. Heartbeats come from the node status and may be minutes
    /// old.
    pub async fn list_node_objects(&self) -> Result<Vec<NodeRow>> {
        let rows = self.list_nodes_with_roles().await?;
        self.inner.cache.store_nodes(&rows);
        Ok(rows)
    }

    /// Lists the nodes that are cordoned now.
    pub async fn list_cordoned_nodes(&self) -> Result<Vec<NodeRow>> {
        Ok(self.inner.list::<NodeWire>(&nodes_scope().fields("spec.unschedulable=true".to_owned())).await?.0)
    }

    async fn list_node_rows(&self) -> Result<Vec<NodeRow>> {
        let started = Instant::now();
        let (rows, version) = self.inner.list::<NodeWire>(&nodes_scope()).await?;
        self.inner.cache.store_node_readiness(started, &rows, version);
        Ok(rows)
    }

    /// Like `list_node_objects`, but reuses a list that is at most two seconds old. Intended for predictions.
    pub async fn list_node_objects_cached(&self) -> Result<Vec<NodeRow>> {
        match self.inner.cache.nodes.take() {
            Some(rows) => Ok(rows),
            None => self.list_node_objects().await,
        }
    }

    /// Lists all nodes, each with the later of its status and Lease heartbeats.
    ///
    /// Kubelets renew their Lease every 10 seconds, but rewrite an unchanged status only every 5 minutes. If
    /// the Leases cannot be read, the status heartbeat is used.
    pub async fn list_nodes(&self) -> Result<Vec<NodeRow>> {
        Ok(self.list_nodes_with_leases().await?.0)
    }

    /// Like `list_nodes`, but also returns whether the node Leases could be read. Without them, the
    /// heartbeats are stale.
    pub async fn list_nodes_with_leases(&self) -> Result<(Vec<NodeRow>, Result<()>)> {
        let lease_scope = node_leases_scope();
        let (nodes, heartbeats) =
            futures::join!(self.list_nodes_with_roles(), self.inner.list::<HeartbeatWire>(&lease_scope));
        let mut rows = nodes?;
        let lease_result = heartbeats.as_ref().map(drop).map_err(Error::clone);

        let heartbeats = heartbeats.into_iter().flat_map(|(heartbeats, _)| heartbeats);
        let heartbeats: BTreeMap<_, _> = heartbeats.map(|heartbeat| (heartbeat.node, heartbeat.at)).collect();
        for row in &mut rows {
            row.heartbeat = row.heartbeat.max(heartbeats.get(&row.name).copied());
        }
        Ok((rows, lease_result))
    }

    /// Fetches a node without reading its Lease. The heartbeat comes from the node status and may be minutes
    /// old.
    pub async fn fetch_node_object(&self, name: &NodeName) -> Result<NodeRow> {
        let wire: NodeWire = self.get("read node", name, node_path(name)).await?;
        wire.into_row().ok_or_else(|| Error::unexpected("read node", name, "invalid Node object"))
    }

    /// Fetches a node, with the later of its status and Lease heartbeats.
    pub async fn fetch_node(&self, name: &NodeName) -> Result<NodeRow> {
        let lease = format!("{}/{name}", own::lease::leases_path(own::lease::NODE_LEASE_NAMESPACE));
        let heartbeat = self.get::<HeartbeatWire>("read the Lease of node", name, lease);
        let (row, heartbeat) = futures::join!(self.fetch_node_object(name), heartbeat);
        let mut row = row?;
        row.heartbeat =
            row.heartbeat.max(heartbeat.ok().and_then(HeartbeatWire::into_row).map(|heartbeat| heartbeat.at));
        Ok(row)
    }

    /// Lists the pods in a namespace.
    pub async fn list_pods_in_namespace(&self, namespace: &str) -> Result<Vec<PodRow>> {
        Ok(self.inner.list::<PodWire>(&namespace_pods_scope(namespace)).await?.0)
    }

    /// Lists the pods bound to a node.
    pub async fn list_pods_on_node(&self, node: &NodeName) -> Result<Vec<PodRow>> {
        Ok(self.inner.list::<PodWire>(&pods_scope().fields(format!("spec.nodeName={node}"))).await?.0)
    }

    /// Lists the PDBs in all namespaces.
    pub async fn list_budgets(&self) -> Result<Vec<BudgetRow>> {
        let started = Instant::now();
        let (rows, version) = self.inner.list::<BudgetWire>(&budgets_scope()).await?;
        self.inner.cache.budgets.set(started, client::cache::cacheable(&rows).map(|rows| (rows, version)));
        Ok(rows)
    }

    /// Lists the PDBs in a namespace.
    pub async fn list_budgets_in_namespace(&self, namespace: &str) -> Result<Vec<BudgetRow>> {
        let path =
            client::request::path(&["apis", "policy", "v1", "namespaces", namespace, "poddisruptionbudgets"]);
        Ok(self.inner.list::<BudgetWire>(&ListScope { path, ..budgets_scope() }).await?.0)
    }

    /// Lists the volume attachment limits of each node, from CSINode objects.
    pub async fn list_csi_nodes(&self) -> Result<Vec<SlotRow>> {
        Ok(self.inner.list::<rows::CsiNodeWire>(&csi_nodes_scope()).await?.0)
    }

    /// Lists the Jobs in all namespaces.
    pub async fn list_jobs(&self) -> Result<Vec<JobRow>> {
        Ok(self.inner.list::<rows::JobWire>(&jobs_scope()).await?.0)
    }

    /// Lists the PersistentVolumes that constrain scheduling: local, zonal and attachable ones.
    pub async fn list_volumes(&self) -> Result<Vec<VolumeRow>> {
        Ok(self.inner.list::<rows::VolumeWire>(&volumes_scope()).await?.0)
    }

    /// Lists the `local` and `hostPath` PersistentVolumes.
    pub async fn list_host_volumes(&self) -> Result<Vec<pitstop_domain::cluster::host::volume::HostVolume>> {
        Ok(self.inner.list::<rows::HostVolumeWire>(&volumes_scope()).await?.0)
    }

    /// Lists the VolumeAttachments of `nodes`.
    pub async fn list_attachments(&self, nodes: &[NodeName]) -> Result<Vec<Attachment>> {
        let url = "/apis/storage.k8s.io/v1/volumeattachments".into();
        let scope = ListScope::new("list VolumeAttachments", "watch VolumeAttachments", url);
        let (attachments, _) = self.inner.list::<rows::AttachmentWire>(&scope).await?;
        Ok(attachments.into_iter().filter(|row| nodes.contains(&row.node)).collect())
    }

    /// Fetches the name of the PersistentVolume that a claim is bound to.
    pub async fn fetch_bound_volume(&self, namespace: &str, claim: &str) -> Result<Option<String>> {
        let url = core_path(namespace, &["persistentvolumeclaims", claim]);
        let claim: serde_json::Value = self.get("read PersistentVolumeClaim", claim, url).await?;
        Ok(claim["spec"]["volumeName"].as_str().map(pitstop_domain::base::text::sanitize))
    }

    /// Reopens all watches where they left off, because a read has shown that one of them is behind.
    pub fn reopen_watches(&self) {
        self.inner.routes.restart_watches();
    }

    /// Watches the pods bound to a node. A dead connection is detected within 25 seconds.
    pub fn watch_node_pods(&self, node: &NodeName) -> WatchStream<PodRow> {
        let scope = pods_scope().with_short_timeouts().fields(format!("spec.nodeName={node}"));
        client::watch::spawn_watcher::<PodWire>(&self.inner, scope, None)
    }

    /// Watches all pods, resuming from a shared or recently cached list if there is one. A dead connection is
    /// detected within 25 seconds.
    pub fn watch_pods(&self) -> WatchStream<PodRow> {
        self.watch_mirrored_pods(|cluster| cluster.watch_all_pods(cluster.inner.cache.take_pods()))
    }

    fn watch_all_pods(&self, start: Option<(Vec<PodRow>, String)>) -> WatchStream<PodRow> {
        client::watch::spawn_watcher::<PodWire>(&self.inner, pods_scope().with_short_timeouts(), start)
    }

    /// Watches all PDBs, resuming from a recently cached list if there is one. A dead connection is detected
    /// within 25 seconds.
    pub fn watch_budgets(&self) -> WatchStream<BudgetRow> {
        let start = self.inner.cache.budgets.take();
        client::watch::spawn_watcher::<BudgetWire>(&self.inner, budgets_scope().with_short_timeouts(), start)
    }

    /// Watches one node, resuming from the result of a cordon that just completed. A dead connection is
    /// detected within 25 seconds.
    pub fn watch_node(&self, node: &NodeName) -> WatchStream<NodeRow> {
        let scope = nodes_scope().with_short_timeouts().fields(format!("metadata.name={node}"));
        client::watch::spawn_watcher::<NodeWire>(&self.inner, scope, self.inner.cache.take_node(node))
    }
}

fn nodes_scope() -> ListScope {
    ListScope::new("list nodes", "watch nodes", "/api/v1/nodes".into())
}

fn node_leases_scope() -> ListScope {
    ListScope::new(
        "list node leases",
        "watch node leases",
        own::lease::leases_path(own::lease::NODE_LEASE_NAMESPACE),
    )
}

fn pods_scope() -> ListScope {
    ListScope::new("list pods", "watch pods", "/api/v1/pods".into())
}

fn namespace_pods_scope(namespace: &str) -> ListScope {
    ListScope { path: core_path(namespace, &["pods"]), ..pods_scope() }
}

fn budgets_scope() -> ListScope {
    ListScope::new("list PDBs", "watch PDBs", "/apis/policy/v1/poddisruptionbudgets".into())
}

fn csi_nodes_scope() -> ListScope {
    ListScope::new("list CSI nodes", "watch CSI nodes", "/apis/storage.k8s.io/v1/csinodes".into())
}

fn jobs_scope() -> ListScope {
    ListScope::new("list Jobs", "watch Jobs", "/apis/batch/v1/jobs".into())
}

fn volumes_scope() -> ListScope {
    ListScope::new("list PersistentVolumes", "watch PersistentVolumes", "/api/v1/persistentvolumes".into())
}
