//! The directory of a served cluster. It holds client configuration files, and the state that keeps them valid across
//! restarts.

use std::collections::BTreeMap;
use std::fs::{self, OpenOptions};
use std::io::Write as _;
use std::net::SocketAddr;
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};

use super::cluster::SSH_PORT;
use super::credentials::SSH_USER;
use super::serve::CONTEXT;
use crate::{Cluster, Credentials, Error, Pace};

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

#[derive(Serialize)]
struct SavedStateRef<'a> {
    credentials: &'a Credentials,
    ports: Ports,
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
        let ports = addresses.iter().map(|(name, address)| (name.clone(), address.port())).collect();
        let text = serde_json::to_string(&SavedStateRef { credentials, ports })
            .map_err(|error| Error::Certificate(error.to_string()))?;
        self.write(STATE_FILE, &text).map(drop)
    }

    /// Writes the kubeconfig, pitstop configuration, SSH files and etcd client certificates.
    pub fn write_client_files(&self, cluster: &Cluster, addresses: &Addresses) -> Result<ClientFiles, Error> {
        let credentials = cluster.credentials();
        let etcd = self.path.join("etcd");
        let created = fs::DirBuilder::new().recursive(true).mode(0o700).create(&etcd);
        created.map_err(|source| Error::File { path: etcd.display().to_string(), source })?;
        self.write("etcd/ca.crt", credentials.etcd_ca())?;
        self.write("etcd/client.crt", &credentials.etcd_client.cert)?;
        self.write("etcd/client.key", &credentials.etcd_client.key)?;
        let hosts = service_addresses(addresses, "ssh/").map(|(node, address)| {
            let pattern = if address.port() == SSH_PORT {
                address.ip().to_string()
            } else {
                format!("[{}]:{}", address.ip(), address.port())
            };
            (node, pattern)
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
        let temp_path = path.with_added_extension("new");
        let write = || -> std::io::Result<()> {
            let mut file =
                OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&temp_path)?;
            file.write_all(text.as_bytes())?;
            fs::rename(&temp_path, &path)
        };
        write().map_err(|source| Error::File { path: path.display().to_string(), source })?;
        Ok(path)
    }

    /// Returns the command that replaces a machine in this cluster.
    fn provisioner_command(&self) -> Vec<String> {
        let program = std::env::current_exe().map_or("pitstop".into(), |path| path.display().to_string());
        let dir = self.path.display().to_string();
        vec![program, "sim".to_owned(), "--dir".to_owned(), dir, "--replace".to_owned(), "{node}".to_owned()]
    }

    fn render_config(&self, cluster: &Cluster, addresses: &Addresses) -> Result<String, Error> {
        let path = |name: &str| self.path.join(name).display().to_string();
        let addresses_by_node = |service| {
            service_addresses(addresses, service).map(|(node, address)| (node, address.to_string())).collect()
        };
        let context = ContextConfig {
            etcd: EtcdConfig {
                access: "direct",
                ca: path("etcd/ca.crt"),
                cert: path("etcd/client.crt"),
                key: path("etcd/client.key"),
                server_name: "127.0.0.1",
                endpoints: addresses_by_node("etcd/"),
            },
            ssh: SshConfig {
                user: SSH_USER,
                identity_files: [path("id_ed25519")],
                known_hosts: [path("known_hosts")],
                agent: false,
                addresses: addresses_by_node("ssh/"),
            },
            replace: ReplaceConfig { command: self.provisioner_command() },
            snapshot: SnapshotConfig { dir: path("snapshots") },
            timing: TimingConfig::for_pace(cluster.pace()),
        };
        let config = Config { cluster: BTreeMap::from([(CONTEXT, context)]) };
        toml::to_string(&config).map_err(|error| Error::Certificate(error.to_string()))
    }
}

/// Returns the node and address of each service whose name starts with `prefix`.
fn service_addresses<'a>(
    addresses: &'a Addresses,
    prefix: &'a str,
) -> impl Iterator<Item = (&'a str, SocketAddr)> {
    addresses.iter().filter_map(move |(name, address)| name.strip_prefix(prefix).map(|node| (node, *address)))
}

#[derive(Serialize)]
struct Config<'a> {
    cluster: BTreeMap<&'a str, ContextConfig<'a>>,
}

#[derive(Serialize)]
struct ContextConfig<'a> {
    etcd: EtcdConfig<'a>,
    ssh: SshConfig<'a>,
    replace: ReplaceConfig,
    snapshot: SnapshotConfig,
    timing: TimingConfig,
}

#[derive(Serialize)]
struct EtcdConfig<'a> {
    access: &'a str,
    ca: String,
    cert: String,
    key: String,
    server_name: &'a str,
    endpoints: BTreeMap<&'a str, String>,
}

#[derive(Serialize)]
struct SshConfig<'a> {
    user: &'a str,
    identity_files: [String; 1],
    known_hosts: [String; 1],
    agent: bool,
    addresses: BTreeMap<&'a str, String>,
}

#[derive(Serialize)]
struct ReplaceConfig {
    command: Vec<String>,
}

#[derive(Serialize)]
struct SnapshotConfig {
    dir: String,
}

/// The deliberate delays of a run, scaled to the cluster's speed.
#[derive(Serialize)]
struct TimingConfig {
    settle: String,
    settle_control_plane: String,
    verify_interval: String,
    etcd_sample_interval: String,
    poll: String,
}

impl TimingConfig {
    fn for_pace(pace: Pace) -> Self {
        let scaled = |seconds| format!("{}ms", pace.scale(Duration::from_secs(seconds)).as_millis().max(50));
        Self {
            settle: scaled(10),
            settle_control_plane: scaled(10),
            verify_interval: scaled(10),
            etcd_sample_interval: scaled(5),
            poll: scaled(1),
        }
    }
}

/// Renders a kubeconfig with one context for the load-balanced endpoint and one (`CONTEXT-NODE`) per API server.
fn render_kubeconfig(credentials: &Credentials, addresses: &Addresses) -> String {
    let ca = STANDARD.encode(credentials.api_ca());
    let cert = STANDARD.encode(&credentials.api_client.cert);
    let key = STANDARD.encode(&credentials.api_client.key);
    let mut endpoints: Vec<(String, SocketAddr)> =
        addresses.get("api").map(|address| (CONTEXT.to_owned(), *address)).into_iter().collect();
    endpoints.extend(
        service_addresses(addresses, "api/").map(|(node, address)| (format!("{CONTEXT}-{node}"), address)),
    );
    let clusters: Vec<String> = endpoints
        .iter()
        .map(|(name, address)| {
            format!(
                "- name: {name}\n  cluster:\n    server: https://{address}\n    \
                 certificate-authority-data: {ca}\n"
            )
        })
        .collect();
    let contexts: Vec<String> = endpoints
        .iter()
        .map(|(name, _)| {
            format!("- name: {name}\n  context:\n    cluster: {name}\n    user: {CONTEXT}-admin\n")
        })
        .collect();
    format!(
        "apiVersion: v1\nkind: Config\ncurrent-context: {CONTEXT}\nclusters:\n{}contexts:\n{}users:\n\
         - name: {CONTEXT}-admin\n  user:\n    client-certificate-data: {cert}\n    client-key-data: {key}\n",
        clusters.concat(),
        contexts.concat(),
    )
}
