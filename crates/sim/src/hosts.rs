//! Creates each machine's host on first connection, so that a large cluster pays only for the hosts in use.

use parking_lot::Mutex;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use tokio_util::sync::CancellationToken;

use super::actors::Yard;
use super::credentials::Credentials;
use super::error::Error;
use super::etcd::Ensemble;
use super::host::{Facts, Files, Host, HostParts};
use super::machine::Machine;
use super::pace::Pace;
use super::scenario::{ClusterSpec, NodeSpec};
use super::wire::Dial;

/// A registry of lazily created hosts. Clones share the same registry.
#[derive(Clone)]
pub struct Hosts {
    inner: Arc<Inner>,
}

struct Inner {
    specs: HashMap<String, NodeSpec>,
    cluster: ClusterSpec,
    yard: Yard,
    pace: Pace,
    stop: CancellationToken,
    made: Mutex<HashMap<String, Host>>,
}

/// The files and services of a host that depend on its role in the cluster.
pub struct Furniture {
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
        yard: &Yard,
        pace: Pace,
        stop: &CancellationToken,
    ) -> Self {
        let specs = specs.into_iter().map(|spec| (spec.name.clone(), spec)).collect();
        let (cluster, yard, stop) = (cluster.clone(), yard.clone(), stop.clone());
        Self { inner: Arc::new(Inner { specs, cluster, yard, pace, stop, made: Mutex::default() }) }
    }

    /// Returns the host of a worker machine, creating it on first use.
    pub fn worker(&self, machine: &Machine, credentials: &Credentials) -> Result<Host, Error> {
        self.host(machine, credentials, || {
            let files = Files::of_worker(credentials, machine)?;
            Ok(Furniture { files, etcd: None, ports: BTreeMap::new() })
        })
    }

    /// Returns a machine's host. On first use, creates it with the result of `make_contents`.
    pub fn host(
        &self,
        machine: &Machine,
        credentials: &Credentials,
        furnish: impl FnOnce() -> Result<Furniture, Error>,
    ) -> Result<Host, Error> {
        let made = || self.inner.made.lock();
        if let Some(host) = made().get(machine.name()) {
            return Ok(host.clone());
        }
        let Furniture { files, etcd, ports } = furnish()?;
        let facts = self.facts(machine.name());
        let faults = self.inner.yard.trouble().of_host(machine.name());
        let parts = HostParts {
            machine: machine.clone(),
            facts,
            faults,
            files,
            etcd,
            ports,
            yard: Some(self.inner.yard.clone()),
        };
        let host = Host::new(parts, credentials, self.inner.pace, self.inner.stop.clone())?;
        Ok(made().entry(machine.name().to_owned()).or_insert(host).clone())
    }

    fn facts(&self, name: &str) -> Facts {
        let spec = self.inner.specs.get(name);
        let (kernel, version) =
            (spec.and_then(|spec| spec.kernel.clone()), spec.and_then(|spec| spec.version.clone()));
        let cluster = &self.inner.cluster;
        Facts {
            kernel: kernel.unwrap_or_else(|| cluster.kernel.clone()),
            os: cluster.os.clone(),
            version: version.unwrap_or_else(|| cluster.version.clone()),
        }
    }
}
