//! Creates each machine's host on first connection, so that a large cluster pays only for the hosts in use.

use parking_lot::Mutex;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use tokio_util::sync::CancellationToken;

use super::actors::Infrastructure;
use super::host::{Facts, Files, HostParts};
use super::scenario::ClusterSpec;
use super::wire::Dial;
use crate::{Credentials, Ensemble, Error, Host, Machine, NodeSpec, Pace};

/// A registry of lazily created hosts. Clones share the same registry.
#[derive(Clone)]
pub struct Hosts {
    inner: Arc<Inner>,
}

struct Inner {
    specs: HashMap<String, NodeSpec>,
    cluster: ClusterSpec,
    infra: Infrastructure,
    pace: Pace,
    stop: CancellationToken,
    cache: Mutex<HashMap<String, Host>>,
}

/// The files and services of a host that depend on its role in the cluster.
pub struct HostContents {
    pub files: Files,
    /// The etcd cluster that has a member on this host, if any.
    pub etcd: Option<Ensemble>,
    /// The services on the host's loopback interface, by port.
    pub ports: BTreeMap<u16, Dial>,
}

impl Hosts {
    /// Creates a registry for these nodes. The hosts' connections close when `stop` is cancelled.
    pub fn new(
        specs: Vec<NodeSpec>,
        cluster: &ClusterSpec,
        infra: &Infrastructure,
        pace: Pace,
        stop: &CancellationToken,
    ) -> Self {
        let specs = specs.into_iter().map(|spec| (spec.name.clone(), spec)).collect();
        let cluster = cluster.clone();
        let infra = infra.clone();
        let stop = stop.clone();
        Self { inner: Arc::new(Inner { specs, cluster, infra, pace, stop, cache: Mutex::default() }) }
    }

    /// Returns the host of a worker machine, creating it on first use.
    pub fn worker(&self, machine: &Machine, credentials: &Credentials) -> Result<Host, Error> {
        self.get_or_create(machine, credentials, || {
            let files = Files::for_worker(credentials, machine)?;
            Ok(HostContents { files, etcd: None, ports: BTreeMap::new() })
        })
    }

    /// Returns a machine's host. On first use, creates it with the result of `make_contents`.
    pub fn get_or_create(
        &self,
        machine: &Machine,
        credentials: &Credentials,
        make_contents: impl FnOnce() -> Result<HostContents, Error>,
    ) -> Result<Host, Error> {
        let cache = || self.inner.cache.lock();
        if let Some(host) = cache().get(machine.name()) {
            return Ok(host.clone());
        }

        let HostContents { files, etcd, ports } = make_contents()?;
        let Inner { infra, cluster, specs, .. } = &*self.inner;
        let spec = specs.get(machine.name());
        let facts = Facts {
            kernel: spec.and_then(|spec| spec.kernel.as_ref()).unwrap_or(&cluster.kernel).clone(),
            os: cluster.os.clone(),
            version: spec.and_then(|spec| spec.version.as_ref()).unwrap_or(&cluster.version).clone(),
        };

        let faults = infra.faults.host_faults(machine.name());
        let infra = Some(infra.clone());
        let parts = HostParts { machine: machine.clone(), facts, faults, files, etcd, ports, infra };
        let host = Host::new(parts, credentials, self.inner.pace, self.inner.stop.clone())?;
        Ok(cache().entry(machine.name().to_owned()).or_insert(host).clone())
    }
}
