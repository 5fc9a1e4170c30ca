//! etcd members over gRPC: what they say of themselves, who leads, snapshots.
//!
//! One connection per member, so that every answer is of the member that was asked. Nothing here uses the endpoints that
//! members advertise: a member is reached by its node, straight or through something else, and known by the id in its
//! answers. Where a distribution has more than one etcd, each is one of these, held by the first.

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

/// The etcd cluster of the Kubernetes cluster; clones are the same.
#[derive(Clone)]
pub struct Etcd {
    inner: Arc<EtcdInner>,
}

struct EtcdInner {
    options: EtcdOptions,
    dialer: Dialer,
    hosts: Option<Hosts>,
    pods: OnceLock<Cluster>,
    slots: Mutex<BTreeMap<NodeName, Arc<MemberSlot>>>,
    memory: Mutex<Memory>,
    tls: tokio::sync::Mutex<Tls>,
    place: Mutex<Option<Discovery>>,
    /// The place is that of an earlier process: it is still to be found out.
    is_place_old: AtomicBool,
    others: Mutex<Vec<Etcd>>,
}

impl fmt::Debug for Etcd {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Etcd").field("access", &self.inner.options.access).finish_non_exhaustive()
    }
}

/// A place where a member is looked for.
struct MemberSlot {
    node: NodeName,
    row: Option<NodeRow>,
    /// In the order in which they are tried; never empty.
    ways: Vec<MemberWay>,
    pod: Option<PodKey>,
    label: String,
    link: Mutex<Option<MemberLink>>,
    opening: Mutex<Option<OpeningLink>>,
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
    /// Nothing is contacted yet. Endpoints that are configured are known from the start; the others with
    /// [`Etcd::set_nodes`].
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

    #[must_use]
    pub fn through(self, cluster: Cluster) -> Self {
        // a second one is the same cluster
        let _ = self.inner.pods.set(cluster);
        self.set_nodes(&[]);
        self
    }

    /// Whether it is not known yet where etcd lives.
    pub fn wants_place(&self) -> bool {
        self.inner.is_place_old.load(Ordering::Acquire) || self.inner.place.lock().is_none()
    }

    /// Tells where etcd lived when that was last found out; it is still wanted.
    pub fn set_last_place(&self, last: EtcdLocation) {
        self.set_place(Discovery::Found(last));
        self.inner.is_place_old.store(true, Ordering::Release);
    }

    /// Tells where etcd lives, as far as it was found out. What the configuration says wins.
    pub fn set_place(&self, found: Discovery) {
        if let Discovery::Found(place) = &found {
            *self.inner.others.lock() = place.others.iter().map(|other| self.beside(other)).collect();
        }
        *self.inner.place.lock() = Some(found);
        self.inner.is_place_old.store(false, Ordering::Release);
    }

    /// A further cluster on the same nodes: the same certificates and ways, other ports.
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

    pub fn beside_it(&self) -> Vec<(String, Self)> {
        self.others().into_iter().map(|other| (other.name(), other)).collect()
    }

    fn others(&self) -> Vec<Self> {
        self.inner.others.lock().clone()
    }

    pub fn place(&self) -> Option<Discovery> {
        self.inner.place.lock().clone()
    }

    pub fn distribution(&self) -> Option<Distribution> {
        self.found().map(|place| place.distribution)
    }

    /// There is no etcd that could be reached here, and none is configured.
    pub fn is_absent(&self) -> bool {
        let is_none = matches!(*self.inner.place.lock(), Some(Discovery::NotAvailable { .. }));
        let options = &self.inner.options;
        let is_told =
            options.files().is_some() || !options.endpoints.is_empty() || !options.command.is_empty();
        is_none && options.access == Access::Auto && !is_told
    }

    /// Why there is no etcd at all, and what keeps the cluster's state instead; `None` = there is one, or it cannot be told.
    pub fn other_store(&self) -> Option<(String, String)> {
        match self.place().filter(|_| self.is_absent())? {
            Discovery::NotAvailable { why, hint, is_other_store: true } => Some((why, hint)),
            _ => None,
        }
    }

    /// Whether a member is looked for on a node: by its role, by what was found out, or by the configuration. Nobody has to
    /// answer for that.
    pub fn may_host(&self, node: &NodeName) -> bool {
        self.inner.slots.lock().contains_key(node)
    }

    /// The nodes of [`Etcd::may_host`].
    pub fn hosts(&self) -> BTreeSet<NodeName> {
        self.inner.slots.lock().keys().cloned().collect()
    }

    pub fn found(&self) -> Option<EtcdLocation> {
        match self.place() {
            Some(Discovery::Found(place)) => Some(place),
            _ => None,
        }
    }

    /// Tells which nodes there are now; members are looked for on those with a control-plane or etcd role, where the
    /// discovery found them, and at the configured endpoints. Connections to places that did not change are kept.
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
