//! A gRPC client for etcd: member status, leadership, snapshots and maintenance.
//!
//! Each member has its own connection, so every response comes from a known member. Advertised endpoints are never
//! dialed. A member is reached through its node, directly or over a tunnel, and is identified by the ID in its
//! responses. If a distribution runs several etcd clusters, the main client owns one client for each of the others.

mod connect;
mod credentials;
mod fault;
mod health;
mod heard;
mod leader;
mod look;
mod metrics;
mod options;
mod removal;
mod room;
mod slots;
mod snapshot;
mod space;
mod stored;
mod tls;
mod view;

pub use leader::ReadVia;
pub use look::observe_etcd;
pub use options::{Access, EtcdOptions};
pub use room::DatabaseSize;
pub use space::{EtcdCluster, LiveData};

use super::dial::Dialer;
use super::error::Error;
use super::host::Hosts;
use super::kube::Cluster;
use crate::domain::etcd::place::{Discovery, Distribution, EtcdLocation};
use crate::domain::ids::{NodeName, PodKey};
use crate::domain::node::NodeRow;
use crate::domain::report::FailureKind;
use connect::{MemberLink, OpeningLink};
use options::{EtcdRoute, Reachable};
use parking_lot::{Mutex, MutexGuard};
use slots::MemberWay;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use tls::Tls;
use view::Memory;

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
    pods: OnceLock<Cluster>,
    slots: Mutex<BTreeMap<NodeName, Arc<MemberSlot>>>,
    memory: Mutex<Memory>,
    tls: tokio::sync::Mutex<Tls>,
    place: Mutex<Option<Discovery>>,
    /// Whether the location was saved by an earlier process and must be rediscovered.
    is_place_old: AtomicBool,
    /// Clients for the additional etcd clusters on the same nodes.
    others: Mutex<Vec<Etcd>>,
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
    ways: Vec<MemberWay>,
    pod: Option<PodKey>,
    label: String,
    link: Mutex<Option<MemberLink>>,
    opening: Mutex<Option<OpeningLink>>,
    /// Descriptions of the routes that failed in the last connection attempt.
    tried: Mutex<Vec<String>>,
}

impl MemberSlot {
    fn address(&self) -> &str {
        self.ways.first().map_or("", |way| &way.address)
    }

    fn is_plain(&self) -> bool {
        self.ways.iter().all(MemberWay::is_plain)
    }
}

impl Etcd {
    /// Creates a client without connecting. Only the configured endpoints are known until `set_nodes` is called.
    pub fn new(options: EtcdOptions, dialer: Dialer, hosts: Option<Hosts>) -> Self {
        let inner = EtcdInner {
            options,
            dialer,
            hosts,
            pods: OnceLock::new(),
            slots: Mutex::default(),
            memory: Mutex::default(),
            tls: tokio::sync::Mutex::default(),
            place: Mutex::default(),
            is_place_old: AtomicBool::default(),
            others: Mutex::default(),
        };
        let etcd = Self { inner: Arc::new(inner) };
        etcd.set_nodes(&[]);
        etcd
    }

    /// Enables port-forwarding through the API server of `cluster`.
    #[must_use]
    pub fn through(self, cluster: Cluster) -> Self {
        // If this is already set, it is the same cluster.
        let _ = self.inner.pods.set(cluster);
        self.set_nodes(&[]);
        self
    }

    /// Returns whether etcd's location still has to be discovered.
    pub fn wants_place(&self) -> bool {
        self.inner.is_place_old.load(Ordering::Acquire) || self.inner.place.lock().is_none()
    }

    /// Sets the location from an earlier discovery. It is used until discovery runs again.
    pub fn set_last_place(&self, last: EtcdLocation) {
        self.set_place(Discovery::Found(last));
        self.inner.is_place_old.store(true, Ordering::Release);
    }

    /// Sets the result of discovery. Configured options take precedence over it.
    pub fn set_place(&self, found: Discovery) {
        if let Discovery::Found(place) = &found {
            *self.inner.others.lock() = place.others.iter().map(|other| self.beside(other)).collect();
        }
        *self.inner.place.lock() = Some(found);
        self.inner.is_place_old.store(false, Ordering::Release);
    }

    /// Creates a client for an additional cluster on the same nodes, with the same credentials and routes but another
    /// port.
    fn beside(&self, place: &EtcdLocation) -> Self {
        let EtcdInner { options, dialer, hosts, pods, .. } = &*self.inner;
        let endpoints = options.endpoints.iter();
        let endpoints =
            endpoints.map(|(node, address)| (node.clone(), slots::with_port(address, place.port))).collect();
        let options = EtcdOptions { endpoints, ..options.clone() };
        let other = Self::new(options, dialer.clone(), hosts.clone());
        other.set_place(Discovery::Found(place.clone()));
        match pods.get() {
            Some(cluster) => other.through(cluster.clone()),
            None => other,
        }
    }

    /// Returns the name and client of each additional etcd cluster.
    pub fn beside_it(&self) -> Vec<(String, Self)> {
        self.others().into_iter().map(|other| (other.name(), other)).collect()
    }

    fn others(&self) -> Vec<Self> {
        self.inner.others.lock().clone()
    }

    /// Returns the result of discovery, or `None` if it has not been set.
    pub fn place(&self) -> Option<Discovery> {
        self.inner.place.lock().clone()
    }

    /// Returns the Kubernetes distribution, if it was discovered.
    pub fn distribution(&self) -> Option<Distribution> {
        self.found().map(|place| place.distribution)
    }

    /// Returns whether discovery found no reachable etcd and none is configured.
    pub fn is_absent(&self) -> bool {
        let is_none = matches!(*self.inner.place.lock(), Some(Discovery::NotAvailable { .. }));
        let options = &self.inner.options;
        let is_told =
            options.files().is_some() || !options.endpoints.is_empty() || !options.command.is_empty();
        is_none && options.access == Access::Auto && !is_told
    }

    /// If the cluster uses another datastore instead of etcd, returns an explanation and a hint. Returns `None` if it
    /// uses etcd or that is unknown.
    pub fn other_store(&self) -> Option<(String, String)> {
        match self.place().filter(|_| self.is_absent())? {
            Discovery::NotAvailable { why, hint, is_other_store: true } => Some((why, hint)),
            _ => None,
        }
    }

    /// Returns whether a member is expected on `node`, based on its role, discovery or the configuration. Sends no
    /// request.
    pub fn may_host(&self, node: &NodeName) -> bool {
        self.inner.slots.lock().contains_key(node)
    }

    /// Returns the nodes on which a member is expected.
    pub fn hosts(&self) -> BTreeSet<NodeName> {
        self.inner.slots.lock().keys().cloned().collect()
    }

    /// Returns etcd's location if discovery found it.
    pub fn found(&self) -> Option<EtcdLocation> {
        match self.place() {
            Some(Discovery::Found(place)) => Some(place),
            _ => None,
        }
    }

    /// Updates the set of nodes, keeping the connections whose endpoints did not change.
    ///
    /// Members are expected on nodes with a control-plane or etcd role, on discovered nodes and at the configured
    /// endpoints.
    pub fn set_nodes(&self, nodes: &[NodeRow]) {
        for other in self.others() {
            other.set_nodes(nodes);
        }
        let Ok(routes) = self.routes() else { return };
        let place = self.found();
        let wanted = slots::wanted(&self.inner.options, &routes, place.as_ref(), nodes);
        let what = place.map_or_else(|| "etcd".to_owned(), |place| place.label());
        let mut slots = self.inner.slots.lock();
        let old = std::mem::take(&mut *slots);
        for slots::MemberWanted { name, row, ways, pod } in wanted {
            let is_same = |slot: &&Arc<MemberSlot>| {
                let place = |row: Option<&NodeRow>| row.map(|row| (row.uid.clone(), row.address.clone()));
                slot.ways == ways && slot.pod == pod && place(slot.row.as_ref()) == place(row)
            };
            let slot = old.get(&name).filter(is_same).cloned().unwrap_or_else(|| {
                let addresses: BTreeSet<&str> = ways.iter().map(|way| way.address.as_str()).collect();
                let addresses: Vec<&str> = addresses.into_iter().collect();
                let label = format!("{what} on {name} ({})", addresses.join(", "));
                Arc::new(MemberSlot {
                    node: name.clone(),
                    row: row.cloned(),
                    ways,
                    pod,
                    label,
                    link: Mutex::default(),
                    opening: Mutex::default(),
                    tried: Mutex::default(),
                })
            });
            slots.insert(name, slot);
        }
    }

    fn routes(&self) -> Result<Vec<EtcdRoute>, Error> {
        let absent = self.place().filter(|_| self.is_absent());
        if let Some(Discovery::NotAvailable { why, hint, .. }) = absent {
            let why = format!("not available: {why}");
            return Err(Error::new(FailureKind::Local, "reach etcd", "", why).hint(hint));
        }
        let means = Reachable { hosts: self.inner.hosts.is_some(), pods: self.inner.pods.get().is_some() };
        self.inner.options.routes(means)
    }

    fn slots(&self) -> Vec<Arc<MemberSlot>> {
        self.inner.slots.lock().values().cloned().collect()
    }

    fn memory(&self) -> MutexGuard<'_, Memory> {
        self.inner.memory.lock()
    }
}
