//! A gRPC client for etcd: member status, leadership, snapshots and maintenance.
//!
//! Each member has its own connection, so every response comes from a known member. Advertised endpoints are
//! never dialed. A member is reached through its node, directly or over a tunnel, and is identified by the ID
//! in its responses. If a distribution runs several etcd clusters, the main client owns one client for each
//! of the others.

mod connect;
mod credentials;
mod fault;
mod health;
mod health_view;
mod history;
mod host_pods;
mod leader;
mod maintenance;
mod metrics;
mod options;
mod removal;
mod returns;
mod slots;
mod snapshot;
mod space;
mod status;
mod stored;
mod tls;
mod view;

pub use history::Sample;
pub use leader::ReadVia;
pub use maintenance::DatabaseSize;
pub use options::{Access, EtcdOptions};
pub use space::{EtcdCluster, LiveData};
pub use status::observe_etcd;

use crate::{Cluster, Dialer, Error, Hosts, Result};
use connect::{MemberConnection, PendingConnection};
use options::{EtcdRoute, Transports};
use parking_lot::{Mutex, MutexGuard};
use pitstop_domain::cluster::etcd::discovery::{Discovery, Distribution, EtcdLocation, Store};
use pitstop_domain::cluster::feed::Absence;
use pitstop_domain::{NodeName, NodeRow, PodKey};
use slots::MemberEndpoint;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use tls::TlsState;
use view::MemberCache;

/// A client for the etcd behind a Kubernetes cluster. Clones share their state.
#[derive(Clone)]
pub struct Etcd {
    inner: Arc<EtcdInner>,
}

struct EtcdInner {
    options: EtcdOptions,
    dialer: Dialer,
    hosts: Option<Hosts>,
    /// The Kubernetes client used for port-forwarding.
    kube: OnceLock<Cluster>,
    slots: Mutex<BTreeMap<NodeName, Arc<MemberSlot>>>,
    cache: Mutex<MemberCache>,
    history: Mutex<history::History>,
    tls: tokio::sync::Mutex<TlsState>,
    discovery: Mutex<Option<Discovery>>,
    /// Whether the location was saved by an earlier process and must be rediscovered.
    is_location_stale: AtomicBool,
    /// Clients for the additional etcd clusters on the same nodes.
    extra_clusters: Mutex<Vec<Etcd>>,
}

impl fmt::Debug for Etcd {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Etcd").field("access", &self.inner.options.access).finish_non_exhaustive()
    }
}

/// A location where a member is expected, with its connection state.
struct MemberSlot {
    node: NodeName,
    row: Option<NodeRow>,
    /// The endpoints to try, in order. Never empty.
    endpoints: Vec<MemberEndpoint>,
    pod: Option<PodKey>,
    label: String,
    connection: Mutex<Option<MemberConnection>>,
    pending: Mutex<Option<PendingConnection>>,
    /// Descriptions of the routes that failed in the last connection attempt.
    failed_attempts: Mutex<Vec<String>>,
    /// Why the last attempt over SSH failed, if it did. That is known long before a slower route gives up.
    ssh_error: Mutex<Option<crate::Error>>,
}

impl MemberSlot {
    fn address(&self) -> &str {
        self.endpoints.first().map_or("", |endpoint| &endpoint.address)
    }

    fn is_plaintext(&self) -> bool {
        self.endpoints.iter().all(MemberEndpoint::is_plaintext)
    }
}

impl Etcd {
    /// Creates a client without connecting. Only the configured endpoints are known until `set_nodes` is
    /// called.
    pub fn new(options: EtcdOptions, dialer: Dialer, hosts: Option<Hosts>) -> Self {
        let inner = EtcdInner {
            options,
            dialer,
            hosts,
            kube: OnceLock::new(),
            slots: Mutex::default(),
            cache: Mutex::default(),
            history: Mutex::default(),
            tls: tokio::sync::Mutex::default(),
            discovery: Mutex::default(),
            is_location_stale: AtomicBool::default(),
            extra_clusters: Mutex::default(),
        };

        let etcd = Self { inner: Arc::new(inner) };
        etcd.set_nodes(&[]);
        etcd
    }

    /// Enables port-forwarding through the API server of `cluster`.
    #[must_use]
    pub fn with_port_forward(self, cluster: Cluster) -> Self {
        // If this is already set, it is the same cluster.
        let _ = self.inner.kube.set(cluster);
        self.set_nodes(&[]);
        self
    }

    /// Returns whether etcd's location still has to be discovered.
    pub fn needs_discovery(&self) -> bool {
        self.inner.is_location_stale.load(Ordering::Acquire) || self.inner.discovery.lock().is_none()
    }

    /// Sets the location from an earlier discovery. It is used until discovery runs again.
    pub fn set_cached_location(&self, last: EtcdLocation) {
        self.set_discovery(Discovery::Found(last));
        self.inner.is_location_stale.store(true, Ordering::Release);
    }

    /// Sets the result of discovery. Configured options take precedence over it.
    pub fn set_discovery(&self, discovery: Discovery) {
        if let Discovery::Found(location) = &discovery {
            *self.inner.extra_clusters.lock() =
                location.others.iter().map(|other| self.new_extra_cluster(other)).collect();
        }
        *self.inner.discovery.lock() = Some(discovery);
        self.inner.is_location_stale.store(false, Ordering::Release);
    }

    /// Creates a client for an additional cluster on the same nodes, with the same credentials and routes but
    /// another port.
    fn new_extra_cluster(&self, location: &EtcdLocation) -> Self {
        let EtcdInner { options, dialer, hosts, kube, .. } = &*self.inner;
        let mut options = options.clone();
        options
            .endpoints
            .values_mut()
            .for_each(|address| *address = slots::with_port(address, location.port));
        let other = Self::new(options, dialer.clone(), hosts.clone());
        other.set_discovery(Discovery::Found(location.clone()));
        match kube.get() {
            Some(cluster) => other.with_port_forward(cluster.clone()),
            None => other,
        }
    }

    /// Returns the name and client of each additional etcd cluster.
    pub fn named_extra_clusters(&self) -> Vec<(String, Self)> {
        self.extra_clusters().into_iter().map(|other| (other.name(), other)).collect()
    }

    fn extra_clusters(&self) -> Vec<Self> {
        self.inner.extra_clusters.lock().clone()
    }

    /// Returns the client of this cluster, followed by those of the additional ones.
    fn all_clusters(&self) -> Vec<Self> {
        std::iter::once(self.clone()).chain(self.extra_clusters()).collect()
    }

    /// Returns the result of discovery, or `None` if it has not been set.
    pub fn discovery(&self) -> Option<Discovery> {
        self.inner.discovery.lock().clone()
    }

    /// Returns the Kubernetes distribution, if it was discovered.
    pub fn distribution(&self) -> Option<Distribution> {
        self.location().map(|location| location.distribution)
    }

    /// Returns whether discovery found no reachable etcd and none is configured.
    pub fn is_absent(&self) -> bool {
        let is_unavailable = matches!(*self.inner.discovery.lock(), Some(Discovery::NotAvailable { .. }));
        let options = &self.inner.options;
        let is_configured =
            options.cert_files().is_some() || !options.endpoints.is_empty() || !options.command.is_empty();
        is_unavailable && options.access == Access::Auto && !is_configured
    }

    /// If the cluster uses another datastore instead of etcd, returns an explanation and a hint. Returns
    /// `None` if it uses etcd or that is unknown.
    pub fn other_datastore(&self) -> Option<(String, String)> {
        match self.discovery().filter(|_| self.is_absent())? {
            Discovery::NotAvailable { reason, hint, store: Store::Other } => Some((reason, hint)),
            _ => None,
        }
    }

    /// Returns why there is no member to look for, if the cluster's nodes run none and none is configured.
    pub(super) fn expected_absence(&self) -> Option<Absence> {
        if !self.is_absent() {
            return None;
        }
        let Discovery::NotAvailable { reason, store, .. } = self.discovery()? else { return None };
        match store {
            Store::Outside => Some(Absence::EtcdOutside(reason)),
            Store::Other => Some(Absence::OtherDatastore(reason)),
            Store::Inaccessible => None,
        }
    }

    /// Returns whether a member is expected on `node`, based on its role, discovery or the configuration.
    /// Sends no request.
    pub fn may_host(&self, node: &NodeName) -> bool {
        self.inner.slots.lock().contains_key(node)
    }

    /// Returns the nodes on which a member is expected.
    pub fn hosts(&self) -> BTreeSet<NodeName> {
        self.inner.slots.lock().keys().cloned().collect()
    }

    /// Returns the cluster ID as a snapshot records it, once a member has responded.
    pub fn cluster_id(&self) -> Option<String> {
        self.lock_cache().cluster_id.map(|id| format!("{id:016x}"))
    }

    /// Returns etcd's location if discovery found it.
    pub fn location(&self) -> Option<EtcdLocation> {
        match self.discovery() {
            Some(Discovery::Found(location)) => Some(location),
            _ => None,
        }
    }

    /// Updates the set of nodes, keeping the connections whose endpoints did not change.
    ///
    /// Members are expected on nodes with a control-plane or etcd role, on discovered nodes and at the
    /// configured endpoints.
    pub fn set_nodes(&self, nodes: &[NodeRow]) {
        for other in self.extra_clusters() {
            other.set_nodes(nodes);
        }

        let Ok(routes) = self.routes() else { return };
        let location = self.location();
        let specs = slots::slot_specs(&self.inner.options, &routes, location.as_ref(), nodes);
        let cluster_label = location.map_or_else(|| "etcd".to_owned(), |location| location.label());

        let mut slots = self.inner.slots.lock();
        let old = std::mem::take(&mut *slots);
        for slots::SlotSpec { name, row, endpoints, pod } in specs {
            let is_same = |slot: &&Arc<MemberSlot>| {
                let location = |row: Option<&NodeRow>| row.map(|row| (row.uid.clone(), row.address.clone()));
                slot.endpoints == endpoints && slot.pod == pod && location(slot.row.as_ref()) == location(row)
            };
            let slot = old.get(&name).filter(is_same).cloned().unwrap_or_else(|| {
                let addresses: BTreeSet<&str> =
                    endpoints.iter().map(|endpoint| endpoint.address.as_str()).collect();
                let addresses: Vec<&str> = addresses.into_iter().collect();
                let label = format!("{cluster_label} on {name} ({})", addresses.join(", "));
                Arc::new(MemberSlot {
                    node: name.clone(),
                    row: row.cloned(),
                    endpoints,
                    pod,
                    label,
                    connection: Mutex::default(),
                    pending: Mutex::default(),
                    failed_attempts: Mutex::default(),
                    ssh_error: Mutex::default(),
                })
            });
            slots.insert(name, slot);
        }
    }

    fn routes(&self) -> Result<Vec<EtcdRoute>> {
        let absent = self.discovery().filter(|_| self.is_absent());
        if let Some(Discovery::NotAvailable { reason, hint, .. }) = absent {
            let reason = format!("not available: {reason}");
            return Err(Error::local("connect to etcd", "", reason).hint(hint));
        }

        let ssh = self.inner.hosts.is_some() && self.host_pods().is_none();
        let mut routes =
            self.inner.options.routes(Transports { ssh, port_forward: self.inner.kube.get().is_some() })?;
        // Host pods supply the certificates that a direct connection needs.
        if self.host_pods().is_some()
            && self.inner.options.access == Access::Auto
            && routes == [EtcdRoute::PortForward]
        {
            routes.push(EtcdRoute::Direct);
        }
        Ok(routes)
    }

    fn slots(&self) -> Vec<Arc<MemberSlot>> {
        self.inner.slots.lock().values().cloned().collect()
    }

    fn lock_cache(&self) -> MutexGuard<'_, MemberCache> {
        self.inner.cache.lock()
    }
}
