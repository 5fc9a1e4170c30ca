//! Caches the last known control plane in the state directory, for use while the API server is unavailable.
//!
//! Each context has one file under `known/` with its control-plane and etcd nodes and the location of etcd.
//! The file contains no secrets. Certificates are read again from the configured files or from a host.

use super::known_cluster::{FORMAT_VERSION, KnownCluster};
use super::settings::Backends;
use pitstop_backend::Etcd;
use pitstop_backend::clock::now;
use pitstop_domain::base::text::{join, sanitize};
use pitstop_domain::base::time::format_duration;
use pitstop_domain::cluster::etcd::discovery::Discovery;
use pitstop_domain::cluster::identity::ClusterIdentity;
use pitstop_domain::health::assessment::quorum_loss;
use pitstop_domain::{Failure, FailureKind, NodeName, NodeRow, Stamp, cmd};
use std::time::Duration;
use tokio::time::timeout;

/// An unchanged cache file is rewritten once it is this old.
const REFRESH_INTERVAL: Duration = Duration::from_hours(1);
/// Timeout for listing nodes if there is a fallback.
const LIST_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout for listing nodes if there is no fallback.
const LIST_TIMEOUT_NO_FALLBACK: Duration = Duration::from_secs(30);
const MAX_CANDIDATES: usize = 5;
const MAX_WORKERS: usize = 200;
const ETCD_TIMEOUT: Duration = Duration::from_secs(8);

fn load(backends: &Backends) -> Option<KnownCluster> {
    let cluster = &backends.cluster;
    KnownCluster::find(&backends.settings.state_dir, &cluster.identity(), cluster.direct_server().as_deref())
}

/// Returns the identity that the cluster has reported to this process, or else to an earlier one.
pub(crate) fn last_known_identity(backends: &Backends) -> ClusterIdentity {
    let mut own = backends.cluster.identity();
    let known = load(backends).map(|known| known.identity()).unwrap_or_default();
    if own.uid.is_empty() {
        own.uid = known.uid;
    }
    own.with_nodes(&known.nodes)
}

/// Returns etcd's cluster ID, as a member has reported it now or to an earlier process.
pub(crate) fn etcd_id(backends: &Backends) -> Option<String> {
    backends.etcd.as_ref().and_then(Etcd::cluster_id).or_else(|| load(backends)?.etcd_id)
}

/// Adds etcd's cluster ID to the cache. The nodes are stored before a member has responded.
pub(crate) fn store_etcd_id(backends: &Backends) {
    let state_dir = &backends.settings.state_dir;
    if let Some(id) = backends.etcd.as_ref().and_then(Etcd::cluster_id)
        && let Some(known) = KnownCluster::read_own(state_dir, &backends.cluster.identity())
        && known.etcd_id.as_ref() != Some(&id)
    {
        KnownCluster { etcd_id: Some(id), ..known }.write(state_dir);
    }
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
    let hosts: Vec<NodeRow> = nodes.iter().filter(is_host).cloned().collect();

    let state_dir = &backends.settings.state_dir;
    let mut old = KnownCluster::read_own(state_dir, &backends.cluster.identity());
    let has_same_hosts =
        |old: &KnownCluster| old.nodes.iter().any(|known| hosts.iter().any(|row| row.uid == known.uid));
    // Another cluster can appear at the address while a console is open.
    if !backends.cluster.has_read_uid() || old.as_ref().is_some_and(|old| !has_same_hosts(old)) {
        backends.cluster.read_uid().await;
    }

    let identity = backends.cluster.identity().with_nodes(nodes.iter().map(|row| &row.uid));
    if let Some(other) = old.take_if(|old| old.contradicts(&identity)) {
        other.remove(state_dir);
    }
    // A cluster that was restored on other machines must not inherit the ID of the old etcd.
    let old = old.filter(has_same_hosts);

    let ClusterIdentity { uid, authority, route, context, .. } = identity;
    let cached = KnownCluster {
        is_presumed: false,
        format: FORMAT_VERSION,
        cluster_uid: match &old {
            Some(old) if uid.is_empty() => old.cluster_uid.clone(),
            _ => uid,
        },
        authority,
        route,
        context,
        etcd_id: etcd.and_then(Etcd::cluster_id).or_else(|| old.as_ref()?.etcd_id.clone()),
        at: now(),
        nodes: hosts,
        place: location,
        server: backends.cluster.configured_server(),
        api_servers,
        workers: nodes.iter().filter(|row| !is_host(row)).take(MAX_WORKERS).cloned().collect(),
    };

    let is_up_to_date =
        old.is_some_and(|old| old.is_equivalent(&cached) && cached.at.since(old.at) < REFRESH_INTERVAL);
    if !cached.nodes.is_empty() && !is_up_to_date {
        cached.write(state_dir);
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

/// Seeds the etcd back end from the cache until the API server provides current data. Returns the cached
/// nodes and the time they were saved.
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

/// Sets the control-plane hosts, for when the API server cannot list them. SSH resolves their names.
///
/// The addresses of nodes that were cached for this context choose that candidate, with its node names and its
/// location of etcd. Names choose nothing, because clusters share them.
pub fn set_control_plane_hosts(backends: &Backends, hosts: &[NodeName]) {
    let Some(etcd) = backends.etcd.as_ref().filter(|_| !hosts.is_empty()) else { return };

    let own = backends.cluster.identity();
    let candidates = KnownCluster::candidates(&backends.settings.state_dir, &own);
    for known in candidates.into_iter().filter(|known| known.may_have_moved_to(&own)) {
        let find = |host: &NodeName| {
            known.nodes.iter().find(|row| row.address.as_deref() == Some(host.as_str())).cloned()
        };
        let Some(rows) = hosts.iter().map(find).collect::<Option<Vec<_>>>() else { continue };
        if let Some(location) = known.place.filter(|_| etcd.needs_discovery()) {
            etcd.set_cached_location(location);
        }
        etcd.set_nodes(&rows);
        return;
    }

    let row = |host: &NodeName| NodeRow {
        roles: vec!["control-plane".to_owned()],
        ..NodeRow::placeholder(host.clone())
    };
    etcd.set_nodes(&hosts.iter().map(row).collect::<Vec<_>>());
}

/// A list of nodes, with a warning if it did not come from the API server.
#[derive(Debug, Default)]
pub struct NodeListing {
    /// All nodes, or only the cached control-plane nodes if the API server is unavailable.
    pub nodes: Vec<NodeRow>,
    /// Why the API server could not be used, and which fallback was used instead.
    pub warning: Option<String>,
}

/// Lists the nodes for an operation that can work without the API server, falling back to the cache or the
/// configured etcd members after a short timeout.
pub async fn list_nodes(backends: &Backends) -> Result<NodeListing, Failure> {
    let cached = load(backends);
    let has_members = backends.etcd.as_ref().is_some_and(|etcd| !etcd.hosts().is_empty());
    let limit = if cached.is_some() || has_members { LIST_TIMEOUT } else { LIST_TIMEOUT_NO_FALLBACK };
    // The UID can exclude the cache even if the nodes cannot be listed.
    let (listed, _) = futures::join!(
        timeout(limit, backends.cluster.list_nodes()),
        timeout(limit, backends.cluster.read_uid())
    );
    let failure = match listed {
        Ok(Ok(nodes)) => return Ok(NodeListing { nodes, warning: None }),
        Ok(Err(error)) => Failure::from(error),
        Err(_) => failure!(Timeout, "the API server did not respond within {}", format_duration(limit)),
    };

    let (nodes, fallback) = match restore(backends).zip(cached) {
        Some(((nodes, _), cached)) => (nodes, format!("control-plane nodes {}", cached.origin())),
        None if has_members => (Vec::new(), "the etcd members you specified".to_owned()),
        None => return Err(offer_candidates(backends, failure)),
    };
    let warning = format!("the API server is unreachable ({failure}); using {fallback}");
    Ok(NodeListing { nodes, warning: Some(warning) })
}

/// Adds the cached clusters that may be this one to `failure`. Only the user can choose among them.
fn offer_candidates(backends: &Backends, failure: Failure) -> Failure {
    let candidates = KnownCluster::candidates(&backends.settings.state_dir, &backends.cluster.identity());
    let host = |row: &NodeRow| row.address.clone().unwrap_or_else(|| row.name.to_string());
    let describe = |known: &KnownCluster| {
        let hosts = join(known.nodes.iter().map(|row| format!("{} ({})", row.name, host(row))), ", ");
        format!("{} may belong to this cluster; {}", sanitize(&hosts), known.origin())
    };

    // A command with the hosts of another context would invite a snapshot of the wrong cluster.
    let hint = match candidates.iter().find(|known| known.may_have_moved_to(&backends.cluster.identity())) {
        Some(known) => {
            let hosts: Vec<String> = known.nodes.iter().map(host).collect();
            format!("if only the server's address has changed, run {}", cmd!("pitstop snapshot {}", ..hosts))
        }
        None if failure.kind == FailureKind::Unauthorized => {
            format!("log in again, or specify a control-plane host with {}", cmd!("pitstop snapshot NODE"))
        }
        None => format!("specify a control-plane host: {}", cmd!("pitstop snapshot NODE")),
    };
    failure.with_causes(candidates.iter().take(MAX_CANDIDATES).map(describe)).with_hint(hint)
}

/// Replaces an API failure with a more specific one if etcd has lost quorum, in which case no API server can
/// read or write.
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
