//! Caches the last known control plane in the state directory, for use while the API server is unavailable.
//!
//! Each cluster has one file under `known/` with its control-plane and etcd nodes and the location of etcd. The file
//! contains no secrets. Certificates are read again from the configured files or from a host.

use crate::setup::rolling_updates::write_atomically;
use crate::setup::settings::Backends;
use pitstop_backend::clock::now;
use pitstop_domain::etcd::RESTORE_HINT;
use pitstop_domain::etcd::discovery::{Discovery, EtcdLocation};
use pitstop_domain::time::format_duration;
use pitstop_domain::{Failure, FailureKind, NodeName, NodeRow, Stamp, cmd};
use serde::{Deserialize, Serialize};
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
const ETCD_TIMEOUT: Duration = Duration::from_secs(8);

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct CachedNodes {
    format: u32,
    cluster: String,
    at: Stamp,
    nodes: Vec<NodeRow>,
    place: Option<EtcdLocation>,
}

impl CachedNodes {
    fn is_equivalent(&self, other: &Self) -> bool {
        let hosts = |cached: &Self| -> Vec<_> {
            cached.nodes.iter().map(|row| (row.uid.clone(), row.address.clone())).collect()
        };
        // Compare the serialized form, because not all of a location is stored.
        let location = |cached: &Self| serde_json::to_value(&cached.place).ok();
        hosts(self) == hosts(other) && location(self) == location(other)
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
pub(crate) fn store(backends: &Backends, nodes: &[NodeRow]) {
    let Some(etcd) = &backends.etcd else { return };
    let location = match etcd.discovery() {
        Some(Discovery::Found(location)) if !etcd.needs_discovery() => Some(location),
        _ => None,
    };
    let hosts = nodes.iter().filter(|row| row.is_control_plane() || etcd.may_host(&row.name));
    let cached = CachedNodes {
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
    let Some(lost) = view.clusters().find(|cluster| cluster.has_lost_quorum()) else { return failure };
    let hint = format!("save the remaining data with {}; {RESTORE_HINT}", cmd!("pitstop snapshot"));
    let unreachable = failure!(Unreachable, "the API server is unreachable: {}", lost.describe_quorum_loss());
    unreachable.with_cause(failure.to_line()).with_hint(hint)
}
