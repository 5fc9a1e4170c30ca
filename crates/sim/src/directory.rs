//! The directory of a served cluster. It holds client configuration files, and the state that keeps them
//! valid across restarts.

use serde_json::json;
use std::collections::BTreeMap;
use std::fs;
use std::io::Write as _;
use std::net::SocketAddr;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize;

use super::cluster::SSH_PORT;
use super::credentials::SSH_USER;
use super::serve::CONTEXT;
use crate::{Cluster, Credentials, Error};

/// Ports by service name: `api`, `api/NODE`, `etcd/NODE` or `ssh/NODE`.
pub type Ports = BTreeMap<String, u16>;
/// Listening addresses by service name, with the same keys as `Ports`.
pub type Addresses = BTreeMap<String, SocketAddr>;

/// The file that holds the state for the next run.
const STATE_FILE: &str = ".sim.json";

/// The credentials and ports saved by an earlier run.
#[derive(Deserialize)]
pub struct SavedState {
    pub credentials: Credentials,
    pub ports: Ports,
}

/// The paths of the files that a client needs to connect to the cluster.
pub struct ClientFiles {
    pub kubeconfig: PathBuf,
    pub config: PathBuf,
    pub known_hosts: PathBuf,
    pub identity: PathBuf,
}

/// The directory that holds a served cluster's files.
pub struct Directory {
    path: PathBuf,
}

impl Directory {
    /// Opens `path`, creating it with mode 0700 if it does not exist.
    pub fn open(path: &Path) -> Result<Self, Error> {
        let error = |source| Error::File { path: path.display().to_string(), source };
        fs::DirBuilder::new().recursive(true).mode(0o700).create(path).map_err(error)?;
        Ok(Self { path: path.canonicalize().map_err(error)? })
    }

    /// Loads the state saved by an earlier run. Returns `None` if it is missing or unreadable.
    pub fn load_state(&self) -> Option<SavedState> {
        let text = fs::read(self.path.join(STATE_FILE)).ok()?;
        serde_json::from_slice(&text).ok()
    }

    /// Saves the credentials and ports for the next run.
    pub fn save_state(&self, credentials: &Credentials, addresses: &Addresses) -> Result<(), Error> {
        let ports: Ports = addresses.iter().map(|(name, address)| (name.clone(), address.port())).collect();
        self.write(STATE_FILE, &json!({ "credentials": credentials, "ports": ports }).to_string()).map(drop)
    }

    /// Writes the kubeconfig, pitstop configuration, SSH files and etcd client certificates.
    pub fn write_client_files(&self, cluster: &Cluster, addresses: &Addresses) -> Result<ClientFiles, Error> {
        let credentials = cluster.credentials();
        Directory::open(&self.path.join("etcd"))?;
        self.write("etcd/ca.crt", credentials.etcd_ca())?;
        self.write("etcd/client.crt", &credentials.etcd_client.cert)?;
        self.write("etcd/client.key", &credentials.etcd_client.key)?;

        let hosts = service_addresses(addresses, "ssh/").map(|(node, address)| match address.port() {
            SSH_PORT => (node, address.ip().to_string()),
            port => (node, format!("[{}]:{port}", address.ip())),
        });
        Ok(ClientFiles {
            kubeconfig: self.write("kubeconfig", &render_kubeconfig(credentials, addresses))?,
            known_hosts: self.write("known_hosts", &credentials.known_hosts(hosts)?)?,
            identity: self.write("id_ed25519", &credentials.ssh_key)?,
            config: self.write("config.toml", &self.render_config(cluster, addresses)?)?,
        })
    }

    /// Atomically replaces the file `name`, with mode 0600.
    fn write(&self, name: &str, text: &str) -> Result<PathBuf, Error> {
        let path = self.path.join(name);
        let write = || -> std::io::Result<()> {
            let mut file = tempfile::NamedTempFile::new_in(&self.path)?;
            file.write_all(text.as_bytes())?;
            file.persist(&path)?;
            Ok(())
        };
        write().map_err(|source| Error::File { path: path.display().to_string(), source })?;
        Ok(path)
    }

    fn render_config(&self, cluster: &Cluster, addresses: &Addresses) -> Result<String, Error> {
        let path = |name: &str| self.path.join(name).display().to_string();
        let by_node = |service| service_addresses(addresses, service).collect::<BTreeMap<_, _>>();
        let program = std::env::current_exe().map_or("pitstop".into(), |path| path.display().to_string());
        let dir = self.path.display().to_string();
        // The deliberate delays of a run are scaled to the cluster's speed.
        let scaled =
            |seconds| format!("{}ms", cluster.pace().scale(Duration::from_secs(seconds)).as_millis().max(50));
        let context = json!({
            "etcd": {
                "access": "direct", "server_name": "127.0.0.1", "endpoints": by_node("etcd/"),
                "ca": path("etcd/ca.crt"), "cert": path("etcd/client.crt"), "key": path("etcd/client.key"),
            },
            "ssh": {
                "user": SSH_USER, "agent": false, "addresses": by_node("ssh/"),
                "identity_files": [path("id_ed25519")], "known_hosts": [path("known_hosts")],
            },
            "replace": { "command": [program, "sim", "--dir", dir, "--replace", "{node}"] },
            "snapshot": { "dir": path("snapshots") },
            "timing": {
                "settle": scaled(10), "settle_control_plane": scaled(10), "verify_interval": scaled(10),
                "etcd_sample_interval": scaled(5), "poll": scaled(1), "load_balancer": scaled(30),
            },
        });
        toml::to_string(&json!({ "cluster": { CONTEXT: context } })).map_err(Error::certificate)
    }
}

/// Returns the node and address of each service whose name starts with `prefix`.
fn service_addresses<'a>(
    addresses: &'a Addresses,
    prefix: &'a str,
) -> impl Iterator<Item = (&'a str, SocketAddr)> {
    addresses.iter().filter_map(move |(name, address)| name.strip_prefix(prefix).map(|node| (node, *address)))
}

/// Renders a kubeconfig with one context for the load-balanced endpoint and one (`CONTEXT-NODE`) per API
/// server.
fn render_kubeconfig(credentials: &Credentials, addresses: &Addresses) -> String {
    let ca = STANDARD.encode(credentials.api_ca());
    let cert = STANDARD.encode(&credentials.api_client.cert);
    let key = STANDARD.encode(&credentials.api_client.key);

    let mut clusters = String::new();
    let mut contexts = String::new();
    for (service, address) in addresses {
        let name = match service.split_once('/') {
            None => CONTEXT.to_owned(),
            Some(("api", node)) => format!("{CONTEXT}-{node}"),
            Some(_) => continue,
        };
        clusters += &format!("- name: {name}\n  cluster:\n    server: https://{address}\n");
        clusters += &format!("    certificate-authority-data: {ca}\n");
        contexts += &format!("- name: {name}\n  context:\n    cluster: {name}\n    user: {CONTEXT}-admin\n");
    }

    format!(
        "apiVersion: v1\nkind: Config\ncurrent-context: {CONTEXT}\nclusters:\n{clusters}contexts:\n{contexts}users:\n\
         - name: {CONTEXT}-admin\n  user:\n    client-certificate-data: {cert}\n    client-key-data: {key}\n"
    )
}
