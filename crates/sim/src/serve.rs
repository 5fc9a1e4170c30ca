//! Serves a simulated cluster on the loopback interface and writes client configuration to a directory.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

use super::Cluster;
use super::apiserver::ApiDoor;
use super::cluster::{API_PORT, ETCD_PORT, SSH_PORT};
use super::directory::{Addresses, Directory, Ports, Remembered};
use super::error::Error;
use super::host::Host;
use super::machine::Machine;

/// The name of the context in the generated kubeconfig.
pub const CONTEXT: &str = "pitstop-sim";
/// The service name of the load-balanced API endpoint.
const API: &str = "api";

/// A cluster that is being served. Dropping it stops the listeners.
#[derive(Debug)]
pub struct Served {
    /// The path of the kubeconfig, whose current context is `CONTEXT`.
    pub kubeconfig: PathBuf,
    pub config: PathBuf,
    pub known_hosts: PathBuf,
    /// The path of the operator's SSH key.
    pub identity: PathBuf,
    /// The address of the load-balanced API endpoint.
    pub api: SocketAddr,
    listeners: JoinSet<()>,
}

impl Served {
    /// Stops the listeners and waits until their ports are released.
    pub async fn end(mut self) {
        self.listeners.shutdown().await;
    }
}

/// Serves or resets a newly accepted connection.
type Accept = Arc<dyn Fn(TcpStream) + Send + Sync>;

/// Serves `cluster` until the result is dropped, and writes its client files to `dir`. Keys and ports saved there by an
/// earlier run are reused if possible, so that existing clients keep working.
pub async fn serve(cluster: &Cluster, dir: &Path) -> Result<Served, Error> {
    let directory = Directory::open(dir)?;
    let remembered = directory.recall();
    if let Some(Remembered { credentials, .. }) = &remembered {
        cluster.adopt(credentials.clone());
    }
    let wanted = remembered.map(|remembered| remembered.ports).unwrap_or_default();
    let mut listeners = JoinSet::new();
    let mut addresses = Addresses::new();
    let mut servers = bind_api_servers(cluster, &wanted).await;
    for Service { name, home, accept } in services(cluster)? {
        let listener = match servers.remove(&name) {
            Some(listener) => listener,
            None => bind(home, &wanted, &name).await?,
        };
        addresses.insert(name, listener.local_addr().map_err(Error::Listen)?);
        let stop = cluster.stop().clone();
        listeners.spawn(async move {
            stop.run_until_cancelled(listen(listener, accept)).await;
        });
    }
    directory.remember(cluster.credentials(), &addresses)?;
    let files = directory.write_clients_files(cluster, &addresses)?;
    let api = addresses.get(API).copied().unwrap_or_else(|| (Ipv4Addr::LOCALHOST, 0).into());
    Ok(Served {
        kubeconfig: files.kubeconfig,
        config: files.config,
        known_hosts: files.known_hosts,
        identity: files.identity,
        api,
        listeners,
    })
}

/// A service that listens on its own port: `api`, `api/NODE`, `etcd/NODE` or `ssh/NODE`.
struct Service {
    name: String,
    /// The address to bind. It matches the node's reported address, so that clients can discover the service from the
    /// Node.
    home: IpAddr,
    accept: Accept,
}

fn services(cluster: &Cluster) -> Result<Vec<Service>, Error> {
    let mut services = Vec::new();
    let mut servers = Vec::new();
    for machine in cluster.machines() {
        let (name, home) = (machine.name(), home(machine));
        if machine.is_control_plane() {
            let plane = cluster.control_plane(machine)?;
            servers.push(plane.api.clone());
            let (api, etcd) = (plane.api, plane.etcd);
            let accept = move |stream| admit(stream, api.is_open(), |stream| api.accept(stream));
            services.push(Service { name: format!("api/{name}"), home, accept: Arc::new(accept) });
            let accept = move |stream| admit(stream, etcd.is_open(), |stream| etcd.accept(stream));
            services.push(Service { name: format!("etcd/{name}"), home, accept: Arc::new(accept) });
        }
        services.push(Service { name: format!("ssh/{name}"), home, accept: ssh(cluster, machine)? });
    }
    let home = IpAddr::V4(Ipv4Addr::LOCALHOST);
    services.push(Service { name: API.to_owned(), home, accept: balance(servers) });
    Ok(services)
}

/// Returns the handler for a machine's SSH port. A worker's host is created on the first connection.
fn ssh(cluster: &Cluster, machine: &Machine) -> Result<Accept, Error> {
    if machine.is_control_plane() {
        let host = cluster.host(machine.name())?;
        return Ok(Arc::new(move |stream| admit(stream, host.is_open(), |stream| host.accept(stream))));
    }
    let (hosts, machine, credentials) =
        (cluster.hosts().clone(), machine.clone(), Arc::clone(cluster.credentials()));
    Ok(Arc::new(move |stream| {
        let host = hosts.worker(&machine, &credentials).ok();
        let is_open = host.as_ref().is_some_and(Host::is_open);
        admit(stream, is_open, |stream| host.map_or(Ok(()), |host| host.accept(stream)));
    }))
}

/// Returns a handler that distributes connections round-robin over the available API servers.
fn balance(servers: Vec<ApiDoor>) -> Accept {
    let turn = AtomicUsize::new(0);
    Arc::new(move |stream| {
        let first = turn.fetch_add(1, Ordering::Relaxed);
        let order = (0..servers.len()).map(|offset| &servers[(first + offset) % servers.len()]);
        let open = order.into_iter().find(|server| server.is_open());
        admit(stream, open.is_some(), |stream| open.map_or(Ok(()), |server| server.accept(stream)));
    })
}

fn home(machine: &Machine) -> IpAddr {
    machine.address().parse().unwrap_or(IpAddr::V4(Ipv4Addr::LOCALHOST))
}

/// Binds all API servers to the same port, each on its node's address, because the `kubernetes` Service has only one
/// target port. Returns an empty map if that fails, as on systems with a single loopback address, and the caller then
/// binds any free ports.
async fn bind_api_servers(cluster: &Cluster, wanted: &Ports) -> BTreeMap<String, TcpListener> {
    let planes = cluster.machines().iter().filter(|machine| machine.is_control_plane());
    let planes: Vec<(String, IpAddr)> =
        planes.map(|machine| (format!("api/{}", machine.name()), home(machine))).collect();
    let before = planes.first().and_then(|(name, _)| wanted.get(name)).copied();
    for port in before.into_iter().chain([API_PORT, 0, 0, 0]) {
        let mut bound = BTreeMap::new();
        let mut port = port;
        for (name, home) in &planes {
            let Ok(listener) = TcpListener::bind((*home, port)).await else { break };
            port = listener.local_addr().map_or(port, |address| address.port());
            bound.insert(name.clone(), listener);
        }
        if bound.len() == planes.len() {
            cluster.name_api_port(port);
            return bound;
        }
    }
    BTreeMap::new()
}

/// Binds a service to its saved port, else its standard port, else any free port. Falls back to 127.0.0.1 if `ip`
/// cannot be bound.
async fn bind(home: IpAddr, wanted: &Ports, service: &str) -> Result<TcpListener, Error> {
    let usual = match service.split_once('/').map(|(kind, _)| kind) {
        Some("etcd") => Some(ETCD_PORT),
        Some("ssh") => Some(SSH_PORT),
        _ => None,
    };
    for port in wanted.get(service).copied().into_iter().chain(usual).chain([0]) {
        if let Ok(listener) = TcpListener::bind((home, port)).await {
            return Ok(listener);
        }
    }
    TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.map_err(Error::Listen)
}

async fn listen(listener: TcpListener, accept: Accept) {
    loop {
        // Errors are transient: the connection has already closed, or file descriptors ran out.
        let Ok((stream, _)) = listener.accept().await else {
            tokio::task::yield_now().await;
            continue;
        };
        let _ = stream.set_nodelay(true);
        accept(stream);
    }
}

/// Passes `stream` to `accept` if the service is open, and resets the connection otherwise.
fn admit(stream: TcpStream, is_open: bool, accept: impl FnOnce(TcpStream) -> io::Result<()>) {
    if is_open {
        // This fails only if the service has just stopped, and then the stream is closed.
        let _ = accept(stream);
    } else {
        let _ = stream.set_zero_linger();
    }
}
