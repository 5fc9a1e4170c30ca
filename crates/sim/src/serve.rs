//! Serves a simulated cluster on the loopback interface and writes client configuration to a directory.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

use super::apiserver::ApiListener;
use super::cluster::{API_PORT, ETCD_PORT, SSH_PORT};
use super::directory::{Addresses, ClientFiles, Directory, Ports, SavedState};
use crate::{Cluster, Error, Host, Machine};

/// The name of the context in the generated kubeconfig.
pub const CONTEXT: &str = "pitstop-sim";
/// The service name of the load-balanced API endpoint.
const API_SERVICE: &str = "api";

/// A cluster that is being served. Dropping it stops the listeners.
#[derive(Debug)]
pub struct ServedCluster {
    /// The path of the kubeconfig, whose current context is `CONTEXT`.
    pub kubeconfig: PathBuf,
    pub config: PathBuf,
    pub known_hosts: PathBuf,
    /// The path of the operator's SSH key.
    pub identity: PathBuf,
    /// The address of the load-balanced API endpoint.
    pub api: SocketAddr,
    listeners: JoinSet<Option<()>>,
}

impl ServedCluster {
    /// Stops the listeners and waits until their ports are released.
    pub async fn shutdown(mut self) {
        self.listeners.shutdown().await;
    }
}

/// Serves or resets a newly accepted connection.
type ConnectionHandler = Arc<dyn Fn(TcpStream) + Send + Sync>;

/// Serves `cluster` until the result is dropped, and writes its client files to `dir`. Keys and ports saved
/// there by an earlier run are reused if possible, so that existing clients keep working.
pub async fn serve(cluster: &Cluster, dir: &Path) -> Result<ServedCluster, Error> {
    let directory = Directory::open(dir)?;
    let saved = directory.load_state();
    if let Some(SavedState { credentials, .. }) = &saved {
        cluster.adopt_credentials(credentials.clone());
    }

    let saved_ports = saved.map(|saved| saved.ports).unwrap_or_default();
    let mut listeners = JoinSet::new();
    let mut addresses = Addresses::new();
    let mut servers = bind_api_servers(cluster, &saved_ports).await;
    for Service { name, ip, accept } in services(cluster)? {
        let listener = match servers.remove(&name) {
            Some(listener) => listener,
            None => bind(ip, &saved_ports, &name).await?,
        };
        addresses.insert(name, listener.local_addr().map_err(Error::Listen)?);
        listeners
            .spawn(cluster.stop_token().clone().run_until_cancelled_owned(accept_loop(listener, accept)));
    }
    directory.save_state(cluster.credentials(), &addresses)?;

    let ClientFiles { kubeconfig, config, known_hosts, identity } =
        directory.write_client_files(cluster, &addresses)?;
    let api = addresses.get(API_SERVICE).copied().unwrap_or_else(|| (Ipv4Addr::LOCALHOST, 0).into());
    Ok(ServedCluster { kubeconfig, config, known_hosts, identity, api, listeners })
}

/// A service that listens on its own port: `api`, `api/NODE`, `etcd/NODE` or `ssh/NODE`.
struct Service {
    name: String,
    /// The address to bind. It matches the node's reported address, so that clients can discover the service
    /// from the Node.
    ip: IpAddr,
    accept: ConnectionHandler,
}

fn services(cluster: &Cluster) -> Result<Vec<Service>, Error> {
    let mut services = Vec::new();
    let mut servers = Vec::new();
    for machine in cluster.machines() {
        let name = machine.name();
        let ip = machine_ip(machine);
        if machine.is_control_plane() {
            let plane = cluster.control_plane(machine)?;
            servers.push((plane.api.clone(), cluster.host(name)?));
            let api = plane.api;
            let etcd = plane.etcd;
            let accept = move |stream| accept_or_reset(stream, api.is_open(), |stream| api.accept(stream));
            services.push(Service { name: format!("api/{name}"), ip, accept: Arc::new(accept) });
            let accept = move |stream| accept_or_reset(stream, etcd.is_open(), |stream| etcd.accept(stream));
            services.push(Service { name: format!("etcd/{name}"), ip, accept: Arc::new(accept) });
        }
        services.push(Service { name: format!("ssh/{name}"), ip, accept: ssh_handler(cluster, machine)? });
    }

    let ip = IpAddr::V4(Ipv4Addr::LOCALHOST);
    services.push(Service { name: API_SERVICE.to_owned(), ip, accept: load_balancer(servers) });
    Ok(services)
}

/// Returns the handler for a machine's SSH port. A worker's host is created on the first connection.
fn ssh_handler(cluster: &Cluster, machine: &Machine) -> Result<ConnectionHandler, Error> {
    if machine.is_control_plane() {
        let host = cluster.host(machine.name())?;
        return Ok(Arc::new(move |stream| {
            accept_or_reset(stream, host.is_open(), |stream| host.accept(stream));
        }));
    }

    let hosts = cluster.hosts().clone();
    let machine = machine.clone();
    let credentials = Arc::clone(cluster.credentials());
    Ok(Arc::new(move |stream| {
        let host = hosts.worker(&machine, &credentials).ok();
        let is_open = host.as_ref().is_some_and(Host::is_open);
        accept_or_reset(stream, is_open, |stream| host.map_or(Ok(()), |host| host.accept(stream)));
    }))
}

/// Returns a handler that distributes connections round-robin over the available API servers.
fn load_balancer(servers: Vec<(ApiListener, Host)>) -> ConnectionHandler {
    let next_index = AtomicUsize::new(0);
    Arc::new(move |stream| {
        let first = next_index.fetch_add(1, Ordering::Relaxed);
        let candidates = (0..servers.len()).map(|offset| &servers[(first + offset) % servers.len()]);
        let mut in_pool = candidates.filter(|(_, host)| !host.has_left_balancer()).map(|(server, _)| server);
        let open = in_pool.find(|server| server.is_open());
        accept_or_reset(stream, open.is_some(), |stream| open.map_or(Ok(()), |server| server.accept(stream)));
    })
}

fn machine_ip(machine: &Machine) -> IpAddr {
    machine.address().parse().unwrap_or(IpAddr::V4(Ipv4Addr::LOCALHOST))
}

/// Binds all API servers to the same port, each on its node's address, because the `kubernetes` Service has
/// only one target port. Returns an empty map if that fails, as on systems with a single loopback address,
/// and the caller then binds any free ports.
async fn bind_api_servers(cluster: &Cluster, saved_ports: &Ports) -> BTreeMap<String, TcpListener> {
    let control_planes = cluster.machines().iter().filter(|machine| machine.is_control_plane());
    let control_planes: Vec<(String, IpAddr)> =
        control_planes.map(|machine| (format!("api/{}", machine.name()), machine_ip(machine))).collect();
    let saved_port = control_planes.first().and_then(|(name, _)| saved_ports.get(name)).copied();
    for port in saved_port.into_iter().chain([API_PORT, 0, 0, 0]) {
        let mut bound = BTreeMap::new();
        let mut port = port;
        for (name, ip) in &control_planes {
            let Ok(listener) = TcpListener::bind((*ip, port)).await else { break };
            port = listener.local_addr().map_or(port, |address| address.port());
            bound.insert(name.clone(), listener);
        }
        if bound.len() == control_planes.len() {
            cluster.set_api_target_port(port);
            return bound;
        }
    }
    BTreeMap::new()
}

/// Binds a service to its saved port, else its standard port, else any free port. Falls back to 127.0.0.1 if
/// `ip` cannot be bound.
async fn bind(ip: IpAddr, saved_ports: &Ports, service: &str) -> Result<TcpListener, Error> {
    let default_port = match service.split_once('/').map(|(kind, _)| kind) {
        Some("etcd") => Some(ETCD_PORT),
        Some("ssh") => Some(SSH_PORT),
        _ => None,
    };
    for port in saved_ports.get(service).copied().into_iter().chain(default_port).chain([0]) {
        if let Ok(listener) = TcpListener::bind((ip, port)).await {
            return Ok(listener);
        }
    }
    TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.map_err(Error::Listen)
}

async fn accept_loop(listener: TcpListener, accept: ConnectionHandler) {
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
fn accept_or_reset(stream: TcpStream, is_open: bool, accept: impl FnOnce(TcpStream) -> io::Result<()>) {
    if is_open {
        // This fails only if the service has just stopped, and then the stream is closed.
        let _ = accept(stream);
    } else {
        let _ = stream.set_zero_linger();
    }
}
