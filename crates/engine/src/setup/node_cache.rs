//! Caches the last known control plane in the state directory, for use while the API server is unavailable.
//!
//! Each cluster has one file under `known/` with its control-plane and etcd nodes and the location of etcd. The file
//! contains no secrets. Certificates are read again from the configured files or from a host.

use super::settings::Backends;
use super::watched_updates::write_atomically;
use pitstop_backend::clock::now;
use pitstop_backend::dial::{joined, split_port};
use pitstop_domain::base::time::format_duration;
use pitstop_domain::cluster::etcd::discovery::{Discovery, EtcdLocation};
use pitstop_domain::health::assessment::quorum_loss;
use pitstop_domain::{Failure, FailureKind, NodeName, NodeRow, Stamp, cmd};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;
use tokio::time::timeout;

/// Version of the file format. Files with any other version are ignored.
const FORMAT_VERSION: u32 = 1;
/// An unchanged cache file is rewritten once it is this old.
const REFRESH_INTERVAL: Duration = Duration::from_hours(1);
/// Timeout for listing nodes if there is a fallback.
const LIST_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout for listing nodes if there is no fallback.
const LIST_TIMEOUT_NO_FALLBACK: Duration = Duration::from_secs(30);
const MAX_WORKERS: usize = 200;
/// The port of the API server under kubeadm, k3s and RKE2.
const DEFAULT_API_PORT: u16 = 6443;
const ETCD_TIMEOUT: Duration = Duration::from_secs(8);

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct CachedNodes {
    format: u32,
    cluster: String,
    at: Stamp,
    nodes: Vec<NodeRow>,
    place: Option<EtcdLocation>,
    /// The kubeconfig's server when the file was written.
    #[serde(default)]
    server: String,
    #[serde(default)]
    api_servers: Vec<String>,
    /// The first `MAX_WORKERS` other nodes, for display and for a shell.
    #[serde(default)]
    workers: Vec<NodeRow>,
}

impl CachedNodes {
    fn is_equivalent(&self, other: &Self) -> bool {
        let hosts = |cached: &Self| -> Vec<_> {
            cached
                .nodes
                .iter()
                .chain(&cached.workers)
                .map(|row| (row.uid.clone(), row.address.clone()))
                .collect()
        };
        // Compare the serialized form, because not all of a location is stored.
        let location = |cached: &Self| serde_json::to_value(&cached.place).ok();
        hosts(self) == hosts(other)
            && self.server == other.server
            && self.api_servers == other.api_servers
            && location(self) == location(other)
    }

    /// Returns the addresses to try if `server` is down.
    fn failover_addresses(&self, server: &str) -> Vec<String> {
        let (host, port) = split_port(server);
        let hosts = self.nodes.iter().filter(|row| row.is_control_plane());
        let is_node = hosts.clone().any(|row| row.address.as_deref() == Some(host));
        // Two clusters can share a certificate authority, and therefore this file.
        if !is_node && self.server != server && !self.api_servers.iter().any(|known| known == server) {
            return Vec::new();
        }
        let listed_port = self.api_servers.first().and_then(|address| split_port(address).1);
        let port = listed_port.or(port.filter(|_| is_node)).unwrap_or(DEFAULT_API_PORT);
        // A server that was down at the time is missing from the list.
        let of_nodes = hosts.filter_map(|row| Some(joined(row.address.as_deref()?, port)));
        of_nodes.chain(self.api_servers.clone()).collect::<BTreeSet<_>>().into_iter().collect()
    }
}

fn cache_location(backends: &Backends) -> (PathBuf, String) {
    let identity = backends.cluster.identity();
    let name: String =
        identity.chars().map(|ch| if ch.is_ascii_alphanumeric() { ch } else { '_' }).take(64).collect();
    (backends.settings.state_dir.join("known"), format!("{name}.json"))
}

fn load(backends: &Backends) -> Option<CachedNodes> {
    let (dir, name) = cache_location(backends);
    let text = std::fs::read(dir.join(name)).ok()?;
    let cached: CachedNodes = serde_json::from_slice(&text).ok()?;
    (cached.format == FORMAT_VERSION && cached.cluster == backends.cluster.identity()).then_some(cached)
}

/// Caches the nodes that host the control plane or etcd. Write errors are only logged.
pub(crate) async fn store(backends: &Backends, nodes: &[NodeRow]) {
    let etcd = backends.etcd.as_ref();
    let location = match etcd.filter(|etcd| !etcd.needs_discovery()).and_then(|etcd| etcd.discovery()) {
        Some(Discovery::Found(location)) => Some(location),
        _ => None,
    };
    let is_host =
        |row: &&NodeRow| row.is_control_plane() || etcd.is_some_and(|etcd| etcd.may_host(&row.name));
    let api_servers = Box::pin(backends.cluster.failover_addresses()).await;
    let hosts = nodes.iter().filter(is_host);
    let cached = CachedNodes {
        server: backends.cluster.configured_server(),
        api_servers,
        workers: nodes.iter().filter(|row| !is_host(row)).take(MAX_WORKERS).cloned().collect(),
        format: FORMAT_VERSION,
        cluster: backends.cluster.identity(),
        at: now(),
        nodes: hosts.cloned().collect(),
        place: location,
    };
    let is_up_to_date =
        |old: CachedNodes| old.is_equivalent(&cached) && cached.at.since(old.at) < REFRESH_INTERVAL;
    if cached.nodes.is_empty() || load(backends).is_some_and(is_up_to_date) {
        return;
    }
    let (dir, name) = cache_location(backends);
    let text = serde_json::to_vec(&cached).map_err(std::io::Error::from);
    if let Err(error) = text.and_then(|text| write_atomically(&dir, &name, &text)) {
        tracing::warn!("could not write {}: {error}", dir.display());
    }
}

/// Lets a new process fail over to the API servers that an earlier one has seen.
pub fn seed_failover(backends: &Backends) {
    if let Some(cached) = load(backends) {
        backends.cluster.seed_endpoints(&cached.failover_addresses(&backends.cluster.configured_server()));
    }
}

/// Returns the cached nodes, including workers, and the time they were saved.
pub fn last_known_nodes(backends: &Backends) -> Option<(Vec<NodeRow>, Stamp)> {
    let cached = load(backends)?;
    Some(([cached.nodes, cached.workers].concat(), cached.at))
}

/// Seeds the etcd back end from the cache until the API server provides current data. Returns the cached nodes and the
/// time they were saved.
pub fn restore(backends: &Backends) -> Option<(Vec<NodeRow>, Stamp)> {
    let cached = load(backends)?;
    if let Some(etcd) = backends.etcd.as_ref().filter(|etcd| etcd.needs_discovery()) {
        if let Some(location) = cached.place {
            etcd.set_cached_location(location);
        }
        etcd.set_nodes(&cached.nodes);
    }
    Some((cached.nodes, cached.at))
}

/// Sets the control-plane hosts by name, for when the API server cannot list them. SSH resolves their addresses.
pub fn set_control_plane_hosts(backends: &Backends, hosts: &[NodeName]) {
    let row = |host: &NodeName| NodeRow {
        roles: vec!["control-plane".to_owned()],
        ..NodeRow::placeholder(host.clone())
    };
    if let Some(etcd) = backends.etcd.as_ref().filter(|_| !hosts.is_empty()) {
        etcd.set_nodes(&hosts.iter().map(row).collect::<Vec<_>>());
    }
}

/// A list of nodes, with a warning if it did not come from the API server.
#[derive(Debug, Default)]
pub struct NodeListing {
    /// All nodes, or only the cached control-plane nodes if the API server is unavailable.
    pub nodes: Vec<NodeRow>,
    /// Why the API server could not be used, and which fallback was used instead.
    pub warning: Option<String>,
}

/// Lists the nodes for an operation that can work without the API server, falling back to the cache or the configured
/// etcd members after a short timeout.
pub async fn list_nodes(backends: &Backends) -> Result<NodeListing, Failure> {
    let cached = load(backends);
    let has_members = backends.etcd.as_ref().is_some_and(|etcd| !etcd.hosts().is_empty());
    let limit = if cached.is_some() || has_members { LIST_TIMEOUT } else { LIST_TIMEOUT_NO_FALLBACK };
    let failure = match timeout(limit, backends.cluster.list_nodes()).await {
        Ok(Ok(nodes)) => return Ok(NodeListing { nodes, warning: None }),
        Ok(Err(error)) => Failure::from(error),
        Err(_) => failure!(Timeout, "the API server did not respond within {}", format_duration(limit)),
    };
    let (nodes, fallback) = match restore(backends) {
        Some((nodes, saved_at)) => {
            (nodes, format!("control-plane nodes cached {} ago", format_duration(now().since(saved_at))))
        }
        None if has_members => (Vec::new(), "the etcd members you specified".to_owned()),
        None => {
            let hint = format!("specify a control-plane host: {}", cmd!("pitstop snapshot NODE"));
            return Err(failure.with_hint(hint));
        }
    };
    let warning = format!("the API server is unreachable ({failure}); using {fallback}");
    Ok(NodeListing { nodes, warning: Some(warning) })
}

/// Replaces an API failure with a more specific one if etcd has lost quorum, in which case no API server can read or
/// write.
pub async fn diagnose_api_failure(backends: &Backends, failure: Failure) -> Failure {
    let Some(etcd) = &backends.etcd else { return failure };
    if !(failure.kind.is_transient() || failure.kind == FailureKind::Unexpected) {
        return failure;
    }
    restore(backends);
    let Ok(Ok(view)) = timeout(ETCD_TIMEOUT, etcd.fetch_status()).await else { return failure };
    let Some(lost) = view.clusters().find_map(quorum_loss) else { return failure };
    let hint = lost.next_steps.join("; ");
    let unreachable = failure!(Unreachable, "the API server is unreachable: {}", lost.text);
    unreachable.with_cause(failure.to_line()).with_hint(hint)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fails_over_only_from_a_server_of_the_cached_cluster() {
        let node = |address: &str| NodeRow {
            roles: vec!["control-plane".into()],
            address: Some(address.into()),
            ..NodeRow::placeholder(address.into())
        };
        let cached = CachedNodes {
            format: FORMAT_VERSION,
            cluster: String::new(),
            at: Stamp(0),
            nodes: vec![node("10.0.0.1"), node("10.0.0.2")],
            place: None,
            server: "east:443".into(),
            api_servers: Vec::new(),
            workers: Vec::new(),
        };
        assert_eq!(cached.failover_addresses("east:443"), ["10.0.0.1:6443", "10.0.0.2:6443"]);
        assert_eq!(cached.failover_addresses("10.0.0.1:8443"), ["10.0.0.1:8443", "10.0.0.2:8443"]);
        assert!(cached.failover_addresses("west:443").is_empty());
    }
}
