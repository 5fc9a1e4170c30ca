//! The certificates, listeners and host of each node, which are created on first use.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use tokio_util::sync::CancellationToken;

use super::actors::Infrastructure;
use super::apiserver::{ApiListener, ApiProcess};
use super::cluster::{API_PORT, ETCD_PORT, HEALTH_PORT};
use super::etcd::{EtcdListener, http};
use super::host::Files;
use super::hosts::{HostContents, Hosts};
use super::pki::ControlPlanePki;
use super::scenario::ClusterSpec;
use super::tls::{ClientAuth, server_config};
use super::wire::{self, Dial, connection_refused};
use crate::{Api, Credentials, Error, Host, Machine, spawn_until};

/// The additional subject alternative names that kubeadm puts in an API server's certificate.
const API_SERVER_SANS: &[&str] = &[
    "kubernetes",
    "kubernetes.default",
    "kubernetes.default.svc",
    "kubernetes.default.svc.cluster.local",
    "api.pitstop-sim.internal",
    "127.96.0.1",
];

/// The certificates and listeners of one control-plane node.
#[derive(Clone)]
pub(crate) struct ControlPlane {
    pki: ControlPlanePki,
    pub(super) api: ApiListener,
    pub(super) etcd: EtcdListener,
}

/// Creates the services of nodes on demand, for the cluster's listeners and for the API server's `exec` and
/// `portforward`.
pub(crate) struct NodeServices {
    spec: ClusterSpec,
    infra: Infrastructure,
    processes: Vec<ApiProcess>,
    api: Api,
    /// The credentials to use unless others are adopted first.
    generated_credentials: Arc<Credentials>,
    credentials: OnceLock<Arc<Credentials>>,
    control_planes: Mutex<BTreeMap<String, ControlPlane>>,
    pub(super) hosts: Hosts,
    stop: CancellationToken,
}

impl Drop for NodeServices {
    /// The API holds these listeners, and that of each API server holds the API.
    fn drop(&mut self) {
        self.api.loopbacks().close_all();
    }
}

impl NodeServices {
    /// Creates the registry and connects `api` to its hosts.
    pub(super) fn start(
        spec: &ClusterSpec,
        infra: &Infrastructure,
        processes: &[ApiProcess],
        api: &Api,
        hosts: Hosts,
        stop: &CancellationToken,
    ) -> Result<Arc<Self>, Error> {
        let services = Arc::new(Self {
            spec: spec.clone(),
            infra: infra.clone(),
            processes: processes.to_vec(),
            api: api.clone(),
            generated_credentials: Arc::new(Credentials::generate()?),
            credentials: OnceLock::new(),
            control_planes: Mutex::default(),
            hosts,
            stop: stop.clone(),
        });

        let weak = Arc::downgrade(&services);
        api.loopbacks().set_hosts(move |node| weak.upgrade()?.host(node).ok());
        Ok(services)
    }

    /// Returns the cluster's credentials. After the first call, they can no longer be replaced.
    pub(super) fn credentials(&self) -> &Arc<Credentials> {
        self.credentials.get_or_init(|| self.generated_credentials.clone())
    }

    /// Reuses the credentials of an earlier run. Returns `false` if other credentials are already in use.
    pub(super) fn adopt_credentials(&self, credentials: Credentials) -> bool {
        self.credentials.set(Arc::new(credentials)).is_ok()
    }

    /// Returns the services of a control-plane node, creating them on first use.
    pub(super) fn control_plane(&self, machine: &Machine) -> Result<ControlPlane, Error> {
        let mut cache = self.control_planes.lock();
        if let Some(plane) = cache.get(machine.name()) {
            return Ok(plane.clone());
        }
        let plane = self.new_control_plane(machine)?;
        cache.insert(machine.name().to_owned(), plane.clone());
        Ok(plane)
    }

    fn new_control_plane(&self, machine: &Machine) -> Result<ControlPlane, Error> {
        let no_member = || Error::UnknownMachine(machine.name().to_owned());
        let credentials = self.credentials();
        let names: Vec<String> = API_SERVER_SANS.iter().map(|name| (*name).to_owned()).collect();
        let pki = ControlPlanePki::issue(credentials, machine.name(), machine.address(), &names)?;
        let tls = server_config(&pki.etcd_server, credentials.etcd_ca(), ClientAuth::Required, &[b"h2"])?;
        let etcd = EtcdListener::new(&self.infra.ensemble, machine.name(), tls, self.stop.clone());
        let alpn: &[&[u8]] = &[b"h2", b"http/1.1"];
        let tls = server_config(&pki.apiserver, credentials.api_ca(), ClientAuth::Optional, alpn)?;

        let process = self.processes.iter().find(|process| process.node() == machine.name());
        let process = process.ok_or_else(no_member)?.clone();
        let router = self.api.router();
        let faults = self.api.faults().clone();
        let stop = self.stop.clone();
        let api = ApiListener { process, router, faults, tls, stop };
        let plane = ControlPlane { pki, api, etcd };
        self.api.loopbacks().listen(machine.name(), &self.local_ports(machine, plane.clone()));
        Ok(plane)
    }

    /// Returns the services on a control-plane node's loopback interface, by port.
    fn local_ports(&self, machine: &Machine, plane: ControlPlane) -> BTreeMap<u16, Dial> {
        let ensemble = self.infra.ensemble.clone();
        let node = machine.name().to_owned();
        let stop = self.stop.clone();
        let accept_health = move |stream| {
            if !ensemble.is_up(&node) {
                return Err(connection_refused());
            }
            spawn_until(&stop, http::serve(stream, ensemble.clone(), node.clone()));
            Ok(())
        };

        BTreeMap::from([
            (ETCD_PORT, wire::dialer(move |stream| plane.etcd.accept(stream))),
            (HEALTH_PORT, wire::dialer(accept_health)),
            (API_PORT, wire::dialer(move |stream| plane.api.accept(stream))),
        ])
    }

    /// Returns the host of a node, creating it on first use.
    pub(super) fn host(&self, name: &str) -> Result<Host, Error> {
        let machine = self.infra.machine(name).ok_or_else(|| Error::UnknownMachine(name.to_owned()))?;
        let credentials = self.credentials();
        if !machine.is_control_plane() {
            return self.hosts.worker(machine, credentials);
        }
        self.hosts.get_or_create(machine, credentials, || {
            let plane = self.control_plane(machine)?;
            let cluster = &self.spec;
            let files =
                Files::for_control_plane(credentials, &plane.pki, machine, &cluster.etcd, &cluster.version)?;
            let ports = self.local_ports(machine, plane);
            Ok(HostContents { files, etcd: Some(self.infra.ensemble.clone()), ports })
        })
    }
}
